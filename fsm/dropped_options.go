package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A debounced duplicate replaces all options, so its caller is warned of those that it left out.
// Results are stored for resent requests, and must be the same in every release that applies an
// entry. So the warning travels beside them, in the Outcome.

// droppedOptions names the fields that a job had before its duplicate n, that n does not set, and
// that the job has therefore lost.
func droppedOptions(before, after *logv1.Job, n *logv1.NewJob) (names []string) {
	if n.GetPriority() == 0 && !n.GetInsertFront() && before.Priority != 0 && after.Priority != before.Priority {
		names = append(names, "priority")
	}
	if before.MemoryBytes != 0 && after.MemoryBytes == 0 {
		names = append(names, "memory_bytes")
	}
	if len(before.Labels) > 0 && len(after.Labels) == 0 {
		names = append(names, "labels")
	}
	had, has := before.Limits.ProtoReflect(), after.Limits.ProtoReflect()
	for _, b := range limitBounds {
		lost := had.Has(b.field) && !has.Has(b.field)
		if b.name == "limited_by" { // the job keeps those of its queue
			lost = n.GetLimits().GetLimitedBy() == "" && losesLimit(before.Limits, after.Limits)
		}
		if lost {
			names = append(names, b.name)
		}
	}
	return names
}

func losesLimit(before, after *logv1.Limits) bool {
	kept := SplitLimits(after.GetLimitedBy())
	return slices.ContainsFunc(SplitLimits(before.GetLimitedBy()), func(entry string) bool { return !slices.Contains(kept, entry) })
}

// jobPlace is the index of an enqueue among the commands of its batch, and of one of its jobs.
type jobPlace struct{ command, job int }

func (m *machine) noteDropped(job int, names []string) {
	if len(names) == 0 {
		return
	}
	out := &m.batch.out
	if out.dropped == nil {
		out.dropped = map[jobPlace][]string{}
	}
	out.dropped[jobPlace{int(m.batch.place), job}] = names
}

// ResultForCaller returns Results[i], or a copy of it that also names the options that debounced
// duplicates dropped.
func (o *Outcome) ResultForCaller(i int) *logv1.Result {
	result := o.Results[i]
	if len(o.dropped) == 0 {
		return result
	}
	for at := range o.Results[i].GetEnqueue().GetOutcomes() {
		if names := o.dropped[jobPlace{i, at}]; names != nil {
			if result == o.Results[i] {
				result = proto.CloneOf(result)
			}
			result.GetEnqueue().Outcomes[at].Dropped = names
		}
	}
	return result
}
