package simulate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/joblist"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// ListReport compares two simulations of a list. Both sides have the same groups in the same order.
type ListReport struct {
	Input *joblist.List `json:"input"`
	// Baseline describes the side FCFS.
	Baseline string `json:"baseline"`
	// UseOf is the resource in which use is measured, or "slot".
	UseOf     string   `json:"use_of"`
	MeanUseMs float64  `json:"mean_use_ms"` // of a user
	FCFS      ListSide `json:"fcfs"`
	Simulated ListSide `json:"simulated"`
	Warnings  []string `json:"warnings,omitempty"`
}

// ListSide is one simulation of a list.
type ListSide struct {
	MakespanMs int64 `json:"makespan_ms"`
	Loads      int   `json:"loads"`
	Wait       Group `json:"wait"`
	// LightUsers has the jobs of all users below the mean use, and HeavyUsers the others.
	LightUsers Group     `json:"light_users"`
	HeavyUsers Group     `json:"heavy_users"`
	Users      []Group   `json:"users"` // by descending use
	Sizes      []Group   `json:"sizes"` // ascending
	Queues     []Group   `json:"queues"`
	Lanes      []LaneUse `json:"lanes"`
	Order      []claimed `json:"order,omitempty"`
}

// Group has the waits of some jobs, and their use: run time multiplied by the count of a resource.
type Group struct {
	Waits
	UseMs float64 `json:"use_ms"`
}

// grouping holds each group's jobs as indexes into the list.
type grouping struct {
	resource          string
	useMs             []float64
	meanUseMs         float64
	all, light, heavy []int
	users, queues     map[string][]int
	sizes             map[size][]int
}

// size is a job's needs, with memory rounded up to a power of 2 and cost to a power of 10.
type size struct {
	count  int64 // of the resource that measures use
	needs  string
	memory uint64
	cost   int64
}

func sizeOf(j *joblist.Job, resource string) size {
	needs, _ := scheduler.ParseAmounts(j.Needs)
	s := size{count: scheduler.CountOf(needs, resource), needs: j.Needs}
	if j.MemoryBytes > 0 {
		s.memory = 1 << bits.Len64(j.MemoryBytes-1)
	}
	for j.Cost != nil && s.cost < *j.Cost {
		s.cost = max(1, 10*s.cost)
	}
	return s
}

func (s size) String() string {
	text := s.needs
	if s.memory > 0 {
		text += " memory<=" + input.SizeText(s.memory)
	}
	if s.cost > 0 {
		text += fmt.Sprintf(" cost<=%d", s.cost)
	}
	return cmp.Or(strings.TrimSpace(text), "1 slot")
}

func (s size) compare(t size) int {
	return cmp.Or(cmp.Compare(s.count, t.count), cmp.Compare(s.needs, t.needs), cmp.Compare(s.memory, t.memory), cmp.Compare(s.cost, t.cost))
}

// mainResource returns gpu if any job needs one, else the resource that most jobs need, else "".
func mainResource(jobs []joblist.Job) (name string) {
	counts := map[string]int{}
	for i := range jobs {
		needs, _ := scheduler.ParseAmounts(jobs[i].Needs)
		for _, need := range needs {
			if need.Name == "gpu" {
				return need.Name
			}
			counts[need.Name]++
			if counts[need.Name] > counts[name] {
				name = need.Name
			}
		}
	}
	return name
}

func groupJobs(jobs []joblist.Job) *grouping {
	resource := mainResource(jobs)
	g := &grouping{resource: cmp.Or(resource, "slot"), users: map[string][]int{}, queues: map[string][]int{}, sizes: map[size][]int{}}
	for i := range jobs {
		j := &jobs[i]
		s := sizeOf(j, resource)
		if resource == "" {
			s.count = 1
		}
		g.all, g.useMs = append(g.all, i), append(g.useMs, float64(j.RunMs)*float64(s.count))
		g.users[j.User], g.queues[j.Queue], g.sizes[s] = append(g.users[j.User], i), append(g.queues[j.Queue], i), append(g.sizes[s], i)
	}
	g.meanUseMs = math.Ceil(g.use(g.all) / float64(len(g.users)))
	for _, user := range sorted(g.users) {
		if own := g.users[user]; g.use(own) < g.meanUseMs {
			g.light = append(g.light, own...)
		} else {
			g.heavy = append(g.heavy, own...)
		}
	}
	return g
}

func (g *grouping) use(jobs []int) (ms float64) {
	for _, i := range jobs {
		ms += g.useMs[i]
	}
	return ms
}

// side sums up an observer whose order has every job, and lists the first claims.
func (g *grouping) side(o *observer, listed int) ListSide {
	waitMs := make([]int64, len(g.all))
	for _, c := range o.order {
		waitMs[c.Job-1] = c.WaitMs
	}
	sum := func(name string, jobs []int) Group {
		var w waits
		for _, i := range jobs {
			w.list = append(w.list, waitMs[i])
		}
		group := Group{w.sum(name), g.use(jobs)}
		group.Jobs = len(jobs)
		return group
	}
	s := ListSide{MakespanMs: o.lastEnd - o.from, Loads: o.loads, Wait: sum("", g.all), LightUsers: sum("", g.light), HeavyUsers: sum("", g.heavy),
		Lanes: o.lanes(), Order: slices.Clone(o.order[:min(listed, len(o.order))])}
	for _, name := range sorted(g.users) {
		s.Users = append(s.Users, sum(name, g.users[name]))
	}
	slices.SortStableFunc(s.Users, func(a, b Group) int { return cmp.Compare(b.UseMs, a.UseMs) })
	for _, name := range sorted(g.queues) {
		s.Queues = append(s.Queues, sum(name, g.queues[name]))
	}
	for _, one := range slices.SortedFunc(maps.Keys(g.sizes), size.compare) {
		s.Sizes = append(s.Sizes, sum(one.String(), g.sizes[one]))
	}
	return s
}
