package placement

import (
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// searchTries is how many lanes may decline a job before a search gives up.
const searchTries = 1024

// Choice is the result of Choose.
type Choice struct {
	Lane  fsm.LaneRef
	Found bool
	// GaveUp is true if so many lanes declined that the others were not asked.
	GaveUp bool
}

// Choose returns the best lane for a job, among workers with one of the scopes. It calls accepts
// only for lanes that serve the job and have the memory and resources for it. accepts checks the
// rest, such as slots, holds and exclusions, and must not change the pool.
func (p *Pool) Choose(m Machine, job *fsm.Ready, scopes []*scheduler.Scope, accepts func(fsm.LaneRef) bool) Choice {
	if p.size == 0 {
		return Choice{}
	}
	s := search{job: job, order: spread, accepts: accepts}
	s.shape.MemoryBytes = job.MemoryBytes
	s.shape.Needs, _ = scheduler.ParseAmounts(job.Needs) // a job with invalid needs is refused later
	if m.IsAutoscaled(job.Queue) {
		s.order = consolidate
	}
	p.maintain(s.order)
	p.refresh(m)
	if job.Affinity != "" {
		s.among([]*group{p.groups[groupKey{name: job.Affinity, warm: true}]})
	}
	if s.best == nil {
		s.among(p.serving(make([]*group, 0, 8), job, scopes))
	}
	p.visits += s.visits
	if s.best == nil {
		return Choice{GaveUp: s.declined == searchTries}
	}
	return Choice{Lane: s.best.ref, Found: true}
}

// Instead returns the lane that should claim when a waiting lane finds a job: the best lane for that
// job, unless it would take a different one.
func (p *Pool) Instead(m *fsm.Machine, finder fsm.LaneRef, job *fsm.Ready) fsm.LaneRef {
	same := false
	choice := p.Choose(m, job, m.ScopesFor(job.Queue, job.User, job.Kind), func(ref fsm.LaneRef) bool {
		if ref == finder {
			return true
		}
		next, found := m.NextFor(ref)
		if found {
			same = next == *job
		}
		return found
	})
	if choice.Found && same {
		return choice.Lane
	}
	return finder
}

// serving appends the groups that serve a job's queue and user. Some are nil.
func (p *Pool) serving(list []*group, job *fsm.Ready, scopes []*scheduler.Scope) []*group {
	for _, scope := range scopes {
		for _, name := range [...]string{job.Queue, scheduler.Any} {
			list = append(list, p.groups[groupKey{scope: scope.ID(), name: name}])
			if p.anyUser && job.User != "" {
				list = append(list, p.groups[groupKey{scope: scope.ID(), name: name, user: job.User}])
			}
		}
	}
	return list
}

type search struct {
	job        *fsm.Ready
	shape      scheduler.Shape
	order      order
	accepts    func(fsm.LaneRef) bool
	unbudgeted bool // only lanes without a memory budget count
	warm       bool // the group's lanes may serve other jobs

	best             *lane
	declined, visits int
}

// among searches groups. For a job that declares memory, lanes without a budget come last.
func (s *search) among(groups []*group) {
	s.declined = 0
	for _, unbudgeted := range [...]bool{false, true} {
		for _, g := range groups {
			if g != nil {
				s.unbudgeted, s.warm = unbudgeted, g.key.warm
				s.walk(g.trees[s.order].root)
			}
		}
		if s.best != nil || s.shape.MemoryBytes == 0 {
			return
		}
	}
}

// walk visits a subtree in order, and reports whether later lanes need no visit.
func (s *search) walk(n *node) (done bool) {
	if n == nil || !s.mayFit(&n.most) {
		return false
	}
	s.visits++
	x := n.lane
	if s.walk(n.left) || s.declined == searchTries || s.best != nil && !s.order.before(x, s.best) {
		return true
	}
	if s.hasMemory(x.FreeBytes, !x.Limited) && x.Fits(&s.shape) {
		if (!s.warm || x.serves(s.job)) && s.accepts(x.ref) {
			s.best = x
			return true
		}
		s.declined++
	}
	return s.walk(n.right)
}

func (s *search) mayFit(most *summary) bool {
	for _, need := range s.shape.Needs {
		if need.Count > most.atMost(need.Name) {
			return false
		}
	}
	return s.hasMemory(most.bytes, most.unbudgeted)
}

func (s *search) hasMemory(freeBytes uint64, unbudgeted bool) bool {
	if s.unbudgeted {
		return unbudgeted
	}
	return s.shape.MemoryBytes <= freeBytes
}

func (x *lane) serves(job *fsm.Ready) bool {
	return x.Takes(job.Queue, job.User, 0) && x.Scope.Has(job.Queue, job.User, job.Kind)
}
