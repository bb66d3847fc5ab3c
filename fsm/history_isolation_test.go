package fsm_test

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// theme is what a history of rules 8 is about besides the usual commands. Holds, back-offs and quotas
// each take many fitting commands in a row, which uniform draws hardly ever give.
type theme int

const (
	plain theme = iota
	ofRoom
	ofFailures
	ofQuotas
)

const gib = 1 << 30

// addTheme is the last step of newHistoryOf. Histories whose clock leaps are left to schedules.
func (h *history) addTheme(seed uint64) {
	if h.rules < 8 || h.leaps {
		return
	}
	more := map[theme][]func(*history) *logv1.Command{
		ofRoom:     {(*history).work, (*history).work, (*history).fill, (*history).enqueue},
		ofFailures: {(*history).work, (*history).work, (*history).fill, (*history).enqueue},
		ofQuotas: {(*history).setUser, (*history).quotaSettings, (*history).quotaKey, (*history).enqueue, (*history).enqueue,
			(*history).putSchedule, (*history).fire, (*history).backfillSchedule},
	}
	h.theme = theme(seed % 4)
	h.themed = more[h.theme]
	h.signs = h.signs || h.theme == ofQuotas
}

func (h *history) is(t theme) bool { return h.theme == t && h.now >= 8 }

// themedCommands come after the usual ones of a batch.
func (h *history) themedCommands() (list []*logv1.Command) {
	if h.theme == plain || h.now < 8 {
		return nil
	}
	if !h.opened {
		h.opened = true
		list = append(list, settingsCommand(&logv1.Settings{HoldAfterMs: proto.Int64(1_000), WorkerBackoffMs: proto.Int64(1_500)}), h.register(), h.register())
		if h.is(ofQuotas) {
			list = append(list, h.quotaKey(), h.quotaKey(), h.quotaKey())
		}
	}
	for range h.below(8) {
		c := pick(&h.dice, h.themed...)(h)
		h.sign(c)
		list = append(list, c)
	}
	return list
}

// work finishes a worker's oldest claim and claims again. In histories of failures, worker w is broken.
func (h *history) work() *logv1.Command {
	s := h.session()
	if s == nil || s.done >= len(s.fences) {
		return h.fill()
	}
	f := &logv1.Finish{Session: s.id, Fence: s.fences[s.done], Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}, Next: &logv1.NextClaim{Lane: h.lane(s)}}
	if s.done++; h.is(ofFailures) && (s.name == "w") != h.one(15) {
		f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "e"}}
	}
	return &logv1.Command{Op: &logv1.Command_Finish{Finish: f}}
}

func (h *history) fill() *logv1.Command {
	if s := h.session(); s == nil || s.lanes == nil && h.one(3) {
		return h.register()
	}
	return h.claim()
}

func (h *history) themeJob(j *logv1.NewJob) {
	limits := func() *logv1.Limits {
		if j.Limits == nil {
			j.Limits = &logv1.Limits{}
		}
		return j.Limits
	}
	if h.theme != plain && h.now >= 8 && h.one(10) {
		limits().StartWithinMs = proto.Int64(int64(h.below(4) * 2_000))
	}
	switch {
	case h.is(ofRoom):
		if j.MemoryBytes = pick[uint64](&h.dice, 0, gib, gib, gib, 3*gib/2, 3*gib, 5*gib); h.one(4) {
			limits().Needs = proto.String(pick(&h.dice, "gpu=1", "gpu=1", "gpu=2", "gpu=1,nic=1"))
		}
	case h.is(ofFailures) && !h.one(5):
		j.Queue, j.Kind, j.Coordinator, j.IdempotencyKey = "q", pick(&h.dice, "k", "k", "k", "l"), "", ""
		j.User = drawnUsers[h.below(1+h.below(4))]
	case h.is(ofQuotas):
		if h.one(2) {
			j.Queue, j.User, j.Coordinator = pick(&h.dice, "q", "q1", "q2", "q3"), fmt.Sprint("q", h.below(12)), ""
		}
		if h.one(3) {
			j.IdempotencyKey = fmt.Sprint(h.below(100))
		}
	}
}

func (h *history) themeWorker(r *logv1.Register) {
	switch {
	case h.is(ofRoom) && !h.one(6):
		r.Lanes = lanesOf(pick(&h.dice, "*:4@5GiB", "*:3", "q>*:2@1GiB..4GiB *:3", "q:2 default:2 r>s:2@2GiB..6GiB", "*:2 *:2@3GiB"))
		r.MemoryBytes, r.Resources, r.Kinds = pick[uint64](&h.dice, 6*gib, 6*gib, 7*gib, 0), pick(&h.dice, "", "gpu=2", "gpu=2,nic=1"), nil
	case h.is(ofFailures) && !h.one(6):
		r.Lanes, r.User, r.Kinds = lanesOf(pick(&h.dice, "q:2", "*:1", "*:3", "q:1 *:1@2GiB")), "", nil
	case h.is(ofQuotas) && h.one(2):
		r.Name = "q" + r.Name
	}
}

func (h *history) themeQueue(s *logv1.QueueSettings) {
	if h.theme == plain || h.now < 8 {
		return
	}
	some := func(values ...int64) *int64 {
		if h.one(4) {
			return proto.Int64(pick(&h.dice, values...))
		}
		return nil
	}
	s.HoldAfterMs, s.WorkerBackoffMs = some(0, 1, 2_000), some(0, 1, 3_000)
	s.MaxRunCeilingMs, s.LeaseCeilingMs = some(0, 4_000), some(0, 3_500)
	if h.one(4) {
		s.MaxAttemptsCeiling, s.PriorityCeiling = proto.Int32(int32(h.below(4))), proto.Int32(int32(h.below(3)-1))
	}
	if within := some(0, 8_000); within != nil {
		s.Limits = &logv1.Limits{StartWithinMs: within}
	}
	if h.is(ofQuotas) {
		s.MaxJobs, s.MaxBytes = some(0, 3, 20), some(0, 2_000, 9_000)
	}
}

func (h *history) setUser() *logv1.Command {
	c := &logv1.SetUser{Name: pick(&h.dice, drawnUsers...), Settings: &logv1.UserSettings{}, Clear: h.one(3)}
	if h.one(2) {
		c.Settings.MaxJobs = proto.Int64(int64(h.below(3) * 6))
	}
	if h.one(3) {
		c.Settings.MaxBytes = proto.Int64(int64(h.below(3) * 3_000))
	}
	return &logv1.Command{Op: &logv1.Command_SetUser{SetUser: c}}
}

func (h *history) quotaSettings() *logv1.Command {
	if !h.one(4) {
		return nil
	}
	return settingsCommand(&logv1.Settings{
		MaxJobsPerUser: proto.Int64(pick[int64](&h.dice, 0, 0, 15)), MaxBytesPerUser: proto.Int64(pick[int64](&h.dice, 0, 0, 8_000)),
		ReservePercent: proto.Int32(pick[int32](&h.dice, 0, 30, 50)), MaxQueues: proto.Int64(pick[int64](&h.dice, 6, 20)),
		MaxIdempotencyKeys: proto.Int64(pick[int64](&h.dice, 10, 30, 100)),
	})
}

func (h *history) quotaKey() *logv1.Command {
	some := func(most int64) int64 { return count(h.one(4)) * most }
	k := &logv1.ApiKey{Name: pick(&h.dice, drawnKeys...), Roles: []logv1.Role{logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER}, AllUsers: true,
		Prefix: pick(&h.dice, "", "", "", "q"), Quota: &logv1.KeyQuota{
			MaxJobs: some(12), MaxBytes: some(7_000), MaxIdempotencyKeys: some(2), MaxQueues: count(h.one(2)), MaxSchedules: some(1), MaxSessions: some(1),
			MaxUsers: some(1), MaxNewUsersPerMinute: some(1),
		}}
	k.AllowPause = h.now >= fsm.TeamPauseRules && k.Prefix != ""
	return &logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: k}}}
}
