package simulate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// maxListedNames limits the valid names in an error message.
const maxListedNames = 20

// nameSet holds the names of one type that occur in a recording.
type nameSet map[string]bool

// noteNames records the queues and users of the initial state.
func (h *history) noteNames(m *fsm.Machine) {
	for _, q := range m.Queues() {
		h.queues[q.GetName()] = true
	}
	for _, u := range m.UserQuotas("", math.MaxInt) {
		h.users[u.Name] = true
	}
	for _, j := range jobsIn(m) {
		h.users[j.GetUser()] = true
	}
}

// checkNames refuses a change to a worker, queue or user that the recording does not have. It
// would have no effect, so a typo would look like a change that does not help.
func (c *Changes) checkNames(h *history, recorded map[uint64]*workerLife) error {
	workers, queues := nameSet{"*": true}, maps.Clone(h.queues)
	delete(queues, "")
	for _, w := range recorded {
		workers[w.name] = true
		for _, name := range queuesOf(w.lanes) {
			queues[name] = true
		}
	}
	err := workers.check("recorded worker", sorted(c.Lanes)...)
	for _, name := range sorted(c.Lanes) {
		err = cmp.Or(err, queues.checkLanes(c.Lanes[name]))
	}
	for _, w := range c.Workers {
		workers[w.Name] = true
		err = cmp.Or(err, queues.checkLanes(w.Lanes))
	}
	for _, q := range c.Queues {
		err = cmp.Or(err, queues.check("queue", q.GetName()))
	}
	for _, u := range c.Users {
		err = cmp.Or(err, h.users.check("user", u.GetName()))
	}
	return cmp.Or(err, workers.check("worker", slices.Concat(sorted(c.Memory), sorted(c.Resources), sorted(c.Warm))...))
}

// checkLanes refuses only a queue that resembles a known one. A lane for an unused queue is valid:
// it stays idle, and can reserve memory.
func (s nameSet) checkLanes(lanes []*logv1.Lane) error {
	return s.check("queue", slices.DeleteFunc(queuesOf(lanes), func(name string) bool {
		_, similar := config.Nearest(strings.ToLower(name), sorted(s))
		return !similar
	})...)
}

func queuesOf(lanes []*logv1.Lane) (names []string) {
	for _, lane := range lanes {
		names = append(names, lane.GetChain()...)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == scheduler.Any })
}

func (s nameSet) check(what string, names ...string) error {
	at := slices.IndexFunc(names, func(name string) bool { return !s[name] })
	if at < 0 {
		return nil
	}
	known := slices.DeleteFunc(sorted(s), func(name string) bool { return name == "" || name == "*" })
	hint := fmt.Sprintf("valid names include %q", known[:min(len(known), maxListedNames)])
	if near, ok := config.Nearest(names[at], known); ok {
		hint = fmt.Sprintf("did you mean %q?", near)
	} else if len(known) == 0 {
		hint = "the recording has none"
	}
	return &RefusedError{fmt.Sprintf("the change that names %q", names[at]), fmt.Sprintf("no %s has that name; %s", what, hint)}
}
