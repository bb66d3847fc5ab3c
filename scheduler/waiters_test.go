package scheduler

import (
	"math/rand/v2"
	"testing"
)

// TestWaitersTakeWhatOffersTake compares Wake with asking every parked offer
// (Offer.Takes), oldest first, over random histories.
func TestWaitersTakeWhatOffersTake(t *testing.T) {
	for _, seed := range seeds(t, 1) {
		rng := rand.New(rand.NewPCG(seed, 2))
		h := &history{rng: rng, queues: []string{"a", "b", "c"}, users: []string{"", "u", "v"}, model: &naive{},
			worked: []*Scope{ofKinds("k"), ofKinds("k", "l"), ofKinds("l", "m"), NewScope(nil, []string{"a"}, nil), NewScope(nil, nil, []string{"u", "v"})}}
		w, parked := NewWaiters(), map[uint64]Offer{}
		for range 60 {
			age := rng.Uint64N(40)
			if o, there := parked[age]; there != w.Unpark(age) {
				t.Fatalf("seed %d: Unpark(%d) of %+v is not %v", seed, age, o, there)
			}
			delete(parked, age)
			if rng.IntN(3) > 0 {
				parked[age] = h.offer()
				w.Park(age, parked[age])
			}
			job := Job{Queue: h.queue(), User: h.user(), Size: Size(rng.IntN(8)), Kind: []string{"k", "l", "m", "n"}[rng.IntN(4)]}
			scopes := []*Scope{nil}
			for _, scope := range h.worked {
				if scope.Has(job.Queue, job.User, job.Kind) {
					scopes = append(scopes, scope)
				}
			}
			var want uint64
			found := false
			for age, o := range parked {
				if o.TakesJob(job) && (!found || age < want) {
					want, found = age, true
				}
			}
			if got, ok := w.WakeOf(scopes, job.Queue, job.User, job.Size); got != want || ok != found {
				t.Fatalf("seed %d: the oldest claim for %+v is %d %v, want %d %v of %+v", seed, job, got, ok, want, found, parked)
			}
			if w.Len() != len(parked) {
				t.Fatalf("Len %d of %d", w.Len(), len(parked))
			}
		}
		for age := range parked {
			w.Unpark(age)
		}
		if len(w.shelves)+len(w.ofScopes)+len(w.parked) != 0 {
			t.Fatalf("seed %d: %d shelves are left of nothing", seed, len(w.shelves)+len(w.ofScopes))
		}
	}
}

func TestParkTwicePanics(t *testing.T) {
	w := NewWaiters()
	w.Park(1, Offer{Chain: []string{"a"}})
	mustPanic(t, func() { w.Park(1, Offer{Chain: []string{"a"}}) })
}
