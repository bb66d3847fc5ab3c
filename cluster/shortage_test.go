package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestRefusal: each letter is a member, and the first one leads. "." has space, "F" is full, "o"
// was full long ago, "x" is unreachable, and "n" is a full non-voter.
func TestRefusal(t *testing.T) {
	for members, refused := range map[string]bool{
		".": false, "F": true, "...": false, "..F": false, ".FF": true, "F..": true, ".xF": true, ".xx": false,
		".oF": false, "..Fnn": false, "...FF": false, "..FFF": true, ".F": true,
	} {
		h := health{disks: map[string]diskReport{}, missed: map[string]int{}}
		var servers []raft.Server
		for i, state := range members {
			id := string(rune('a' + i))
			servers = append(servers, raft.Server{ID: raft.ServerID(id)})
			switch {
			case state == 'F' && i == 0:
				h.shortage = "disk " + id
			case state == 'F':
				h.disks[id] = diskReport{"disk " + id, time.Now().Add(time.Hour)}
			case state == 'n':
				h.disks[id], servers[i].Suffrage = diskReport{"disk " + id, time.Now().Add(time.Hour)}, raft.Nonvoter
			case state == 'o':
				h.disks[id] = diskReport{"disk " + id, time.Now().Add(-time.Hour)}
			case state == 'x':
				h.missed[id] = 1
			}
		}
		if got := h.refusal("a", servers); (got != nil) != refused || got != nil && got.Shortage != "disk "+got.NodeID {
			t.Errorf("%s: %v", members, got)
		}
	}
}

// TestShortageAdmission: a shortage stops only commands that add jobs, and never a repeat.
func TestShortageAdmission(t *testing.T) {
	n := &Node{machine: newMachine(Config{Logger: hclog.NewNullLogger()}, nil, nil)}
	l := &leadership{node: n, parking: newParking()}
	l.rules.Store(fsm.Rules)
	apply := func(c *logv1.Command) *logv1.Result {
		batch := enqueueBatch(nil)
		batch.Commands[0] = c
		return n.machine.state.Apply(n.machine.state.AppliedIndex()+1, batch).Results[0]
	}
	session := apply(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Nonce: 1}}}).GetSession().GetSession()
	enqueue := func(number uint64, keys ...string) *logv1.Command {
		op := &logv1.Enqueue{}
		for _, key := range keys {
			op.Jobs = append(op.Jobs, &logv1.NewJob{Kind: "k", IdempotencyKey: key})
		}
		c := &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: op}}
		if number > 0 {
			c.Repeat = &logv1.Repeat{Session: session, Number: number, Lowest: 1}
		}
		return c
	}
	apply(enqueue(1, ""))
	apply(enqueue(0, "a", "b"))
	queued := newPending(enqueue(0, "queued"))
	if err := l.submit(t.Context(), queued); err != nil {
		t.Fatal(err)
	}
	refusal := &BusyError{NodeID: "a", Shortage: "full"}
	n.refusal.Store(refusal)
	if l.pack(); !errors.Is(queued.outcome.err, refusal) {
		t.Errorf("an enqueue that was queued before the shortage gets %v", queued.outcome.err)
	}
	l.flying = []*pending{newPending(enqueue(2, "")), newPending(enqueue(0, "flying"))}
	for name, c := range map[string]struct {
		command *logv1.Command
		refused bool
	}{
		"enqueue":          {enqueue(0, ""), true},
		"new number":       {enqueue(3, ""), true},
		"one new key":      {enqueue(0, "a", "c"), true},
		"retry":            {&logv1.Command{Op: &logv1.Command_Retry{}}, true},
		"retry many":       {&logv1.Command{Op: &logv1.Command_RetryMany{}}, true},
		"trigger":          {&logv1.Command{Op: &logv1.Command_TriggerSchedule{}}, true},
		"backfill":         {&logv1.Command{Op: &logv1.Command_BackfillSchedule{}}, true},
		"known number":     {enqueue(1, ""), false},
		"known keys":       {enqueue(0, "a", "b"), false},
		"number in flight": {enqueue(2, ""), false},
		"key in flight":    {enqueue(0, "flying"), false},
		"claim":            {&logv1.Command{Op: &logv1.Command_Claim{}}, false},
		"heartbeat":        {&logv1.Command{Op: &logv1.Command_Heartbeat{}}, false},
		"finish":           {&logv1.Command{Op: &logv1.Command_Finish{}}, false},
		"cancel":           {&logv1.Command{Op: &logv1.Command_Cancel{}}, false},
		"output":           {&logv1.Command{Op: &logv1.Command_Output{}}, false},
		"settings":         {&logv1.Command{Op: &logv1.Command_SetSettings{}}, false},
	} {
		if err := l.submit(t.Context(), newPending(c.command)); errors.Is(err, refusal) != c.refused || !c.refused && err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	repeat, heartbeat := newPending(enqueue(1, "")), newPending(&logv1.Command{Op: &logv1.Command_Heartbeat{}})
	l.refuseUnlogged(&batch{pending: []*pending{repeat, heartbeat}}, refusal)
	if !errors.Is(repeat.outcome.err, ErrUnknownOutcome) || errors.Is(heartbeat.outcome.err, ErrUnknownOutcome) || heartbeat.outcome.err == nil {
		t.Errorf("with a full log, a repeat gets %v and a heartbeat gets %v", repeat.outcome.err, heartbeat.outcome.err)
	}
}
