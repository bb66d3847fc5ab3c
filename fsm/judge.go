package fsm

import (
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A command that an API key sent is judged by what the key may do at that log entry: package rpc looked before, but the key may have changed since.
// Commands of others have no limits here. What a worker of a key gets is bound when it registers, see bind.go.

func (m *machine) Judge(by string, c *logv1.Command) *logv1.Refusal {
	_, refusal := m.judge(by, c)
	return refusal
}

// judge returns the key whose limits hold while the command runs; nil: it has none, like that of an operator.
func (m *machine) judge(by string, c *logv1.Command) (*logv1.ApiKey, *logv1.Refusal) {
	if !isKey(by) {
		return nil, nil
	}
	k, _ := m.apiKeys.Get(by)
	if m.KeyEnded(k) {
		return nil, refuse(logv1.Reason_REASON_KEY_ENDED, "key", by)
	}
	if needs := m.rolesFor(k, c); !hasRole(k, needs...) {
		return nil, outside(k, "role", roleName(needs[0]), roleNames(k.GetRoles()))
	}
	if hasRole(k, logv1.Role_ROLE_OPERATOR) {
		return nil, nil
	}
	if r := c.GetRepeat(); r != nil {
		if refusal := m.ownsSession(k, r.GetSession()); refusal != nil {
			return nil, refusal
		}
	}
	return k, m.judgeLimits(k, c)
}

// judgeLimits looks at what a command is about: a session, a job, a schedule.
func (m *machine) judgeLimits(k *logv1.ApiKey, c *logv1.Command) *logv1.Refusal {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Claim:
		return m.ownsSession(k, op.Claim.GetSession())
	case *logv1.Command_Heartbeat:
		return m.ownsSession(k, op.Heartbeat.GetSession())
	case *logv1.Command_Finish:
		return m.ownsSession(k, op.Finish.GetSession())
	case *logv1.Command_Release:
		return m.ownsSession(k, op.Release.GetSession())
	case *logv1.Command_Output:
		return m.ownsSession(k, op.Output.GetSession())
	case *logv1.Command_SaveCheckpoints:
		return m.ownsSession(k, op.SaveCheckpoints.GetSession())
	case *logv1.Command_EnqueueChildren:
		return m.ownsSession(k, op.EnqueueChildren.GetSession())
	case *logv1.Command_SignalJob:
		return m.ownsJob(k, op.SignalJob.GetJob())
	case *logv1.Command_Deregister:
		return m.ownsSession(k, op.Deregister.GetSession())
	case *logv1.Command_Drain:
		if op.Drain.GetSession() != 0 {
			return m.ownsSession(k, op.Drain.GetSession())
		}
		return firstOf(outsidePrefix(k, "worker", op.Drain.GetName()), m.ownsSession(k, m.byName[op.Drain.GetName()]))
	case *logv1.Command_Cancel:
		return m.ownsJob(k, op.Cancel.GetJob())
	case *logv1.Command_Retry:
		return m.ownsJob(k, op.Retry.GetJob())
	case *logv1.Command_UpdateJob:
		return m.ownsJob(k, op.UpdateJob.GetJob())
	case *logv1.Command_DeleteJob:
		return m.ownsJob(k, op.DeleteJob.GetJob())
	case *logv1.Command_SealBatch:
		return m.ownsJob(k, op.SealBatch.GetJob())
	case *logv1.Command_SetQueue:
		return m.mayPause(k, op.SetQueue)
	case *logv1.Command_PutSchedule:
		if refusal := m.ownsSchedule(k, op.PutSchedule.GetSchedule().GetName()); refusal != nil {
			return refusal
		}
		if template := op.PutSchedule.GetSchedule().GetTemplate(); template != nil { // else the command is invalid
			return mayEnqueue(k, template)
		}
	case *logv1.Command_DeleteSchedule:
		return m.ownsSchedule(k, op.DeleteSchedule.GetName())
	case *logv1.Command_PauseSchedule:
		return m.ownsSchedule(k, op.PauseSchedule.GetName())
	case *logv1.Command_ResumeSchedule:
		return m.ownsSchedule(k, op.ResumeSchedule.GetName())
	case *logv1.Command_TriggerSchedule:
		return m.mayRun(k, op.TriggerSchedule.GetName())
	case *logv1.Command_BackfillSchedule:
		return m.mayRun(k, op.BackfillSchedule.GetName())
	}
	return nil
}

// The roles that may send a command: any of them, and operators; the first is the one to ask for.
var (
	anyMember = []logv1.Role{logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER}
	clients   = anyMember[:1]
	workers   = anyMember[1:]
	operators = []logv1.Role{logv1.Role_ROLE_OPERATOR}
	admins    = []logv1.Role{logv1.Role_ROLE_ADMIN}
	everybody = []logv1.Role{logv1.Role_ROLE_VIEWER, logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER}
)

// rolesFor returns the roles in the command's row, unless its content or the format version makes
// an exception.
func (m *machine) rolesFor(k *logv1.ApiKey, c *logv1.Command) []logv1.Role {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Deregister:
		if m.rules < formatFlow { // a client could not yet end its own session
			return workers
		}
	case *logv1.Command_EnqueueChildren:
		if !hasRole(k, workers...) || k.GetAllowChildren() { // without the permission, it needs both roles
			return workers
		}
	case *logv1.Command_SetQueue:
		if k.GetAllowPause() && op.SetQueue != nil && op.SetQueue.Paused != nil && op.SetQueue.Settings == nil && len(op.SetQueue.Unset) == 0 {
			return clients
		}
	case *logv1.Command_SetSettings:
		if s := op.SetSettings.GetSettings(); s != nil && (s.Auth != nil || s.CertificatesNeedKey != nil) {
			return admins
		}
	case *logv1.Command_PutKey: // who logs in with a browser gives his key a session
		if p := op.PutKey; p.GetKey().GetName() == k.GetName() && len(p.GetKey().GetRoles()) == 0 && p.GetSecret().GetSession() && p.GetFormerExpiresMs() == 0 {
			return everybody
		}
	case *logv1.Command_RevokeKey: // and takes it back
		if r := op.RevokeKey; r.GetName() == k.GetName() && len(r.GetHash()) > 0 {
			return everybody
		}
	}
	return *rowOf(c).roles
}

// hasRole tells whether a key has one of the roles. Operators have those of clients, workers and viewers, and admins all.
func hasRole(k *logv1.ApiKey, needs ...logv1.Role) bool {
	for _, has := range k.GetRoles() {
		if has == logv1.Role_ROLE_ADMIN || has == logv1.Role_ROLE_OPERATOR && needs[0] != logv1.Role_ROLE_ADMIN || slices.Contains(needs, has) {
			return true
		}
	}
	return false
}

func roleName(r logv1.Role) string { return strings.ToLower(strings.TrimPrefix(r.String(), "ROLE_")) }

func roleNames(roles []logv1.Role) string {
	list := make([]string, len(roles))
	for i, r := range roles {
		list[i] = roleName(r)
	}
	return strings.Join(list, ", ")
}

func outside(k *logv1.ApiKey, field, value, want string) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_OUTSIDE_KEY, "key", k.GetName(), "field", field, "value", shown(value), "want", want)
}

func notYours(k *logv1.ApiKey, what string) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_NOT_YOURS, "key", k.GetName(), "what", what)
}

// shown is a value in a sentence.
func shown(value string) string {
	if value == "" {
		return `""`
	}
	return value
}

// someOf a list, for a sentence.
func someOf(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	list := make([]string, 0, listedNames+1)
	for _, name := range names[:min(len(names), listedNames)] {
		list = append(list, shown(name))
	}
	if len(names) > listedNames {
		list = append(list, "...")
	}
	return strings.Join(list, ", ")
}

func contains(list []string, name string) bool {
	_, found := slices.BinarySearch(list, name)
	return found
}

// ownsUser tells whether a key acts as this user.
func ownsUser(k *logv1.ApiKey, user string) bool {
	return strings.HasPrefix(user, k.GetPrefix()) && (k.GetAllUsers() || contains(k.GetUsers(), user))
}

func ownsQueue(k *logv1.ApiKey, queue string) bool {
	return strings.HasPrefix(queue, k.GetPrefix()) && (len(k.GetQueues()) == 0 || contains(k.GetQueues(), queue))
}

func ownsKind(k *logv1.ApiKey, kind string) bool {
	return len(k.GetKinds()) == 0 || contains(k.GetKinds(), kind)
}

// KeyCovers reports whether a job of this queue, user and kind is within the users, queues, kinds and prefix of a stored key.
// It does not look at the key's roles.
func KeyCovers(k *logv1.ApiKey, queue, user, kind string) bool {
	return ownsUser(k, user) && ownsQueue(k, queue) && ownsKind(k, kind)
}

// mayTouch reports whether a key may change such a job or schedule. Before rules 8 only its user counted.
func (m *machine) mayTouch(k *logv1.ApiKey, queue, user, kind string) bool {
	if m.rules < 8 {
		return ownsUser(k, user)
	}
	return KeyCovers(k, queue, user, kind)
}

// usersOf and queuesOf say in a refusal what a key may use.
func usersOf(k *logv1.ApiKey) string {
	if k.GetAllUsers() && k.GetPrefix() != "" {
		return prefixed(k)
	}
	return someOf(k.GetUsers())
}

func queuesOf(k *logv1.ApiKey) string {
	if len(k.GetQueues()) == 0 {
		return prefixed(k)
	}
	return someOf(k.GetQueues())
}

func prefixed(k *logv1.ApiKey) string { return "names that start with " + k.GetPrefix() }

// outsidePrefix refuses a name that lacks the prefix of the key, which may be nil.
func outsidePrefix(k *logv1.ApiKey, field, name string) *logv1.Refusal {
	if strings.HasPrefix(name, k.GetPrefix()) {
		return nil
	}
	refusal := outside(k, field, name, prefixed(k))
	refusal.Params = append(refusal.Params, &logv1.Param{Key: "prefix", Value: k.GetPrefix()})
	return refusal
}

// ownsSession: who else opened it may not use it, nor read its stored answers. One that is gone is for the command to tell.
func (m *machine) ownsSession(k *logv1.ApiKey, id uint64) *logv1.Refusal {
	if s, ok := m.sessions.Get(id); ok && s.by != k.GetName() {
		return notYours(k, "session")
	}
	return nil
}

func (m *machine) ownsJob(k *logv1.ApiKey, id uint64) *logv1.Refusal {
	rec, ok := m.jobs.Find(id)
	if !ok { // the ID of a deleted job can still lead to its retry
		rec, ok = m.current(id)
	}
	if ok && !m.mayTouch(k, rec.Job.Queue, rec.Job.User, rec.Job.Kind) {
		return notYours(k, "job")
	}
	return nil
}

func (m *machine) ownsSchedule(k *logv1.ApiKey, name string) *logv1.Refusal {
	if refusal := outsidePrefix(k, "schedule", name); refusal != nil {
		return refusal
	}
	if rec, ok := m.schedules.Get(name); ok {
		if t := rec.def.GetTemplate(); !m.mayTouch(k, queueName(t), t.GetUser(), t.GetKind()) {
			return notYours(k, "schedule")
		}
	}
	return nil
}

// mayRun judges a run by hand: it enqueues the template.
func (m *machine) mayRun(k *logv1.ApiKey, name string) *logv1.Refusal {
	refusal := m.ownsSchedule(k, name)
	if rec, ok := m.schedules.Get(name); ok && refusal == nil {
		return mayEnqueue(k, rec.def.GetTemplate())
	}
	return refusal
}

// mayEnqueue judges a new job, or the template of a schedule.
func mayEnqueue(k *logv1.ApiKey, n *logv1.NewJob) *logv1.Refusal {
	switch {
	case !ownsUser(k, userOf(k, n)):
		return outside(k, "user", n.GetUser(), usersOf(k))
	case !ownsQueue(k, queueName(n)):
		return outside(k, "queue", queueName(n), queuesOf(k))
	case !ownsKind(k, n.GetKind()):
		return outside(k, "kind", n.GetKind(), someOf(k.GetKinds()))
	case n.GetCoordinator() != "":
		return outsidePrefix(k, "coordinator", n.GetCoordinator())
	}
	return nil
}

// userOf a new job: a key that acts as one user need not name it, and the default user of a key with a prefix is that prefix.
func userOf(k *logv1.ApiKey, n *logv1.NewJob) string {
	switch {
	case n.GetUser() != "":
		return n.GetUser()
	case k.GetAllUsers():
		return k.GetPrefix()
	case len(k.GetUsers()) == 1:
		return k.GetUsers()[0]
	}
	return ""
}

// asUser is the job with the user that its key stands for. The command stays as it is.
func (m *machine) asUser(n *logv1.NewJob) *logv1.NewJob {
	k := m.batch.key
	if k == nil || userOf(k, n) == n.GetUser() {
		return n
	}
	named := copyNewJob(n)
	named.User = userOf(k, n)
	return named
}

// copyNewJob is a shallow copy, which shares the payload.
func copyNewJob(n *logv1.NewJob) *logv1.NewJob {
	return &logv1.NewJob{Kind: n.Kind, Queue: n.Queue, User: n.User, Priority: n.Priority, Payload: n.Payload, PayloadIsJson: n.PayloadIsJson,
		MemoryBytes: n.MemoryBytes, DelayMs: n.DelayMs, RunAtMs: n.RunAtMs, IdempotencyKey: n.IdempotencyKey, Limits: n.Limits, Labels: n.Labels,
		InsertFront: n.InsertFront, Coordinator: n.Coordinator, Trace: n.Trace}
}
