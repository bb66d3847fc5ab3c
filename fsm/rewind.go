package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A retry from a step forgets that step, what ran inside it, and everything that was saved after it. That
// includes concurrent steps, because nothing shows whether they used its value. The retry becomes the
// owner of the step keys, or a provider would answer the repeated call from its cache.

// moment orders the checkpoints of a job. An outcome has twice its order, and a cursor or a child the odd
// number after the latest outcome. Checkpoints from before ReplayRules have only a time.
type moment struct {
	rank    uint64
	savedMs int64
}

func compareMoments(a, b moment) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.savedMs, b.savedMs))
}

func (f *facts) momentOf(j *logv1.Job, c *checkpoint) moment {
	order, between := cmp.Or(c.Order, c.Number), uint64(0)
	switch c.Type {
	case signalCheckpoint:
		if wait := f.checkpointOf(j, waitCheckpoint, signalWait+c.Name); wait != nil {
			return f.momentOf(j, wait)
		}
		order = c.Sequence
	case waitCheckpoint:
		if c.Order == 0 {
			return moment{rank: math.MaxUint64}
		}
	case childCheckpoint:
		order, between = c.Sequence, 1
	case cursorCheckpoint:
		between = 1
	default:
	}
	return moment{2*order + min(order, between), c.SavedMs}
}

// isNamed reports whether a checkpoint belongs to the step or signal with a name.
func isNamed(c *checkpoint, name string) bool {
	if c.Type == waitCheckpoint {
		return c.Name == signalWait+name
	}
	return c.Type != cursorCheckpoint && c.Type != childCheckpoint && stepOf(c) == name
}

// rewinding is what a retry from a step forgets, in the order in which that was saved.
type rewinding struct {
	from      moment
	forgotten []*checkpoint
}

// planRewind is for an unsuccessful current job. Its failed step may have no checkpoint.
func (f *facts) planRewind(j *logv1.Job, name string) (rewinding, *logv1.Refusal) {
	type placed struct {
		*checkpoint
		at moment
	}
	var all []placed
	plan, known := rewinding{from: moment{rank: math.MaxUint64}}, name == j.Resume.GetFailedStep()
	for c := range f.allCheckpointsOf(j) {
		at := f.momentOf(j, c)
		if all = append(all, placed{c, at}); isNamed(c, name) {
			if known = true; compareMoments(at, plan.from) < 0 {
				plan.from = at
			}
		}
	}
	if !known || !f.hasPlace(j) || !j.Resume.GetResumes() {
		return plan, invalid("from_step", name, "a step or signal of job "+number(j.Id)+"; fairlane job checkpoints "+number(j.Id)+" lists them")
	}
	// An enclosing step is saved after those in it, and a wait comes before its signal in this order.
	slices.Reverse(all)
	slices.SortStableFunc(all, func(a, b placed) int { return compareMoments(b.at, a.at) })
	steps, waits := map[string]bool{name: true}, map[string]bool{}
	for _, c := range all {
		_, parent, nested := strings.Cut(c.Parent, ":")
		inside := nested && steps[parent] || c.Type == signalCheckpoint && waits[signalWait+c.Name]
		if inside && c.Type == waitCheckpoint {
			waits[c.Name] = true
		} else if inside && c.Type != signalCheckpoint {
			steps[stepOf(c.checkpoint)] = true
		}
		if inside || compareMoments(c.at, plan.from) >= 0 {
			plan.forgotten = append(plan.forgotten, c.checkpoint)
		}
	}
	slices.Reverse(plan.forgotten)
	return plan, nil
}

// retryFromStep retries a job in place, and removes checkpoints that the retry has inherited.
func (m *machine) retryFromStep(was *jobRec, r retryRequest) (uint64, *logv1.Refusal) {
	plan, refusal := m.planRewind(was.Job, r.fromStep)
	if refusal != nil {
		return 0, refusal
	}
	id, refusal := m.retryInPlace(was, r)
	if refusal != nil {
		return 0, refusal
	}
	old, _ := m.jobs.Find(id)
	rec := old.Edit()
	j := rec.Job
	var removed growthOfSave
	for _, c := range plan.forgotten {
		m.deleteCheckpoint(c)
		removed = removed.with(c, nil)
	}
	m.countSaved(j, removed, -1)
	if j.Resume.RewoundBy = id; j.Resume.Replay != nil {
		r := editReplay(j)
		r.Settled = min(r.Settled, max(plan.from.rank/2, 1)-1)
	}
	m.put(old, rec)
	m.reviewChildren(originOf(j), 0)
	return id, nil
}

// isForgottenChild reports whether a retry from a step has given up the current job of a child.
func (f *facts) isForgottenChild(parent, child *logv1.Job) bool {
	if originOf(child) > parent.Resume.GetRewoundBy() || parent.State == succeeded {
		return false
	}
	c := f.checkpointOf(parent, childCheckpoint, child.Resume.GetName())
	return c == nil || c.Child != originOf(child)
}

// keyOwnerOf returns the job whose ID is part of a job's step keys.
func keyOwnerOf(j *logv1.Job) uint64 { return cmp.Or(j.Resume.GetRewoundBy(), ownerOf(j)) }
