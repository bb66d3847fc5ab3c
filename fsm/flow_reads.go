package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// FlowRules are the first that know limits, shares and affinities.
const FlowRules = 8

// JoinLimits returns the log's form of limited_by.
func JoinLimits(entries []string) string { return strings.Join(entries, "\n") }

// SplitLimits returns the entries of the log's limited_by, each "name" or "name:key".
func SplitLimits(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

// LimitState is the current state of a whole limit, or of one user or key.
type LimitState struct {
	// Target is nil for the whole limit.
	Target *logv1.LimitTarget
	// Numbers are those in effect, with overrides and default bursts.
	Numbers          *logv1.LimitNumbers
	Running, Pending int64
	// Starts and Cost are the balances of the buckets.
	Starts, Cost int64
	Open, Paused bool
	// PausedUntilMs and OpensMs are 0 for a pause without an end.
	PausedUntilMs, OpensMs int64
	// PausedBy set the pause, as in Command.by. PausedByJob is the job that it reported, or 0.
	PausedBy    string
	PausedByJob uint64
}

// LimitStatus is a limit and its use.
type LimitStatus struct {
	Name string
	// Settings include the defaults, and must not be changed.
	Settings *logv1.LimitSettings
	State    LimitState
	// Keys counts the users or keys that are tracked, and Users those with pending or running jobs.
	Keys, Users            int64
	TotalStarts, TotalCost int64
}

// LimitUser is a user with pending or running jobs under a limit.
type LimitUser struct {
	User             string
	Pending, Running int64
}

// UserShare is a user with recent slot time, or with pending or running jobs, in a line with the
// mode share.
type UserShare struct {
	User   string
	Weight int32
	// AllWeights and AllRunMs are the sums over all such users.
	AllWeights, AllRunMs int64
	// RunMs is the slot time of about the last ShareWindowMs.
	RunMs            int64
	Pending, Running int64
}

// maxStateLooks is how many users or keys of a limit one read looks at.
const maxStateLooks = 10_000

func (m *machine) LimitStatuses(nowMs int64) (list []LimitStatus) {
	for _, name := range m.limitDefs.Keys() {
		s, _ := m.LimitStatus(name, nowMs)
		list = append(list, s)
	}
	return list
}

func (m *machine) LimitStatus(name string, nowMs int64) (LimitStatus, bool) {
	live := m.gateLive[wholeGate(name)]
	if live == nil {
		return LimitStatus{}, false
	}
	l := m.limitLive[name]
	return LimitStatus{Name: name, Settings: m.settingsOfLimit(name), State: m.limitState(live, nowMs), Keys: l.tracked, Users: int64(len(l.users)),
		TotalStarts: live.rec.totalStarts, TotalCost: live.rec.totalCost}, true
}

func (m *machine) limitState(live *gateLive, nowMs int64) LimitState {
	g := m.refilled(live.rec, max(nowMs, m.wall))
	s := LimitState{Target: targetOf(g.gateID), Numbers: &logv1.LimitNumbers{Rate: g.starts.rate(), CostRate: g.cost.rate()},
		Running: live.running, Pending: live.pending, Starts: g.starts.units, Cost: g.cost.units, Open: !g.isShut(live.running), Paused: g.paused > g.filled}
	if s.Paused {
		s.PausedBy, s.PausedByJob = g.pausedBy()
	}
	unlessZero := func(n int64) *int64 {
		if n == 0 {
			return nil
		}
		return &n
	}
	s.Numbers.MaxRunning, s.Numbers.Burst, s.Numbers.CostBurst = unlessZero(g.maxRunning), unlessZero(g.starts.burst), unlessZero(g.cost.burst)
	if at := g.admitsAt(); at > g.filled && g.paused != far {
		if s.OpensMs = min(at, MaxInstantMs); s.Paused {
			s.PausedUntilMs = g.paused
		}
	}
	return s
}

// keepFirst adds an item to a sorted list of at most n.
func keepFirst[T any](list []T, item T, n int, compare func(a, b T) int) []T {
	if len(list) >= n && (n <= 0 || compare(list[n-1], item) <= 0) {
		return list
	}
	at, _ := slices.BinarySearchFunc(list, item, compare)
	list = slices.Insert(list, at, item)
	return list[:min(len(list), n)]
}

func (m *machine) LimitUsers(name string, n int) (list []LimitUser) {
	l := m.limitLive[name]
	if l == nil || n <= 0 {
		return nil
	}
	for _, u := range l.users { // sorted, so the order does not show
		list = keepFirst(list, u, n, func(a, b LimitUser) int {
			return cmp.Or(cmp.Compare(b.Pending, a.Pending), cmp.Compare(b.Running, a.Running), strings.Compare(a.User, b.User))
		})
	}
	return list
}

// scanTargets visits the items of a limit in a tree of gates or overrides, selected as in LimitStates,
// until visit returns false. Skipping a user costs one look, however many keys they have.
func scanTargets[T any](tree *btree.BTreeG[T], pivot func(gateID) T, idOf func(T) gateID, name string, target *logv1.LimitTarget,
	visible func(string) bool, visit func(T) bool) {
	from, looks := gateID{Limit: name, User: target.GetUser(), Key: target.GetKey()}, 0
	for more := true; more; {
		more = false
		tree.Ascend(pivot(from), func(item T) bool {
			id := idOf(item)
			if looks++; id.Limit != name || looks > maxStateLooks || target != nil && (id.User != from.User || from.Key != "" && id.Key != from.Key) {
				return false
			}
			if visible != nil && !visible(id.User) {
				from.User, more = id.User+"\x00", target == nil
				return false
			}
			return visit(item)
		})
	}
}

func (m *machine) LimitStates(name string, target *logv1.LimitTarget, visible func(user string) bool, n int, nowMs int64) (list []LimitState) {
	var first []*gateLive
	order := func(a, b *gateLive) int {
		if a.rec.closed != b.rec.closed {
			if a.rec.closed {
				return -1
			}
			return 1
		}
		return cmp.Or(cmp.Compare(b.pending, a.pending), compareGates(a.rec.gateID, b.rec.gateID))
	}
	scanTargets(m.gates, func(id gateID) *gate { return &gate{gateID: id} }, func(g *gate) gateID { return g.gateID }, name, target, visible,
		func(g *gate) bool { first = keepFirst(first, m.gateLive[g.gateID], n, order); return true })
	for _, live := range first {
		list = append(list, m.limitState(live, nowMs))
	}
	return list
}

func (m *machine) LimitOverrides(name string, target *logv1.LimitTarget, visible func(user string) bool, n int) (list []*logv1.OverrideRecord) {
	scanTargets(m.overrides, func(id gateID) *override { return &override{Limit: name, Target: targetOf(id)} },
		func(o *override) gateID { return targetGate(o.Limit, o.Target) }, name, target, visible,
		func(o *override) bool { list = append(list, o); return len(list) < n })
	return list[:min(len(list), max(n, 0))]
}

func (m *machine) LimitsOfKey(k *logv1.ApiKey) map[string]bool {
	names := map[string]bool{}
	for _, def := range m.limitDefs.Values() {
		queues := def.GetSettings().GetQueues().GetNames()
		if len(queues) == 0 && strings.HasPrefix(def.GetName(), k.GetPrefix()) || slices.ContainsFunc(queues, func(q string) bool { return ownsQueue(k, q) }) {
			names[def.GetName()] = true
		}
	}
	m.queues.Scan(func(queue string, q *logv1.QueueRecord) bool {
		for _, entry := range SplitLimits(q.GetSettings().GetLimits().GetLimitedBy()) {
			if name, _, _ := strings.Cut(entry, ":"); ownsQueue(k, queue) {
				names[name] = true
			}
		}
		return true
	})
	return names
}

func (m *machine) Shares(line string, n int) (list []UserShare, users int64) {
	return m.rankShares(line, m.loadsOfLine(line), n)
}

func (m *machine) SharesLater(line string, n int) func() (list []UserShare, users int64) {
	loads, reader := m.loadsOfLine(line), m.Insight().reader()
	return func() ([]UserShare, int64) { return reader.rankShares(line, loads, n) }
}

// loadsOfLine returns the counts of a line with the mode share, in no particular order.
func (m *machine) loadsOfLine(line string) (loads []userLoad) {
	if m.modeOf(line) != logv1.Mode_MODE_SHARE {
		return nil
	}
	if line == scheduler.Any {
		line = ""
	}
	for _, q := range m.queueOrAll(line) { // summed by rankShares, so the order does not show
		loads = q.appendLoads(loads)
	}
	return loads
}

// followsAny reports whether lanes that serve "*" order and charge a queue's jobs only in that line.
func (m *machine) followsAny(queue string) bool {
	return m.rules < formatFull || m.queueRecord(queue).GetSettings().GetMode() == logv1.Mode_MODE_UNSPECIFIED
}

func (m *machine) SharesAreSplit(queue string) bool {
	return m.followsAny(queue) && m.modeOf(queue) == logv1.Mode_MODE_SHARE && m.modeOf(scheduler.Any) == logv1.Mode_MODE_SHARE
}

// rankShares reads only facts. Accounts are sorted by user, so it scans those of all lines.
func (m *machine) rankShares(line string, loads []userLoad, n int) (list []UserShare, users int64) {
	if m.modeOf(line) != logv1.Mode_MODE_SHARE {
		return nil, 0
	}
	byUser := make(map[string]UserShare, len(loads))
	for _, load := range loads {
		s := byUser[load.user]
		s.Pending, s.Running = s.Pending+load.waits, s.Running+load.running
		byUser[load.user] = s
	}
	uncharged := map[string]int64{} // since the last heartbeats
	m.claims.Scan(func(_ uint64, c claim) bool {
		if c.charges.GetLine() == line || c.charges.GetAny().GetLine() == line {
			uncharged[m.claimed(c).Job.User] += slotMs(c.charges, m.lease-c.charges.GetChargedMs())
		}
		return true
	})
	m.accounts.Scan(func(a account) bool {
		if a.line != (scheduler.Line{Name: line}) {
			return true
		}
		if recent := a.recentMs(m.lease) + uncharged[a.user]; recent > 0 {
			s := byUser[a.user]
			s.RunMs = recent
			byUser[a.user] = s
		}
		return true
	})
	var weights, runMs int64
	for user, s := range byUser { // sorted, so the order does not show
		s.User, s.Weight = user, int32(m.weightOf(user))
		weights, runMs = weights+int64(s.Weight), runMs+s.RunMs
		list = keepFirst(list, s, n, func(a, b UserShare) int {
			return cmp.Or(cmp.Compare(b.RunMs, a.RunMs), strings.Compare(a.User, b.User))
		})
	}
	for i := range list {
		list[i].AllWeights, list[i].AllRunMs = weights, runMs
	}
	return list, int64(len(byUser))
}

// WeightUse tells whether a user's weight has an effect.
type WeightUse struct {
	// Applies is true if one of the user's pending or running jobs is in the mode share or competes
	// for a limit per cluster. For a user without such jobs, it is true if a future job could.
	Applies    bool
	SingleUser bool
	// Queue is the first queue, by name, with pending or running jobs of the user, or empty.
	Queue string
}

func (m *machine) WeightUse(user string) WeightUse {
	var anyLimit, ownLimit bool
	for _, def := range m.limitDefs.Values() {
		if def.GetSettings().GetPer() == logv1.LimitPer_LIMIT_PER_CLUSTER {
			_, uses := m.limitLive[def.GetName()].users[user]
			anyLimit, ownLimit = true, ownLimit || uses
		}
	}
	weighs := func(line string, limited bool) bool {
		mode := m.modeOf(line)
		return mode == logv1.Mode_MODE_SHARE || limited && mode != logv1.Mode_MODE_FIFO
	}
	use := WeightUse{SingleUser: !m.settings.GetMultiUser()}
	could := weighs(scheduler.Any, anyLimit)
	for _, queue := range m.queues.Keys() {
		could = could || weighs(queue, anyLimit)
		if m.queueLive[queue].users[user] != nil {
			use.Queue = cmp.Or(use.Queue, queue)
			use.Applies = use.Applies || weighs(queue, ownLimit) || m.followsAny(queue) && weighs(scheduler.Any, ownLimit)
		}
	}
	if use.Queue == "" {
		use.Applies = could
	}
	return use
}
