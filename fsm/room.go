package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// capacity is what the lanes of a worker share.
type capacity struct {
	memory    uint64             // 0: no limit
	declared  string             // the resources as the log has them
	resources []scheduler.Amount // by name
}

// capacityOf parses resources that checkCapacity accepts.
func capacityOf(memory uint64, declared string) capacity {
	resources, _ := scheduler.ParseAmounts(declared)
	return capacity{memory: memory, declared: declared, resources: resources}
}

// isShared reports whether a claim in one lane can take something from another lane.
func (c *capacity) isShared() bool { return c.memory > 0 || len(c.resources) > 0 }

func checkCapacity(lanes []*logv1.Lane, memory uint64, resources string) *logv1.Refusal {
	if memory > MaxMemoryBytes {
		return invalid("memory_bytes", number(memory), "at most 2^62")
	}
	left := memory
	for _, l := range lanes {
		reserved := l.GetReservedBytes()
		if l.GetMemoryBytes() > 0 && reserved > l.GetMemoryBytes() {
			return invalid("lane_reserved_bytes", number(reserved), "at most the lane's cap")
		}
		if reserved > left {
			return invalid("memory_bytes", number(memory), "a memory budget for the worker that covers the reservations of all its lanes")
		}
		left -= reserved
	}
	return checkAmounts("resources", resources, MaxResources)
}

// workerUse is what the live claims of a worker take. The zero value is an idle worker, and must be
// cloned before anything is counted in it.
type workerUse struct {
	lanes     []laneUse
	resources []int64 // in the order of capacity.resources
}

// idleWorker must not be changed.
var idleWorker workerUse

// clone returns a copy in which claims can be counted.
func (u *workerUse) clone(s *session) *workerUse {
	next := &workerUse{lanes: make([]laneUse, len(s.lanes))}
	if len(s.resources) > 0 {
		next.resources = make([]int64, len(s.resources))
	}
	copy(next.lanes, u.lanes)
	copy(next.resources, u.resources)
	return next
}

// count adds a claim (by 1) or removes it (by -1).
func (u *workerUse) count(c *capacity, lane uint32, uses *scheduler.Shape, by int64) {
	u.lanes[lane].slots += uint32(by)
	u.lanes[lane].memory += uint64(by) * uses.MemoryBytes
	if len(uses.Needs) == 0 {
		return
	}
	for i, r := range c.resources {
		u.resources[i] += by * scheduler.CountOf(uses.Needs, r.Name)
	}
}

// with returns a copy that has one claim more or less.
func (u *workerUse) with(s *session, lane uint32, uses *scheduler.Shape, by int64) *workerUse {
	next := u.clone(s)
	next.count(&s.capacity, lane, uses, by)
	return next
}

func (u *workerUse) lane(lane uint32) laneUse {
	if u.lanes == nil {
		return laneUse{}
	}
	return u.lanes[lane]
}

func (s *session) hasSlot(u *workerUse, lane uint32) bool {
	return u.lane(lane).slots < s.lanes[lane].GetSlots()
}

// measure sets what is free in an offer of a lane. For memory that is
//
//	min(cap, total - sum over the other lanes of max(used, reserved)) - used
func (s *session) measure(o *scheduler.Offer, u *workerUse, lane uint32) {
	limit := s.lanes[lane].GetMemoryBytes()
	o.Limited, o.Counted, o.CannotResume = limit > 0 || s.memory > 0, true, !s.resumable
	if s.memory > 0 {
		left := s.memory
		for i, other := range s.lanes {
			if uint32(i) != lane {
				left -= min(left, max(u.lane(uint32(i)).memory, other.GetReservedBytes()))
			}
		}
		if limit == 0 || left < limit {
			limit = left
		}
	}
	o.FreeBytes = limit - min(limit, u.lane(lane).memory)
	if o.Resources = s.resources; u.resources != nil {
		o.Resources = slices.Clone(s.resources)
		for i, used := range u.resources {
			o.Resources[i].Count = max(o.Resources[i].Count-used, 0)
		}
	}
}

// fits reports whether a lane has the memory and the resources for a shape.
func (s *session) fits(u *workerUse, lane uint32, uses *scheduler.Shape) bool {
	var o scheduler.Offer
	s.measure(&o, u, lane)
	return o.Fits(uses)
}

// couldRun reports whether the worker, once idle, could take such a job.
func (s *session) couldRun(queue, user, kind string, uses *scheduler.Shape) bool {
	if s.draining || s.user != "" && s.user != user || !s.scope.Has(queue, user, kind) {
		return false
	}
	for i, l := range s.lanes {
		if lineFor(l.GetChain(), queue) >= 0 && s.fits(&idleWorker, uint32(i), uses) {
			return true
		}
	}
	return false
}

// lineFor returns the position in a chain at which the jobs of a queue are found, or -1.
func lineFor(chain []string, queue string) int {
	return slices.IndexFunc(chain, func(name string) bool { return name == queue || name == scheduler.Any })
}

// ResourceView is a counted resource of a worker.
type ResourceView struct {
	Name        string
	Total, Used int64
}

func (s *session) resourceViews(u *workerUse) (list []ResourceView) {
	for i, r := range s.resources {
		list = append(list, ResourceView{Name: r.Name, Total: r.Count, Used: u.resources[i]})
	}
	return list
}
