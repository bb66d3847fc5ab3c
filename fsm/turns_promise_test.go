package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// These tests check what the manual says about turns and shares where jobs, workers or queues differ.

const (
	inTurns = logv1.Mode_MODE_ROUND_ROBIN
	byAge   = logv1.Mode_MODE_FIFO
)

// pools is a sim whose workers differ, and whose backlogs never end.
type pools struct {
	*sim
	workers []uint64
}

func newPools(t *testing.T, clusterMode logv1.Mode) *pools {
	p := &pools{sim: newSim(t, 0, logv1.Mode_MODE_UNSPECIFIED)}
	p.must(settingsCommand(&logv1.Settings{DefaultMode: &clusterMode, HoldAfterMs: proto.Int64(1)}))
	return p
}

func (p *pools) add(lanes string, r *logv1.Register) {
	r = proto.CloneOf(r)
	r.Name, r.Nonce, r.Lanes = fmt.Sprint("w", len(p.workers)), 1, lanesOf(lanes)
	p.workers = append(p.workers, p.must(&logv1.Command{Op: &logv1.Command_Register{Register: r}}).GetSession().GetSession())
}

func (p *pools) setMode(queue string, mode logv1.Mode) {
	p.must(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: queue, Settings: &logv1.QueueSettings{Mode: &mode}}}})
}

// work runs for some seconds. start is told of each claim, and returns its run time in seconds.
func (p *pools) work(seconds int, start func(*logv1.Job) int64) {
	for range seconds {
		for _, worker := range p.workers {
			for p.idle = []uint64{worker}; ; p.idle = []uint64{worker} {
				j := p.claim().GetJob()
				if j == nil {
					break
				}
				p.running[len(p.running)-1].endMs = p.wall + 1000*start(j)
				p.enqueue(1, &logv1.NewJob{Kind: j.GetKind(), Queue: j.GetQueue(), User: j.GetUser(), MemoryBytes: j.GetMemoryBytes(), Limits: j.GetLimits()})
			}
		}
		p.run(1000)
	}
}

func gpus(n int) *logv1.Limits { return &logv1.Limits{Needs: proto.String(fmt.Sprint("gpu=", n))} }

func TestOtherJobsDoNotSpendScarceTurns(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		job        *logv1.NewJob
		fast, slow *logv1.Register
	}{
		"kind":   {&logv1.NewJob{}, &logv1.Register{Kinds: []string{"k"}}, &logv1.Register{Kinds: []string{"scarce"}}},
		"needs":  {&logv1.NewJob{Limits: gpus(1)}, &logv1.Register{}, &logv1.Register{Resources: "gpu=1"}},
		"memory": {&logv1.NewJob{MemoryBytes: 8 * gib}, &logv1.Register{MemoryBytes: gib}, &logv1.Register{MemoryBytes: 8 * gib}},
		"rate":   {limitedJob("", "api", 1), &logv1.Register{}, &logv1.Register{}},
	} {
		for _, mode := range []logv1.Mode{inTurns, share} {
			for _, line := range []string{"default", "*"} {
				t.Run(fmt.Sprint(name, " ", mode, " ", line), func(t *testing.T) {
					p, starts := newPools(t, mode), sums{}
					p.setLimit("api", perCluster, &logv1.LimitNumbers{Rate: perMinute(12), Burst: proto.Int64(1)})
					p.add(line+":2", c.fast)
					p.add(line+":1", c.slow)
					p.enqueue(50, &logv1.NewJob{Kind: "k", User: "ana"})
					for _, user := range []string{"ana", "ben"} {
						j := proto.CloneOf(c.job)
						j.Kind, j.User = "scarce", user
						p.enqueue(3, j)
					}
					p.work(150, func(j *logv1.Job) int64 {
						starts[j.GetUser()] += count(j.GetKind() == "scarce")
						return 1 + 4*count(j.GetKind() == "scarce")
					})
					p.between("Ana's percentage of the scarce starts", starts.percent("ana"), 45, 55)
				})
			}
		}
	}
}

// Each letter is a user: with limited jobs (L), unlimited ones (U), both (B), or both behind an unlimited backlog (P).
func TestKeptTurnsWasteNoRate(t *testing.T) {
	t.Parallel()
	for _, users := range []string{"BL", "BBBB", "BLUU", "PPPBLU"} {
		for _, mode := range []logv1.Mode{inTurns, share} {
			var starts [2]int64
			for i, m := range []*fsm.Machine{fsm.NewWithFormerTurns(), fsm.New()} {
				s := newSimOn(t, m, 4, mode)
				s.setLimit("api", perCluster, &logv1.LimitNumbers{Rate: perMinute(60), Burst: proto.Int64(1)})
				for u, has := range users {
					if has != 'L' {
						s.enqueue(3+200*int(count(has == 'P')), &logv1.NewJob{Kind: "k", User: fmt.Sprint(u)})
					}
					if has != 'U' {
						s.enqueue(3, limitedJob(fmt.Sprint(u), "api", 1))
					}
				}
				s.start = func(_ uint64, j *logv1.Job) (int64, *int64) {
					s.again(j)
					starts[i] += count(j.GetLimits().GetLimitedBy() != "")
					return int64(500 + s.below(1000)), nil
				}
				s.run(120_000)
			}
			if starts[1] < starts[0] {
				t.Errorf("%s, %v: %d limited jobs started, and %d without kept turns", users, mode, starts[1], starts[0])
			}
		}
	}
}

func TestKeptTurnDoesNotPreventOtherHolds(t *testing.T) {
	t.Parallel()
	p, started := newPools(t, inTurns), 0
	p.add("*:2", &logv1.Register{Resources: "gpu=2"})
	p.add("*:2", &logv1.Register{Resources: "gpu=2"})
	for _, user := range []string{"ana", "ben"} {
		p.enqueue(1, &logv1.NewJob{Kind: "k", User: user, Limits: gpus(1)})
	}
	p.work(1, func(*logv1.Job) int64 { started++; return []int64{1, 1000}[started%2] }) // a long job on each worker
	for _, user := range []string{"ana", "ben"} {
		p.enqueue(1, &logv1.NewJob{Kind: "k", User: user, Limits: gpus(2)})
	}
	p.work(10, func(*logv1.Job) int64 { return 1 })
	if list := p.m.Passed(3); len(list) != 2 || list[0].Holder == "" || list[1].Holder == "" {
		t.Errorf("want a hold for each large job, got %v", list)
	}
}

func TestSharesCountDisplacedSlots(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lanes  string
		worker *logv1.Register
		sizes  []int // of Ana's jobs, in eighths of the worker; Ben's take one
	}{
		"resource":    {"default:8", &logv1.Register{Resources: "gpu=8"}, []int{8}},
		"fraction":    {"*:12", &logv1.Register{Resources: "gpu=8"}, []int{2}},
		"mixed":       {"*:8", &logv1.Register{Resources: "gpu=8"}, []int{1, 2, 4, 8}},
		"memory":      {"*:8", &logv1.Register{MemoryBytes: 8 * gib}, []int{8}},
		"lane memory": {"default:8@8GiB", &logv1.Register{}, []int{4}},
	} {
		t.Run(name, func(t *testing.T) {
			p, used := newPools(t, inTurns), sums{}
			p.setMode("default", share)
			p.add(c.lanes, c.worker)
			for i, size := range append([]int{1}, c.sizes...) {
				j := &logv1.NewJob{Kind: "k", User: []string{"ben", "ana"}[min(i, 1)], MemoryBytes: uint64(size) * gib}
				if c.worker.GetResources() != "" {
					j.Limits = gpus(size)
				}
				p.enqueue(3, j)
			}
			p.work(280, func(j *logv1.Job) int64 {
				seconds := int64(2 + p.below(3))
				used[j.GetUser()] += seconds * int64(j.GetMemoryBytes()/gib)
				return seconds
			})
			p.between("Ana's percentage of the worker", used.percent("ana"), 46, 54)
			list, _ := p.m.Shares("default", 2)
			p.between("the larger actual share", 100*float64(list[0].RunMs)/float64(list[0].AllRunMs), 50, 54)
		})
	}
}

// Ana has the weight 4 and a longer backlog than Ben, in a queue with its own mode. Cy is in another queue.
func TestQueueModeHoldsInEveryLane(t *testing.T) {
	t.Parallel()
	for cluster, ofCy := range map[logv1.Mode]float64{inTurns: 100 / 3., share: 100 / 6., byAge: 0} {
		for mode, ofAna := range map[logv1.Mode]float64{inTurns: 50, share: 80, byAge: 90} {
			t.Run(fmt.Sprint(mode, " in ", cluster), func(t *testing.T) {
				p, starts := newPools(t, cluster), sums{}
				p.setMode("own", mode)
				p.must(&logv1.Command{Op: &logv1.Command_SetUser{SetUser: &logv1.SetUser{Name: "ana", Settings: &logv1.UserSettings{Weight: proto.Int32(4)}}}})
				p.add("manual>*:3", &logv1.Register{})
				p.enqueue(18, &logv1.NewJob{Kind: "k", Queue: "own", User: "ana"})
				p.enqueue(2, &logv1.NewJob{Kind: "k", Queue: "own", User: "ben"})
				p.enqueue(10, &logv1.NewJob{Kind: "k", User: "cy"})
				p.work(200, func(j *logv1.Job) int64 { starts[j.GetUser()]++; return 1 })
				if cluster == byAge {
					p.between("Cy's percentage", starts.percent("cy"), 20, 35)
				} else {
					p.between("Cy's percentage", starts.percent("cy"), ofCy-2, ofCy+2)
				}
				delete(starts, "cy")
				p.between("Ana's percentage of her queue", starts.percent("ana"), ofAna-2, ofAna+2)
			})
		}
	}
}

// TestOrderAcrossPools lets different workers claim at random, and then one lane take all that it can.
func TestOrderAcrossPools(t *testing.T) {
	eachSeed(t, func(seed uint64) error {
		d := dice{seed}
		cluster, modes := pick(&d, inTurns, inTurns, inTurns, byAge), map[string]logv1.Mode{}
		p := newPools(t, cluster)
		for _, queue := range []string{"q", "r", "s"}[:d.below(4)] {
			modes[queue] = pick(&d, inTurns, byAge)
			p.setMode(queue, modes[queue])
		}
		p.add("*:1", &logv1.Register{Resources: "gpu=2"})
		for range 3 {
			p.add(pick(&d, "*:1", "*:1", "q:1", "r>*:1"),
				&logv1.Register{Kinds: pick(&d, nil, []string{"k"}, []string{"l"}), Resources: pick(&d, "", "gpu=1")})
		}
		for range 60 {
			p.enqueue(1, &logv1.NewJob{Kind: pick(&d, "k", "l"), Queue: pick(&d, "q", "r", "s"), User: pick(&d, "a", "b", "c", "d"),
				Priority: pick[int32](&d, 0, 0, 0, 0, 0, 1), Limits: pick(&d, nil, nil, gpus(1), gpus(2))})
			if d.one(2) {
				if _, err := p.claimAndFinish(pick(&d, p.workers...), 0); err != nil {
					return err
				}
			}
		}
		var err error
		for at := range p.workers {
			err = errors.Join(err, p.checkOrder(at, cluster, modes))
		}
		return err
	})
}

func TestWhyEstimatesInLongMixedLines(t *testing.T) {
	t.Parallel()
	p := newPools(t, inTurns)
	p.setMode("default", byAge)
	p.enqueue(1, &logv1.NewJob{Kind: "k", Queue: "other", User: "cy"})
	for thousands := uint64(1); thousands <= 20; thousands++ {
		p.enqueue(999, &logv1.NewJob{Kind: "k", User: "ana"})
		if last := p.enqueue(1, &logv1.NewJob{Kind: "k", User: "ben"}); thousands >= 19 {
			a, _ := p.m.Insight().Why(fsm.JobID(last))
			if in := a.Lines[1]; in.Estimated != (thousands == 20) || in.Ahead != 1000*thousands-uint64(count(in.Estimated)) {
				t.Errorf("behind %d thousand jobs: %+v", thousands, in)
			}
		}
	}
}

// checkOrder compares the claims of a worker on a restored machine with what the machine predicts.
func (p *pools) checkOrder(at int, cluster logv1.Mode, modes map[string]logv1.Mode) error {
	world, err := p.still.again()
	if err != nil {
		return err
	}
	order, _ := p.m.OrderOfLane(fmt.Sprint("w", at), 0, 100)
	for ahead, o := range order {
		id := fsm.JobID(o.Job.GetId())
		if got, err := world.claimAndFinish(p.workers[at], 0); got != id || o.Estimated {
			return errors.Join(err, fmt.Errorf("claim %d of worker %d got job %d, and the order has %+v", ahead, at, got, o))
		}
		a, _ := p.m.Insight().Why(id)
		said := int64(0)
		for _, c := range a.Start {
			said += count(c.Kind == fsm.ChangeClaimsAhead) * c.Value
		}
		if uint64(a.Lane.Session) == p.workers[at] && said != int64(ahead) || at == 0 && (a.Lines[1].Estimated || a.Lines[1].Ahead != uint64(ahead)) {
			return fmt.Errorf("worker %d starts %d jobs before job %d, and Why says %+v", at, ahead, id, a)
		}
	}
	if at > 0 { // only the first worker can run every job
		return nil
	}
	for queue := range modes {
		named, _ := p.m.OrderOfQueue(queue, 100)
		inAny := slices.DeleteFunc(slices.Clone(order), func(o fsm.OrderedJob) bool { return o.Job.GetQueue() != queue })
		if !slices.EqualFunc(named, inAny, func(a, b fsm.OrderedJob) bool { return a.Job.GetId() == b.Job.GetId() }) {
			return fmt.Errorf("the lane * takes the jobs of %s in another order than a lane that names it", queue)
		}
		if modes[queue] == inTurns {
			err = errors.Join(err, checkRounds(named))
		}
	}
	if cluster == inTurns && len(modes) == 0 {
		return checkRounds(order)
	}
	return err
}

// checkRounds: while one user waits, every other gets at most one start, and each user's priorities hold.
func checkRounds(order []fsm.OrderedJob) error {
	users := ""
	for i, o := range order {
		last := strings.LastIndex(users, o.Job.GetUser())
		between := slices.Sorted(slices.Values([]byte(users[last+1:])))
		if len(slices.Compact(between)) < len(between) || last >= 0 && order[last].Job.GetPriority() < o.Job.GetPriority() {
			return fmt.Errorf("job %v comes too late, at position %d after the users %s", o.Job, i, users)
		}
		users += o.Job.GetUser()
	}
	return nil
}
