package access

import (
	"fmt"
	"reflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Unlimited callers see everything: operators, nodes, and those from before there were keys.
func (c *Caller) Unlimited() bool { return c == nil || c.Trusted || c.Roles&Operators != 0 }

// SeesNodes reports whether the disks, certificates and inner addresses of the nodes are shown.
func (c *Caller) SeesNodes() bool { return c.Unlimited() || c.Roles&Viewer != 0 }

// Holder knows which jobs the workers of a caller run now, by the name of the caller.
type Holder interface{ Held(by string) []uint64 }

// sight is what a limited caller sees while one message is made.
type sight struct {
	*Caller
	from Holder
	held map[uint64]bool // nil: not asked yet
}

// finder is a Holder that also looks up what a message names but does not describe. Both methods
// return nil for what does not exist, which is then hidden.
type finder interface {
	FindJob(id uint64) *logv1.Job
	FindSchedule(name string) *logv1.Schedule
}

// sees reports whether a job is shown whole.
func (s *sight) sees(queue, user, kind string, job uint64) bool {
	return s.Covers(queue, user, kind) || s.holds(job)
}

// seesIn is sees for a message that lacks the job's kind.
func (s *sight) seesIn(queue, user string, job uint64) bool {
	return s.CoversSomeKind(queue, user) && (len(s.Key.GetKinds()) == 0 || s.coversJob(job)) || s.holds(job)
}

// seesOf is sees for a message that has only the job's user.
func (s *sight) seesOf(user string, job uint64) bool {
	return s.Owns(user) && (!s.scoped() || s.coversJob(job)) || s.holds(job)
}

func (s *sight) coversJob(id uint64) bool {
	from, finds := s.from.(finder)
	if !finds {
		return false
	}
	job := from.FindJob(id)
	return job != nil && s.Covers(job.GetQueue(), job.GetUser(), job.GetKind())
}

// seesSchedule reports whether a schedule of this user is the caller's.
func (s *sight) seesSchedule(user, name string) bool {
	if !s.Owns(user) || !s.scoped() {
		return s.Owns(user)
	}
	from, finds := s.from.(finder)
	return finds && s.CoversSchedule(from.FindSchedule(name))
}

// queue returns the name that the placeholder of somebody else's job shows.
func (s *sight) queue(name string) string {
	if name == "*" || s.SeesName(name) {
		return name
	}
	return ""
}

// holds reports whether a worker of the caller runs the job.
func (s *sight) holds(job uint64) bool {
	if s.Roles&Worker == 0 || s.Name == "" || job == 0 {
		return false
	}
	if s.held == nil {
		s.held = make(map[uint64]bool)
		for _, id := range s.from.Held(s.Name) {
			s.held[id] = true
		}
	}
	return s.held[job]
}

// entry says how a message is shown to limited callers.
type entry struct {
	message reflect.Type          // a pointer
	show    func(*sight, any) any // nil: whole
	// unseen: limited callers cannot call the methods that answer with it.
	unseen bool
}

// part of the message is shown: what f makes of it. f never changes a message, which others may hold too: it makes a new one, or returns the same.
func part[M any](f func(*sight, *M) *M) entry {
	return entry{message: reflect.TypeFor[*M](), show: func(s *sight, m any) any { return f(s, m.(*M)) }}
}

// whole: the message holds nothing of others.
func whole[M any]() entry { return entry{message: reflect.TypeFor[*M]()} }

// unseen is a message of methods for operators.
func unseen[M any]() entry {
	return entry{message: reflect.TypeFor[*M](), show: func(*sight, any) any { return new(M) }, unseen: true}
}

// between nodes: a node may ask another one for what it needs to answer a limited caller.
func between[M any]() entry { return entry{message: reflect.TypeFor[*M](), unseen: true} }

var shown = func() map[reflect.Type]entry {
	out := make(map[reflect.Type]entry, len(messages))
	for _, e := range messages {
		if _, twice := out[e.message]; twice {
			panic("two entries for " + e.message.String())
		}
		out[e.message] = e
	}
	return out
}()

// Show gives what a limited caller sees of a response, or of a message of a stream. The message itself stays as it is. To show twice is to show once.
func Show(c *Caller, from Holder, message any) any {
	e, known := shown[reflect.TypeOf(message)]
	switch {
	case !known:
		panic(fmt.Sprintf("package access does not say what of a %T a caller sees", message))
	case e.show == nil:
		return message
	}
	return e.show(&sight{Caller: c, from: from}, message)
}

// Shown tells whether there is a rule for a message, and whether limited callers get any of it.
func Shown(message any) (known, seen bool) {
	e, known := shown[reflect.TypeOf(message)]
	return known, known && !e.unseen
}

// each item of a list as one shows it; those of which nothing is left are left out. If nothing changes, it is the same list.
func each[M any](s *sight, list []*M, one func(*sight, *M) *M) []*M {
	for i, item := range list {
		if one(s, item) == item {
			continue
		}
		out := append(make([]*M, 0, len(list)), list[:i]...)
		for _, item := range list[i:] {
			if left := one(s, item); left != nil {
				out = append(out, left)
			}
		}
		return out
	}
	return list
}
