package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Alerts and metrics use these reads. They decide no outcome, and their cost does not grow with
// the number of jobs.

// QueueLoad is a summary of a queue that is much cheaper than its QueueStatus.
type QueueLoad struct {
	Name string
	Backlog
	// Jobs counts the queue's jobs by logv1.State.
	Jobs [cancelled + 1]int64
	// Retried and OldestWaitMs are as in QueueStatus.
	Retried      [2]int64
	OldestWaitMs int64
	// Demand counts the queue's running jobs, and the pending ones that its pause and its
	// max_running allow. Machine.Demands also considers limits, users and coordinators.
	Demand int64
	// Evictions are those of the queue's finished jobs.
	Evictions Evictions
}

func (m *machine) QueueLoads() []QueueLoad {
	out, room := make([]QueueLoad, 0, m.queuesThere()), jobstore.NewRecord()
	m.queues.Scan(func(name string, rec *logv1.QueueRecord) bool {
		if rec.GetDeleted() {
			return true
		}
		q := m.queueLive[name]
		load := QueueLoad{Name: name, Backlog: q.backlog(), Jobs: q.counts, Retried: q.retried, OldestWaitMs: -1, Demand: q.running, Evictions: q.evictions}
		if id, waits := m.board.Oldest(name); waits {
			oldest, _ := m.jobs.Look(uint64(id), room)
			load.OldestWaitMs = m.waited(oldest.Job)
		}
		if !q.closed {
			load.Demand += load.Pending
			load.Demand = min(load.Demand, cmp.Or(rec.GetSettings().GetMaxRunning(), load.Demand))
		}
		out = append(out, load)
		return true
	})
	return out
}

// WorkerTotals counts the live workers and their slots. Draining workers have no free slots.
type WorkerTotals struct{ Active, Draining, UsedSlots, FreeSlots int64 }

func (m *machine) WorkerTotals() (t WorkerTotals) {
	m.sessions.Scan(func(id uint64, s *session) bool {
		if !s.worker {
			return true
		}
		live := m.live[id]
		t.UsedSlots += int64(len(live.fences))
		if s.draining {
			t.Draining++
			return true
		}
		t.Active++
		for i, lane := range s.lanes {
			t.FreeSlots += max(0, int64(lane.GetSlots())-int64(live.lanes[i].slots))
		}
		return true
	})
	return t
}

// Capacity is the use of a cluster-wide bound.
type Capacity struct {
	LimitUsage
	// Evictable is an upper bound on the part of Used that finished jobs give up when space is short.
	Evictable int64
	// Expected is what Used will become if the rate of the last hour continues, or 0 if that is not known.
	Expected int64
	// Administrative bounds limit only what operators create. Usage does not list them.
	Administrative bool
}

func (m *machine) Capacities() (list []Capacity) {
	evictable := map[string]int64{limitJobs: int64(m.jobs.Final), limitBytes: m.bytes}
	for _, q := range m.queueLive { // a sum, so the order does not show
		evictable[limitBytes] -= q.bytes
	}
	if m.rules >= formatFull {
		evictable[limitJobs], evictable[limitBytes] = m.classes.history(inJobs), m.classes.history(inBytes)
	}
	expected := map[string]int64{limitIdempotencyKeys: m.expectedKeys()}
	for _, use := range m.Limits() {
		list = append(list, Capacity{LimitUsage: use, Evictable: evictable[use.Limit], Expected: expected[use.Limit]})
	}
	for _, use := range []LimitUsage{
		{Limit: "api_keys", Used: int64(m.apiKeys.Len()), Most: MaxAPIKeys},
		{Limit: "limits", Used: int64(m.limitDefs.Len()), Most: MaxLimits},
		{Limit: "limit_overrides", Used: int64(m.overrides.Len()), Most: maxOverrides},
		{Limit: "user_settings", Used: int64(m.userSettings.Len()), Most: maxUserSettings},
	} {
		list = append(list, Capacity{LimitUsage: use, Administrative: true})
	}
	return list
}

// QuotaUse is the use of one quota. Of is "queue", "user" or "key".
type QuotaUse struct {
	Of, Name, Quota string
	Used, Max       int64
}

func (m *machine) FullQuotas(percent int64) (list []QuotaUse) {
	add := func(of, name, quota string, used, most int64) {
		if most > 0 && used*100/most >= percent {
			list = append(list, QuotaUse{of, name, quota, used, most})
		}
	}
	for name, q := range m.queueLive { // sorted below
		add("queue", name, "max_jobs", q.counts[scheduled]+q.counts[pending]+q.running, q.rec.GetSettings().GetMaxJobs())
		add("queue", name, "max_bytes", q.bytes, q.rec.GetSettings().GetMaxBytes())
	}
	m.apiKeys.Scan(func(name string, key *logv1.ApiKey) bool {
		if quota := key.GetQuota(); quota != nil && !hasRole(key, logv1.Role_ROLE_OPERATOR) {
			held := m.ledger.keys.get(name)
			add("key", name, "max_jobs", held[heldJobs], quota.GetMaxJobs())
			add("key", name, "max_bytes", held[heldJobBytes], quota.GetMaxBytes())
			add("key", name, limitIdempotencyKeys, held[heldIdempotencyKeys], quota.GetMaxIdempotencyKeys())
		}
		return true
	})
	addUser := func(u *userLive) {
		maxJobs, maxBytes := m.userQuota(u.name)
		add("user", u.name, "max_jobs", u.busy, maxJobs)
		add("user", u.name, "max_bytes", u.bytes, maxBytes)
	}
	if m.settings.GetMaxJobsPerUser() > 0 || m.settings.GetMaxBytesPerUser() > 0 {
		for _, u := range m.userLive { // sorted below
			addUser(u)
		}
	} else {
		m.userSettings.Scan(func(name string, _ *logv1.UserSettings) bool {
			if u := m.userLive[name]; u != nil {
				addUser(u)
			}
			return true
		})
	}
	slices.SortFunc(list, func(a, b QuotaUse) int {
		return cmp.Or(strings.Compare(a.Of, b.Of), strings.Compare(a.Name, b.Name), strings.Compare(a.Quota, b.Quota))
	})
	return list
}

// FailingSchedule is a schedule whose latest jobs failed or timed out.
type FailingSchedule struct {
	Schedule *logv1.Schedule
	// InARow counts those jobs. The last one ended at LastMs.
	InARow, LastMs int64
}

func (i *insight) FailingSchedules(n uint64) (list []FailingSchedule) {
	i.schedules.Scan(func(_ string, rec *scheduleRec) bool {
		if !rec.paused && rec.failedInARow >= n {
			list = append(list, FailingSchedule{rec.def, int64(rec.failedInARow), rec.lastEnd})
		}
		return true
	})
	return list
}

func (m *machine) JobState(id JobID) logv1.State {
	if rec, ok := m.jobs.Look(uint64(id), jobstore.NewRecord()); ok {
		return rec.Job.GetState()
	}
	return logv1.State_STATE_UNSPECIFIED
}

func (f *facts) JobWithoutPayload(id JobID) *logv1.Job {
	if rec, ok := f.jobs.Find(uint64(id)); ok {
		return rec.Job
	}
	return nil
}
