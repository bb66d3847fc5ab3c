package fairlane

import (
	"container/list"
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// A replay needs all earlier children again. This file keeps it from reading them one at a time.

const (
	maxCachedBytes = 16 << 20
	// cachedOverhead estimates the memory of a child beyond its encoded size.
	cachedOverhead = 700
)

// childCache keeps the succeeded children of suspended jobs, in case they resume in the same session.
// Such a child cannot change or be deleted before its parent has finished. The zero value is empty,
// and it is safe for concurrent use.
type childCache struct {
	mu       sync.Mutex
	byParent map[JobID]*list.Element
	byAge    list.List // of cachedFamily
	bytes    int
}

type cachedFamily struct {
	parent   JobID
	children []*JobInfo
	bytes    int
}

// put keeps as many of the children as fit, and evicts those of the longest suspended jobs.
func (c *childCache) put(parent JobID, ended map[JobID]*JobInfo) {
	family := cachedFamily{parent: parent}
	for _, child := range ended {
		if bytes := family.bytes + proto.Size(child) + cachedOverhead; child.GetState() == StateSucceeded && bytes <= maxCachedBytes {
			family.children, family.bytes = append(family.children, child), bytes
		}
	}
	if len(family.children) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.remove(parent); c.byParent == nil {
		c.byParent = map[JobID]*list.Element{}
	}
	c.byParent[parent] = c.byAge.PushBack(family)
	for c.bytes += family.bytes; c.bytes > maxCachedBytes; {
		c.remove(c.byAge.Front().Value.(cachedFamily).parent)
	}
}

// take removes and returns a job's children.
func (c *childCache) take(parent JobID) []*JobInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.remove(parent)
}

func (c *childCache) remove(parent JobID) []*JobInfo {
	element := c.byParent[parent]
	if element == nil {
		return nil
	}
	family := c.byAge.Remove(element).(cachedFamily)
	delete(c.byParent, parent)
	c.bytes -= family.bytes
	return family.children
}

// noteEnded keeps the finished ones among these children. r.mu is held.
func (r *resumption) noteEnded(children []*JobInfo) {
	for _, child := range children {
		if Final(child.GetState()) && !child.GetRedacted() {
			r.ended[OriginOf(child)] = child
		}
	}
}

// noteStored lists the children of earlier attempts that have to be read. r.mu is held.
func (r *resumption) noteStored() {
	for _, c := range r.saved {
		if id := c.GetChild(); id != 0 && !c.GetNeedsRetry() && r.ended[JobID(id)] == nil {
			r.unfetched = append(r.unfetched, id)
		}
	}
	slices.Sort(r.unfetched)
}

// prefetch reads a page of children if this one is from an earlier attempt and has not been read.
func (r *resumption) prefetch(ctx context.Context, id uint64) error {
	if err := r.fetching.enter(ctx); err != nil {
		return err
	}
	defer r.fetching.leave()
	from, found := slices.BinarySearch(r.unfetched, id)
	if !found {
		return nil
	}
	// A cursor can have skipped the older children, so they are read only for a handler that goes back.
	if id < r.fetched {
		from = max(from+1-maxListed, 0)
	}
	ids := slices.Clone(r.unfetched[from:min(from+maxListed, len(r.unfetched))])
	res, err := r.cluster.ListPrerequisites(ctx, &fairlanev1.ListPrerequisitesRequest{
		Id: uint64(r.job), Children: true, ChildIds: ids, Results: true, Limit: maxListed,
	})
	if err != nil {
		return err
	}
	read := len(ids)
	if last := res.GetNextAfterId(); last != 0 {
		read, _ = slices.BinarySearch(ids, last+1)
	}
	r.unfetched, r.fetched = slices.Delete(r.unfetched, from, from+read), id
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noteEnded(res.GetJobs())
	return nil
}
