package explain

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/errtext"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/shell"
)

func suspendedText(a *fsm.WhyAnswer) string {
	text := fmt.Sprintf("Job %d has been suspended for %s and holds no slot", a.Job.GetId(),
		spanText(a.ClockMs-a.Job.GetResume().GetSuspension().GetSinceMs()))
	var waits, commands []string
	for _, c := range a.Constraints {
		switch c.Kind {
		case fsm.BoundChildren:
			waits = append(waits, childrenText(a, c))
		case fsm.BoundSignal:
			waits, commands = append(waits, signalText(a, c)), append(commands, signalCommand(a, c.Signal))
		case fsm.BoundScheduled:
			waits = append(waits, "it sleeps "+untilText(c.UntilMs, a.ClockMs))
		}
	}
	if len(waits) > 0 {
		text += ": " + strings.Join(waits, ", and ")
	}
	send := ". Send it with the JSON value that its handler expects, such as "
	if len(waits) > 1 {
		text, send = text+". The first of these to end resumes it", ". Send a signal with the JSON value that its handler expects, such as "
	}
	if len(commands) > 0 {
		text += send + strings.Join(commands, " or ")
	}
	return text + "." + blockerText(a)
}

// runningStepsText follows the summary of a running job.
func runningStepsText(a *fsm.WhyAnswer) (text string) {
	for _, step := range a.Job.GetResume().GetLive().GetRunning() {
		text += fmt.Sprintf(" Its step %q has run for %s.", step.GetName(), spanText(a.ClockMs-step.GetStartedMs()))
	}
	return text
}

// failedStepText follows the summary of a job whose latest attempt ended in a step.
func failedStepText(a *fsm.WhyAnswer) string {
	for _, step := range slices.Backward(a.Steps.GetSteps()) {
		if name := step.GetFailedStep(); name != "" {
			text := fmt.Sprintf(" Attempt %d ended in the step %q", step.GetAttempt(), name)
			if reported := step.GetKind() <= logv1.StepKind_STEP_KIND_DISCARDED; reported && a.Job.GetError() != "" {
				text += ", with the error " + strconv.Quote(errtext.Summary(a.Job.GetError()))
			}
			return text + "."
		}
		if step.GetKind() == logv1.StepKind_STEP_KIND_CLAIMED {
			break
		}
	}
	return ""
}

// inStepText follows an event of the history that ended an attempt in a step.
func inStepText(step *logv1.Step) string {
	if step.GetFailedStep() == "" {
		return ""
	}
	return fmt.Sprintf(" (in the step %q)", step.GetFailedStep())
}

// awaitedQuota describes the quota for which a job is suspended, or is empty.
func awaitedQuota(a *fsm.WhyAnswer) string {
	switch q := a.Job.GetResume().GetSuspension().GetQuota(); q.GetOf() {
	case "user":
		return "its user's quota"
	case "queue":
		return "the quota of queue " + q.GetName()
	case "key":
		return "the quota of API key " + q.GetName()
	}
	return ""
}

func childrenText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	if quota := awaitedQuota(a); quota != "" {
		return "it waits until " + quota + " has room for its next child"
	}
	if c.Most == 1 {
		return "it waits for its child"
	}
	return fmt.Sprintf("it waits for %d of its %d children", c.Value, c.Most)
}

func signalText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	return "it waits for the signal " + strconv.Quote(c.Signal) + " " + untilText(c.UntilMs, a.ClockMs)
}

// signalCommand can be pasted into a shell. A name with control characters is left for the reader to fill in.
func signalCommand(a *fsm.WhyAnswer, signal string) string {
	if strings.ContainsFunc(signal, func(r rune) bool { return !strconv.IsPrint(r) }) {
		signal = "NAME"
	}
	return fmt.Sprintf("fairlane job signal %d %s true", a.Job.GetId(), shell.Args(signal))
}

// resumeStepText is stepText for the steps of resumable jobs.
func resumeStepText(a *fsm.WhyAnswer, step *logv1.Step) (text string, known bool) {
	switch by := byText(step.GetBy()); step.GetKind() {
	case logv1.StepKind_STEP_KIND_SUSPENDED:
		wait := "its children"
		if step.GetReason() == logv1.Reason_REASON_QUOTA_EXCEEDED {
			wait = "room under a quota"
		} else if step.GetUntilMs() != 0 {
			wait = "a signal or a sleep until " + instantText(step.GetUntilMs(), a.ClockMs)
		}
		return fmt.Sprintf("attempt %d suspended the job to wait for %s; this does not count toward max_attempts", step.GetAttempt(), wait), true
	case logv1.StepKind_STEP_KIND_CHILDREN_ENDED:
		return "the children that it waited for have ended, and the job is now pending", true
	case logv1.StepKind_STEP_KIND_SIGNALED:
		return "its signal has arrived, and the job is now pending", true
	case logv1.StepKind_STEP_KIND_SIGNAL_TIMED_OUT:
		return "its wait for a signal timed out, and the job is now pending", true
	case logv1.StepKind_STEP_KIND_PARENT_CANCELLED:
		return "cancelled" + by + parentCancelledText(a), true
	case logv1.StepKind_STEP_KIND_RETRIED_BY_PARENT:
		return fmt.Sprintf("retried as job %d, because its parent was retried and enqueued it again", a.Job.GetRetriedAs()), true
	}
	return "", false
}

func parentCancelledText(a *fsm.WhyAnswer) string {
	return fmt.Sprintf(", because its parent, job %d, was cancelled or was retried without this child", a.Job.GetResume().GetParent())
}

// resumeWords describes the log commands of resumable jobs. Names and values of checkpoints are user data.
func resumeWords(c *logv1.Command, names logNames) (string, bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_SaveCheckpoints:
		s, bytes := op.SaveCheckpoints, 0
		if s.GetBusyMs() != 0 {
			return fmt.Sprintf("%s reports that %s was still busy %dms after its suspension", names.session(s.GetSession()),
				names.claim(s.GetFence()), s.GetBusyMs()), true
		}
		for _, one := range s.GetCheckpoints() {
			bytes += len(one.GetValue())
		}
		line := fmt.Sprintf("%s saves %s for %s: %dB", names.session(s.GetSession()), countText(len(s.GetCheckpoints()), "checkpoint", "checkpoints"),
			names.claim(s.GetFence()), bytes)
		if n := len(s.GetWaits()); n > 0 {
			line += ", polls " + countText(n, "wait", "waits")
		}
		if n := len(s.GetRunning().GetSteps()); n > 0 {
			line += ", reports " + countText(n, "running step", "running steps")
		}
		if s.GetForget() != nil {
			line += ", forgets errors of steps"
		}
		if s.Cost != nil {
			line += fmt.Sprintf(", cost=%d", s.GetCost())
		}
		return line, true
	case *logv1.Command_EnqueueChildren:
		e := op.EnqueueChildren
		jobs := list(texts(e.GetChildren(), func(child *logv1.NewChild) string { return newJob(child.GetJob()) }))
		return fmt.Sprintf("%s enqueues %s for %s: %s", names.session(e.GetSession()), countText(len(e.GetChildren()), "child", "children"),
			names.claim(e.GetFence()), strings.ReplaceAll(jobs, ", ", "; ")), true
	case *logv1.Command_SignalJob:
		return fmt.Sprintf("signal job %d: value=%dB", op.SignalJob.GetJob(), len(op.SignalJob.GetValue())), true
	}
	return "", false
}

func freshWords(fresh bool) string {
	if fresh {
		return " without checkpoints"
	}
	return ""
}
