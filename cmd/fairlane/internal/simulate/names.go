package simulate

import (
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

// maxListedNames limits the valid names in a warning.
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

// unknownNames warns of each change to a worker, queue or user that the recording does not have. It
// has no effect, so a typo would look like a change that does not help.
func (c *Changes) unknownNames(h *history, recorded map[uint64]*workerLife) []string {
	workers, queues := nameSet{"*": true}, maps.Clone(h.queues)
	delete(queues, "")
	for _, w := range recorded {
		workers[w.name] = true
		for _, name := range queuesOf(w.lanes) {
			queues[name] = true
		}
	}
	warnings := workers.check("recorded worker", sorted(c.Lanes)...)
	for _, name := range sorted(c.Lanes) {
		warnings = append(warnings, queues.checkLanes(c.Lanes[name])...)
	}
	for _, w := range c.Workers {
		workers[w.Name] = true
		warnings = append(warnings, queues.checkLanes(w.Lanes)...)
	}
	var queueNames, userNames []string
	for _, q := range c.Queues {
		queueNames = append(queueNames, q.GetName())
	}
	for _, u := range c.Users {
		userNames = append(userNames, u.GetName())
	}
	return slices.Concat(warnings, queues.check("queue", queueNames...), h.users.check("user", userNames...),
		workers.check("worker", slices.Concat(sorted(c.Memory), sorted(c.Resources), sorted(c.Warm))...))
}

// checkLanes warns only of a queue that resembles a known one. A lane for an unused queue is valid:
// it stays idle, and can reserve memory.
func (s nameSet) checkLanes(lanes []*logv1.Lane) []string {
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

func (s nameSet) check(what string, names ...string) (warnings []string) {
	for _, name := range names {
		if s[name] {
			continue
		}
		known := slices.DeleteFunc(sorted(s), func(name string) bool { return name == "" || name == "*" })
		hint := fmt.Sprintf("valid names include %q", known[:min(len(known), maxListedNames)])
		if near, ok := config.Nearest(name, known); ok {
			hint = fmt.Sprintf("did you mean %q?", near)
		} else if len(known) == 0 {
			hint = "the file has none"
		}
		if warnings = append(warnings, fmt.Sprintf("a change names %q, but no %s has that name; %s", name, what, hint)); len(warnings) == maxListedNames {
			break
		}
	}
	return warnings
}
