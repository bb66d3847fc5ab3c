package rpc

import (
	"context"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// A list covers one team if the caller's key has a prefix, or if the request asks for one.

// prefix checks the prefix of a request. It need not be a valid name: it then selects nothing.
func (f *fields) prefix(field, value string) { f.text(field, value, fsm.MaxTextBytes) }

// selectedPrefix returns the longer of the caller's prefix and the requested one. It refuses a
// request for names that the caller cannot see.
func selectedPrefix(ctx context.Context, asked string) (string, error) {
	c := access.From(ctx)
	switch {
	case strings.HasPrefix(c.Prefix(), asked):
		return c.Prefix(), nil
	case c.SeesName(asked):
		return asked, nil
	}
	return "", rpcerr.New(rpcerr.OutsideKey, "key", c.Name, "field", "prefix", "value", strconv.Quote(rpcerr.Shorten(asked)),
		"want", "names that start with "+c.Prefix(), "prefix", c.Prefix())
}

// nameSearch returns a test for names that contain a text, ignoring case.
func nameSearch(text string) func(name string) bool {
	text = strings.ToLower(text)
	return func(name string) bool { return text == "" || strings.Contains(strings.ToLower(name), text) }
}

// sumOfLoads adds up the job counts of queues.
func sumOfLoads(loads []fsm.QueueLoad) *v1.QueueCounts {
	sum := &v1.QueueCounts{}
	for i := range loads {
		jobs := &loads[i].Jobs
		sum.Scheduled += jobs[logv1.State_STATE_SCHEDULED]
		sum.Pending += jobs[logv1.State_STATE_PENDING]
		sum.Running += jobs[logv1.State_STATE_RUNNING]
		sum.Succeeded += jobs[logv1.State_STATE_SUCCEEDED]
		sum.Failed += jobs[logv1.State_STATE_FAILED]
		sum.TimedOut += jobs[logv1.State_STATE_TIMED_OUT]
		sum.Cancelled += jobs[logv1.State_STATE_CANCELLED]
		sum.Retrying += loads[i].Retrying
		sum.FailedRetried += loads[i].Retried[0]
		sum.TimedOutRetried += loads[i].Retried[1]
	}
	return sum
}

// workerSelection is the workers that a list covers.
type workerSelection struct {
	caller         *access.Caller
	prefix, search string
}

// workers is Machine.Workers for the selection. Under a prefix it has the team's own workers, and
// the shared workers that can run the team's jobs.
func (s workerSelection) workers(m *fsm.Machine, after fsm.SessionID, limit int) []fsm.WorkerView {
	if s.prefix == "" && s.search == "" {
		return m.Workers(after, limit)
	}
	matches := nameSearch(s.search)
	return filtered(m.Workers(after, math.MaxInt), limit, func(w fsm.WorkerView) bool {
		// A search must not reveal a name that the response would hide.
		if s.search != "" && (!s.caller.SeesName(w.Name) || !s.caller.SeesWorker(w.By, w.Prefix) || !matches(w.Name)) {
			return false
		}
		return strings.HasPrefix(w.Name, s.prefix) ||
			access.WorkerServes(&w, s.prefix) && slices.ContainsFunc(w.Lanes, func(l fsm.LaneView) bool { return s.hasLane(w.Name, l.Lane.GetChain()) })
	})
}

// hasLane omits the lanes that a shared worker keeps for other teams.
func (s workerSelection) hasLane(worker string, chain []string) bool {
	return strings.HasPrefix(worker, s.prefix) || access.LaneServes(chain, s.prefix)
}

// alertWithin reports whether an alert is about a name with a prefix, or about the whole cluster.
// The most specific of its subjects decides.
func alertWithin(a *v1.Alert, prefix string, key func(name string) *logv1.ApiKey) bool {
	if name := a.GetKey(); name != "" {
		return strings.HasPrefix(name, prefix) || strings.HasPrefix(key(name).GetPrefix(), prefix)
	}
	for _, name := range []string{a.GetQueue(), a.GetSchedule(), a.GetUser(), a.GetWorker()} {
		if name != "" {
			return strings.HasPrefix(name, prefix)
		}
	}
	return true
}
