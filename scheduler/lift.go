package scheduler

import "slices"

// Lift names the limits that open when one claim of a user in a queue ends.
type Lift struct {
	Queue, User string
	// OpensQueue, OpensUser and OpensUserIn say which of OpenQueue, OpenUser and OpenUserIn follow.
	OpensQueue, OpensUser, OpensUserIn bool
}

// QueuesOf lists, sorted, the queues in which a lift can let a job start.
func (b *Board) QueuesOf(lift Lift) (names []string) {
	if (lift.OpensQueue || lift.OpensUserIn) && b.WaitingIn(lift.Queue) > 0 {
		names = append(names, lift.Queue)
	}
	if user, known := b.users[lift.User]; known && lift.OpensUser {
		for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
			names = append(names, b.part(b.group(number)).queue.name)
		}
		slices.Sort(names)
	}
	return slices.Compact(names)
}

// FindsAfter reports whether the offer would find a job that the lift opens. It changes nothing.
func (b *Board) FindsAfter(offer Offer, lift Lift) bool {
	if offer.Scope != nil {
		b = b.viewOf(offer.Scope).board
	}
	s := search{board: b, offer: offer}
	s.prepare()
	q := b.queues[lift.Queue]
	if q != nil && lift.OpensQueue {
		if s.opened = q; offer.names(q.name) && s.inQueue(q) != nil {
			return true
		}
	}
	user, known := b.users[lift.User]
	if !known || !lift.OpensUser && !lift.OpensUserIn || !offer.serves(lift.User) {
		return false
	}
	for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
		g := b.group(number)
		p := b.part(g)
		opens := g.isClosed() && (!g.closed || lift.OpensUser) && (!g.closedIn || lift.OpensUserIn && p.queue == q)
		if opens && offer.names(p.queue.name) && s.bestIn(number, g) != nil {
			return true
		}
	}
	return false
}
