package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// positions resolves after_positions while an all-or-nothing command is planned. IDs are consecutive,
// so the plan knows which one each job will get. nil is for a command without positions.
type positions struct {
	jobs    []*logv1.NewJob // resolved; nil: it was refused
	ids     []uint64
	planned map[uint64]*logv1.Job // the new ones, by ID, with what checkReferences reads
	byKey   map[string]uint64
}

func newPositions(jobs []*logv1.NewJob) *positions {
	if !slices.ContainsFunc(jobs, func(n *logv1.NewJob) bool { return len(n.GetLimits().GetAfterPositions()) > 0 }) {
		return nil
	}
	return &positions{make([]*logv1.NewJob, len(jobs)), make([]uint64, len(jobs)), map[uint64]*logv1.Job{}, map[string]uint64{}}
}

// resolve returns the job at a position with IDs in place of its positions.
func (p *positions) resolve(at int, n *logv1.NewJob) (*logv1.NewJob, *logv1.Refusal) {
	named := n.GetLimits().GetAfterPositions()
	if len(named) == 0 {
		return n, nil
	}
	if refusal := checkLimits(n.GetLimits()); refusal != nil {
		return nil, refusal
	}
	n = copyNewJob(n)
	n.Limits = proto.CloneOf(n.Limits)
	l := n.Limits
	for _, earlier := range named {
		if int64(earlier) >= int64(at) {
			return nil, invalid("after_positions", number(uint64(earlier)), "the index of an earlier job in the request, below "+number(uint64(at)))
		}
		if p.jobs[earlier] == nil {
			return nil, refuse(logv1.Reason_REASON_NOT_ALL)
		}
		l.After = append(l.After, p.ids[earlier])
	}
	slices.Sort(l.After)
	l.After, l.AfterPositions = slices.Compact(l.After), nil
	if key := p.jobs[named[0]].GetIdempotencyKey(); key != "" && n.IdempotencyKey == "" {
		n.IdempotencyKey = derivedKey(key, at-int(named[0]))
	}
	return n, nil
}

// derivedKey is the idempotency key of a job that follows one with this key at a distance. It has a
// fixed length, however long the chain is. It belongs to Rules.
func derivedKey(key string, distance int) string {
	sum := sha256.Sum256([]byte(key))
	return "after:" + hex.EncodeToString(sum[:16]) + ":" + number(uint64(distance))
}

// admitted records the job at a position. last is the ID of the newest job of the plan.
func (p *positions) admitted(at int, n *logv1.NewJob, a *admission, last uint64) {
	if p == nil {
		return
	}
	id, repeated := p.byKey[keyOf(n)]
	switch {
	case a.known != nil:
		id = a.known.GetJob()
	case repeated:
	case a.holder != 0 || a.plannedHolder != 0:
		id = max(a.holder, a.plannedHolder)
	default:
		id = last
		p.planned[id] = &logv1.Job{Id: id, User: n.GetUser(), State: scheduled, Limits: a.limits}
	}
	if p.jobs[at], p.ids[at] = n, id; keyOf(n) != "" {
		p.byKey[keyOf(n)] = id
	}
}

func (p *positions) resolvedOr(jobs []*logv1.NewJob) []*logv1.NewJob {
	if p == nil {
		return jobs
	}
	return p.jobs
}
