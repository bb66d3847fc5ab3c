package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's updates, deletes and attempts.

func (n *naive) controlCommand(c *logv1.Command) (text string, ok bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_UpdateJob:
		result, refusal := n.update(op.UpdateJob.GetJob(), op.UpdateJob.GetUpdate())
		if refusal != "" {
			return "refused " + refusal, true
		}
		return describeUpdate(result), true
	case *logv1.Command_UpdateMany:
		if !isValidUpdate(op.UpdateMany.GetUpdate()) {
			return "refused invalid", true
		}
		return n.many(op.UpdateMany.GetJobs(), func(id uint64) string {
			result, refusal := n.update(id, op.UpdateMany.GetUpdate())
			if refusal != "" {
				return fmt.Sprintf(" %d(refused %s)", id, refusal)
			}
			return fmt.Sprintf(" %d:%v/%s", id, result.GetChanged(), stateText(result.GetState()))
		}), true
	case *logv1.Command_DeleteJob:
		if refusal := n.delete(op.DeleteJob.GetJob()); refusal != "" {
			return "refused " + refusal, true
		}
		return "done", true
	case *logv1.Command_DeleteMany:
		return n.many(op.DeleteMany.GetJobs(), func(id uint64) string {
			if refusal := n.delete(id); refusal != "" {
				return fmt.Sprintf(" %d(refused %s)", id, refusal)
			}
			return fmt.Sprintf(" %d:true", id)
		}), true
	}
	return "", false
}

func isValidUpdate(u *logv1.JobUpdate) bool {
	if u.AddLimit != nil && (u.GetAddLimit() == "" || strings.Contains(u.GetAddLimit(), "\n")) {
		return false
	}
	return (u.Priority != nil || u.Start != nil || u.AddLimit != nil) && u.GetDelayMs() >= 0 && u.GetRunAtMs() >= 0
}

func (n *naive) update(id uint64, u *logv1.JobUpdate) (result *logv1.UpdateResult, refusal string) {
	j, start := n.jobs[id], max(n.wall+u.GetDelayMs(), u.GetRunAtMs())
	switch {
	case !n.mayChange(id):
		return nil, "not_yours"
	case !isValidUpdate(u):
		return nil, "invalid"
	case j == nil:
		return nil, "unknown_job"
	case isFinal(j.state), j.state == logv1.State_STATE_RUNNING && (u.Priority != nil || u.Start != nil || n.limited(n.by) != nil):
		return nil, "wrong_state"
	case start > n.wall && j.startBy != 0 && start >= j.startBy:
		return nil, "invalid"
	}
	result = &logv1.UpdateResult{}
	if u.AddLimit != nil && !slices.Contains(strings.Fields(j.spec.GetLimits().GetLimitedBy()), u.GetAddLimit()) {
		if refusal := n.addLimit(j, u.GetAddLimit()); refusal != "" {
			return nil, refusal
		}
		result.Changed = true
	}
	priority := u.GetPriority()
	if most := n.queues[j.spec.GetQueue()].settings.PriorityCeiling; most != nil {
		priority = min(priority, *most)
	}
	if u.Priority != nil && priority != j.prio {
		if priority < j.prio {
			j.passed, j.holder = false, nil
		}
		n.leftLine(j)
		j.prio, result.Changed = priority, true
		n.step(j, nil, "priority_changed", 0)
	}
	if u.Start != nil && n.move(j, start) {
		if result.Changed = true; j.attempt == 0 {
			j.firstDue = start
		}
	}
	if result.State, result.Priority = j.state, j.prio; j.state == logv1.State_STATE_SCHEDULED {
		result.DueMs = j.due
	}
	return result, ""
}

func (n *naive) addLimit(j *naiveJob, entry string) (refusal string) {
	if _, refusal := n.resolve(entry, j.spec.GetQueue(), true, n.limited(n.by), false); refusal != "" {
		return refusal
	}
	s, entries := n.flow.limits[strings.Split(entry, ":")[0]], strings.Split(j.spec.GetLimits().GetLimitedBy()+"\n\n", "\n")[:3]
	if entries[s.GetPer()-1] != "" || s.GetMaxCost() > 0 && costOf(j.spec) > s.GetMaxCost() {
		return "invalid"
	}
	entries[s.GetPer()-1] = entry
	spec := proto.CloneOf(j.spec)
	proto.Merge(spec, &logv1.NewJob{Limits: &logv1.Limits{LimitedBy: proto.String(strings.Join(entries, "\n"))}})
	if n.exceedsJobQuotas(spec, j.by, 0, bytesOf(spec)-bytesOf(j.spec)) || n.hasTooManyKeys(spec) {
		return "quota_exceeded"
	}
	n.leftLine(j)
	j.spec = spec
	n.review(n.gatesOf(spec)...)
	return ""
}

// yieldToSpecific raises a lease or max_backoff in l that comes from a less specific level than the option that it would lower.
func (n *naive) yieldToSpecific(j *naiveJob, l *logv1.Limits) {
	if n.highest < 9 {
		return
	}
	levels := []*logv1.Limits{n.settings.GetLimits(), nil, j.spec.GetLimits()}
	if q := n.queues[j.spec.GetQueue()]; q != nil {
		levels[1] = q.settings.GetLimits()
	}
	lease, beat, most, first := -count(levels[0].GetLeaseMs() == 60_000), int64(0), -count(levels[0].GetBackoffMostMs() == 600_000), int64(0)
	for i := int64(1); i <= 2; i++ {
		if one := levels[i]; one != nil {
			rank := func(before int64, value *int64) int64 { return cmp.Or(i*count(value != nil), before) }
			lease, beat, most, first = rank(lease, one.LeaseMs), rank(beat, one.HeartbeatMs), rank(most, one.BackoffMostMs), rank(first, one.BackoffFirstMs)
		}
	}
	if beat > lease {
		l.LeaseMs = proto.Int64(max(l.GetLeaseMs(), 3*l.GetHeartbeatMs()))
	}
	if first > most {
		l.BackoffMostMs = proto.Int64(max(l.GetBackoffMostMs(), l.GetBackoffFirstMs()))
	}
}

// move reports whether the start is another one than the job had.
func (n *naive) move(j *naiveJob, start int64) bool {
	scheduled := j.state == logv1.State_STATE_SCHEDULED
	switch {
	case start == n.wall && j.isBlocked():
		if j.due <= n.wall {
			return false
		}
		n.step(j, nil, "run_now", 0)
		j.due = 0
	case start == n.wall && scheduled:
		n.step(j, nil, "run_now", 0)
		n.pend(j, true)
	case start > n.wall && (!scheduled || start != j.due):
		n.step(j, nil, "rescheduled", start)
		j.state, j.due, j.passed, j.holder = logv1.State_STATE_SCHEDULED, start, false, nil
		n.leftLine(j)
	default:
		return false
	}
	return true
}

func (n *naive) delete(id uint64) (refusal string) {
	switch j := n.jobs[id]; {
	case !n.mayChange(id):
		return "not_yours"
	case j == nil:
		return "unknown_job"
	case !isFinal(j.state) || n.claimOf(j) != nil:
		return "wrong_state"
	case n.jobs[j.spec.GetLimits().GetBatch()] != nil && !n.isSettled(n.jobs[j.spec.GetLimits().GetBatch()]):
		return "wrong_state"
	}
	n.remove(n.jobs[id])
	return ""
}

var naiveOutcomes = map[string]string{
	"succeeded": "succeeded", "failed": "failed", "discarded": "failed", "run_limit": "timed_out", "lease_ended": "lost", "worker_gone": "lost",
	"released": "released", "snoozed": "snoozed", "rate_limited": "snoozed", "cancelled": "cancelled", "batch_cancelled": "cancelled",
}

var lossErrors = map[string]string{
	"lease_ended": "the worker was lost: it sent no heartbeat before the lease expired",
	"run_limit":   "the attempt exceeded max_run and timed out",
	"worker_gone": "the worker was lost: another process took over its name",
}

// lossOf returns the job's error if it is that of a lost attempt.
func lossOf(j *logv1.Job) string {
	if slices.Contains(slices.Collect(maps.Values(lossErrors)), j.GetError()) {
		return j.GetError()
	}
	return ""
}

// noteAttempt is told each step of a claim.
func (n *naive) noteAttempt(c *naiveClaim, kind string) {
	j := c.job
	if kind == "claimed" {
		j.attempts = append(j.attempts, fsm.Attempt{Number: int32(c.attempt), Worker: c.session.name, StartedMs: n.wall, Outcome: "running"})
	} else if a := &j.attempts[c.attempt-1]; a.Outcome == "running" {
		a.Outcome, a.EndedMs = naiveOutcomes[strings.TrimSuffix(kind, "_retry")], n.wall
	}
}

// keepError runs after a failure has moved the job.
func (n *naive) keepError(c *naiveClaim, text string) {
	j := c.job
	j.attempts[c.attempt-1].Error = text
	if isFinal(j.state) && !j.replacedByNewer || n.highest < 8 {
		return
	}
	j.errors = append(j.errors, c.attempt)
	for j.errorBytes() > 8192 {
		j.errors = j.errors[1:]
	}
}

func (j *naiveJob) errorBytes() (n int64) {
	for _, attempt := range j.errors {
		n += 64 + int64(min(len(j.attempts[attempt-1].Error), 1024))
	}
	return n
}

// sameAttempts compares the attempts that are kept, which must be all unless steps were dropped.
func sameAttempts(m *fsm.Machine, j *naiveJob) error {
	if stored, _ := m.Job(fsm.JobID(j.id)); lossOf(stored) != j.loss {
		return fmt.Errorf("job %d has the error %q, and its loss should be %q", j.id, stored.GetError(), j.loss)
	}
	list := m.Attempts(fsm.JobID(j.id))
	if j.dropped == 0 && len(list) != len(j.attempts) {
		return fmt.Errorf("job %d has %d attempts, should have %d", j.id, len(list), len(j.attempts))
	}
	for i, got := range list {
		want := j.attempts[got.Number-1]
		if i == 0 && j.dropped > 0 && got.StartedMs == 0 {
			want.StartedMs = 0
		}
		expired := j.state == logv1.State_STATE_TIMED_OUT && want.Error == ""
		switch {
		case want.Outcome != "failed":
		case int(got.Number) == j.attempt && !expired && !j.replacedByNewer:
			// A byte quota can shorten the last error. The model leaves it to the quota tests to check when.
			if mark := "\n[truncated]"; m.Rules() >= 9 && got.ErrorTruncated && len(want.Error) > 1024 {
				want.Error, want.ErrorTruncated = want.Error[:1024-len(mark)]+mark, true
			}
		case !slices.Contains(j.errors, int(got.Number)):
			want.Error, want.ErrorTruncated = "", true
		case len(want.Error) > 1024:
			want.Error, want.ErrorTruncated = want.Error[:1024], true
		}
		if got != want {
			return fmt.Errorf("job %d: %s, should be %s", j.id, attemptText(got), attemptText(want))
		}
	}
	return nil
}
