package fairlane

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

type (
	nextFunc  = func(context.Context) error
	tenantKey struct{}
)

// TestEnqueueMiddleware covers every way to enqueue: middleware changes options, in order, and sees
// each job's outcome.
func TestEnqueueMiddleware(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		var seen []string
		label := func(name string) Middleware {
			return Middleware{Enqueue: func(ctx context.Context, jobs []*OutgoingJob, next nextFunc) error {
				for _, job := range jobs {
					job.Options = append(job.Options, Labels(map[string]string{"by": job.Labels()["by"] + name + job.Kind}))
				}
				err := next(ctx)
				for _, job := range jobs {
					if name == "outer" {
						seen = append(seen, fmt.Sprintf("%s %s %d %t", job.Queue(), job.User(), job.ID, job.Err != nil))
					}
				}
				return err
			}}
		}
		w.reopen(Config{Middleware: []Middleware{label("outer"), {}, label("inner")}})
		ctx, p := t.Context(), NewProducer(w.client)
		shared := append(make([]EnqueueOption, 0, 8), To("q"), AsUser("ana"))
		w.client.Enqueue(ctx, "a", nil)
		w.client.EnqueueMany(ctx, []NewJob{{Kind: "b", Options: shared}, {Kind: "c", Options: shared}, {}})
		w.client.EnqueueAll(ctx, []NewJob{{Kind: "d"}})
		p.Enqueue(ctx, "e", nil)
		pending := p.Send(ctx, NewJob{Kind: "f"})
		p.Close(ctx) // also waits for the middleware
		want := []string{"default  1 false", "q ana 2 false", "q ana 3 false", "default  0 true", "default  4 false", "default  5 false", "default  6 false"}
		if !slices.Equal(seen, want) {
			t.Errorf("the middleware saw %q, want %q", seen, want)
		}
		if h, err := pending.Wait(ctx); err != nil || h.ID != 6 {
			t.Errorf("Send returned %v, %v", h, err)
		}
		for id := range JobID(6) {
			if j := w.job(id + 1); j.Labels["by"] != "outer"+j.Kind+"inner"+j.Kind {
				t.Errorf("job %s has the labels %v", j.Kind, j.Labels)
			}
		}
	})
}

// TestEnqueueMiddlewareThatFails: the caller never gets a nil error without a job.
func TestEnqueueMiddlewareThatFails(t *testing.T) {
	denied := errors.New("denied")
	hide := func(ctx context.Context, _ []*OutgoingJob, next nextFunc) error { next(ctx); return nil }
	deny := func(context.Context, []*OutgoingJob, nextFunc) error { return denied }
	for _, c := range []struct {
		want, queue string
		jobs        int
		middleware  []Middleware
	}{
		{want: "denied", middleware: []Middleware{{Enqueue: deny}}},
		{want: "prevented", middleware: []Middleware{{Enqueue: hide}, {Enqueue: deny}}},
		{want: "queue is not", queue: "a b", middleware: []Middleware{{Enqueue: hide}}},
		{want: "without calling next", middleware: []Middleware{{Enqueue: func(context.Context, []*OutgoingJob, nextFunc) error { return nil }}}},
		{want: "panic: bug", middleware: []Middleware{{Enqueue: func(context.Context, []*OutgoingJob, nextFunc) error { panic("bug") }}}},
		{want: "Goexit", middleware: []Middleware{{Enqueue: func(context.Context, []*OutgoingJob, nextFunc) error { runtime.Goexit(); return nil }}}},
		{want: "twice", jobs: 1, middleware: []Middleware{{Enqueue: func(ctx context.Context, _ []*OutgoingJob, next nextFunc) error { next(ctx); return next(ctx) }}}},
	} {
		onStream(t, func(t *testing.T, w *world) {
			w.reopen(Config{Middleware: c.middleware})
			_, err := NewProducer(w.client).Send(t.Context(), NewJob{Kind: "k", Options: []EnqueueOption{To(c.queue)}}).Wait(t.Context())
			if err == nil || !strings.Contains(err.Error(), c.want) || len(w.jobs) != c.jobs {
				t.Errorf("got %v and %d jobs, want %q and %d", err, len(w.jobs), c.want, c.jobs)
			}
		})
	}
}

// TestProducerWithMiddleware: Send stays asynchronous, batched and ordered, and reports an unknown
// outcome.
func TestProducerWithMiddleware(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		w.reopen(Config{Middleware: []Middleware{{Enqueue: func(ctx context.Context, _ []*OutgoingJob, next nextFunc) error { return next(ctx) }}}})
		w.holdFirst(time.Second)
		p := NewProducer(w.client)
		var all []*Pending
		for range 100 {
			all = append(all, p.Send(t.Context(), NewJob{Kind: "k"}))
		}
		for i, one := range all {
			if h, err := one.Wait(t.Context()); err != nil || h.ID != JobID(i+1) {
				t.Fatalf("job %d: %v, %v", i, h, err)
			}
		}
		if calls := w.calls(); len(calls) > 2 {
			t.Errorf("requests of %v jobs", calls)
		}
		w.faults(func(s seen) fault { return fault{hang: s.method == "EnqueueMany"} })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := p.Send(ctx, NewJob{Kind: "k"}).Wait(ctx)
		wantErr(t, err, ErrUnknownOutcome)
	})
}

// TestHandlerMiddleware: the client's middleware is outside the worker's, passes values to the
// handler, sees its original error, and decides the outcome.
func TestHandlerMiddleware(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		original := errors.New("original")
		var tenant any
		named := func(name string) Middleware {
			return Middleware{Handler: func(ctx context.Context, job JobMeta, next nextFunc) error {
				outer, _ := ctx.Value(tenantKey{}).(string)
				err := next(context.WithValue(ctx, tenantKey{}, outer+name))
				if _, panicked := errors.AsType[*PanicError](err); panicked {
					return nil
				}
				if errors.Is(err, original) {
					return fmt.Errorf("%s saw it in %s", name, job.Queue)
				}
				return err
			}}
		}
		w.reopen(Config{Middleware: []Middleware{named("client ")}})
		w.start("*:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
			switch tenant = ctx.Value(tenantKey{}); job.Queue {
			case "fails":
				return nil, original
			case "panics":
				panic("bug")
			}
			return []byte("result"), nil
		}, WorkerMiddleware(named("worker")))
		if j := w.job(w.enqueue("works")); string(j.Result) != "result" || tenant != "client worker" {
			t.Errorf("the result is %q, and the handler saw %q", j.Result, tenant)
		}
		if j := w.job(w.enqueue("fails")); j.Error != "worker saw it in fails" {
			t.Errorf("the error is %q", j.Error)
		}
		w.wantState(w.enqueue("panics"), StateSucceeded)
	})
}

// TestMiddlewareThatDoesNotWait: the slot stays taken, and the outcome is the handler's.
func TestMiddlewareThatDoesNotWait(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		w.start("a:1", func(context.Context, *RawJob) ([]byte, error) {
			time.Sleep(10 * time.Second)
			return nil, errors.New("late")
		}, WorkerMiddleware(Middleware{Handler: func(ctx context.Context, _ JobMeta, next nextFunc) error {
			go next(ctx)
			time.Sleep(time.Second)
			return nil
		}}))
		id := w.enqueue("a")
		advance(5 * time.Second)
		w.wantState(id, StateRunning)
		advance(6 * time.Second)
		if j := w.job(id); j.Error != "late" {
			t.Errorf("the job is %v with the error %q", j.State, j.Error)
		}
	})
}
