package fairlane

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestWorkerWaitsForItsPreviousSession(t *testing.T) {
	for _, reason := range []Reason{ErrOutsideKey, ErrQuotaExceeded} {
		inOneWorld(t, false, func(t *testing.T, w *world) {
			expires := time.Now().Add(time.Minute)
			w.faults(func(s seen) fault {
				if s.method == "Register" && s.at.Before(expires) {
					return fault{refuse: reason, about: map[string]string{"expires_in_ms": "60000"}}
				}
				return fault{}
			})
			var log bytes.Buffer
			stop := w.start("*:1", quick, WorkerLogger(slog.New(slog.NewTextHandler(&log, nil))))
			impatient := w.start("*:1", quick, WorkerName("impatient"))
			job := w.enqueue("default")
			advance(10 * time.Second)
			if began := time.Now(); impatient() != nil || time.Since(began) != 0 {
				t.Errorf("a waiting worker stopped after %v with %v", time.Since(began), impatient())
			}
			w.wantState(job, StatePending)
			advance(time.Until(expires) + expiryPoll)
			w.wantState(job, StateSucceeded)
			wantErr(t, stop(), nil)
			if text := log.String(); strings.Count(text, "waiting for the previous session to expire") != 1 || !strings.Contains(text, "expires_in=1m0s") {
				t.Errorf("want one line about the wait: %s", text)
			}
		})
	}
}

func TestDefaultNameGetsThePrefix(t *testing.T) {
	inOneWorld(t, false, func(t *testing.T, w *world) {
		prefix := strings.Repeat("p", 31) + "_"
		w.faults(func(s seen) fault {
			if r, ok := s.req.(*fairlanev1.RegisterRequest); ok && (!strings.HasPrefix(r.Name, prefix) || len(r.Name) > maxNameBytes) {
				return fault{refuse: ErrOutsideKey, about: map[string]string{"field": "worker", "prefix": prefix}}
			}
			return fault{}
		})
		wantErr(t, w.start("*:1", quick)(), ErrOutsideKey) // its name was given
		longHost := func(c *workerConfig) { c.name = strings.Repeat("é", 55) + "-17"; c.defaultName = c.name }
		stop := w.start("*:1", quick, longHost)
		w.wantState(w.enqueue("default"), StateSucceeded)
		wantErr(t, stop(), nil)
		if name := w.requests("Register")[2].req.(*fairlanev1.RegisterRequest).Name; !strings.HasSuffix(name, "é-17") {
			t.Errorf("the name %q lost its unique end", name)
		}
	})
}

func TestHandlerSeesItsTraceContext(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		got := make(chan TraceContext, 1)
		w.start("*:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			got <- job.Trace
			return nil, nil
		})
		if _, err := w.client.Enqueue(t.Context(), "k", nil, Trace(TraceContext{Traceparent: "parent", Tracestate: "a=\xff"})); err != nil {
			t.Fatal(err)
		}
		if trace := <-got; trace != (TraceContext{Traceparent: "parent", Tracestate: "a=\uFFFD"}) {
			t.Errorf("the handler got %+v", trace)
		}
	})
}

func TestHandlerSeesItsNeeds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		got := make(chan JobMeta, 2)
		w.start("*:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			got <- job.JobMeta
			return nil, nil
		}, WorkerMemory(1<<30), WorkerResources(map[string]uint32{"gpu": 2}))
		for range 2 {
			if _, err := w.client.Enqueue(t.Context(), "k", nil, Memory(600), Needs(map[string]uint32{"gpu": 1})); err != nil {
				t.Fatal(err)
			}
		}
		if job := <-got; job.MemoryBytes != 600 || job.Needs["gpu"] != 1 {
			t.Errorf("the handler got %+v", job)
		}
		if n := len(w.requests("Status")); n != 1 {
			t.Errorf("asked for the format version %d times", n)
		}
	})
}

// An old cluster would ignore these fields, so the SDK must refuse them.
func TestOldClusterIsNotTrustedWithNewFields(t *testing.T) {
	inOneWorld(t, false, func(t *testing.T, w *world) {
		w.old = true
		wantErr(t, w.start("*:1", quick, WorkerMemory(1))(), ErrClusterTooOld)
		wantErr(t, w.start("*:1", quick, WorkerResources(map[string]uint32{"gpu": 1}))(), ErrClusterTooOld)
		if n := len(w.requests("Deregister")); n != 2 {
			t.Errorf("%d of 2 sessions were ended", n)
		}
		ctx, job := t.Context(), NewJob{Kind: "k", Options: []EnqueueOption{StartWithin(time.Second)}}
		_, err := w.client.Enqueue(ctx, "k", nil, Needs(map[string]uint32{"gpu": 1}))
		wantErr(t, err, ErrClusterTooOld)
		_, err = w.client.EnqueueMany(ctx, []NewJob{{Kind: "k"}, job})
		wantErr(t, err, ErrClusterTooOld)
		_, err = NewProducer(w.client).Send(ctx, job).Wait(ctx)
		wantErr(t, err, ErrClusterTooOld)
		_, err = w.client.PutSchedule(ctx, Schedule{Name: "s", Spec: "@daily"}, job)
		wantErr(t, err, ErrClusterTooOld)
		for _, option := range []QueueOption{QueueMaxJobs(1), StartWithin(time.Second)} {
			_, err = w.client.SetQueue(ctx, "q", option)
			wantErr(t, err, ErrClusterTooOld)
		}
		if id := w.enqueue("default"); id != 1 {
			t.Errorf("the first plain job has the ID %d", id)
		}
	})
}

func TestQuotaIsNotRetried(t *testing.T) {
	inOneWorld(t, false, func(t *testing.T, w *world) {
		w.enqueue("default")
		w.faults(func(seen) fault { return fault{refuse: ErrQuotaExceeded} })
		_, err := w.client.Enqueue(t.Context(), "k", nil)
		if wantErr(t, err, ErrQuotaExceeded); len(w.requests("Enqueue")) != 2 {
			t.Errorf("%d requests for 2 jobs", len(w.requests("Enqueue")))
		}
	})
}

func TestIdleWorkerKeepsItselfHeard(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start("*:1", quick)
		advance(10 * time.Second)
		if w.single {
			for _, claim := range w.requests("Claim") {
				if wait := claim.req.(*fairlanev1.ClaimRequest).WaitMs; wait > 3000 {
					t.Errorf("a unary claim waits for %d ms", wait)
				}
			}
		} else {
			w.mu.Lock()
			if !w.log[1].req.(*fairlanev1.WorkRequest).KeepAlive || w.keepAlives != 10 {
				t.Errorf("the first message is %v, and %d keep-alives followed in 10 s", w.log[1].req, w.keepAlives)
			}
			w.mu.Unlock()
			w.settleStreams()
			advance(time.Second)
		}
		w.wantState(w.enqueue("default"), StateSucceeded)
	})
}

func TestCloseEndsTheSession(t *testing.T) {
	ended := func(t *testing.T, w *world) {
		t.Helper()
		w.client.Close()
		w.client.Close()
		if len(w.sessions) != 1 || w.sessions[1].ended == "" || len(w.requests("Deregister")) != 1 {
			t.Errorf("sessions %v after %d Deregister calls", w.sessions, len(w.requests("Deregister")))
		}
	}
	inOneWorld(t, false, func(t *testing.T, w *world) {
		w.enqueue("default")
		ended(t, w)
	})
	// The caller gave up before it learned that the session was opened.
	inOneWorld(t, false, func(t *testing.T, w *world) {
		w.faults(func(seen) fault { return fault{after: true} })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := w.client.Enqueue(ctx, "k", nil)
		wantErr(t, err, context.DeadlineExceeded)
		w.faults(func(seen) fault { return fault{} })
		ended(t, w)
	})
	for _, c := range []struct {
		fault fault
		limit time.Duration
	}{{fault{dial: true}, 0}, {fault{refuse: ErrNotPermitted}, 0}, {fault{hang: true}, closeLimit}} {
		inOneWorld(t, false, func(t *testing.T, w *world) {
			w.enqueue("default")
			w.faults(func(seen) fault { return c.fault })
			if began := time.Now(); w.client.Close() != nil || time.Since(began) > c.limit {
				t.Errorf("%+v: Close took %v", c.fault, time.Since(began))
			}
		})
	}
}
