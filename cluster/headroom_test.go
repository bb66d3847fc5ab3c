package cluster

import (
	"errors"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func sentBy(key string, c *logv1.Command) *logv1.Command {
	c.By = key
	return c
}

// wantCrowding checks that a key was refused after about nine tenths of a table.
func wantCrowding(t *testing.T, err error, key string, taken, limit int) {
	t.Helper()
	if busy, ok := errors.AsType[*BusyError](err); !ok || busy.Key != key || taken > limit*9/10 || taken < limit*8/10 {
		t.Fatalf("%s took %d of %d, and then got %#v", key, taken, limit, err)
	}
}

func TestOneKeyCannotFillTheWriteQueues(t *testing.T) {
	const size = 1 << 20
	large := func() *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Payload: make([]byte, size)}}}}}
	}
	for name, c := range map[string]struct {
		command func() *logv1.Command
		limit   int
	}{
		"commands":        {func() *logv1.Command { return enqueue(1) }, maxQueued},
		"bytes":           {large, maxQueuedBytes / size},
		"output":          {func() *logv1.Command { return output(1, 1, 0, "x") }, maxQueued},
		"bytes of output": {func() *logv1.Command { return output(1, 1, 0, string(make([]byte, size))) }, maxLazyBytes / size},
	} {
		t.Run(name, func(t *testing.T) {
			l := blocked(t)
			submit := func(key string) error { return l.submit(t.Context(), newPending(sentBy(key, c.command()))) }
			taken, err := 0, submit("shop")
			for ; err == nil; err = submit("shop") {
				taken++
			}
			wantCrowding(t, err, "shop", taken, c.limit)
			if err := submit("wiki"); err != nil {
				t.Errorf("another key: %v", err)
			}
			for range taken / 4 {
				l.queue.pop()
			}
			if err := submit("shop"); err != nil {
				t.Errorf("after part of the queue has left: %v", err)
			}
		})
	}
}

func TestOneTeamCannotFillTheParking(t *testing.T) {
	s := newStage(t, 1)
	defer s.close()
	claims := map[string]*logv1.Command{}
	for name, prefix := range map[string]string{"shop": "shop_", "shop-eu": "shop_", "wiki": "wiki_"} {
		key := &logv1.ApiKey{Name: name, Prefix: prefix, AllUsers: true, Roles: []logv1.Role{logv1.Role_ROLE_WORKER}}
		register := &logv1.Register{Name: prefix + name, Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{prefix + "q"}, Slots: 1}}}
		s.submit(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key}}})
		s.submit(&logv1.Command{By: name, Op: &logv1.Command_Register{Register: register}})
	}
	if err := s.rest(); err != nil {
		t.Fatal(err)
	}
	s.n.View(func(m *fsm.Machine) {
		for _, w := range m.Workers(0, 10) {
			claims[w.By] = &logv1.Command{By: w.By, Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: uint64(w.Session)}}}
		}
	})
	park := func(key string) error {
		p := newPending(claims[key])
		p.waits = true
		s.l.mu.Lock()
		defer s.l.unlock()
		s.n.View(func(m *fsm.Machine) { s.l.park(m, p) })
		if p.where != isParked && p.outcome.err == nil {
			t.Fatalf("the claim of %s was neither parked nor refused", key)
		}
		return p.outcome.err
	}
	taken, err := 0, park("shop")
	for ; err == nil; err = park("shop") {
		taken++
	}
	wantCrowding(t, err, "shop", taken, maxParked)
	wantCrowding(t, park("shop-eu"), "shop-eu", taken, maxParked)
	if err := park("wiki"); err != nil {
		t.Errorf("another team: %v", err)
	}
	s.l.mu.Lock()
	s.l.dismiss(ErrNotLeader)
	s.l.unlock()
	if len(s.l.holders) != 0 {
		t.Errorf("still counted: %v", s.l.holders)
	}
}
