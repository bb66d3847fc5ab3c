package explain

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file words what concerns memory, counted resources, holds and back-offs.

// amountText is an amount of a worker's resource, for example "2 gpu" or "4GiB of memory".
func amountText(resource string, n int64) string {
	if resource == scheduler.Memory {
		return memoryText(n) + " of memory"
	}
	return strconv.FormatInt(n, 10) + " " + resource
}

func resourceText(c fsm.Constraint) string {
	need := amountText(c.Resource, c.Value)
	switch {
	case c.Idle == 0 && c.Resource != scheduler.Memory:
		return fmt.Sprintf("%s has no %s, and the job needs %d", workerText(c.Lane), c.Resource, c.Value)
	case tooSmall(c):
		return fmt.Sprintf("%s is too small: the job needs %s, and the lane can get at most %s", laneText(c.Lane), need,
			amountText(c.Resource, c.Idle))
	}
	return fmt.Sprintf("%s has %s free for lane %d, but the job needs %s", workerText(c.Lane), amountText(c.Resource, c.Most), c.Lane.Lane, need)
}

func backoffText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	text := fmt.Sprintf("%s is backed off after failing %d jobs of kind %q in a row that another worker can run", workerText(c.Lane), c.Value, c.JobKind)
	if c.UntilMs > a.ClockMs {
		return text + ", and gets no probe " + untilText(c.UntilMs, a.ClockMs)
	}
	return text + ", and gets only one job at a time, preferably one with an attempt to spare"
}

// addLaneText suggests a worker that could run the job.
func addLaneText(job *logv1.Job, c fsm.Change) string {
	var has []string
	example := "--lanes " + c.Queue + ":1"
	if need := fsm.ReservedBytes(job); need > 0 {
		memory := laneMemory(need)
		has, example = append(has, memory), example+"@"+memory
	}
	needs, _ := scheduler.ParseAmounts(job.GetLimits().GetNeeds())
	for _, need := range needs {
		has, example = append(has, amountText(need.Name, need.Count)), fmt.Sprintf("%s --resource %s=%d", example, need.Name, need.Count)
	}
	room := ""
	if len(has) > 0 {
		room = " and has " + strings.Join(has, " and ")
	}
	return fmt.Sprintf("start a worker with a lane that serves queue %s and %s%s, for example %s", c.Queue, userText(c.User), room, example)
}

// laneMemory is the smallest size in the lane grammar that holds this many bytes.
func laneMemory(bytes uint64) string {
	lane := scheduler.FormatLanes([]scheduler.Lane{{MemoryBytes: (bytes + 1023) / 1024 * 1024}})
	return lane[strings.IndexByte(lane, '@')+1:]
}

// notesText adds to the summary of a waiting job what its options and the estimate mean.
func notesText(a *fsm.WhyAnswer) (text string) {
	if asked, reserved := a.Job.GetMemoryBytes(), fsm.ReservedBytes(a.Job); reserved != asked {
		text += fmt.Sprintf(" Its %s of memory are rounded up to %s.", memoryText(int64(asked)), memoryText(int64(reserved)))
	}
	if deadline := a.Job.GetStartByMs(); deadline != 0 {
		text += " It expires unless an attempt starts by " + instantText(deadline, a.ClockMs) + "."
	}
	if a.Job.GetAffinityIgnored() {
		text += " Its affinity is ignored, because too many different job shapes were in use when it was enqueued (see docs/limits.md)."
	}
	if a.Estimated && !fsm.IsBlocked(a.Job) { // the summary of a blocked job gives no position
		text += " Its position is an estimate, because run times, limits, affinities, holds, exclusions or back-offs can change the order."
	}
	return text
}
