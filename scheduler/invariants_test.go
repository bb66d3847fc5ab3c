package scheduler

import (
	"fmt"
	"math/bits"
)

// checkHeap returns what is wrong with a heap.
func checkHeap[T any, O order[T]](name string, h *heap[T, O], at func(T) int32) error {
	for i, item := range h.items {
		if at(item) != int32(i) {
			return fmt.Errorf("%s: item %d believes that it is at %d", name, i, at(item))
		}
		if parent := (i - 1) / 2; i > 0 && h.order.before(item, h.items[parent]) {
			return fmt.Errorf("%s: item %d is before its parent %d", name, i, parent)
		}
	}
	return nil
}

// all jobs of a backlog, in no order.
func (b *backlog) all(j *jobs, by ranking) (all []standing) {
	b.each(j, by, func(s standing) { all = append(all, s) })
	return all
}

// checkBacklog returns what is wrong with a backlog.
func checkBacklog(name string, j *jobs, b *backlog, by ranking) error {
	all := b.all(j, by)
	if len(all) != b.len(j) || b.empty() != (len(all) == 0) {
		return fmt.Errorf("%s: %d jobs, counted %d, empty %v", name, len(all), b.len(j), b.empty())
	}
	for i, s := range all[:b.listed] {
		at := j.get(s.id).at[by]
		if at.before == inHeap {
			return fmt.Errorf("%s: job %d of the list believes that it is in the heap", name, s.id)
		}
		if i > 0 && (!by.before(j, &all[i-1], &s) || s.id+JobID(at.before) != all[i-1].id) {
			return fmt.Errorf("%s: job %d of the list is before its predecessor, or not linked back", name, s.id)
		}
	}
	if b.listed > 0 && (all[0].id != b.first || all[b.listed-1].id != b.last) {
		return fmt.Errorf("%s: the list does not end with its last job", name)
	}
	heap := all[b.listed:]
	for i, s := range heap {
		if at := j.get(s.id).at[by]; at != (position{inHeap, int32(i)}) {
			return fmt.Errorf("%s: job %d of the heap believes that it is at %v", name, i, at)
		}
		if i > 0 && by.before(j, &s, &heap[(i-1)/2]) {
			return fmt.Errorf("%s: job %d of the heap is before its parent", name, i)
		}
	}
	for _, s := range all {
		if top := b.top(j, by); by.before(j, &s, &top) {
			return fmt.Errorf("%s: job %d is before the first %d", name, s.id, top.id)
		}
	}
	return nil
}

// checkJobs returns what is wrong with the pages of jobs.
func checkJobs(j *jobs) error {
	count, pages := 0, 0
	var err error
	j.tree.Scan(func(at JobID, p *page) bool {
		pages++
		count += len(p.jobs)
		if j.pages[at] != p || len(p.jobs) == 0 && j.last != p || len(p.jobs) != bits.OnesCount64(p.used) || p.copies > j.copies {
			err = fmt.Errorf("page %d: not the one to be copied, or %d jobs, marked %b", at, len(p.jobs), p.used)
		}
		return err == nil
	})
	if err == nil && (count != j.count || pages != len(j.pages)) {
		err = fmt.Errorf("%d jobs on %d pages, counted %d on %d", count, pages, j.count, len(j.pages))
	}
	return err
}

// checkBoard returns what is wrong with the structure of a board.
func checkBoard(b *Board) error {
	if err := checkRoll(b); err != nil {
		return err
	}
	held, err := checkCoordinators(b)
	if err != nil {
		return err
	}
	if err := checkViews(b); err != nil {
		return err
	}
	jobs, standing := 0, 0
	for name, q := range b.queues {
		waiting := 0
		for i, p := range q.parts {
			if i > 0 && q.parts[i-1].uses.compare(&p.uses) >= 0 {
				return fmt.Errorf("queue %s: parts are not by shape", name)
			}
			count, err := checkPart(b, p)
			if err != nil {
				return fmt.Errorf("queue %s size %d: %w", name, p.size, err)
			}
			waiting += count
			jobs += count
			if should := !q.closed && len(p.star.items) > 0; should != (p.starAt != gone) {
				return fmt.Errorf("queue %s size %d: stands in * at %d, want standing %v", name, p.size, p.starAt, should)
			} else if should {
				standing++
			}
		}
		if counted := q.waiting.len(&b.roll.jobs); waiting+held[name] != counted {
			return fmt.Errorf("queue %s: %d jobs stand, %d are held back, counted %d", name, waiting, held[name], counted)
		}
	}
	for _, n := range held {
		jobs += n
	}
	if jobs != b.Waiting() {
		return fmt.Errorf("%d jobs in parts or held back, %d in the maps", jobs, b.Waiting())
	}
	for size := range b.star {
		standing -= len(b.star[size].items)
		if err := checkHeap(fmt.Sprintf("* size %d", size), &b.star[size].partHeap, func(p *part) int32 { return p.starAt }); err != nil {
			return err
		}
	}
	if standing != 0 {
		return fmt.Errorf("%d more parts think they stand in * than do", standing)
	}
	return checkUsers(b)
}

// checkUsers returns what is wrong with users and the groups that they know.
func checkUsers(b *Board) error {
	linked, many := 0, 0
	for name, number := range b.users {
		u := b.roll.users.get(number)
		if u.name != name || u.groups == none && !u.closed {
			return fmt.Errorf("user %s is kept without a reason", name)
		}
		previous, groups := uint32(none), 0
		for at := u.groups; at != none; at = b.group(at).next {
			g := b.group(at)
			if g.user != number || g.previous != previous || b.find(b.part(g), number) != at {
				return fmt.Errorf("user %s: group %d is not linked back, or not found", name, at)
			}
			if u.many && b.many[groupKey{g.part, number}] != at {
				return fmt.Errorf("user %s has many groups, and group %d is not among them", name, at)
			}
			previous = at
			groups++
		}
		if linked += groups; u.many {
			many += groups
		}
	}
	if linked != b.roll.groups.len() || many != len(b.many) || len(b.users) != b.roll.users.len() {
		return fmt.Errorf("%d groups have a user, %d are among many; counted %d and %d", linked, many, b.roll.groups.len(), len(b.many))
	}
	return nil
}

// groupsOf lists the groups of a part.
func groupsOf(p *part) (groups []uint32) {
	for _, item := range p.own.items {
		groups = append(groups, item.number)
	}
	return append(groups, p.away.items...)
}

// checkViews returns what is wrong with the boards of workers that have a scope.
func checkViews(b *Board) error {
	idle, named := 0, 0
	for _, v := range b.views {
		if v.workers == 0 {
			idle++
		}
		_, names := v.scope.narrowest()
		named += len(names)
		if b.viewOf(v.scope) != v {
			return fmt.Errorf("the view of %v is not found", *v.scope)
		}
		if err := checkBoard(v.board); err != nil {
			return fmt.Errorf("view of %v: %w", *v.scope, err)
		}
		want := 0
		for _, q := range b.queues {
			for _, p := range q.parts {
				for _, number := range groupsOf(p) {
					user := b.roll.users.get(b.group(number).user).name
					for _, s := range b.group(number).jobs.all(&b.roll.jobs, byRank) {
						is := v.scope.Has(q.name, user, b.kindOf(s.id))
						if is {
							want++
						}
						if is != v.board.Has(s.id) {
							return fmt.Errorf("view of %v: job %d of queue %s, user %s and kind %s is there: %v", *v.scope, s.id, q.name, user, b.kindOf(s.id), !is)
						}
					}
				}
			}
		}
		if v.board.Waiting() != want {
			return fmt.Errorf("view of %v: %d jobs, want %d", *v.scope, v.board.Waiting(), want)
		}
	}
	for _, list := range b.viewsOf {
		named -= len(list)
	}
	if idle > maxIdleViews || named != 0 {
		return fmt.Errorf("%d views are kept without a worker, and %d are missing under their names", idle, named)
	}
	return nil
}

// checkCoordinators returns how many jobs of each queue are held back.
func checkCoordinators(b *Board) (held map[string]int, err error) {
	held = map[string]int{}
	heads, waiting, busy := map[string]*sequenced{}, map[string]int{}, 0
	for id, s := range b.sequenced {
		name := s.job.Coordinator
		if first := heads[name]; first == nil || s.job.precedes(&first.job) {
			heads[name] = s
		}
		waiting[name]++
		if kept, ok := b.roll.sequence.Get(s); !ok || kept != s || s.job.ID != id || s.of != b.coordinators[name] {
			return nil, fmt.Errorf("job %d of coordinator %q is not in its sequence, or not linked", id, name)
		}
	}
	for name, c := range b.coordinators {
		if c.name != name || c.head != heads[name] || c.waiting != waiting[name] || c.waiting == 0 && !c.closed || c.closed != b.roll.busy.Contains(name) {
			return nil, fmt.Errorf("coordinator %s: %+v, should have head %+v of %d", name, c, heads[name], waiting[name])
		}
		if c.closed {
			busy++
		}
	}
	for id, s := range b.sequenced {
		if stands := s == s.of.head && !s.of.closed; stands != b.Stands(id) || !b.Has(id) {
			return nil, fmt.Errorf("job %d of coordinator %s should stand: %v", id, s.of.name, stands)
		} else if !stands {
			held[s.job.Queue]++
		}
	}
	if b.roll.sequence.Len() != len(b.sequenced) || b.roll.busy.Len() != busy {
		return nil, fmt.Errorf("the roll has %d jobs of coordinators and %d busy ones, want %d and %d", b.roll.sequence.Len(), b.roll.busy.Len(),
			len(b.sequenced), busy)
	}
	return held, nil
}

func checkPart(b *Board, p *part) (jobs int, err error) {
	if *b.roll.parts.get(p.number) != p || len(p.own.items) != len(p.star.items) {
		return 0, fmt.Errorf("it has the number of another, or its lines have %d and %d groups", len(p.own.items), len(p.star.items))
	}
	for i, number := range groupsOf(p) {
		g := b.group(number)
		u := b.roll.users.get(g.user)
		if open := i < len(p.own.items); g.jobs.empty() || g.part != p.number || g.isClosed() == open || g.closed != u.closed ||
			g.closedIn != p.queue.isClosedFor(u.name) || g.best != g.jobs.top(&b.roll.jobs, byRank) {
			return 0, fmt.Errorf("user %s: a group is empty, of another part, open when closed, or has another best job: %+v", u.name, g)
		}
		if !g.isClosed() && (p.own.items[i] != waitingGroup{g.own, g.best.place, number} ||
			p.star.items[b.spots[number].star] != waitingGroup{g.star, g.best.place, number}) {
			return 0, fmt.Errorf("user %s: a line has another turn or place than %+v", u.name, g)
		}
		if g.own != b.turns.Turn(p.queue.name, u.name) || g.star != b.turns.Turn(Any, u.name) {
			return 0, fmt.Errorf("user %s: turns %d and %d", u.name, g.own, g.star)
		}
		if err := checkBacklog("jobs of "+u.name, &b.roll.jobs, &g.jobs, byRank); err != nil {
			return 0, err
		}
		for _, s := range g.jobs.all(&b.roll.jobs, byRank) {
			jobs++
			if s.group != number || b.inLines(s.id) == nil {
				return 0, fmt.Errorf("job %d is not linked back", s.id)
			}
		}
	}
	for _, err := range []error{
		checkHeap("own", &p.own, func(item waitingGroup) int32 { return b.spots[item.number].own }),
		checkHeap("star", &p.star, func(item waitingGroup) int32 { return b.spots[item.number].star }),
		checkHeap("away", &p.away, func(group uint32) int32 { return b.spots[group].own }),
	} {
		if err != nil {
			return 0, err
		}
	}
	return jobs, nil
}

// checkRoll compares the roll with the board.
func checkRoll(b *Board) error {
	if err := checkJobs(&b.roll.jobs); err != nil {
		return err
	}
	parts, groups := 0, 0
	for name, q := range b.queues {
		if s, ok := b.roll.queues.Get(name); !ok || s != (queueState{q.mode, q.hasMode, q.closed}) {
			return fmt.Errorf("queue %s: the roll has %+v %v", name, s, ok)
		}
		if err := checkBacklog("queue "+name, &b.roll.jobs, &q.waiting, byPlace); err != nil {
			return err
		}
		for _, p := range q.parts {
			parts++
			groups += len(groupsOf(p))
		}
	}
	if b.roll.groups.len() != groups || b.roll.parts.len() != parts || b.roll.queues.Len() != len(b.queues) {
		return fmt.Errorf("the roll has %d queues, %d parts, %d groups; want %d, %d, %d", b.roll.queues.Len(), b.roll.parts.len(), b.roll.groups.len(),
			len(b.queues), parts, groups)
	}
	return nil
}
