package check

import (
	"fmt"
	"strings"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Alerts returns the level of the most severe alert.
func Alerts(found *fairlanev1.ListAlertsResponse) Result {
	r := Result{Text: "no alerts", Values: []Value{{Name: "active", Value: float64(alertCount(found))}}}
	r.AddAlerts(found)
	return r
}

// AddAlerts raises the result to the level of each alert.
func (r *Result) AddAlerts(found *fairlanev1.ListAlertsResponse) {
	for _, alert := range found.GetAlerts() {
		state := Warning
		if alert.GetLevel() == fairlanev1.AlertLevel_ALERT_LEVEL_BAD {
			state = Critical
		}
		r.raise(state, strings.TrimSpace(fmt.Sprintf("[%s] %s %s", alert.GetKind(), alert.GetTitle(), alert.GetDetail())))
	}
	if more := found.GetMore(); more > 0 {
		r.More = append(r.More, fmt.Sprintf("and %d more", more))
	}
}

// MentionAlerts points to alerts that do not change an OK result, which remains one line.
func (r *Result) MentionAlerts(found *fairlanev1.ListAlertsResponse) {
	if n := alertCount(found); n > 0 {
		r.Text += "; but fairlane check alerts reports " + count(n, "alert")
	}
}

func alertCount(found *fairlanev1.ListAlertsResponse) int {
	return len(found.GetAlerts()) + int(found.GetMore())
}
