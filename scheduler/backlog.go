package scheduler

import "math"

// ranking is an order of waiting jobs.
type ranking uint8

const (
	byRank  ranking = iota // of a group: the next job of the user first
	byPlace                // of a queue: the job with the lowest place first, or arrival if it has one
)

func (r ranking) before(j *jobs, a, b *standing) bool {
	if r == byRank {
		return a.ahead(b)
	}
	return j.arrivedBefore(a, b)
}

// backlog holds jobs in an order. Most come in the order in which they go, or go back to the front,
// so they stand in a list; the others stand in a heap. Links and positions lie in the entries of
// the jobs. So a job costs constant time in the list and log of the others in the heap.
//
// Invariants: the list is in order; each two neighbours of it are near.
type backlog struct {
	first, last JobID  // of the list
	listed      uint32 // jobs in the list
	late        uint32 // number of the heap plus 1; 0: it is empty
}

// position of a job in a backlog.
type position struct {
	before int32 // how far the id of the job before it is; says nothing for the first. inHeap: it stands in the heap
	after  int32 // how far the id of the job behind it is; says nothing for the last. In the heap: where
}

const inHeap = math.MinInt32

// near reports whether the distance of two ids fits into a position.
func near(a, b JobID) bool {
	distance := int64(b - a)
	return -math.MaxInt32 <= distance && distance <= math.MaxInt32
}

func (b *backlog) empty() bool { return b.listed == 0 && b.late == 0 }

// len returns the number of jobs.
func (b *backlog) len(j *jobs) int { return int(b.listed) + len(b.heap(j)) }

func (b *backlog) heap(j *jobs) []JobID {
	if b.late == 0 {
		return nil
	}
	return *j.late.get(b.late - 1)
}

// add lets a job stand; e is its entry.
func (b *backlog) add(j *jobs, by ranking, id JobID, e *entry) {
	s := e.standing(id)
	e.at[by] = position{}
	if b.listed == 0 {
		b.first, b.last, b.listed = id, id, 1
		return
	}
	last := j.standing(b.last)
	if near(b.last, id) && by.before(j, &last, &s) {
		j.link(by, b.last, id)
		b.last = id
		b.listed++
		return
	}
	first := j.standing(b.first)
	if near(id, b.first) && by.before(j, &s, &first) {
		j.link(by, id, b.first)
		b.first = id
		b.listed++
		return
	}
	b.push(j, by, id)
}

// remove takes out a job that stands here.
func (b *backlog) remove(j *jobs, by ranking, id JobID, e *entry) {
	at := e.at[by]
	if at.before == inHeap {
		b.pull(j, by, int(at.after))
		return
	}
	b.listed--
	before, after := id+JobID(at.before), id+JobID(at.after)
	switch {
	case b.listed == 0:
		b.first, b.last = 0, 0
	case id == b.first:
		b.first = after
	case id == b.last:
		b.last = before
	default:
		b.join(j, by, before, after)
	}
}

// join links two jobs of the list. Where they are too far from each other, those before go to the
// heap.
func (b *backlog) join(j *jobs, by ranking, before, after JobID) {
	for !near(before, after) {
		far, isFirst := before, before == b.first
		before += JobID(j.get(far).at[by].before)
		b.listed--
		b.push(j, by, far)
		if isFirst {
			b.first = after
			return
		}
	}
	j.link(by, before, after)
}

func (j *jobs) link(by ranking, before, after JobID) {
	distance := int32(after - before)
	j.edit(before).at[by].after = distance
	j.edit(after).at[by].before = -distance
}

// standing of a job that waits.
func (j *jobs) standing(id JobID) standing { return j.get(id).standing(id) }

// top returns the first job; there must be one.
func (b *backlog) top(j *jobs, by ranking) standing {
	heap := b.heap(j)
	if len(heap) == 0 {
		return j.standing(b.first)
	}
	late := j.standing(heap[0])
	if b.listed > 0 {
		if first := j.standing(b.first); by.before(j, &first, &late) {
			return first
		}
	}
	return late
}

// each visits every job; those of the list come in their order.
func (b *backlog) each(j *jobs, by ranking, visit func(standing)) {
	id := b.first
	for range b.listed {
		e := j.get(id)
		visit(e.standing(id))
		id += JobID(e.at[by].after)
	}
	for _, id := range b.heap(j) {
		visit(j.standing(id))
	}
}

// topExcept returns the first job that is not skipped, or nil. It looks at one job of the list and
// at two of the heap for each skipped one, and changes nothing.
func (b *backlog) topExcept(j *jobs, by ranking, skip func(JobID) bool) (best *standing) {
	id := b.first
	for range b.listed {
		e := j.get(id)
		if !skip(id) {
			s := e.standing(id)
			best = &s
			break
		}
		id += JobID(e.at[by].after)
	}
	if late := topExcept(j, by, b.heap(j), 0, skip); late != nil && (best == nil || by.before(j, late, best)) {
		return late
	}
	return best
}

func topExcept(j *jobs, by ranking, heap []JobID, at int, skip func(JobID) bool) *standing {
	if at >= len(heap) {
		return nil
	}
	if !skip(heap[at]) {
		s := j.standing(heap[at])
		return &s
	}
	left, right := topExcept(j, by, heap, 2*at+1, skip), topExcept(j, by, heap, 2*at+2, skip)
	if right == nil || left != nil && by.before(j, left, right) {
		return left
	}
	return right
}

// push adds a job to the heap.
func (b *backlog) push(j *jobs, by ranking, id JobID) {
	if b.late == 0 {
		b.late = j.late.add(nil) + 1
	}
	heap := j.late.edit(b.late - 1)
	*heap = append(*heap, id)
	j.up(by, *heap, len(*heap)-1, id)
}

// pull takes the job at a position out of the heap.
func (b *backlog) pull(j *jobs, by ranking, at int) {
	heap := j.late.edit(b.late - 1)
	last := len(*heap) - 1
	moved := (*heap)[last]
	*heap = (*heap)[:last]
	if last == 0 {
		j.late.remove(b.late - 1)
		b.late = 0
		return
	}
	if at < last && !j.down(by, *heap, at, moved) {
		j.up(by, *heap, at, moved)
	}
	if cap(*heap) > 64 && last < cap(*heap)/4 { // a flood has drained
		*heap = append(make([]JobID, 0, cap(*heap)/2), *heap...)
	}
}

// up puts a job where it belongs at a position of a heap or above it.
func (j *jobs) up(by ranking, heap []JobID, at int, id JobID) {
	s := j.standing(id)
	for at > 0 {
		parent := (at - 1) / 2
		if above := j.standing(heap[parent]); !by.before(j, &s, &above) {
			break
		}
		j.put(by, heap, at, heap[parent])
		at = parent
	}
	j.put(by, heap, at, id)
}

// down puts a job where it belongs at a position of a heap or below it, and reports whether it is
// below.
func (j *jobs) down(by ranking, heap []JobID, at int, id JobID) bool {
	start, s := at, j.standing(id)
	for {
		child := 2*at + 1
		if child >= len(heap) {
			break
		}
		below := j.standing(heap[child])
		if child+1 < len(heap) {
			if other := j.standing(heap[child+1]); by.before(j, &other, &below) {
				child, below = child+1, other
			}
		}
		if !by.before(j, &below, &s) {
			break
		}
		j.put(by, heap, at, heap[child])
		at = child
	}
	j.put(by, heap, at, id)
	return at > start
}

func (j *jobs) put(by ranking, heap []JobID, at int, id JobID) {
	heap[at] = id
	j.edit(id).at[by] = position{before: inHeap, after: int32(at)}
}
