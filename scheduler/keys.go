package scheduler

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

// key is a key of a limit and a user. It is kept while it has waiting jobs or is closed.
type key struct {
	closed   bool
	backlogs []uint32 // in Roll.keyed, by queue, kind and shape
}

// keyed is the waiting jobs of one key that have the same queue, shape and kind, so an offer that
// can take one can take all. Only the first stands in a group, and only while the key is open.
// Closing a key therefore costs the same however many jobs wait for it.
type keyed struct {
	job   Job // any of them, for what they have in common
	first standing
	group uint32 // in which first stands; none: the key is closed
	rest  backlog
}

// heldByKey plus the number of its backlog is the group of a job that its key holds back.
const heldByKey = 1 << 31

func isGroup(number uint32) bool { return number < heldByKey }

func (j *Job) gate() Gate { return Gate{Limit: j.Shape.Flow.Limits[PerKey], User: j.User, Key: j.Key} }

// OnStand has the board tell of each job that enters the lines as the first of a key's backlog.
func (b *Board) OnStand(tell func(JobID)) { b.onStand = tell }

// admit puts a job that no coordinator holds back into the lines, or behind the first of its key.
func (b *Board) admit(q *queue, job *Job) {
	if job.Key == "" {
		b.stand(q, job)
		return
	}
	jobs, of := &b.roll.jobs, b.keyOf(job.gate())
	s := jobs.standing(job.ID)
	at, there := slices.BinarySearchFunc(of.backlogs, *job, func(number uint32, job Job) int {
		other := &b.roll.keyed.get(number).job
		return cmp.Or(strings.Compare(other.Queue, job.Queue), strings.Compare(other.Kind, job.Kind), other.Shape.compare(job.Shape))
	})
	if !there {
		number := b.roll.keyed.add(keyed{job: *job, first: s, group: none})
		of.backlogs = slices.Insert(of.backlogs, at, number)
		b.show(number, of.closed)
		return
	}
	number := of.backlogs[at]
	k := b.roll.keyed.edit(number)
	behind := job.ID
	if s.ahead(&k.first) {
		b.hide(number)
		behind, k.first = k.first.id, s
		b.show(number, of.closed)
	}
	e := jobs.edit(behind)
	e.group = heldByKey + number
	k.rest.add(jobs, byRank, behind, e)
}

// withdraw is the opposite of admit. It returns the job's queue.
func (b *Board) withdraw(id JobID) *queue {
	number, isKeyed := b.backlogOf(id)
	if !isKeyed {
		return b.leave(id)
	}
	jobs, k := &b.roll.jobs, b.roll.keyed.edit(number)
	q, gate := b.queues[k.job.Queue], k.job.gate()
	of := b.keys[gate]
	switch {
	case id != k.first.id:
		k.rest.remove(jobs, byRank, id, jobs.edit(id))
	case k.rest.empty():
		b.hide(number)
		b.roll.keyed.remove(number)
		of.backlogs = slices.DeleteFunc(of.backlogs, func(other uint32) bool { return other == number })
		b.forgetKey(gate, of)
	default:
		b.hide(number)
		k.first = k.rest.top(jobs, byRank)
		k.rest.remove(jobs, byRank, k.first.id, jobs.edit(k.first.id))
		b.show(number, of.closed)
	}
	jobs.edit(id).group = none
	return q
}

// backlogOf returns the backlog of a job that was admitted with a key.
func (b *Board) backlogOf(id JobID) (number uint32, isKeyed bool) {
	if len(b.keys) == 0 {
		return 0, false
	}
	group := b.roll.jobs.get(id).group
	if !isGroup(group) {
		return group - heldByKey, true
	}
	if flow := b.part(b.group(group)).uses.Flow; flow == nil || flow.Limits[PerKey] == "" {
		return 0, false
	}
	number, isKeyed = b.firsts[id]
	return number, isKeyed
}

// show puts the first job of a backlog into the lines, or notes its priority if the key is closed or held.
func (b *Board) show(number uint32, closed bool) {
	k := b.roll.keyed.edit(number)
	job := k.firstJob()
	if closed || b.isHeld(holder{job.User, job.Key}, job.Queue, job.Shape.Flow) {
		b.roll.jobs.edit(job.ID).group = heldByKey + number
		for _, f := range k.fronts() {
			b.fronts.Set(f)
		}
		return
	}
	b.stand(b.queues[job.Queue], &job)
	k.group, b.firsts[job.ID] = b.roll.jobs.get(job.ID).group, number
	if b.onStand != nil {
		b.onStand(job.ID)
	}
}

// hide is the opposite of show.
func (b *Board) hide(number uint32) {
	k := b.roll.keyed.edit(number)
	if k.group == none {
		for _, f := range k.fronts() {
			b.fronts.Delete(f)
		}
		return
	}
	b.leave(k.first.id)
	delete(b.firsts, k.first.id)
	k.group = none
}

func (k *keyed) firstJob() Job {
	job := k.job
	job.ID, job.Priority, job.Place, job.Coordinator, job.Due = k.first.id, k.first.priority, k.first.place, "", 0
	return job
}

func (b *Board) setKey(gate Gate, closed bool) {
	of := b.keyOf(gate)
	if of.closed != closed {
		of.closed = closed
		b.refreshKey(of)
	}
	b.forgetKey(gate, of)
}

func (b *Board) refreshKey(of *key) {
	for _, number := range of.backlogs {
		b.hide(number)
		b.show(number, of.closed)
	}
}

func (b *Board) keyOf(gate Gate) *key {
	of := b.keys[gate]
	if of == nil {
		of = &key{}
		b.keys[gate] = of
	}
	return of
}

func (b *Board) forgetKey(gate Gate, of *key) {
	if !of.closed && len(of.backlogs) == 0 {
		delete(b.keys, gate)
	}
}

// front is the first job of a closed backlog, among those of its user or of all users in a queue.
type front struct {
	queue, user string
	ofAll       bool
	priority    int32
	id          JobID
}

func (k *keyed) fronts() [2]front {
	own := front{queue: k.job.Queue, user: k.job.User, priority: k.first.priority, id: k.first.id}
	return [2]front{own, {queue: own.queue, ofAll: true, priority: own.priority, id: own.id}}
}

func frontLess(a, b front) bool {
	if a.ofAll != b.ofAll {
		return a.ofAll
	}
	return cmp.Or(strings.Compare(a.queue, b.queue), strings.Compare(a.user, b.user), cmp.Compare(b.priority, a.priority), cmp.Compare(a.id, b.id)) < 0
}

// closedFront is FrontPriority for the jobs of closed keys.
func (b *Board) closedFront(q *queue, user string) (highest int32, found bool) {
	from := front{queue: q.name, ofAll: q.mode == FIFO, priority: math.MaxInt32}
	if !from.ofAll {
		from.user = user
	}
	b.fronts.Ascend(from, func(f front) bool {
		if found = f.queue == from.queue && f.user == from.user && f.ofAll == from.ofAll; found {
			highest = f.priority
		}
		return false
	})
	return highest, found
}
