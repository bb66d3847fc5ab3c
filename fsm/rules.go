package fsm

import (
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Rules is the highest number of the meaning of a batch that this version knows. What an entry of
// the log means never changes; see "Rules" in the comment of this package.
const Rules = 10

// The format versions, each named after one of its features. The package comment lists the rest.
const (
	formatBase      = 2
	formatSchedules = 5
	formatKinds     = 6
	formatKeys      = 7
	formatFlow      = 8
	formatBounds    = 9
	formatReplay    = 10
	formatFull      = 10
	formatTurns     = 10
	formatUnset     = 10
	formatDeletions = 10
)

// KnownRules are the highest that this version applies, up to most; 0: there are none.
func KnownRules(most uint32) uint32 {
	switch {
	case most >= Rules:
		return Rules
	case most >= formatFlow:
		return most
	case most >= 7:
		return 7
	case most >= 6:
		return 6
	case most >= 5:
		return 5
	case most >= 2:
		return 2
	}
	return 0
}

// Needs is the lowest rules that know a command and all that it says.
func Needs(c *logv1.Command) uint32 { return max(syntaxNeeds(c), namesNeed(c)) }

// syntaxNeeds returns the lowest format version whose log can hold a command. It ignores the queue
// names, because an earlier version can apply a command with a newer name: it refuses it.
func syntaxNeeds(c *logv1.Command) uint32 { return max(rowOf(c).format, fieldsNeed(c)) }

// fieldsNeed returns the format version that the fields of a command need, or 0. Only a command
// that can carry a field newer than the command itself has a case.
func fieldsNeed(c *logv1.Command) (format uint32) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Enqueue:
		for _, n := range op.Enqueue.GetJobs() {
			format = max(format, jobNeeds(n))
		}
	case *logv1.Command_PutSchedule:
		return jobNeeds(op.PutSchedule.GetSchedule().GetTemplate())
	case *logv1.Command_SetQueue:
		if len(op.SetQueue.GetUnset()) > 0 {
			return formatUnset
		}
		return max(modeNeeds(op.SetQueue.GetSettings().GetMode()), queueBounds.needs(op.SetQueue.GetSettings().ProtoReflect()))
	case *logv1.Command_RetryMany:
		if op.RetryMany.GetRepair() || op.RetryMany.GetNamed() || op.RetryMany.GetFresh() {
			return RepairRules
		}
	case *logv1.Command_Retry:
		if op.Retry.GetFromStep() != "" {
			return ReplayRules
		}
		if op.Retry.GetRepair() || op.Retry.GetFresh() {
			return RepairRules
		}
		if op.Retry.GetPayload() != nil {
			return formatFlow
		}
	case *logv1.Command_UpdateJob:
		return updateNeeds(op.UpdateJob.GetUpdate())
	case *logv1.Command_UpdateMany:
		return updateNeeds(op.UpdateMany.GetUpdate())
	case *logv1.Command_Finish:
		return finishNeeds(op.Finish)
	case *logv1.Command_SaveCheckpoints:
		if usesReplay(op.SaveCheckpoints) {
			return ReplayRules
		}
	case *logv1.Command_SetLimit:
		if s := op.SetLimit.GetSettings(); s != nil && s.Steps != nil {
			return formatReplay
		}
	case *logv1.Command_Heartbeat:
		if op.Heartbeat.GetResumable() {
			return ResumeRules
		}
	case *logv1.Command_Register:
		r := op.Register
		if r.GetResumable() {
			return ResumeRules
		}
		reserves := func(l *logv1.Lane) bool { return l.GetReservedBytes() > 0 }
		if r.GetMemoryBytes() > 0 || r.GetResources() != "" || r.GetWarm() > 0 || slices.ContainsFunc(r.GetLanes(), reserves) {
			return formatFlow
		}
	case *logv1.Command_PutKey:
		if op.PutKey.GetKey().GetAllowChildren() {
			return AllowChildrenRules
		}
		if op.PutKey.GetKey().GetAllowPause() {
			return formatBounds
		}
		if k := op.PutKey.GetKey(); k.GetPrefix() != "" || k.GetQuota() != nil {
			return formatFlow
		}
	case *logv1.Command_SetSettings:
		s := op.SetSettings.GetSettings().ProtoReflect()
		return max(modeNeeds(op.SetSettings.GetSettings().GetDefaultMode()), firstSettingBounds.needs(s), laterSettingBounds.needs(s))
	case *logv1.Command_NameCluster:
		if op.NameCluster.GetCertificatesNeedKey() {
			return formatBounds
		}
		if op.NameCluster.GetReservePercent() != 0 {
			return formatFlow
		}
		if op.NameCluster.GetAuth() != 0 {
			return formatKeys
		}
	}
	return format
}

func finishNeeds(f *logv1.Finish) uint32 {
	switch o := f.GetOutcome().(type) {
	case *logv1.Finish_Suspend:
		if s := o.Suspend; len(s.GetWaits())+len(s.GetSkipped()) > 0 || s.GetBusyMs() != 0 {
			return ReplayRules
		}
		return ResumeRules
	case *logv1.Finish_Failure:
		if o.Failure.GetCause() != 0 {
			return ResumeRules
		}
	case *logv1.Finish_Snooze:
		if o.Snooze.GetLimit() != "" {
			return formatFlow
		}
	}
	if f != nil && f.Cost != nil {
		return formatFlow
	}
	return 0
}

func modeNeeds(mode logv1.Mode) uint32 {
	if mode == logv1.Mode_MODE_SHARE {
		return 8
	}
	return 2
}

// unknownRules says why data of these rules are not read, and what to do.
func unknownRules(rules uint32) string {
	if rules > Rules {
		return fmt.Sprintf("format version %d, which this release does not support: a newer binary is needed", rules)
	}
	return fmt.Sprintf("format version %d, which is no longer supported: run commit e439b8b on this data, save a backup with it, and restore that backup here", rules)
}

func (m *machine) checkKnown(index uint64, b *logv1.Batch) {
	if b.GetRules() == 0 || b.GetRules() != KnownRules(b.GetRules()) {
		panic(&UnknownCommandError{Index: index, Rules: b.GetRules()})
	}
	for i, c := range b.GetCommands() {
		if c.GetOp() == nil || b.GetRules() < syntaxNeeds(c) {
			panic(&UnknownCommandError{Index: index, Place: i, Rules: b.GetRules()})
		}
	}
}

// UnknownCommandError is what Apply panics with for a command or rules that this version does not know.
type UnknownCommandError struct {
	Index uint64
	Place int
	Rules uint32
}

func (e *UnknownCommandError) Error() string {
	if e.Rules != KnownRules(e.Rules) && e.Rules < Rules {
		return "log entry has " + unknownRules(e.Rules)
	}
	return "log entry holds a command that this release does not support: a newer binary is needed to read this log"
}
