package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// A queue's demand is the number of slots that it can use. It is a read, and decides no outcome.
//
// The queues take turns to start their pending jobs on paper, twice. The first pass spends the free
// concurrency and the tokens in the buckets. The second pass adds what the rates sustain beyond that,
// by Little's law: slots = rate * run time. An empty bucket therefore does not look like no demand.

const (
	// minDemandHorizonMs is the shortest horizon. A limit that opens within a queue's horizon, which
	// is otherwise its cold start, counts as open.
	minDemandHorizonMs = 60_000
	// maxDemandLooks is how many users and keys are examined in all queues together. Each queue gets
	// at least minDemandLooks.
	maxDemandLooks, minDemandLooks = 2000, 4
	// runTimeSample is how many of a queue's latest finished jobs give its typical run time.
	runTimeSample = 16
	// wholeSlot is one slot. Amounts are in millionths, because a slow rate sustains a part of one.
	wholeSlot = 1_000_000
	// maxDemandSlots keeps amounts far from overflowing.
	maxDemandSlots = 1 << 32
)

func (m *machine) Demands(nowMs int64) (demands map[string]int64, steps int) {
	f := &forecast{m: m, now: max(nowMs, m.wall), record: jobstore.NewRecord(), users: map[string]*int64{}, gates: map[gateID]*gateForecast{}}
	demands = map[string]int64{}
	var queues []*queueForecast
	for name, q := range m.queueLive { // sorted below
		if q.running > 0 {
			demands[name] = q.running
		}
		if !q.closed && q.counts[pending] > 0 {
			queues = append(queues, &queueForecast{name: name, live: q})
		}
	}
	// Short queues go first, so that long ones get the looks that those do not need.
	slices.SortFunc(queues, func(a, b *queueForecast) int {
		return cmp.Or(cmp.Compare(a.live.counts[pending], b.live.counts[pending]), strings.Compare(a.name, b.name))
	})
	for i, q := range queues {
		steps += f.gather(q, max((maxDemandLooks-steps)/(len(queues)-i), minDemandLooks))
	}

	startInTurns(queues, (*cohort).startNow)
	for _, q := range queues {
		q.immediate = q.started
		q.setPaces()
	}
	startInTurns(queues, (*cohort).startAtPace)
	for _, q := range queues {
		started := max(q.started, q.immediate)
		slots := q.live.running + (started+wholeSlot-1)/wholeSlot
		if len(q.cohorts) > 0 {
			// Without a worker, the queue would never get its turn at what other queues keep busy.
			demands[q.name] = max(slots, 1)
		}
	}
	return demands, steps + len(m.queueLive)
}

// forecast holds what is left of the capacity that queues share.
type forecast struct {
	m      *machine
	now    int64
	record *jobRec           // room for a job that is looked at
	users  map[string]*int64 // under the cluster's max_running_per_user
	gates  map[gateID]*gateForecast
}

type gateForecast struct {
	*gate
	running int64
	// free is left of max_running, and tokens of the buckets. nil: there is no such limit.
	free, tokens *int64
	usualCost    int64
	// queues counts those that divide the rates. last is the pace of the latest one.
	queues int64
	last   *pace
}

// pace is the slots that one queue's part of a gate's rates sustains, less those that are in use.
type pace struct {
	queue *queueForecast
	gate  *gateForecast
	free  int64
}

type queueForecast struct {
	name    string
	live    *queueLive
	cohorts []cohort
	paces   []*pace
	runMs   int64
	// started is the amount so far, and immediate that of the first pass.
	started, immediate int64
	next               int // the first cohort that may still start a job in this pass
}

// cohort is pending jobs that need the same capacity.
type cohort struct {
	jobs  int64
	caps  []*int64
	paces []*pace
}

// freeOf returns what is left of a cap, or nil if there is no cap.
func freeOf(limit, running int64) *int64 {
	if limit == 0 {
		return nil
	}
	free := min(max(limit-running, 0), maxDemandSlots) * wholeSlot
	return &free
}

// gather finds the cohorts of a queue that can start within its horizon, and returns the looks used.
func (f *forecast) gather(q *queueForecast, maxLooks int) int {
	settings := q.live.rec.GetSettings()
	perUser, perUserHere := f.m.settings.GetMaxRunningPerUser(), settings.GetMaxRunningPerUser()
	found, looks := f.m.board.Cohorts(q.name, perUser > 0 || perUserHere > 0, maxLooks)
	slices.SortFunc(found, func(a, b scheduler.Cohort) int { return cmp.Compare(a.First, b.First) })

	horizon := later(f.now, max(settings.GetColdStartMs(), minDemandHorizonMs))
	free, usersHere := freeOf(settings.GetMaxRunning(), q.live.running), map[string]*int64{}
	q.cohorts = make([]cohort, 0, len(found))
	var gates []*gateForecast
	for i := range found {
		of := &found[i]
		gates = f.appendGates(gates[:0], of)
		if slices.ContainsFunc(gates, func(g *gateForecast) bool { return g.paused == far || g.admitsAt() > horizon }) {
			continue
		}
		c := cohort{jobs: int64(of.Jobs) * wholeSlot}
		c.addCap(free)
		if !of.ManyUsers && perUser > 0 {
			c.addCap(sharedCap(f.users, of.User, perUser, f.m.userLive[of.User].running))
		}
		if !of.ManyUsers && perUserHere > 0 {
			c.addCap(sharedCap(usersHere, of.User, perUserHere, q.live.users[of.User].running))
		}
		for _, g := range gates {
			c.addCap(g.free)
			if g.tokens != nil {
				c.paces = append(c.paces, q.paceOf(g))
			}
		}
		q.cohorts = append(q.cohorts, c)
	}
	if len(q.paces) > 0 {
		q.runMs = f.typicalRunMs(q.live)
	}
	return looks
}

func sharedCap(caps map[string]*int64, user string, limit, running int64) *int64 {
	if caps[user] == nil {
		caps[user] = freeOf(limit, running)
	}
	return caps[user]
}

func (c *cohort) addCap(free *int64) {
	if free != nil {
		c.caps = append(c.caps, free)
	}
}

// appendGates appends the gates that all jobs of a cohort have in common.
func (f *forecast) appendGates(list []*gateForecast, c *scheduler.Cohort) []*gateForecast {
	for per, id := range (named{c.Limits, c.Key}).gates(c.User) {
		if !id.Whole && (c.ManyUsers || per == scheduler.PerKey && c.Key == "") {
			continue
		}
		if f.gates[id] == nil {
			f.gates[id] = f.newGate(id, c.First)
		}
		list = append(list, f.gates[id])
	}
	return list
}

// newGate returns a gate as it is now. The cost of one waiting job stands for that of the others.
func (f *forecast) newGate(id gateID, waiting JobID) *gateForecast {
	live := f.m.gateLive[id]
	g := &gateForecast{gate: f.m.refilled(live.rec, f.now), running: live.running}
	g.free = freeOf(g.maxRunning, g.running)
	if g.starts.amount == 0 && g.cost.amount == 0 {
		return g
	}
	jobs := int64(maxDemandSlots)
	if g.starts.amount > 0 {
		jobs = min(jobs, g.starts.units)
	}
	if g.cost.amount > 0 {
		rec, _ := f.m.jobs.Look(uint64(waiting), f.record)
		g.usualCost = declaredCost(rec.Job.Limits)
		if g.usualCost > 0 || g.cost.units < 1 {
			jobs = min(jobs, (g.cost.units+max(g.usualCost, 1)-1)/max(g.usualCost, 1))
		}
		// Handlers report actual costs, and those set the pace.
		if whole := f.m.gateLive[wholeGate(id.Limit)].rec; whole.totalStarts > whole.forgivenStarts {
			g.usualCost = whole.averageCost()
		}
	}
	tokens := max(jobs, 0) * wholeSlot
	g.tokens = &tokens
	return g
}

// typicalRunMs returns the mean run time of a queue's latest finished jobs that have a limit.
func (f *forecast) typicalRunMs(q *queueLive) int64 {
	var looked, runs, sum int64
	q.history.Backward(func(s stamp) bool {
		if rec, ok := f.m.jobs.Look(s.id, f.record); ok && rec.Job.StartedMs > 0 && isLimited(rec.Job) {
			runs, sum = runs+1, sum+max(rec.Job.FinishedMs-rec.Job.StartedMs, 1)
		}
		looked++
		return looked < runTimeSample
	})
	if runs == 0 {
		return firstEstimateMs
	}
	return sum / runs
}

func (q *queueForecast) paceOf(g *gateForecast) *pace {
	if g.last == nil || g.last.queue != q {
		g.queues++
		g.last = &pace{queue: q, gate: g}
		q.paces = append(q.paces, g.last)
	}
	return g.last
}

// setPaces prepares the second pass.
func (q *queueForecast) setPaces() {
	for _, p := range q.paces {
		g := p.gate
		sustained := min(g.starts.sustains(q.runMs, 1), g.cost.sustains(q.runMs, g.usualCost))
		p.free += sustained/g.queues - min(g.running, q.live.running)*wholeSlot
		if p.free < 0 && !g.Whole {
			// Of many slow users or keys, a few run at any moment, in the slots that all sustain together.
			q.started += p.free
		}
	}
}

// sustains returns the slots that a bucket's rate keeps busy with jobs of this run time and cost.
func (b *bucket) sustains(runMs, cost int64) int64 {
	const unlimited = maxDemandSlots * wholeSlot
	if b.amount == 0 || cost == 0 {
		return unlimited
	}
	units, _ := mulDiv(b.amount, min(runMs, maxDemandSlots)*wholeSlot, 0, b.period)
	return min(units/cost, unlimited)
}

// startInTurns lets the queues take turns until none can start more. The turns grow, so that their
// number is logarithmic, and queues that want the same capacity get about equal parts.
func startInTurns(queues []*queueForecast, start func(c *cohort, wanted int64) int64) {
	for _, q := range queues {
		q.next = 0
	}
	queues = slices.Clone(queues)
	for given := int64(0); len(queues) > 0; {
		turn := max(given/16, 1)
		given += turn
		queues = slices.DeleteFunc(queues, func(q *queueForecast) bool {
			for wanted := turn * wholeSlot; q.next < len(q.cohorts); q.next++ {
				got := start(&q.cohorts[q.next], wanted)
				q.started += got
				if wanted -= got; wanted == 0 {
					return false
				}
			}
			return true
		})
	}
}

// startNow starts up to wanted with the tokens in the buckets, and returns the amount.
func (c *cohort) startNow(wanted int64) int64 {
	for _, p := range c.paces {
		wanted = min(wanted, *p.gate.tokens)
	}
	got := c.start(wanted)
	for _, p := range c.paces {
		*p.gate.tokens -= got
	}
	return got
}

// startAtPace starts up to wanted within what the rates sustain, and returns the amount.
func (c *cohort) startAtPace(wanted int64) int64 {
	for _, p := range c.paces {
		wanted = min(wanted, max(p.free, 0))
	}
	return c.start(wanted)
}

func (c *cohort) start(wanted int64) int64 {
	got := min(wanted, c.jobs)
	for _, free := range c.caps {
		got = min(got, *free)
	}
	c.jobs -= got
	for _, free := range c.caps {
		*free -= got
	}
	for _, p := range c.paces {
		p.free -= got
	}
	return got
}
