package fsm_test

import (
	"fmt"
	"runtime/debug"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestAimedHistories applies all features to the same few jobs, across an upgrade, restores from a
// backup, a clock that is set back, and follow-ups that fall behind. It has no model. The
// invariants must hold, a follower that is restored and never read must agree with the leader, and
// in the end every job must finish and be deleted without a trace.
func TestAimedHistories(t *testing.T) {
	commands, accepted := 0, 0
	eachSeed(t, func(seed uint64) (err error) {
		h := newAimedHistory(t, seed)
		defer func() {
			if why := recover(); why != nil {
				err = fmt.Errorf("index %d: %v\n%s%s", h.index, why, tail(h.trail), debug.Stack())
			}
		}()
		h.begin()
		for range 2 * *batches {
			h.act()
		}
		commands, accepted = commands+h.commands, accepted+h.accepted
		h.finishEverything()
		return nil
	})
	if t.Logf("%d of %d commands were accepted", accepted, commands); accepted < commands/2 {
		t.Error("too few commands reach a job that fits")
	}
}

// aimedHistory is a history that reads the state to draw its commands. It panics when a check
// fails.
type aimedHistory struct {
	*history
	t       *testing.T
	m, twin *fsm.Machine
	aims    []func(*aimedHistory) *logv1.Command
	options []func(*aimedHistory, *logv1.NewJob)
	lags    bool              // follow-ups get little time
	workers map[string]uint64 // sessions by name
	queued  []*logv1.Command  // for the next entry
	trail   []string

	commands, accepted int
}

func newAimedHistory(t *testing.T, seed uint64) *aimedHistory {
	h := &aimedHistory{history: &history{dice: dice{seed}, wall: 1_700_000_000_000}, t: t, m: fsm.New(), twin: fsm.New(), workers: map[string]uint64{}}
	h.aims = slices.Concat(usualAimedDraws, someOf(&h.dice, otherAimedDraws))
	h.options, h.lags = someOf(&h.dice, aimedOptions), h.one(2)
	h.now = pick[uint32](&h.dice, fsm.Rules, fsm.Rules, fsm.Rules, 8)
	return h
}

// someOf leaves out about a third of a list.
func someOf[T any](d *dice, list []T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(T) bool { return d.one(3) })
}

func (h *aimedHistory) begin() {
	for i, name := range []string{"api", "each", "site"} {
		settings := &logv1.LimitSettings{Per: logv1.LimitPer(i + 1).Enum(), Numbers: &logv1.LimitNumbers{MaxRunning: proto.Int64(int64(1 + i%2))}}
		h.queued = append(h.queued, limitCommand(&logv1.SetLimit{Name: name, Settings: settings}))
	}
	h.apply(h.keyWith("ka", nil), h.keyWith("kb", nil), settingsCommand(&logv1.Settings{
		HoldAfterMs: proto.Int64(1000), WorkerBackoffMs: proto.Int64(0), RetentionJobs: proto.Int64(pick[int64](&h.dice, 0, 1000)),
		Limits: &logv1.Limits{MaxAttempts: proto.Int32(1), LeaseMs: proto.Int64(historyLeaseMillis), HeartbeatMs: proto.Int64(1000)}}))
}

// worker returns the session of a worker, which it registers if necessary. Only "new" can resume
// jobs.
func (h *aimedHistory) worker(name string) uint64 {
	if live := h.m.Workers(0, 100); !slices.ContainsFunc(live, func(w fsm.WorkerView) bool { return uint64(w.Session) == h.workers[name] }) {
		h.workers[name] = h.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: h.index,
			Lanes: lanesOf("*:4"), MemoryBytes: 4 * gib, Warm: 1, Resumable: name == "new" && h.now >= fsm.ResumeRules}}}).GetSession().GetSession()
	}
	return h.workers[name]
}

// apply runs the queued commands and these as one entry, and returns the last result.
func (h *aimedHistory) apply(commands ...*logv1.Command) (last *logv1.Result) {
	h.index++
	b := &logv1.Batch{Rules: h.now, NowMs: h.wall, MonotonicMs: h.mono, Leadership: 1, Commands: slices.Concat(h.queued, commands)}
	h.queued, h.clock = nil, h.wall
	if h.lags && h.one(2) {
		work := h.below(4)
		h.m.LimitFollowUps(work)
		h.twin.LimitFollowUps(work)
	}
	h.trail = append(h.trail, fmt.Sprint(h.index, " ", b))
	out := h.m.Apply(h.index, b)
	for _, last = range out.Results {
		h.commands++
		h.accepted += int(count(last.GetRefusal() == nil))
	}
	h.trail[len(h.trail)-1] += "\n\t-> " + describeOutcome(last, out)
	out.Ready, out.Reoffer = nil, nil
	h.must(sameOutcome(out, h.twin.Follow(h.index, reread(b))))
	h.must(h.m.CheckInvariants())
	if h.one(8) {
		h.compareAndRestoreTwin()
	}
	return last
}

func (h *aimedHistory) must(err error) {
	if err != nil {
		panic(err)
	}
}

func (h *aimedHistory) compareAndRestoreTwin() {
	if digest(h.t, h.m) != digest(h.t, h.twin) {
		panic("the follower has another state than the leader")
	}
	var err error
	h.twin, err = restored(h.twin)
	h.must(err)
}

func (h *aimedHistory) pass(millis int64) { h.wall, h.mono = h.wall+millis, h.mono+millis }

// act does one random thing. Half of the commands share their entry with the next one.
func (h *aimedHistory) act() {
	h.pass(2)
	switch n := h.below(100); {
	case n < 5:
		h.pass(pick[int64](&h.dice, 600, 1100, 1100, 3100, 11_000, 11_000, 11_000, dayMillis))
		h.apply()
	case n == 5:
		h.wall -= 20_000
		h.apply(&logv1.Command{Op: &logv1.Command_SetClock{SetClock: &logv1.SetClock{NowMs: h.wall}}})
	case n == 6:
		h.reopen()
	case n == 7:
		h.readEverything()
	case n < 10 && h.now < fsm.Rules:
		h.now = fsm.Rules
		h.apply(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: h.workers["new"], Resumable: true}}})
	default:
		if c := pick(&h.dice, h.aims...)(h); c != nil && fsm.Needs(c) <= h.now {
			if h.queued = append(h.queued, c); h.one(2) {
				h.apply()
			}
		}
	}
}

// reopen continues from a backup of the present state.
func (h *aimedHistory) reopen() {
	h.trail = append(h.trail, "restored from a backup")
	for _, m := range []**fsm.Machine{&h.m, &h.twin} {
		var err error
		*m, err = fsm.Reopen(*m, fsm.Reopening{Epoch: (*m).Epoch() + 1})
		h.must(err)
	}
}

// readEverything runs the reads that follow links or try out claims. They must not panic, and the
// follower shows if they change the state.
func (h *aimedHistory) readEverything() {
	h.trail = append(h.trail, "read")
	insight, all := h.m.Insight(), func(*logv1.Job) bool { return true }
	for _, j := range h.jobsWhere(all) {
		id := fsm.JobID(j.Id)
		insight.Why(id)
		h.m.Prerequisites(id, 0, all)
		h.m.Dependents(id, 0, all)
		h.m.Children(id, 0, nil, all)
		h.m.Attempts(id)
		h.m.Effective(id)
		if h.m.Rules() >= fsm.RepairRules {
			insight.PlanRepair(func(*logv1.Job) {}).Add(id, true)
		}
	}
	h.m.Demands(h.wall)
	h.m.OrderOfQueue("default", 10)
	h.m.OrderOfLane("new", 0, 10)
}

// finishEverything lifts all restrictions, lets every job succeed, and waits for retention.
func (h *aimedHistory) finishEverything() {
	h.now, h.lags = fsm.Rules, false
	h.apply(settingsCommand(looseSettings()))
	for _, q := range h.m.Queues() {
		h.queued = append(h.queued, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: q.Name, Paused: proto.Bool(false)}}})
	}
	for _, w := range h.m.Workers(0, 100) {
		h.queued = append(h.queued, &logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: uint64(w.Session)}}})
	}
	h.apply()
	for idleDays := 0; h.m.Totals().Jobs+h.m.Totals().Final > 0; {
		if idleDays > 4 || h.index > 10_000 {
			panic(fmt.Sprint("these jobs never finish, or are never deleted: ", h.jobsWhere(func(*logv1.Job) bool { return true })))
		}
		before, session := h.m.Totals(), h.worker("new")
		if fence := h.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}).GetClaim().GetFence(); fence != 0 {
			h.apply(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: session, Fence: fence,
				Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}}})
		} else {
			h.pass(dayMillis)
		}
		if idleDays++; before != h.m.Totals() {
			idleDays = 0
		}
	}
	h.apply()
	h.compareAndRestoreTwin()
	if links, checkpoints := h.m.LinksStored(), h.m.CheckpointsStored(); links+checkpoints > 0 {
		panic(fmt.Sprintf("%d links and %d checkpoints outlived their jobs", links, checkpoints))
	}
}
