package fsm_test

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A third of the histories of rules 8 use flow control, whatever their theme. So limits, shares and
// affinities meet holds, back-offs, quotas, coordinators and schedules.

const (
	perCluster = logv1.LimitPer_LIMIT_PER_CLUSTER
	perUser    = logv1.LimitPer_LIMIT_PER_USER
	perKey     = logv1.LimitPer_LIMIT_PER_KEY
	share      = logv1.Mode_MODE_SHARE
)

var drawnLimits = []struct {
	name string
	per  logv1.LimitPer
}{{"api", perCluster}, {"qpool", perCluster}, {"each", perUser}, {"site", perKey}, {"rare", perKey}}

func limitCommand(c *logv1.SetLimit) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: c}}
}

// addFlow adds commands to a batch, and options to those that are new.
func (h *history) addFlow(b *logv1.Batch) {
	if h.flavored == nil {
		return
	}
	if h.now >= 8 {
		if !h.hasLimits {
			h.hasLimits = true
			for _, l := range drawnLimits[:4] {
				b.Commands = append(b.Commands, limitCommand(&logv1.SetLimit{Name: l.name, Settings: &logv1.LimitSettings{Per: &l.per, Numbers: h.numbers()}}))
			}
			b.Commands = append(b.Commands, settingsCommand(&logv1.Settings{AffinityWaitMs: proto.Int64(2_000),
				DefaultMode: pick(&h.dice, share, share, logv1.Mode_MODE_ROUND_ROBIN).Enum()}))
		}
		for range h.below(5) {
			if c := pick(&h.dice, (*history).work, (*history).work, (*history).fill, (*history).enqueue, (*history).beatAll, (*history).operate)(h); c != nil {
				h.sign(c)
				b.Commands = append(b.Commands, c)
			}
		}
	}
	for _, c := range b.Commands {
		if !h.flavored[c] && h.now >= 8 {
			h.flavor(c)
		}
		h.flavored[c] = true
	}
}

func (h *history) flavor(c *logv1.Command) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Enqueue:
		for _, j := range op.Enqueue.GetJobs() {
			h.flavorJob(j)
		}
	case *logv1.Command_PutSchedule:
		if op.PutSchedule.GetSchedule().GetTemplate() != nil && h.one(3) {
			op.PutSchedule = proto.CloneOf(op.PutSchedule)
			h.flavorJob(op.PutSchedule.Schedule.Template)
		}
	case *logv1.Command_Register:
		op.Register.Warm = uint32(h.below(3))
	case *logv1.Command_Finish:
		if h.one(3) {
			op.Finish.Cost = proto.Int64(pick[int64](&h.dice, 0, 1, 5, 40))
		}
		if h.one(8) {
			op.Finish.Outcome = &logv1.Finish_Snooze{Snooze: &logv1.Snooze{DelayMs: int64(h.below(3) * 900), Limit: pick(&h.dice, "api", "qpool", "each", "site:a")}}
		}
	case *logv1.Command_SetQueue:
		if s := op.SetQueue.GetSettings(); s != nil {
			if h.one(3) {
				s.Mode = share.Enum()
			}
			if h.one(4) {
				s.AffinityWaitMs = proto.Int64(int64(h.below(3) * 1_500))
			}
			if h.one(5) {
				s.Limits = cmp.Or(s.Limits, &logv1.Limits{})
				s.Limits.LimitedBy = proto.String(pick(&h.dice, "", "", "api", "each", "site:a", "site", "api\nqpool"))
			}
		}
	}
}

func (h *history) flavorJob(j *logv1.NewJob) {
	l := cmp.Or(j.Limits, &logv1.Limits{})
	if h.one(2) {
		l.LimitedBy = proto.String(pick(&h.dice, "api", "api", "api", "qpool", "qpool", "each", "site:a", "site:a", "site:b", "api\nsite:a", "site:c\neach\nqpool"))
		if h.one(20) {
			l.LimitedBy = proto.String(pick(&h.dice, "rare:a", "rare", "nobody", "api:a", "site", "api\nqpool", "site:a\nsite:b", ""))
		}
	}
	if h.one(3) {
		l.Cost = proto.Int64(pick[int64](&h.dice, 0, 2, 10, 30))
	}
	if h.one(2) {
		l.Affinity = proto.String(pick(&h.dice, "x", "y", "z"))
	}
	if h.one(2) { // else few users compete in one line
		j.Queue = "q"
	}
	if proto.Size(l) > 0 {
		j.Limits = l
	}
}

func (h *history) beatAll() *logv1.Command {
	s := h.session()
	if s == nil {
		return nil
	}
	return &logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: s.id, Fences: s.fences[max(len(s.fences)-8, 0):]}}}
}

func (h *history) numbers() *logv1.LimitNumbers {
	n := &logv1.LimitNumbers{}
	if h.one(2) {
		n.MaxRunning = proto.Int64(int64(h.below(4)))
	}
	if h.one(2) {
		n.Rate, n.Burst = &logv1.Rate{Amount: pick[int64](&h.dice, 0, 1, 3, 13), PeriodMs: pick[int64](&h.dice, 1_000, 7_000)}, proto.Int64(int64(h.below(3)))
	}
	if h.one(2) {
		n.CostRate = &logv1.Rate{Amount: pick[int64](&h.dice, 0, 7, 60), PeriodMs: pick[int64](&h.dice, 1_000, 3_001)}
	}
	if h.one(4) {
		n.CostBurst = proto.Int64(pick[int64](&h.dice, 0, 1, 20))
	}
	return n
}

// operate draws what an operator does about limits and weights.
func (h *history) operate() *logv1.Command {
	l := pick(&h.dice, drawnLimits...)
	var target *logv1.LimitTarget
	if h.one(2) && (l.per != perCluster || h.one(10)) {
		if target = (&logv1.LimitTarget{User: pick(&h.dice, drawnUsers...)}); (l.per == perKey) != h.one(5) {
			target.Key = pick(&h.dice, "a", "b")
		}
	}
	switch h.below(9) {
	case 0:
		return &logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: &logv1.PauseLimit{Name: l.name, Target: target, ForMs: int64(h.below(4) * 1_500)}}}
	case 1, 2:
		return &logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: &logv1.ResumeLimit{Name: l.name, Target: target, ForgiveDebt: h.one(3)}}}
	case 3:
		return &logv1.Command{Op: &logv1.Command_DeleteLimit{DeleteLimit: &logv1.DeleteLimit{Name: l.name, Target: target}}}
	case 4:
		return &logv1.Command{Op: &logv1.Command_SetUser{SetUser: &logv1.SetUser{Name: pick(&h.dice, drawnUsers...),
			Settings: &logv1.UserSettings{Weight: proto.Int32(pick[int32](&h.dice, 1, 3, 1000))}}}}
	}
	s := &logv1.LimitSettings{Numbers: h.numbers()}
	if target == nil {
		if s.Per = &l.per; h.one(10) {
			s.Per = pick(&h.dice, perCluster, perUser, perKey).Enum()
		}
		if h.one(4) {
			s.MaxPauseMs, s.MaxCost = proto.Int64(pick[int64](&h.dice, 0, 1_200, 60_000)), proto.Int64(pick[int64](&h.dice, 0, 0, 20))
			s.MaxKeys, s.Queues = proto.Int64(pick[int64](&h.dice, 1, 2, 100)), &logv1.LimitQueues{Names: pick(&h.dice, nil, nil, []string{"q", "default"})}
		}
	}
	return limitCommand(&logv1.SetLimit{Name: l.name, Target: target, Settings: s})
}
