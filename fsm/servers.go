package fsm

import (
	"bytes"
	"cmp"
	"strings"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Several rules make a job wait because some worker could run it. The session of a dead worker lasts
// for three leases, so these rules count only the workers that are responsive.

// server is a live worker that does not drain, under one queue of its lanes.
type server struct {
	coverKey
	worker *session // nil: before all workers of the key
}

// serverLess puts the most likely workers of a key first: those with resources, then the newest.
func serverLess(a, b server) bool {
	if order := cmp.Or(strings.Compare(a.queue, b.queue), strings.Compare(a.user, b.user), bytes.Compare(a.scope[:], b.scope[:])); order != 0 {
		return order < 0
	}
	if a.worker == nil || b.worker == nil {
		return b.worker != nil
	}
	return cmp.Or(cmp.Compare(len(b.worker.resources), len(a.worker.resources)), cmp.Compare(b.worker.id, a.worker.id)) < 0
}

// silentMs returns how long ago the log last heard from a live worker.
func (f *facts) silentMs(session uint64) int64 {
	if p, ok := f.pulses.Get(session); ok {
		return f.lease - p.heard
	}
	return f.lease
}

// isUnresponsive reports whether a live worker has missed its heartbeat. Time changes the result only
// at multiples of reviewMillis, when the leader looks at the lanes that depend on it.
func (f *facts) isUnresponsive(session uint64) bool {
	return f.rules >= formatBounds && f.silentMs(session)-f.lease%reviewMillis > f.sessionHeartbeat()+graceMs
}

// sessionHeartbeat is the interval at which workers are told to send heartbeats, even when idle.
func (f *facts) sessionHeartbeat() int64 {
	l := f.settings.GetLimits()
	return min(l.GetHeartbeatMs(), l.GetLeaseMs()/heartbeatsInLease)
}

// anyCouldRun reports whether a live worker could run a job once it is idle, and passes a test.
// scopes are those of the workers that the job is for, in any order.
func anyCouldRun(servers *btree.BTreeG[server], scopes []*scheduler.Scope, j *logv1.Job, test func(*session) bool) (found bool) {
	uses := usesOf(j)
	search := func(key coverKey) bool {
		looks := 0
		servers.Ascend(server{coverKey: key}, func(s server) bool {
			if looks++; s.coverKey != key || looks > maxServerLooks {
				return false
			}
			found = s.worker.couldRun(j.Queue, j.User, j.Kind, &uses) && test(s.worker)
			return !found
		})
		return found
	}
	for _, scope := range scopes {
		for _, line := range [...]string{j.Queue, scheduler.Any} {
			if search(coverKey{line, "", scope.ID()}) || j.User != "" && search(coverKey{line, j.User, scope.ID()}) {
				return true
			}
		}
	}
	return false
}
