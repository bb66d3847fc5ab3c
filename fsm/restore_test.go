package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Kinds of frames.
const (
	frameHeader   = 1
	frameJob      = 4
	frameEnded    = 7
	frameDecision = 13
	frameChunk    = 14
	frameStream   = 15
	frameSchedule = 16
	frameWaiting  = 17
	frameTick     = 18
	frameEdge     = 30
	frameVisit    = 36
)

// changed gives the frames with the message of the first frame of a kind changed.
func changed[T proto.Message](t *testing.T, frames [][]byte, kind byte, msg T, change func(T)) [][]byte {
	t.Helper()
	out := append([][]byte(nil), frames...)
	for i, frame := range out {
		if frame[0] == kind {
			if err := proto.Unmarshal(frame[1:], msg); err != nil {
				t.Fatal(err)
			}
			change(msg)
			out[i] = append([]byte{kind}, wire(msg)...)
			return out
		}
	}
	t.Fatalf("no frame of kind %d", kind)
	return nil
}

// TestRestoreChecksRecords: a snapshot whose check sums are right and whose steps, decisions or output make no sense is refused.
func TestRestoreChecksRecords(t *testing.T) {
	s := newStreaming(1)
	s.apply(outputCommand(1, &logv1.OutputPart{Fence: s.fence, Data: []byte(letters(200_000))}))
	whole := snapshotBytes(t, s.m)
	frames := framesOf(whole)
	if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], frames))); err != nil {
		t.Fatal(err)
	}
	job := func(change func(*logv1.JobRecord)) [][]byte {
		return changed(t, frames, frameJob, &logv1.JobRecord{}, change)
	}
	chunk := func(kind byte, change func(*logv1.ChunkRecord)) [][]byte {
		return changed(t, frames, kind, &logv1.ChunkRecord{}, change)
	}
	decision := func(change func(*logv1.DecisionRecord)) [][]byte {
		return changed(t, frames, frameDecision, &logv1.DecisionRecord{}, change)
	}
	for name, bad := range map[string][][]byte{
		"steps of another kind":       job(func(r *logv1.JobRecord) { r.Steps = []byte("garbage") }),
		"a step cut short":            job(func(r *logv1.JobRecord) { r.Steps = r.Steps[:len(r.Steps)-1] }),
		"a step with a broken field":  job(func(r *logv1.JobRecord) { r.Steps = []byte{10, 1, 8} }),
		"a worker that is no text":    job(func(r *logv1.JobRecord) { r.Steps = []byte{10, 3, 34, 1, 255} }),
		"too many steps":              job(func(r *logv1.JobRecord) { r.Steps = bytes.Repeat([]byte{10, 2, 8, 1}, 65) }),
		"a chunk of another job":      chunk(frameChunk, func(r *logv1.ChunkRecord) { r.Job = 9 }),
		"a chunk of another attempt":  chunk(frameChunk, func(r *logv1.ChunkRecord) { r.Attempt = 2 }),
		"a gap between chunks":        chunk(frameChunk, func(r *logv1.ChunkRecord) { r.Data = r.Data[1:] }),
		"a stream of an unknown job":  chunk(frameStream, func(r *logv1.ChunkRecord) { r.Job = 9 }),
		"a stream of a later attempt": chunk(frameStream, func(r *logv1.ChunkRecord) { r.Attempt = 2 }),
		"a last piece elsewhere":      chunk(frameStream, func(r *logv1.ChunkRecord) { r.Offset++ }),
		"a last piece that is long":   chunk(frameStream, func(r *logv1.ChunkRecord) { r.Data = make([]byte, 4096) }),
		"a decision of a later epoch": decision(func(r *logv1.DecisionRecord) { r.Epoch = 2 }),
		"a decision of a later index": decision(func(r *logv1.DecisionRecord) { r.Index = 1 << 40 }),
		"a decision of a later claim": decision(func(r *logv1.DecisionRecord) { r.Fence += 5 }),
	} {
		_, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad)))
		var damaged *fsm.DamagedError
		if !errors.As(err, &damaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestRestoreChecksIdentity: a snapshot whose check sums are right and whose identity or removed nodes make no sense is refused.
func TestRestoreChecksIdentity(t *testing.T) {
	m := fsm.New()
	m.Apply(1, &logv1.Batch{Rules: fsm.Rules, Commands: []*logv1.Command{
		{Op: &logv1.Command_NameCluster{NameCluster: &logv1.NameCluster{Id: "c1", Name: "fairlane"}}},
		{Op: &logv1.Command_SetNode{SetNode: &logv1.SetNode{Id: "a"}}},
		{Op: &logv1.Command_ForgetNode{ForgetNode: &logv1.ForgetNode{Id: "b"}}},
	}})
	whole := snapshotBytes(t, m)
	frames := framesOf(whole)
	if back, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], frames))); err != nil || digest(t, back) != digest(t, m) || !back.Removed("b") {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*logv1.HeaderRecord){
		"rules 5":                     func(r *logv1.HeaderRecord) { r.Rules = 5 },
		"an id without a name":        func(r *logv1.HeaderRecord) { r.ClusterName = "" },
		"a name without an id":        func(r *logv1.HeaderRecord) { r.ClusterId = "" },
		"a removed node with record":  func(r *logv1.HeaderRecord) { r.RemovedNodes = []string{"a"} },
		"a removed node twice":        func(r *logv1.HeaderRecord) { r.RemovedNodes = []string{"b", "b"} },
		"a removed node without name": func(r *logv1.HeaderRecord) { r.RemovedNodes = []string{""} },
	} {
		bad := changed(t, frames, frameHeader, &logv1.HeaderRecord{}, change)
		var damaged *fsm.DamagedError
		if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad))); !errors.As(err, &damaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
	// Fields of rules 5 in a state of rules 2, whose version says so, too.
	old := fsm.New()
	old.Apply(1, &logv1.Batch{Rules: 2})
	whole = snapshotBytes(t, old)
	bad := changed(t, framesOf(whole), frameHeader, &logv1.HeaderRecord{}, func(r *logv1.HeaderRecord) { r.RemovedNodes = []string{"b"} })
	var damaged *fsm.DamagedError
	if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad))); !errors.As(err, &damaged) {
		t.Errorf("removed nodes under rules 2: %v", err)
	}
}

// scheduled is a machine with one schedule, which has a job of its backlog, ticks that wait in both lines, and records.
func scheduled(t *testing.T) *fsm.Machine {
	t.Helper()
	m := fsm.New()
	def := &logv1.Schedule{Name: "s", Spec: "@every 1s", MaxInstances: 1, Overlap: logv1.Overlap_OVERLAP_QUEUE, Template: &logv1.NewJob{Kind: "k"}}
	for i, c := range []*logv1.Command{
		{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: def, NextMs: 1000}}},
		{Op: &logv1.Command_BackfillSchedule{BackfillSchedule: &logv1.BackfillSchedule{Name: "s", ComputedFrom: 1, TimesMs: []int64{1, 2, 3}}}},
		{Op: &logv1.Command_Fire{Fire: &logv1.Fire{Dues: []*logv1.Due{{Schedule: 1, Revision: 1, FirstMs: 1000, LastMs: 1000, Count: 1, NextMs: 2000}}}}},
	} {
		out := m.Apply(uint64(i+1), &logv1.Batch{Rules: fsm.Rules, NowMs: 1500, Commands: []*logv1.Command{c}})
		if out.Results[0].GetRefusal() != nil {
			t.Fatal(out.Results[0].GetRefusal())
		}
	}
	return m
}

// TestRestoreChecksSchedules: a snapshot whose check sums are right and whose schedules, waiting ticks or records make no sense is refused.
func TestRestoreChecksSchedules(t *testing.T) {
	whole := snapshotBytes(t, scheduled(t))
	frames := framesOf(whole)
	if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], frames))); err != nil {
		t.Fatal(err)
	}
	header := func(change func(*logv1.HeaderRecord)) [][]byte {
		return changed(t, frames, frameHeader, &logv1.HeaderRecord{}, change)
	}
	schedule := func(change func(*logv1.ScheduleRecord)) [][]byte {
		return changed(t, frames, frameSchedule, &logv1.ScheduleRecord{}, change)
	}
	waits := func(change func(*logv1.WaitingTickRecord)) [][]byte {
		return changed(t, frames, frameWaiting, &logv1.WaitingTickRecord{}, change)
	}
	tick := func(change func(*logv1.TickRecord)) [][]byte {
		return changed(t, frames, frameTick, &logv1.TickRecord{}, change)
	}
	job := func(change func(*logv1.JobRecord)) [][]byte {
		return changed(t, frames, frameJob, &logv1.JobRecord{}, change)
	}
	for name, bad := range map[string][][]byte{
		"rules 2":                        header(func(r *logv1.HeaderRecord) { r.Rules = 2 }),
		"fewer schedules than a number":  header(func(r *logv1.HeaderRecord) { r.LastSchedule = 0 }),
		"fewer ticks than a number":      header(func(r *logv1.HeaderRecord) { r.LastTick = 3 }),
		"a schedule without a name":      schedule(func(r *logv1.ScheduleRecord) { r.Schedule.Name = "" }),
		"a schedule without a number":    schedule(func(r *logv1.ScheduleRecord) { r.Id = 0 }),
		"a schedule without a revision":  schedule(func(r *logv1.ScheduleRecord) { r.Revision = 0 }),
		"a schedule without a template":  schedule(func(r *logv1.ScheduleRecord) { r.Schedule.Template = nil }),
		"a schedule with no instances":   schedule(func(r *logv1.ScheduleRecord) { r.Schedule.MaxInstances = 0 }),
		"no schedule":                    schedule(func(r *logv1.ScheduleRecord) { r.Schedule = nil }),
		"a next time that is over":       schedule(func(r *logv1.ScheduleRecord) { r.TakenMs = r.NextMs }),
		"an offset without jitter":       schedule(func(r *logv1.ScheduleRecord) { r.OffsetMs = 1 }),
		"lateness without a fire":        schedule(func(r *logv1.ScheduleRecord) { r.Totals.SumLateMs = 1 }),
		"one lateness above the most":    schedule(func(r *logv1.ScheduleRecord) { r.Totals.LastLateMs = 1 }),
		"a last job that was never made": schedule(func(r *logv1.ScheduleRecord) { r.LastJob = 7 }),
		"a tick waits for nothing":       waits(func(r *logv1.WaitingTickRecord) { r.Schedule = 2 }),
		"a waiting tick of no cause":     waits(func(r *logv1.WaitingTickRecord) { r.Cause = 0 }),
		"a waiting trigger":              waits(func(r *logv1.WaitingTickRecord) { r.Cause = logv1.FireCause_FIRE_CAUSE_TRIGGER }),
		"a waiting tick of no time":      waits(func(r *logv1.WaitingTickRecord) { r.FireMs = 0 }),
		"a waiting tick without number":  waits(func(r *logv1.WaitingTickRecord) { r.Number = 0 }),
		"a number twice":                 waits(func(r *logv1.WaitingTickRecord) { r.Number = 4 }),
		"a record of nothing":            tick(func(r *logv1.TickRecord) { r.Schedule = 2 }),
		"a record without a number":      tick(func(r *logv1.TickRecord) { r.Number = 0 }),
		"a record of no time":            tick(func(r *logv1.TickRecord) { r.FirstMs = 0 }),
		"a record that ends first":       tick(func(r *logv1.TickRecord) { r.LastMs-- }),
		"a record of no tick":            tick(func(r *logv1.TickRecord) { r.Count = 0 }),
		"a record without its job":       tick(func(r *logv1.TickRecord) { r.Job = 0 }),
		"a record of a later index":      tick(func(r *logv1.TickRecord) { r.Index = 99 }),
		"a reason of another result":     tick(func(r *logv1.TickRecord) { r.Reason = logv1.TickReason_TICK_REASON_GRACE }),
		"an unknown reason":              tick(func(r *logv1.TickRecord) { r.Reason = 99 }),
		"a refusal of a fire":            tick(func(r *logv1.TickRecord) { r.Refusal = &logv1.Refusal{} }),
		"a job of a later schedule":      job(func(r *logv1.JobRecord) { r.Job.ScheduleId = 2 }),
		"a job of a nameless schedule":   job(func(r *logv1.JobRecord) { r.Job.Schedule = "" }),
		"a job without a cause":          job(func(r *logv1.JobRecord) { r.Job.FireCause = 0 }),
		"a job of an unknown cause":      job(func(r *logv1.JobRecord) { r.Job.FireCause = 9 }),
		"two jobs of the backlog":        twice(t, frames),
	} {
		_, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad)))
		var damaged *fsm.DamagedError
		if !errors.As(err, &damaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// twice adds a second job like the first, and what belongs to it.
func twice(t *testing.T, frames [][]byte) (out [][]byte) {
	t.Helper()
	for _, frame := range changed(t, frames, frameHeader, &logv1.HeaderRecord{}, func(r *logv1.HeaderRecord) { r.LastJob, r.LastPlace = 2, 2 }) {
		out = append(out, frame)
		if frame[0] == frameJob {
			r := &logv1.JobRecord{}
			if err := proto.Unmarshal(frame[1:], r); err != nil {
				t.Fatal(err)
			}
			r.Job.Id, r.Job.Place = 2, 2
			out = append(out, append([]byte{frameJob}, wire(r)...))
		}
	}
	return out
}

// TestPumpIsBounded: one batch starts or drops at most 65,536 waiting ticks; the rest comes in the next ones, also of a machine that was
// restored between, and nothing of schedules that are deleted between.
func TestPumpIsBounded(t *testing.T) {
	const schedules, ticks, most = 140, 1000, 65_536
	m := fsm.New()
	var commands, jobs, deletes []*logv1.Command
	times := make([]int64, ticks)
	for i := range times {
		times[i] = int64(1001 + i)
	}
	for i := range uint64(schedules) {
		name := "s" + string(rune('a'+i/26)) + string(rune('a'+i%26))
		def := &logv1.Schedule{Name: name, Spec: "@every 1ms", MaxInstances: 1, Overlap: logv1.Overlap_OVERLAP_QUEUE, MisfireGraceMs: proto.Int64(10_000),
			CatchUp: logv1.CatchUp_CATCH_UP_ALL, Template: &logv1.NewJob{Kind: "k"}}
		commands = append(commands, &logv1.Command{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: def, NextMs: times[0]}}},
			&logv1.Command{Op: &logv1.Command_TriggerSchedule{TriggerSchedule: &logv1.TriggerSchedule{Name: name}}},
			&logv1.Command{Op: &logv1.Command_Fire{Fire: &logv1.Fire{Dues: []*logv1.Due{{Schedule: i + 1, Revision: 1, FirstMs: times[0],
				LastMs: times[ticks-1], Count: ticks, TimesMs: times, NextMs: 9000}}}}})
		jobs = append(jobs, &logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: i + 1}}})
		deletes = append(deletes, &logv1.Command{Op: &logv1.Command_DeleteSchedule{DeleteSchedule: &logv1.DeleteSchedule{Name: name}}})
	}
	m.Apply(1, &logv1.Batch{Rules: fsm.Rules, NowMs: 2500, Commands: commands})
	waiting := func(m *fsm.Machine) (n int) {
		list, _ := m.Schedules("", "", "", schedules)
		for _, v := range list {
			n += v.Waiting
		}
		return n
	}
	if waiting(m) != schedules*ticks {
		t.Fatalf("%d ticks wait", waiting(m))
	}
	if out := m.Apply(2, &logv1.Batch{Rules: fsm.Rules, NowMs: 100_000, Commands: jobs}); !out.More || waiting(m) != schedules*ticks-most {
		t.Fatalf("more %v, %d ticks wait", out.More, waiting(m))
	}
	half, err := restored(m)
	if err != nil {
		t.Fatal(err)
	}
	if deleted, err := restored(m); err != nil {
		t.Fatal(err)
	} else { // while ticks of theirs are left over
		deleted.Apply(3, &logv1.Batch{Rules: fsm.Rules, NowMs: 100_000, Commands: deletes})
		if at, _, _, _ := deleted.NextTimers(); deleted.CheckInvariants() != nil || at <= 100_000 {
			t.Fatalf("deleted: a timer is due at %d, %v", at, deleted.CheckInvariants())
		}
	}
	for index := uint64(3); index <= 4; index++ {
		b := &logv1.Batch{Rules: fsm.Rules, NowMs: 100_000}
		out, other := m.Apply(index, b), half.Apply(index, b)
		if left := max(0, schedules*ticks-int(index-1)*most); waiting(m) != left || out.More != (left > 0) || other.More != out.More {
			t.Fatalf("index %d: more %v, %d ticks wait", index, out.More, waiting(m))
		}
		if err := m.CheckInvariants(); err != nil || digest(t, m) != digest(t, half) {
			t.Fatalf("index %d: the machine and the restored one differ: %v", index, err)
		}
	}
	if totals, _, _ := m.ScheduleSums(); totals.GetMissed() != schedules*ticks {
		t.Fatalf("%v", totals)
	}
}

// TestReopenRandom: whatever a state holds, it goes on in a higher epoch: no claim and no session is left, no job is lost or charged, jobs that ran
// wait in their old place, no fence and no session number comes again, and it runs on like one that was restored from its snapshot.
func TestReopenRandom(t *testing.T) {
	held := 0
	eachSeed(t, func(seed uint64) error {
		h, m := newHistory(seed), fsm.New()
		for range *batches {
			b := h.batch()
			h.observe(b, m.Apply(h.index, b))
		}
		held += m.Totals().Claims
		before := digest(t, m)
		n, err := fsm.Reopen(m, fsm.Reopening{Epoch: 99, ClusterID: "id-9", ClusterName: "fairlane", Nodes: []*logv1.SetNode{{Id: "n1"}}, Removed: []string{"n2"}})
		if err != nil {
			return err
		}
		if digest(t, m) != before {
			return fmt.Errorf("the former machine changed")
		}
		if err := sameButClaims(m, n); err != nil {
			return err
		}
		other, err := restored(n)
		if err != nil {
			return err
		}
		for range 20 {
			b := h.batch()
			b.Rules = fsm.Rules
			out := n.Apply(h.index, b)
			other.Apply(h.index, b)
			if err := n.CheckInvariants(); err != nil || digest(t, n) != digest(t, other) {
				return fmt.Errorf("index %d: the machine and the restored one differ: %w", h.index, err)
			}
			if err := newNumbers(out); err != nil {
				return err
			}
			h.observe(b, out)
		}
		return nil
	})
	if held == 0 {
		t.Error("no claim lived when a machine was reopened")
	}
}

func sameButClaims(m, n *fsm.Machine) error {
	was, is := m.Totals(), n.Totals()
	if is.Claims != 0 || is.Sessions != 0 || is.Jobs+is.Final != was.Jobs+was.Final || is.Keys != was.Keys || is.Queues != was.Queues ||
		is.Users != was.Users || is.Enqueued != was.Enqueued || n.AppliedIndex() != m.AppliedIndex() || n.Epoch() != 99 || n.Removed("n1") || !n.Removed("n2") {
		return fmt.Errorf("%+v became %+v", was, is)
	}
	for id := fsm.JobID(1); uint64(id) <= was.Enqueued; id++ {
		old, ok := m.Job(id)
		j, still := n.Job(id)
		if ok != still {
			return fmt.Errorf("job %d was there %v, is %v", id, ok, still)
		}
		want, place := old.GetState(), old.GetPlace()
		if want == logv1.State_STATE_RUNNING {
			want = logv1.State_STATE_PENDING
		}
		// A retry that only waited for the claim of its former run joins the queue, because that claim has ended.
		if want == logv1.State_STATE_SCHEDULED && old.GetLineage().GetPriorFence() != 0 && max(j.GetPlace(), j.GetArrival()) > max(place, old.GetArrival()) {
			want, place = logv1.State_STATE_PENDING, j.GetPlace()
		}
		// A superseded job is cancelled instead of starting an attempt.
		if old.GetState() == logv1.State_STATE_RUNNING && old.GetLineage().GetSupersededBy() != 0 {
			want = logv1.State_STATE_CANCELLED
		}
		if j.GetState() != want || j.GetCharged() != old.GetCharged() || j.GetPlace() != place || j.GetAttempt() != old.GetAttempt() {
			return fmt.Errorf("%v became %v", old, j)
		}
	}
	return nil
}

// newNumbers: sessions and claims of a batch are of the new epoch.
func newNumbers(out fsm.Outcome) error {
	for _, res := range out.Results {
		if s := res.GetSession().GetSession(); s != 0 && s>>40 != 99 {
			return fmt.Errorf("session %d", s)
		}
		if f := res.GetClaim().GetFence(); f != 0 && f>>40 != 99 {
			return fmt.Errorf("fence %d", f)
		}
	}
	return nil
}

func TestNextEpoch(t *testing.T) {
	at := func(s string) int64 {
		when, err := time.Parse(time.RFC3339, s)
		if err != nil {
			t.Fatal(err)
		}
		return when.UnixMilli()
	}
	for _, c := range []struct {
		old  uint32
		now  int64
		want uint32
	}{
		{1, at("2026-01-01T00:00:00Z"), 2},
		{1, at("2026-01-01T00:09:59Z"), 10},
		{10, at("2026-01-01T00:09:59Z"), 11},
		{1, at("2027-01-01T00:00:00Z"), 365*24*60 + 1},
		{1, 0, 2},
		{1, -1 << 62, 2},
		{1, at("2060-01-01T00:00:00Z"), fsm.MostEpoch - 1<<16 + 1},
		{fsm.MostEpoch - 5, at("2060-01-01T00:00:00Z"), fsm.MostEpoch - 4},
	} {
		if got := fsm.NextEpoch(c.old, c.now); got != c.want {
			t.Errorf("after %d at %d: %d, want %d", c.old, c.now, got, c.want)
		}
	}
}
