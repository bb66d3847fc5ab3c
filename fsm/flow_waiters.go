package fsm

import (
	"cmp"
	"strings"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file indexes the claims that wait for a permit. It is derived from their meters and the accounts.

type waiter struct {
	*scheduler.Job
	gate    gateID
	fence   uint64 // 0: a pivot, which is before the waiters of its queue or user
	account int64  // of its user, in stepWaiters.firsts
}

func (w *waiter) line() scheduler.Line { return scheduler.Line{Name: w.Queue, Limit: w.gate.Limit} }

// waitingUser identifies the waiters of one user.
type waitingUser struct {
	gate        gateID
	queue, user string
}

func (u waitingUser) pivot() waiter {
	return waiter{Job: &scheduler.Job{Queue: u.queue, User: u.user}, gate: u.gate}
}

// stepWaiters are ordered by gate and queue first, and by their place in line last.
type stepWaiters struct {
	inLine  *btree.BTreeG[waiter]
	byUser  *btree.BTreeG[waiter]
	firsts  *btree.BTreeG[waiter] // one for each user, by account
	firstOf map[waitingUser]waiter
}

func newStepWaiters() stepWaiters {
	ordered := func(then func(a, b waiter) int) *btree.BTreeG[waiter] {
		return newTree(func(a, b waiter) bool {
			if order := cmp.Or(compareGates(a.gate, b.gate), strings.Compare(a.Queue, b.Queue), then(a, b)); order != 0 {
				return order < 0
			}
			if a.fence == 0 || b.fence == 0 || a.fence == b.fence {
				return a.fence < b.fence
			}
			return a.Ahead(b.Job)
		})
	}
	return stepWaiters{
		inLine:  ordered(func(_, _ waiter) int { return 0 }),
		byUser:  ordered(func(a, b waiter) int { return strings.Compare(a.User, b.User) }),
		firsts:  ordered(func(a, b waiter) int { return cmp.Compare(a.account, b.account) }),
		firstOf: map[waitingUser]waiter{},
	}
}

// seek returns the first waiter of a gate from a pivot on.
func seek(tree *btree.BTreeG[waiter], from waitingUser) (first waiter, found bool) {
	tree.Ascend(from.pivot(), func(w waiter) bool {
		first, found = w, w.gate == from.gate
		return false
	})
	return first, found
}

// waitingFences returns the claims that wait at a gate.
func (m *machine) waitingFences(id gateID) (fences []uint64) {
	m.waiters.inLine.Ascend(waitingUser{gate: id}.pivot(), func(w waiter) bool {
		if w.gate == id {
			fences = append(fences, w.fence)
		}
		return w.gate == id
	})
	return fences
}

func waiterOf(j *logv1.Job, number uint32) waiter {
	_, id := gateAt(j, number)
	job := boardJob(j)
	return waiter{Job: &job, gate: id, fence: j.Fence}
}

// countWaiter adds (1) or removes (-1) the claim of a job at the gate with this number, unless that is 0.
func (m *machine) countWaiter(j *logv1.Job, number uint32, by int64) {
	if number == 0 {
		return
	}
	w := waiterOf(j, number)
	for _, tree := range [...]*btree.BTreeG[waiter]{m.waiters.inLine, m.waiters.byUser} {
		if by > 0 {
			tree.Set(w)
		} else {
			tree.Delete(w)
		}
	}
	m.gateLive[w.gate].waiters += by
	m.rankWaiters(waitingUser{w.gate, w.Queue, w.User})
}

// rankWaiters updates a user's entry in firsts.
func (m *machine) rankWaiters(u waitingUser) {
	x := &m.waiters
	if old, known := x.firstOf[u]; known {
		x.firsts.Delete(old)
		delete(x.firstOf, u)
	}
	if w, found := seek(x.byUser, u); found && w.Queue == u.queue && w.User == u.user {
		w.account = turnsOf{m}.Account(w.line(), u.user)
		x.firsts.Set(w)
		x.firstOf[u] = w
	}
}

// charged tells the indexes that a user's account has changed.
func (m *machine) charged(line scheduler.Line, user string, account int64) {
	if m.board.Charged(line, user, account); line.Limit != "" && len(m.waiters.firstOf) > 0 {
		m.rankWaiters(waitingUser{wholeGate(line.Limit), line.Name, user})
	}
}

// firstWaiter is for a gate that has one.
func (m *machine) firstWaiter(g *gate) waiter {
	w, found := seek(m.waiters.inLine, waitingUser{gate: g.gateID, queue: g.steps.queue + "\x00"})
	if !found {
		w, _ = seek(m.waiters.inLine, waitingUser{gate: g.gateID})
	}
	if m.modeOf(w.Queue) != logv1.Mode_MODE_FIFO {
		w, _ = seek(m.waiters.firsts, waitingUser{gate: g.gateID, queue: w.Queue})
	}
	return w
}
