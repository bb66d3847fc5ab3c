package explain

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/shell"
)

// This file words what concerns limits, shares and affinities.

// longDebtMs is how long a cost debt must still take to pay off to raise an alert.
const longDebtMs = 3_600_000

// gate is a whole limit, or its part for one user or key.
type gate struct {
	limit, user, key string
	perUser          bool
}

func boundGate(c fsm.Constraint) gate { return gate{c.Limit, c.User, c.LimitKey, c.PerUser} }
func changedGate(c fsm.Change) gate   { return gate{c.Limit, c.User, c.LimitKey, c.PerUser} }

func (g gate) String() string {
	switch {
	case g.key != "":
		return fmt.Sprintf("limit %s for key %q of %s", g.limit, g.key, userText(g.user))
	case g.perUser:
		return "limit " + g.limit + " for " + userText(g.user)
	}
	return "limit " + g.limit
}

// command is the CLI command that affects only this gate.
func (g gate) command(verb string, flags ...string) string {
	var target []string
	if g.perUser || g.key != "" {
		target = append(target, "--user", shell.Word(g.user))
	}
	if g.key != "" {
		target = append(target, "--key", shell.Word(g.key))
	}
	return "fairlane limit " + verb + " " + shell.Args(g.limit, append(target, flags...)...)
}

// pausedIndefinitely reports whether a constraint is a pause that only an operator can end.
func pausedIndefinitely(c fsm.Constraint) bool {
	return c.Kind == fsm.BoundLimitPaused && c.UntilMs == 0
}

func limitPausedText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	if pausedIndefinitely(c) {
		return boundGate(c).String() + " is paused until it is resumed"
	}
	return boundGate(c).String() + " is paused " + untilText(c.UntilMs, a.ClockMs)
}

// stepWaitText is a sentence about a running job, or empty.
func stepWaitText(a *fsm.WhyAnswer) string {
	if len(a.Constraints) == 0 {
		return ""
	}
	return " Its next step waits: " + constraintText(a, a.Constraints[0]) + "."
}

func limitHeldText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	held := boundGate(c).String()
	if c.Limit == "" {
		held = "the last place of " + userText(c.User) + " under max_running_per_user"
	}
	return fmt.Sprintf("job %d, which is ahead of it and waits for another limit, holds %s at most %s (hold_after)", c.Head, held,
		untilText(c.UntilMs, a.ClockMs))
}

func limitRateText(a *fsm.WhyAnswer, c fsm.Constraint) string {
	per, until := " per "+periodText(c.PeriodMs), "admits no job "+untilText(c.UntilMs, a.ClockMs)
	if a.Job.GetState() == logv1.State_STATE_RUNNING {
		until = "admits no step " + untilText(c.UntilMs, a.ClockMs)
	}
	switch {
	case c.Resource != "cost":
		return fmt.Sprintf("%s has used up its rate of %s%s and %s", boundGate(c), countText(c.Most, "start", "starts"), per, until)
	case c.Value < 0:
		return fmt.Sprintf("%s has a debt of %d at its cost rate of %d%s and %s", boundGate(c), -c.Value, c.Most, per, until)
	}
	return fmt.Sprintf("%s has used up its cost rate of %d%s and %s", boundGate(c), c.Most, per, until)
}

// periodText is exact, unlike spanText: "minute", "90 s", "1500 ms".
func periodText(ms int64) string {
	for _, unit := range []struct {
		ms        int64
		one, many string
	}{{86_400_000, "day", "d"}, {3_600_000, "hour", "h"}, {60_000, "minute", "min"}, {1000, "second", "s"}} {
		if ms == unit.ms {
			return unit.one
		}
		if ms%unit.ms == 0 {
			return fmt.Sprintf("%d %s", ms/unit.ms, unit.many)
		}
	}
	return fmt.Sprintf("%d ms", ms)
}

func raiseLimitText(c fsm.Change) string {
	g := changedGate(c)
	return fmt.Sprintf("raise max_running of %s to %d (%s), or wait for jobs that count toward it to finish", g, c.Value,
		g.command("set", "--max-running", strconv.FormatInt(c.Value, 10)))
}

// briefLimit omits the user and key: the reason appears beside the job.
func briefLimit(a *fsm.WhyAnswer, c fsm.Constraint) string {
	switch limit := "limit " + c.Limit; {
	case pausedIndefinitely(c):
		return limit + " is paused"
	case c.Kind == fsm.BoundLimitPaused:
		return limit + " is paused until " + instantText(c.UntilMs, a.ClockMs)
	case c.Kind == fsm.BoundLimitRunning:
		return fmt.Sprintf("%s is full, %d of %d", limit, c.Value, c.Most)
	case c.Resource == "cost":
		return limit + " is at its cost rate"
	default:
		return limit + " is at its rate"
	}
}

// limitAlert completes the alert of a queue whose oldest job is behind a pause without an end or a
// long debt. It reports false for any other wait.
func limitAlert(a *fsm.WhyAnswer, alert *v1.Alert) bool {
	for _, c := range a.Constraints {
		switch g := boundGate(c); {
		case pausedIndefinitely(c):
			alert.Kind, alert.Title = "limit_paused", upperFirst(g.String())+" is paused, and jobs in queue "+alert.GetQueue()+" wait for it."
			alert.Detail += " The pause has no end. To resume the limit, run " + g.command("resume") + "."
		case c.Kind == fsm.BoundLimitRate && c.Value < 0 && c.UntilMs-a.ClockMs > longDebtMs:
			alert.Kind, alert.Title = "limit_debt", fmt.Sprintf("%s has a cost debt of %d and admits no job for another %s.", upperFirst(g.String()),
				-c.Value, roughSpan(c.UntilMs-a.ClockMs))
			alert.Detail += " If a job declared or reported too high a cost, cancel the debt with " + g.command("resume", "--forgive-debt") + "."
		default:
			continue
		}
		alert.Level = v1.AlertLevel_ALERT_LEVEL_LOOK
		return true
	}
	return false
}

// stepAlerts is limitAlert for running jobs, which never time out while a step waits. It skips the
// queues whose pending jobs have raised such an alert.
func stepAlerts(s *Situation, raised []*v1.Alert) (list []*v1.Alert) {
	reported := make(map[string]bool)
	for _, a := range raised {
		if a.GetKind() == "limit_paused" || a.GetKind() == "limit_debt" {
			reported[a.GetQueue()] = true
		}
	}
	for _, w := range s.StepWaits {
		if reported[w.Job.GetQueue()] {
			continue
		}
		alert := &v1.Alert{Queue: w.Job.GetQueue(), Job: w.Job.GetId(), User: w.Job.GetUser(), Detail: "Running jobs keep their slots while their next step waits."}
		if limitAlert(&fsm.WhyAnswer{ClockMs: s.ClockMs, Constraints: []fsm.Constraint{w.Limit}}, alert) {
			reported[alert.GetQueue()], list = true, append(list, alert)
		}
	}
	return list
}

// exhaustedAlert completes the alert of a queue whose oldest job waits long for a limit, including
// the wait that is still to come. It reports false for any other wait.
func exhaustedAlert(q WaitingQueue, alert *v1.Alert) bool {
	for _, c := range q.Why.Constraints {
		var cause string
		switch {
		case q.OldestWaitMs+max(0, c.UntilMs-q.Why.ClockMs) < leastLimitMs:
			continue
		case c.Kind == fsm.BoundLimitRate:
			cause = limitRateText(q.Why, c)
		case c.Kind == fsm.BoundLimitPaused:
			cause = limitPausedText(q.Why, c)
		case c.Kind == fsm.BoundLimitRunning:
			cause = briefLimit(q.Why, c)
		default:
			continue
		}
		alert.Level, alert.Kind = warning, "limit_exhausted"
		alert.Title = upperFirst(boundGate(c).String()) + " is exhausted, and jobs in queue " + alert.GetQueue() + " wait for it."
		alert.Detail += " " + upperFirst(cause) + "."
		return true
	}
	return false
}

// refusedAlerts name, for each queue, the oldest job that keeps being rate limited.
func refusedAlerts(s *Situation) (list []*v1.Alert) {
	byQueue := make(map[string]*v1.Alert)
	for _, r := range s.Refused {
		queue, id := r.Job.GetQueue(), r.Job.GetId()
		alert := byQueue[queue]
		if alert == nil {
			alert = &v1.Alert{Level: warning, Kind: "job_rate_limited", Queue: queue, Job: id}
			byQueue[queue], list = alert, append(list, alert)
		}
		if alert.Count++; id > alert.Job {
			continue
		}
		alert.Job, alert.User = id, r.Job.GetUser()
		alert.Title = fmt.Sprintf("Job %d in queue %s was rate limited %d times in a row, while other jobs under limit %s succeeded.", id, queue,
			r.Count, r.Limit)
		alert.Detail = fmt.Sprintf("It is retried with a backoff and no longer pauses the limit. If its request is too large for the provider, "+
			"cancel it with fairlane job cancel %d.", id)
	}
	return list
}

// bypassText says why a job went ahead of its turn; empty if it did not.
func bypassText(d *logv1.DecisionRecord) string {
	text := "it went ahead of its turn"
	if d.GetBypassedJob() != 0 {
		text = fmt.Sprintf("it went ahead of job %d", d.GetBypassedJob())
	}
	switch d.GetBypass() {
	case logv1.Bypass_BYPASS_HOLD:
		return text + ", because the worker held room for it"
	case logv1.Bypass_BYPASS_LIMIT:
		return text + ", because the user whose turn it was had used more of a scarce limit than another"
	case logv1.Bypass_BYPASS_AFFINITY:
		return text + ", because the worker was warm for its affinity"
	case logv1.Bypass_BYPASS_OVERDUE:
		return text + ", because warm jobs had passed it for affinity_wait"
	case logv1.Bypass_BYPASS_KEPT_TURN:
		return text + ", because of an earlier turn that was kept while a job could not start"
	}
	return ""
}

// limitWords describes the log's commands about limits.
func limitWords(c *logv1.Command) (string, bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_SetLimit:
		return "set " + targetWords(op.SetLimit) + limitSettingsWords(op.SetLimit.GetSettings()), true
	case *logv1.Command_DeleteLimit:
		if op.DeleteLimit.GetTarget() != nil {
			return "delete the override of " + targetWords(op.DeleteLimit), true
		}
		return "delete " + targetWords(op.DeleteLimit), true
	case *logv1.Command_PauseLimit:
		if ms := op.PauseLimit.GetForMs(); ms != 0 {
			return fmt.Sprintf("pause %s for %dms", targetWords(op.PauseLimit), ms), true
		}
		return "pause " + targetWords(op.PauseLimit) + " until it is resumed", true
	case *logv1.Command_ResumeLimit:
		if op.ResumeLimit.GetForgiveDebt() {
			return "resume " + targetWords(op.ResumeLimit) + " and forgive its debt", true
		}
		return "resume " + targetWords(op.ResumeLimit), true
	}
	return "", false
}

func targetWords(c interface {
	GetName() string
	GetTarget() *logv1.LimitTarget
},
) string {
	if t := c.GetTarget(); t != nil {
		return "limit " + name(c.GetName()) + " (user " + name(t.GetUser()) + about(", key ", t.GetKey()) + ")"
	}
	return "limit " + name(c.GetName())
}

func limitSettingsWords(s *logv1.LimitSettings) string {
	if s == nil {
		return ""
	}
	text := fields(s)
	if queues := s.GetQueues(); len(queues.GetNames()) > 0 {
		text += " in queues " + list(each(queues.GetNames(), name))
	} else if queues != nil {
		text += " in every queue"
	}
	return text
}

// flowWords lists the limits, cost and affinity of a job or queue.
func flowWords(l *logv1.Limits) (text string) {
	if l == nil {
		return ""
	}
	if l.LimitedBy != nil {
		text = " limited_by=" + strings.ReplaceAll(list(each(fsm.SplitLimits(l.GetLimitedBy()), name)), ", ", ",")
	}
	if l.Cost != nil {
		text += fmt.Sprintf(" cost=%d", l.GetCost())
	}
	return text + about(" affinity=", l.GetAffinity())
}
