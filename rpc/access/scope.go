package access

import (
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Prefix returns the prefix of the only names that the caller sees, or "" if there is none.
func (c *Caller) Prefix() string {
	if c.Unlimited() {
		return ""
	}
	return c.Key.GetPrefix()
}

// SeesName reports whether a queue, schedule, coordinator or worker of this name can exist for the
// caller.
func (c *Caller) SeesName(name string) bool { return strings.HasPrefix(name, c.Prefix()) }

// reads reports whether the caller has a role that owns jobs. A worker sees only those that it runs.
func (c *Caller) reads() bool { return c.Roles&(Client|Viewer) != 0 && c.Key != nil }

// scoped reports whether more than its user decides whether a job is the caller's.
func (c *Caller) scoped() bool {
	return c.Key.GetPrefix() != "" || len(c.Key.GetQueues())+len(c.Key.GetKinds()) > 0
}

// Covers reports whether a job with this queue, user and kind is the caller's.
func (c *Caller) Covers(queue, user, kind string) bool {
	return c.Unlimited() || c.reads() && fsm.KeyCovers(c.Key, queue, user, kind)
}

// CoversSomeKind is Covers for at least one kind.
func (c *Caller) CoversSomeKind(queue, user string) bool {
	return c.Unlimited() || c.Covers(queue, user, c.someKind())
}

// someKind returns a kind that the caller's key allows.
func (c *Caller) someKind() string {
	if kinds := c.Key.GetKinds(); len(kinds) > 0 {
		return kinds[0]
	}
	return ""
}

// CoversSchedule reports whether a schedule is the caller's.
func (c *Caller) CoversSchedule(schedule *logv1.Schedule) bool {
	job := schedule.GetTemplate()
	return schedule != nil && c.SeesName(schedule.GetName()) && c.Covers(job.GetQueue(), job.GetUser(), job.GetKind())
}

// NamesUser reports whether a user who has jobs of unknown kinds in a queue is shown by name. A key
// for all users but only some kinds would otherwise learn the users of the other kinds.
func (c *Caller) NamesUser(queue, user string) bool {
	return c.CoversSomeKind(queue, user) && (c.Unlimited() || len(c.Key.GetKinds()) == 0 || !c.Key.GetAllUsers())
}

// NamesUserAnywhere is NamesUser for a user whose jobs can be in any queue.
func (c *Caller) NamesUserAnywhere(user string) bool {
	return c.Unlimited() || c.Owns(user) && (!c.Key.GetAllUsers() || len(c.Key.GetQueues())+len(c.Key.GetKinds()) == 0)
}

// ListsLimitKeys reports whether the caller sees its users' limit keys without naming them. They
// can come from jobs of any queue and kind.
func (c *Caller) ListsLimitKeys() bool {
	return c.Unlimited() || len(c.Key.GetQueues())+len(c.Key.GetKinds()) == 0
}

// SeesWorker reports whether a worker is shown in detail. by and prefix are the name and the prefix
// of the worker's key. A key for everything within a prefix sees the workers of that prefix.
func (c *Caller) SeesWorker(by, prefix string) bool {
	if c.SeesAll() || c.Name != "" && by == c.Name {
		return true
	}
	return c.Prefix() != "" && c.SeesName(prefix) && c.reads() && c.Key.GetAllUsers() && len(c.Key.GetQueues())+len(c.Key.GetKinds()) == 0
}

// CoversQueueAndKind reports whether jobs of a queue and kind are within the prefix, queues and kinds
// of the caller's key, whoever their user is.
func (c *Caller) CoversQueueAndKind(queue, kind string) bool {
	listed := func(names []string, name string) bool { return len(names) == 0 || slices.Contains(names, name) }
	return c.Unlimited() || c.SeesName(queue) && listed(c.Key.GetQueues(), queue) && listed(c.Key.GetKinds(), kind)
}

// LaneServes reports whether a lane's chain reaches a queue with a prefix.
func LaneServes(chain []string, prefix string) bool {
	return slices.ContainsFunc(chain, func(queue string) bool { return queue == "*" || strings.HasPrefix(queue, prefix) })
}

// WorkerServes reports whether a worker's restrictions admit jobs whose queue and user have a prefix.
func WorkerServes(w *fsm.WorkerView, prefix string) bool {
	within := func(name string) bool { return strings.HasPrefix(name, prefix) }
	admits := func(names []string) bool { return len(names) == 0 || slices.ContainsFunc(names, within) }
	return (within(w.Prefix) || strings.HasPrefix(prefix, w.Prefix)) && admits(w.Queues) && admits(w.Users) && (w.User == "" || within(w.User))
}

// SeenQueues returns the names in a lane's chain that the caller sees. It does not change chain.
func (c *Caller) SeenQueues(chain []string) []string {
	return slices.DeleteFunc(slices.Clone(chain), func(queue string) bool { return queue != "*" && !c.SeesName(queue) })
}

// IsServedBy reports whether a worker's restrictions admit a queue, and at least one of the caller's users.
func (c *Caller) IsServedBy(w *fsm.WorkerView, queue string) bool {
	within := func(name string) bool { return strings.HasPrefix(name, w.Prefix) }
	switch {
	case !within(queue) || !c.SeesName(queue) || len(w.Queues) > 0 && !slices.Contains(w.Queues, queue):
		return false
	case w.User != "":
		return c.Owns(w.User)
	case len(w.Users) > 0:
		return slices.ContainsFunc(w.Users, c.Owns)
	}
	return c.Unlimited() || c.reads() && (c.Key.GetAllUsers() || slices.ContainsFunc(c.Key.GetUsers(), within))
}
