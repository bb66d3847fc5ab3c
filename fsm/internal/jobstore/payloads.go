package jobstore

import (
	"bytes"
	"slices"
)

// PayloadStore is fsm.PayloadStore, which documents the methods.
type PayloadStore interface {
	Keep(payloads [][]byte) StoredPayloads
}

// StoredPayloads is fsm.StoredPayloads, which documents the methods.
type StoredPayloads interface {
	Read(data []byte, offset int)
	Free(size int)
	Sparse() bool
}

const (
	// maxLoose bytes of payloads stay in memory: few waiting jobs cost no store anything.
	maxLoose = 2 << 20
	// A payload of leastLarge bytes is stored immediately and separately, while the log entry that has it
	// is applied. The store can then refer to the log instead of writing a copy.
	leastLarge = 8 << 10
	// sweepPages is how many pages one batch looks at, and sweepBytes about how much it moves.
	sweepPages = 64
	sweepBytes = 1 << 20
)

// packedPayloads are payloads of jobs of one page in a store. They are never changed.
type packedPayloads struct {
	StoredPayloads
	at [pageJobs + 1]uint32 // where the payload of each slot begins; the next one's begin is its end
	// replaced has a bit for each slot whose payload here is out of date.
	replaced uint64
}

func (p *packedPayloads) size(slot int) int {
	if p.replaced>>slot&1 != 0 {
		return 0
	}
	return int(p.at[slot+1] - p.at[slot])
}

// payload of a job, nil if it has none.
func (p *jobPage) payload(slot int) []byte {
	if p.loose != nil && p.loose[slot] != nil {
		return p.loose[slot]
	}
	for _, packed := range p.packed {
		if size := packed.size(slot); size > 0 {
			data := make([]byte, size)
			packed.Read(data, int(packed.at[slot]))
			return data
		}
	}
	return nil
}

// freshPayloads caches the newest large payloads, because their jobs are often claimed immediately.
type freshPayloads struct {
	list  []freshPayload // oldest first
	bytes int
}

type freshPayload struct {
	id   uint64
	data []byte
}

func (f *freshPayloads) add(id uint64, data []byte, maxBytes int) {
	f.list = append(f.list, freshPayload{id, data})
	for f.bytes += len(data); f.bytes > maxBytes; f.list = f.list[1:] {
		f.bytes -= len(f.list[0].data)
		f.list[0] = freshPayload{}
	}
}

// find returns the current payload of a job, which has the given size, or nil.
func (f *freshPayloads) find(id uint64, size int) []byte {
	for i := len(f.list) - 1; i >= 0 && size >= leastLarge; i-- {
		if f.list[i].id == id {
			return f.list[i].data
		}
	}
	return nil
}

// pagePayloads reads the payloads of one page after another into the same buffer.
type pagePayloads struct {
	of     [pageJobs][]byte // by slot; valid until the next read
	buffer []byte
}

// read collects the payloads that a page has in memory or in the given pieces. It returns how many
// bytes of them came from the store.
func (r *pagePayloads) read(p *jobPage, pieces []*packedPayloads) (size int) {
	if clear(r.of[:]); p.loose != nil {
		r.of = *p.loose
	}
	total := 0
	for _, packed := range pieces {
		total += int(packed.at[pageJobs])
	}
	r.buffer = slices.Grow(r.buffer[:0], total)
	rest := r.buffer[:total]
	for _, packed := range pieces {
		data := rest[:packed.at[pageJobs]]
		rest = rest[len(data):]
		packed.Read(data, 0)
		for slot := range eachBit(p.active | p.final) {
			if from, to := packed.at[slot], packed.at[slot+1]; packed.size(slot) > 0 {
				r.of[slot] = data[from:to:to]
				size += int(to - from)
			}
		}
	}
	return size
}

// unpackSparse moves the payloads of sparse pieces back into memory, and returns their size.
func (p *jobPage) unpackSparse() (size int) {
	var sparse, kept []*packedPayloads
	for _, packed := range p.packed {
		if packed.Sparse() {
			sparse = append(sparse, packed)
		} else {
			kept = append(kept, packed)
		}
	}
	var payloads pagePayloads
	size = payloads.read(p, sparse)
	p.loose, p.packed = new([pageJobs][]byte), kept
	for slot, payload := range payloads.of {
		p.loose[slot] = bytes.Clone(payload) // so that one job doesn't keep the whole buffer alive
	}
	return size
}

func (t *Table) keepPayload(p *jobPage, id uint64, payload []byte) {
	_, slot := placeOf(id)
	if len(payload) == 0 {
		return
	}
	if len(payload) >= leastLarge && t.store != nil {
		t.fresh.add(id, payload, t.maxLoose)
		if stored := t.store.Keep([][]byte{payload}); stored != nil {
			packed := &packedPayloads{StoredPayloads: stored}
			for next := slot + 1; next <= pageJobs; next++ {
				packed.at[next] = uint32(len(payload))
			}
			p.packed = append(slices.Clip(p.packed), packed)
			return
		}
		t.sweeping = true // to try again
	}
	if p.loose == nil {
		p.loose = new([pageJobs][]byte)
	}
	p.loose[slot] = payload
	t.loose += len(payload)
}

// ReplacePayload changes the payload of a job whose record is encoded. The caller then stores the
// record with the new size.
func (t *Table) ReplacePayload(id uint64, payload []byte) {
	page, slot := placeOf(id)
	p := t.own(page)
	t.dropPayload(p, slot)
	var pieces []*packedPayloads // a new list: copies of the table share the old one
	for _, packed := range p.packed {
		if packed.size(slot) > 0 {
			packed = &packedPayloads{packed.StoredPayloads, packed.at, packed.replaced | 1<<slot}
		}
		for other := range eachBit(p.active | p.final) {
			if packed.size(other) > 0 {
				pieces = append(pieces, packed)
				break
			}
		}
	}
	p.packed = pieces
	if t.keepPayload(p, id, payload); page < t.packed { // complete does not return to this page
		t.pack(p)
	}
}

// dropPayload of a job that is deleted.
func (t *Table) dropPayload(p *jobPage, slot int) {
	if p.loose != nil && p.loose[slot] != nil {
		t.loose -= len(p.loose[slot])
		p.loose[slot] = nil
		return
	}
	for i, packed := range p.packed {
		if size := packed.size(slot); size > 0 {
			packed.Free(size)
			t.sweeping = t.sweeping || packed.Sparse()
			if size == int(packed.at[pageJobs]) { // Other jobs of the page must not keep its file open.
				p.packed = slices.Concat(p.packed[:i], p.packed[i+1:])
			}
			return
		}
	}
}

// pack stores the loose payloads of a page if there are too many in all. It reports whether the store took them.
func (t *Table) pack(p *jobPage) bool {
	if t.loose <= t.maxLoose || p.loose == nil || t.store == nil {
		return true
	}
	packed := &packedPayloads{StoredPayloads: t.store.Keep(p.loose[:])}
	if packed.StoredPayloads == nil {
		t.sweeping = true // to try again
		return false
	}
	for slot, payload := range p.loose {
		packed.at[slot+1] = packed.at[slot] + uint32(len(payload))
	}
	t.loose -= int(packed.at[pageJobs])
	p.loose, p.packed = nil, append(slices.Clip(p.packed), packed)
	return true
}

// Sweep packs payloads that the store did not take before, and moves those out of its sparse places. It
// does a part of that after each batch.
func (t *Table) Sweep() {
	if !t.sweeping {
		return
	}
	var pages []uint64
	t.pages.Ascend(t.swept, func(page uint64, _ *jobPage) bool {
		pages = append(pages, page)
		return len(pages) < sweepPages
	})
	moved := 0
	for _, page := range pages {
		p := t.on(page)
		if slices.ContainsFunc(p.packed, (*packedPayloads).Sparse) {
			p = t.own(page)
			size := p.unpackSparse()
			t.loose += size
			moved += size
		}
		if p.loose != nil && page != t.filling && t.loose > t.maxLoose && !t.pack(t.own(page)) {
			return
		}
		if t.swept = page + 1; moved > sweepBytes {
			return
		}
	}
	if len(pages) < sweepPages { // those were the last
		t.swept, t.sweeping = 0, false
	}
}
