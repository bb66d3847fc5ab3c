package jobstore

import logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"

// The table keeps payloads under the IDs of their jobs. Results, output and checkpoints do not come
// in that order, so they are values: blobs that are numbered as they come. The numbers are local to
// a process, and no outcome may depend on them.

// leastStored is the size of the smallest value that goes to the store. A shorter one takes less
// memory than the record that refers to it.
const leastStored = 256

// Value is an immutable byte string that is either in memory or kept by a Table. The zero value is
// empty.
type Value struct {
	data []byte
	id   uint64 // in the table; 0: it is data
	size int
}

// ValueOf returns a value in memory. The data must never change.
func ValueOf(data []byte) Value { return Value{data: data, size: len(data)} }

// Len is the value's size in bytes.
func (v Value) Len() int { return v.size }

// IsKept reports whether the table holds the value.
func (v Value) IsKept() bool { return v.id != 0 }

// Keep returns an equal value that the table holds, unless it is short. Its holder must pass that
// one to Free or Replace.
func (t *Table) Keep(v Value) Value {
	if v.IsKept() || v.size < leastStored {
		return v
	}
	t.lastValue++
	t.values.put(t.lastValue, v.data)
	return Value{id: t.lastValue, size: v.size}
}

// Free releases a value. Earlier copies of the table can still read it.
func (t *Table) Free(v Value) {
	if v.IsKept() {
		t.values.drop(v.id)
	}
}

// Replace keeps a value and frees its predecessor, which may be the same one.
func (t *Table) Replace(old, v Value) Value {
	if v = t.Keep(v); v.id != old.id {
		t.Free(old)
	}
	return v
}

// Bytes returns the content of a value, which must not be changed. It may read from the store. If
// buffer is not nil, the content is valid only until that is used again.
func (t *Table) Bytes(v Value, buffer *[]byte) []byte {
	if !v.IsKept() {
		return v.data
	}
	data := t.values.read(v.id, buffer)
	if len(data) != v.size {
		panic("broken invariant: a value is read after it was freed")
	}
	return data
}

// KeptValues returns the number and total size of the values that were not freed, apart from results.
func (t *Table) KeptValues() (values int, bytes int64) {
	values, bytes = t.values.count()
	t.pages.Scan(func(_ uint64, p *jobPage) bool {
		if p.results != nil {
			for slot := range eachBit(p.results.slots) {
				values, bytes = values-1, bytes-int64(p.results.size[slot])
			}
		}
		return true
	})
	return values, bytes
}

// Sweep does a bounded part of the store's upkeep. It is called after each batch.
func (t *Table) Sweep() {
	p, v := &t.payloads, &t.values
	if (p.sawSparse || v.sawSparse) && !p.sweeping && !v.sweeping { // Both may use the sparse place.
		p.sawSparse, v.sawSparse, p.sweeping, v.sweeping = false, false, true, true
	}
	p.sweep()
	v.sweep()
}

// ReplacePayload changes the payload of a job. The caller then stores the record with the new size.
func (t *Table) ReplacePayload(id uint64, payload []byte) {
	t.payloads.drop(id)
	t.payloads.put(id, payload)
}

// pageResults are the results that the table keeps for the jobs of a page.
type pageResults struct {
	slots uint64
	id    [pageJobs]uint64
	size  [pageJobs]uint32
}

// result returns the empty value if a job's result is in its record.
func (p *jobPage) result(slot int) Value {
	if p.results == nil {
		return Value{}
	}
	return Value{id: p.results.id[slot], size: int(p.results.size[slot])}
}

// setResult frees a job's result, and keeps the new one if it is too long for the record.
func (t *Table) setResult(p *jobPage, slot int, result []byte) {
	if p.results == nil && len(result) < leastStored {
		return
	}
	if p.results == nil {
		p.results = new(pageResults)
	}
	r, v := p.results, t.Replace(p.result(slot), ValueOf(result))
	if v.IsKept() {
		r.slots, r.id[slot], r.size[slot] = r.slots|1<<slot, v.id, uint32(v.size)
	} else if r.slots, r.id[slot], r.size[slot] = r.slots&^(1<<slot), 0, 0; r.slots == 0 {
		p.results = nil
	}
}

// Whole returns the job of a record with its payload and result, which it may read from the store.
// It fills them into the record, unless that is the table's own.
func (t *Table) Whole(r *Record) *logv1.Job {
	if len(r.Job.Payload) != r.Payload {
		r = r.changeable()
		r.Job.Payload = t.payloads.read(r.Job.Id, nil)
	}
	if len(r.Job.Result) < int(r.keptResult) {
		r = r.changeable()
		r.Job.Result = t.Result(r)
	}
	return r.Job
}

// Result returns the result of a record's job, which it may read from the store.
func (t *Table) Result(r *Record) []byte {
	if r.keptResult == 0 {
		return r.Job.Result
	}
	page, slot := placeOf(r.Job.Id)
	return t.Bytes(t.on(page).result(slot), nil)
}

func (r *Record) changeable() *Record {
	if r.shared {
		return r.Edit()
	}
	return r
}

// share returns the record that the table keeps decoded. Only a running job holds on to its
// payload: it is read often, and the workers' slots limit how many there are.
func (t *Table) share(r *Record) *Record {
	if r.Job.State == logv1.State_STATE_RUNNING {
		t.Whole(r)
		return r
	}
	r = r.Edit()
	r.Job.Payload, r.shared = nil, true
	return r
}
