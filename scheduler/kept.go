package scheduler

import (
	"cmp"
	"slices"
)

// A user has one turn in a line, but lanes differ in what they can start. If every claim spent that
// turn for all of the user's jobs, a fast pool would keep the user last in line for a slow one. So a
// job that the claiming lane cannot start keeps the turn. Only the first job of a group counts, which
// lets each part index its kept turns in a heap.

// Kept says that a job has kept an earlier turn of its user. It has no effect unless the job waits
// with this place, so nothing needs to be deleted when the job ends.
type Kept struct {
	Job   JobID
	Place Place
	Turn  Fence
}

// keptBy returns the turn that a job has in a list.
func keptBy(list []Kept, job *standing) (Fence, bool) {
	for _, k := range list {
		if k.Job == job.id && k.Place == job.place {
			return k.Turn, true
		}
	}
	return 0, false
}

// SetKept replaces the turns that a user's jobs have kept in a line. The list must not be changed
// afterwards.
func (b *Board) SetKept(line, user string, list []Kept) {
	if len(list) == 0 {
		delete(b.kept, lineUser{line, user})
	} else {
		b.kept[lineUser{line, user}] = list
	}
	b.eachGroup(line, user, true, func(on *Board, number uint32, g *group) {
		p := on.part(g)
		p.indexKept(number, !g.isClosed())
		p.settle()
	})
}

// KeptTurn returns the turn that a job has kept in a line.
func (b *Board) KeptTurn(line string, j *Job) (Fence, bool) {
	return keptBy(b.kept[lineUser{line, j.User}], &standing{id: j.ID, place: j.Place})
}

// eachGroup visits a user's groups in a line, on the board and in its views. Idle views differ
// between nodes, so no result may depend on them.
func (b *Board) eachGroup(line, name string, withIdle bool, visit func(on *Board, number uint32, g *group)) {
	for _, v := range b.views {
		if withIdle || v.workers > 0 {
			v.board.eachGroup(line, name, withIdle, visit)
		}
	}
	if user, known := b.users[name]; known {
		b.groupsIn(line, user, func(number uint32, g *group) { visit(b, number, g) })
	}
}

// groupsIn visits a user's groups in a line.
func (b *Board) groupsIn(line string, user uint32, visit func(number uint32, g *group)) {
	u := b.roll.users.get(user)
	if line == Any || !u.many {
		for number := u.groups; number != none; {
			g := b.group(number)
			if line == Any || b.part(g).queue.name == line {
				visit(number, g)
			}
			number = g.next
		}
	} else if q := b.queues[line]; q != nil {
		for _, p := range q.parts {
			if number := b.find(p, user); number != none {
				visit(number, b.group(number))
			}
		}
	}
}

// KeptAfter returns the turns that a user's jobs have kept, once a claim of the offer has spent the
// user's turn in a line on a job. Call it before that job is removed and the turn changes.
//
// The jobs that the claim could have started lose their kept turns, so a user gets one start in each
// round of a lane. A claim that ends a kept turn adds none: otherwise two lanes could pass one back
// and forth, while an older job that both can start waits forever.
func (b *Board) KeptAfter(offer *Offer, line, user string, job *Job) (list []Kept) {
	if user == job.User && b.isOnlyHead(job) {
		return nil
	}
	before, s := b.kept[lineUser{line, user}], search{board: b, offer: *offer}
	if offer.Scope != nil {
		s.board = b.viewOf(offer.Scope).board
	}
	_, endsKept := keptBy(before, &standing{id: job.ID, place: job.Place})
	var heads []standing // that keep the turn
	b.eachGroup(line, user, false, func(_ *Board, _ uint32, of *group) {
		switch head, g := &of.best, s.couldStart(of.best.id); {
		case head.id == job.ID, g != nil && g.best.id != head.id: // it starts, or is not first for this lane
		case g == nil, user != job.User && s.board.part(g).queue.name != job.Queue: // it cannot start, or another user got the turn
			heads = append(heads, *head)
		case !endsKept:
			_, endsKept = keptBy(before, head)
		}
	})
	slices.SortFunc(heads, func(a, b standing) int { return cmp.Or(cmp.Compare(a.place, b.place), cmp.Compare(a.id, b.id)) })
	heads = slices.CompactFunc(heads, func(a, b standing) bool { return a.id == b.id })
	for i := 0; i < len(heads) && len(list) < maxKeptTurns; i++ {
		turn, kept := keptBy(before, &heads[i])
		if !kept && endsKept {
			continue
		}
		if !kept {
			turn = b.turns.Turn(line, user)
		}
		list = append(list, Kept{Job: heads[i].id, Place: heads[i].place, Turn: turn})
	}
	return list
}

// isOnlyHead reports cheaply that a job is the first of its user's only group, in every view.
func (b *Board) isOnlyHead(job *Job) bool {
	g := b.group(b.inLines(job.ID).group)
	if g.best.id != job.ID || g.next != none || g.previous != none {
		return false
	}
	for _, v := range b.views {
		if !v.board.Has(job.ID) {
			if _, known := v.board.users[job.User]; known {
				return false
			}
		}
	}
	return true
}

// couldStart returns the group of a job if the offer could take that job now, and else nil.
func (s *search) couldStart(id JobID) *group {
	e := s.board.inLines(id)
	if e == nil || slices.Contains(s.offer.Excluded, id) {
		return nil
	}
	g := s.board.group(e.group)
	p := s.board.part(g)
	if g.isClosed() || p.queue.closed || !s.takes(p.line) {
		return nil
	}
	if f := s.offer.Filter; f != nil {
		if skips := f.Skips(p.queue.name, s.board.roll.users.get(g.user).name, &p.uses); skips != nil && skips(id) {
			return nil
		}
	}
	return g
}

// inTurn returns the job of the user whose kept turn is the oldest, if that is older than the last
// turn of the user who is next. Otherwise it returns next. q is nil for the line "*".
func (s *search) inTurn(q *queue, next *standing) *standing {
	b := s.board
	if len(b.kept) == 0 || s.offer.IgnoresKept || s.offer.OnlyUser || s.offer.Only != nil && s.offer.Only.Limit != "" {
		return next
	}
	line, mode, last := Any, b.roll.mode, b.group(next.group).star
	if q != nil {
		line, mode, last = q.name, q.mode, b.group(next.group).own
	}
	oldest, found := s.oldestKept(q)
	if !found || mode == FIFO || oldest.turn >= last {
		return next
	}
	user := b.group(oldest.number).user
	list := b.kept[lineUser{line, b.roll.users.get(user).name}]
	var first, firstKept *standing
	b.groupsIn(line, user, func(number uint32, _ *group) {
		best := s.bestOf(number)
		if best == nil {
			return
		}
		if first == nil || best.ahead(first) {
			first = best
		}
		if _, kept := keptBy(list, best); kept && (firstKept == nil || best.ahead(firstKept)) {
			firstKept = best
		}
	})
	if first.priority > firstKept.priority {
		return first
	}
	return firstKept
}

// oldestKept returns the group with the oldest kept turn whose first job the offer can take. It leaves
// out the queues of a filter, in which that could take a step for each user.
func (s *search) oldestKept(q *queue) (oldest waitingGroup, found bool) {
	b := s.board
	consider := func(p *part, kind heapKind) {
		if len(p.kept[kind].items) == 0 || p.queue.closed || s.isFiltered(p) || !s.takes(p.line) {
			return
		}
		item, ok := p.kept[kind].bestExcept(0, func(item waitingGroup) bool { return s.isExcluded(b.group(item.number).best.id) })
		if ok && (!found || p.kept[kind].order.before(item, oldest)) {
			oldest, found = item, true
		}
	}
	if q != nil {
		for _, p := range q.parts {
			consider(p, ownHeap)
		}
		return oldest, found
	}
	for _, line := range b.star {
		if p, ok := line.kept.bestExcept(0, s.isTouchedPart); ok {
			consider(p, starHeap)
		}
	}
	for _, p := range s.touchedParts {
		consider(p, starHeap)
	}
	return oldest, found
}
