package fsm

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file reports the values that a job gets, and why they differ from the requested ones.

// Adjustment says that the option or setting Cause changed the value of Option. Durations are in
// milliseconds.
type Adjustment struct {
	Option, Cause        string
	Requested, Effective int64
}

func (m *machine) Effective(id JobID) (values *logv1.Limits, adjusted []Adjustment) {
	rec, ok := m.jobs.Find(uint64(id))
	if !ok {
		return nil, nil
	}
	j := rec.Job
	l := m.limitsOf(j)
	compare := func(option, cause string, requested, effective int64) {
		if requested != effective {
			adjusted = append(adjusted, Adjustment{option, cause, requested, effective})
		}
	}
	compare("max_attempts", "max_attempts_ceiling", int64(pick(l, attemptsField)), int64(l.maxAttempts()))
	if lease := pick(l, leaseField); l.lease() > lease {
		compare("lease", "heartbeat", lease, l.lease())
	} else {
		compare("lease", "lease_ceiling", lease, l.lease())
	}
	if l.lease() < l.leaseWithoutCeiling() {
		compare("heartbeat", "lease_ceiling", pick(l, heartbeatField), l.heartbeat())
	} else {
		compare("heartbeat", "lease", pick(l, heartbeatField), l.heartbeat())
	}
	compare("max_run", "max_run_ceiling", pick(l, maxRunField), l.maxRun())
	compare("backoff", "max_backoff", pick(l, backoffField), l.firstBackoff())
	compare("max_backoff", "backoff", pick(l, maxBackoffField), l.maxBackoff())
	cost, charged := declaredCost(j.Limits), declaredCost(j.Limits)
	for per, one := range m.costsOf(namedIn(j), cost) {
		if m.settingsOfLimit(namedIn(j).limits[per]) != nil {
			charged = min(charged, one)
		}
	}
	compare("cost", "max_cost", cost, charged)
	if step := priorityStep(rec); step.GetInsertFront() {
		compare("priority", "insert_front", int64(step.GetRequestedPriority()), int64(j.Priority))
	} else if step != nil {
		compare("priority", "priority_ceiling", int64(step.GetRequestedPriority()), int64(j.Priority))
	}
	return &logv1.Limits{
		MaxAttempts: new(l.maxAttempts()), LeaseMs: new(l.lease()), HeartbeatMs: new(l.heartbeat()), MaxRunMs: new(l.maxRun()),
		BackoffFirstMs: new(l.firstBackoff()), BackoffFactorPercent: new(pick(l, factorField)), BackoffMostMs: new(l.maxBackoff()),
		OnTimeout: new(m.onTimeout(j)), ExclusionWindowMs: new(m.windowOf(j)),
	}, adjusted
}

// requestedPriority returns the fields that a step needs if a job got another priority than was
// requested. A job stores only the priority that it got.
func (m *machine) requestedPriority(j *logv1.Job, requested int32, front bool) (fields []byte) {
	if requested == j.Priority || m.batch.rules < formatBounds {
		return nil
	}
	fields = wire.AppendNumber(fields, stepPriority, uint64(j.Priority))
	fields = protowire.AppendVarint(protowire.AppendTag(fields, stepRequestedPriority, protowire.VarintType), uint64(requested))
	return wire.AppendNumber(fields, stepInsertFront, protowire.EncodeBool(front))
}

// priorityStep returns the step that gave a job its priority, if that has a requested one; else nil.
func priorityStep(rec *jobRec) *logv1.Step {
	for _, step := range slices.Backward(decodeSteps(rec).GetSteps()) {
		// The comparison fails if a later change is among the steps that were dropped.
		if step.RequestedPriority != nil && step.GetPriority() == rec.Job.Priority {
			return step
		}
		if step.GetKind() == logv1.StepKind_STEP_KIND_PRIORITY_CHANGED {
			break
		}
	}
	return nil
}
