package fsm

import (
	"cmp"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// LimitUsage is the use of one cluster-wide bound.
type LimitUsage struct {
	// Limit is the name of the setting, or worker_scopes or job_shapes.
	Limit string
	// Reserve is the last part of Most, which only small holders can use.
	Used, Most, Reserve int64
	// Users and Keys are the largest holders, largest first. Among the keys, the empty name stands
	// for the client sessions that no key opened.
	Users, Keys []Holder
}

// Holder is a user or an API key, and its part of a bound.
type Holder struct {
	Name string
	Held int64
}

func (m *machine) Limits() []LimitUsage {
	s := m.settings
	list := []LimitUsage{
		{Limit: limitJobs, Used: int64(m.jobs.Len()), Most: s.GetMaxJobs()},
		{Limit: limitBytes, Used: m.bytes, Most: s.GetMaxStateBytes()},
		{Limit: limitIdempotencyKeys, Used: m.idempotencyKeys(), Most: s.GetMaxIdempotencyKeys()},
		{Limit: limitQueues, Used: m.queuesThere(), Most: s.GetMaxQueues()},
		{Limit: limitSchedules, Used: int64(m.schedules.Len()), Most: m.maxSchedules()},
		{Limit: limitSessions, Used: int64(m.sessions.Len()), Most: s.GetMaxSessions()},
		{Limit: limitUsers, Used: int64(m.users.Len()), Most: s.GetMaxUsers()},
		{Limit: limitScopes, Used: int64(m.board.Scopes()), Most: mostScopes},
		{Limit: limitShapes, Used: m.ledger.allShapes, Most: maxShapes},
		{Limit: limitKeys, Used: m.trackedKeys(), Most: MaxLimitKeys},
	}
	for i := range list {
		list[i].Reserve = m.reserveOf(list[i].Most)
	}
	return list
}

func (i *insight) Usage(top int) []LimitUsage {
	l := newLedger()
	l.countRest(&i.facts)
	for _, final := range []bool{false, true} {
		i.jobs.Scan(final, false, func(_ uint64, rec *jobRec) bool {
			j, bytes := rec.Job, enqueuedBytes(rec)
			if i.isSettled(j) {
				l.countFinished(rec, 1)
				return i.spend(1)
			}
			l.countUnfinished(j, bytes, 1)
			l.users.add(j.User, &holding{heldJobs: 1, heldJobBytes: bytes}, 1)
			return i.spend(1)
		})
	}
	return i.withHolders(slices.Clone(i.limits), l, top)
}

func (m *machine) Usage(top int) []LimitUsage {
	l := &ledger{users: make(holdings, len(m.userLive)), keys: m.ledger.keys}
	for name, h := range m.ledger.users { // sums, so the order does not show
		l.users.add(name, h, 1)
	}
	for name, u := range m.userLive { // sums, so the order does not show
		l.users.add(name, &holding{heldJobs: u.busy, heldJobBytes: u.bytes}, 1)
	}
	return m.withHolders(m.Limits(), l, top)
}

func (f *facts) withHolders(list []LimitUsage, l *ledger, top int) []LimitUsage {
	for at := range list {
		u := &list[at]
		for name, h := range l.users { // ranked, so the order does not show
			u.Users = rank(u.Users, Holder{name, h.of(u.Limit)}, top)
		}
		for name, h := range l.keys {
			u.Keys = rank(u.Keys, Holder{name, h.of(u.Limit)}, top)
		}
		if u.Limit == limitScopes {
			u.Keys = f.scopeHolders(top)
		}
	}
	return list
}

// isSettled reports whether a job is final and has no live claim.
func (f *facts) isSettled(j *logv1.Job) bool {
	if j.State != cancelled {
		return isFinal(j.State)
	}
	_, claimed := f.claims.Get(j.Fence)
	return !claimed
}

func (f *facts) scopeHolders(top int) (list []Holder) {
	scopes := map[string]map[scheduler.ScopeID]bool{}
	f.sessions.Scan(func(_ uint64, s *session) bool {
		if s.scope != nil && isKey(s.by) {
			if scopes[s.by] == nil {
				scopes[s.by] = map[scheduler.ScopeID]bool{}
			}
			scopes[s.by][s.scope.ID()] = true
		}
		return true
	})
	for name, own := range scopes { // ranked, so the order does not show
		list = rank(list, Holder{name, int64(len(own))}, top)
	}
	return list
}

// rank adds a holder to the largest ones.
func rank(list []Holder, h Holder, top int) []Holder {
	if h.Held == 0 {
		return list
	}
	at, _ := slices.BinarySearchFunc(list, h, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(b.Held, a.Held), strings.Compare(a.Name, b.Name))
	})
	if at >= top {
		return list
	}
	list = slices.Insert(list, at, h)
	return list[:min(len(list), top)]
}
