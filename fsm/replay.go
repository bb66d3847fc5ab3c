package fsm

import (
	"cmp"
	"iter"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A handler takes the same path in a replay if it gets the same outcomes in the same order. So the
// errors of steps (replay_errors.go) and waits (replay_waits.go) are checkpoints too, and one counter
// for each job numbers all outcomes. docs/replay-protocol.md describes the worker's side.
//
// This data has its own limit, so that it takes no room from a job's values.

// ReplayRules is the first format version that stores the order, errors and output of steps, and waits.
const ReplayRules = formatReplay

const (
	errorCheckpoint = logv1.CheckpointType_CHECKPOINT_TYPE_ERROR
	waitCheckpoint  = logv1.CheckpointType_CHECKPOINT_TYPE_WAIT
)

// IsReplayRecord reports whether a checkpoint, which may be nil, is an error or a wait.
func IsReplayRecord(c *logv1.CheckpointRecord) bool { return c.GetType() >= errorCheckpoint }

// replayBytes is the part of sizeOf that counts toward MaxReplayBytes.
func replayBytes(c *checkpoint) int64 {
	if c.isReplay() {
		return sizeOf(c)
	}
	if c == nil {
		return 0
	}
	return int64(len(c.Parent) + c.Output.Len())
}

// editReplay gives an edit its own copy of the field, which may then be changed.
func editReplay(j *logv1.Job) *logv1.Replay {
	r := editResume(j)
	was := r.Replay
	r.Replay = &logv1.Replay{Last: was.GetLast(), Settled: was.GetSettled(), Records: was.GetRecords(), Bytes: was.GetBytes(),
		Renewals: was.GetRenewals(), BusyMs: was.GetBusyMs(), Spared: was.GetSpared(), ForgotFence: was.GetForgotFence()}
	return r.Replay
}

func nextOrder(j *logv1.Job) uint64 {
	r := editReplay(j)
	r.Last++
	return r.Last
}

// goOn notes in an edit that the handler continued from the outcomes up to this order.
func goOn(j *logv1.Job, after uint64) {
	r := editReplay(j)
	r.Settled = max(r.Settled, min(after, r.Last))
}

// checkpointsOf iterates over a job's checkpoints of one type. The caller must not store any meanwhile.
func (f *facts) checkpointsOf(j *logv1.Job, of logv1.CheckpointType) iter.Seq[*checkpoint] {
	return func(yield func(*checkpoint) bool) {
		f.checkpoints.Ascend(&checkpoint{Owner: ownerOf(j), Type: of}, func(c *checkpoint) bool {
			return c.Owner == ownerOf(j) && c.Type == of && yield(c)
		})
	}
}

// allCheckpointsOf is checkpointsOf for every type.
func (f *facts) allCheckpointsOf(j *logv1.Job) iter.Seq[*checkpoint] {
	return func(yield func(*checkpoint) bool) {
		if j.Resume.GetCheckpoints() > 0 { // else a follow-up may still be deleting some
			f.checkpoints.Ascend(&checkpoint{Owner: ownerOf(j)}, func(c *checkpoint) bool { return c.Owner == ownerOf(j) && yield(c) })
		}
	}
}

// usesReplay reports whether a save has a field that came with ReplayRules.
func usesReplay(s *logv1.SaveCheckpoints) bool {
	for _, c := range s.GetCheckpoints() {
		if c.GetAfter() != 0 || c.GetIdleMs() != 0 || c.GetParent() != "" || len(c.GetOutput()) > 0 {
			return true
		}
	}
	return s.GetReplay() || s.GetSteps() != nil || s.GetRunning() != nil || len(s.GetWaits())+len(s.GetEchoed()) > 0 || needsOwnRequest(s)
}

// needsOwnRequest reports whether a save has a field that reads all of the job's errors or waits.
func needsOwnRequest(s *logv1.SaveCheckpoints) bool {
	return s.GetForget() != nil || s.GetCheckPath() != nil || s.GetBusyMs() != 0
}

func checkCount(field string, n, most int) *logv1.Refusal {
	if n > most {
		return invalid(field, strconv.Itoa(n), "at most "+strconv.Itoa(most))
	}
	return nil
}

// checkCall checks what a step or a wait says about its call.
func checkCall(parent string, idleMs int64) *logv1.Refusal {
	return firstOf(checkText("parent", parent, 0, MaxReplayNameBytes), within("idle_ms", &idleMs, 0, mostMillis))
}

func checkReplay(s *logv1.SaveCheckpoints) *logv1.Refusal {
	if needsOwnRequest(s) && len(s.GetCheckpoints())+len(s.GetWaits()) > 0 {
		return invalid("forget, check_path or busy_ms", "set", "a request without checkpoints and waits")
	}
	busy := s.GetBusyMs()
	return firstOf(checkCount("echoed", len(s.GetEchoed()), MaxJobsAtOnce), checkCount("raised", len(s.GetForget().GetRaised()), MaxReplayRecords),
		checkCount("skipped", len(s.GetCheckPath().GetSkipped()), MaxReplayRecords+MaxCheckpoints), checkWaits(s.GetWaits()),
		within("busy_ms", &busy, 0, mostMillis))
}

// growthOfSave is what a save adds to a job: in total, and the part of that for replays.
type growthOfSave struct {
	count, records uint32
	bytes, replay  int64
}

func (g growthOfSave) with(c, was *checkpoint) growthOfSave {
	if was == nil {
		if g.count++; c.isReplay() {
			g.records++
		}
	}
	g.bytes += sizeOf(c) - sizeOf(was)
	g.replay += replayBytes(c) - replayBytes(was)
	return g
}

// fits reports whether the job's replay data stays within a percentage of its limits.
func (g growthOfSave) fits(j *logv1.Job, percent int64) bool {
	r := j.Resume.GetReplay()
	return int64(r.GetRecords()+g.records) <= MaxReplayRecords*percent/100 && r.GetBytes()+g.replay <= MaxReplayBytes*percent/100
}

// quotaForSave exempts a little replay data, so that a job can wait or fall back under a full quota.
func (m *machine) quotaForSave(j *logv1.Job, g growthOfSave) *logv1.Refusal {
	if j.Resume.GetReplay().GetBytes()+g.replay <= freeReplayBytes {
		return m.quotaForCheckpoints(j, g.count-g.records, g.bytes-g.replay)
	}
	return m.quotaForCheckpoints(j, g.count, g.bytes)
}

// saveInOrder is saveFor since ReplayRules.
func (m *machine) saveInOrder(old *jobRec, saver *logv1.Job, s *logv1.SaveCheckpoints, out *logv1.SaveResult) (refusal *logv1.Refusal) {
	if s.CheckPath != nil {
		if out.Retried, refusal = m.checkPath(old.Job, s.CheckPath); refusal != nil {
			return refusal
		}
	}
	list, refusal := m.admitSave(old.Job, saver, s, out)
	if refusal != nil {
		return refusal
	}
	rec := old.Edit()
	j := rec.Job
	if s.StartsStep {
		editResume(j).Resumes = true
	}
	out.Waits = m.pollWaits(j, s.Waits)
	cost, assigned := unassignedCost(saver), int64(0)
	for i, c := range list {
		if c != nil && c.Owner == 0 && c.Type != cursorCheckpoint {
			c.Cost, assigned = c.Cost+cost-assigned, cost
		}
		out.Orders[i] = m.storeOutcome(j, c, s.Replay)
	}
	for _, name := range s.Echoed {
		if c := m.checkpointOf(j, stepCheckpoint, name); c != nil && !c.Echoed {
			m.changeCheckpoint(j, c, func(c *checkpoint) { c.Echoed = true })
		}
	}
	if s.Forget != nil {
		m.forgetAfterFailure(j, saver.Fence, s.Forget.Raised)
	}
	if j.Resume != old.Job.Resume {
		m.put(old, rec)
	}
	if assigned > 0 { // the saver can be a cancelled job that j has replaced
		old, _ = m.jobs.Find(saver.Id)
		rec = old.Edit()
		editLive(rec.Job).StepCosts += assigned
		m.put(old, rec)
	}
	out.Renewed = j.Charged == 0
	return nil
}

// admitSave returns a record for each checkpoint of a save: a new one, the stored one if that stays, or
// nil for an error without room. Output yields first and then errors, so that neither fails a paid step.
func (m *machine) admitSave(j, saver *logv1.Job, s *logv1.SaveCheckpoints, out *logv1.SaveResult) ([]*checkpoint, *logv1.Refusal) {
	g, refusal := m.admitWaits(j, s.Waits)
	if refusal != nil {
		return nil, refusal
	}
	list := make([]*checkpoint, len(s.Checkpoints))
	for i, n := range s.Checkpoints {
		was := m.checkpointOf(j, n.Type, n.Name)
		c := &checkpoint{Type: n.Type, Name: n.Name, Value: jobstore.ValueOf(n.Value), Job: saver.Id, Attempt: saver.Attempt, Sequence: s.Sequence,
			DurationMs: n.DurationMs, After: n.After, Parent: n.Parent, IdleMs: n.IdleMs}
		resent := was != nil && was.Job == saver.Id && was.Attempt == saver.Attempt
		if resent {
			c.Cost = was.Cost
		}
		switch {
		case resent && was.Sequence > s.Sequence:
			list[i] = was
		case c.isReplay() && !g.with(c, was).fits(j, errorsPercent):
			out.Dropped = true
		default:
			list[i], g = c, g.with(c, was)
		}
	}
	if refusal = firstOf(withinCheckpointLimits(j, g.count-g.records, g.bytes-g.replay), m.quotaForSave(j, g)); refusal != nil {
		return nil, refusal
	}
	for i, c := range list {
		output := jobstore.ValueOf(s.Checkpoints[i].Output)
		if c == nil || c.Owner != 0 || output.Len() == 0 {
			continue
		}
		if more := g.with(&checkpoint{Output: output}, &checkpoint{}); more.fits(j, outputPercent) && m.quotaForSave(j, more) == nil {
			c.Output, g = output, more
		} else {
			out.Dropped = true
		}
	}
	return list, nil
}

// storeOutcome stores a record of admitSave in an edit, and returns its order. A resend gets the same one.
func (m *machine) storeOutcome(j *logv1.Job, c *checkpoint, readsRenewal bool) uint64 {
	switch {
	case c == nil:
		return nextOrder(j)
	case c.Owner != 0:
		return c.Order
	case c.Type == cursorCheckpoint:
		c.Order = j.Resume.GetReplay().GetLast()
	default:
		was := m.checkpointOf(j, c.Type, c.Name)
		if was != nil {
			c.Order, c.Echoed, c.Forgotten, c.ForgottenAt = was.Order, was.Echoed, was.Forgotten, was.ForgottenAt
		}
		if c.Order == 0 {
			c.Order = nextOrder(j)
		}
		c.Number = c.Order
		if was == nil && c.Type == stepCheckpoint {
			goOn(j, c.After)
			editReplay(j).Spared = false
			m.renewAttempts(j, readsRenewal)
		}
	}
	m.storeCheckpoints(j, c)
	return c.Order
}

// renewAttempts is for the edit of a job that has saved a new step. The number of renewals is limited,
// because a handler can give a step a new name in every attempt. An older worker that has told its
// handler that this is the last attempt stays right.
func (m *machine) renewAttempts(j *logv1.Job, readsRenewal bool) {
	l, r := m.limitsOf(j), j.Resume.GetReplay()
	if j.Charged == 0 || j.State != running || l.hasExplicitAttempts() || !readsRenewal && j.Charged+1 >= l.maxAttempts() ||
		r.GetRenewals() >= baseRenewals+(j.Resume.GetCheckpoints()-r.GetRecords())/checkpointsPerRenewal {
		return
	}
	j.Charged = 0
	editReplay(j).Renewals++
}

// hasExplicitAttempts treats the cluster's value as not set while it is the built-in one, as outranks does.
func (l limits) hasExplicitAttempts() bool {
	return cmp.Or(l.ofJob.GetMaxAttempts(), l.queue.GetLimits().GetMaxAttempts(), l.queue.GetMaxAttemptsCeiling()) != 0 ||
		l.ofCluster.GetMaxAttempts() != defaultMaxAttempts
}

// inheritedReplay returns what a retry takes over, or nil.
func inheritedReplay(was *logv1.Replay) *logv1.Replay {
	r := proto.CloneOf(was)
	if r != nil {
		r.Renewals = 0
	}
	return r
}
