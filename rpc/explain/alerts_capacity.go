package explain

import (
	"fmt"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/shell"
)

const (
	// NearlyFullPercent of a bound or a quota raises a warning.
	NearlyFullPercent = 80
	// Finished jobs normally fill the state until they are evicted, so they raise a warning only
	// within evictionMarginPercent of the reserve. That is above the level at which eviction starts.
	evictionMarginPercent = 5
	// fillingPercent is enough for a warning if the current rate will use up the rest.
	fillingPercent = 50
	// EvictedForMs is how long the eviction of a failure or of a needed result raises an alert.
	EvictedForMs = 3_600_000

	// A node needs space for a snapshot and for its log. diskMarginBytes more than twice the state
	// warns before it stops leading or refuses enqueues.
	diskMarginBytes = 384 << 20
	// Other programs can fill a disk quickly, so lowDiskPercent is a warning too, unless it is plenty.
	lowDiskPercent, plentyDiskBytes = 5, 4 << 30
	// Below fullDiskBytes, a node depends on the space that it has preallocated.
	fullDiskBytes = 64 << 20
)

// fullAlerts name the cluster-wide bounds that are nearly used up.
func fullAlerts(s *Situation) (list []*v1.Alert) {
	for _, u := range s.Capacities {
		open := max(u.Most-u.Reserve, 1) // requests are refused from here on
		filling := u.Expected > open && u.Used*100/open >= fillingPercent
		if !filling && (u.Used-u.Evictable)*100/open < NearlyFullPercent && u.Used < open-u.Most/(100/evictionMarginPercent) {
			continue
		}
		alert := &v1.Alert{
			Level: warning, Kind: "state_full", Count: u.Used,
			Title:  fmt.Sprintf("The cluster has used %d%% of %s.", u.Used*100/max(u.Most, 1), u.Limit),
			Detail: "fairlane cluster usage shows who holds most of it.",
		}
		if u.Reserve > 0 {
			alert.Detail += fmt.Sprintf(" From %d%%, only users and API keys that hold little of it can add more.", (open*100+u.Most/2)/u.Most)
		}
		if filling {
			alert.Detail += fmt.Sprintf(" At the rate of the last hour it needs %d, so enqueues with a key will be refused. "+
				"Raise the limit, or shorten idempotency_key_lifetime.", u.Expected)
		}
		if u.Administrative {
			alert.Detail = fmt.Sprintf("The maximum of %d is fixed. Delete those that you do not need.", u.Most)
		} else if u.Used >= open-u.Most/100 {
			alert.Level = critical
		}
		list = append(list, alert)
	}
	return list
}

// LostWork names what recent evictions have cost, or returns "". Evicting old successes is normal.
func LostWork(e fsm.Evictions, nowMs int64) string {
	recent := func(ms int64) bool { return ms != 0 && nowMs-ms < EvictedForMs }
	switch {
	case recent(e.LastNeededMs):
		return "Results that other jobs need"
	case recent(e.LastFailureMs):
		return "Failed jobs"
	}
	return ""
}

func evictionAlerts(s *Situation) (list []*v1.Alert) {
	for _, q := range s.Evicted {
		list = append(list, &v1.Alert{
			Level: warning, Kind: "jobs_evicted", Queue: q.Name,
			Title: fmt.Sprintf("%s were deleted from queue %s before their retention ended.", LostWork(q.Evictions, s.ClockMs), q.Name),
			Detail: "The cluster state is nearly full. Delete the failed jobs that you have dealt with, put large values into a store, " +
				"or ask an operator to raise the limit: see fairlane cluster usage.",
		})
	}
	return list
}

// quotaAlerts are never critical: a full quota affects only its holder, as it is meant to.
func quotaAlerts(s *Situation) (list []*v1.Alert) {
	for _, q := range s.Quotas {
		var holder string
		alert, who := &v1.Alert{Level: warning, Kind: "quota_full", Count: q.Used}, "An operator"
		switch q.Of {
		case "queue":
			alert.Queue, holder = q.Name, "Queue "+q.Name
		case "key":
			alert.Key, holder, who = q.Name, "API key "+q.Name, "An admin"
		default:
			alert.User, holder = q.Name, upperFirst(userText(q.Name))
		}
		alert.Title = fmt.Sprintf("%s has used %d%% of its quota %s.", holder, q.Used*100/q.Max, q.Quota)
		alert.Detail = fmt.Sprintf("Enqueues that would exceed %d are refused. %s can raise the quota with fairlane %s set %s.", q.Max, who, q.Of,
			shell.Args(q.Name, "--"+strings.ReplaceAll(q.Quota, "_", "-"), "N"))
		list = append(list, alert)
	}
	return list
}

// diskLevel returns 0 if a node has enough free space, or has not measured it.
func diskLevel(status *v1.StatusResponse) v1.AlertLevel {
	switch free, total := status.GetDisk().GetFreeBytes(), status.GetDisk().GetTotalBytes(); {
	case total == 0:
	case free < fullDiskBytes:
		return critical
	case free < max(2*status.GetTotals().GetStateBytes()+diskMarginBytes, min(total/100*lowDiskPercent, plentyDiskBytes)):
		return warning
	}
	return 0
}
