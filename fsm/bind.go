package fsm

import (
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// bind says what a new worker of a key gets: what it asks for, and of that only jobs of the key's queues, users and kinds. A worker that could never
// get a job is refused, and so is one more scope than the board keeps: a worker that is bound never gets more.
func (m *machine) bind(k *logv1.ApiKey, r *logv1.Register) (user string, scope *scheduler.Scope, refusal *logv1.Refusal) {
	user, users, refusal := bindUser(k, r.GetUser())
	if refusal != nil {
		return "", nil, refusal
	}
	queues, refusal := bindQueues(k, r.GetLanes())
	if refusal != nil {
		return "", nil, refusal
	}
	if len(users)+len(queues)+len(k.GetKinds())+len(k.GetPrefix()) == 0 {
		return user, m.handled(r.GetKinds()), nil
	}
	kinds := r.GetKinds()
	if len(kinds) == 0 {
		kinds = k.GetKinds()
	} else if len(k.GetKinds()) > 0 {
		kinds = slices.DeleteFunc(slices.Clone(kinds), func(kind string) bool { return !contains(k.GetKinds(), kind) })
		if len(kinds) == 0 {
			return "", nil, outside(k, "kind", someOf(r.GetKinds()), someOf(k.GetKinds()))
		}
	}
	scope = scheduler.NewPrefixScope(k.GetPrefix(), kinds, queues, users)
	if !m.board.HasWorker(scope) {
		refusal = m.roomForScope()
	}
	return user, scope, refusal
}

// bindUser gives the one user whom a worker serves, or several; neither: every one.
func bindUser(k *logv1.ApiKey, asked string) (one string, several []string, refusal *logv1.Refusal) {
	switch {
	case asked != "" && !ownsUser(k, asked):
		return "", nil, outside(k, "user", asked, usersOf(k))
	case asked != "" || k.GetAllUsers():
		return asked, nil, nil
	case len(k.GetUsers()) == 0:
		return "", nil, outside(k, "user", "every one", "none")
	case len(k.GetUsers()) == 1 && k.GetUsers()[0] != "":
		return k.GetUsers()[0], nil, nil
	}
	return "", k.GetUsers(), nil
}

// bindQueues gives the queues to which lanes must be held; none: they name no other anyway.
func bindQueues(k *logv1.ApiKey, lanes []*logv1.Lane) ([]string, *logv1.Refusal) {
	if len(k.GetQueues()) == 0 && k.GetPrefix() == "" {
		return nil, nil
	}
	inside := true
	for _, lane := range lanes {
		any := false
		for _, name := range lane.GetChain() {
			mine := name != scheduler.Any && ownsQueue(k, name) || contains(k.GetQueues(), name)
			inside = inside && mine
			any = any || mine || name == scheduler.Any
		}
		if !any {
			return nil, outside(k, "queue", strings.Join(lane.GetChain(), ">"), queuesOf(k))
		}
	}
	if inside {
		return nil, nil
	}
	return k.GetQueues(), nil
}

// mayTakeName: a worker of a key ends none of somebody else by taking its name. One that nobody's key opened is anybody's.
func mayTakeName(k *logv1.ApiKey, old *session) *logv1.Refusal {
	if k != nil && old != nil && old.by != "" && old.by != k.GetName() {
		return notYours(k, "worker")
	}
	return nil
}

// roomForSlots: all live workers of a key have at most so many slots together. old is the worker that the new one replaces, or nil.
func (m *machine) roomForSlots(k *logv1.ApiKey, lanes []*logv1.Lane, old *session) *logv1.Refusal {
	if k.GetMaxSlots() == 0 {
		return nil
	}
	n := slotsOf(lanes)
	if live := m.apiKeyLive[k.GetName()]; live != nil {
		n += live.slots
	}
	if old != nil && old.by == k.GetName() {
		n -= slotsOf(old.lanes)
	}
	if n <= k.GetMaxSlots() {
		return nil
	}
	refusal := outside(k, "slots", decimal(n), "at most "+decimal(k.GetMaxSlots())+" of all its workers together")
	if slotsOf(lanes) <= k.GetMaxSlots() {
		m.addExpiry(refusal, k, true)
	}
	return refusal
}

// addExpiry tells a refused worker when the first session of its key expires, or the first of its workers. That is most often the
// worker's own previous process, so it can wait.
func (m *machine) addExpiry(refusal *logv1.Refusal, k *logv1.ApiKey, workers bool) {
	if m.rules < 8 {
		return
	}
	first := far
	for _, id := range m.apiKeyLive[k.GetName()].sessions {
		if live := m.live[id]; !workers || len(live.lanes) > 0 {
			first = min(first, live.end)
		}
	}
	refusal.Params = append(refusal.Params, &logv1.Param{Key: "expires_in_ms", Value: decimal(max(first-m.lease, 0))})
}

// narrows tells whether workers may have more under the old definition than under the new one.
func narrows(old, next *logv1.ApiKey) bool {
	switch {
	case !hasRole(next, logv1.Role_ROLE_WORKER):
		return true
	case hasRole(next, logv1.Role_ROLE_OPERATOR):
		return false
	case hasRole(old, logv1.Role_ROLE_OPERATOR), !strings.HasPrefix(old.GetPrefix(), next.GetPrefix()):
		return true
	case !next.GetAllUsers() && (old.GetAllUsers() || !isPart(old.GetUsers(), next.GetUsers())):
		return true
	case next.GetMaxSlots() > 0 && (old.GetMaxSlots() == 0 || old.GetMaxSlots() > next.GetMaxSlots()):
		return true
	}
	fewer := func(old, next []string) bool { return len(next) > 0 && (len(old) == 0 || !isPart(old, next)) }
	return fewer(old.GetQueues(), next.GetQueues()) || fewer(old.GetKinds(), next.GetKinds())
}

// isPart: every name of a list is in the other one, which is sorted.
func isPart(list, all []string) bool {
	return !slices.ContainsFunc(list, func(name string) bool { return !contains(all, name) })
}
