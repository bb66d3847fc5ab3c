package check

import (
	"fmt"
	"slices"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Cluster judges the nodes. The limits are how many more voters may fail before nothing is decided any longer. reports are nil when the node
// that was asked is of a former version: then all that is known is whether there is a leader.
func Cluster(s *fairlanev1.StatusResponse, reports []*fairlanev1.NodeReport, l Limits, certificateDays int, now time.Time) Result {
	var r Result
	if s.GetLeaderId() == "" {
		r.raise(Critical, "node "+s.GetNodeId()+" has no leader")
	}
	if s.GetAwaitingRestore() {
		r.raise(Critical, "the cluster refuses clients until a backup is restored (--await-restore)")
	}
	if reports == nil {
		if r.State == OK {
			r.raise(Unknown, "the node that responded runs an older version and cannot query the other nodes")
		}
		return r
	}
	voters, healthy := 0, 0
	for _, n := range reports {
		id, status := n.GetMember().GetNodeId(), n.GetStatus()
		fit := status != nil && status.GetNotReady() == ""
		if n.GetMember().GetVoter() {
			voters++
			if fit {
				healthy++
			}
		}
		switch {
		case status == nil:
			r.raise(Warning, "node "+id+" is unreachable: "+n.GetUnreachable())
		case !fit:
			r.raise(Warning, "node "+id+" is not ready: "+status.GetNotReady())
		}
		if why := status.GetNotLeading(); why != "" {
			r.raise(Warning, "node "+id+" is not eligible to lead: "+why)
		}
		r.certificate(id, status.GetCertificate(), certificateDays, now)
	}
	spare := healthy - (voters/2 + 1)
	// One voter alone can never spare one: that is how it is meant, and no news.
	if state := l.below(float64(spare)); voters > 1 || spare < 0 {
		if state != OK {
			r.raise(state, fmt.Sprintf("%d of %d voters are healthy and the quorum is %d; failure tolerance is %d", healthy, voters, voters/2+1, max(spare, 0)))
		}
	}
	r.Values = []Value{
		{Name: "nodes", Value: float64(len(reports))}, {Name: "voters", Value: float64(voters)},
		{Name: "healthy_voters", Value: float64(healthy)}, l.value("spare_voters", float64(spare), ""),
	}
	if r.State == OK {
		r.Text = fmt.Sprintf("node %s is the leader; %d of %d voters are healthy; failure tolerance is %d", s.GetLeaderId(), healthy, voters, spare)
	}
	return r
}

func (r *Result) certificate(id string, c *fairlanev1.Certificate, days int, now time.Time) {
	if c == nil {
		return
	}
	left := time.UnixMilli(c.GetNotAfterMs()).Sub(now)
	what, remedy := "the certificate of node "+id, ""
	if ca := c.GetExpiringCa(); ca != "" {
		what, remedy = fmt.Sprintf("the certificate authority (CA) %q of node %s", ca, id), ": renew or replace the CA (docs/howto/own-ca.md)"
	}
	switch {
	case left <= 0:
		r.raise(Critical, fmt.Sprintf("%s expired %v ago%s", what, (-left).Round(time.Minute), remedy))
	case left < time.Duration(days)*24*time.Hour:
		r.raise(Warning, fmt.Sprintf("%s expires in %v%s", what, left.Round(time.Minute), remedy))
	}
}

// count is a number with its noun: "1 job", "2 jobs".
func count[N int | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Queue judges how long its oldest job has waited, or how many wait.
func Queue(q *fairlanev1.Queue, byJobs bool, l Limits) Result {
	var r Result
	waiting := float64(q.GetCounts().GetPending())
	oldest := max(0, float64(q.GetOldestWaitMs())/1000) // -1: none waits
	text := fmt.Sprintf("queue %s has %s; the oldest has waited %v", q.GetName(), count(q.GetCounts().GetPending(), "pending job"), time.Duration(oldest*float64(time.Second)).Round(time.Millisecond))
	if n := q.GetCounts().GetRetrying(); n > 0 {
		text += "; " + count(n, "job") + " retrying"
	}
	judged := oldest
	if byJobs {
		judged = waiting
	}
	r.Text = text
	// Jobs pile up until the first worker starts, and the oldest of them may wait for that long.
	starting := q.GetOldestWaitMs() < q.GetSettings().GetColdStartMs() && (!byJobs || q.GetCounts().GetRunning() == 0)
	if state := l.above(judged); state != OK && waiting > 0 && !starting {
		r.raise(state, text)
	}
	if q.GetPaused() && waiting > 0 {
		r.raise(Warning, fmt.Sprintf("queue %s is paused and has %s", q.GetName(), count(q.GetCounts().GetPending(), "pending job")))
	}
	oldestValue, waitingValue := Value{Name: "oldest_wait", Value: oldest, Unit: "s"}, Value{Name: "pending", Value: waiting}
	if byJobs {
		waitingValue = l.value("pending", waiting, "")
	} else {
		oldestValue = l.value("oldest_wait", oldest, "s")
	}
	r.Values = []Value{oldestValue, waitingValue, {Name: "running", Value: float64(q.GetCounts().GetRunning())}, {Name: "users", Value: float64(q.GetUsers())},
		{Name: "retrying", Value: float64(q.GetCounts().GetRetrying())}}
	return r
}

// Workers judges how many take jobs, and whether each queue with waiting jobs has one that takes it.
func Workers(workers []*fairlanev1.Worker, queues []*fairlanev1.Queue, l Limits) Result {
	var r Result
	live, draining := 0, 0
	slots, used := 0, 0
	var chains [][]string
	for _, w := range workers {
		if w.GetDraining() {
			draining++
			continue
		}
		live++
		for _, lane := range w.GetLanes() {
			slots += int(lane.GetLane().GetSlots())
			used += int(lane.GetRunning())
			chains = append(chains, lane.GetLane().GetChain())
		}
	}
	// An empty cluster is expected if all its pools scale to zero, unless the limits ask for more than one worker.
	scaledToZero := len(queues) > 0 && l.below(1) == OK &&
		!slices.ContainsFunc(queues, func(q *fairlanev1.Queue) bool { return !q.GetWithinColdStart() })
	if state := l.below(float64(live)); state != OK && !scaledToZero {
		r.raise(state, fmt.Sprintf("%s (%d draining)", count(live, "active worker"), draining))
	}
	for _, q := range queues {
		taken := slices.ContainsFunc(chains, func(chain []string) bool {
			return slices.Contains(chain, "*") || slices.Contains(chain, q.GetName())
		})
		if q.GetCounts().GetPending() > 0 && !taken && !q.GetWithinColdStart() {
			r.raise(Warning, fmt.Sprintf("%s in queue %s, which no worker serves", count(q.GetCounts().GetPending(), "pending job"), q.GetName()))
		}
	}
	r.Values = []Value{
		l.value("workers", float64(live), ""), {Name: "draining", Value: float64(draining)},
		{Name: "slots", Value: float64(slots)}, {Name: "slots_used", Value: float64(used)},
	}
	if r.State == OK {
		r.Text = fmt.Sprintf("%s; %d of %d slots are in use", count(live, "active worker"), used, slots)
	}
	return r
}

// Lag judges how far the slowest node's state is behind what is committed. Nodes that do not answer are for Cluster to tell.
func Lag(reports []*fairlanev1.NodeReport, l Limits) Result {
	var r Result
	committed := uint64(0)
	for _, n := range reports {
		committed = max(committed, n.GetStatus().GetCommitIndex())
	}
	worst, who := uint64(0), ""
	for _, n := range reports {
		s := n.GetStatus()
		if s == nil {
			continue
		}
		if behind := committed - min(committed, s.GetAppliedIndex()); who == "" || behind > worst {
			worst, who = behind, s.GetNodeId()
		}
	}
	if who == "" {
		r.raise(Unknown, "no node reported its log index")
		return r
	}
	r.Text = fmt.Sprintf("the slowest node, %s, is %d log entries behind", who, worst)
	if state := l.above(float64(worst)); state != OK {
		r.raise(state, r.Text)
	}
	r.Values = []Value{l.value("entries", float64(worst), ""), {Name: "committed", Value: float64(committed)}}
	return r
}
