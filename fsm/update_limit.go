package fsm

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file adds a limit to a job that already exists.

// AddLimitRules is the first format version in which an update can add a limit.
const AddLimitRules = formatBounds

func updateNeeds(u *logv1.JobUpdate) uint32 {
	if u != nil && u.AddLimit != nil {
		return AddLimitRules
	}
	return 0
}

// HasLimit reports whether a job has an entry of limited_by, which is "name" or "name:key".
func HasLimit(j *logv1.Job, entry string) bool {
	for own := range strings.SplitSeq(j.GetLimits().GetLimitedBy(), "\n") {
		if own == entry {
			return true
		}
	}
	return false
}

// mayLimitRunning reports whether an update applies to a running job, which would otherwise return
// for its retry without the limit. It is for operators only: such a job takes a part of the limit
// without waiting for its turn.
func (m *machine) mayLimitRunning(u *logv1.JobUpdate) bool {
	return u.AddLimit != nil && u.Priority == nil && u.Start == nil && m.batch.key == nil
}

// admitLimit returns a job's options with an entry that it does not have, checked as in an enqueue.
// It changes nothing.
func (m *machine) admitLimit(j *logv1.Job, entry string) (*logv1.Limits, *logv1.Refusal) {
	// The queue's limits count here, or a caller could keep one off a job by taking its place.
	n := m.namingIn(j.Queue)
	if refusal := n.add(entry, m.batch.key, false); refusal != nil {
		return nil, refusal
	}
	name, _, _ := strings.Cut(entry, ":")
	s, entries := m.settingsOfLimit(name), make([]string, len(n.entries))
	copy(entries, strings.Split(j.Limits.GetLimitedBy(), "\n"))
	place := &entries[s.GetPer()-perCluster]
	if *place != "" {
		return nil, invalid("the new limit of job "+number(j.Id), entry, "only one limit per "+perName(s.GetPer())+"; "+*place+" already applies")
	}
	if cost, most := declaredCost(j.Limits), s.GetMaxCost(); most > 0 && cost > most {
		return nil, invalid("the cost of job "+number(j.Id), decimal(cost), "at most "+decimal(most)+", the max_cost of the limit "+name)
	}
	*place = entry
	options := proto.CloneOf(cmp.Or(j.Limits, &logv1.Limits{}))
	options.LimitedBy = proto.String(JoinLimits(entries))
	return options, m.roomForLimits(j, options)
}

// roomForLimits checks what new options add to the state. That is charged to the API key that
// enqueued the job. The job keeps its rounding and its affinity, so only the hard bound on shapes applies.
func (m *machine) roomForLimits(j *logv1.Job, options *logv1.Limits) *logv1.Refusal {
	d := &demand{party: m.partyOf(nil, j.By, j.User), queue: j.Queue, rounding: j.Rounding}
	d.adds[heldJobBytes] = jobstore.OptionBytes(options) - jobstore.OptionBytes(j.Limits)
	m.demandLimits(d, j.Kind, j.MemoryBytes, options)
	d.shape.affinity = affinityIn(j)
	return firstOf(m.roomForBytes(d.party, d.adds[heldJobBytes]+d.adds[heldOtherBytes]), m.checkUserQuota(d), m.checkQueueQuota(d),
		m.checkGrowth(d.party, &d.adds), m.roomForShape(d.party, d.stored(), shapeSlack), m.roomForKeys(d))
}

// setLimits stores and returns the record with options that admitLimit returned. A pending job keeps
// its place and its hold.
func (m *machine) setLimits(old *jobRec, options *logv1.Limits) *jobRec {
	rec := old.Edit()
	rec.Job.Limits = options
	m.countGrowth(rec.Job, enqueuedBytes(rec)-enqueuedBytes(old))
	m.reshape(old, rec)
	return rec
}

// reshape stores an edit of an unfinished job that has another shape.
func (m *machine) reshape(old, rec *jobRec) {
	j := rec.Job
	m.ledger.countShape(j.User, j.By, shapeOf(old.Job), -1)
	m.ledger.countShape(j.User, j.By, shapeOf(j), 1)
	m.enterLimits(j) // first, so that no gate of the job is forgotten in between
	m.leaveLimits(old.Job)
	switch j.State {
	case pending:
		m.reindexPending(old, rec, true)
	case running:
		m.put(old, rec)
		m.limitClaim(old.Job, j)
	default:
		m.put(old, rec)
	}
}

// limitClaim counts a live claim as running under its job's new limit. The claim did not start under
// that limit, so it is charged neither a start nor its estimate, only a cost that it reports.
func (m *machine) limitClaim(old, j *logv1.Job) {
	if !isLimited(old) {
		c, _ := m.claims.Get(j.Fence)
		c.charges = proto.CloneOf(cmp.Or(c.charges, &logv1.Charges{}))
		c.charges.Costs = make([]int64, MaxJobLimits)
		m.claims.Set(j.Fence, c)
	}
	m.countLimited(old, gateUse{running: -1})
	m.countLimited(j, gateUse{running: 1})
	for _, id := range namedIn(j).gates(j.User) {
		m.updateGate(id, nil)
	}
}
