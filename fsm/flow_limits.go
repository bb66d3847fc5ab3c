package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file has the commands with which operators define and pause limits.

const (
	perCluster = logv1.LimitPer_LIMIT_PER_CLUSTER
	perUser    = logv1.LimitPer_LIMIT_PER_USER
	perKey     = logv1.LimitPer_LIMIT_PER_KEY
)

type override = logv1.OverrideRecord

func overrideLess(a, b *override) bool {
	return compareGates(targetGate(a.Limit, a.Target), targetGate(b.Limit, b.Target)) < 0
}

func defaultLimitSettings() *logv1.LimitSettings {
	return &logv1.LimitSettings{Per: perCluster.Enum(), Numbers: &logv1.LimitNumbers{}, MaxPauseMs: proto.Int64(DefaultMaxPauseMs),
		MaxCost: proto.Int64(0), MaxKeys: proto.Int64(DefaultMaxKeys), Queues: &logv1.LimitQueues{}}
}

// overlaid returns numbers with those that are present in more. A rate is replaced as a whole.
func overlaid(n, more *logv1.LimitNumbers) *logv1.LimitNumbers {
	if more == nil {
		return n
	}
	return &logv1.LimitNumbers{MaxRunning: cmp.Or(more.MaxRunning, n.MaxRunning), Rate: cmp.Or(more.Rate, n.Rate),
		Burst: cmp.Or(more.Burst, n.Burst), CostRate: cmp.Or(more.CostRate, n.CostRate), CostBurst: cmp.Or(more.CostBurst, n.CostBurst)}
}

// settingsOfLimit returns nil for an unknown limit.
func (f *facts) settingsOfLimit(name string) *logv1.LimitSettings {
	def, _ := f.limitDefs.Get(name)
	return def.GetSettings()
}

// numbersOf returns the numbers of a gate: the limit's, overridden for its user and then for its key.
func (f *facts) numbersOf(id gateID) *logv1.LimitNumbers {
	s := f.settingsOfLimit(id.Limit)
	if id.Whole && s.GetPer() != perCluster {
		return nil
	}
	n := s.GetNumbers()
	if id.Whole || f.overrides.Len() == 0 {
		return n
	}
	for _, key := range slices.Compact([]string{"", id.Key}) {
		o, _ := f.overrides.Get(&override{Limit: id.Limit, Target: &logv1.LimitTarget{User: id.User, Key: key}})
		n = overlaid(n, o.GetNumbers())
	}
	return n
}

func (m *machine) storeLimit(def *logv1.LimitRecord) {
	m.limitDefs.Set(def.GetName(), def)
	if def.Stale != nil {
		m.staleLimits.Insert(def.GetName())
	} else {
		m.staleLimits.Delete(def.GetName())
	}
}

// setLimit changes the settings that are present. New numbers apply at once, and end no claim.
func (m *machine) setLimit(c *logv1.SetLimit, res *logv1.Result) {
	name, s := c.GetName(), c.GetSettings()
	if res.Refusal = firstOf(checkLimitName(name), m.checkLimitSettings(s)); res.Refusal != nil {
		return
	}
	if c.Target != nil {
		m.setOverride(c, res)
		return
	}
	old := m.settingsOfLimit(name)
	next := proto.CloneOf(cmp.Or(old, defaultLimitSettings()))
	if s != nil {
		next.Per, next.Numbers = cmp.Or(s.GetPer(), next.GetPer()).Enum(), overlaid(next.Numbers, s.Numbers)
		next.MaxPauseMs, next.MaxCost, next.MaxKeys = cmp.Or(s.MaxPauseMs, next.MaxPauseMs), cmp.Or(s.MaxCost, next.MaxCost), cmp.Or(s.MaxKeys, next.MaxKeys)
		next.Steps = cmp.Or(s.Steps, next.Steps)
		if s.Queues != nil {
			next.Queues = &logv1.LimitQueues{Names: slices.Compact(slices.Sorted(slices.Values(s.GetQueues().GetNames())))}
		}
	}
	switch {
	case old == nil:
		res.Refusal = full("limits", int64(m.limitDefs.Len()), MaxLimits)
	case old.GetPer() != next.GetPer():
		if res.Refusal = m.checkUnused(name); res.Refusal == nil {
			m.dropLimit(name)
		}
	}
	if res.Refusal != nil {
		return
	}
	m.storeLimit(&logv1.LimitRecord{Name: name, Settings: next})
	m.makeGate(wholeGate(name), "")
	m.updateGate(wholeGate(name), nil)
	m.renumberFrom(name, &logv1.LimitTarget{})
	m.record("set_limit", aboutLimit(name, nil, s)...)
	res.Value = &logv1.Result_Limit{Limit: next}
}

func (m *machine) setOverride(c *logv1.SetLimit, res *logv1.Result) {
	name, target, numbers := c.GetName(), c.GetTarget(), c.GetSettings().GetNumbers()
	if res.Refusal = m.checkTarget(name, target, false); res.Refusal != nil {
		return
	}
	if proto.Size(numbers) == 0 || !proto.Equal(c.GetSettings(), &logv1.LimitSettings{Numbers: numbers}) {
		res.Refusal = invalid("settings", "set for one user or key", "only max_running, rate, burst, cost_rate or cost_burst")
		return
	}
	o := &override{Limit: name, Target: target, Numbers: numbers}
	if old, known := m.overrides.Get(o); known {
		o.Numbers = overlaid(old.GetNumbers(), numbers)
	} else if res.Refusal = full("limit_overrides", int64(m.overrides.Len()), maxOverrides); res.Refusal != nil {
		return
	}
	m.overrides.Set(o)
	m.applyOverride(name, target)
	m.record("set_limit", aboutLimit(name, target, c.GetSettings())...)
	res.Value = &logv1.Result_Limit{Limit: &logv1.LimitSettings{Numbers: o.GetNumbers()}}
}

func (m *machine) applyOverride(name string, target *logv1.LimitTarget) {
	if id := targetGate(name, target); m.settingsOfLimit(name).GetPer() == perKey && id.Key == "" {
		m.renumberFrom(name, target)
	} else if m.gateLive[id] != nil {
		m.updateGate(id, nil)
	}
}

// renumberFrom marks the gates of a limit from one on as stale, and begins to update them.
func (m *machine) renumberFrom(name string, from *logv1.LimitTarget) {
	def, _ := m.limitDefs.Get(name)
	if def.Stale == nil || compareGates(targetGate(name, from), targetGate(name, def.Stale)) < 0 {
		m.storeLimit(&logv1.LimitRecord{Name: name, Settings: def.GetSettings(), Stale: from})
	}
	m.renumberGates(name)
}

func (m *machine) deleteLimit(c *logv1.DeleteLimit, res *logv1.Result) {
	name, target := c.GetName(), c.GetTarget()
	if res.Refusal = m.checkTarget(name, target, false); res.Refusal != nil {
		return
	}
	if target == nil {
		if res.Refusal = m.checkUnused(name); res.Refusal != nil {
			return
		}
		m.dropLimit(name)
	} else if _, known := m.overrides.Delete(&override{Limit: name, Target: target}); known {
		m.applyOverride(name, target)
	}
	m.record("delete_limit", aboutLimit(name, target, nil)...)
}

// checkUnused refuses a limit that an unfinished job, a queue or a schedule names.
func (m *machine) checkUnused(name string) (refusal *logv1.Refusal) {
	inUse := func(by, which string, l *logv1.Limits) bool {
		if namesLimit(l, name) {
			refusal = refuse(logv1.Reason_REASON_LIMIT_IN_USE, "limit", name, by, which)
		}
		return refusal != nil
	}
	m.queues.Scan(func(queue string, q *logv1.QueueRecord) bool {
		return !inUse("queue", queue, q.GetSettings().GetLimits())
	})
	if refusal == nil {
		m.schedules.Scan(func(schedule string, r *scheduleRec) bool {
			return !inUse("schedule", schedule, r.def.GetTemplate().GetLimits())
		})
	}
	if jobs := m.gateLive[wholeGate(name)].jobs; refusal == nil && jobs > 0 {
		return refuse(logv1.Reason_REASON_LIMIT_IN_USE, "limit", name, "jobs", decimal(jobs))
	}
	return refusal
}

// dropLimit forgets a limit that nothing names, with its gates, overrides and accounts.
func (m *machine) dropLimit(name string) {
	for _, g := range slices.Backward(following(m.gates, &gate{gateID: wholeGate(name)}, func(g *gate) bool { return g.Limit == name })) {
		m.dropGate(g)
	}
	for _, o := range following(m.overrides, &override{Limit: name}, func(o *override) bool { return o.Limit == name }) {
		m.overrides.Delete(o)
	}
	m.dropLines(func(l scheduler.Line) bool { return l.Limit == name })
	m.limitDefs.Delete(name)
	m.staleLimits.Delete(name)
}

func (m *machine) pauseLimit(c *logv1.PauseLimit, res *logv1.Result) {
	id, length := targetGate(c.GetName(), c.GetTarget()), c.GetForMs()
	if res.Refusal = firstOf(m.checkTarget(id.Limit, c.GetTarget(), true), within("for_ms", &length, 0, mostMillis)); res.Refusal != nil {
		return
	}
	if m.gateLive[id] == nil {
		if res.Refusal = full(limitKeys, m.trackedKeys(), MaxLimitKeys); res.Refusal != nil {
			return
		}
		m.makeGate(id, "")
	}
	m.updateGate(id, func(g *gate) { m.pauseGate(g, later(m.wall, cmp.Or(length, far)), 0) })
	m.record("pause_limit", append(aboutLimit(id.Limit, c.GetTarget(), nil), "for_ms", decimal(length))...)
}

func (m *machine) resumeLimit(c *logv1.ResumeLimit, res *logv1.Result) {
	id := targetGate(c.GetName(), c.GetTarget())
	if res.Refusal = m.checkTarget(id.Limit, c.GetTarget(), true); res.Refusal != nil {
		return
	}
	if m.gateLive[id] != nil {
		m.updateGate(id, func(g *gate) {
			if g.paused = 0; c.GetForgiveDebt() {
				g.cost.units = max(g.cost.units, 0)
			}
		})
	}
	if c.GetForgiveDebt() {
		m.forgetPrices(id)
	}
	if c.GetForgiveDebt() && id.Whole { // else the debtor would still wait behind all other users
		m.dropLines(func(l scheduler.Line) bool { return l.Limit == id.Limit })
	}
	m.record("resume_limit", append(aboutLimit(id.Limit, c.GetTarget(), nil), "forgive_debt", strconv.FormatBool(c.GetForgiveDebt()))...)
}

// aboutLimit is what the audit record says of a command.
func aboutLimit(name string, target *logv1.LimitTarget, s *logv1.LimitSettings) []string {
	about := []string{"limit", name}
	if target != nil {
		about = append(about, "user", target.GetUser())
	}
	if target.GetKey() != "" {
		about = append(about, "key", target.GetKey())
	}
	if s == nil {
		return about
	}
	plain := proto.CloneOf(s)
	if plain.Queues = nil; s.Queues != nil {
		about = append(about, "queues", strings.Join(s.GetQueues().GetNames(), ","))
	}
	return append(about, settingsOf(plain.ProtoReflect(), "")...)
}

func unknownLimit(name string) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_UNKNOWN_LIMIT, "limit", name)
}

// checkTarget refuses an unknown limit, or a target that it cannot have. exact asks for a single gate.
func (m *machine) checkTarget(name string, t *logv1.LimitTarget, exact bool) *logv1.Refusal {
	if refusal := checkLimitName(name); refusal != nil {
		return refusal
	}
	switch s := m.settingsOfLimit(name); {
	case s == nil:
		return unknownLimit(name)
	case t == nil:
		return nil
	case s.GetPer() == perCluster:
		return invalid("target", "set", "no user or key, because the limit "+name+" counts per cluster")
	case s.GetPer() == perUser && t.GetKey() != "":
		return invalid("target.key", t.GetKey(), "no key, because the limit "+name+" counts per user")
	case s.GetPer() == perKey && t.GetKey() == "" && exact:
		return invalid("target.key", "missing", "a key, because the limit "+name+" counts per key")
	}
	return firstOf(checkText("target.user", t.GetUser(), 0, mostName), checkLimitKey("target.key", t.GetKey()))
}

func checkLimitName(name string) *logv1.Refusal { return checkScheduleName("limit", name, 1) }

// checkLimitKey accepts the empty key too.
func checkLimitKey(field, key string) *logv1.Refusal {
	if strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return invalid(field, strconv.Quote(key), "a key without control characters")
	}
	return checkText(field, key, 0, MaxLimitKeyBytes)
}

func (m *machine) checkLimitSettings(s *logv1.LimitSettings) *logv1.Refusal {
	if s == nil {
		return nil
	}
	names := s.GetQueues().GetNames()
	if len(names) > MaxLimitQueues {
		return invalid("queues", decimal(int64(len(names))), "at most "+decimal(MaxLimitQueues))
	}
	if at := slices.IndexFunc(names, func(name string) bool { return !validQueue(m.rules, name) }); at >= 0 {
		return invalid("queues", names[at], "name")
	}
	if s.GetPer() < 0 || s.GetPer() > perKey {
		return invalid("per", decimal(int64(s.GetPer())), "cluster, user or key")
	}
	return firstOf(checkNumbers(s.GetNumbers()), within("max_pause_ms", s.MaxPauseMs, 0, mostMillis),
		within("max_cost", s.MaxCost, 0, MaxAmount), within("max_keys", s.MaxKeys, 1, MaxLimitKeys))
}

func checkNumbers(n *logv1.LimitNumbers) *logv1.Refusal {
	if n == nil {
		return nil
	}
	return firstOf(within("max_running", n.MaxRunning, 0, MaxAmount), checkRate("rate", n.GetRate()), within("burst", n.Burst, 0, MaxAmount),
		checkRate("cost_rate", n.GetCostRate()), within("cost_burst", n.CostBurst, 0, MaxAmount))
}

func checkRate(field string, r *logv1.Rate) *logv1.Refusal {
	amount, period := r.GetAmount(), r.GetPeriodMs()
	return firstOf(within(field+".amount", &amount, 0, MaxAmount), within(field+".period_ms", &period, min(amount, 1), MaxPeriodMs))
}
