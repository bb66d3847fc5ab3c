package fsm

import (
	"fmt"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// commandRow classifies a log command. Rows have no field names, so that one with a missing column
// does not compile, and no zero value is valid. The format, roles, phase and resend columns decide
// what a log entry means, so they never change after a release.
//
// The compiler keeps a struct in registers only up to four fields and four words. A flat row makes
// a lookup several times slower.
type commandRow struct {
	format uint32                   // the version that introduced the command; Needs adds later fields
	roles  *[]logv1.Role            // who may send it; rolesFor has the exceptions
	weight func(*logv1.Command) int // the cost of applying it, counted in simple commands
	handling
}

type handling struct {
	phase   phase
	urgency urgency
	growth  growth
	resend  resend
}

type (
	phase   uint8
	urgency uint8
	growth  uint8
	resend  uint8
)

const (
	early phase = iota + 1 // runs before the batch's timers, and is exempt from roomForAnswer
	late                   // runs after them

	urgent urgency = iota + 1 // precedes the others of its entry, and is never rejected because the leader is busy
	normal                    // is proposed in its caller's turn
	lazy                      // under load, waits briefly to share a log entry with other commands

	addsJobs growth = iota + 1 // is rejected while disk space is short
	addsNone                   // continues during a shortage

	once  resend = iota + 1 // its result is stored, and returned again if it is resent
	rerun                   // is idempotent, so no result is stored
)

// rowOf is the table of log commands. It is a type switch because every job needs several lookups,
// and a map is slower. It panics for a command without a row, which TestEveryCommandHasRow finds.
//
// Fire counts as addsNone because a delayed one would miss runs, and Output and SaveCheckpoints
// because running jobs could not finish without them.
func rowOf(c *logv1.Command) commandRow {
	switch c.GetOp().(type) {
	case *logv1.Command_Register:
		return commandRow{formatBase, &workers, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_OpenSession:
		return commandRow{formatBase, &anyMember, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_Drain:
		return commandRow{formatBase, &workers, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_Deregister:
		return commandRow{formatBase, &anyMember, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_Enqueue:
		return commandRow{formatBase, &clients, enqueueWeight, handling{late, normal, addsJobs, once}}
	case *logv1.Command_Claim:
		return commandRow{formatBase, &workers, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_Heartbeat:
		return commandRow{formatBase, &workers, unitWeight, handling{early, urgent, addsNone, rerun}}
	case *logv1.Command_Finish:
		return commandRow{formatBase, &workers, unitWeight, handling{early, urgent, addsNone, once}}
	case *logv1.Command_Release:
		return commandRow{formatBase, &workers, unitWeight, handling{early, urgent, addsNone, once}}
	case *logv1.Command_Output:
		return commandRow{formatBase, &workers, outputWeight, handling{early, lazy, addsNone, rerun}}
	case *logv1.Command_Cancel:
		return commandRow{formatBase, &clients, unitWeight, handling{late, urgent, addsNone, once}}
	case *logv1.Command_Retry:
		return commandRow{formatBase, &clients, retryWeight, handling{late, normal, addsJobs, once}}
	case *logv1.Command_CancelMany:
		return commandRow{formatBase, &clients, bulkWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_RetryMany:
		return commandRow{formatBase, &clients, bulkWeight, handling{late, normal, addsJobs, once}}
	case *logv1.Command_SetQueue:
		return commandRow{formatBase, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_DeleteQueue:
		return commandRow{formatBase, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SetSettings:
		return commandRow{formatBase, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SetNode:
		return commandRow{formatBase, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_Checkpoint:
		return commandRow{formatBase, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_PutSchedule:
		return commandRow{formatSchedules, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_DeleteSchedule:
		return commandRow{formatSchedules, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_PauseSchedule:
		return commandRow{formatSchedules, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_ResumeSchedule:
		return commandRow{formatSchedules, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_TriggerSchedule:
		return commandRow{formatSchedules, &clients, unitWeight, handling{late, normal, addsJobs, once}}
	case *logv1.Command_BackfillSchedule:
		return commandRow{formatSchedules, &clients, backfillWeight, handling{late, normal, addsJobs, once}}
	case *logv1.Command_Fire:
		return commandRow{formatSchedules, &operators, fireWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SetClock:
		return commandRow{formatSchedules, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_NameCluster:
		return commandRow{formatSchedules, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_ForgetNode:
		return commandRow{formatSchedules, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_PutKey:
		return commandRow{formatKeys, &admins, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_RevokeKey:
		return commandRow{formatKeys, &admins, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_UseKeys:
		return commandRow{formatKeys, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_Note:
		return commandRow{formatKeys, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SetUser:
		return commandRow{formatFlow, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SetLimit:
		return commandRow{formatFlow, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_DeleteLimit:
		return commandRow{formatFlow, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_PauseLimit:
		return commandRow{formatFlow, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_ResumeLimit:
		return commandRow{formatFlow, &operators, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_UpdateJob:
		return commandRow{formatFlow, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_UpdateMany:
		return commandRow{formatFlow, &clients, bulkWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_DeleteJob:
		return commandRow{formatFlow, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_DeleteMany:
		return commandRow{formatFlow, &clients, bulkWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SealBatch:
		return commandRow{formatFlow, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case *logv1.Command_SaveCheckpoints:
		return commandRow{ResumeRules, &workers, saveWeight, handling{early, normal, addsNone, rerun}}
	case *logv1.Command_EnqueueChildren:
		return commandRow{ResumeRules, &clients, childrenWeight, handling{late, normal, addsJobs, rerun}}
	case *logv1.Command_SignalJob:
		return commandRow{ResumeRules, &clients, unitWeight, handling{late, normal, addsNone, once}}
	case nil: // an empty command, which Apply rejects
		return commandRow{formatBase, &operators, unitWeight, handling{late, normal, addsNone, once}}
	}
	panic(fmt.Sprintf("broken invariant: %T has no row in the table of commands", c.GetOp()))
}

// Queueing returns how the leader queues a command. weight is the share of a log entry that it
// takes, at least 1. An urgent command is never rejected as BUSY, and a lazy one may wait for others.
// One that adds jobs is rejected while disk space is short. Queueing is safe for concurrent use.
func Queueing(c *logv1.Command) (weight int, isUrgent, isLazy, addsNewJobs bool) {
	row := rowOf(c)
	return max(1, row.weight(c)), row.urgency == urgent, row.urgency == lazy, row.growth == addsJobs
}

func unitWeight(*logv1.Command) int { return 1 }

// retryWeight allows for a retry from a step, which reads all of the job's checkpoints.
func retryWeight(c *logv1.Command) int {
	if c.GetRetry().GetFromStep() != "" {
		return MaxJobsAtOnce
	}
	return 1
}

func outputWeight(c *logv1.Command) int { return len(c.GetOutput().GetParts()) / itemsPerWeight }

func enqueueWeight(c *logv1.Command) int {
	jobs, prerequisites := c.GetEnqueue().GetJobs(), 0
	for _, job := range jobs {
		prerequisites += len(job.GetLimits().GetAfter()) + len(job.GetLimits().GetAfterPositions())
	}
	return max(len(jobs), prerequisites*MaxJobsAtOnce/MaxAfterAtOnce)
}

func saveWeight(c *logv1.Command) int {
	s := c.GetSaveCheckpoints()
	if needsOwnRequest(s) {
		return MaxJobsAtOnce / checkpointsPerWeight
	}
	return (len(s.GetCheckpoints()) + len(s.GetWaits()) + len(s.GetEchoed())) / checkpointsPerWeight
}

// childrenWeight counts a child as two jobs, because it also changes its parent.
func childrenWeight(c *logv1.Command) int {
	children, prerequisites := c.GetEnqueueChildren().GetChildren(), 0
	for _, child := range children {
		prerequisites += len(child.GetJob().GetLimits().GetAfter())
	}
	return max(2*len(children), prerequisites*MaxJobsAtOnce/MaxAfterAtOnce)
}

func bulkWeight(c *logv1.Command) int {
	return len(c.GetCancelMany().GetJobs()) + len(c.GetRetryMany().GetJobs()) +
		len(c.GetUpdateMany().GetJobs()) + len(c.GetDeleteMany().GetJobs())
}

func backfillWeight(c *logv1.Command) int {
	return 1 + len(c.GetBackfillSchedule().GetTimesMs())/itemsPerWeight
}

func fireWeight(c *logv1.Command) (weight int) {
	for _, due := range c.GetFire().GetDues() {
		weight += 1 + len(due.GetTimesMs())/itemsPerWeight
	}
	return weight
}
