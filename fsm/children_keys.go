package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A worker key with allow_children needs no client role for the children of the jobs that it runs. It
// enqueues them on behalf of the key that enqueued the parent, so that key's restrictions and quotas
// apply at every depth. Only format version 10 can store such a key.

// AllowChildrenRules is the format version of allow_children.
const AllowChildrenRules = 10

func checkAllowChildren(k *logv1.ApiKey) *logv1.Refusal {
	if k.GetAllowChildren() && !slices.Contains(k.GetRoles(), logv1.Role_ROLE_WORKER) {
		return invalid("allow_children", "true", "a key with the role worker")
	}
	return nil
}

// onBehalfOfParent calls enqueue as the key that a parent's child belongs to, which enqueue must check
// the child against. If that is not the sender, this function checks it against the sender.
func (m *machine) onBehalfOfParent(parent *logv1.Job, child *logv1.NewJob, enqueue func() *logv1.Refusal) *logv1.Refusal {
	worker := m.batch.key
	if worker == nil || hasRole(worker, clients...) || !isKey(parent.By) {
		return enqueue()
	}
	owner, exists := m.apiKeys.Get(parent.By)
	switch {
	case !exists: // its restrictions are no longer known
		return notYours(&logv1.ApiKey{Name: parent.By}, "children")
	case hasRole(owner, operators...):
		return enqueue()
	case !ownsUser(owner, parent.User):
		return outside(owner, "user", parent.User, usersOf(owner))
	}
	if refusal := mayEnqueue(worker, child); refusal != nil {
		return refusal
	}
	if _, refusal := m.withLimits(child.GetLimits(), queueName(child), worker, false); refusal != nil {
		return refusal
	}
	m.batch.by, m.batch.key = owner.Name, owner
	refusal := enqueue()
	m.batch.by, m.batch.key = worker.Name, worker
	return refusal
}
