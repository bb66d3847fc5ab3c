package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Workers add two things to an unfinished job that no enqueue was charged for: its output, and the
// long error of its last attempt. Since format version 9, these extras get what the jobs leave of
// the byte quota of their user, queue and API key. Refusing them would fail the job, so a batch in
// which they grow drops older extras of the same holder instead.

// extrasHolder is a user, a queue or an API key.
type extrasHolder struct {
	of   uint8
	name string
}

// heldExtras is the sum of a holder's extras.
type heldExtras struct {
	extrasHolder
	bytes int64
}

// extras are those of one job.
type extras struct {
	holders [3]*heldExtras
	bytes   int64
	// rank puts waiting jobs first, and then running ones with the most bytes, to a power of two.
	rank int
}

type rankedExtras struct {
	extrasHolder
	rank int
	job  uint64
}

func rankedExtrasLess(a, b rankedExtras) bool {
	return cmp.Or(cmp.Compare(a.of, b.of), strings.Compare(a.name, b.name), cmp.Compare(a.rank, b.rank), cmp.Compare(a.job, b.job)) < 0
}

// extrasIndex is derived. It has only the unfinished jobs that have extras.
type extrasIndex struct {
	jobs  map[uint64]*extras
	held  map[extrasHolder]*heldExtras
	order *btree.BTreeG[rankedExtras]
	total int64
}

func newExtrasIndex() *extrasIndex {
	return &extrasIndex{map[uint64]*extras{}, map[extrasHolder]*heldExtras{}, newTree(rankedExtrasLess), 0}
}

const waitingRank = math.MinInt

func (m *machine) extrasBytes(j *logv1.Job) int64 {
	if isFinal(j.State) {
		return 0
	}
	return m.kept[j.Id] + int64(max(len(j.Error)-MaxAttemptErrorBytes, 0))
}

// set replaces the size of a job's extras, and reports whether they grew.
func (x *extrasIndex) set(j *logv1.Job, bytes int64) (grew bool) {
	e := x.jobs[j.Id]
	if e == nil {
		if bytes == 0 {
			return false
		}
		e = &extras{holders: [...]*heldExtras{x.holder(byUser, j.User), x.holder(byQueue, j.Queue), x.holder(byKey, keyName(j.By))}}
		x.jobs[j.Id] = e
	}
	old := *e
	x.total += bytes - old.bytes
	e.bytes, e.rank = bytes, -bits.Len64(uint64(bytes))
	if bytes == 0 {
		delete(x.jobs, j.Id)
	} else if j.State != running {
		e.rank = waitingRank
	}
	for _, h := range e.holders {
		if h.bytes += bytes - old.bytes; h.bytes == 0 {
			delete(x.held, h.extrasHolder)
		}
		if old.rank != e.rank && old.bytes > 0 {
			x.order.Delete(rankedExtras{h.extrasHolder, old.rank, j.Id})
		}
		if old.rank != e.rank && bytes > 0 {
			x.order.Set(rankedExtras{h.extrasHolder, e.rank, j.Id})
		}
	}
	return bytes > old.bytes
}

func (x *extrasIndex) holder(of uint8, name string) *heldExtras {
	key := extrasHolder{of, name}
	if x.held[key] == nil {
		x.held[key] = &heldExtras{extrasHolder: key}
	}
	return x.held[key]
}

func (x *extrasIndex) bytesOf(h extrasHolder) int64 {
	if held := x.held[h]; held != nil {
		return held.bytes
	}
	return 0
}

// indexExtras is called after a job's state, error or output has changed.
func (m *machine) indexExtras(j *logv1.Job) {
	if len(m.extras.jobs) == 0 && len(m.kept) == 0 && len(j.Error) <= MaxAttemptErrorBytes {
		return
	}
	if m.extras.set(j, m.extrasBytes(j)) && m.batch.rules >= formatBounds {
		m.batch.extended = append(m.batch.extended, j.Id)
	}
}

// extrasAllowed returns how many bytes of extras a holder may keep.
func (m *machine) extrasAllowed(h extrasHolder) int64 {
	var quota, jobs int64
	switch h.of {
	case byUser:
		_, quota = m.userQuota(h.name)
		if quota > 0 {
			jobs = m.userLive[h.name].bytes
		}
	case byQueue:
		q := m.queueLive[h.name]
		quota, jobs = q.rec.GetSettings().GetMaxBytes(), q.bytes
	case byKey:
		if quota = m.limitedKey(h.name).GetQuota().GetMaxBytes(); quota > 0 {
			jobs = m.ledger.keys[h.name][heldJobBytes]
		}
	}
	if quota == 0 {
		return math.MaxInt64
	}
	return max(quota-jobs, quota/leastExtrasShare)
}

// trimExtras runs at the end of a batch, so the output of a job that has just finished stays whole.
func (m *machine) trimExtras() {
	for _, id := range m.batch.extended {
		if e, unfinished := m.extras.jobs[id]; unfinished {
			for _, h := range e.holders {
				m.trimHolder(h)
			}
		}
	}
}

func (m *machine) trimHolder(h *heldExtras) {
	allowed := m.extrasAllowed(h.extrasHolder)
	for drops := 0; drops < maxExtrasDrops && h.bytes > allowed; drops++ {
		m.dropExtras(m.extras.firstOf(h.extrasHolder), h.bytes-allowed)
	}
}

func (x *extrasIndex) firstOf(h extrasHolder) (job uint64) {
	x.order.Ascend(rankedExtras{h, waitingRank, 0}, func(r rankedExtras) bool {
		job = r.job
		return false
	})
	return job
}

// dropExtras drops a job's oldest output, or shortens its error. A running job loses at most half of
// its output in one step, after which another job may have more.
func (m *machine) dropExtras(id uint64, over int64) {
	old, _ := m.jobs.FindActive(id)
	j, before := old.Job, m.kept[id]
	if len(j.Error) > MaxAttemptErrorBytes && (before == 0 || j.State == running) {
		rec := old.Edit()
		rec.Job.Error = strings.ToValidUTF8(j.Error[:MaxAttemptErrorBytes-len(shortenedMark)], "") + shortenedMark
		m.put(old, rec)
		return
	}
	keep := max(before-over, 0)
	if j.State == running {
		keep = max(keep, before/runningOutputDivisor)
	}
	m.trimOutput(id, keep)
	m.ledger.countOutput(j, m.kept[id]-before)
	m.indexExtras(j)
}

func (c *check) checkExtras() error {
	have := c.m.extras
	sameHeld := func(a, b *heldExtras) bool { return *a == *b }
	same := func(a, b *extras) bool {
		return a.bytes == b.bytes && a.rank == b.rank && slices.EqualFunc(a.holders[:], b.holders[:], sameHeld)
	}
	if !maps.EqualFunc(c.extras.jobs, have.jobs, same) || !maps.EqualFunc(c.extras.held, have.held, sameHeld) || c.extras.order.Len() != have.order.Len() ||
		c.extras.total != have.total {
		return fmt.Errorf("%d unfinished jobs have output or a long error, and %d are counted, or other amounts", len(c.extras.jobs), len(have.jobs))
	}
	return nil
}
