package scheduler

import "slices"

// Lift names the limits that open when one claim of a user in a queue ends.
type Lift struct {
	Queue, User string
	// OpensQueue, OpensUser and OpensUserIn say which of OpenQueue, OpenUser and OpenUserIn follow.
	OpensQueue, OpensUser, OpensUserIn bool
	// Gates of limits that open too: at most one whole limit, one for User, and one for a key of User.
	Gates []Gate
}

// QueuesOf lists, sorted, the queues in which a lift can let a job start, except through a whole limit.
func (b *Board) QueuesOf(lift Lift) (names []string) {
	if (lift.OpensQueue || lift.OpensUserIn) && b.WaitingIn(lift.Queue) > 0 {
		names = append(names, lift.Queue)
	}
	for _, k := range b.backlogsOf(&lift) {
		names = append(names, k.job.Queue)
	}
	if user, known := b.users[lift.User]; known && (lift.OpensUser || len(lift.Gates) > 0) {
		for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
			if p := b.part(b.group(number)); lift.OpensUser || lift.opensLimitOf(p.uses.Flow) {
				names = append(names, p.queue.name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// opensLimitOf reports whether the lift opens the limit per user of a shape.
func (l *Lift) opensLimitOf(f *Flow) bool {
	return f != nil && slices.Contains(l.Gates, Gate{Limit: f.Limits[PerUser], User: l.User})
}

// backlogsOf lists the backlogs of the key that a lift opens.
func (b *Board) backlogsOf(lift *Lift) (list []*keyed) {
	for _, gate := range lift.Gates {
		if of := b.keys[gate]; of != nil {
			for _, number := range of.backlogs {
				list = append(list, b.roll.keyed.get(number))
			}
		}
	}
	return list
}

// FindsAfter reports whether the offer would find a job that the lift opens. For the jobs of a key it
// does not look at what else may be closed. It changes nothing.
func (b *Board) FindsAfter(offer Offer, lift Lift) bool {
	for _, k := range b.backlogsOf(&lift) {
		if offer.TakesJob(k.job) && !slices.Contains(offer.Excluded, k.first.id) {
			return true
		}
	}
	if offer.Scope != nil {
		b = b.viewOf(offer.Scope).board
	}
	s := search{board: b, offer: offer}
	s.prepare()
	q, shared := b.queues[lift.Queue], ""
	if at := slices.IndexFunc(lift.Gates, func(g Gate) bool { return g.Whole }); at >= 0 {
		shared = lift.Gates[at].Limit
		s.lifted = b.limits[shared]
	}
	if q != nil && lift.OpensQueue {
		if s.opened = q; offer.names(q.name) && s.inQueue(q) != nil {
			return true
		}
	}
	if shared != "" && s.findsUnder(shared) {
		return true
	}
	user, known := b.users[lift.User]
	if !known || !lift.OpensUser && !lift.OpensUserIn && len(lift.Gates) == 0 || !offer.serves(lift.User) {
		return false
	}
	for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
		g := b.group(number)
		p := b.part(g)
		opens := g.isClosed() && (!g.closed || lift.OpensUser) && (!g.closedIn || lift.OpensUserIn && p.queue == q) &&
			(!g.limited || lift.opensLimitOf(p.uses.Flow))
		if opens && offer.names(p.queue.name) && s.bestIn(number, g) != nil {
			return true
		}
	}
	return false
}

// findsUnder reports whether a line of the offer has a job with this limit per cluster.
func (s *search) findsUnder(limit string) bool {
	s.offer.Only = &Narrowing{Limit: limit}
	defer func() { s.offer.Only = nil }()
	return slices.ContainsFunc(s.offer.Chain, func(line string) bool {
		if line == Any {
			return s.inStar() != nil
		}
		q := s.board.queues[line]
		return q != nil && !q.closed && s.inQueue(q) != nil
	})
}
