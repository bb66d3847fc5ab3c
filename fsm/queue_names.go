package fsm

import (
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Since format version 9, the name of a queue and the prefix of an API key can contain hyphens and dots.

// validQueue reports whether name can name a queue in this format version.
func validQueue(format uint32, name string) bool {
	if format < formatBounds {
		return scheduler.ValidName(name)
	}
	return scheduler.ValidQueueName(name)
}

// validPrefix reports whether a queue's name can start with prefix in this format version.
func validPrefix(format uint32, prefix string) bool {
	return prefix != "" && len(prefix) <= MaxPrefixBytes && validQueue(format, prefix+"_")
}

// ValidPrefix reports whether an API key can have this prefix.
func ValidPrefix(prefix string) bool { return validPrefix(Rules, prefix) }

func isPunctuated(name string) bool { return strings.ContainsAny(name, "-.") }

// namesNeed returns the format version that the queue names in a command need, or 0.
func namesNeed(c *logv1.Command) uint32 {
	var found bool
	switch op := c.GetOp().(type) {
	case *logv1.Command_Enqueue:
		found = slices.ContainsFunc(op.Enqueue.GetJobs(), func(n *logv1.NewJob) bool { return isPunctuated(n.GetQueue()) })
	case *logv1.Command_PutSchedule:
		found = isPunctuated(op.PutSchedule.GetSchedule().GetTemplate().GetQueue())
	case *logv1.Command_SetQueue:
		found = isPunctuated(op.SetQueue.GetName())
	case *logv1.Command_Register:
		found = slices.ContainsFunc(op.Register.GetLanes(), func(l *logv1.Lane) bool { return slices.ContainsFunc(l.GetChain(), isPunctuated) })
	case *logv1.Command_SetLimit:
		found = slices.ContainsFunc(op.SetLimit.GetSettings().GetQueues().GetNames(), isPunctuated)
	case *logv1.Command_PutKey:
		key := op.PutKey.GetKey()
		found = isPunctuated(key.GetPrefix()) || slices.ContainsFunc(key.GetQueues(), isPunctuated)
	}
	if found {
		return formatBounds
	}
	return 0
}
