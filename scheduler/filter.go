package scheduler

import (
	"iter"
	"slices"
)

// Filter keeps an offer from jobs that the board cannot tell apart, such as those of one kind. Next
// has to look at such jobs one by one, so it looks only at the front of each line: a job behind
// more skipped ones than that is not found until it moves up.
type Filter struct {
	// Queues are those in which jobs can be skipped, sorted.
	Queues []string
	// Skips returns the test for a user's jobs of one shape in one of those queues, or nil if none
	// of them is skipped.
	Skips func(queue, user string, shape *Shape) func(JobID) bool
}

// filteredBest is the best job of a group that the filter lets through, and what finding it cost.
type filteredBest struct {
	best  *standing // nil: none
	looks int
}

// filter makes the parts of the filter's queues touched, because their heaps do not say who is first.
func (s *search) filter() {
	s.filtered = make(map[uint32]filteredBest)
	if s.touched == nil {
		s.touched = make(map[uint32]*standing)
	}
	for _, name := range s.offer.Filter.Queues {
		if q := s.board.queues[name]; q != nil {
			s.touchedParts = append(s.touchedParts, q.parts...)
		}
	}
}

func (s *search) isFiltered(p *part) bool {
	return s.filtered != nil && slices.Contains(s.offer.Filter.Queues, p.queue.name)
}

// bestFiltered is bestIn for a group of a filtered part.
func (s *search) bestFiltered(number uint32) filteredBest {
	found, known := s.filtered[number]
	if known {
		return found
	}
	b := s.board
	g := b.group(number)
	p := b.part(g)
	if skip := s.offer.Filter.Skips(p.queue.name, b.roll.users.get(g.user).name, &p.uses); skip == nil {
		found = filteredBest{best: s.bestUnfiltered(number, g), looks: 1}
	} else {
		for job := range g.jobs.inOrder(&b.roll.jobs) {
			if found.looks++; !s.isExcluded(job.id) && !skip(job.id) {
				found.best = &job
				break
			}
			if found.looks == maxLooksInGroup {
				break
			}
		}
	}
	s.filtered[number] = found
	return found
}

// firstFiltered is first for a filtered part.
func (s *search) firstFiltered(line *userHeap) (first candidate) {
	mode, looks := *line.order.mode, 0
	for item := range heapOrder(line.items, line.order.before) {
		c := line.order.candidate(item)
		if first.best != nil && (mode == FIFO && first.best.ahead(c.best) || mode != FIFO && first.isDueBefore(c)) {
			break
		}
		found := s.bestFiltered(item.number)
		if c.best = found.best; c.best != nil && (first.best == nil || c.before(first, mode)) {
			first = c
		}
		if looks += found.looks; looks >= maxLooksInPart {
			break
		}
	}
	return first
}

// inOrder yields the jobs of a group's backlog, best first, whichever way they are laid out.
func (b *backlog) inOrder(j *jobs) iter.Seq[standing] {
	return func(yield func(standing) bool) {
		id, left := b.first, b.listed
		listedBefore := func(late *standing) bool {
			for ; left > 0; left-- {
				e := j.get(id)
				s := e.standing(id)
				if late != nil && late.ahead(&s) {
					break
				}
				if !yield(s) {
					return false
				}
				id += JobID(e.at[byRank].after)
			}
			return true
		}
		before := func(x, y JobID) bool {
			first, second := j.standing(x), j.standing(y)
			return first.ahead(&second)
		}
		for lateID := range heapOrder(b.heap(j), before) {
			if late := j.standing(lateID); !listedBefore(&late) || !yield(late) {
				return
			}
		}
		listedBefore(nil)
	}
}

// heapOrder yields the items of a binary heap in order, without changing it.
func heapOrder[T any](items []T, before func(a, b T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		if len(items) == 0 {
			return
		}
		frontier := heap[int, byItem[T]]{order: byItem[T]{items, before}, items: []int{0}}
		for len(frontier.items) > 0 {
			at := frontier.top()
			if !yield(items[at]) {
				return
			}
			frontier.remove(0)
			for child := 2*at + 1; child <= 2*at+2 && child < len(items); child++ {
				frontier.push(child)
			}
		}
	}
}

// byItem orders positions by the items that are there.
type byItem[T any] struct {
	items []T
	less  func(a, b T) bool
}

func (o byItem[T]) before(a, b int) bool { return o.less(o.items[a], o.items[b]) }
func (byItem[T]) placed(int, int32)      {}
