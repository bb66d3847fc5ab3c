package fsm_test

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's quotas and its reserve, for the bounds that count things.

// naiveOwner is the user and the sender of something. No user is "-".
type naiveOwner struct{ user, by string }

// naiveMinute counts the users that a key has introduced since a time.
type naiveMinute struct{ users, since int64 }

func bytesOf(spec *logv1.NewJob) int64 {
	return int64(512 + len(spec.GetKind()) + len(spec.GetQueue()) + len(spec.GetUser()) + len(spec.GetPayload()) + len(spec.GetCoordinator()) +
		len(spec.GetLimits().GetNeeds()+spec.GetLimits().GetLimitedBy()+spec.GetLimits().GetAffinity()) + 32*len(spec.GetLabels()) +
		len(spec.GetLimits().GetUnique()) + 128*int(count(spec.GetLimits().GetUnique() != "")) + 32*len(spec.GetLimits().GetAfter()))
}

// unfinished counts the jobs and bytes of the unfinished jobs that match.
func (n *naive) unfinished(match func(*naiveJob) bool) (jobs, bytes int64) {
	for _, j := range n.jobs {
		if match(j) && (!isFinal(j.state) || n.claimOf(j) != nil) {
			jobs, bytes = jobs+1, bytes+bytesOf(j.spec)+j.errorBytes()
			for _, l := range j.spec.GetLabels() {
				bytes += int64(len(l.GetKey()) + len(l.GetValue()))
			}
		}
	}
	return jobs, bytes
}

// owners lists who has each item of a cluster-wide bound.
func (n *naive) owners(limit string) (list []naiveOwner) {
	switch limit {
	case "max_jobs":
		for _, j := range n.jobs {
			list = append(list, naiveOwner{j.spec.GetUser(), j.by})
		}
	case "max_idempotency_keys":
		for _, k := range n.keys {
			list = append(list, k.owner)
		}
	case "max_queues":
		for _, q := range n.queues {
			list = append(list, naiveOwner{"-", ""})
			if q.creator != nil {
				list[len(list)-1] = *q.creator
			}
		}
	case "max_schedules":
		for _, s := range n.schedules {
			list = append(list, naiveOwner{s.def.GetTemplate().GetUser(), s.by})
		}
	case "max_sessions":
		for _, s := range n.sessions {
			if !s.ended {
				list = append(list, naiveOwner{"-", s.by})
			}
		}
	case "max_users":
		for _, by := range n.users {
			list = append(list, naiveOwner{"-", by})
		}
	}
	return list
}

func (n *naive) holds(limit string, who naiveOwner) (all, ofUser, ofKey int64) {
	for _, o := range n.owners(limit) {
		all, ofUser, ofKey = all+1, ofUser+count(o.user == who.user && o.user != "-"), ofKey+count(o.by == who.by)
	}
	return all, ofUser, ofKey
}

func (n *naive) isFull(limit string, most *int64) bool {
	return most != nil && int64(len(n.owners(limit))) >= *most
}

func (n *naive) limited(by string) *logv1.ApiKey {
	if k := cmp.Or(n.apiKeys[by], n.revoked[by]); k != nil && !isOperator(k) {
		return k
	}
	return nil
}

// overQuota reports whether the sender's key may not have one more of something.
func (n *naive) overQuota(limit, by string, most int64) bool {
	_, _, held := n.holds(limit, naiveOwner{"-", by})
	return most > 0 && held >= most
}

// inReserve reports whether one more is in the reserve, and the user or key holds too much for that.
func (n *naive) inReserve(limit string, most *int64, who naiveOwner) bool {
	if most == nil {
		return false
	}
	reserve := *most * int64(n.settings.GetReservePercent()) / 100
	all, ofUser, ofKey := n.holds(limit, who)
	return reserve > 0 && all >= *most-reserve && max(ofUser, count(n.limited(who.by) != nil)*ofKey) >= max(reserve/10, 2)
}

// admit refuses a job, or makes its queue and user.
func (n *naive) admit(spec *logv1.NewJob, by string, retry bool) (refusal string) {
	who, keyed := naiveOwner{spec.GetUser(), by}, spec.GetIdempotencyKey() != ""
	newQueue := n.queues[spec.GetQueue()] == nil
	key := n.limited(by)
	if retry {
		key = nil
	}
	switch refusal = n.limit(spec, key, retry); {
	case keyed && n.isFull("max_idempotency_keys", n.settings.MaxIdempotencyKeys):
		return "state_full"
	case refusal != "":
		return refusal
	case newQueue && !n.settings.GetCreateQueues():
		return "unknown_queue"
	case newQueue && n.isFull("max_queues", n.settings.MaxQueues):
		return "state_full"
	case n.exceedsQuota(spec, by):
		return "quota_exceeded"
	case keyed && n.inReserve("max_idempotency_keys", n.settings.MaxIdempotencyKeys, who), newQueue && n.inReserve("max_queues", n.settings.MaxQueues, who):
		return "state_full"
	case n.hasTooManyKeys(spec):
		return "quota_exceeded"
	}
	if newQueue {
		q := &naiveQueue{name: spec.GetQueue(), settings: &logv1.QueueSettings{}}
		if n.queues[q.name] = q; n.highest >= 8 {
			q.creator = &who
		}
	}
	n.introduce(spec, by)
	return ""
}

// exceedsJobQuotas reports whether the user, queue or sender of a job may not have so many more jobs and bytes.
func (n *naive) exceedsJobQuotas(spec *logv1.NewJob, by string, moreJobs, moreBytes int64) bool {
	exceeds := func(maxJobs, maxBytes int64, match func(*naiveJob) bool) bool {
		jobs, bytes := n.unfinished(match)
		return moreJobs > 0 && maxJobs > 0 && jobs >= maxJobs || maxBytes > 0 && bytes+moreBytes > maxBytes
	}
	user := &logv1.UserSettings{MaxJobs: n.settings.MaxJobsPerUser, MaxBytes: n.settings.MaxBytesPerUser}
	if own := n.userSettings[spec.GetUser()]; own != nil {
		user = proto.CloneOf(user)
		proto.Merge(user, own)
	}
	var queue *logv1.QueueSettings
	if q := n.queues[spec.GetQueue()]; q != nil {
		queue = q.settings
	}
	quota := n.limited(by).GetQuota()
	return exceeds(user.GetMaxJobs(), user.GetMaxBytes(), func(j *naiveJob) bool { return j.spec.GetUser() == spec.GetUser() }) ||
		exceeds(queue.GetMaxJobs(), queue.GetMaxBytes(), func(j *naiveJob) bool { return j.spec.GetQueue() == spec.GetQueue() }) ||
		exceeds(quota.GetMaxJobs(), quota.GetMaxBytes(), func(j *naiveJob) bool { return j.by == by })
}

func (n *naive) exceedsQuota(spec *logv1.NewJob, by string) bool {
	quota := n.limited(by).GetQuota()
	_, known := n.users[spec.GetUser()]
	rate := quota.GetMaxNewUsersPerMinute()
	return n.exceedsJobQuotas(spec, by, 1, bytesOf(spec)) ||
		spec.GetIdempotencyKey() != "" && n.overQuota("max_idempotency_keys", by, quota.GetMaxIdempotencyKeys()) ||
		n.queues[spec.GetQueue()] == nil && n.overQuota("max_queues", by, quota.GetMaxQueues()) ||
		!known && n.limited(by).GetAllUsers() && (n.overQuota("max_users", by, quota.GetMaxUsers()) || rate > 0 && n.minute(by).users >= rate)
}

func (n *naive) minute(by string) naiveMinute {
	if m := n.minutes[by]; m.users > 0 && m.since <= n.wall && n.wall < m.since+60_000 {
		return m
	}
	return naiveMinute{since: n.wall}
}

func (n *naive) introduce(spec *logv1.NewJob, by string) {
	user, k := spec.GetUser(), n.limited(by)
	if _, known := n.users[user]; known {
		return
	}
	if n.users[user] = ""; n.highest < 8 || !k.GetAllUsers() {
		return
	}
	if n.users[user] = by; k.GetQuota().GetMaxNewUsersPerMinute() > 0 {
		m := n.minute(by)
		n.minutes[by] = naiveMinute{m.users + 1, m.since}
		n.turns[spec.GetQueue()+"\x00"+user], n.turns["*\x00"+user] = 1<<40|n.counter, 1<<40|n.counter
	}
}

// admitSchedule refuses one more schedule of the sender.
func (n *naive) admitSchedule(def *logv1.Schedule) (refusal string) {
	switch {
	case n.overQuota("max_schedules", n.by, n.key.GetQuota().GetMaxSchedules()):
		return "quota_exceeded"
	case n.inReserve("max_schedules", n.settings.MaxSchedules, naiveOwner{def.GetTemplate().GetUser(), n.by}):
		return "state_full"
	}
	return ""
}

func (n *naive) setUser(c *logv1.SetUser) string {
	if c.GetClear() || n.userSettings[c.GetName()] == nil {
		n.userSettings[c.GetName()] = &logv1.UserSettings{}
	}
	proto.Merge(n.userSettings[c.GetName()], c.GetSettings())
	return "user " + userText(n.userSettings[c.GetName()])
}

// sameUsage compares who holds how much, after every fifth batch.
func sameUsage(m *fsm.Machine, n *naive) error {
	if n.index%5 != 0 {
		return nil
	}
	usage := m.Insight().Usage(100)
	if live := m.Usage(100); fmt.Sprint(live) != fmt.Sprint(usage) {
		return fmt.Errorf("the ledger has the usage %v, the state %v", live, usage)
	}
	for _, u := range usage[:7] {
		if u.Limit == "max_state_bytes" {
			continue
		}
		got, want := map[string]int64{"all": u.Used}, map[string]int64{"all": int64(len(n.owners(u.Limit)))}
		for _, h := range u.Users {
			got["user "+h.Name] = h.Held
		}
		for _, h := range u.Keys {
			if h.Name != "" {
				got["key "+h.Name] = h.Held
			}
		}
		for _, o := range n.owners(u.Limit) {
			if o.user != "-" {
				want["user "+o.user]++
			}
			if o.by != "" && !strings.Contains(o.by, ":") {
				want["key "+o.by]++
			}
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			return fmt.Errorf("%s is held by %v, should be %v", u.Limit, got, want)
		}
	}
	for _, q := range m.UserQuotas("", 100) {
		jobs, bytes := n.unfinished(func(j *naiveJob) bool { return j.spec.GetUser() == q.Name })
		if !proto.Equal(q.Settings, n.userSettings[q.Name]) || q.Jobs != jobs || q.Bytes != bytes {
			return fmt.Errorf("user %+v, should have %v, %d jobs, %d bytes", q, n.userSettings[q.Name], jobs, bytes)
		}
	}
	return nil
}

// countRefusals counts the quotas and reserves that refused something.
func countRefusals(seen map[string]int, out fsm.Outcome) {
	for _, res := range out.Results {
		refusals := []*logv1.Refusal{res.GetRefusal()}
		for _, o := range res.GetEnqueue().GetOutcomes() {
			refusals = append(refusals, o.GetRefusal())
		}
		for _, r := range refusals {
			params := map[string]string{}
			for _, p := range r.GetParams() {
				params[p.GetKey()] = p.GetValue()
			}
			if what := cmp.Or(params["quota"], params["limit"], params["prefix"]); what != "" {
				seen[strings.TrimSpace("refused "+what+" "+params["of"])]++
			}
		}
	}
}

var wantedOfIsolation = []string{
	"held", "expired", "backed off from all users true", "backed off from all users false", "refused q",
	"refused max_jobs user", "refused max_bytes user", "refused max_jobs queue", "refused max_bytes queue", "refused max_jobs key",
	"refused max_bytes key", "refused max_idempotency_keys key", "refused max_idempotency_keys user", "refused max_queues key",
	"refused max_schedules key", "refused max_sessions key", "refused max_users key", "refused max_new_users_per_minute key",
}
