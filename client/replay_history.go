package fairlane

import (
	"cmp"
	"slices"
	"strings"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	checkpointError = fairlanev1.CheckpointType_CHECKPOINT_TYPE_ERROR
	checkpointWait  = fairlanev1.CheckpointType_CHECKPOINT_TYPE_WAIT
)

// record is a step, an error or a wait that the cluster has. The resumption's mutex guards it.
type record struct {
	checkpointKey
	listed               *Checkpoint // nil for a wait that this attempt began
	number, order, after uint64
	// due is after, without the outcomes inside steps that will be skipped.
	due uint64
	// received is true if an earlier attempt is known to have gone on from the outcome.
	received bool
	called   bool
	shown    bool // its output has been written

	// The rest is for waits.
	callers   map[*operation]bool // that have no outcome yet
	satisfied bool                // a caller has received the signal
	hold      time.Duration       // by which the cluster extends the grace period
}

// history is what earlier attempts recorded.
type history struct {
	records map[checkpointKey]*record
	// expected has the records that the handler should still call, by after. abandoned has those that
	// it did not call in time, and byOrder all of them that have an outcome.
	expected, abandoned []*record
	byOrder             map[uint64]*record
	// unshown has the records with output that a cursor could skip, by order.
	unshown []*record
	// openWaits is nil once the cluster has been asked about them. The gate reopening guards it.
	openWaits          []*record
	hasErrors, retried bool
}

// index builds the history from the job's checkpoints.
func (h *history) index(saved map[checkpointKey]*Checkpoint) {
	var all []*record
	for key, c := range saved {
		if key.kind == CheckpointStep || key.kind == checkpointError || key.kind == checkpointWait {
			h.records[key] = &record{checkpointKey: key, listed: c, number: c.GetNumber(), order: c.GetOrder(), after: c.GetAfter()}
			all = append(all, h.records[key])
			h.hasErrors, h.retried = h.hasErrors || key.kind == checkpointError, h.retried || c.GetRetried()
		}
	}
	slices.SortFunc(all, func(a, b *record) int { return cmp.Or(cmp.Compare(a.order, b.order), cmp.Compare(a.number, b.number)) })
	h.byOrder = map[uint64]*record{}
	visible, visibleBefore := uint64(0), map[uint64]uint64{}
	for _, rec := range all {
		switch parent := rec.listed.GetParent(); {
		case parent != "" && h.outcomeOf(parent) != nil:
			visibleBefore[rec.order] = visible
		case rec.order > 0:
			visible, h.byOrder[rec.order], h.expected = rec.order, rec, append(h.expected, rec)
			if parent == "" && len(rec.listed.GetOutput()) > 0 {
				h.unshown = append(h.unshown, rec)
			}
		case rec.kind == checkpointWait:
			h.openWaits, h.expected = append(h.openWaits, rec), append(h.expected, rec)
		}
	}
	for _, rec := range h.expected {
		if before := h.byOrder[rec.after]; before != nil {
			before.received = true
		}
		rec.due = rec.after
		if order, hidden := visibleBefore[rec.after]; hidden {
			rec.due = order
		}
	}
	slices.SortStableFunc(h.expected, func(a, b *record) int { return cmp.Compare(a.after, b.after) })
}

// outcomeOf returns the error or the value for the call of a step with this key, or nil.
func (h *history) outcomeOf(key string) *record {
	if failed := h.records[checkpointKey{checkpointError, key}]; failed != nil && failed.order > 0 {
		return failed
	}
	_, name, _ := strings.Cut(key, ":")
	return h.records[checkpointKey{CheckpointStep, name}]
}

// skipped returns the numbers of the records that this attempt has not called.
func (h *history) skipped() (numbers []uint64) {
	for _, rec := range h.records {
		if !rec.called && rec.number > 0 {
			numbers = append(numbers, rec.number)
		}
	}
	slices.Sort(numbers)
	return numbers
}
