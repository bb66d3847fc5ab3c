package fairlane

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// calls gives how many jobs each request of EnqueueMany carried.
func (w *world) calls() (out []int) {
	for _, s := range w.requests("EnqueueMany") {
		out = append(out, len(s.req.(*fairlanev1.EnqueueManyRequest).Jobs))
	}
	return out
}

// holdFirst makes the first call take so long.
func (w *world) holdFirst(d time.Duration) {
	w.faults(func(s seen) fault {
		if s.method == "EnqueueMany" && s.nth == 1 {
			return fault{wait: d}
		}
		return fault{}
	})
}

// idle fails the test unless the producer holds nothing and no goroutine sends.
func (w *world) idle(p *Producer) {
	w.t.Helper()
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.senders != 0 || len(p.flying) > 0 || len(p.queue) > 0 || p.jobs != 0 || p.bytes != 0 || len(p.waiting) > 0 {
		w.t.Errorf("left over: %d senders, %d batches, %d jobs, %d bytes, %d waiting", p.senders, len(p.queue), p.jobs, p.bytes, len(p.waiting))
	}
}

// TestProducerGathers: what comes while a call is on its way goes in the next one, and each gets a job of its own.
func TestProducerGathers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client)
		var all sync.WaitGroup
		var ids sync.Map
		add := func() {
			h, err := p.Enqueue(t.Context(), "k", 1)
			if err != nil {
				t.Error(err)
			} else if _, twice := ids.LoadOrStore(h.ID, true); twice {
				t.Errorf("job %d was given twice", h.ID)
			}
		}
		all.Go(add)
		synctest.Wait()
		for range 50 {
			all.Go(add)
		}
		all.Wait()
		if got := w.calls(); len(got) != 2 || got[0] != 1 || got[1] != 50 {
			t.Errorf("calls of %v jobs, want 1 and 50", got)
		}
		w.idle(p)
		if _, err := Define[int, int]("typed").Enqueue(t.Context(), p, 1); err != nil {
			t.Error(err)
		}
		if err := p.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// wrongs are the ways in which an attempt fails without an answer.
var wrongs = []fault{{dial: true}, {before: true}, {after: true}, {refuse: ErrUnknownOutcome}, {refuse: ErrNotLeader}, {refuse: ErrBusy},
	{refuse: ErrShuttingDown}, {refuse: errCallTimedOut}, {hang: true}}

// TestProducerAtRandom: through failovers, refused jobs and a queue that is full, each job that is good exists once, each that is not has
// its own error, and the ids of one goroutine rise.
func TestProducerAtRandom(t *testing.T) {
	for _, seed := range testenv.Seeds(t, testenv.Size(3, 20)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				dice := rand.New(rand.NewPCG(seed, 1))
				w.faults(func(s seen) fault { // f.mu is held
					if s.method == "EnqueueMany" && dice.IntN(3) == 0 {
						return wrongs[dice.IntN(len(wrongs))]
					}
					return fault{wait: time.Duration(dice.IntN(3)) * time.Millisecond}
				})
				p := NewProducer(w.client, QueueLimit(1+dice.IntN(40), 1+dice.IntN(4<<10)))
				var all sync.WaitGroup
				for g := range 8 {
					mine := rand.New(rand.NewPCG(seed, uint64(g)+2))
					all.Go(func() { produceAtRandom(t, p, mine, fmt.Sprintf("u%d", g)) })
				}
				all.Wait()
				if err := p.Close(t.Context()); err != nil {
					t.Error(err)
				}
				w.idle(p)
				seen := map[string]bool{}
				for _, j := range w.jobs {
					name := j.User + "/" + j.GetJson()
					if seen[name] || j.Queue != "good" {
						t.Errorf("job %s in queue %q exists twice: %v", name, j.Queue, seen[name])
					}
					seen[name] = true
				}
			})
		})
	}
}

// produceAtRandom adds 30 jobs, some of them bad, and checks their answers.
func produceAtRandom(t *testing.T, p *Producer, dice *rand.Rand, user string) {
	var sent []*Pending
	var want []Reason
	for i := range 30 {
		job, reason := NewJob{Kind: "k", Args: i, Options: []EnqueueOption{To("good"), AsUser(user)}}, Reason("")
		switch dice.IntN(8) {
		case 0:
			job.Options[0], reason = To("not good"), ErrInvalidArgument
		case 1:
			job.Kind, reason = "", ErrInvalidArgument // refused inside the answer
		case 2:
			job.Kind, reason = "\xff", ErrInvalidArgument
		}
		sent, want = append(sent, p.Send(t.Context(), job)), append(want, reason)
	}
	last := JobID(0)
	for i, one := range sent {
		h, err := one.Wait(t.Context())
		switch {
		case want[i] != "":
			if e, ok := errors.AsType[*Error](err); !ok || e.Reason != want[i] || strings.Contains(err.Error()+e.Metadata["field"], "jobs[") {
				t.Errorf("bad job: %v, want %s about one job", err, want[i])
			}
		case err != nil:
			t.Error(err)
		case h.ID <= last:
			t.Errorf("job %d after %d", h.ID, last)
		default:
			last = h.ID
		}
	}
}

// TestProducerSameNumber: a call that is made again has the same number and the same jobs.
func TestProducerSameNumber(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault {
			if s.method == "EnqueueMany" && s.nth <= len(wrongs) {
				return wrongs[s.nth-1]
			}
			return fault{}
		})
		p := NewProducer(w.client)
		first := p.Send(t.Context(), NewJob{Kind: "a"})
		synctest.Wait()
		for range 5 {
			p.Send(t.Context(), NewJob{Kind: "b"})
		}
		if _, err := first.Wait(t.Context()); err != nil {
			t.Error(err)
		}
		if err := p.Flush(t.Context()); err != nil || len(w.jobs) != 6 {
			t.Errorf("%v, %d jobs, want 6", err, len(w.jobs))
		}
		for i, s := range w.requests("EnqueueMany") {
			if want := min(uint64(i/(len(wrongs)+1)+1), 2); s.number != want {
				t.Errorf("request %d has number %d, want %d", i, s.number, want)
			}
		}
		w.idle(p)
	})
}

// TestProducerKeys: when the session ends and nobody knows what the call did, the jobs with a key are sent again and the others say so.
func TestProducerKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client)
		p.Send(t.Context(), NewJob{Kind: "first"})
		synctest.Wait()
		keyed := p.Send(t.Context(), NewJob{Kind: "k", Options: []EnqueueOption{IdempotencyKey("x")}})
		bare := p.Send(t.Context(), NewJob{Kind: "k"})
		w.faults(func(s seen) fault {
			if s.method == "EnqueueMany" && s.session == 1 {
				return []fault{{before: true}, {refuse: ErrSessionEnded}}[s.nth%2]
			}
			return fault{}
		})
		if _, err := keyed.Wait(t.Context()); err != nil {
			t.Errorf("with a key: %v", err)
		}
		_, err := bare.Wait(t.Context())
		wantErr(t, err, ErrUnknownOutcome)
		w.idle(p)
	})
}

// TestProducerUnknownStays: a job with a key of which nobody knows does not become a certain failure when the second session fails too.
func TestProducerUnknownStays(t *testing.T) {
	for name, other := range map[string][]EnqueueOption{"alone": {IdempotencyKey("y")}, "among others": nil} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.faults(func(s seen) fault {
					switch {
					case s.method != "EnqueueMany":
						return fault{}
					case s.session > 1:
						return fault{refuse: ErrBusy}
					case s.nth == 1: // while it is held, the jobs under test gather in one batch
						return fault{wait: time.Second}
					case s.nth == 2:
						return fault{after: true}
					}
					return fault{refuse: ErrSessionEnded}
				})
				p := NewProducer(w.client)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				p.Send(t.Context(), NewJob{Kind: "first"})
				synctest.Wait()
				p.Send(t.Context(), NewJob{Kind: "k", Options: other})
				keyed := p.Send(t.Context(), NewJob{Kind: "k", Options: []EnqueueOption{IdempotencyKey("x")}})
				wantErr(t, p.Close(ctx), context.DeadlineExceeded)
				_, err := keyed.Wait(t.Context())
				wantErr(t, err, ErrUnknownOutcome)
				w.idle(p)
			})
		})
	}
}

// TestProducerContexts: a context that ends takes a waiting job out before it is sent; of a sent one nobody can say; a call for which nobody
// waits is given up.
func TestProducerContexts(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Hour)
		p := NewProducer(w.client)
		flying, endFlying := context.WithCancel(t.Context())
		first := p.Send(flying, NewJob{Kind: "first"})
		synctest.Wait()
		why := errors.New("no more use")
		queued, endQueued := context.WithCancelCause(t.Context())
		out := p.Send(queued, NewJob{Kind: "out"})
		var more []*Pending
		for range 20 {
			more = append(more, p.Send(queued, NewJob{Kind: "out"}))
		}
		stays := p.Send(t.Context(), NewJob{Kind: "stays"})
		endQueued(why)
		for range 2 {
			if _, err := out.Wait(queued); !errors.Is(err, why) || errors.Is(err, ErrUnknownOutcome) {
				t.Errorf("taken out: %v", err)
			}
		}
		for _, one := range more { // the one who waits may go at the same moment
			_, err := one.Wait(queued)
			wantErr(t, err, why)
		}
		if _, err := p.Send(queued, NewJob{Kind: "late"}).Wait(t.Context()); !errors.Is(err, why) {
			t.Errorf("too late: %v", err)
		}
		short, endShort := context.WithTimeout(t.Context(), time.Second)
		defer endShort()
		if _, err := stays.Wait(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a wait that ends: %v", err)
		}
		endFlying()
		if _, err := first.Wait(t.Context()); !errors.Is(err, ErrUnknownOutcome) || !errors.Is(err, context.Canceled) {
			t.Errorf("left on its way: %v", err)
		}
		if _, err := stays.Wait(t.Context()); err != nil {
			t.Error(err)
		}
		if got := w.requests("EnqueueMany"); len(got) != 2 || len(w.jobs) != 1 || w.jobs[1].Kind != "stays" {
			t.Errorf("requests %v", got)
		}
		w.idle(p)
	})
}

// TestProducerOneOfManyLeaves: the call goes on for the others.
func TestProducerOneOfManyLeaves(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client)
		p.Send(t.Context(), NewJob{Kind: "first"})
		synctest.Wait()
		w.faults(func(seen) fault { return fault{wait: 3 * time.Second} })
		short, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		leaves := p.Send(short, NewJob{Kind: "leaves"})
		stays := p.Send(t.Context(), NewJob{Kind: "stays"})
		_, err := leaves.Wait(t.Context())
		wantErr(t, err, ErrUnknownOutcome)
		if _, err := stays.Wait(t.Context()); err != nil {
			t.Error(err)
		}
		if h, err := leaves.Wait(t.Context()); err != nil && !errors.Is(err, ErrUnknownOutcome) || h != nil && h.ID != 2 {
			t.Errorf("asked again: %v %v", h, err)
		}
		w.idle(p)
	})
}

// TestProducerOutage: callers that come and go while the cluster is away leave nothing behind.
func TestProducerOutage(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(seen) fault { return fault{refuse: ErrNoLeader} })
		p := NewProducer(w.client, QueueLimit(10, 1<<20))
		for range 100 {
			for range 20 {
				go func() {
					ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
					defer cancel()
					if _, err := p.Enqueue(ctx, "k", nil); !errors.Is(err, context.DeadlineExceeded) {
						t.Error(err)
					}
				}()
			}
			advance(time.Second)
		}
		w.idle(p)
		if len(w.jobs) != 0 {
			t.Errorf("%d jobs", len(w.jobs))
		}
	})
}

// TestProducerBounds: who adds more than the queue takes waits for room; a call carries at most 1,000 jobs and about 900 KiB; what the
// cluster finds too large in one is halved.
func TestProducerBounds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client, QueueLimit(2500, 1<<30))
		began := time.Now()
		for range 2501 { // one flies, 2,500 wait
			p.Send(t.Context(), NewJob{Kind: "k"})
			synctest.Wait()
		}
		if time.Since(began) != 0 {
			t.Error("waited although there was room")
		}
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := p.Send(short, NewJob{Kind: "k"}).Wait(t.Context()); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("no room: %v", err)
		}
		p.Send(t.Context(), NewJob{Kind: "k"})
		if time.Since(began) != time.Second {
			t.Errorf("room after %v", time.Since(began))
		}
		if err := p.Flush(t.Context()); err != nil || len(w.jobs) != 2502 {
			t.Errorf("%v, %d jobs", err, len(w.jobs))
		}
		for i, want := range []int{1, 1000, 1000, 501} {
			if got := w.calls(); len(got) != 4 || got[i] != want {
				t.Errorf("calls of %v jobs", got)
			}
		}
		w.idle(p)
	})
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client)
		first := p.Send(t.Context(), NewJob{Kind: "k"})
		synctest.Wait()
		for range 9 {
			p.Send(t.Context(), NewJob{Kind: "k", Args: Raw(make([]byte, 300<<10))})
		}
		large := p.Send(t.Context(), NewJob{Kind: "k", Args: Raw(make([]byte, 1<<20))})
		over := p.Send(t.Context(), NewJob{Kind: "k", Args: Raw(make([]byte, 1<<20+1))})
		_, _ = first.Wait(t.Context())
		if _, err := large.Wait(t.Context()); err != nil {
			t.Error(err)
		}
		_, err := over.Wait(t.Context())
		wantErr(t, err, ErrTooLarge)
		if got := w.calls(); len(got) != 1+5+1 {
			t.Errorf("calls of %v jobs", got)
		}
		w.idle(p)
	})
}

// TestProducerRoomInTurn: a small job does not pass a larger one that waits for room.
func TestProducerRoomInTurn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client, QueueLimit(100, 1000))
		for _, bytes := range []int{1, 500, 900, 1} {
			go p.Send(context.Background(), NewJob{Kind: "k", Args: Raw(make([]byte, bytes))})
			synctest.Wait()
		}
		advance(time.Minute)
		if got := len(w.jobs[3].GetData()); got != 900 {
			t.Errorf("the third job has %d bytes, want 900", got)
		}
		w.idle(p)
	})
}

// TestProducerHalves: a call that the cluster finds too large as a whole is made in two.
func TestProducerHalves(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.faults(func(s seen) fault {
			switch {
			case s.method != "EnqueueMany" || s.nth > 3:
				return fault{}
			case s.nth == 1:
				return fault{wait: time.Second}
			}
			return fault{refuse: ErrTooLarge} // all nine, and their first half
		})
		p := NewProducer(w.client)
		var sent []*Pending
		for range 10 {
			sent = append(sent, p.Send(t.Context(), NewJob{Kind: "k"}))
			synctest.Wait()
		}
		for i, one := range sent {
			if h, err := one.Wait(t.Context()); err != nil || h.ID != JobID(i+1) {
				t.Errorf("job %d: %v %v", i+1, h, err)
			}
		}
		w.idle(p)
	})
}

// TestProducerClose: while the queue is full, Close answers who waits for room, sends what was accepted and takes no more.
func TestProducerClose(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.holdFirst(time.Second)
		p := NewProducer(w.client, QueueLimit(3, 1<<20))
		var accepted []*Pending
		for range 4 {
			accepted = append(accepted, p.Send(t.Context(), NewJob{Kind: "k"}))
			synctest.Wait()
		}
		refused := make(chan error, 5)
		for range 5 {
			go func() {
				_, err := p.Enqueue(context.Background(), "k", nil)
				refused <- err
			}()
		}
		synctest.Wait()
		for range 2 {
			if err := p.Close(t.Context()); err != nil {
				t.Error(err)
			}
		}
		for range 5 {
			wantErr(t, <-refused, ErrClosed)
		}
		for _, one := range accepted {
			if _, err := one.Wait(t.Context()); err != nil {
				t.Error(err)
			}
		}
		_, err := p.Enqueue(t.Context(), "k", nil)
		wantErr(t, err, ErrClosed)
		if len(w.jobs) != 4 {
			t.Errorf("%d jobs, want 4", len(w.jobs))
		}
		w.idle(p)
	})
}

// TestProducerCloseInHaste: when Close may wait no longer, or the client is closed, everybody is answered at once and truly.
func TestProducerCloseInHaste(t *testing.T) {
	for _, client := range []bool{false, true} {
		inWorld(t, func(t *testing.T, w *world) {
			w.faults(func(s seen) fault { return fault{hang: s.method == "EnqueueMany"} })
			p := NewProducer(w.client)
			flying := p.Send(t.Context(), NewJob{Kind: "k"})
			synctest.Wait()
			queued := p.Send(t.Context(), NewJob{Kind: "k"})
			advance(10 * time.Second)
			if client {
				w.client.Close()
			} else {
				short, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				wantErr(t, p.Close(short), context.DeadlineExceeded)
			}
			_, err := flying.Wait(t.Context())
			wantErr(t, err, ErrUnknownOutcome)
			_, err = queued.Wait(t.Context())
			wantErr(t, err, ErrClosed)
			if errors.Is(err, ErrUnknownOutcome) {
				t.Errorf("what was not sent: %v", err)
			}
			w.idle(p)
			if err := p.Close(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}
