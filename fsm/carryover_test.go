package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func yearMillis(year int) int64 { return time.Date(year, 6, 1, 0, 0, 0, 0, time.UTC).UnixMilli() }

func enqueueOne(m *fsm.Machine) *logv1.EnqueueOutcome {
	enqueue := &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k"}}}}}
	out := m.Apply(m.AppliedIndex()+1, &logv1.Batch{Rules: fsm.Rules, NowMs: 1, Commands: []*logv1.Command{enqueue}})
	return out.Results[0].GetEnqueue().GetOutcomes()[0]
}

func mustReopen(t *testing.T, m *fsm.Machine, o fsm.Reopening) *fsm.Machine {
	t.Helper()
	o.Epoch = m.Epoch() + 1
	n, err := fsm.Reopen(m, o)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestJobIDsAfterReopen restores one backup twice, with right and wrong clocks.
func TestJobIDsAfterReopen(t *testing.T) {
	now := yearMillis(2027)
	for name, c := range map[string]struct {
		first, second int64
		// The second restore knows the state that it replaces, or starts from an older copy of it.
		replaces, lagging bool
	}{
		"a lost cluster, 1 ms later":             {first: now, second: now + 1},
		"the same cluster, the same millisecond": {first: now, second: now, replaces: true},
		"the same cluster, a clock set back":     {first: yearMillis(2090), second: now, replaces: true},
		"a lagging node":                         {first: now, second: now + 1, lagging: true},
		"a lagging node, a clock set back":       {first: yearMillis(2090), second: now, lagging: true},
		"a lagging node, a clock in 1970":        {first: 1, second: 2, lagging: true},
		"a lagging node, a clock in 9999":        {first: yearMillis(9999), second: yearMillis(9999), lagging: true},
	} {
		t.Run(name, func(t *testing.T) {
			backup := fsm.New()
			enqueueOne(backup)
			m := mustReopen(t, backup, fsm.Reopening{NowMs: c.first})
			if c.lagging {
				backup, _ = restored(m)
			}
			var last uint64
			for range 1000 {
				last = enqueueOne(m).GetJob()
			}
			o := fsm.Reopening{NowMs: c.second}
			if c.replaces {
				o.Replaces = m.Snapshot()
			}
			n, err := restored(mustReopen(t, backup, o))
			if err != nil {
				t.Fatal(err)
			}
			id := enqueueOne(n).GetJob()
			if id <= last || id >= 1<<53 || n.Totals().Enqueued != 2 {
				t.Errorf("job %d follows job %d; %d were enqueued", id, last, n.Totals().Enqueued)
			}
			if list, _ := n.Insight().Jobs(fsm.JobFilter{Limit: 9}); len(list) != 2 || list[0].GetId() != id || list[1].GetId() != 1 {
				t.Errorf("the list of jobs is %v", list)
			}
		})
	}
}

// TestLastJobID: at the limit, enqueues and restores are refused.
func TestLastJobID(t *testing.T) {
	m := fsm.New()
	enqueueOne(m)
	whole := snapshotBytes(t, m)
	frames := changed(t, framesOf(whole), frameHeader, &logv1.HeaderRecord{}, func(h *logv1.HeaderRecord) { h.LastJob = 1<<53 - 2 })
	m, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], frames)))
	if err != nil {
		t.Fatal(err)
	}
	if last, next := enqueueOne(m), enqueueOne(m); last.GetJob() != 1<<53-1 || next.GetRefusal().GetReason() != logv1.Reason_REASON_STATE_FULL {
		t.Errorf("%v, then %v", last, next)
	}
	if _, err := fsm.Reopen(m, fsm.Reopening{Epoch: 2, NowMs: yearMillis(2027)}); err == nil {
		t.Error("a state without unused IDs was reopened")
	}
}

// TestRestoreOverRandomState restores the middle of a random history over its end, then continues.
func TestRestoreOverRandomState(t *testing.T) {
	eachSeed(t, func(seed uint64) error {
		h, m := newHistory(seed), fsm.New()
		run := func(m *fsm.Machine, batches int) {
			for range batches {
				b := h.batch()
				h.observe(b, m.Apply(h.index, b))
			}
		}
		run(m, 1+h.below(*batches/2)) // some backups have older rules
		backup, err := restored(m)
		if err != nil {
			return err
		}
		run(m, *batches/2)
		n, err := fsm.Reopen(backup, fsm.Reopening{Epoch: 9, NowMs: yearMillis(2027), Replaces: m.Snapshot(), KeepKeys: true,
			Note: &logv1.Note{Action: "restore_snapshot"}, By: "root"})
		if err != nil {
			return err
		}
		if n, err = restored(n); err != nil {
			return err
		}
		if err := inherits(n, m); err != nil {
			return err
		}
		h.index++
		run(n, 20)
		return n.CheckInvariants()
	})
}

// inherits checks a restored state against the one that it replaced.
func inherits(n, old *fsm.Machine) error {
	if n.Rules() != old.Rules() || n.AppliedIndex() <= old.AppliedIndex() || n.Rules() >= 7 && n.Auth() != old.Auth() {
		return fmt.Errorf("rules %d, index %d and auth %v became %d, %d and %v", old.Rules(), old.AppliedIndex(), old.Auth(), n.Rules(), n.AppliedIndex(), n.Auth())
	}
	records := func(m *fsm.Machine) (list []proto.Message) {
		m.Audit(0, 0, func(a *logv1.AuditRecord) bool { list = append(list, a); return true })
		m.Keys("", func(k *logv1.ApiKey) bool { list = append(list, k); return true })
		return list
	}
	got, want := records(n), records(old)
	if n.Rules() >= 7 {
		want = slices.Insert(want, 0, proto.Message(&logv1.AuditRecord{Index: n.AppliedIndex(), AtMs: yearMillis(2027), By: "root", Action: "restore_snapshot"}))
	}
	if !slices.EqualFunc(got, want, proto.Equal) {
		return fmt.Errorf("audit records and keys are %v, want %v", got, want)
	}
	for _, name := range drawnSchedules {
		was, existed := old.Schedule(name)
		is, exists := n.Schedule(name)
		if !existed || !exists {
			continue
		}
		a, b := was.Record, is.Record
		if b.GetRevision() < a.GetRevision() || b.GetRevision() == a.GetRevision() && !proto.Equal(a.GetSchedule(), b.GetSchedule()) {
			return fmt.Errorf("schedule %v became %v", a, b)
		}
	}
	return nil
}
