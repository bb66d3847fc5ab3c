package scheduler

import (
	"math/bits"
	"slices"

	"github.com/tidwall/btree"
)

// entry is what the board keeps of a waiting job, beside its id. It is small and without pointers:
// there may be millions of them.
type entry struct {
	place    Place
	group    uint32 // none: its coordinator holds it back
	priority int32
	at       [2]position // by ranking: in the backlog of its group, and in that of its queue
}

// standing is a job with all that order compares.
type standing struct {
	place    Place
	id       JobID
	group    uint32
	priority int32
}

func (e *entry) standing(id JobID) standing {
	return standing{place: e.place, id: id, group: e.group, priority: e.priority}
}

// ahead is the order of jobs inside one user, and of a fifo line: the larger priority, then the
// lower place, then the lower id.
func (s *standing) ahead(other *standing) bool {
	if s.priority != other.priority {
		return s.priority > other.priority
	}
	return s.older(other)
}

func (s *standing) older(other *standing) bool {
	if s.place != other.place {
		return s.place < other.place
	}
	return s.id < other.id
}

// jobs finds the entries of waiting jobs by id. Ids are drawn in order, so neighbours lie on one
// page: a map of the ids themselves would cost more memory, and a step into a cold part of it for
// each job. A page that a copy shares is replaced before it is changed.
//
// Reads may run at the same time as each other, and those of a copy at any time.
type jobs struct {
	pages  map[JobID]*page         // by id / pageJobs; none but last is empty
	tree   btree.Map[JobID, *page] // the same, to be copied
	last   *page                   // that was changed: most often it is the next one, too
	lastAt JobID
	copies uint64 // that were made
	count  int

	arrivals btree.Map[JobID, Place] // see Board.SetArrival; most jobs have none

	late records[[]JobID] // heaps of backlogs; not in copies
}

const pageJobs = 64

type page struct {
	used   uint64  // a bit for each job that waits
	copies uint64  // when it was made: if there were more since, one of them shares it
	jobs   []entry // by id, without gaps
}

func newJobs() jobs { return jobs{pages: make(map[JobID]*page)} }

// get returns the entry of a job to be read, or nil.
func (j *jobs) get(id JobID) *entry {
	p := j.last
	if p == nil || j.lastAt != id/pageJobs {
		if p = j.pages[id/pageJobs]; p == nil {
			return nil
		}
	}
	at, there := p.find(id)
	if !there {
		return nil
	}
	return &p.jobs[at]
}

func (p *page) find(id JobID) (at int, there bool) {
	bit := uint64(1) << (id % pageJobs)
	return bits.OnesCount64(p.used & (bit - 1)), p.used&bit != 0
}

// edit returns the entry of a waiting job to be changed, until a job is added or removed, or a copy
// is made.
func (j *jobs) edit(id JobID) *entry {
	p := j.own(id / pageJobs)
	at, _ := p.find(id)
	return &p.jobs[at]
}

// own returns a page that no copy shares, made if it is new.
func (j *jobs) own(at JobID) *page {
	p := j.last
	if p == nil || j.lastAt != at {
		if p != nil && p.used == 0 {
			delete(j.pages, j.lastAt)
			j.tree.Delete(j.lastAt)
		}
		p = j.pages[at]
	}
	if p == nil || p.copies != j.copies {
		fresh := &page{copies: j.copies}
		if p != nil {
			fresh.used, fresh.jobs = p.used, append(make([]entry, 0, cap(p.jobs)), p.jobs...)
		} else if before := j.pages[at-1]; before != nil && len(before.jobs) > pageJobs/2 {
			fresh.jobs = make([]entry, 0, pageJobs) // jobs pile up
		}
		p = fresh
		j.pages[at] = p
		j.tree.Set(at, p)
	}
	j.last, j.lastAt = p, at
	return p
}

// add stores an entry, unless there is one of its id: then it returns nil.
func (j *jobs) add(id JobID, e entry) *entry {
	p := j.own(id / pageJobs)
	at, there := p.find(id)
	if there {
		return nil
	}
	p.used |= 1 << (id % pageJobs)
	p.jobs = slices.Insert(p.jobs, at, e)
	j.count++
	return &p.jobs[at]
}

// remove forgets a waiting job.
func (j *jobs) remove(id JobID) {
	p := j.own(id / pageJobs)
	at, _ := p.find(id)
	p.used &^= 1 << (id % pageJobs)
	j.count--
	p.jobs = slices.Delete(p.jobs, at, at+1)
	if left := len(p.jobs); left > 0 && left <= cap(p.jobs)/4 {
		p.jobs = append(make([]entry, 0, 2*left), p.jobs...)
	}
}

// copy returns a copy for each alone.
func (j *jobs) copy() jobs {
	j.copies++
	return jobs{tree: *j.tree.Copy(), count: j.count, arrivals: *j.arrivals.Copy()}
}

// each visits every waiting job of a copy, by id.
func (j *jobs) each(visit func(*standing)) {
	j.tree.Scan(func(at JobID, p *page) bool {
		used := p.used
		for i := range p.jobs {
			s := p.jobs[i].standing(at*pageJobs + JobID(bits.TrailingZeros64(used)))
			visit(&s)
			used &= used - 1
		}
		return true
	})
}
