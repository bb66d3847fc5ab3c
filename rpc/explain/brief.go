package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Brief says in a few words what a waiting job waits for, and whether that ends only if somebody changes something. It stands in tables, beside the
// names of the job's queue and user. nil: the job does not wait.
func Brief(a *fsm.WhyAnswer) (reason string, stuck bool) {
	if a == nil {
		return "", false
	}
	bound := make(map[fsm.ConstraintKind][]fsm.Constraint)
	for _, c := range helpful(a) {
		bound[c.Kind] = append(bound[c.Kind], c)
	}
	for _, kind := range briefFirst {
		if found := bound[kind]; len(found) > 0 {
			found = found[max(0, slices.IndexFunc(found, pausedIndefinitely)):] // it outlasts the other pauses
			return briefText(a, found[0]), isStuck(a)
		}
	}
	var parts []string
	if lanes := briefLanes(a, bound); lanes != "" {
		parts = append(parts, lanes)
	}
	if behind := bound[fsm.BoundBehind]; len(behind) > 0 {
		ahead := countText(behind[0].Value, "job", "jobs") + " ahead"
		if a.Estimated {
			ahead = "about " + ahead
		}
		parts = append(parts, ahead)
	}
	if len(parts) == 0 {
		return "other jobs are ahead", isStuck(a)
	}
	return strings.Join(parts, ", "), isStuck(a)
}

// isStuck: the job starts only if somebody changes something.
func isStuck(a *fsm.WhyAnswer) bool {
	return IsPaused(a) || a.Lane == nil && a.Job.GetState() == logv1.State_STATE_PENDING
}

// IsPaused reports whether a job's queue or one of its limits is paused without an end.
func IsPaused(a *fsm.WhyAnswer) bool {
	return slices.ContainsFunc(a.Constraints, func(c fsm.Constraint) bool { return c.Kind == fsm.BoundQueuePaused || pausedIndefinitely(c) })
}

// briefFirst are the constraints that hold a job whatever the lanes do, in the order in which they matter.
var briefFirst = []fsm.ConstraintKind{
	fsm.BoundQueuePaused, fsm.BoundDependency, fsm.BoundChildren, fsm.BoundSignal, fsm.BoundScheduled, fsm.BoundNoLane, fsm.BoundNoHandler,
	fsm.BoundNoResumingWorker, fsm.BoundLimitPaused, fsm.BoundCoordinator, fsm.BoundQueueLimit,
	fsm.BoundUserQueueLimit, fsm.BoundUserLimit, fsm.BoundLimitRunning, fsm.BoundLimitRate, fsm.BoundLimitHeld, fsm.BoundHold,
}

func briefText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	switch c.Kind {
	case fsm.BoundQueuePaused:
		return "queue is paused"
	case fsm.BoundDependency:
		return briefDependency(a, c)
	case fsm.BoundChildren:
		if quota := awaitedQuota(a); quota != "" {
			return "waiting for room under " + quota
		}
		return fmt.Sprintf("waiting for %d of %s", c.Value, countText(c.Most, "child", "children"))
	case fsm.BoundSignal:
		return fmt.Sprintf("waiting for signal %q", c.Signal)
	case fsm.BoundNoResumingWorker:
		return "no worker can resume it"
	case fsm.BoundScheduled:
		return "due at " + instantText(c.UntilMs, a.ClockMs)
	case fsm.BoundNoLane:
		return "no worker serves it"
	case fsm.BoundNoHandler:
		return "no worker handles its kind"
	case fsm.BoundCoordinator:
		if c.Busy != 0 {
			return fmt.Sprintf("coordinator is running job %d", c.Busy)
		}
		return "coordinator has jobs ahead"
	case fsm.BoundLimitRunning, fsm.BoundLimitRate, fsm.BoundLimitPaused:
		return briefLimit(a, c)
	case fsm.BoundLimitHeld:
		return fmt.Sprintf("a limit is held for job %d", c.Head)
	case fsm.BoundHold:
		return "a worker is making room for it"
	case fsm.BoundQueueLimit:
		return fmt.Sprintf("queue at its limit, %d of %d", c.Value, c.Most)
	case fsm.BoundUserQueueLimit:
		return fmt.Sprintf("user at the queue's limit, %d of %d", c.Value, c.Most)
	}
	return fmt.Sprintf("user at the cluster's limit, %d of %d", c.Value, c.Most)
}

// briefLanes says what keeps the lanes that could take a job from doing so; empty: nothing.
func briefLanes(a *fsm.WhyAnswer, bound map[fsm.ConstraintKind][]fsm.Constraint) string {
	if memory := bound[fsm.BoundLaneMemory]; a.Lane == nil && len(memory) > 0 {
		return "no lane has " + spacedMemory(memory[0].Value)
	}
	if lacking := bound[fsm.BoundWorkerResource]; a.Lane == nil && len(lacking) > 0 {
		return "no worker has " + amountText(lacking[0].Resource, lacking[0].Value)
	}
	lanes, kinds, words := make(map[*fsm.LaneName]bool), 0, ""
	for _, k := range []struct {
		kind fsm.ConstraintKind
		word string
	}{
		{fsm.BoundLaneFull, "full"}, {fsm.BoundLaneMemory, "low on memory"}, {fsm.BoundWorkerResource, "low on resources"},
		{fsm.BoundHeldForOther, "held for another job"}, {fsm.BoundWorkerBackoff, "backed off"}, {fsm.BoundWorkerExcluded, "excluded"},
		{fsm.BoundWorkerDraining, "draining"}, {fsm.BoundAffinity, "warm for other jobs"},
	} {
		before := len(lanes)
		for _, c := range bound[k.kind] {
			lanes[c.Lane] = true
		}
		if len(lanes) > before { // a lane that is full is not told to be closed too
			kinds++
			words = k.word
		}
	}
	switch kinds {
	case 0:
		return ""
	case 1:
		return countText(len(lanes), "lane", "lanes") + " " + words
	}
	return countText(len(lanes), "lane", "lanes") + " unavailable"
}
