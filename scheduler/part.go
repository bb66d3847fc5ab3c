package scheduler

import "slices"

// user is kept while it has waiting jobs or is closed.
type user struct {
	name   string
	groups uint32 // its first group; none: it has none
	closed bool
	many   bool // all its groups are in Board.many
}

// group is the jobs of one user that stand in one part, and what binds them. It lives as long as it
// holds a job. It is without pointers: there may be as many groups as jobs.
type group struct {
	best           standing // its first job
	jobs           backlog
	own, star      Fence  // turns of the user in the line of the queue and in "*"
	part, user     uint32 // their numbers
	next, previous uint32 // group of the same user, or none

	closed, closedIn bool // the user is closed everywhere, in this queue
	limited          bool // the part's limit per user is closed for the user, or a hold stops the group
}

func (g *group) isClosed() bool { return g.closed || g.closedIn || g.limited }

// spots are the positions of a group in the heaps of its part.
type spots struct {
	own  int32 // in part.own, or in part.away
	star int32 // in part.star
}

// part is the waiting jobs of one queue that have the same shape. An offer
// either fits all of them or none.
//
// Invariant: each group of it stands in exactly one of: own and star (open), away (closed).
type part struct {
	board  *Board
	queue  *queue
	number uint32
	size   Size
	uses   Shape
	shape  *Shape // of its jobs: &uses, or nil if size says it all
	line   *starLine
	own    userHeap              // open groups, as the queue's line serves their users
	star   userHeap              // open groups, as the line "*" serves their users
	scarce userHeap              // open groups by their accounts under the limit per cluster, if it has one
	away   heap[uint32, byFront] // closed groups, by their best job
	kept   [2]keptHeap           // by heapKind
	keptAt int32                 // in line.kept, or gone
	starAt int32                 // in line; gone: closed queue or no open user
	jobs   int                   // in its groups
}

// starLine is the parts of one shape as the line "*" serves them.
type starLine struct {
	partHeap
	kept   heap[*part, byKeptTop] // the parts of open queues with kept turns
	uses   Shape
	parts  int       // that refer to it, also those that are not in the heap
	limits [3]*limit // as in uses.Flow
}

type partHeap = heap[*part, byStarTop]

// userHeap is the groups of a part in the order in which a line serves their users.
type userHeap = heap[waitingGroup, byTurn]

// waitingGroup is a group in a line, with what decides most comparisons in round robin: the groups
// themselves lie far from each other.
type waitingGroup struct {
	turn   Fence // of its user in the line
	place  Place // of its best job
	number uint32
}

type byTurn struct {
	board *Board
	mode  *Mode // of the line
	kind  heapKind
}

func (o byTurn) before(a, b waitingGroup) bool {
	if *o.mode == RoundRobin {
		if a.turn != b.turn {
			return a.turn < b.turn
		}
		if a.place != b.place {
			return a.place < b.place
		}
	}
	return o.candidate(a).before(o.candidate(b), *o.mode)
}

// candidate returns a group of the line with its first job.
func (o byTurn) candidate(item waitingGroup) candidate {
	g := o.board.group(item.number)
	c := candidate{user: g.user, turn: item.turn, best: &g.best}
	if *o.mode == Share {
		c.account = o.board.ranks[item.number].accounts[o.kind]
	}
	return c
}

func (o byTurn) placed(item waitingGroup, at int32) {
	switch o.kind {
	case ownHeap:
		o.board.spots[item.number].own = at
	case starHeap:
		o.board.spots[item.number].star = at
	case limitHeap:
		o.board.ranks[item.number].at = at
	}
}

// item returns a group as it stands in the line now.
func (o byTurn) item(number uint32) waitingGroup {
	g := o.board.group(number)
	var turn Fence // a limit has no turns
	switch o.kind {
	case ownHeap:
		turn = g.own
	case starHeap:
		turn = g.star
	}
	return waitingGroup{turn: turn, place: g.best.place, number: number}
}

// refresh restores the order after the turn or the best job of the group at a position changed.
func refresh(line *userHeap, at int32) {
	line.items[at] = line.order.item(line.items[at].number)
	line.fix(at)
}

type byFront struct{ board *Board }

func (o byFront) before(a, b uint32) bool        { return o.board.group(a).best.ahead(&o.board.group(b).best) }
func (o byFront) placed(number uint32, at int32) { o.board.spots[number].own = at }

type byStarTop struct{}

func (byStarTop) before(a, b *part) bool {
	return a.star.order.before(a.star.items[0], b.star.items[0])
}
func (byStarTop) placed(item *part, at int32) { item.starAt = at }

// partOf returns the part of a queue for a job, made if it is new.
func (b *Board) partOf(q *queue, job *Job) *part {
	if len(q.parts) > 0 && job.Shape == nil && q.parts[0].shape == nil && q.parts[0].size == job.Size {
		return q.parts[0] // most queues have only one
	}
	uses := job.Uses()
	at, there := q.findPart(uses)
	if there {
		return q.parts[at]
	}
	p := &part{board: b, queue: q, size: SizeOf(uses.MemoryBytes), uses: uses, starAt: gone, keptAt: gone}
	if len(uses.Needs) > 0 || uses.Flow != nil || uses.Resumes || uses.MemoryBytes != p.size.Bytes() {
		p.shape = &p.uses
	}
	p.own.order = byTurn{board: b, mode: &q.mode}
	p.star.order = byTurn{board: b, mode: &b.roll.mode, kind: starHeap}
	p.scarce.order = byTurn{board: b, mode: &limitMode, kind: limitHeap}
	p.kept[ownHeap].order, p.kept[starHeap].order = byKept{b, ownHeap}, byKept{b, starHeap}
	p.away.order = byFront{b}
	p.number = b.roll.parts.add(p)
	q.parts = slices.Insert(q.parts, at, p)
	if at, there = b.findStar(uses); !there {
		b.star = slices.Insert(b.star, at, b.newStarLine(uses))
	}
	p.line = b.star[at]
	p.line.parts++
	return p
}

// dropPart forgets a part without groups.
func (b *Board) dropPart(p *part) {
	at, _ := p.queue.findPart(p.uses)
	p.queue.parts = slices.Delete(p.queue.parts, at, at+1)
	b.roll.parts.remove(p.number)
	if p.line.parts--; p.line.parts == 0 {
		at, _ = b.findStar(p.uses)
		b.star = slices.Delete(b.star, at, at+1)
	}
}

func (q *queue) findPart(uses Shape) (at int, there bool) {
	return slices.BinarySearchFunc(q.parts, uses, func(p *part, s Shape) int { return p.uses.compare(&s) })
}

func (b *Board) findStar(uses Shape) (at int, there bool) {
	return slices.BinarySearchFunc(b.star, uses, func(line *starLine, s Shape) int { return line.uses.compare(&s) })
}

// enter puts a group into the lines, or aside if it is closed.
func (p *part) enter(number uint32) {
	if p.board.group(number).isClosed() {
		p.away.push(number)
		return
	}
	p.loadAccounts(number)
	if p.hasSharedLimit() {
		p.scarce.push(p.scarce.order.item(number))
	}
	p.own.push(p.own.order.item(number))
	p.star.push(p.star.order.item(number))
	if len(p.board.kept) > 0 {
		p.indexKept(number, true)
	}
	p.settle()
}

// leave is the opposite of enter.
func (p *part) leave(number uint32) {
	at := p.board.spots[number]
	if p.board.group(number).isClosed() {
		p.away.remove(at.own)
		return
	}
	if p.hasSharedLimit() {
		p.scarce.remove(p.board.ranks[number].at)
	}
	p.own.remove(at.own)
	p.star.remove(at.star)
	if len(p.board.kept) > 0 {
		p.indexKept(number, false)
	}
	p.settle()
}

// moved restores the order after the best job of a group changed.
func (p *part) moved(number uint32) {
	at := p.board.spots[number]
	if p.board.group(number).isClosed() {
		p.away.fix(at.own)
		return
	}
	if p.hasSharedLimit() {
		refresh(&p.scarce, p.board.ranks[number].at)
	}
	refresh(&p.own, at.own)
	refresh(&p.star, at.star)
	if len(p.board.kept) > 0 {
		p.indexKept(number, true)
	}
	p.settle()
}

// settle gives the part its position in the line "*" after its star heap, or
// whether its queue is closed, changed.
func (p *part) settle() {
	if p.keptAt != gone || len(p.kept[starHeap].items) > 0 {
		p.settleKept()
	}
	line := p.line
	stands, should := p.starAt != gone, !p.queue.closed && len(p.star.items) > 0
	switch {
	case stands && should:
		if len(line.items) > 1 {
			line.fix(p.starAt)
		}
	case stands:
		line.remove(p.starAt)
	case should:
		line.push(p)
	}
}

// group returns the record of a group to be read.
func (b *Board) group(number uint32) *group { return b.roll.groups.get(number) }

// part in which a group stands.
func (b *Board) part(g *group) *part { return *b.roll.parts.get(g.part) }

// fewGroups of a user are searched one by one.
const fewGroups = 4

// groupKey names a group.
type groupKey struct{ part, user uint32 }

// find returns the group of a user in a part, or none.
func (b *Board) find(p *part, user uint32) uint32 {
	u := b.roll.users.get(user)
	if u.many {
		if number, there := b.many[groupKey{p.number, user}]; there {
			return number
		}
		return none
	}
	for number := u.groups; number != none; number = b.group(number).next {
		if b.group(number).part == p.number {
			return number
		}
	}
	return none
}

// groupOf returns the group of a user in a part, made if it is new. A new one is not yet in the
// lines: it enters them with its first job.
func (b *Board) groupOf(p *part, name string) uint32 {
	userAt := b.userOf(name)
	if number := b.find(p, userAt); number != none {
		return number
	}
	u := b.roll.users.edit(userAt)
	number := b.roll.groups.add(group{
		part: p.number, user: userAt, next: u.groups, previous: none,
		own: b.turns.Turn(p.queue.name, name), star: b.turns.Turn(Any, name),
		closed: u.closed, closedIn: p.queue.isClosedFor(name), limited: p.isLimitedFor(name),
	})
	if int(number) == len(b.spots) {
		b.spots = append(b.spots, spots{})
	}
	if u.groups != none {
		b.roll.groups.edit(u.groups).previous = number
	}
	u.groups = number
	b.noteMany(userAt, u)
	return number
}

// noteMany lets find know the newest group of a user, if it has many.
func (b *Board) noteMany(userAt uint32, u *user) {
	newest := b.group(u.groups)
	if u.many {
		b.many[groupKey{newest.part, userAt}] = u.groups
		return
	}
	count := 0
	for number := u.groups; number != none; number = b.group(number).next {
		count++
	}
	if u.many = count > fewGroups; u.many {
		for number := u.groups; number != none; number = b.group(number).next {
			b.many[groupKey{b.group(number).part, userAt}] = number
		}
	}
}

// forget drops a group that has no more jobs, and its user, if that was all.
func (b *Board) forget(number uint32) {
	g := *b.group(number)
	u := b.roll.users.edit(g.user)
	if g.previous == none {
		u.groups = g.next
	} else {
		b.roll.groups.edit(g.previous).next = g.next
	}
	if g.next != none {
		b.roll.groups.edit(g.next).previous = g.previous
	}
	if u.many {
		delete(b.many, groupKey{g.part, g.user})
		u.many = u.groups != none
	}
	b.roll.groups.remove(number)
	if b.roll.groups.len() == 0 && len(b.spots) > pageRecords {
		b.spots, b.ranks = nil, nil
	}
	b.forgetUser(g.user)
}

// userOf returns the number of a user, whose record is made if it is new.
func (b *Board) userOf(name string) uint32 {
	number, known := b.users[name]
	if !known {
		number = b.roll.users.add(user{name: name, groups: none})
		b.users[name] = number
	}
	return number
}

func (b *Board) forgetUser(number uint32) {
	if u := b.roll.users.get(number); u.groups == none && !u.closed {
		delete(b.users, u.name)
		b.roll.users.remove(number)
	}
}
