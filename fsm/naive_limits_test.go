package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the naive machine's limits. It has no timers: every bucket is refilled with each batch.

type naiveLimits struct {
	limits    map[string]*logv1.LimitSettings
	overrides map[naiveGateID]*logv1.LimitNumbers
	gates     map[naiveGateID]*naiveGate
}

// naiveGateID has the user "-" for a whole limit.
type naiveGateID struct{ limit, user, key string }

const forever = math.MaxInt64

type naiveGate struct {
	maxRunning             int64
	buckets                [2]naiveBucket // starts, cost
	paused, changed, taken int64
	closed                 bool
}

// naiveBucket has its balance in units x period.
type naiveBucket struct{ amount, period, burst, balance int64 }

func (b *naiveBucket) add(scaled int64) { b.balance = min(b.balance+scaled, b.burst*b.period) }

func (b naiveBucket) wait() int64 {
	if b.balance >= b.period {
		return 0
	}
	return (b.period - b.balance + b.amount - 1) / b.amount
}

func (b naiveBucket) units() int64 { return floorDiv(b.balance, max(b.period, 1)) }

func floorDiv(a, b int64) int64 { return a/b - count(a%b < 0) }

func idOf(limit string, t *logv1.LimitTarget) naiveGateID {
	if t == nil {
		return naiveGateID{limit, "-", ""}
	}
	return naiveGateID{limit, t.GetUser(), t.GetKey()}
}

// gatesOf a job: of each limit the whole, and then its user's or key's.
func (n *naive) gatesOf(spec *logv1.NewJob) (list []naiveGateID) {
	for _, entry := range strings.Fields(spec.GetLimits().GetLimitedBy()) {
		name, key, _ := strings.Cut(entry, ":")
		if list = append(list, idOf(name, nil)); n.flow.limits[name].GetPer() != perCluster {
			list = append(list, naiveGateID{name, spec.GetUser(), key})
		}
	}
	return list
}

// under counts the unfinished, pending and claimed jobs of a gate.
func (n *naive) under(id naiveGateID) (jobs, pending, running int64) {
	for _, j := range n.jobs {
		if !strings.Contains(j.spec.GetLimits().GetLimitedBy(), id.limit) {
			continue
		}
		if claimed := n.claimOf(j) != nil; (claimed || !isFinal(j.state)) && slices.Contains(n.gatesOf(j.spec), id) {
			jobs, pending, running = jobs+1, pending+count(j.state == logv1.State_STATE_PENDING), running+count(claimed)
		}
	}
	return jobs, pending, running
}

func mergeNumbers(into, more *logv1.LimitNumbers) {
	if more == nil {
		return
	}
	proto.Merge(into, more)
	if more.Rate != nil {
		into.Rate = proto.CloneOf(more.Rate)
	}
	if more.CostRate != nil {
		into.CostRate = proto.CloneOf(more.CostRate)
	}
}

// review gives gates their current numbers, and opens, closes or forgets them.
func (n *naive) review(ids ...naiveGateID) {
	for _, id := range ids {
		g, numbers := n.flow.gates[id], &logv1.LimitNumbers{}
		if g == nil {
			g = &naiveGate{}
			n.flow.gates[id] = g
		}
		if s := n.flow.limits[id.limit]; (id.user == "-") == (s.GetPer() == perCluster) {
			for _, more := range []*logv1.LimitNumbers{s.GetNumbers(), n.flow.overrides[naiveGateID{id.limit, id.user, ""}], n.flow.overrides[id]} {
				mergeNumbers(numbers, more)
			}
		}
		g.maxRunning = numbers.GetMaxRunning()
		g.buckets = [2]naiveBucket{g.buckets[0].with(numbers.GetRate(), numbers.GetBurst()), g.buckets[1].with(numbers.GetCostRate(), numbers.GetCostBurst())}
		jobs, _, running := n.under(id)
		closed := g.paused > n.wall || g.maxRunning > 0 && running >= g.maxRunning || g.buckets[0].wait()+g.buckets[1].wait() > 0
		if closed != g.closed {
			g.closed, g.changed = closed, n.wall
		}
		isFull := !slices.ContainsFunc(g.buckets[:], func(b naiveBucket) bool { return b.balance < b.burst*b.period })
		if id.user != "-" && !closed && jobs == 0 && isFull {
			delete(n.flow.gates, id)
		}
	}
}

func (b naiveBucket) with(rate *logv1.Rate, burst int64) naiveBucket {
	if rate.GetAmount() == 0 {
		return naiveBucket{}
	}
	next := naiveBucket{amount: rate.GetAmount(), period: rate.GetPeriodMs(), burst: cmp.Or(burst, rate.GetAmount()/6, 1)}
	if b.amount == 0 {
		next.add(next.burst * next.period)
	} else {
		next.add(floorDiv(b.balance*next.period, b.period))
	}
	return next
}

func (n *naive) reviewAll() { n.review(slices.Collect(maps.Keys(n.flow.gates))...) }

// reviewLimit leaves other limits as they are until their timers would run.
func (n *naive) reviewLimit(name string) {
	for id := range maps.Clone(n.flow.gates) {
		if id.limit == name {
			n.review(id)
		}
	}
}

// moveWall refills the buckets, or moves pauses back with the clock.
func (n *naive) moveWall(to int64) {
	for _, g := range n.flow.gates {
		for i := range g.buckets {
			g.buckets[i].add(max(to-n.wall, 0) * g.buckets[i].amount)
		}
		if back := max(n.wall-to, 0); back > 0 {
			g.paused, g.changed = g.paused-count(g.paused != forever)*back, g.changed-count(g.changed != 0)*back
			g.taken -= count(g.taken != 0) * back
		}
	}
	n.wall = to
}

func (n *naive) isAdmitted(j *naiveJob) bool {
	return !slices.ContainsFunc(n.gatesOf(j.spec), func(id naiveGateID) bool { return n.flow.gates[id].closed })
}

// ownGatesLet: the gates of the job's user and key are open, and no job that is alike goes first under its key.
func (n *naive) ownGatesLet(j *naiveJob) bool {
	for _, id := range n.gatesOf(j.spec) {
		if id.user != "-" && n.flow.gates[id].closed {
			return false
		}
	}
	return n.isFirstOfKey(j) && !n.isStopped(j, true) && !n.isStopped(j, false)
}

func (n *naive) isFirstOfKey(j *naiveJob) bool {
	if !strings.Contains(j.spec.GetLimits().GetLimitedBy(), ":") {
		return true
	}
	for _, o := range n.jobs {
		if o.state == logv1.State_STATE_PENDING && o.spec.GetLimits().GetLimitedBy() == j.spec.GetLimits().GetLimitedBy() && o.goesBefore(j) &&
			o.part() == j.part() && o.spec.GetKind() == j.spec.GetKind() && n.coordinatorLets(o) {
			return false
		}
	}
	return true
}

// resolve returns limited_by as a job has it, or a refusal.
func (n *naive) resolve(own, queue string, ofQueue bool, key *logv1.ApiKey, retry bool) (text, refusal string) {
	var entries [3]string
	if q := n.queues[queue]; q != nil && ofQueue {
		for _, entry := range strings.Fields(q.settings.GetLimits().GetLimitedBy()) {
			entries[n.flow.limits[strings.Split(entry, ":")[0]].GetPer()-1] = entry
		}
	}
	for _, entry := range strings.Fields(own) {
		name, _, hasKey := strings.Cut(entry, ":")
		s := n.flow.limits[name]
		listed := slices.Contains(s.GetQueues().GetNames(), queue)
		switch {
		case slices.Contains(entries[:], entry):
		case !listed && !strings.HasPrefix(name, key.GetPrefix()):
			return "", "outside_key"
		case s == nil:
			return "", "unknown_limit"
		case hasKey != (s.GetPer() == perKey), !listed && len(s.GetQueues().GetNames()) > 0, entries[s.GetPer()-1] != "" && !retry:
			return "", "invalid"
		default:
			entries[s.GetPer()-1] = cmp.Or(entries[s.GetPer()-1], entry)
		}
	}
	if entries == [3]string{} {
		return "", ""
	}
	return strings.Join(entries[:], "\n"), ""
}

func costOf(spec *logv1.NewJob) int64 {
	if spec.GetLimits() == nil || spec.Limits.Cost == nil {
		return 1
	}
	return spec.Limits.GetCost()
}

// limit gives a job the limits that it will have, or refuses it.
func (n *naive) limit(spec *logv1.NewJob, key *logv1.ApiKey, retry bool) (refusal string) {
	text, refusal := n.resolve(spec.GetLimits().GetLimitedBy(), cmp.Or(spec.GetQueue(), "default"), true, key, retry)
	if text == "" {
		return refusal
	}
	spec.Limits = cmp.Or(spec.Limits, &logv1.Limits{})
	spec.Limits.LimitedBy = &text
	for _, id := range n.gatesOf(spec) {
		if most := n.flow.limits[id.limit].GetMaxCost(); most > 0 && costOf(spec) > most {
			return "invalid"
		}
	}
	return ""
}

func (n *naive) hasTooManyKeys(spec *logv1.NewJob) bool {
	return slices.ContainsFunc(n.gatesOf(spec), func(id naiveGateID) bool {
		var keys int64
		for other := range n.flow.gates {
			keys += count(other.limit == id.limit && other.user == id.user)
		}
		return n.flow.gates[id] == nil && keys >= n.flow.limits[id.limit].GetMaxKeys()
	})
}

func (n *naive) costUnder(limit string, cost int64) int64 {
	return min(cost, cmp.Or(n.flow.limits[limit].GetMaxCost(), cost))
}

// spend charges the gates of a new claim.
func (n *naive) spend(c *naiveClaim) {
	c.costs = map[string]int64{}
	for _, id := range n.gatesOf(c.job.spec) {
		c.costs[id.limit] = n.costUnder(id.limit, costOf(c.job.spec))
		n.flow.gates[id].taken = n.wall * count(n.highest >= 9)
		b := &n.flow.gates[id].buckets
		b[0].add(-b[0].period)
		b[1].add(-c.costs[id.limit] * b[1].period)
		n.review(id)
	}
}

// report takes the cost and the pause of a finish, and returns the end of that pause.
func (n *naive) report(f *logv1.Finish, c *naiveClaim) (until int64) {
	before := maps.Clone(c.costs)
	for _, id := range n.gatesOf(c.job.spec) {
		g, s, pause := n.flow.gates[id], n.flow.limits[id.limit], int64(0)
		if f.Cost != nil {
			c.costs[id.limit] = n.costUnder(id.limit, f.GetCost())
			g.buckets[1].add((before[id.limit] - c.costs[id.limit]) * g.buckets[1].period)
		}
		if strings.Split(f.GetSnooze().GetLimit(), ":")[0] == id.limit && (id.user == "-") == (s.GetPer() == perCluster) {
			if pause = min(cmp.Or(f.GetSnooze().GetDelayMs(), 1000), s.GetMaxPauseMs()); pause > 0 {
				until, g.paused = n.wall+pause, max(g.paused, n.wall+pause)
			}
		}
		if pause > 0 || before[id.limit] != c.costs[id.limit] {
			n.review(id)
		}
	}
	return until
}

// isNamed reports whether anything names a limit.
func (n *naive) isNamed(name string) bool {
	jobs, _, _ := n.under(idOf(name, nil))
	for _, q := range n.queues {
		jobs += count(strings.Contains(q.settings.GetLimits().GetLimitedBy(), name))
	}
	for _, s := range n.schedules {
		jobs += count(strings.Contains(s.def.GetTemplate().GetLimits().GetLimitedBy(), name))
	}
	return jobs > 0
}

func (n *naive) dropLimit(name string) {
	delete(n.flow.limits, name)
	maps.DeleteFunc(n.flow.gates, func(id naiveGateID, _ *naiveGate) bool { return id.limit == name })
	maps.DeleteFunc(n.flow.overrides, func(id naiveGateID, _ *logv1.LimitNumbers) bool { return id.limit == name })
	n.dropLines(func(l naiveLine) bool { return l.limit == name })
}

func (n *naive) badTarget(name string, t *logv1.LimitTarget, exact bool) string {
	switch s := n.flow.limits[name]; {
	case s == nil:
		return "refused unknown_limit"
	case t != nil && (s.GetPer() == perCluster || s.GetPer() == perUser && t.GetKey() != "" || s.GetPer() == perKey && exact && t.GetKey() == ""):
		return "refused invalid"
	}
	return ""
}

func (n *naive) setLimit(c *logv1.SetLimit) string {
	name, more := c.GetName(), proto.CloneOf(c.GetSettings())
	if c.Target != nil {
		if refusal := n.badTarget(name, c.Target, false); refusal != "" || proto.Size(more.GetNumbers()) == 0 {
			return cmp.Or(refusal, "refused invalid")
		}
		id := idOf(name, c.Target)
		n.flow.overrides[id] = cmp.Or(n.flow.overrides[id], &logv1.LimitNumbers{})
		mergeNumbers(n.flow.overrides[id], more.GetNumbers())
		n.reviewLimit(name)
		return "done"
	}
	s := n.flow.limits[name]
	switch {
	case s == nil:
		s = &logv1.LimitSettings{Per: perCluster.Enum(), Numbers: &logv1.LimitNumbers{}, MaxPauseMs: proto.Int64(3_600_000), MaxKeys: proto.Int64(100_000)}
	case more.Per != nil && more.GetPer() != s.GetPer() && n.isNamed(name):
		return "refused limit_in_use"
	case more.Per != nil && more.GetPer() != s.GetPer():
		n.dropLimit(name)
	}
	mergeNumbers(s.Numbers, more.GetNumbers())
	if more.Numbers = nil; more.Queues != nil {
		s.Queues = nil
	}
	proto.Merge(s, more)
	n.flow.limits[name] = s
	n.review(idOf(name, nil))
	n.reviewLimit(name)
	return "done"
}

func (n *naive) limitCommand(c *logv1.Command) (text string, ok bool) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_SetLimit:
		return n.setLimit(op.SetLimit), true
	case *logv1.Command_DeleteLimit:
		name, target := op.DeleteLimit.GetName(), op.DeleteLimit.GetTarget()
		switch text = n.badTarget(name, target, false); {
		case text != "":
		case target != nil:
			delete(n.flow.overrides, idOf(name, target))
			n.reviewLimit(name)
		case n.isNamed(name):
			text = "refused limit_in_use"
		default:
			n.dropLimit(name)
		}
	case *logv1.Command_PauseLimit:
		p := op.PauseLimit
		if text = n.badTarget(p.GetName(), p.GetTarget(), true); text == "" {
			id := idOf(p.GetName(), p.GetTarget())
			n.flow.gates[id] = cmp.Or(n.flow.gates[id], &naiveGate{})
			if n.flow.gates[id].paused = n.wall + p.GetForMs(); p.GetForMs() == 0 {
				n.flow.gates[id].paused = forever
			}
			n.review(id)
		}
	case *logv1.Command_ResumeLimit:
		text = n.resumeLimit(op.ResumeLimit)
	default:
		return "", false
	}
	return cmp.Or(text, "done"), true
}

func (n *naive) resumeLimit(r *logv1.ResumeLimit) string {
	id := idOf(r.GetName(), r.GetTarget())
	g := n.flow.gates[id]
	if refusal := n.badTarget(id.limit, r.GetTarget(), true); refusal != "" || g == nil {
		return refusal
	}
	if g.paused = 0; r.GetForgiveDebt() {
		g.buckets[1].balance -= min(g.buckets[1].units(), 0) * g.buckets[1].period
		n.dropLines(func(l naiveLine) bool { return l.limit == id.limit && id.user == "-" })
	}
	n.review(id)
	return ""
}

// sameLimits compares the state of every gate, and what Why says about them.
func sameLimits(m *fsm.Machine, n *naive, seen map[string]int) error {
	var got, want []string
	for _, l := range m.LimitStatuses(0) {
		for _, s := range append(m.LimitStates(l.Name, nil, nil, 1000, 0), l.State) {
			got = append(got, fmt.Sprint(idOf(l.Name, s.Target), s.Open, s.Paused, s.Pending, s.Running, s.Starts, s.Cost))
		}
	}
	for id, g := range n.flow.gates {
		_, pending, running := n.under(id)
		want = append(want, fmt.Sprint(id, !g.closed, g.paused > n.wall, pending, running, g.buckets[0].units(), g.buckets[1].units()))
		seen["closed key with jobs"] += int(count(g.closed && id.key != "" && pending > 1))
		seen["debt"] += int(count(g.buckets[1].balance < 0))
	}
	slices.Sort(got)
	slices.Sort(want)
	if err := sameLists("gates", got, want); err != nil || len(want) == 0 || n.index%3 != 0 {
		return err
	}
	reasons := m.Insight().Reasons()
	for _, j := range n.jobs {
		if a := reasons.Of(fsm.JobID(j.id)); a != nil {
			if err := sameLists(fmt.Sprint("limits that bind job ", j.id), limitConstraints(a), n.limitConstraints(j)); err != nil {
				return err
			}
		}
	}
	return nil
}

func limitConstraints(a *fsm.WhyAnswer) (list []string) {
	for _, c := range a.Constraints {
		if c.Limit != "" && c.Kind != fsm.BoundLimitHeld {
			list = append(list, fmt.Sprint(c.Kind, " ", c.Limit, " ", c.LimitKey, " ", c.PerUser, c.Value, c.Most, c.UntilMs))
		}
	}
	return list
}

func (n *naive) limitConstraints(j *naiveJob) (list []string) {
	for _, id := range n.gatesOf(j.spec) {
		g := n.flow.gates[id]
		add := func(kind fsm.ConstraintKind, value, most, until int64) {
			list = append(list, fmt.Sprint(kind, " ", id.limit, " ", id.key, " ", id.user != "-", value, most, until))
		}
		if g.paused > n.wall {
			add(fsm.BoundLimitPaused, 0, 0, g.paused%forever)
		}
		if _, _, running := n.under(id); g.maxRunning > 0 && running >= g.maxRunning {
			add(fsm.BoundLimitRunning, running, g.maxRunning, 0)
		}
		for _, b := range g.buckets {
			if b.wait() > 0 {
				add(fsm.BoundLimitRate, b.units(), b.amount, n.wall+b.wait())
			}
		}
	}
	return list
}
