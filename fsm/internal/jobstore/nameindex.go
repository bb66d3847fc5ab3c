package jobstore

import (
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The name index finds the jobs of a queue or a user without reading the others. It is derived from
// the records and is in no snapshot.
//
// A B-tree entry for each job would make a waiting job much larger. But IDs only grow, and a job
// keeps its queue and user. So the index is split into segments of consecutive IDs. New jobs are
// appended to the open segment, which is sorted once when it is sealed. A lookup in a sealed segment
// is one binary search. Segments know names only by their hashes, so a lookup can also find a few
// other jobs.

const (
	segmentPages = 256
	segmentJobs  = segmentPages * pageJobs
	// bitmapLen is the length of a bitmap of a segment's jobs. It replaces a list that is as long.
	bitmapLen = segmentJobs / 16
)

// segment indexes the jobs with the same id / segmentJobs.
type segment struct {
	owner         *tableOwner
	queues, users postings
	// indexed counts the jobs in each of the postings, of which deleted are no longer in the table.
	indexed, deleted int
}

// postings map hashes of names to jobs, which they name by id % segmentJobs. Copies of a table share
// the slices, so no element is ever overwritten.
type postings struct {
	hashes []uint16 // ascending
	ends   []uint16 // the jobs of hashes[i] are in jobs[ends[i-1]:ends[i]], as a list or a bitmap
	jobs   []uint16
	added  []uint32 // hash<<16 | job, for the jobs that came after the last seal
}

// hashName is FNV-1a.
func hashName(name string) uint32 {
	h := uint32(2166136261)
	for i := range len(name) {
		h = (h ^ uint32(name[i])) * 16777619
	}
	return h
}

// hashIn shortens a hash differently in each segment, so that a small queue that collides with a
// large one in one segment does not in the others.
func hashIn(number uint64, hash uint32) uint16 {
	x := (uint64(hash) ^ number<<32) * 0x9E3779B97F4A7C15
	return uint16((x ^ x>>32) * 0x9E3779B97F4A7C15 >> 48)
}

// ownSegment returns a segment that may be changed, as own does for a page.
func (t *Table) ownSegment(number uint64) *segment {
	if number == t.openNumber && t.open != nil && t.open.owner == t.owner {
		return t.open
	}
	s, found := t.segments.Get(number)
	if !found || s.owner != t.owner {
		next := &segment{}
		if found {
			*next = *s
		}
		if t.isCopy { // only the original appends in place, beyond what its copies read
			next.queues.added, next.users.added = slices.Clip(next.queues.added), slices.Clip(next.users.added)
		}
		next.owner, s = t.owner, next
		t.segments.Set(number, s)
	}
	if number == t.openNumber {
		t.open = s
	}
	return s
}

// index adds a job that is about to enter the table. Only a restore returns to a sealed segment.
func (t *Table) index(r *Record) {
	number, job := r.Job.Id/segmentJobs, uint32(r.Job.Id%segmentJobs)
	if number != t.openNumber {
		t.seal(t.openNumber)
		t.open, t.openNumber = nil, number
	}
	s := t.ownSegment(number)
	s.queues.added = append(s.queues.added, uint32(hashIn(number, hashName(r.Job.Queue)))<<16|job)
	s.users.added = append(s.users.added, uint32(hashIn(number, hashName(r.Job.User)))<<16|job)
	s.indexed++
}

// unindex counts a job that has left the table. Its entries stay until half of the segment's are stale.
func (t *Table) unindex(id uint64) {
	number := id / segmentJobs
	s := t.ownSegment(number)
	if s.deleted++; number != t.openNumber && s.deleted > s.indexed/2 {
		t.seal(number)
	}
}

// seal sorts the new entries of a segment in, and drops those of deleted jobs.
func (t *Table) seal(number uint64) {
	s := t.ownSegment(number)
	if s.indexed, s.deleted = s.indexed-s.deleted, 0; s.indexed == 0 {
		t.segments.Delete(number)
		return
	}
	var live jobSet
	for page := range live {
		p := t.on(number*segmentPages + uint64(page))
		live[page] = p.active | p.final
	}
	s.queues, s.users = s.queues.sealed(&live), s.users.sealed(&live)
}

// sealed returns the postings of the live jobs.
func (p *postings) sealed(live *jobSet) postings {
	entries := sortByHash(slices.DeleteFunc(p.entries(), func(entry uint32) bool { return !live.has(uint16(entry)) }))
	var out postings
	for len(entries) > 0 {
		hash, n := entries[0]>>16, 1
		for n < len(entries) && entries[n]>>16 == hash {
			n++
		}
		out.jobs = appendJobs(out.jobs, entries[:n])
		out.hashes, out.ends, entries = append(out.hashes, uint16(hash)), append(out.ends, uint16(len(out.jobs))), entries[n:]
	}
	return postings{hashes: slices.Clone(out.hashes), ends: slices.Clone(out.ends), jobs: slices.Clone(out.jobs)} // without spare capacity
}

// appendJobs appends the jobs of one hash.
func appendJobs(jobs []uint16, entries []uint32) []uint16 {
	if len(entries) < bitmapLen {
		for _, entry := range entries {
			jobs = append(jobs, uint16(entry))
		}
		return jobs
	}
	var bitmap [bitmapLen]uint16
	for _, entry := range entries {
		bitmap[uint16(entry)/16] |= 1 << (entry % 16)
	}
	return append(jobs, bitmap[:]...)
}

// entries returns a new list of all entries, in the form of added.
func (p *postings) entries() []uint32 {
	entries := make([]uint32, 0, len(p.jobs)+len(p.added))
	for i, hash := range p.hashes {
		jobs := p.jobsAt(i)
		for at, word := range jobs {
			if len(jobs) < bitmapLen {
				entries = append(entries, uint32(hash)<<16|uint32(word))
				continue
			}
			for bit := range eachBit(uint64(word)) {
				entries = append(entries, uint32(hash)<<16|uint32(at*16+bit))
			}
		}
	}
	return append(entries, p.added...)
}

// sortByHash is a radix sort. With slices.Sort, sealing would delay a batch by a millisecond.
func sortByHash(entries []uint32) []uint32 {
	if slices.IsSorted(entries) {
		return entries
	}
	other := make([]uint32, len(entries))
	for _, shift := range []int{16, 24} {
		var next [257]int
		for _, entry := range entries {
			next[int(uint8(entry>>shift))+1]++
		}
		for digit := range 256 {
			next[digit+1] += next[digit]
		}
		for _, entry := range entries {
			digit := uint8(entry >> shift)
			other[next[digit]] = entry
			next[digit]++
		}
		entries, other = other, entries
	}
	return entries
}

func (p *postings) jobsAt(i int) []uint16 {
	if i == 0 {
		return p.jobs[:p.ends[0]]
	}
	return p.jobs[p.ends[i-1]:p.ends[i]]
}

// jobSet has a bit for each job of a segment, and one word for each page.
type jobSet [segmentPages]uint64

func (s *jobSet) add(job uint16)      { s[job/pageJobs] |= 1 << (job % pageJobs) }
func (s *jobSet) has(job uint16) bool { return s[job/pageJobs]>>(job%pageJobs)&1 != 0 }

// addAll adds the jobs of one hash.
func (s *jobSet) addAll(jobs []uint16) {
	for at, word := range jobs {
		if len(jobs) < bitmapLen {
			s.add(word)
		} else {
			s[at/4] |= uint64(word) << (at % 4 * 16)
		}
	}
}

// find sets into to the jobs with any of the hashes, and reports whether there is one.
func (p *postings) find(number uint64, hashes []uint32, into *jobSet) (found bool) {
	hit := func() {
		if !found { // most segments have no hit, and need not clear the set
			*into, found = jobSet{}, true
		}
	}
	for _, hash := range hashes {
		if i, ok := slices.BinarySearch(p.hashes, hashIn(number, hash)); ok {
			hit()
			into.addAll(p.jobsAt(i))
		}
	}
	if len(p.added) == 0 {
		return found
	}
	var wanted [1 << 16 / 64]uint64
	for _, hash := range hashes {
		short := hashIn(number, hash)
		wanted[short/64] |= 1 << (short % 64)
	}
	for _, entry := range p.added {
		if wanted[entry>>22]>>(entry>>16%64)&1 != 0 {
			hit()
			into.add(uint16(entry))
		}
	}
	return found
}

// Names selects the jobs that are in one of the queues and belong to one of the users. A nil list
// selects every job, and an empty one none.
type Names struct{ Queues, Users []string }

func hashNames(names []string) []uint32 {
	hashes := make([]uint32, len(names))
	for i, name := range names {
		hashes[i] = hashName(name)
	}
	return hashes
}

// DownNamed is Down for the jobs that names selects. It can also visit a few others.
func (t *Table) DownNamed(names Names, least, most uint64, active, final bool, visit func(r *Record) bool) (more bool) {
	if names.Queues == nil && names.Users == nil {
		return t.Down(least, most, active, final, visit)
	}
	queues, users := hashNames(names.Queues), hashNames(names.Users)
	walk := descent{least: least, most: most, active: active, final: final, room: NewRecord(), visit: visit}
	var inQueues, ofUsers jobSet
	for page := range inQueues {
		inQueues[page], ofUsers[page] = ^uint64(0), ^uint64(0)
	}
	more = true
	t.segments.Descend(most/segmentJobs, func(number uint64, s *segment) bool {
		if number < least/segmentJobs {
			return false
		}
		if names.Queues != nil && !s.queues.find(number, queues, &inQueues) || names.Users != nil && !s.users.find(number, users, &ofUsers) {
			return true
		}
		for i := segmentPages - 1; i >= 0 && more; i-- {
			if slots, page := inQueues[i]&ofUsers[i], number*segmentPages+uint64(i); slots != 0 {
				more = walk.page(page, t.on(page), slots)
			}
		}
		return more
	})
	return more
}

// CheckIndex returns an error unless the name index has every job exactly once under its queue and
// once under its user, and counts its stale entries correctly.
func (t *Table) CheckIndex() (err error) {
	jobs, room := 0, NewRecord()
	t.segments.Scan(func(number uint64, s *segment) bool {
		jobs += s.indexed - s.deleted
		if number != t.openNumber && (s.indexed == 0 || s.deleted > s.indexed/2 || len(s.queues.added) > 0) {
			err = fmt.Errorf("segment %d of the name index is not sealed", number)
		} else if !t.agrees(number, s, &s.queues, room, (*logv1.Job).GetQueue) || !t.agrees(number, s, &s.users, room, (*logv1.Job).GetUser) {
			err = fmt.Errorf("segment %d of the name index differs from its jobs", number)
		}
		return err == nil
	})
	if err == nil && jobs != t.Len() {
		err = fmt.Errorf("%d jobs, %d in the name index", t.Len(), jobs)
	}
	return err
}

func (t *Table) agrees(number uint64, s *segment, p *postings, room *Record, name func(*logv1.Job) string) bool {
	entries := p.entries()
	var seen jobSet
	live := 0
	for _, entry := range entries {
		r, ok := t.Look(number*segmentJobs+uint64(uint16(entry)), room)
		if !ok {
			continue
		}
		if seen.has(uint16(entry)) || hashIn(number, hashName(name(r.Job))) != uint16(entry>>16) {
			return false
		}
		seen.add(uint16(entry))
		live++
	}
	return slices.IsSorted(p.hashes) && len(entries) == s.indexed && live == s.indexed-s.deleted
}
