package scheduler

import (
	"fmt"
	"math"

	"github.com/tidwall/btree"
)

// Turns tells when a user was last served in a line ("*" is a line). The facts
// belong to the caller; after a change it calls Board.Served.
type Turns interface {
	// Turn returns the fence of the user's last claim through the line, 0 for never.
	Turn(line, user string) Fence
}

// Board holds all waiting jobs in order. What it answers depends on the jobs,
// turns, modes and what is closed, never on the order in which it learned them.
//
// Jobs lie in parts, one per queue and shape; in a part the jobs of each user are
// a group, and the groups stand in two heaps: one for the line of the queue, one
// for the line "*". Per shape the open queues' parts stand in one more heap. Of the jobs
// of a coordinator at most one stands anywhere.
//
// One caller at a time; Next, FindsAfter, QueuesOf, Has, Stands, StandsFor, StandsIn, FrontPriority, TopCoordinated,
// Oldest, Waiting, WaitingIn, WaitingOf, Head and Sequence change nothing and may run at the same
// time as each other.
type Board struct {
	turns  Turns
	roll   Roll              // jobs, groups, users and parts, to be copied
	queues map[string]*queue // never ranged over where the order shows
	users  map[string]uint32
	many   map[groupKey]uint32 // the groups of users that have many
	spots  []spots             // of groups, by number
	star   []*starLine         // by shape; one for each that a part has

	sequenced    map[JobID]*sequenced // jobs of coordinators
	coordinators map[string]*coordinator
	tops         *btree.BTreeG[*sequenced] // the same jobs by queue, highest priority first

	ranks   []rank              // of groups, by number, as far as they need any
	limits  map[string]*limit   // shared with the views
	holds   map[holder][]Hold   // likewise
	kept    map[lineUser][]Kept // likewise
	keys    map[Gate]*key
	firsts  map[JobID]uint32 // the backlogs of keyed jobs that stand
	fronts  *btree.BTreeG[front]
	onStand func(JobID)

	views   []*view // one for each scope that workers have
	viewsOf map[viewKey][]*view
	kindOf  func(JobID) string // set if there are views
}

// queue is kept, once known, until DropQueue.
type queue struct {
	name        string
	mode        Mode
	hasMode     bool // else the board's mode
	closed      bool
	parts       []*part // by shape
	closedUsers map[string]struct{}
	waiting     backlog // by age: all its jobs, those that are closed or held back included
}

func (q *queue) isClosedFor(user string) bool {
	_, closed := q.closedUsers[user]
	return closed
}

// NewBoard returns an empty board on which every queue has the default mode.
func NewBoard(turns Turns, defaultMode Mode) *Board {
	return &Board{
		turns:  turns,
		queues: make(map[string]*queue),
		users:  make(map[string]uint32),
		many:   make(map[groupKey]uint32),
		roll:   newRoll(defaultMode),

		sequenced:    make(map[JobID]*sequenced),
		coordinators: make(map[string]*coordinator),
		viewsOf:      make(map[viewKey][]*view),
		tops:         btree.NewBTreeGOptions(topLess, btree.Options{NoLocks: true}),

		limits: make(map[string]*limit),
		holds:  make(map[holder][]Hold),
		kept:   make(map[lineUser][]Kept),
		keys:   make(map[Gate]*key),
		firsts: make(map[JobID]uint32),
		fronts: btree.NewBTreeGOptions(frontLess, btree.Options{NoLocks: true}),
	}
}

// Reserve makes a board without users ready for so many; it changes nothing else.
func (b *Board) Reserve(users int) {
	if len(b.users) == 0 {
		b.users = make(map[string]uint32, users)
	}
}

// Add lets a job wait: it stands in the lines, unless its coordinator or key holds it back. A job that is
// already there, or that names the queue "*", is a broken invariant: it panics.
func (b *Board) Add(job Job) {
	if job.Queue == Any || job.Size > MaxSize {
		panic(fmt.Sprintf("scheduler: job %d has queue %q and size %d, which no job can have", job.ID, job.Queue, job.Size))
	}
	e := b.roll.jobs.add(job.ID, entry{place: job.Place, priority: job.Priority, group: none})
	if e == nil {
		panic(fmt.Sprintf("scheduler: job %d is added to the board twice", job.ID))
	}
	q := b.queueOf(job.Queue)
	q.waiting.add(&b.roll.jobs, byPlace, job.ID, e)
	if job.Coordinator != "" {
		b.addSequenced(job)
		return
	}
	b.admit(q, &job)
}

// Remove takes a job off the board and reports whether it was there.
func (b *Board) Remove(id JobID) bool {
	e := b.roll.jobs.get(id)
	if e == nil {
		return false
	}
	if len(b.sequenced) > 0 {
		if s := b.sequenced[id]; s != nil {
			b.removeSequenced(s)
			return true
		}
	}
	b.drop(b.withdraw(id), id)
	return true
}

// drop forgets a job that stands in no line.
func (b *Board) drop(q *queue, id JobID) {
	q.waiting.remove(&b.roll.jobs, byPlace, id, b.roll.jobs.edit(id))
	b.roll.jobs.remove(id)
}

// stand puts a job into the lines.
func (b *Board) stand(q *queue, job *Job) {
	p := b.partOf(q, job)
	number := b.groupOf(p, job.User)
	e, g := b.roll.jobs.edit(job.ID), b.roll.groups.edit(number)
	e.group = number
	isNew := g.jobs.empty()
	g.jobs.add(&b.roll.jobs, byRank, job.ID, e)
	p.jobs++
	s := e.standing(job.ID)
	if isNew || s.ahead(&g.best) {
		g.best = s
		if isNew {
			p.enter(number)
		} else {
			p.moved(number)
		}
	}
	if len(b.views) > 0 {
		for _, views := range b.viewsFor(job.Queue, job.User, job.Kind) {
			for _, v := range views {
				if v.scope.Has(job.Queue, job.User, job.Kind) {
					v.board.Add(b.inView(&s))
				}
			}
		}
	}
}

// leave takes a job out of the lines, and returns its queue.
func (b *Board) leave(id JobID) *queue {
	for _, v := range b.views {
		v.board.Remove(id)
	}
	e := b.roll.jobs.edit(id)
	number := e.group
	g := b.roll.groups.edit(number)
	p := b.part(g)
	g.jobs.remove(&b.roll.jobs, byRank, id, e)
	p.jobs--
	e.group = none
	if g.jobs.empty() {
		p.leave(number)
		b.forget(number)
		if p.shape != nil && len(p.own.items)+len(p.away.items) == 0 {
			b.dropPart(p) // callers choose these shapes, so only those in use may cost anything
		}
	} else if g.best.id == id {
		g.best = g.jobs.top(&b.roll.jobs, byRank)
		p.moved(number)
	}
	return p.queue
}

// Has reports whether the job waits, in the lines or held back.
func (b *Board) Has(id JobID) bool { return b.roll.jobs.get(id) != nil }

// jobOf is what was added.
func (b *Board) jobOf(s *standing) Job {
	if len(b.sequenced) > 0 {
		if of := b.sequenced[s.id]; of != nil {
			return of.job
		}
	}
	if number, isKeyed := b.backlogOf(s.id); isKeyed {
		return b.roll.keyed.get(number).firstJob()
	}
	return b.inView(s)
}

// Served says that the user's turn in the line has changed.
func (b *Board) Served(line, userName string) {
	b.ServedBy(line, userName, b.turns.Turn(line, userName))
}

// ServedBy is Served for a caller who knows the turn that Turns would return.
func (b *Board) ServedBy(line, userName string, turn Fence) {
	for _, v := range b.views {
		v.board.ServedBy(line, userName, turn)
	}
	user, known := b.users[userName]
	if !known {
		return
	}
	if line == Any {
		for number := b.roll.users.get(user).groups; number != none; {
			g := b.roll.groups.edit(number)
			g.star = turn
			if p := b.part(g); !g.isClosed() {
				refresh(&p.star, b.spots[number].star)
				p.settle()
			}
			number = g.next
		}
		return
	}
	q := b.queues[line]
	if q == nil {
		return
	}
	for _, p := range q.parts {
		if number := b.find(p, user); number != none {
			g := b.roll.groups.edit(number)
			g.own = turn
			if !g.isClosed() {
				refresh(&p.own, b.spots[number].own)
			}
		}
	}
}

// FrontPriority returns the highest priority that stands, closed or not: of the
// user in the queue (round robin) or of the queue (fifo); false if none stands.
// What a coordinator holds back does not count.
func (b *Board) FrontPriority(queueName, userName string) (highest int32, found bool) {
	q := b.queues[queueName]
	if q == nil {
		return 0, false
	}
	highest, found = b.closedFront(q, userName)
	look := func(number uint32) {
		if best := b.group(number).best; !found || best.priority > highest {
			highest, found = best.priority, true
		}
	}
	user, known := b.users[userName]
	for _, p := range q.parts {
		if q.mode == FIFO {
			if len(p.own.items) > 0 {
				look(p.own.items[0].number)
			}
			if len(p.away.items) > 0 {
				look(p.away.items[0])
			}
		} else if known {
			if number := b.find(p, user); number != none {
				look(number)
			}
		}
	}
	return highest, found
}

// TopCoordinated returns the highest priority of the queue's waiting jobs that have a coordinator,
// of all users, held back or not; false if there are none.
func (b *Board) TopCoordinated(queueName string) (highest int32, found bool) {
	b.tops.Ascend(&sequenced{job: Job{Queue: queueName, Priority: math.MaxInt32}}, func(s *sequenced) bool {
		if found = s.job.Queue == queueName; found {
			highest = s.job.Priority
		}
		return false
	})
	return highest, found
}

// Oldest returns the job of a queue that has waited longest, closed or held back or not; false if
// none waits.
func (b *Board) Oldest(queueName string) (id JobID, found bool) {
	if q := b.queues[queueName]; q != nil && !q.waiting.empty() {
		return q.waiting.top(&b.roll.jobs, byPlace).id, true
	}
	return 0, false
}

// Waiting returns the number of waiting jobs, those that are closed or held back included.
func (b *Board) Waiting() int { return b.roll.jobs.count }

// WaitingIn returns the number of waiting jobs of a queue, those that are closed or held back
// included.
func (b *Board) WaitingIn(queueName string) int {
	if q := b.queues[queueName]; q != nil {
		return q.waiting.len(&b.roll.jobs)
	}
	return 0
}

// queueOf returns the record of a queue, made if it is new.
func (b *Board) queueOf(name string) *queue {
	q := b.queues[name]
	if q == nil {
		q = &queue{name: name, mode: b.roll.mode}
		b.queues[name] = q
		b.noteQueue(q)
	}
	return q
}

// DropQueue forgets the mode of a queue without waiting jobs and what is closed
// in it, and gives its memory back. It reports whether it did: not while jobs wait.
func (b *Board) DropQueue(name string) bool {
	q := b.queues[name]
	if q == nil {
		return true
	}
	if !q.waiting.empty() {
		return false
	}
	for len(q.parts) > 0 {
		b.dropPart(q.parts[len(q.parts)-1])
	}
	delete(b.queues, name)
	b.roll.queues.Delete(name)
	for _, v := range b.views {
		v.board.DropQueue(name)
	}
	return true
}

// CloseQueue takes a queue out of the lines: it is paused or at a limit. It may
// be closed before it has jobs. The work is one step per shape in use.
func (b *Board) CloseQueue(name string) {
	b.setQueueClosed(b.queueOf(name), true)
	for _, v := range b.views {
		v.board.CloseQueue(name)
	}
}

// OpenQueue brings a queue back.
func (b *Board) OpenQueue(name string) {
	if q := b.queues[name]; q != nil {
		b.setQueueClosed(q, false)
	}
	for _, v := range b.views {
		v.board.OpenQueue(name)
	}
}

func (b *Board) setQueueClosed(q *queue, closed bool) {
	if q.closed == closed {
		return
	}
	q.closed = closed
	b.noteQueue(q)
	for _, p := range q.parts {
		p.settle()
	}
}

// CloseUser takes a user out of all lines: it is at a limit. The work is one
// step per queue and shape in which the user has waiting jobs.
func (b *Board) CloseUser(name string) {
	user := b.userOf(name)
	b.roll.users.edit(user).closed = true
	b.refreshUser(user)
	for _, v := range b.views {
		v.board.CloseUser(name)
	}
}

// OpenUser brings a user back, except into queues in which it is closed.
func (b *Board) OpenUser(name string) {
	user, known := b.users[name]
	if !known {
		return
	}
	b.roll.users.edit(user).closed = false
	b.refreshUser(user)
	b.forgetUser(user)
	for _, v := range b.views {
		v.board.OpenUser(name)
	}
}

// CloseUserIn takes a user out of one queue, and so out of "*" with the jobs of
// that queue. The work is one step per shape in use.
func (b *Board) CloseUserIn(queueName, userName string) {
	q := b.queueOf(queueName)
	if q.closedUsers == nil {
		q.closedUsers = make(map[string]struct{})
	}
	q.closedUsers[userName] = struct{}{}
	b.refreshUserIn(q, userName)
	for _, v := range b.views {
		v.board.CloseUserIn(queueName, userName)
	}
}

// OpenUserIn brings a user back into one queue, unless it is closed everywhere.
func (b *Board) OpenUserIn(queueName, userName string) {
	if q := b.queues[queueName]; q != nil {
		delete(q.closedUsers, userName)
		b.refreshUserIn(q, userName)
	}
	for _, v := range b.views {
		v.board.OpenUserIn(queueName, userName)
	}
}

func (b *Board) refreshUserIn(q *queue, userName string) {
	user, known := b.users[userName]
	if !known {
		return
	}
	for _, p := range q.parts {
		if number := b.find(p, user); number != none {
			b.refresh(number)
		}
	}
}

func (b *Board) refreshUser(user uint32) {
	for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
		b.refresh(number)
	}
}

// refresh lets a group know what is closed now, and stand where it belongs.
func (b *Board) refresh(number uint32) {
	g := b.roll.groups.edit(number)
	p, u := b.part(g), b.roll.users.get(g.user)
	closed, closedIn, limited := u.closed, p.queue.isClosedFor(u.name), p.isLimitedFor(u.name)
	moves := g.isClosed() != (closed || closedIn || limited)
	if moves {
		p.leave(number)
	}
	g.closed, g.closedIn, g.limited = closed, closedIn, limited
	if moves {
		p.enter(number)
	}
}

// SetMode gives a queue a mode of its own. It costs one step per user that
// waits in the queue.
func (b *Board) SetMode(name string, m Mode) {
	q := b.queueOf(name)
	q.hasMode = true
	b.noteQueue(q)
	b.applyMode(q, m)
	for _, v := range b.views {
		v.board.SetMode(name, m)
	}
}

// HonorQueueModes makes the line "*" leave the choice among a queue's jobs to that queue's line, if
// SetMode gave it a mode. See Pick.Delegated.
func (b *Board) HonorQueueModes() {
	b.roll.honorsModes = true
	for _, v := range b.views {
		v.board.HonorQueueModes()
	}
}

// ClearMode gives a queue the default mode again, as if SetMode had not been called.
func (b *Board) ClearMode(name string) {
	if q := b.queues[name]; q != nil {
		q.hasMode = false
		b.noteQueue(q)
		b.applyMode(q, b.roll.mode)
	}
	for _, v := range b.views {
		v.board.ClearMode(name)
	}
}

func (b *Board) applyMode(q *queue, m Mode) {
	if q.mode == m {
		return
	}
	q.mode = m
	b.noteQueue(q)
	for _, p := range q.parts {
		p.reorder(&p.own)
	}
}

// SetDefaultMode sets the mode of the line "*" and of queues without a mode of
// their own. It costs one step per user that waits, in every queue.
func (b *Board) SetDefaultMode(m Mode) {
	if b.roll.mode == m {
		return
	}
	b.roll.mode = m
	for _, q := range b.queues { // each queue is rebuilt alone, so the order does not show
		if !q.hasMode {
			b.applyMode(q, m)
		}
		for _, p := range q.parts {
			p.reorder(&p.star)
		}
	}
	for _, line := range b.star {
		line.rebuild()
	}
	for _, v := range b.views {
		v.board.SetDefaultMode(m)
	}
}
