package fairlane

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// hookCodec calls its function before it encodes.
type hookCodec func()

func (c hookCodec) Encode(data []byte) ([]byte, error) { c(); return data, nil }
func (c hookCodec) Decode(data []byte) ([]byte, error) { return data, nil }

// TestFaultsOfApplicationCode: a panic or Goexit in a handler, middleware or codec fails one job, and
// its slot runs the next.
func TestFaultsOfApplicationCode(t *testing.T) {
	for want, fault := range map[string]func(){"panic: bug": func() { panic("bug") }, "Goexit": runtime.Goexit} {
		for _, place := range []string{"handler", "before next", "after next", "codec"} {
			t.Run(want+"/"+place, func(t *testing.T) {
				onStream(t, func(t *testing.T, w *world) {
					var done atomic.Bool
					at := func(here string) {
						if here == place && !done.Swap(true) {
							fault()
						}
					}
					w.reopen(Config{Codec: hookCodec(func() { at("codec") }), Middleware: []Middleware{{
						Handler: func(ctx context.Context, _ JobMeta, next nextFunc) error {
							at("before next")
							err := next(ctx)
							at("after next")
							return err
						}}}})
					w.start("a:1", func(context.Context, *RawJob) ([]byte, error) { at("handler"); return []byte("1"), nil })
					if j := w.job(w.enqueue("a")); j.State != StateFailed || !strings.Contains(j.Error, want) {
						t.Errorf("the job is %v with the error %q", j.State, j.Error)
					}
					w.wantState(w.enqueue("a"), StateSucceeded)
				})
			})
		}
	}
}

// TestNilPointerAsError: an error whose methods panic fails its job, not the process.
func TestNilPointerAsError(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		w.start("a:1", fails((*fs.PathError)(nil)))
		if j := w.job(w.enqueue("a")); j.State != StateFailed || !strings.Contains(j.Error, "nil pointer") {
			t.Errorf("the job is %v with the error %q", j.State, j.Error)
		}
	})
}

// TestFaultsOfTheObserver: a panic is logged, and Goexit stops the worker with an error.
func TestFaultsOfTheObserver(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		log := w.reopen(Config{})
		stop := w.start("a:1", quick, Observe(func(Event) { panic("bug") }))
		w.wantState(w.enqueue("a"), StateSucceeded)
		if err := stop(); err != nil || !strings.Contains(log.String(), "panic: bug") {
			t.Errorf("Run returned %v, and logged %s", err, log)
		}
		stop = w.start("a:1", quick, Observe(func(e Event) {
			if e.Kind == EventStarted {
				runtime.Goexit()
			}
		}))
		w.enqueue("a")
		wantErr(t, stop(), errObserverExit)
	})
}

// TestRetryBesideAnEarlierAttempt: a retry waits briefly for the earlier attempt, and is snoozed if
// that ignores its context.
func TestRetryBesideAnEarlierAttempt(t *testing.T) {
	for slow, want := range map[time.Duration]State{100 * time.Millisecond: StateSucceeded, 5 * time.Second: StateScheduled} {
		inWorld(t, func(t *testing.T, w *world) {
			var running atomic.Int32
			w.start("a:4", func(ctx context.Context, job *RawJob) ([]byte, error) {
				defer running.Add(-1)
				if running.Add(1) > 1 {
					t.Error("two attempts ran concurrently")
				}
				if job.Attempt == 1 {
					<-ctx.Done()
					time.Sleep(slow)
				}
				return nil, nil
			})
			id := w.enqueue("a")
			w.mu.Lock()
			w.jobs[uint64(id)].State = StatePending
			w.letGo(w.jobs[uint64(id)])
			w.mu.Unlock()
			advance(10 * time.Second)
			w.wantState(id, want)
		})
	}
}

// TestIdleSlotKeepsNoResult: a slot that waits for a job does not keep the last one's result alive.
func TestIdleSlotKeepsNoResult(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var result weak.Pointer[byte]
		w.start("a:1", func(context.Context, *RawJob) ([]byte, error) {
			data := make([]byte, 100_000)
			result = weak.Make(&data[0])
			return data, nil
		})
		w.wantState(w.enqueue("a"), StateSucceeded)
		if runtime.GC(); result.Value() != nil {
			t.Error("the result is still reachable")
		}
	})
}

// TestRejectedOutputFailsTheAttempt: a job does not succeed with a part of its output, even if the
// handler ignores the errors of Write.
func TestRejectedOutputFailsTheAttempt(t *testing.T) {
	for _, reason := range []Reason{ErrTooLarge, ErrMalformed} {
		inWorld(t, func(t *testing.T, w *world) {
			w.faults(func(s seen) fault {
				finish, _ := s.req.(*fairlanev1.FinishRequest)
				if s.method == "AppendOutput" || finish.GetRest() != nil {
					return fault{refuse: reason}
				}
				return fault{}
			})
			w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
				job.Token("text")
				return nil, nil
			})
			id := w.enqueue("a")
			advance(2 * appendPatience)
			if j := w.job(id); j.State != StateFailed || !strings.Contains(j.Error, "output rejected") || w.count(EventRefused) != 1 {
				t.Errorf("the job is %v with the error %q, after the events %v", j.State, j.Error, w.events)
			}
		})
	}
}

// TestRejectedErrorIsShortened: a failure that is too large for a proxy is still reported.
func TestRejectedErrorIsShortened(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault {
			if proto.Size(s.req) > 4096 {
				return fault{refuse: ErrTooLarge}
			}
			return fault{}
		})
		w.start("a:1", fails(Discard(errors.New(strings.Repeat("x", 10_000)))))
		j, finishes := w.job(w.enqueue("a")), w.requests("Finish")
		if last := finishes[len(finishes)-1].req.(*fairlanev1.FinishRequest); !strings.HasPrefix(j.Error, "xxx") || !last.GetFailure().GetDiscard() {
			t.Errorf("the job is %v after %v", j.State, last)
		}
	})
}

func TestWillRetry(t *testing.T) {
	failure := errors.New("failure")
	for _, c := range []struct {
		err           error
		earlier, last bool
	}{
		{nil, false, false}, {failure, true, false}, {RetryAfter(0, failure), true, false}, {Discard(failure), false, false},
		{Snooze(0), true, true}, {GiveBack(0, failure), true, true},
	} {
		if earlier, last := (JobMeta{}).WillRetry(c.err), (JobMeta{LastAttempt: true}).WillRetry(c.err); earlier != c.earlier || last != c.last {
			t.Errorf("%v: got %t and %t on the last attempt", c.err, earlier, last)
		}
	}
}

// TestStreamAll: dropped output is an error, and whole output is not.
func TestStreamAll(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) { return nil, job.Token("0123456789") })
		h := w.client.Job(w.enqueue("a"))
		for kept, want := range map[int]error{10: nil, 4: ErrOutputDropped} {
			w.mu.Lock()
			w.kept = kept
			w.mu.Unlock()
			var text string
			var last error
			for chunk, err := range h.StreamAll(t.Context()) {
				text, last = text+string(chunk.Data), err
			}
			if wantErr(t, last, want); (text == "0123456789") != (want == nil) {
				t.Errorf("read %q with %d bytes kept", text, kept)
			}
		}
	})
}
