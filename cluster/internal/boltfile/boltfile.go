// Package boltfile checks the structure of a bbolt database without bbolt.
//
// bbolt has checksums for its two meta pages only, and trusts every other page. A corrupt page can
// hide keys, or crash the process from a goroutine that bbolt starts while it opens the file.
package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
)

// The layout of a page: a header, one element for each key, then the keys and values without gaps.
const (
	headerBytes  = 16 // page ID (8), flags (2), number of elements (2), overflow pages (4)
	elementBytes = 16
	bucketBytes  = 16 // root page ID (8), sequence (8); with root 0, the bucket's only page follows
	metaBytes    = 64

	branchPage = 0x01
	leafPage   = 0x02
	bucketFlag = 0x01

	minPageBytes = 1 << 10
	maxPageBytes = 64 << 10
	// maxDepth is far above the depth of any real tree.
	maxDepth = 64
)

var native = binary.NativeEndian

// Visitor is called for each bucket with a nil key, then for each of its keys in ascending order.
// The slices point into the file's data.
type Visitor func(bucket, key, value []byte) error

// Walk checks every page that the newest transaction can reach, and returns that transaction's ID.
// Nested buckets are not supported.
func Walk(data []byte, visit Visitor) (txID uint64, err error) { return WalkTo(data, nil, visit) }

// WalkTo is Walk for only the pages that bbolt reads to get or put a key. It visits their other keys
// too. With a nil key it is Walk.
func WalkTo(data, key []byte, visit Visitor) (txID uint64, err error) {
	m, ok := newestMeta(data)
	if !ok {
		return 0, errors.New("neither of its two meta pages is valid")
	}
	if want := m.pages * m.pageBytes; uint64(len(data)) < want {
		return 0, fmt.Errorf("it is %d bytes, expected %d", len(data), want)
	}
	w := &walker{data: data, meta: m, used: make(map[uint64]bool)}
	return m.txID, w.tree(m.root, nil, nil, nil, 0, func(flags uint32, name, value []byte) error {
		if flags != bucketFlag || len(value) < bucketBytes {
			return fmt.Errorf("its bucket %q is invalid", name)
		}
		if err := visit(name, nil, nil); err != nil {
			return err
		}
		return w.bucket(value, key, func(flags uint32, key, value []byte) error {
			if flags != 0 {
				return fmt.Errorf("key %x has the flags %#x", key, flags)
			}
			return visit(name, key, value)
		})
	})
}

type meta struct{ pageBytes, root, pages, txID uint64 }

// newestMeta returns the meta page that bbolt uses: the valid one with the higher transaction ID.
func newestMeta(data []byte) (meta, bool) {
	first, found := metaAt(data, 0)
	for size := uint64(minPageBytes); size <= maxPageBytes; size *= 2 {
		if found && size != first.pageBytes {
			continue
		}
		if second, ok := metaAt(data, size); ok && (!found || second.txID > first.txID) {
			return second, true
		}
	}
	return first, found
}

// HasBothMetas reports whether both meta pages are valid. Otherwise the newest transaction may be lost.
func HasBothMetas(data []byte) bool {
	first, ok := metaAt(data, 0)
	if ok {
		_, ok = metaAt(data, first.pageBytes)
	}
	return ok
}

func metaAt(data []byte, offset uint64) (meta, bool) {
	if uint64(len(data)) < offset+headerBytes+metaBytes {
		return meta{}, false
	}
	b := data[offset+headerBytes:]
	sum := fnv.New64a()
	sum.Write(b[:metaBytes-8])
	m := meta{pageBytes: uint64(native.Uint32(b[8:])), root: native.Uint64(b[16:]), pages: native.Uint64(b[40:]), txID: native.Uint64(b[48:])}
	return m, sum.Sum64() == native.Uint64(b[metaBytes-8:])
}

type leafVisitor func(flags uint32, key, value []byte) error

type walker struct {
	data []byte
	meta meta
	used map[uint64]bool // by page ID
}

func (w *walker) bucket(value, only []byte, visit leafVisitor) error {
	root, inline := native.Uint64(value), value[bucketBytes:]
	if root != 0 && len(inline) == 0 {
		return w.tree(root, only, nil, nil, 0, visit)
	}
	if root != 0 || len(inline) < headerBytes || native.Uint16(inline[8:]) != leafPage {
		return errors.New("the header of a bucket is invalid")
	}
	list, end, err := elementsOf(inline, nil, nil)
	if err != nil {
		return fmt.Errorf("inline bucket: %w", err)
	}
	if end != uint64(len(inline)) {
		return errors.New("the keys of an inline bucket don't fill it")
	}
	return visitAll(list, visit)
}

// tree walks the pages below id, whose keys must be in [low, high). A nil bound is open. Unless
// only is nil, it descends only towards that key.
func (w *walker) tree(id uint64, only, low, high []byte, depth int, visit leafVisitor) error {
	if depth > maxDepth {
		return fmt.Errorf("page %d is nested too deeply", id)
	}
	page, err := w.page(id)
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	list, _, err := elementsOf(page, low, high)
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	leaf := native.Uint16(page[8:]) == leafPage
	if len(list) == 0 && (!leaf || native.Uint64(page[headerBytes:]) != 0) {
		return fmt.Errorf("page %d has lost its keys", id)
	}
	if leaf {
		return visitAll(list, visit)
	}
	for i, e := range list {
		next := high
		if i+1 < len(list) {
			next = list[i+1].key
		}
		if only != nil && (i > 0 && bytes.Compare(only, e.key) < 0 || i+1 < len(list) && bytes.Compare(only, next) >= 0) {
			continue
		}
		if err := w.tree(e.child, only, e.key, next, depth+1, visit); err != nil {
			return err
		}
	}
	return nil
}

// page returns a page together with its overflow pages, and marks them as used.
func (w *walker) page(id uint64) ([]byte, error) {
	if id < 2 || id >= w.meta.pages {
		return nil, errors.New("it is outside the database")
	}
	page := w.data[id*w.meta.pageBytes:]
	flags, count := native.Uint16(page[8:]), 1+uint64(native.Uint32(page[12:]))
	if native.Uint64(page) != id || flags != branchPage && flags != leafPage || id+count > w.meta.pages {
		return nil, errors.New("its header is invalid")
	}
	for i := id; i < id+count; i++ {
		if w.used[i] {
			return nil, errors.New("it overlaps another page")
		}
		w.used[i] = true
	}
	return page[:count*w.meta.pageBytes], nil
}

type element struct {
	key, value []byte
	flags      uint32 // leaf pages only
	child      uint64 // branch pages only
}

// elementsOf returns the elements of a page and the offset at which their data ends.
func elementsOf(page, low, high []byte) (list []element, end uint64, err error) {
	count, leaf := uint64(native.Uint16(page[10:])), native.Uint16(page[8:]) == leafPage
	if end = headerBytes + count*elementBytes; end > uint64(len(page)) {
		return nil, 0, errors.New("it has more keys than fit")
	}
	list = make([]element, count)
	for i := range list {
		at := uint64(headerBytes + i*elementBytes)
		e, raw := &list[i], page[at:]
		var valueBytes uint64
		if leaf {
			e.flags, valueBytes, raw = native.Uint32(raw), uint64(native.Uint32(raw[12:])), raw[4:]
		} else {
			e.child = native.Uint64(raw[8:])
		}
		start, keyBytes := at+uint64(native.Uint32(raw)), uint64(native.Uint32(raw[4:]))
		if start != end || keyBytes == 0 || start+keyBytes+valueBytes > uint64(len(page)) {
			return nil, 0, fmt.Errorf("key %d has an invalid position or size", i)
		}
		end = start + keyBytes + valueBytes
		e.key, e.value = page[start:start+keyBytes], page[start+keyBytes:end]
		if bytes.Compare(e.key, low) < 0 || high != nil && bytes.Compare(e.key, high) >= 0 || i > 0 && bytes.Compare(e.key, list[i-1].key) <= 0 {
			return nil, 0, fmt.Errorf("key %d is out of order", i)
		}
	}
	return list, end, nil
}

func visitAll(list []element, visit leafVisitor) error {
	for _, e := range list {
		if err := visit(e.flags, e.key, e.value); err != nil {
			return err
		}
	}
	return nil
}
