package jobstore

import (
	"encoding/binary"
	"iter"
	"math/bits"
	"slices"

	"github.com/tidwall/btree"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Table holds the records of all jobs by their ids. It copies in O(1), like the B-trees beside it.
//
// There may be millions of jobs, so most records are stored encoded, in some 50 bytes without
// pointers that the garbage collector would have to follow. 64 jobs with neighbouring ids share a
// page, which holds their encoded records in one slice and the names that they share. A record is
// decoded whenever it is read. Jobs that run, or that a worker failed, are few and read often: their
// records are kept decoded.
type Table struct {
	pages *btree.Map[uint64, *jobPage] // by id / pageJobs; none is empty
	owner *tableOwner                  // of the pages that no copy of the table shares
	// recent holds pages that were changed lately, by their number modulo its length. A job's page is
	// looked up several times in each step of its life. Readers never write here.
	recent [recentPages]numberedPage
	// Jobs that are not final, and those that are.
	Active, Final int
	filling       uint64 // the page to which the last new job was added
	scratch       []byte // buffer in which write encodes a record

	// The name index; see nameindex.go.
	segments   *btree.Map[uint64, *segment] // by id / segmentJobs
	openNumber uint64                       // the segment to which the last new job was added
	open       *segment                     // that segment; nil: not looked up yet
	isCopy     bool

	payloads  blobTable // by job ID
	values    blobTable // see values.go
	lastValue uint64
}

const recentPages = 64

type numberedPage struct {
	number uint64
	page   *jobPage // nil: none
}

// tableOwner is only compared by its address.
type tableOwner struct{ _ byte }

func NewTable(store PayloadStore) *Table {
	return &Table{pages: new(btree.Map[uint64, *jobPage]), segments: new(btree.Map[uint64, *segment]), owner: new(tableOwner),
		payloads: newBlobTable(store), values: newBlobTable(store)}
}

// Copy returns a copy of the table. From now on both copy a page before they change it.
func (t *Table) Copy() *Table {
	next := *t
	next.pages, next.owner, next.scratch = t.pages.Copy(), new(tableOwner), nil
	next.segments, next.isCopy = t.segments.Copy(), true
	t.payloads.separate(&next.payloads)
	t.values.separate(&next.values)
	t.owner = new(tableOwner)
	return &next
}

// Len is the number of all jobs.
func (t *Table) Len() int { return t.Active + t.Final }

const pageJobs = 64

// jobPage holds up to 64 jobs whose ids follow each other: a job's slot is its id modulo 64.
//
// Invariants: active and final have no bit in common. The record of a job in one of them is either
// apart[at[slot]], or encoded in data from at[slot] on. Bytes in data are never overwritten, so
// decoded records may point into them.
type jobPage struct {
	owner         *tableOwner
	active, final uint64 // a bit for each job
	at            [pageJobs]uint32
	data          []byte
	unused        int // bytes in data of records that were replaced or dropped
	names         []string
	baseMs        int64  // EnqueuedMs of its first job
	placeLead     uint64 // Place - Id of that job
	apart         []apartJob
	results       *pageResults // nil: all are in the records
}

// apartJob is a job whose record is not in the data of its page: decoded, or encoded but long, so that
// it is not copied with its neighbours.
type apartJob struct {
	slot int
	rec  *Record // nil: the record is long
	long []byte
}

const (
	leastLong   = 1 << 10 // bytes of a long record
	leastUnused = 512
)

// placeOf a job in the table.
func placeOf(id uint64) (page uint64, slot int) { return id / pageJobs, int(id % pageJobs) }

func (p *jobPage) has(slot int) bool { return (p.active|p.final)>>slot&1 != 0 }

func (t *Table) Has(id uint64) bool {
	page, slot := placeOf(id)
	return t.on(page).has(slot)
}

// apartAt returns a job's position in apart, or -1.
func (p *jobPage) apartAt(slot int) int {
	if at := int(p.at[slot]); at < len(p.apart) && p.apart[at].slot == slot {
		return at
	}
	return -1
}

func (p *jobPage) putApart(job apartJob) {
	p.at[job.slot] = uint32(len(p.apart))
	p.apart = append(p.apart, job)
}

// Find returns the record of a job. Its payload and result may be missing: see Whole.
func (t *Table) Find(id uint64) (*Record, bool) { return t.Look(id, nil) }

// FindActive is Find for a job that is not final.
func (t *Table) FindActive(id uint64) (*Record, bool) {
	page, slot := placeOf(id)
	p := t.on(page)
	if p.active>>slot&1 == 0 {
		return nil, false
	}
	return p.read(id, slot, nil), true
}

// FindFinal is Find for a job that is final.
func (t *Table) FindFinal(id uint64) (*Record, bool) {
	page, slot := placeOf(id)
	p := t.on(page)
	if p.final>>slot&1 == 0 {
		return nil, false
	}
	return p.read(id, slot, nil), true
}

var noPage jobPage

func (t *Table) on(page uint64) *jobPage {
	if r := t.recent[page%recentPages]; r.number == page && r.page != nil {
		return r.page
	}
	if p, ok := t.pages.Get(page); ok {
		return p
	}
	return &noPage
}

// Look is Find with room for a decoded record, which is overwritten. Without room one is allocated.
func (t *Table) Look(id uint64, room *Record) (*Record, bool) {
	page, slot := placeOf(id)
	p := t.on(page)
	if !p.has(slot) {
		return nil, false
	}
	return p.read(id, slot, room), true
}

// LookFinal is Look for a job that is final, with room for its finish too.
func (t *Table) LookFinal(id uint64, room *FinishedRecord) (*Record, bool) {
	page, slot := placeOf(id)
	p := t.on(page)
	if p.final>>slot&1 == 0 {
		return nil, false
	}
	return p.readInto(id, slot, room.Room(), &room.finished), true
}

// read the record of a job that is there; see Look.
func (p *jobPage) read(id uint64, slot int, room *Record) *Record {
	return p.readInto(id, slot, room, nil)
}

func (p *jobPage) readInto(id uint64, slot int, room *Record, finish *logv1.FinishRecord) *Record {
	var data []byte
	if at := p.apartAt(slot); at < 0 {
		data = p.data[p.at[slot]:]
	} else if data = p.apart[at].long; data == nil {
		return p.apart[at].rec
	}
	if room == nil {
		room = NewRecord()
	}
	room.Job.Id = id
	p.decode(data, room, finish)
	return room
}

// Kind returns the kind of a job that is in the table.
func (t *Table) Kind(id uint64) string {
	page, slot := placeOf(id)
	p := t.on(page)
	if p.apartAt(slot) >= 0 {
		return p.read(id, slot, nil).Job.Kind
	}
	return p.kindOf(p.data[p.at[slot]:])
}

// KeepsDecoded reports whether the table may keep r itself, not an encoded copy.
func KeepsDecoded(r *Record) bool {
	return r.Job.State == logv1.State_STATE_RUNNING || len(r.Exclusions) > 0
}

// Set stores the record of a job. The payload is stored only with a new job; see ReplacePayload.
func (t *Table) Set(r *Record) {
	page, slot := placeOf(r.Job.Id)
	p := t.own(page)
	bit := uint64(1) << slot
	expected := len(p.apart) // running jobs will be written soon
	if !p.has(slot) {
		expected = pageJobs - slot
		if p.active|p.final == 0 {
			p.baseMs, p.placeLead = r.Job.EnqueuedMs, r.Job.Place-r.Job.Id
		}
		if page != t.filling {
			t.complete(t.filling)
			t.filling = page
		}
		t.payloads.put(r.Job.Id, r.Job.Payload)
		t.index(r)
	}
	t.clear(p, slot)
	if r.keptResult == 0 {
		t.setResult(p, slot, r.Job.Result)
	}
	if KeepsDecoded(r) {
		p.putApart(apartJob{slot: slot, rec: t.share(r)})
	} else {
		t.write(p, slot, r, expected)
	}
	if IsFinal(r.Job.State) {
		p.final |= bit
		t.Final++
	} else {
		p.active |= bit
		t.Active++
	}
	p.tidy()
}

// complete frees the room that a page has for more jobs.
func (t *Table) complete(page uint64) {
	if p := t.on(page); cap(p.data)-len(p.data) > len(p.data)/8 {
		t.own(page).fit(0)
	}
}

// Drop deletes a job that is in the table.
func (t *Table) Drop(r *Record) {
	page, slot := placeOf(r.Job.Id)
	p := t.own(page)
	if r.Payload > 0 {
		t.payloads.drop(r.Job.Id)
	}
	t.setResult(p, slot, nil)
	t.clear(p, slot)
	t.unindex(r.Job.Id)
	if p.active|p.final == 0 {
		t.pages.Delete(page)
		t.recent[page%recentPages] = numberedPage{}
		return
	}
	p.tidy()
}

// DropValues removes the payload and the result of a final job, and returns its new record.
func (t *Table) DropValues(old *Record) *Record {
	rec := old.Edit()
	rec.Payload, rec.Job.Payload, rec.keptResult, rec.Job.Result, rec.Job.ValuesDropped = 0, nil, 0, nil, true
	t.ReplacePayload(rec.Job.Id, nil)
	t.Set(rec)
	return rec
}

// own returns a page that may be changed. It copies the page if another table shares it, and makes it if
// there is none.
func (t *Table) own(page uint64) *jobPage {
	p := t.on(page)
	if p.owner != t.owner {
		p = p.copyFor(t.owner)
		t.pages.Set(page, p)
	}
	t.recent[page%recentPages] = numberedPage{page, p}
	return p
}

func (p *jobPage) copyFor(owner *tableOwner) *jobPage {
	next := *p
	next.owner, next.apart = owner, slices.Clone(p.apart)
	next.data, next.names = slices.Clip(p.data), slices.Clip(p.names) // so that append copies them
	if p.results != nil {
		results := *p.results
		next.results = &results
	}
	return &next
}

// clear deletes the record of a job, if there is one.
func (t *Table) clear(p *jobPage, slot int) {
	bit := uint64(1) << slot
	switch {
	case p.active&bit != 0:
		t.Active--
	case p.final&bit != 0:
		t.Final--
	default:
		return
	}
	p.active &^= bit
	p.final &^= bit
	if at := p.apartAt(slot); at >= 0 {
		last := len(p.apart) - 1
		p.at[p.apart[last].slot] = uint32(at)
		p.apart[at], p.apart[last] = p.apart[last], apartJob{}
		if p.apart = p.apart[:last]; last == 0 && cap(p.apart) > 4 {
			p.apart = nil
		}
		return
	}
	p.unused += recordLen(p.data[p.at[slot]:])
}

// write encodes a record. If the page has to grow, it gets room for the expected number of such
// records. The caller sets the job's bit in active or final.
func (t *Table) write(p *jobPage, slot int, r *Record, expected int) {
	record := p.encode(t.scratch[:0], r)
	if cap(record) <= wire.MaxScratch {
		t.scratch = record
	}
	if len(record) > leastLong {
		p.putApart(apartJob{slot: slot, long: slices.Clone(record)})
		return
	}
	if cap(p.data)-len(p.data) < len(record) {
		p.fit(max(len(record)*max(expected, 1), (len(p.data)-p.unused)/2))
	}
	p.at[slot] = uint32(len(p.data))
	p.data = append(p.data, record...)
}

// tidy drops unused bytes once they are more than the others. A page of only final jobs waits
// longer, because retention usually deletes the rest of them soon.
func (p *jobPage) tidy() {
	used := len(p.data) - p.unused
	if p.unused > leastUnused && p.unused > used && (p.active != 0 || p.unused > 3*used) {
		p.fit(0)
	}
}

// fit copies the records into a slice that has room for so many more bytes.
func (p *jobPage) fit(room int) {
	data := slices.Grow([]byte(nil), len(p.data)-p.unused+room) // with what the allocator rounds up
	for slot := range p.inData() {
		record := p.data[p.at[slot]:]
		p.at[slot] = uint32(len(data))
		data = append(data, record[:recordLen(record)]...)
	}
	p.data, p.unused = data, 0
}

// inData visits the slots whose records are in data.
func (p *jobPage) inData() iter.Seq[int] {
	there := p.active | p.final
	for _, a := range p.apart {
		there &^= 1 << a.slot
	}
	return eachBit(there)
}

func eachBit(set uint64) iter.Seq[int] {
	return func(visit func(int) bool) {
		for ; set != 0; set &= set - 1 {
			if !visit(bits.TrailingZeros64(set)) {
				return
			}
		}
	}
}

// Scan visits either the final jobs or the others, in the order of their ids. A record is valid only
// during the visit, and is sure to have its payload and result only if whole is true.
func (t *Table) Scan(final, whole bool, visit func(id uint64, r *Record) bool) {
	room := NewRecord()
	var payloads pageReader
	var buffer []byte
	t.pages.Scan(func(page uint64, p *jobPage) bool {
		which := p.active
		if final {
			which = p.final
		}
		if whole && which != 0 {
			payloads.read(t.payloads.on(page), which)
		}
		for slot := range eachBit(which) {
			id := page*pageJobs + uint64(slot)
			r := p.read(id, slot, room)
			if whole && len(r.Job.Payload) != r.Payload {
				r = r.changeable()
				r.Job.Payload = payloads.of[slot]
			}
			if whole && r.keptResult > 0 {
				r = r.changeable()
				r.Job.Result = t.Bytes(p.result(slot), &buffer)
			}
			if !visit(id, r) {
				return false
			}
		}
		return true
	})
}

// Down visits jobs from id most down to least, both included, until visit returns false. A record is
// valid only during the visit.
func (t *Table) Down(least, most uint64, active, final bool, visit func(r *Record) bool) (more bool) {
	walk := descent{least: least, most: most, active: active, final: final, room: NewRecord(), visit: visit}
	more = true
	t.pages.Descend(most/pageJobs, func(page uint64, p *jobPage) bool {
		if page < least/pageJobs {
			return false
		}
		more = walk.page(page, p, ^uint64(0))
		return more
	})
	return more
}

// descent holds the arguments of Down.
type descent struct {
	least, most   uint64
	active, final bool
	room          *Record
	visit         func(*Record) bool
}

// page visits the jobs in the given slots, highest first. It returns false once visit has.
func (d *descent) page(page uint64, p *jobPage, slots uint64) bool {
	which := uint64(0)
	if d.active {
		which |= p.active
	}
	if d.final {
		which |= p.final
	}
	for which &= slots; which != 0; {
		slot := bits.Len64(which) - 1
		which &^= 1 << slot
		if id := page*pageJobs + uint64(slot); d.least <= id && id <= d.most && !d.visit(p.read(id, slot, d.room)) {
			return false
		}
	}
	return true
}

// recordLen is the length of the encoded record with which data begins.
func recordLen(data []byte) int { return int(binary.LittleEndian.Uint16(data)) }
