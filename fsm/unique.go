package fsm

import (
	"cmp"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Whether a job holds its unique key follows from the job alone; see holdsKey. A key is freed at the
// one transition at which that stops being true, so no other job can free it, and no retry retakes it.

type uniqueID struct{ user, queue, kind, key string }

func uniqueOf(j *logv1.Job) uniqueID { return uniqueID{j.User, j.Queue, j.Kind, j.Limits.GetUnique()} }

func untilEnded(l *logv1.Limits) bool {
	return l.GetUniqueUntil() == logv1.UniqueUntil_UNIQUE_UNTIL_ENDED
}

// holdsKey reports whether a job that has not settled holds a unique key.
func holdsKey(j *logv1.Job) bool {
	return j.Limits.GetUnique() != "" && j.RetryOf == 0 && (j.Attempt == 0 || untilEnded(j.Limits))
}

func maxDebounce(l *logv1.Limits) int64 {
	return cmp.Or(l.GetMaxDebounceMs(), debounceFactor*l.GetDebounceMs())
}

// checkUnique refuses options that would have no effect, or contradict each other.
func checkUnique(n *logv1.NewJob) *logv1.Refusal {
	l := n.GetLimits()
	debounce, most := l.GetDebounceMs(), l.GetMaxDebounceMs()
	switch {
	case l.GetUnique() == "" && (debounce > 0 || l.GetUniqueUntil() != logv1.UniqueUntil_UNIQUE_UNTIL_UNSPECIFIED):
		return invalid("unique", "missing", "a key, which debounce and unique_until need")
	case most > 0 && debounce == 0:
		return invalid("debounce_ms", "missing", "a duration, which max_debounce needs")
	case debounce == 0:
	case most > 0 && most < debounce:
		return invalid("max_debounce_ms", decimal(most), "at least debounce_ms, "+decimal(debounce))
	case untilEnded(l):
		return invalid("unique_until", "ended", "claimed for a debounced job, because a running job cannot take a new payload")
	case n.GetDelayMs() > 0 || n.GetRunAtMs() > 0:
		return invalid("debounce_ms", decimal(debounce), "no debounce for a job with a delay or a start time")
	}
	return nil
}

// keyHolder is the job that holds a unique key, in the machine or in a plan.
type keyHolder struct {
	id              uint64 // 0: an earlier job of the plan
	planned         uint64 // the ID that such a job will get
	limits          *logv1.Limits
	by, coordinator string
	payload         int   // bytes
	bytes           int64 // as enqueuedBytes
	claimed         bool
}

func (m *machine) holderOf(p *plan, key uniqueID) (keyHolder, bool) {
	if h, planned := p.holderOf(key); planned {
		return h, true
	}
	id, held := m.uniques[key]
	if !held {
		return keyHolder{}, false
	}
	rec, _ := m.jobs.Look(id, m.looked.Room())
	return keyHolder{id, 0, rec.Job.Limits, rec.Job.By, rec.Job.Coordinator, rec.Payload, enqueuedBytes(rec), rec.Job.Attempt > 0}, true
}

// unmetOption returns the option of a duplicate that the holder does not satisfy, or "". Returning
// such a holder would let a job run, or a batch complete, earlier than the caller asked for.
func (h *keyHolder) unmetOption(asked *logv1.Limits, after []prerequisite) string {
	switch {
	case asked.GetBatch() != 0 && asked.GetBatch() != h.limits.GetBatch():
		return "batch"
	case asked.GetOpen() && !h.limits.GetOpen():
		return "open"
	}
	asStrict := !accepts(h.limits, failed) || accepts(asked, failed)
	for _, one := range after {
		_, waits := slices.BinarySearch(h.limits.GetAfter(), one.origin)
		if met := one.outcome != none && accepts(asked, one.outcome); !met && (!waits || !asStrict) {
			return "after"
		}
	}
	return ""
}

// admitDuplicate is the rest of admit for a job whose unique key is held. It checks only what the
// duplicate adds: its idempotency key, and what it changes in a debounced job.
func (m *machine) admitDuplicate(p *plan, by string, n *logv1.NewJob, key uniqueID, h keyHolder, a *admission) *logv1.Refusal {
	if option := h.unmetOption(n.GetLimits(), a.after); option != "" {
		params := []string{"unique", key.key, "option", option}
		if h.id != 0 {
			params = append(params, "job", number(h.id))
		}
		return refuse(logv1.Reason_REASON_UNIQUE_CONFLICT, params...)
	}
	a.holder, a.plannedHolder, a.replaces = h.id, h.planned, n.GetLimits().GetDebounceMs() > 0 && !h.claimed

	// The payload stays charged to the API key that enqueued the job.
	growth := &a.demand
	*growth = demand{party: m.partyOf(p, h.by, key.user), queue: key.queue}
	replacesOptions := a.replaces && m.rules >= RepairRules
	if replacesOptions {
		if refusal := m.admitOptions(n, &h, growth); refusal != nil {
			return refusal
		}
	} else if a.replaces {
		growth.adds[heldJobBytes], h.payload = int64(len(n.GetPayload())-h.payload), len(n.GetPayload())
	}
	record, idempotencyKey := demand{party: m.partyOf(p, by, key.user), queue: key.queue}, keyOf(n)
	if idempotencyKey != "" {
		record.adds[heldIdempotencyKeys], record.adds[heldOtherBytes] = 1, m.newKeyBytes(idempotencyKey)
	}
	size := growth.adds[heldJobBytes] + growth.adds[heldOtherBytes] + record.adds[heldOtherBytes]
	var refusal *logv1.Refusal
	if size > 0 {
		refusal = m.roomForBytes(record.party, size)
	}
	if refusal == nil && growth.adds[heldJobBytes] > 0 && !replacesOptions {
		refusal = firstOf(m.checkUserQuota(growth), m.checkQueueQuota(growth), m.checkGrowth(growth.party, &growth.adds))
	}
	if refusal == nil && idempotencyKey != "" {
		refusal = m.checkGrowth(record.party, &record.adds)
	}
	if refusal == nil && p != nil {
		p.addDuplicate(size, plannedKey{idempotencyKey, a.hash}, growth, &record)
		p.addShape(m.ledger, growth)
		p.addGates(m.keyUse, growth)
		p.hold(key, h)
	}
	return refusal
}
