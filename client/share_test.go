package fairlane

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// crowd makes each job share its call, as when many goroutines enqueue.
func (w *world) crowd() {
	p := w.client.shared
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shares.alone = maxAlone
}

// outcome of one Enqueue, from a goroutine of its own.
type outcome struct {
	done   chan struct{}
	handle *Handle
	err    error
	took   time.Duration
}

func (w *world) enqueueBeside(ctx context.Context, kind string, options ...EnqueueOption) *outcome {
	o, began := &outcome{done: make(chan struct{})}, time.Now()
	go func() {
		defer close(o.done)
		o.handle, o.err = w.client.Enqueue(ctx, kind, nil, options...)
		o.took = time.Since(began)
	}()
	synctest.Wait()
	return o
}

// TestEnqueueShares: few callers make calls of their own at once; of more, the first shared call goes at once too, and what
// comes while it is under way goes in the next one.
func TestEnqueueShares(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault { return fault{wait: sharePatience / 2} })
		if _, err := w.client.Enqueue(t.Context(), "opens the session", nil); err != nil {
			t.Fatal(err)
		}
		var all []*outcome
		for range maxAlone + 1 + 20 {
			all = append(all, w.enqueueBeside(t.Context(), "k"))
		}
		for i, o := range all {
			<-o.done
			want := sharePatience / 2
			if i > maxAlone {
				want *= 2
			}
			if o.err != nil || o.took != want {
				t.Errorf("job %d: %v after %v, want %v", i, o.err, o.took, want)
			}
		}
		if alone, shared := len(w.requests("Enqueue")), fmt.Sprint(w.calls()); alone != 1+maxAlone || shared != "[1 20]" {
			t.Errorf("%d calls of one job, and shared ones of %s", alone, shared)
		}
		w.idle(w.client.shared)
		if _, err := w.client.Enqueue(t.Context(), "alone again", nil); err != nil || len(w.calls()) != 2 {
			t.Errorf("%v, calls %v", err, w.calls())
		}
	})
}

// TestSharedCallsPass: a call that takes long, here for ever, holds up no later job for longer than the patience.
func TestSharedCallsPass(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.crowd()
		w.faults(func(s seen) fault {
			if s.method == "EnqueueMany" && s.nth == 1 {
				return fault{wait: 6 * time.Second}
			}
			return fault{wait: time.Millisecond}
		})
		first := w.enqueueBeside(t.Context(), "k")
		queued := w.enqueueBeside(t.Context(), "k")
		<-queued.done
		if want := sharePatience + time.Millisecond; queued.err != nil || queued.took != want {
			t.Errorf("queued: %v after %v, want %v", queued.err, queued.took, want)
		}
		advance(time.Second)
		late := w.enqueueBeside(t.Context(), "k")
		<-late.done
		if late.err != nil || late.took != time.Millisecond {
			t.Errorf("late: %v after %v", late.err, late.took)
		}
		<-first.done
		if first.err != nil || len(w.jobs) != 3 {
			t.Errorf("first: %v, %d jobs", first.err, len(w.jobs))
		}
		w.idle(w.client.shared)
	})
}

// TestSharedErrors: a job that the cluster refuses gets the error that it has alone, and the others go on.
func TestSharedErrors(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		bad := map[string][]EnqueueOption{"": nil, "spaces": {To("not good")}, "not text": {AsUser("\xff")}}
		alone := map[string]error{}
		for kind, options := range bad {
			if _, alone[kind] = w.client.Enqueue(t.Context(), kind, nil, options...); alone[kind] == nil {
				t.Fatalf("%q was taken", kind)
			}
		}
		w.crowd()
		w.faults(func(seen) fault { return fault{wait: time.Millisecond} })
		first := w.enqueueBeside(t.Context(), "k")
		good := []*outcome{first}
		got := map[string]*outcome{}
		for kind, options := range bad {
			got[kind] = w.enqueueBeside(t.Context(), kind, options...)
			good = append(good, w.enqueueBeside(t.Context(), "k"))
		}
		for _, o := range good {
			if <-o.done; o.err != nil {
				t.Error(o.err)
			}
		}
		for kind, o := range got {
			<-o.done
			var shown, want *Error
			if !errors.As(o.err, &shown) || !errors.As(alone[kind], &want) {
				t.Fatalf("%q: %v", kind, o.err)
			}
			if shown.Reason != want.Reason || shown.Message != want.Message && kind != "" || !reflect.DeepEqual(shown.Metadata, want.Metadata) && kind != "" {
				t.Errorf("%q: %#v, alone %#v", kind, shown, want)
			}
		}
		if len(w.jobs) != len(good) {
			t.Errorf("%d jobs, want %d", len(w.jobs), len(good))
		}
	})
}

// TestSharedUnknownOutcome: a caller whose context ends learns what a call of its own would tell: whether its job may exist.
func TestSharedUnknownOutcome(t *testing.T) {
	for name, c := range map[string]struct {
		first, later fault
		unknown      bool
	}{
		"answers slowly":      {fault{wait: time.Minute}, fault{}, true},
		"lost, then busy":     {fault{after: true}, fault{refuse: ErrBusy}, true},
		"lost, then down":     {fault{before: true}, fault{dial: true}, true},
		"lost, then too old":  {fault{before: true}, fault{refuse: ErrTooOld}, true},
		"lost, session ended": {fault{before: true}, fault{refuse: ErrSessionEnded}, true},
		"busy all the time":   {fault{refuse: ErrBusy}, fault{refuse: ErrBusy}, false},
		"no node at all":      {fault{dial: true}, fault{dial: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.crowd()
				w.faults(func(s seen) fault {
					switch {
					case s.method != "EnqueueMany":
						return fault{}
					case s.nth == 1:
						return c.first
					}
					return c.later
				})
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				_, err := w.client.Enqueue(ctx, "k", nil)
				if err == nil || errors.Is(err, ErrUnknownOutcome) != c.unknown {
					t.Errorf("got %v, want unknown outcome: %v", err, c.unknown)
				}
				advance(time.Minute)
				if !c.unknown && len(w.jobs) != 0 {
					t.Errorf("%d jobs that nobody waited for", len(w.jobs))
				}
				w.idle(w.client.shared)
			})
		})
	}
}

// TestSharedOneLeaves: a job whose context ends while no attempt is under way is not added, and the others of its call are.
func TestSharedOneLeaves(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.crowd()
		w.faults(func(s seen) fault {
			switch {
			case s.method == "EnqueueMany" && s.nth == 1: // meanwhile the others gather
				return fault{wait: time.Millisecond}
			case s.method == "EnqueueMany" && s.nth == 2:
				return fault{refuse: ErrBusy, retry: 3 * time.Second}
			}
			return fault{}
		})
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		first := w.enqueueBeside(t.Context(), "first")
		leaves := w.enqueueBeside(short, "leaves")
		stays := w.enqueueBeside(t.Context(), "stays")
		<-leaves.done
		wantErr(t, leaves.err, context.DeadlineExceeded)
		wantErr(t, leaves.err, ErrBusy) // as the last attempt was answered
		if errors.Is(leaves.err, ErrUnknownOutcome) {
			t.Errorf("nothing was done: %v", leaves.err)
		}
		for _, o := range []*outcome{first, stays} {
			if <-o.done; o.err != nil {
				t.Error(o.err)
			}
		}
		if got := fmt.Sprint(w.calls()); got != "[1 2 1]" || len(w.jobs) != 2 || w.jobs[2].Kind != "stays" {
			t.Errorf("calls of %s jobs, %d jobs", got, len(w.jobs))
		}
	})
}

// TestEnqueueAtRandom: through everything that goes wrong, many goroutines that use the client add each job once, learn of
// each bad one, and get rising ids.
func TestEnqueueAtRandom(t *testing.T) {
	for _, seed := range testenv.Seeds(t, testenv.Size(3, 20)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				dice := rand.New(rand.NewPCG(seed, 1))
				w.faults(func(s seen) fault { // f.mu is held
					if (s.method == "EnqueueMany" || s.method == "Enqueue") && dice.IntN(3) == 0 {
						return wrongs[dice.IntN(len(wrongs))]
					}
					return fault{wait: time.Duration(dice.IntN(10)) * time.Millisecond}
				})
				var all sync.WaitGroup
				want := make([]int, 12)
				for g := range want {
					mine := rand.New(rand.NewPCG(seed, uint64(g)+2))
					all.Go(func() { want[g] = enqueueAtRandom(t, w.client, mine, fmt.Sprintf("u%d", g)) })
				}
				all.Wait()
				w.idle(w.client.shared)
				jobs := map[string]int{}
				for _, j := range w.jobs {
					jobs[j.User]++
				}
				for g, n := range want {
					if got := jobs[fmt.Sprintf("u%d", g)]; got != n {
						t.Errorf("goroutine %d added %d jobs, and there are %d", g, n, got)
					}
				}
			})
		})
	}
}

// enqueueAtRandom adds 30 jobs, some of them bad, and gives the number of good ones.
func enqueueAtRandom(t *testing.T, c *Client, dice *rand.Rand, user string) (good int) {
	last := JobID(0)
	for i := range 30 {
		queue, wrong := "good", dice.IntN(8) == 0
		if wrong {
			queue = "not good"
		}
		h, err := c.Enqueue(t.Context(), "k", i, To(queue), AsUser(user))
		switch {
		case wrong:
			wantErr(t, err, ErrInvalidArgument)
		case err != nil:
			t.Error(err)
		case h.ID <= last:
			t.Errorf("job %d after %d", h.ID, last)
		default:
			last = h.ID
			good++
		}
	}
	return good
}

// TestSharedWithoutTheCall: a server that knows only calls of one job gets those.
func TestSharedWithoutTheCall(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.crowd()
		w.fake.noMany = true
		var all []*outcome
		for range 5 {
			all = append(all, w.enqueueBeside(t.Context(), "k"))
		}
		for _, o := range all {
			if <-o.done; o.err != nil {
				t.Error(o.err)
			}
		}
		if len(w.jobs) != 5 {
			t.Errorf("%d jobs, want 5", len(w.jobs))
		}
	})
}

// TestLargeJobsGoAlone: they would hold up the others of a call.
func TestLargeJobsGoAlone(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.crowd()
		for _, size := range []int{mostSharedBytes, mostSharedBytes + 1} {
			if _, err := w.client.Enqueue(t.Context(), "k", Raw(make([]byte, size))); err != nil {
				t.Fatal(err)
			}
		}
		if alone := len(w.requests("Enqueue")); alone != 1 || len(w.calls()) != 1 {
			t.Errorf("%d alone, shared %v", alone, w.calls())
		}
	})
}

// TestSharedClose: closing the client answers those who share a call, and those behind them.
func TestSharedClose(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.crowd()
		w.faults(func(s seen) fault { return fault{hang: s.method == "EnqueueMany"} })
		var all []*outcome
		for range 3 {
			all = append(all, w.enqueueBeside(t.Context(), "k"))
		}
		w.client.Close()
		for _, o := range all {
			<-o.done
			wantErr(t, o.err, ErrClosed)
		}
		wantErr(t, all[0].err, ErrUnknownOutcome)
		if errors.Is(all[2].err, ErrUnknownOutcome) {
			t.Errorf("what was not sent: %v", all[2].err)
		}
		_, err := w.client.Enqueue(t.Context(), "k", nil)
		wantErr(t, err, ErrClosed)
		w.idle(w.client.shared)
	})
}

type tracing struct{ http.RoundTripper }

// TestOwnTransport: a transport that may look at the caller's context gets a call for each job.
func TestOwnTransport(t *testing.T) {
	for _, c := range []struct {
		client *http.Client
		shares bool
	}{{nil, true}, {&http.Client{}, true}, {&http.Client{Transport: &http.Transport{}}, true}, {&http.Client{Transport: tracing{}}, false}} {
		cl, err := Open(Config{Endpoints: []string{"127.0.0.1:1"}, HTTPClient: c.client})
		if err != nil {
			t.Fatal(err)
		}
		if shares := cl.shared != nil; shares != c.shares {
			t.Errorf("%+v: shares %v", c.client, shares)
		}
		cl.Close()
	}
}
