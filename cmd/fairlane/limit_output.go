package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// What a number that is not set means, in a limit and in an override.
const (
	noLimit   = "no limit"
	inherited = "inherited"
)

// targetText names a limit, or one of its users or keys.
func targetText(name string, target *fairlanev1.LimitTarget) string {
	switch {
	case target == nil:
		return name
	case target.GetKey() != "":
		name += ":" + target.GetKey()
	}
	return name + " for " + userText(target.GetUser())
}

func perText(s *fairlanev1.LimitSettings) string { return input.Word(s.GetPer(), "cluster") }

func maximumText(n int64) string {
	if n == 0 {
		return noLimit
	}
	return fmt.Sprint(n)
}

// numberTexts describes the maximum and the two rates. unset is the text for one that is absent.
func numberTexts(n *fairlanev1.LimitNumbers, unset string) (running, starts, cost string) {
	rateText := func(rate *fairlanev1.Rate, burst int64) string {
		text := input.RateText(rate.GetAmount(), rate.GetPeriodMs())
		switch {
		case rate == nil:
			text = unset
		case rate.GetAmount() == 0:
			text = noLimit
		}
		if burst > 0 && text != noLimit {
			text += fmt.Sprintf(" (burst %d)", burst)
		}
		return text
	}
	running = unset
	if n != nil && n.MaxRunning != nil {
		running = maximumText(n.GetMaxRunning())
	}
	return running, rateText(n.GetRate(), n.GetBurst()), rateText(n.GetCostRate(), n.GetCostBurst())
}

func numberRows(w io.Writer, n *fairlanev1.LimitNumbers, unset string) {
	running, starts, cost := numberTexts(n, unset)
	row(w, "max_running", running)
	row(w, "rate", starts)
	row(w, "cost_rate", cost)
}

func limitSettingRows(w io.Writer, s *fairlanev1.LimitSettings) {
	row(w, "per", perText(s))
	numberRows(w, s.GetNumbers(), noLimit)
	if s.GetSteps() {
		row(w, "steps", "wait for the rates and pauses")
	}
	row(w, "max_pause", input.DurationText(s.GetMaxPauseMs()))
	row(w, "max_cost", maximumText(s.GetMaxCost()))
	if s.GetPer() == fairlanev1.LimitPer_LIMIT_PER_KEY {
		row(w, "max_keys", s.GetMaxKeys())
	}
	row(w, "queues", cmp.Or(strings.Join(s.GetQueues().GetNames(), ", "), "all"))
}

// limitStateText says whether a job can start, and otherwise why not and until when.
func limitStateText(s *fairlanev1.LimitState, nowMs int64) string {
	opens := "opens in " + waitText(max(s.GetOpensMs()-nowMs, 100))
	switch {
	case s.GetOpen():
		return "open"
	case s.GetPaused() && s.GetPausedUntilMs() == 0:
		return "paused until resumed" + pauserText(s)
	case s.GetPaused():
		return "paused, " + opens + pauserText(s)
	case s.GetOpensMs() != 0:
		return "rate limited, " + opens
	case s.GetNumbers().GetMaxRunning() > 0 && s.GetRunning() >= s.GetNumbers().GetMaxRunning():
		return "at max_running"
	}
	return "closed"
}

// pauserText says who set a pause, as far as the caller may know.
func pauserText(s *fairlanev1.LimitState) string {
	switch by, job := s.GetPausedBy(), s.GetPausedByJob(); {
	case job != 0 && by != "":
		return fmt.Sprintf(" (by %s, for job %d)", by, job)
	case job != 0:
		return fmt.Sprintf(" (for job %d)", job)
	case by != "":
		return " (by " + by + ")"
	}
	return ""
}

func runningText(s *fairlanev1.LimitState) string {
	if most := s.GetNumbers().GetMaxRunning(); most > 0 {
		return fmt.Sprintf("%d of %d", s.GetRunning(), most)
	}
	return fmt.Sprint(s.GetRunning())
}

// balanceTexts shows what is left of each rate's burst. A text is empty if there is no such rate.
func balanceTexts(s *fairlanev1.LimitState) (starts, cost string) {
	n := s.GetNumbers()
	if n.GetRate().GetAmount() > 0 {
		starts = fmt.Sprintf("%d of %d", s.GetStarts(), n.GetBurst())
	}
	if n.GetCostRate().GetAmount() > 0 {
		cost = fmt.Sprintf("%d of %d", s.GetCost(), n.GetCostBurst())
	}
	return starts, cost
}

func limitTable(w io.Writer, limits []*fairlanev1.Limit, nowMs int64) {
	row(w, "LIMIT", "PER", "PENDING", "RUNNING", "MAX_RUNNING", "RATE", "COST_RATE", "STATE")
	for _, l := range limits {
		running, starts, cost := numberTexts(l.GetSettings().GetNumbers(), noLimit)
		s := l.GetState()
		row(w, l.GetName(), perText(l.GetSettings()), s.GetPending(), s.GetRunning(), running, starts, cost, limitStateText(s, nowMs))
	}
}

func limitDetails(w io.Writer, res *fairlanev1.GetLimitResponse) {
	l, s := res.GetLimit(), res.GetLimit().GetState()
	row(w, "limit", l.GetName())
	limitSettingRows(w, l.GetSettings())
	row(w)
	row(w, "state", limitStateText(s, res.GetClockMs()))
	optional(w, "opens", instant(s.GetOpensMs()))
	row(w, "running", runningText(s))
	row(w, "pending", s.GetPending())
	starts, cost := balanceTexts(s)
	optional(w, "starts left", starts)
	optional(w, "cost left", cost)
	row(w, "total starts", l.GetTotalStarts())
	row(w, "total cost", l.GetTotalCost())
	if per := perText(l.GetSettings()); per != "cluster" {
		row(w, per+"s in use", l.GetKeys())
	}
	if len(l.GetUsers()) > 0 {
		row(w)
		row(w, "USER", "PENDING", "RUNNING")
		for _, u := range l.GetUsers() {
			row(w, ownerText(u.GetRedacted(), userText(u.GetUser())), u.GetPending(), u.GetRunning())
		}
		andMore(w, l.GetUserCount()-int64(len(l.GetUsers())))
	}
	if len(res.GetStates()) > 0 {
		row(w)
		row(w, "USER", "KEY", "PENDING", "RUNNING", "STARTS_LEFT", "COST_LEFT", "STATE")
		for _, s := range res.GetStates() {
			starts, cost := balanceTexts(s)
			row(w, userText(s.GetTarget().GetUser()), s.GetTarget().GetKey(), s.GetPending(), runningText(s), starts, cost, limitStateText(s, res.GetClockMs()))
		}
	}
	if len(res.GetOverrides()) > 0 {
		row(w)
		row(w, "OVERRIDE_FOR", "KEY", "MAX_RUNNING", "RATE", "COST_RATE")
		for _, o := range res.GetOverrides() {
			running, starts, cost := numberTexts(o.GetNumbers(), inherited)
			row(w, userText(o.GetTarget().GetUser()), o.GetTarget().GetKey(), running, starts, cost)
		}
	}
}

// andMore ends a table that omits n rows.
func andMore(w io.Writer, n int64) {
	if n > 0 {
		row(w, fmt.Sprintf("and %d more", n))
	}
}
