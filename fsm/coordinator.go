package fsm

import (
	"math"
	"slices"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// coordination is derived from the jobs, claims and schedules of a coordinator. It is kept while something of it is not zero.
type coordination struct {
	jobs    int64  // not settled: not final, or with a claim that lives
	members int    // schedules whose template names it
	busy    uint64 // fence of its one live claim; 0: none
}

// membership says that a schedule's template names a coordinator.
type membership struct{ coordinator, schedule string }

func membershipLess(a, b membership) bool {
	return a.coordinator < b.coordinator || a.coordinator == b.coordinator && a.schedule < b.schedule
}

// checkCoordinator checks the name of a coordinator; empty: none.
func checkCoordinator(name string) *logv1.Refusal {
	if len(name) > MaxScheduleNameBytes {
		return invalid("coordinator", name, "at most 128 bytes")
	}
	for i := range len(name) {
		c := name[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '_' && c != '-' && c != '.' && c != '/' {
			return invalid("coordinator", name, "letters, digits, _ - . /")
		}
	}
	return nil
}

// coordinate changes what is derived for a coordinator; "" is none.
func (m *machine) coordinate(name string, change func(*coordination)) {
	if name == "" {
		return
	}
	c, _ := m.coordinators.Get(name)
	change(&c)
	if c == (coordination{}) {
		m.coordinators.Delete(name)
		return
	}
	m.coordinators.Set(name, c)
}

// countCoordinated counts a job that is not settled and came or went.
func (m *machine) countCoordinated(j *logv1.Job, by int64) {
	m.coordinate(j.Coordinator, func(c *coordination) { c.jobs += by })
}

// occupy: a claim of the job's coordinator lives from now on, so no other job of it stands in the lines.
func (m *machine) occupy(fence uint64, j *logv1.Job) {
	if j.Coordinator == "" {
		return
	}
	m.coordinate(j.Coordinator, func(c *coordination) { c.busy = fence })
	m.board.CloseCoordinator(j.Coordinator)
}

// vacate: the live claim of the job's coordinator has ended, and its head stands in the lines.
func (m *machine) vacate(j *logv1.Job) {
	if j.Coordinator == "" {
		return
	}
	m.coordinate(j.Coordinator, func(c *coordination) { c.busy = 0 })
	m.board.OpenCoordinator(j.Coordinator)
	m.headReady(j.Coordinator)
}

// leaveBoard takes a job off the board. If it was the head of its coordinator, the next head may stand now, even if its own key held it back.
func (m *machine) leaveBoard(j *logv1.Job) {
	wasHead := false
	if j.Coordinator != "" {
		head, _, _ := m.board.Head(j.Coordinator)
		wasHead = head == JobID(j.Id)
	}
	m.board.Remove(JobID(j.Id))
	if wasHead {
		m.headReady(j.Coordinator)
	}
}

// headReady notes that the head of a coordinator stands in the lines since just now.
func (m *machine) headReady(coordinator string) {
	if id, stands, found := m.board.Head(coordinator); found && stands {
		m.noteReady(uint64(id), nil)
	}
}

// addMember notes that a schedule's template names a coordinator; "" is none. It is derived: a restore calls it again for each.
func (m *machine) addMember(coordinator, schedule string) {
	if _, known := m.members.Get(membership{coordinator, schedule}); known || coordinator == "" {
		return
	}
	m.members.Set(membership{coordinator, schedule})
	m.coordinate(coordinator, func(c *coordination) { c.members++ })
}

// removeMember is the opposite of addMember.
func (m *machine) removeMember(coordinator, schedule string) {
	if _, known := m.members.Delete(membership{coordinator, schedule}); known {
		m.coordinate(coordinator, func(c *coordination) { c.members-- })
	}
}

// CoordinatorView is a coordinator as it is now.
type CoordinatorView struct {
	Name string
	// Busy is the job whose claim lives; 0: none.
	Busy JobID
	// Head is the waiting job that goes next; 0: none waits.
	Head    JobID
	Waiting int
	Members int // schedules
}

func (m *machine) Coordinators(after string, limit int) (list []CoordinatorView, next string) {
	m.coordinators.Ascend(after, func(name string, c coordination) bool {
		if name == after {
			return true
		}
		if len(list) == limit {
			if limit > 0 {
				next = list[limit-1].Name
			}
			return false
		}
		list = append(list, m.coordinatorView(name, c))
		return true
	})
	return list, next
}

func (m *machine) Coordinator(name string, limit int) (view CoordinatorView, line []JobID, members []string, ok bool) {
	c, ok := m.coordinators.Get(name)
	if !ok {
		return CoordinatorView{}, nil, nil, false
	}
	m.members.Ascend(membership{coordinator: name}, func(x membership) bool {
		if x.coordinator != name || len(members) >= limit {
			return false
		}
		members = append(members, x.schedule)
		return true
	})
	return m.coordinatorView(name, c), m.board.Sequence(name, limit), members, true
}

func (m *machine) coordinatorView(name string, c coordination) CoordinatorView {
	v := CoordinatorView{Name: name, Waiting: m.board.WaitingOf(name), Members: c.members}
	v.Head, _, _ = m.board.Head(name)
	if c.busy != 0 {
		cl, _ := m.claims.Get(c.busy)
		v.Busy = JobID(cl.job)
	}
	return v
}

func (i *insight) CoordinatorHas(name string, visible func(queue, user, kind string) bool) bool {
	room := jobstore.NewRecord()
	isVisible := func(id JobID) bool {
		rec, ok := i.jobs.Look(uint64(id), room)
		return !i.spend(1) || ok && visible(rec.Job.Queue, rec.Job.User, rec.Job.Kind)
	}
	c, _ := i.coordinators.Get(name)
	if cl, busy := i.claims.Get(c.busy); busy && isVisible(JobID(cl.job)) {
		return true
	}
	// The first job usually decides, and the whole sequence can be long.
	return slices.ContainsFunc(i.roll.Sequence(name, 1), isVisible) || slices.ContainsFunc(i.roll.Sequence(name, math.MaxInt), isVisible)
}
