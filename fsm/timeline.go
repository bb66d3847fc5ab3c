package fsm

import (
	"slices"
	"sort"
)

// stamp orders by time, then by a unique number.
type stamp struct {
	at int64
	id uint64
}

func stampLess(a, b stamp) bool { return a.at < b.at || a.at == b.at && a.id < b.id }

// timeline is an ordered set of stamps. Timers and finished jobs mostly enter at its end and leave
// at its start, where it is several times cheaper than a B-tree. The zero value is empty. Reads may
// run concurrently with each other.
type timeline struct {
	// blocks are in order. Only a sole block can be empty, and two neighbors together hold more than
	// blockStamps/2.
	blocks []block
	count  int
}

type block struct {
	stamps []stamp // sorted; at most blockStamps
	shared bool    // a copy of the timeline reads them too
}

const blockStamps = 128

func (b *block) last() stamp { return b.stamps[len(b.stamps)-1] }

// own returns the stamps, which the caller may change.
func (b *block) own() []stamp {
	if b.shared {
		*b = block{stamps: slices.Clone(b.stamps)}
	}
	return b.stamps
}

func (t *timeline) Len() int { return t.count }

func (t *timeline) Min() (stamp, bool) {
	if t.count == 0 {
		return stamp{}, false
	}
	return t.blocks[0].stamps[0], true
}

func (t *timeline) Max() (stamp, bool) {
	if t.count == 0 {
		return stamp{}, false
	}
	return t.blocks[len(t.blocks)-1].last(), true
}

// search returns the position of the first stamp that is not before s, or the end of the last block.
// The timeline must not be empty.
func (t *timeline) search(s stamp) (in, at int, found bool) {
	in = len(t.blocks) - 1
	if in > 0 && !stampLess(t.blocks[in-1].last(), s) {
		if in = 0; stampLess(t.blocks[0].last(), s) {
			in = sort.Search(len(t.blocks), func(i int) bool { return !stampLess(t.blocks[i].last(), s) })
		}
	}
	stamps := t.blocks[in].stamps
	if stampLess(stamps[len(stamps)-1], s) {
		return in, len(stamps), false
	}
	if stampLess(stamps[0], s) {
		at = sort.Search(len(stamps), func(i int) bool { return !stampLess(stamps[i], s) })
	}
	return in, at, stamps[at] == s
}

// From returns the first stamp that is not before s.
func (t *timeline) From(s stamp) (stamp, bool) {
	if newest, any := t.Max(); !any || stampLess(newest, s) {
		return stamp{}, false
	}
	in, at, _ := t.search(s)
	return t.blocks[in].stamps[at], true
}

func (t *timeline) Has(s stamp) bool {
	first, any := t.From(s)
	return any && first == s
}

// Backward yields the stamps, the newest first.
func (t *timeline) Backward(yield func(stamp) bool) {
	for _, b := range slices.Backward(t.blocks) {
		for _, s := range slices.Backward(b.stamps) {
			if !yield(s) {
				return
			}
		}
	}
}

// Set adds a stamp unless it is there.
func (t *timeline) Set(s stamp) {
	var in, at int
	if t.count > 0 {
		var found bool
		if in, at, found = t.search(s); found {
			return
		}
	} else if t.blocks == nil {
		t.blocks = []block{{}}
	}
	if len(t.blocks[in].stamps) == blockStamps {
		in, at = t.split(in, at)
	}
	b := &t.blocks[in]
	b.stamps = append(b.own(), s)
	if last := len(b.stamps) - 1; at < last {
		copy(b.stamps[at+1:], b.stamps[at:last])
		b.stamps[at] = s
	}
	t.count++
}

// split divides a full block, and returns what becomes of a position in it. The last block is cut
// as late as possible, so that a timeline that grows at its end has full blocks.
func (t *timeline) split(in, at int) (newIn, newAt int) {
	stamps, cut := t.blocks[in].stamps, blockStamps/2
	if in == len(t.blocks)-1 {
		cut = max(cut, at)
	}
	t.blocks[in].stamps = stamps[:cut]
	t.blocks = slices.Insert(t.blocks, in+1, block{stamps: append(make([]stamp, 0, blockStamps), stamps[cut:]...)})
	if at < cut {
		return in, at
	}
	return in + 1, at - cut
}

// Delete removes a stamp if it is there.
func (t *timeline) Delete(s stamp) {
	if t.count == 0 {
		return
	}
	in, at, found := t.search(s)
	if !found {
		return
	}
	b := &t.blocks[in]
	if at == 0 && in < len(t.blocks)-1 { // only the last block is likely to need its capacity
		b.stamps = b.stamps[1:]
	} else {
		b.stamps = b.own()
		b.stamps = append(b.stamps[:at], b.stamps[at+1:]...)
	}
	t.count--
	if len(b.stamps) > blockStamps/2 || len(t.blocks) == 1 {
		return
	}
	switch {
	case len(b.stamps) > 0:
		t.mergeIfSparse(in + 1)
	case in == 0:
		*b, t.blocks = block{}, t.blocks[1:]
	default:
		t.blocks = slices.Delete(t.blocks, in, in+1)
	}
	t.mergeIfSparse(in)
}

// mergeIfSparse joins a block to the one before it if both exist and are nearly empty.
func (t *timeline) mergeIfSparse(in int) {
	if in == 0 || in >= len(t.blocks) || len(t.blocks[in-1].stamps)+len(t.blocks[in].stamps) > blockStamps/2 {
		return
	}
	before := &t.blocks[in-1]
	before.stamps = append(before.own(), t.blocks[in].stamps...)
	t.blocks = slices.Delete(t.blocks, in, in+1)
}

// Copy returns a timeline that later changes do not affect. It costs one step per block.
func (t *timeline) Copy() timeline {
	for i := range t.blocks {
		t.blocks[i].shared = true
	}
	return timeline{blocks: slices.Clone(t.blocks), count: t.count}
}
