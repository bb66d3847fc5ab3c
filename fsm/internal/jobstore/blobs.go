package jobstore

import (
	"math/bits"
	"slices"

	"github.com/tidwall/btree"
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
	// maxLoose bytes stay in memory, so short-lived blobs never reach the store.
	maxLoose = 2 << 20
	// A blob of leastLarge bytes is stored immediately and separately, while the log entry that has
	// it is applied. The store can then refer to the log instead of writing a copy.
	leastLarge = 8 << 10
	// sweepPages is how many pages one batch looks at, and sweepBytes about how much it moves.
	sweepPages = 64
	sweepBytes = 1 << 20
)

// blobTable holds immutable byte strings by number, and moves them to a PayloadStore. It copies in
// O(1). Blobs with neighbouring numbers share a page, and the small ones of a page are stored
// together, so new blobs should have rising numbers.
type blobTable struct {
	store  PayloadStore                  // nil: all blobs stay in memory
	pages  *btree.Map[uint64, *blobPage] // none is empty
	owner  *tableOwner                   // of the pages that no copy of the table shares
	recent [recentPages]*blobPage        // as in Table
	fresh  freshBlobs

	loose      int                // bytes that are not in the store
	loosePages *btree.Set[uint64] // the pages that hold them
	maxLoose   int                // with more of them, pages are packed, the oldest first
	filling    uint64             // the page to which the last blob was added

	sawSparse bool // a blob was dropped from a sparse place; see Table.Sweep
	sweeping  bool // sweep has work, from page swept on
	swept     uint64
}

// blobPage holds up to 64 blobs. Each is either loose or live in one pack.
type blobPage struct {
	owner   *tableOwner
	number  uint64
	isLoose uint64            // a bit for each slot
	loose   *[pageJobs][]byte // nil if none is
	packs   []pack
}

// pack is what one call of Keep stored for a page.
type pack struct {
	StoredPayloads
	slots, live uint64   // that were stored, and that have not been dropped since
	ends        []uint32 // the offset after each stored blob
}

// span returns where the blob of a slot begins and ends.
func (k *pack) span(slot int) (from, to int) {
	i := bits.OnesCount64(k.slots & (1<<slot - 1))
	if i > 0 {
		from = int(k.ends[i-1])
	}
	return from, int(k.ends[i])
}

// packOf returns the position of the pack that holds a slot's blob, or -1.
func (p *blobPage) packOf(slot int) int {
	for i := range p.packs {
		if p.packs[i].live>>slot&1 != 0 {
			return i
		}
	}
	return -1
}

func newBlobTable(store PayloadStore) blobTable {
	return blobTable{store: store, pages: new(btree.Map[uint64, *blobPage]), owner: new(tableOwner),
		loosePages: new(btree.Set[uint64]), maxLoose: maxLoose}
}

// separate finishes a copy that was made by assignment.
func (b *blobTable) separate(next *blobTable) {
	next.pages, next.loosePages, next.fresh = b.pages.Copy(), b.loosePages.Copy(), freshBlobs{}
	b.owner, next.owner = new(tableOwner), new(tableOwner)
}

// on returns nil if there is no such page.
func (b *blobTable) on(page uint64) *blobPage {
	if p := b.recent[page%recentPages]; p != nil && p.number == page {
		return p
	}
	p, _ := b.pages.Get(page)
	return p
}

// own returns a version of a page that may be changed.
func (b *blobTable) own(p *blobPage) *blobPage {
	if p.owner != b.owner {
		next := &blobPage{owner: b.owner, number: p.number, isLoose: p.isLoose, packs: slices.Clone(p.packs)}
		if p.loose != nil {
			loose := *p.loose
			next.loose = &loose
		}
		p = next
		b.pages.Set(p.number, p)
	}
	b.recent[p.number%recentPages] = p
	return p
}

// put adds a blob under an unused number. The data must never change.
func (b *blobTable) put(id uint64, data []byte) {
	if len(data) == 0 {
		return
	}
	page, slot := placeOf(id)
	if page != b.filling {
		b.filling = page
		b.packOldest()
	}
	p := b.on(page)
	if p == nil {
		p = &blobPage{number: page}
	}
	if len(data) >= leastLarge && b.store != nil {
		b.fresh.add(id, data, b.maxLoose)
	}
	b.place(b.own(p), slot, data)
}

func (b *blobTable) place(p *blobPage, slot int, data []byte) {
	bit := uint64(1) << slot
	if len(data) >= leastLarge && b.store != nil {
		if stored := b.store.Keep([][]byte{data}); stored != nil {
			p.packs = append(p.packs, pack{stored, bit, bit, []uint32{uint32(len(data))}})
			return
		}
	}
	if p.loose == nil {
		p.loose = new([pageJobs][]byte)
		b.loosePages.Insert(p.number)
	}
	p.loose[slot] = data
	p.isLoose |= bit
	b.loose += len(data)
}

// drop deletes a blob, if there is one. Copies of the table can still read it.
func (b *blobTable) drop(id uint64) {
	page, slot := placeOf(id)
	p, bit := b.on(page), uint64(1)<<slot
	if p == nil {
		return
	}
	if p = b.own(p); p.isLoose&bit != 0 {
		b.loose -= len(p.loose[slot])
		p.loose[slot] = nil
		if p.isLoose &^= bit; p.isLoose == 0 {
			b.forgetLoose(p)
		}
	} else if i := p.packOf(slot); i >= 0 {
		k := &p.packs[i]
		from, to := k.span(slot)
		k.Free(to - from)
		b.sawSparse = b.sawSparse || k.Sparse()
		if k.live &^= bit; k.live == 0 { // The rest of the page must not keep its file open.
			p.packs = slices.Delete(p.packs, i, i+1)
		}
	}
	if p.isLoose == 0 && len(p.packs) == 0 {
		b.pages.Delete(page)
		b.recent[page%recentPages] = nil
	}
}

func (b *blobTable) forgetLoose(p *blobPage) {
	p.loose, p.isLoose = nil, 0
	b.loosePages.Delete(p.number)
}

// read returns a blob, which must not be changed, or nil. If it comes from the store, it is valid
// until the buffer is used again. With a nil buffer it stays valid.
func (b *blobTable) read(id uint64, buffer *[]byte) []byte {
	page, slot := placeOf(id)
	p := b.on(page)
	if p == nil {
		return nil
	}
	if p.isLoose>>slot&1 != 0 {
		return p.loose[slot]
	}
	i := p.packOf(slot)
	if i < 0 {
		return nil
	}
	from, to := p.packs[i].span(slot)
	data := b.fresh.find(id, to-from)
	switch {
	case data != nil:
		return data
	case buffer == nil:
		data = make([]byte, to-from)
	default:
		*buffer = slices.Grow((*buffer)[:0], to-from)
		data = (*buffer)[:to-from]
	}
	p.packs[i].Read(data, from)
	return data
}

// count returns the number of blobs and their total size.
func (b *blobTable) count() (blobs int, bytes int64) {
	b.pages.Scan(func(_ uint64, p *blobPage) bool {
		blobs += bits.OnesCount64(p.isLoose)
		for _, k := range p.packs {
			for slot := range eachBit(k.live) {
				from, to := k.span(slot)
				blobs, bytes = blobs+1, bytes+int64(to-from)
			}
		}
		return true
	})
	return blobs, bytes + int64(b.loose)
}

// packOldest stores loose blobs while there are too many, but only about sweepBytes of them. It
// reports whether few enough remain.
func (b *blobTable) packOldest() bool {
	for before := b.loose; b.loose > b.maxLoose && b.store != nil; {
		page, _ := b.loosePages.Min()
		if before-b.loose > sweepBytes || !b.pack(b.on(page)) {
			return false
		}
	}
	return true
}

// pack stores the loose blobs of a page, and reports whether the store took them.
func (b *blobTable) pack(p *blobPage) bool {
	stored := b.store.Keep(p.loose[:])
	if stored == nil {
		return false
	}
	p = b.own(p)
	ends, size := make([]uint32, 0, bits.OnesCount64(p.isLoose)), 0
	for slot := range eachBit(p.isLoose) {
		size += len(p.loose[slot])
		ends = append(ends, uint32(size))
	}
	p.packs = append(p.packs, pack{stored, p.isLoose, p.isLoose, ends})
	b.loose -= size
	b.forgetLoose(p)
	return true
}

// sweep packs blobs that the store did not take before, and then moves some out of sparse places.
func (b *blobTable) sweep() {
	if !b.packOldest() || !b.sweeping {
		return
	}
	var pages []*blobPage
	b.pages.Ascend(b.swept, func(_ uint64, p *blobPage) bool {
		pages = append(pages, p)
		return len(pages) < sweepPages
	})
	moved := 0
	for _, p := range pages {
		for i := len(p.packs) - 1; i >= 0; i-- {
			if !p.packs[i].Sparse() {
				continue
			}
			if moved > sweepBytes {
				return
			}
			p = b.own(p)
			moved += b.move(p, i)
		}
		b.swept = p.number + 1
	}
	if len(pages) < sweepPages { // those were the last
		b.swept, b.sweeping = 0, false
	}
}

// move places the live blobs of a pack again, and returns their size.
func (b *blobTable) move(p *blobPage, i int) (size int) {
	k := p.packs[i]
	p.packs = slices.Delete(p.packs, i, i+1)
	for slot := range eachBit(k.live) {
		from, to := k.span(slot)
		data := make([]byte, to-from)
		k.Read(data, from)
		b.place(p, slot, data)
		size += len(data)
	}
	return size
}

// freshBlobs caches the newest large blobs. A job is often claimed immediately, and all who wait
// for a result read it at the same time.
type freshBlobs struct {
	list  []freshBlob // oldest first
	bytes int
}

type freshBlob struct {
	id   uint64
	data []byte
}

func (f *freshBlobs) add(id uint64, data []byte, maxBytes int) {
	f.list = append(f.list, freshBlob{id, data})
	for f.bytes += len(data); f.bytes > maxBytes; f.list = f.list[1:] {
		f.bytes -= len(f.list[0].data)
		f.list[0] = freshBlob{}
	}
}

// find returns the current blob with a number, which has the given size, or nil.
func (f *freshBlobs) find(id uint64, size int) []byte {
	for i := len(f.list) - 1; i >= 0 && size >= leastLarge; i-- {
		if f.list[i].id == id {
			return f.list[i].data
		}
	}
	return nil
}

// pageReader reads the blobs of one page after another, with one read for each pack.
type pageReader struct {
	of     [pageJobs][]byte // by slot; valid until the next read
	buffer []byte
}

// read collects at least the blobs in the given slots of a page, which may be nil.
func (r *pageReader) read(p *blobPage, slots uint64) {
	if clear(r.of[:]); p == nil {
		return
	}
	if p.loose != nil {
		r.of = *p.loose
	}
	r.buffer = r.buffer[:0]
	for _, k := range p.packs {
		if k.live&slots == 0 {
			continue
		}
		at, size := len(r.buffer), int(k.ends[len(k.ends)-1])
		r.buffer = slices.Grow(r.buffer, size)[:at+size]
		data := r.buffer[at:]
		k.Read(data, 0)
		for slot := range eachBit(k.live) {
			from, to := k.span(slot)
			r.of[slot] = data[from:to:to]
		}
	}
}
