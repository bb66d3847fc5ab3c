package simulate

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/joblist"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

const hourMs = 3_600_000

func poolOf(t *testing.T, count, lanes, resources string) (c Changes) {
	t.Helper()
	noErrors(t, c.AddWorker("p", lanes), c.SetCount("p", count), c.SetResources("p", resources))
	return c
}

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := cmp.Or(errs...); err != nil {
		t.Fatal(err)
	}
}

func listOf(t *testing.T, c *Changes, text string) *joblist.List {
	t.Helper()
	list, err := joblist.Read(t.Context(), strings.NewReader(text), joblist.Options{Check: c.CheckFit})
	noErrors(t, err)
	return list
}

func runList(t *testing.T, c Changes, text string) *ListReport {
	t.Helper()
	r, err := RunList(t.Context(), listOf(t, &c, text), Options{Changes: c, Order: math.MaxInt})
	noErrors(t, err)
	return r
}

// randomList has 300 jobs in 10 minutes, in the order of their arrival.
func randomList(seed uint64) string {
	dice, lines := rand.New(rand.NewPCG(seed, 0)), []string{"at_s,user,run_s,gpus,cost,model"}
	for i := range 300 {
		lines = append(lines, fmt.Sprintf("%d,u%d,%d,%d,%d,m%d", i/3*6, dice.IntN(4), dice.IntN(60), 1<<dice.IntN(4), dice.IntN(100), dice.IntN(3)))
	}
	return strings.Join(lines, "\n")
}

func TestListBaselineIsFirstComeFirstServed(t *testing.T) {
	c := poolOf(t, "5", "default:1", "gpu=8")
	noErrors(t, c.SetQueue("default", "mode", "share"), c.SetQueue("default", "affinity_wait", "1h"))
	r := runList(t, c, randomList(1))
	free := make([]int64, 5)
	for i, j := range r.Input.Jobs {
		slices.Sort(free)
		start := max(free[0], j.ArrivalMs)
		free[0] = start + j.RunMs
		if got := r.FCFS.Order[i]; got.Job != uint64(i+1) || got.WaitMs != start-j.ArrivalMs {
			t.Fatalf("job %d should start at %d: %+v", i+1, start, got)
		}
	}
	if r.Simulated.Loads >= r.FCFS.Loads || !reflect.DeepEqual(r, runList(t, c, randomList(1))) {
		t.Error("affinity saves no loads, or two runs differ")
	}
}

func TestListGroups(t *testing.T) {
	r := runList(t, poolOf(t, "1", "*:1", "gpu=16"), "at_h,user,run_h,gpus\n"+strings.Repeat("0,ana,1000,16\n", 3)+"1,ben,0,2\n")
	for want, s := range map[int64]ListSide{2999 * hourMs: r.FCFS, 999 * hourMs: r.Simulated} {
		if s.LightUsers.MeanMs != want || s.Users[1].MeanMs != want || s.Sizes[0].MeanMs != want || s.Sizes[0].Name != "gpu=2" ||
			s.MakespanMs != 3000*hourMs || s.HeavyUsers.UseMs != 48_000*hourMs || s.Wait.Jobs != 4 {
			t.Errorf("ben should wait %d ms: %+v", want, s)
		}
	}
}

// When ben's job ends, he has used 5 hours and ana 10, but her jobs are still running.
func TestListChargesRunningJobs(t *testing.T) {
	c := poolOf(t, "1", "*:3", "")
	noErrors(t, c.Set("default_mode", "share"))
	r := runList(t, c, "at_h,user,run_h\n0,ana,99\n0,ana,99\n0,ben,5\n0,ana,1\n1,ben,1\n")
	if next := r.Simulated.Order[3]; next.User != "ben" {
		t.Errorf("%+v", r.Simulated.Order)
	}
}

func TestListCostRate(t *testing.T) {
	c := poolOf(t, "2", "*:8", "")
	noErrors(t, c.SetLimit("llm", "cost_rate", "100/1h"), c.SetLimit("llm", "cost_burst", "1"), c.SetQueue("default", "limited_by", "llm"))
	r := runList(t, c, "at_s,run_s,cost\n"+strings.Repeat("0,1,200\n", 4))
	if r.Simulated.Wait.MaxMs != 6*hourMs || r.FCFS.Wait.MaxMs != 6*hourMs {
		t.Errorf("%+v, %+v", r.Simulated.Wait, r.FCFS.Wait)
	}
}

func TestListNeverDropsJobs(t *testing.T) {
	for setting, want := range map[string]string{
		"max_jobs=1": "line 3", "paused=true": "2 of the jobs can never start", "max_run=1s": "runs to completion", "start_within=1s": "runs to completion",
	} {
		c := poolOf(t, "1", "*:1", "")
		key, value, _ := strings.Cut(setting, "=")
		noErrors(t, c.SetQueue("default", "mode", "fifo"), c.SetQueue("default", key, value))
		_, err := RunList(t.Context(), listOf(t, &c, "at_s,run_s\n0,9\n0,9\n"), Options{Changes: c})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", setting, err)
		}
	}
}

func TestNoWakeupIsMissed(t *testing.T) {
	for seed, setting := range []string{"mode=fifo", "mode=share", "max_running=9", "max_running_per_user=2", "limited_by=llm"} {
		c := poolOf(t, "7", "default:2 *:4", "gpu=8")
		key, value, _ := strings.Cut(setting, "=")
		noErrors(t, c.SetLimit("llm", "cost_rate", "20/1s"), c.SetQueue("default", key, value))
		jobs := listOf(t, &c, randomList(uint64(seed))).Jobs
		e, err := newEngine(listHistory(jobs), Options{Changes: c.forList(false)}, "")
		noErrors(t, err)
		e.progress = func(int, int) {
			for _, l := range e.parked {
				if e.m.Peek(l.ref().Session, l.at) == fsm.PeekJob {
					t.Fatalf("%s: %s is idle at %d, but could start a job", setting, l.of.name, e.now)
				}
			}
		}
		r := &listRun{engine: e, jobs: jobs, shares: c.usesShares()}
		noErrors(t, r.runAll(t.Context()), e.m.CheckInvariants())
	}
}
