package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// This file says which limits a job has, and counts the jobs of each.

// named is the limits of a job.
type named struct {
	limits [3]string // by scheduler.PerCluster, PerUser and PerKey
	key    string
}

// parseNamed reads limited_by as a stored job has it.
func parseNamed(text string) (n named) {
	if text != "" {
		n.limits[scheduler.PerCluster], text, _ = strings.Cut(text, "\n")
		n.limits[scheduler.PerUser], text, _ = strings.Cut(text, "\n")
		n.limits[scheduler.PerKey], n.key, _ = strings.Cut(text, ":")
	}
	return n
}

func namedIn(j *logv1.Job) named { return parseNamed(j.GetLimits().GetLimitedBy()) }

func namedBy(j *scheduler.Job) named {
	if j.Shape == nil || j.Shape.Flow == nil {
		return named{}
	}
	return named{j.Shape.Flow.Limits, j.Key}
}

// gates yields the gates of a user's job, each with the position of its limit.
func (n named) gates(user string) iter.Seq2[int, gateID] {
	return func(yield func(int, gateID) bool) {
		for per, name := range n.limits {
			own := gateID{Limit: name, User: user}
			if per == scheduler.PerKey {
				own.Key = n.key
			}
			if name != "" && (!yield(per, wholeGate(name)) || per != scheduler.PerCluster && !yield(per, own)) {
				return
			}
		}
	}
}

func isLimited(j *logv1.Job) bool { return j.Limits != nil && j.Limits.LimitedBy != nil }

func declaredCost(l *logv1.Limits) int64 {
	if l == nil {
		return 1
	}
	return inherited(1, l.Cost)
}

func namesLimit(l *logv1.Limits, name string) bool {
	return slices.ContainsFunc(SplitLimits(l.GetLimitedBy()), func(entry string) bool {
		limit, _, _ := strings.Cut(entry, ":")
		return limit == name
	})
}

// naming collects the limits of a job or a queue.
type naming struct {
	*facts
	queue   string
	entries [3]string
}

// namingIn starts with the limits of a queue.
func (m *machine) namingIn(queue string) naming {
	n := naming{facts: &m.facts, queue: queue}
	q, _ := m.queues.Get(queue)
	for _, entry := range SplitLimits(q.GetSettings().GetLimits().GetLimitedBy()) { // checked when they were set
		name, _, _ := strings.Cut(entry, ":")
		n.entries[m.settingsOfLimit(name).GetPer()-perCluster] = entry
	}
	return n
}

// add places the entries of limited_by. key is the API key that names them, or nil. An entry whose
// place is taken is refused, or with yields left out.
func (n *naming) add(text string, key *logv1.ApiKey, yields bool) *logv1.Refusal {
	for _, entry := range SplitLimits(text) {
		name, limitKey, hasKey := strings.Cut(entry, ":")
		if refusal := firstOf(checkLimitName(name), checkLimitKey("limited_by", limitKey)); refusal != nil {
			return refusal
		}
		s := n.settingsOfLimit(name)
		queues := s.GetQueues().GetNames()
		if slices.Contains(n.entries[:], entry) {
			continue
		}
		if refusal := outsidePrefix(key, "limit", name); refusal != nil && !contains(queues, n.queue) {
			return refusal
		}
		switch {
		case s == nil:
			return unknownLimit(name)
		case s.GetPer() == perKey && limitKey == "":
			return invalid("limited_by", entry, name+":KEY, because this limit counts per key")
		case s.GetPer() != perKey && hasKey:
			return invalid("limited_by", entry, name+" without a key, because this limit does not count per key")
		case len(queues) > 0 && !contains(queues, n.queue):
			return invalid("limited_by", name, "a limit that is allowed in the queue "+n.queue)
		}
		if place := &n.entries[s.GetPer()-perCluster]; *place == "" {
			*place = entry
		} else if !yields {
			other, _, _ := strings.Cut(*place, ":")
			return invalid("limited_by", entry, "only one limit per "+perName(s.GetPer())+", including the queue's; "+other+" already applies")
		}
	}
	return nil
}

func perName(per logv1.LimitPer) string {
	return strings.ToLower(strings.TrimPrefix(per.String(), "LIMIT_PER_"))
}

// withLimits returns a job's options with limited_by as it is stored: checked, and with the limits of
// its queue. For a retry by hand, those replace what the job had in their place.
func (m *machine) withLimits(own *logv1.Limits, queue string, key *logv1.ApiKey, retry bool) (*logv1.Limits, *logv1.Refusal) {
	asks := own != nil && own.LimitedBy != nil
	if !asks && m.limitDefs.Len() == 0 {
		return own, nil
	}
	n := m.namingIn(queue)
	if refusal := n.add(own.GetLimitedBy(), key, retry); refusal != nil {
		return nil, refusal
	}
	if !asks && n.entries == [3]string{} {
		return own, nil
	}
	stored := proto.CloneOf(cmp.Or(own, &logv1.Limits{}))
	if stored.LimitedBy = nil; n.entries != [3]string{} {
		stored.LimitedBy = proto.String(JoinLimits(n.entries[:]))
	}
	for _, name := range parseNamed(stored.GetLimitedBy()).limits {
		if most := m.settingsOfLimit(name).GetMaxCost(); most > 0 && declaredCost(own) > most {
			return nil, invalid("cost", decimal(declaredCost(own)), "at most "+decimal(most)+", the max_cost of the limit "+name)
		}
	}
	return stored, nil
}

// checkQueueLimits checks the limits that a command gives a queue.
func (m *machine) checkQueueLimits(c *logv1.SetQueue) *logv1.Refusal {
	n := naming{facts: &m.facts, queue: c.GetName()}
	return n.add(c.GetSettings().GetLimits().GetLimitedBy(), nil, false)
}

// keyBacklog names the jobs of a key that the board keeps together.
type keyBacklog struct {
	gate        gateID
	queue, kind string
	shape       shape
}

// keyUse counts what is bounded of keys, for the machine or for a plan.
type keyUse struct {
	jobs     map[keyBacklog]int64 // unfinished ones
	backlogs map[gateID]int64
}

func newKeyUse() keyUse { return keyUse{map[keyBacklog]int64{}, map[gateID]int64{}} }

func (u keyUse) count(b keyBacklog, by int64) {
	if n := tally(u.jobs, b, by); n == 0 || n == by {
		tally(u.backlogs, b.gate, by)
	}
}

// tally adds to a count in a map that has no zeros, and returns the new count.
func tally[K comparable](counts map[K]int64, key K, by int64) int64 {
	n := counts[key] + by
	if counts[key] = n; n == 0 {
		delete(counts, key)
	}
	return n
}

// demandLimits sets the options, the shape and the new gates of a demand for a job with these options.
func (m *machine) demandLimits(d *demand, kind string, memory uint64, limits *logv1.Limits) {
	d.kind, d.limits, d.shape = kind, limits, askedShape(memory, limits)
	if d.shape.limits == "" {
		return
	}
	for _, id := range parseNamed(limits.GetLimitedBy()).gates(d.user) {
		if m.gateLive[id] == nil && !d.plan.hasGate(id) {
			d.gates = append(d.gates, id)
			d.adds[heldLimitKeys]++
			d.adds[heldOtherBytes] += gateBytes(id)
		}
	}
}

// backlog returns where a demand's job will wait; false: it has no key.
func (d *demand) backlog() (keyBacklog, bool) {
	n := parseNamed(d.limits.GetLimitedBy())
	return keyBacklog{gateID{Limit: n.limits[scheduler.PerKey], User: d.user, Key: n.key}, d.queue, d.kind, d.stored()}, n.key != ""
}

// roomForKeys checks the keys of a demand whose shape is settled.
func (m *machine) roomForKeys(d *demand) *logv1.Refusal {
	planned := d.plan.keyUse()
	for _, id := range d.gates {
		held := m.limitLive[id.Limit].keys[id.User] + planned.keys[gateID{Limit: id.Limit, User: id.User}]
		if refusal := exceeds("user", id.User, "max_keys", held, 1, m.settingsOfLimit(id.Limit).GetMaxKeys()); refusal != nil {
			refusal.Params = append(refusal.Params, &logv1.Param{Key: "limit", Value: id.Limit})
			return refusal
		}
	}
	if asked, used := int64(len(d.gates)), m.trackedKeys()+int64(len(planned.gates)); asked > 0 {
		if refusal := firstOf(full(limitKeys, used+asked-1, MaxLimitKeys), m.checkReserve(d.party, limitKeys, used, asked, MaxLimitKeys)); refusal != nil {
			return refusal
		}
	}
	if b, keyed := d.backlog(); keyed && m.keyUse.jobs[b]+planned.jobs[b] == 0 {
		return full("backlogs_per_key", m.keyUse.backlogs[b.gate]+planned.backlogs[b.gate], maxKeyBacklogs)
	}
	return nil
}

// limitLive is derived from the jobs and gates of a limit. No map has an entry that is zero.
type limitLive struct {
	users   map[string]LimitUser
	pending map[string]int64 // by queue
	keys    map[string]int64 // gates by user
	tracked int64            // their sum
}

func newLimitLive() *limitLive {
	return &limitLive{users: map[string]LimitUser{}, pending: map[string]int64{}, keys: map[string]int64{}}
}

func (l *limitLive) countKey(user string, by int64) {
	tally(l.keys, user, by)
	l.tracked += by
}

// countLimited adds to the counts of each gate of a job with limits.
func (d *flowDerived) countLimited(j *logv1.Job, by gateUse) {
	for per, id := range namedIn(j).gates(j.User) {
		live := d.gateLive[id]
		live.jobs, live.pending, live.running = live.jobs+by.jobs, live.pending+by.pending, live.running+by.running
		switch l := d.limitLive[id.Limit]; {
		case id.Whole && by.jobs == 0:
			u := l.users[j.User]
			u.User, u.Pending, u.Running = j.User, u.Pending+by.pending, u.Running+by.running
			if l.users[j.User] = u; u.Pending == 0 && u.Running == 0 {
				delete(l.users, j.User)
			}
			tally(l.pending, j.Queue, by.pending)
		case !id.Whole && per == scheduler.PerKey && by.jobs != 0:
			d.keyUse.count(keyBacklog{live.rec.gateID, j.Queue, j.Kind, shapeOf(j)}, by.jobs)
		}
	}
}

// enterLimits counts a new job with limits, and leaveLimits one that has settled.
func (m *machine) enterLimits(j *logv1.Job) {
	for _, id := range namedIn(j).gates(j.User) {
		m.makeGate(id, j.By)
	}
	m.countLimited(j, gateUse{jobs: 1})
	m.updateOwnGates(j, 1)
}

func (m *machine) leaveLimits(j *logv1.Job) {
	m.forgetRefused(j)
	m.countLimited(j, gateUse{jobs: -1})
	m.updateOwnGates(j, 0)
}

// updateOwnGates updates the gates of a job's user and key that have this many jobs: the timer that
// forgets a gate runs only while it has none.
func (m *machine) updateOwnGates(j *logv1.Job, jobs int64) {
	for _, id := range namedIn(j).gates(j.User) {
		if !id.Whole && m.gateLive[id].jobs == jobs {
			m.updateGate(id, nil)
		}
	}
}
