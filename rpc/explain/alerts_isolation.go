package explain

import (
	"fmt"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// leastPassedMs is twice the default hold_after, so a hold that works quickly raises no alert.
const leastPassedMs = 2 * fsm.DefaultHoldAfterMs

// backoffAlerts name each worker that is backed off.
func backoffAlerts(s *Situation) (list []*v1.Alert) {
	for _, w := range s.BackedOff {
		for _, b := range w.Backoffs {
			whose := "all users' jobs"
			if !b.AllUsers {
				whose = "the jobs of " + userText(b.User)
			}
			list = append(list, &v1.Alert{
				Level: v1.AlertLevel_ALERT_LEVEL_LOOK, Kind: "worker_backoff", Worker: w.Name, Queue: b.Queue, User: b.User, Count: int64(b.Failures),
				Title: fmt.Sprintf("Worker %s failed %d jobs of kind %s in queue %s in a row, while another worker succeeds.", w.Name, b.Failures,
					strconv.Quote(b.Kind), b.Queue),
				Detail: "It is backed off from " + whose + " of that kind, and gets single probes until one succeeds. Check its log, and restart it once it is fixed.",
			})
		}
	}
	return list
}

// passedAlerts name, for each queue, the job that has been passed for longest.
func passedAlerts(s *Situation) (list []*v1.Alert) {
	byQueue := make(map[string]*v1.Alert)
	for _, p := range s.Passed {
		if p.PassedMs < leastPassedMs {
			continue
		}
		queue, since := p.Job.GetQueue(), s.ClockMs-p.PassedMs
		alert := byQueue[queue]
		if alert == nil {
			alert = &v1.Alert{Level: v1.AlertLevel_ALERT_LEVEL_LOOK, Kind: "job_passed", Queue: queue, SinceMs: s.ClockMs}
			byQueue[queue], list = alert, append(list, alert)
		}
		if alert.Count++; since >= alert.SinceMs {
			continue
		}
		alert.Job, alert.User, alert.Worker, alert.SinceMs = p.Job.GetId(), p.Job.GetUser(), p.Holder, since
		alert.Title = fmt.Sprintf("Job %d in queue %s was passed by smaller jobs %s ago and has not started.", alert.Job, queue, roughSpan(p.PassedMs))
		alert.Detail = "No worker holds room for it. Check the queue's hold_after, and fairlane job why."
		if p.Holder != "" {
			alert.Detail = "Worker " + p.Holder + " holds room for it. It starts when enough of that worker's running jobs have finished."
		}
	}
	return list
}
