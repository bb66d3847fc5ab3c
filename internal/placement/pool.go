// Package placement chooses the lane that gets a job, among the lanes that wait for one. The leader
// and the simulator both use it. docs/placement.md states the rule.
//
// The choice only decides whose claim is proposed. The state machine still picks that claim's job,
// so nothing here is replicated, and an outdated ranking cannot break a limit.
package placement

import (
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// tidyAfter is how many changed lanes Tidy leaves for the next choice. A lane often changes again first.
const tidyAfter = 256

// spareLanes is how many removed lanes are kept for reuse.
const spareLanes = 256

// Machine is the part of fsm.Machine that a Pool reads.
type Machine interface {
	LaneState(fsm.LaneRef) fsm.LaneState
	IsAutoscaled(queue string) bool
}

// Pool indexes waiting lanes. The zero value is empty. It is not safe for concurrent use.
type Pool struct {
	workers  map[fsm.SessionID]*lane // the first lane of each
	groups   map[groupKey]*group     // none is empty
	unsorted []*lane                 // to be sorted into their groups by refresh
	reserved []*lane
	spare    []*lane
	added    uint64
	size     int
	anyUser  bool  // some lane has served only one user
	orders   order // the last order that is maintained; consolidate only once a job has needed it
	visits   int   // nodes that searches have visited, for tests
}

type lane struct {
	fsm.LaneState // less its worker's reservations

	ref      fsm.LaneRef
	age      uint64 // 0: removed
	priority uint64
	sibling  *lane // the worker's next lane
	members  []member

	sorted   bool // it is in its groups' trees; otherwise in Pool.unsorted
	stale    bool // LaneState must be read again
	regroup  bool // members is outdated
	reserved bool // it is in Pool.reserved
	shrunk   bool // a reservation took memory or resources
}

// groupKey names either the lanes that are warm for an affinity, or those with the same scope and
// user that serve a queue.
type groupKey struct {
	scope scheduler.ScopeID
	name  string // the affinity, the queue or scheduler.Any
	user  string // empty: all users
	warm  bool
}

type group struct {
	key   groupKey
	trees [orders]tree
	size  int
}

// member is a lane in one group.
type member struct {
	group *group
	nodes [orders]node
}

// Len returns the number of lanes.
func (p *Pool) Len() int { return p.size }

// State returns the state by which a lane is ranked, or false if it is not in the pool.
func (p *Pool) State(m Machine, ref fsm.LaneRef) (fsm.LaneState, bool) {
	p.refresh(m)
	if x := p.find(ref); x != nil {
		return x.LaneState, true
	}
	return fsm.LaneState{}, false
}

func (p *Pool) find(ref fsm.LaneRef) *lane {
	x := p.workers[ref.Session]
	for x != nil && x.ref != ref {
		x = x.sibling
	}
	return x
}

// Set adds a lane, or changes the age of its oldest claim. Ages are positive and unique, and a lower
// age is older.
func (p *Pool) Set(ref fsm.LaneRef, age uint64) {
	if x := p.find(ref); x != nil {
		p.unsort(x)
		x.age = age
		return
	}
	if p.workers == nil {
		p.workers, p.groups = map[fsm.SessionID]*lane{}, map[groupKey]*group{}
	}
	p.added++
	p.size++
	x := p.newLane()
	x.ref, x.age, x.priority, x.sibling = ref, age, scramble(p.added), p.workers[ref.Session]
	x.stale, x.regroup = true, true
	p.workers[ref.Session] = x
	p.unsorted = append(p.unsorted, x)
}

// newLane reuses a removed lane if it can, because a lane with one slot leaves for every job. That
// lane may still be listed as unsorted or reserved, which at worst has it read again.
func (p *Pool) newLane() *lane {
	last := len(p.spare) - 1
	if last < 0 {
		return &lane{}
	}
	x := p.spare[last]
	p.spare = p.spare[:last]
	return x
}

// Remove removes a lane, if it is in the pool.
func (p *Pool) Remove(ref fsm.LaneRef) {
	var previous *lane
	x := p.workers[ref.Session]
	for x != nil && x.ref != ref {
		previous, x = x, x.sibling
	}
	switch {
	case x == nil:
		return
	case previous != nil:
		previous.sibling = x.sibling
	case x.sibling != nil:
		p.workers[ref.Session] = x.sibling
	default:
		delete(p.workers, ref.Session)
	}
	p.unsort(x)
	p.leaveGroups(x)
	x.age, x.sibling = 0, nil
	p.size--
	if len(p.spare) < spareLanes {
		p.spare = append(p.spare, x)
	}
}

// Changed must be called after a job has started or ended on a worker.
func (p *Pool) Changed(worker fsm.SessionID) {
	for x := p.workers[worker]; x != nil; x = x.sibling {
		p.unsort(x)
		x.stale = true
	}
}

// Reserve counts a job as running on the lane that was just chosen for it, until Release. Jobs that
// arrive together are then placed as if they had arrived one by one.
func (p *Pool) Reserve(ref fsm.LaneRef, job *fsm.Ready) {
	needs, _ := scheduler.ParseAmounts(job.Needs)
	for x := p.workers[ref.Session]; x != nil; x = x.sibling {
		p.unsort(x)
		if !x.reserved {
			x.reserved = true
			p.reserved = append(p.reserved, x)
		}
		x.Running++
		if x.ref == ref && x.FreeSlots > 0 {
			x.FreeSlots--
		}
		x.shrunk = x.shrunk || len(needs) > 0 || x.Limited && job.MemoryBytes > 0
		if x.ref == ref || x.SharesMemory {
			x.FreeBytes -= min(x.FreeBytes, job.MemoryBytes)
		}
		for i, free := range x.Resources {
			x.Resources[i].Count -= min(free.Count, scheduler.CountOf(needs, free.Name))
		}
		if job.Affinity != "" && !slices.Contains(x.Warm, job.Affinity) {
			warm := append([]string{job.Affinity}, x.Warm...)
			x.Warm, x.regroup = warm[:min(len(warm), x.KeepsWarm)], true
		}
	}
}

// Release ends all reservations. It returns the lanes that Choose may have skipped because of one.
func (p *Pool) Release() (skipped []fsm.LaneRef) {
	for _, x := range p.reserved {
		if x.shrunk {
			skipped = append(skipped, x.ref)
		}
		p.unsort(x)
		x.stale, x.reserved, x.shrunk = true, false, false
	}
	clear(p.reserved)
	p.reserved = p.reserved[:0]
	return skipped
}

// Tidy must be called regularly. It keeps changes from piling up while no job arrives.
func (p *Pool) Tidy(m Machine) {
	if len(p.unsorted) > tidyAfter {
		p.refresh(m)
	}
}

// refresh sorts the lanes that have changed.
func (p *Pool) refresh(m Machine) {
	for _, x := range p.unsorted {
		if x.age == 0 || x.sorted {
			continue
		}
		if x.stale {
			warm := x.Warm
			x.LaneState = m.LaneState(x.ref)
			x.regroup = x.regroup || !slices.Equal(warm, x.Warm)
		}
		if x.regroup {
			p.leaveGroups(x)
			p.joinGroups(x)
		}
		for i := range x.members {
			in := &x.members[i]
			for o := range p.orders + 1 {
				in.nodes[o].lane = x
				in.group.trees[o].insert(&in.nodes[o], o)
			}
		}
		x.sorted, x.stale, x.regroup = true, false, false
	}
	clear(p.unsorted)
	p.unsorted = p.unsorted[:0]
}

// unsort takes a lane out of its trees, so that its rank may change.
func (p *Pool) unsort(x *lane) {
	if !x.sorted {
		return
	}
	for i := range x.members {
		in := &x.members[i]
		for o := range p.orders + 1 {
			in.group.trees[o].remove(&in.nodes[o])
		}
	}
	x.sorted = false
	p.unsorted = append(p.unsorted, x)
}

// maintain keeps the lanes sorted in this order too, from the next refresh on.
func (p *Pool) maintain(o order) {
	if o <= p.orders {
		return
	}
	for _, x := range p.workers {
		for ; x != nil; x = x.sibling {
			p.unsort(x)
		}
	}
	p.orders = o
}

func (p *Pool) joinGroups(x *lane) {
	x.members = slices.Grow(x.members, len(x.Chain)+len(x.Warm))
	for i, name := range x.Chain {
		if !slices.Contains(x.Chain[:i], name) {
			p.joinGroup(x, groupKey{scope: x.Scope.ID(), name: name, user: x.User})
		}
	}
	for _, affinity := range x.Warm {
		p.joinGroup(x, groupKey{name: affinity, warm: true})
	}
}

func (p *Pool) joinGroup(x *lane, key groupKey) {
	g := p.groups[key]
	if g == nil {
		g = &group{key: key}
		p.groups[key] = g
		p.anyUser = p.anyUser || key.user != ""
	}
	g.size++
	x.members = append(x.members, member{group: g})
}

func (p *Pool) leaveGroups(x *lane) {
	for i := range x.members {
		g := x.members[i].group
		g.size--
		if g.size == 0 {
			delete(p.groups, g.key)
		}
	}
	clear(x.members)
	x.members = x.members[:0]
}
