package fsm_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// drawsOfKeys come after the kinds of commands that there were before rules 7.
var drawsOfKeys = []func(*history) *logv1.Command{(*history).putKey, (*history).revokeKey, (*history).useKeys}

var drawnKeys = []string{"ka", "kb", "kc"}

func (h *history) putKey() *logv1.Command {
	k := &logv1.ApiKey{Name: pick(&h.dice, drawnKeys...), AllUsers: h.one(3), MaxSlots: int64(pick(&h.dice, 0, 0, 2, 5))}
	k.Roles = pick(&h.dice, []logv1.Role{logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER}, []logv1.Role{logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER},
		[]logv1.Role{logv1.Role_ROLE_WORKER}, []logv1.Role{logv1.Role_ROLE_VIEWER}, []logv1.Role{logv1.Role_ROLE_OPERATOR}, nil)
	if !k.AllUsers {
		k.Users = drawnUsers[h.below(3):][:h.below(3)]
	}
	if h.one(3) {
		k.Queues = pick(&h.dice, []string{"q"}, []string{"default", "r"}, []string{"s", "q", "default"})
	}
	if h.one(3) {
		k.Kinds = pick(&h.dice, []string{"k"}, []string{"k", "l"}, []string{"m"})
	}
	if h.one(4) {
		k.ExpiresMs = h.clock + int64(h.below(30_000)) - 100
	}
	put := &logv1.PutKey{Key: k, CreateOnly: h.one(9), ChangeOnly: h.one(9)}
	if h.one(2) {
		put.Secret = &logv1.Secret{Hash: secretOf(fmt.Sprint(k.Name, h.below(20))), Ending: "x", Session: h.one(3), ExpiresMs: int64(h.below(2)) * (h.clock + 5_000)}
		put.FormerExpiresMs = int64(h.below(2)) * (h.clock + 2_000)
	}
	return &logv1.Command{Op: &logv1.Command_PutKey{PutKey: put}}
}

func (h *history) revokeKey() *logv1.Command {
	if !h.one(3) {
		return nil
	}
	return &logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: pick(&h.dice, drawnKeys...)}}}
}

func (h *history) useKeys() *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_UseKeys{UseKeys: &logv1.UseKeys{Uses: []*logv1.KeyUse{{Name: pick(&h.dice, drawnKeys...), AtMs: h.clock}}}}}
}

// sign says who sends a command: most often who opened its session.
func (h *history) sign(c *logv1.Command) {
	if c == nil || c.By != "" || h.now < 7 || !h.signs {
		return
	}
	id := c.GetRepeat().GetSession()
	if own := sessionOf(c); own != 0 {
		id = own
	}
	for _, s := range h.sessions {
		if s.id == id && !h.one(12) {
			c.By = s.by
			return
		}
	}
	c.By = pick(&h.dice, "", "", "certificate:ka", "ka", "kb", "kc")
	switch c.GetOp().(type) {
	case *logv1.Command_PutKey, *logv1.Command_RevokeKey, *logv1.Command_SetSettings, *logv1.Command_SetQueue, *logv1.Command_SetUser:
		if !h.one(6) {
			c.By = ""
		}
	}
}

// sessionOf the command itself, not of its number.
func sessionOf(c *logv1.Command) uint64 {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Claim:
		return op.Claim.GetSession()
	case *logv1.Command_Heartbeat:
		return op.Heartbeat.GetSession()
	case *logv1.Command_Finish:
		return op.Finish.GetSession()
	case *logv1.Command_Release:
		return op.Release.GetSession()
	case *logv1.Command_Output:
		return op.Output.GetSession()
	case *logv1.Command_Drain:
		return op.Drain.GetSession()
	case *logv1.Command_Deregister:
		return op.Deregister.GetSession()
	case *logv1.Command_SaveCheckpoints:
		return op.SaveCheckpoints.GetSession()
	case *logv1.Command_EnqueueChildren:
		return op.EnqueueChildren.GetSession()
	}
	return 0
}

func hasAny(k *logv1.ApiKey, roles ...logv1.Role) bool {
	return slices.ContainsFunc(k.GetRoles(), func(r logv1.Role) bool { return slices.Contains(roles, r) })
}

func isOperator(k *logv1.ApiKey) bool {
	return hasAny(k, logv1.Role_ROLE_OPERATOR, logv1.Role_ROLE_ADMIN)
}

func (n *naive) ended(k *logv1.ApiKey) bool {
	return k == nil || k.GetExpiresMs() != 0 && k.GetExpiresMs() <= n.wall
}

// allows: the key is for jobs like this.
func allows(k *logv1.ApiKey, queue, user, kind string) bool {
	among := func(list []string, name string) bool { return len(list) == 0 || slices.Contains(list, name) }
	return isOperator(k) || strings.HasPrefix(queue, k.GetPrefix()) && strings.HasPrefix(user, k.GetPrefix()) &&
		(k.GetAllUsers() || slices.Contains(k.GetUsers(), user)) && among(k.GetQueues(), queue) && among(k.GetKinds(), kind)
}

// judge a command before anything else of it; "": it may run. n.key has limits for it then, or is nil.
func (n *naive) judge(c *logv1.Command) string {
	n.key, n.by = nil, ""
	if n.rules < 7 {
		return ""
	}
	if n.by = c.GetBy(); n.by == "" || strings.Contains(n.by, ":") {
		return ""
	}
	k := n.apiKeys[n.by]
	if n.ended(k) {
		return "refused key_ended"
	}
	if !n.hasRole(k, c) {
		return "refused outside_key"
	}
	if isOperator(k) {
		return ""
	}
	for _, id := range []uint64{c.GetRepeat().GetSession(), sessionOf(c)} {
		if s := n.sessions[id]; s != nil && !s.ended && !s.replaced && s.by != n.by {
			return "refused not_yours"
		}
	}
	n.key = k
	if !n.mayChange(cmp.Or(c.GetCancel().GetJob(), c.GetRetry().GetJob(), c.GetUpdateJob().GetJob(), c.GetDeleteJob().GetJob(), c.GetSealBatch().GetJob())) {
		return "refused not_yours"
	}
	if set := c.GetSetQueue(); set != nil {
		if !strings.HasPrefix(set.GetName(), k.GetPrefix()) || len(k.GetQueues()) > 0 && !slices.Contains(k.GetQueues(), set.GetName()) {
			return "refused outside_key"
		}
		if q := n.queues[set.GetName()]; q != nil && q.operatorPaused && !set.GetPaused() {
			return "refused not_yours"
		}
	}
	name, template, is := aboutSchedule(c)
	s := n.schedules[name]
	switch {
	case !is:
	case !strings.HasPrefix(name, k.GetPrefix()):
		return "refused outside_key"
	case s != nil && !n.owns(s.def.GetTemplate()):
		return "refused not_yours"
	case template != nil:
		if !n.mayEnqueue(n.filled(template)) {
			return "refused outside_key"
		}
	case s != nil && (c.GetTriggerSchedule() != nil || c.GetBackfillSchedule() != nil) && !n.mayEnqueue(s.def.GetTemplate()):
		return "refused outside_key"
	}
	return ""
}

// owns: the key may change such a job or schedule.
func (n *naive) owns(spec *logv1.NewJob) bool {
	if n.highest < 8 {
		return n.key.GetAllUsers() || slices.Contains(n.key.GetUsers(), spec.GetUser())
	}
	return allows(n.key, cmp.Or(spec.GetQueue(), "default"), spec.GetUser(), spec.GetKind())
}

// aboutSchedule gives the name of the schedule that a command is about, and its new template.
func aboutSchedule(c *logv1.Command) (name string, template *logv1.NewJob, is bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutSchedule:
		return op.PutSchedule.GetSchedule().GetName(), op.PutSchedule.GetSchedule().GetTemplate(), true
	case *logv1.Command_DeleteSchedule:
		return op.DeleteSchedule.GetName(), nil, true
	case *logv1.Command_PauseSchedule:
		return op.PauseSchedule.GetName(), nil, true
	case *logv1.Command_ResumeSchedule:
		return op.ResumeSchedule.GetName(), nil, true
	case *logv1.Command_TriggerSchedule:
		return op.TriggerSchedule.GetName(), nil, true
	case *logv1.Command_BackfillSchedule:
		return op.BackfillSchedule.GetName(), nil, true
	}
	return "", nil, false
}

func (n *naive) hasRole(k *logv1.ApiKey, c *logv1.Command) bool {
	_, _, ofSchedule := aboutSchedule(c)
	switch op := c.GetOp().(type) {
	case *logv1.Command_OpenSession:
		return isOperator(k) || hasAny(k, logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER)
	case *logv1.Command_Enqueue, *logv1.Command_Cancel, *logv1.Command_Retry, *logv1.Command_CancelMany, *logv1.Command_RetryMany,
		*logv1.Command_UpdateJob, *logv1.Command_UpdateMany, *logv1.Command_DeleteJob, *logv1.Command_DeleteMany, *logv1.Command_SealBatch:
		return isOperator(k) || hasAny(k, logv1.Role_ROLE_CLIENT)
	case *logv1.Command_SetQueue:
		return isOperator(k) || k.GetAllowPause() && op.SetQueue.Paused != nil && op.SetQueue.Settings == nil
	case *logv1.Command_Register:
		return isOperator(k) || hasAny(k, logv1.Role_ROLE_WORKER)
	case *logv1.Command_PutKey:
		own := op.PutKey.GetKey().GetName() == k.GetName() && op.PutKey.GetSecret().GetSession() && len(op.PutKey.GetKey().GetRoles()) == 0
		return hasAny(k, logv1.Role_ROLE_ADMIN) || own && op.PutKey.GetFormerExpiresMs() == 0
	case *logv1.Command_RevokeKey:
		return hasAny(k, logv1.Role_ROLE_ADMIN)
	}
	switch {
	case c.GetDeregister() != nil && n.highest >= 8:
		return isOperator(k) || hasAny(k, logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER)
	case sessionOf(c) != 0:
		return isOperator(k) || hasAny(k, logv1.Role_ROLE_WORKER)
	case ofSchedule:
		return isOperator(k) || hasAny(k, logv1.Role_ROLE_CLIENT)
	}
	return isOperator(k)
}

// filled has the user for whom the key stands.
func (n *naive) filled(spec *logv1.NewJob) *logv1.NewJob {
	if n.key == nil || spec.GetUser() != "" || n.key.GetAllUsers() || len(n.key.GetUsers()) != 1 {
		return spec
	}
	spec = proto.Clone(spec).(*logv1.NewJob)
	spec.User = n.key.GetUsers()[0]
	return spec
}

func (n *naive) mayEnqueue(spec *logv1.NewJob) bool {
	queue := spec.GetQueue()
	if queue == "" {
		queue = "default"
	}
	return n.key == nil || allows(n.key, queue, spec.GetUser(), spec.GetKind()) &&
		(spec.GetCoordinator() == "" || strings.HasPrefix(spec.GetCoordinator(), n.key.GetPrefix()))
}

// mayChange one of many jobs.
func (n *naive) mayChange(id uint64) bool {
	j := n.jobs[id]
	return n.key == nil || j == nil || n.owns(j.spec)
}

// bind a new worker to its key; "": it may register.
func (n *naive) bind(s *naiveSession) string {
	if n.key == nil {
		return ""
	}
	var lanes, slots int64
	for _, l := range s.lanes {
		lanes += int64(l.GetSlots())
		may := slices.ContainsFunc(l.GetChain(), func(name string) bool {
			return name == "*" || len(n.key.GetQueues()) == 0 && strings.HasPrefix(name, n.key.GetPrefix()) || slices.Contains(n.key.GetQueues(), name)
		})
		if !may {
			return "refused outside_key"
		}
	}
	for _, other := range n.sessions {
		if other.worker && !other.ended && other.by == n.by && other.name != s.name {
			for _, l := range other.lanes {
				slots += int64(l.GetSlots())
			}
		}
	}
	handles := len(s.kinds) == 0 || len(n.key.GetKinds()) == 0 || slices.ContainsFunc(s.kinds, func(kind string) bool { return slices.Contains(n.key.GetKinds(), kind) })
	users := n.key.GetUsers()
	switch {
	case s.user != "" && !strings.HasPrefix(s.user, n.key.GetPrefix()), s.user != "" && !n.key.GetAllUsers() && !slices.Contains(users, s.user), s.user == "" && !n.key.GetAllUsers() && len(users) == 0, !handles,
		n.key.GetMaxSlots() > 0 && lanes+slots > n.key.GetMaxSlots():
		return "refused outside_key"
	case s.user == "" && !n.key.GetAllUsers() && len(users) == 1:
		s.user = users[0]
	}
	s.bound = n.key
	return ""
}

// keyCommand answers what is about keys.
func (n *naive) keyCommand(c *logv1.Command) (text string, ok bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutKey:
		return n.putKey(op.PutKey), true
	case *logv1.Command_RevokeKey:
		name := op.RevokeKey.GetName()
		if n.apiKeys[name] == nil {
			return "refused unknown_key", true
		}
		if k := n.apiKeys[name]; n.highest >= 9 {
			n.revoked[name] = &logv1.ApiKey{Roles: k.GetRoles(), Prefix: k.GetPrefix(), Quota: k.GetQuota()}
		}
		delete(n.apiKeys, name)
		delete(n.minutes, name)
		n.endSessionsOf(name, false)
		return "key revoked", true
	case *logv1.Command_UseKeys:
		return "done", true
	}
	return "", false
}

func (n *naive) putKey(p *logv1.PutKey) string {
	name := p.GetKey().GetName()
	old := n.apiKeys[name]
	switch {
	case old != nil && p.GetCreateOnly():
		return "refused key_exists"
	case old == nil && p.GetChangeOnly():
		return "refused unknown_key"
	case old == nil && len(p.GetKey().GetRoles()) == 0:
		return "refused invalid"
	}
	next := proto.Clone(p.GetKey()).(*logv1.ApiKey)
	if len(next.GetRoles()) == 0 {
		next = proto.Clone(old).(*logv1.ApiKey)
	}
	n.apiKeys[name] = next
	if n.ended(next) {
		n.endSessionsOf(name, false)
	} else if old != nil && narrower(old, next) {
		n.endSessionsOf(name, true)
	}
	return "key"
}

// narrower: a worker may have got a job, or have had a slot, that it may not have any more.
func narrower(old, next *logv1.ApiKey) bool {
	if !isOperator(next) && !hasAny(next, logv1.Role_ROLE_WORKER) || !strings.HasPrefix(old.GetPrefix(), next.GetPrefix()) {
		return true
	}
	if !isOperator(next) && next.GetMaxSlots() > 0 && (isOperator(old) || old.GetMaxSlots() == 0 || old.GetMaxSlots() > next.GetMaxSlots()) {
		return true
	}
	for _, queue := range append([]string{"another", "q1"}, drawnQueues...) {
		for _, user := range append([]string{"another", "q1"}, drawnUsers...) {
			for _, kind := range []string{"another", "k", "l", "m"} {
				if allows(old, queue, user, kind) && !allows(next, queue, user, kind) {
					return true
				}
			}
		}
	}
	return isOperator(old) && !isOperator(next)
}

func (n *naive) endSessionsOf(key string, workers bool) {
	for _, id := range sortedKeys(n.sessions) {
		s := n.sessions[id]
		if s.ended || s.by != key || workers && !s.worker {
			continue
		}
		for _, fence := range n.fencesOf(s) {
			n.releaseOne(s, fence)
		}
		s.ended = true
	}
}

func (n *naive) expireKeys() {
	for name, k := range n.apiKeys { // each key has sessions of its own
		if n.ended(k) {
			n.endSessionsOf(name, false)
		}
	}
}

// sameKeys compares who may do what, and who opened the live sessions.
func sameKeys(m *fsm.Machine, n *naive) (err error) {
	count := 0
	m.Keys("", func(k *logv1.ApiKey) bool {
		count++
		want := n.apiKeys[k.GetName()]
		for _, list := range [][2][]string{{k.GetUsers(), want.GetUsers()}, {k.GetQueues(), want.GetQueues()}, {k.GetKinds(), want.GetKinds()}} {
			if slices.Sort(list[1]); !slices.Equal(list[0], list[1]) {
				err = fmt.Errorf("key %v, should be %v", k, want)
			}
		}
		if !slices.Equal(k.GetRoles(), want.GetRoles()) || k.GetMaxSlots() != want.GetMaxSlots() || k.GetExpiresMs() != want.GetExpiresMs() {
			err = fmt.Errorf("key %v, should be %v", k, want)
		}
		return err == nil
	})
	if err == nil && count != len(n.apiKeys) {
		err = fmt.Errorf("%d keys, should be %d", count, len(n.apiKeys))
	}
	for id, s := range n.sessions {
		if !s.ended && m.SessionBy(fsm.SessionID(id)) != s.by {
			err = fmt.Errorf("session %d by %q, should be %q", id, m.SessionBy(fsm.SessionID(id)), s.by)
		}
	}
	return err
}
