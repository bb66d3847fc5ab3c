package explain

import (
	"fmt"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/history"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/errtext"
)

const (
	warning  = v1.AlertLevel_ALERT_LEVEL_LOOK
	critical = v1.AlertLevel_ALERT_LEVEL_BAD

	// A few failed attempts must be a larger share than many, so that chance raises no alert.
	fewFailures, fewFailuresPercent   = 5, 50
	manyFailures, manyFailuresPercent = 20, 25
	outagePercent                     = 90
	// failuresOverMs after the last failed attempt, the alert ends unless jobs are still retrying.
	failuresOverMs = 5 * 60_000

	// MinFailedRuns in a row make a schedule a warning, and criticalFailedRuns make it critical.
	MinFailedRuns      = 2
	criticalFailedRuns = 5
)

// QueueAttempts is how a queue's latest attempts ended.
type QueueAttempts struct {
	history.Sample
	Queue    string
	Retrying int64
	// LastError is the error of LastFailed. Both are empty if the caller may not read that job.
	LastError string
	// Restricted is true if the caller may not get the alerts about the queue's failed jobs.
	Restricted bool
}

// Level returns the level of the queue's alert, or 0 if there is none.
func (q QueueAttempts) Level(nowMs int64) v1.AlertLevel {
	ended := q.Succeeded + q.Failed
	switch percent := q.Failed * 100 / max(ended, 1); {
	case q.Retrying == 0 && nowMs-q.LastFailedMs > failuresOverMs:
		return 0
	case q.Failed >= manyFailures && percent >= outagePercent:
		return critical
	case q.Failed >= manyFailures && percent >= manyFailuresPercent, q.Failed >= fewFailures && percent >= fewFailuresPercent:
		return warning
	case q.Succeeded == 0 && q.Retrying >= fewFailures: // a backoff can outlast the history
		return warning
	}
	return 0
}

// attemptAlerts omits a queue without retries if an alert about its failed jobs says as much.
func attemptAlerts(s *Situation, failedJobs []*v1.Alert) (list []*v1.Alert) {
	reported := make(map[string]v1.AlertLevel)
	for _, alert := range failedJobs {
		reported[alert.GetQueue()] = max(reported[alert.GetQueue()], alert.GetLevel())
	}
	for _, q := range s.Attempts {
		alert := &v1.Alert{Level: q.Level(s.ClockMs), Kind: "attempts_failing", Queue: q.Queue, Job: uint64(q.LastFailed), Count: q.Retrying, SinceMs: q.FromMs}
		if alert.Level == 0 || q.Retrying == 0 && !q.Restricted && reported[q.Queue] >= alert.Level {
			continue
		}
		alert.Title = fmt.Sprintf("%d of the last %d attempts in queue %s failed.", q.Failed, q.Succeeded+q.Failed, q.Queue)
		if q.Failed < fewFailures {
			alert.Title = "Jobs in queue " + q.Queue + " have failed, and no recent attempt is known to have succeeded."
		}
		if q.Retrying > 0 {
			alert.Detail = countText(q.Retrying, "job is", "jobs are") + " waiting to retry."
		}
		if text := errtext.Summary(q.LastError); text != "" {
			alert.Detail = strings.TrimSpace(alert.Detail + " Latest error: " + text)
		}
		list = append(list, alert)
	}
	return list
}

func failingScheduleAlerts(s *Situation) (list []*v1.Alert) {
	for _, f := range s.FailingSchedules {
		job := f.Schedule.GetTemplate()
		alert := &v1.Alert{
			Level: warning, Kind: "schedule_failing", Schedule: f.Schedule.GetName(), Queue: job.GetQueue(), User: job.GetUser(), Count: f.InARow,
			Title:  fmt.Sprintf("The last %d runs of schedule %s failed.", f.InARow, f.Schedule.GetName()),
			Detail: "The latest run ended " + roughSpan(s.ClockMs-f.LastMs) + " ago.",
		}
		if f.InARow >= criticalFailedRuns {
			alert.Level = critical
		}
		list = append(list, alert)
	}
	return list
}
