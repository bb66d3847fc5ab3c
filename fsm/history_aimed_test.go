package fsm_test

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the commands of TestAimedHistories. A plain history guesses its IDs and fences, so
// few of its jobs meet more than one feature. These draws read the state, and pick a job that fits.

// aimedDraws return nil if no job fits. Every history has the usual ones, and some of the others.
var (
	usualAimedDraws = []func(*aimedHistory) *logv1.Command{
		(*aimedHistory).enqueueFew, (*aimedHistory).enqueueFew, (*aimedHistory).claimNext, (*aimedHistory).claimNext,
		(*aimedHistory).claimNext, (*aimedHistory).claimNext, (*aimedHistory).claimNext, (*aimedHistory).endRun,
		(*aimedHistory).endRun, (*aimedHistory).endRun, (*aimedHistory).endRun, (*aimedHistory).sealOpen,
	}
	otherAimedDraws = []func(*aimedHistory) *logv1.Command{
		(*aimedHistory).addChildren, (*aimedHistory).addChildren, (*aimedHistory).saveSteps, (*aimedHistory).signalWaiting,
		(*aimedHistory).appendOutput, (*aimedHistory).releaseClaim, (*aimedHistory).cancelAny, (*aimedHistory).cancelAny,
		(*aimedHistory).retryFailed, (*aimedHistory).retryFailed, (*aimedHistory).retryFailed, (*aimedHistory).retrySeveral,
		(*aimedHistory).deleteFinished, (*aimedHistory).updateUnfinished, (*aimedHistory).tighten, (*aimedHistory).changeKey,
		(*aimedHistory).changeQueue, (*aimedHistory).trigger,
	}
)

// aimedOptions each give a new job one feature. Every history has some of them.
var aimedOptions = []func(*aimedHistory, *logv1.NewJob){
	func(h *aimedHistory, j *logv1.NewJob) { j.Queue = "q" },
	func(h *aimedHistory, j *logv1.NewJob) { j.Coordinator = "c" },
	func(h *aimedHistory, j *logv1.NewJob) { j.DelayMs = 1500 },
	func(h *aimedHistory, j *logv1.NewJob) { j.Priority, j.InsertFront = int32(h.below(5)), h.one(3) },
	func(h *aimedHistory, j *logv1.NewJob) { j.MemoryBytes = pick[uint64](&h.dice, gib, 3*gib) },
	func(h *aimedHistory, j *logv1.NewJob) { j.Payload = []byte(letters(pick[int64](&h.dice, 5, 700))) },
	func(h *aimedHistory, j *logv1.NewJob) { j.Limits.StartWithinMs = proto.Int64(1000) },
	func(h *aimedHistory, j *logv1.NewJob) { j.Limits.MaxRunMs = proto.Int64(1000) },
	func(h *aimedHistory, j *logv1.NewJob) { j.Limits.MaxAttempts = proto.Int32(3) },
	func(h *aimedHistory, j *logv1.NewJob) { j.Limits.Affinity = proto.String(pick(&h.dice, "x", "y")) },
	func(h *aimedHistory, j *logv1.NewJob) { j.Limits.LimitedBy = proto.String(h.someLimit()) },
}

func (h *aimedHistory) someLimit() string { return pick(&h.dice, "api", "each", "site:a", "site:b") }

func (h *aimedHistory) jobsWhere(fits func(*logv1.Job) bool) (list []*logv1.Job) {
	for id := range h.m.Totals().Enqueued {
		if j, stored := h.m.Job(fsm.JobID(id + 1)); stored && fits(j) {
			list = append(list, j)
		}
	}
	return list
}

// aim returns the command for a job that fits, or nil if there is none.
func (h *aimedHistory) aim(fits func(*logv1.Job) bool, command func(*logv1.Job) *logv1.Command) *logv1.Command {
	if list := h.jobsWhere(fits); len(list) > 0 {
		return command(pick(&h.dice, list...))
	}
	return nil
}

// aimAtClaim is aim for a job with a live claim, which may have been cancelled.
func (h *aimedHistory) aimAtClaim(command func(j *logv1.Job, session uint64) *logv1.Command) *logv1.Command {
	claimed := func(j *logv1.Job) bool { return h.m.ClaimedJob(fsm.Fence(j.Fence)) != 0 }
	return h.aim(claimed, func(j *logv1.Job) *logv1.Command { return command(j, h.workers[j.Worker]) })
}

// someIDs returns the IDs of up to most jobs that fit, in rising order.
func (h *aimedHistory) someIDs(most int, fits func(*logv1.Job) bool) (ids []uint64) {
	for _, j := range h.jobsWhere(fits) {
		ids = append(ids, j.Id)
	}
	for len(ids) > most {
		at := h.below(len(ids))
		ids = slices.Delete(ids, at, at+1)
	}
	return ids
}

func hasEnded(j *logv1.Job) bool      { return isFinal(j.State) }
func hasNotEnded(j *logv1.Job) bool   { return !isFinal(j.State) }
func hasEndedBadly(j *logv1.Job) bool { return j.State > logv1.State_STATE_SUCCEEDED }
func isOpenBatch(j *logv1.Job) bool   { return j.Prerequisites.GetOpen() }

// jobAfter draws a job that may wait for some of those that fit.
func (h *aimedHistory) jobAfter(fits func(*logv1.Job) bool) *logv1.NewJob {
	j := &logv1.NewJob{Kind: "k", Limits: &logv1.Limits{}}
	for _, option := range h.options {
		if h.one(3) {
			option(h, j)
		}
	}
	if j.Limits.After = h.someIDs(pick(&h.dice, 0, 0, 0, 1, 1, 2, 9), fits); len(j.Limits.After) > 0 && h.one(3) {
		j.Limits.When = logv1.When_WHEN_ENDED.Enum()
	}
	return j
}

// topJob draws a job without a parent: perhaps a batch, a member or a unique job.
func (h *aimedHistory) topJob(user string) *logv1.NewJob {
	batch := h.someIDs(h.below(2), func(j *logv1.Job) bool { return isOpenBatch(j) && j.User == user })
	j := h.jobAfter(func(j *logv1.Job) bool { return j.User == user && (len(batch) == 0 || j.Limits.GetBatch() == batch[0]) })
	if j.User = user; len(batch) > 0 {
		j.Limits.Batch = &batch[0]
	}
	switch h.below(10) {
	case 0, 1:
		j.Limits.Open = proto.Bool(true)
	case 2:
		j.Limits.Unique, j.Limits.UniqueUntil = proto.String("u"), logv1.UniqueUntil(1+h.below(2)).Enum()
	case 3:
		j.Limits.Unique, j.Limits.DebounceMs, j.DelayMs = proto.String("u"), proto.Int64(pick[int64](&h.dice, 1, 2000)), 0
	case 4:
		j.IdempotencyKey = pick(&h.dice, "a", "b")
	}
	return j
}

// enqueueFew keeps the number of jobs low, so that the other commands meet the same ones.
func (h *aimedHistory) enqueueFew() *logv1.Command {
	if h.m.Totals().Jobs > 4 && !h.one(4) {
		return nil
	}
	e, user := &logv1.Enqueue{AllOrNothing: h.one(2)}, pick(&h.dice, "A", "A", "A", "B")
	positions := e.AllOrNothing && h.now >= fsm.RepairRules
	for i := range pick(&h.dice, 1, 1, 2, 3) {
		e.Jobs = append(e.Jobs, h.topJob(user))
		if positions && i > 0 && h.one(2) {
			e.Jobs[i].Limits.AfterPositions = []uint32{uint32(i - 1)}
		}
	}
	if positions && h.one(2) {
		callback := &logv1.Limits{Callback: proto.Bool(true), When: logv1.When_WHEN_ENDED.Enum(), AfterPositions: []uint32{0}}
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "k", User: user, Limits: callback})
	}
	return &logv1.Command{By: h.sender(), Op: &logv1.Command_Enqueue{Enqueue: e}}
}

func (h *aimedHistory) sender() string { return pick(&h.dice, "", "", "ka", "kb") }

func (h *aimedHistory) claimNext() *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: h.worker(pick(&h.dice, "new", "new", "old"))}}}
}

func (h *aimedHistory) endRun() *logv1.Command {
	return h.aimAtClaim(func(j *logv1.Job, session uint64) *logv1.Command {
		f := &logv1.Finish{Session: session, Fence: j.Fence, Cost: proto.Int64(int64(h.below(5)))}
		failedChild := h.someIDs(1, func(c *logv1.Job) bool { return isChildOf(c, j) && hasEndedBadly(c) })
		switch n := h.below(10); {
		case n < 6 && len(failedChild) > 0:
			f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "child", Discard: true, Cause: failedChild[0]}}
		case n < 6 && j.Resume.GetChildren().GetUnfinished() > 0:
			f.Outcome = &logv1.Finish_Suspend{Suspend: &logv1.Suspend{}}
		case n == 0:
			f.Outcome = &logv1.Finish_Suspend{Suspend: &logv1.Suspend{Signal: "s", TimeoutMs: 3000}}
		case n == 1:
			f.Outcome = &logv1.Finish_Snooze{Snooze: &logv1.Snooze{DelayMs: int64(h.below(2) * 1000), Limit: pick(&h.dice, "", "api")}}
		case n%2 == 0:
			f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "e"}}
		default:
			f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: []byte("done")}}
		}
		return &logv1.Command{Op: &logv1.Command_Finish{Finish: f}}
	})
}

func isChildOf(child, parent *logv1.Job) bool {
	return child.Resume.GetParent() == uint64(fsm.OriginOf(parent))
}

func (h *aimedHistory) addChildren() *logv1.Command {
	return h.aimAtClaim(func(j *logv1.Job, session uint64) *logv1.Command {
		e := &logv1.EnqueueChildren{Session: session, Fence: j.Fence}
		for i := range 1 + h.below(2) {
			child := h.jobAfter(func(sibling *logv1.Job) bool { return isChildOf(sibling, j) })
			e.Children = append(e.Children, &logv1.NewChild{Name: fmt.Sprint(pick(&h.dice, "a", "a", "b"), i), Job: child})
		}
		return &logv1.Command{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: e}}
	})
}

func (h *aimedHistory) saveSteps() *logv1.Command {
	return h.aimAtClaim(func(j *logv1.Job, session uint64) *logv1.Command {
		c := h.save()
		s := c.GetSaveCheckpoints()
		s.Session, s.Fence, s.Sequence = session, j.Fence, h.index
		return c
	})
}

func (h *aimedHistory) appendOutput() *logv1.Command {
	return h.aimAtClaim(func(j *logv1.Job, session uint64) *logv1.Command {
		part := &logv1.OutputPart{Fence: j.Fence, Data: []byte(letters(pick[int64](&h.dice, 10, 3000)))}
		return &logv1.Command{Op: &logv1.Command_Output{Output: &logv1.Output{Session: session, Parts: []*logv1.OutputPart{part}}}}
	})
}

func (h *aimedHistory) releaseClaim() *logv1.Command {
	return h.aimAtClaim(func(j *logv1.Job, session uint64) *logv1.Command {
		if h.one(3) {
			return &logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: session}}}
		}
		return &logv1.Command{Op: &logv1.Command_Release{Release: &logv1.Release{Session: session, Fences: []uint64{j.Fence}}}}
	})
}

func (h *aimedHistory) sealOpen() *logv1.Command {
	return h.aim(isOpenBatch, func(j *logv1.Job) *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: j.Id}}}
	})
}

func (h *aimedHistory) signalWaiting() *logv1.Command {
	return h.aim(hasNotEnded, func(j *logv1.Job) *logv1.Command {
		return &logv1.Command{Op: &logv1.Command_SignalJob{SignalJob: &logv1.SignalJob{Job: j.Id, Name: "s"}}}
	})
}

func (h *aimedHistory) cancelAny() *logv1.Command {
	fits := pick(&h.dice, hasNotEnded, hasNotEnded, hasEnded, func(j *logv1.Job) bool { return j.State == logv1.State_STATE_RUNNING })
	return h.aim(fits, func(j *logv1.Job) *logv1.Command { return cancelCommand(j.Id) })
}

func (h *aimedHistory) retryFailed() *logv1.Command {
	fits := func(j *logv1.Job) bool { return hasEndedBadly(j) && !j.Lineage.GetReplaced() || h.one(20) }
	return h.aim(fits, func(j *logv1.Job) *logv1.Command {
		r := pick(&h.dice, &logv1.Retry{}, &logv1.Retry{}, &logv1.Retry{Repair: true}, &logv1.Retry{Repair: true},
			&logv1.Retry{Fresh: true}, &logv1.Retry{Payload: &logv1.Payload{Data: []byte("new")}})
		r.Job = j.Id
		return &logv1.Command{By: h.sender(), Op: &logv1.Command_Retry{Retry: r}}
	})
}

func (h *aimedHistory) retrySeveral() *logv1.Command {
	r := pick(&h.dice, &logv1.RetryMany{}, &logv1.RetryMany{Fresh: true}, &logv1.RetryMany{Repair: true}, &logv1.RetryMany{Repair: true, Named: true})
	if r.Jobs = h.someIDs(5, func(j *logv1.Job) bool { return hasEndedBadly(j) && j.RetriedAs == 0 }); len(r.Jobs) == 0 {
		return nil
	}
	if h.one(2) {
		slices.Reverse(r.Jobs)
	}
	return &logv1.Command{By: h.sender(), Op: &logv1.Command_RetryMany{RetryMany: r}}
}

func (h *aimedHistory) deleteFinished() *logv1.Command {
	ids := h.someIDs(pick(&h.dice, 1, 1, 5), hasEnded)
	if len(ids) == 0 {
		return nil
	}
	slices.Reverse(ids)
	return &logv1.Command{Op: &logv1.Command_DeleteMany{DeleteMany: &logv1.DeleteMany{Jobs: ids}}}
}

func (h *aimedHistory) updateUnfinished() *logv1.Command {
	return h.aim(hasNotEnded, func(j *logv1.Job) *logv1.Command {
		update := pick(&h.dice, h.update(), h.update(), &logv1.JobUpdate{AddLimit: proto.String(h.someLimit())})
		return &logv1.Command{Op: &logv1.Command_UpdateJob{UpdateJob: &logv1.UpdateJob{Job: j.Id, Update: update}}}
	})
}

func looseSettings() *logv1.Settings {
	return &logv1.Settings{MaxJobs: proto.Int64(10_000), MaxStateBytes: proto.Int64(gib), MaxJobsPerUser: proto.Int64(0), MaxBytesPerUser: proto.Int64(0)}
}

// tighten sets a bound or a quota just above what is used, or lifts them all.
func (h *aimedHistory) tighten() *logv1.Command {
	used := h.m.Totals()
	return settingsCommand(pick(&h.dice, looseSettings(), looseSettings(), looseSettings(),
		&logv1.Settings{MaxJobs: proto.Int64(int64(used.Jobs + used.Final + 1))},
		&logv1.Settings{MaxStateBytes: proto.Int64(used.Bytes + 1500)},
		&logv1.Settings{MaxJobsPerUser: proto.Int64(int64(used.Jobs + 1))},
		&logv1.Settings{MaxBytesPerUser: proto.Int64(5000)}))
}

func (h *aimedHistory) keyWith(name string, quota *logv1.KeyQuota) *logv1.Command {
	hash := sha256.Sum256([]byte(name + strconv.FormatUint(h.next(), 10)))
	key := &logv1.ApiKey{Name: name, AllUsers: true, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, Quota: quota}
	return &logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key, Secret: &logv1.Secret{Hash: hash[:], Ending: "x"}}}}
}

func (h *aimedHistory) changeKey() *logv1.Command {
	return pick(&h.dice, h.keyWith("ka", &logv1.KeyQuota{MaxBytes: 4000}), h.keyWith("ka", &logv1.KeyQuota{MaxJobs: 4}),
		&logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: "ka"}}})
}

func (h *aimedHistory) changeQueue() *logv1.Command {
	name := pick(&h.dice, "q", "default")
	switch h.below(6) {
	case 0:
		return &logv1.Command{Op: &logv1.Command_DeleteQueue{DeleteQueue: &logv1.DeleteQueue{Name: name}}}
	case 1:
		return &logv1.Command{Op: &logv1.Command_DeleteLimit{DeleteLimit: &logv1.DeleteLimit{Name: pick(&h.dice, "api", "site")}}}
	}
	settings := pick(&h.dice, &logv1.QueueSettings{Mode: logv1.Mode(1 + h.below(3)).Enum()}, &logv1.QueueSettings{MaxRunning: proto.Int64(2)},
		&logv1.QueueSettings{Limits: &logv1.Limits{LimitedBy: proto.String("each")}},
		&logv1.QueueSettings{Limits: &logv1.Limits{StartWithinMs: proto.Int64(2000)}})
	return &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: name, Settings: settings, Paused: proto.Bool(h.one(5))}}}
}

func (h *aimedHistory) trigger() *logv1.Command {
	if _, exists := h.m.Schedule("s"); exists {
		return &logv1.Command{Op: &logv1.Command_TriggerSchedule{TriggerSchedule: &logv1.TriggerSchedule{Name: "s"}}}
	}
	s := &logv1.Schedule{Name: "s", Spec: "@every 24h", MaxInstances: 2, Template: &logv1.NewJob{Kind: "k", User: "A"}}
	return &logv1.Command{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: s, NextMs: h.wall + dayMillis}}}
}
