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
	derived map[follower]uint64 // how many keys were derived
}

// follower is a sort of job that derives its idempotency key from that of the job at a position.
type follower struct {
	position uint32
	callback bool
}

func newPositions(jobs []*logv1.NewJob) *positions {
	if !slices.ContainsFunc(jobs, func(n *logv1.NewJob) bool { return len(n.GetLimits().GetAfterPositions()) > 0 }) {
		return nil
	}
	return &positions{make([]*logv1.NewJob, len(jobs)), make([]uint64, len(jobs)), map[uint64]*logv1.Job{}, map[string]uint64{},
		map[follower]uint64{}}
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
		f := follower{named[0], l.GetCallback()}
		p.derived[f]++
		n.IdempotencyKey = derivedKey(key, f.callback, p.derived[f])
	}
	return n, nil
}

// derivedKey is the idempotency key of the nth dependent or callback of a job with this key. It depends
// neither on the other jobs of the request nor on the length of the chain. It belongs to Rules.
func derivedKey(key string, callback bool, nth uint64) string {
	sum, sort := sha256.Sum256([]byte(key)), "after:"
	if callback {
		sort = "callback:"
	}
	return sort + hex.EncodeToString(sum[:16]) + ":" + number(nth)
}

// admitted records the job at a position. last is the ID of the newest job of the plan.
func (p *positions) admitted(at int, n *logv1.NewJob, a *admission, last uint64) {
	if p == nil {
		return
	}
	id, repeated := p.byKey[keyOf(n)]
	switch {
	case a.known != 0:
		id = a.known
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
