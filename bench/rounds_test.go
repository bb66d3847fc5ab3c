package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestTurns: every system has its turn at every step of every round, and each is first once.
func TestTurns(t *testing.T) {
	var order []string
	fake := func(name, group string, err error) system {
		return system{name: name, group: group, measure: func(_ context.Context, s step, dir string, _ time.Duration) (outcome, error) {
			if _, err := os.Stat(dir); err != nil {
				t.Error(err)
			}
			order = append(order, name+" "+s.name)
			return outcome{perSecond: float64(len(order)), p50MS: 1}, err
		}}
	}
	r := &report{figures: make(figures), Systems: []system{fake("a", "", nil), fake("b", "", errors.New("broken")), fake("c", "", errNotOffered), fake("ref", groupReferences, nil)}}
	o := options{rounds: 4, seconds: time.Second, steps: regexp.MustCompile(`^(cycle 1.1|raft 1)$`), only: regexp.MustCompile("")}
	if failed := measureAll(t.Context(), o, r, t.TempDir(), &bytes.Buffer{}); failed != 4 {
		t.Errorf("%d failures, want the 4 of b", failed)
	}
	want := []string{
		"a cycle 1+1", "b cycle 1+1", "c cycle 1+1", "ref raft 1",
		"b cycle 1+1", "c cycle 1+1", "a cycle 1+1", "ref raft 1",
		"c cycle 1+1", "a cycle 1+1", "b cycle 1+1", "ref raft 1",
		"a cycle 1+1", "b cycle 1+1", "c cycle 1+1", "ref raft 1",
	}
	if !slices.Equal(order, want) {
		t.Errorf("order\n%s\nwant\n%s", strings.Join(order, "\n"), strings.Join(want, "\n"))
	}
	if got := fmt.Sprint(r.figures); got != "map[a:map[jobs/1+1:[1 7 10 13]] ref:map[raft/1:[4 8 12 16]]]" {
		t.Errorf("figures %s", got)
	}
	o.limit = 1
	if measureAll(t.Context(), o, r, t.TempDir(), &bytes.Buffer{}); len(order) != len(want) || r.Notes[len(r.Notes)-1] != "The run ended after 1ns, in round 1." {
		t.Errorf("a run went on after its time: %q", r.Notes)
	}
	if r.Notes = r.Notes[:len(r.Notes)-1]; len(r.Notes) != 4 || !strings.Contains(r.Notes[1], "b, cycle 1+1, round 2 failed: broken") {
		t.Errorf("notes %q", r.Notes)
	}
}

// TestQuickLeavesOutWhatIsSlow, and names of steps and rows are used once.
func TestSteps(t *testing.T) {
	ran := 0
	r := &report{figures: make(figures), Systems: []system{{name: "a", measure: func(_ context.Context, s step, _ string, _ time.Duration) (outcome, error) {
		if s.slow {
			t.Errorf("%s is slow", s.name)
		}
		ran++
		return outcome{}, nil
	}}}}
	measureAll(t.Context(), options{rounds: 1, quick: true, steps: regexp.MustCompile(""), only: regexp.MustCompile("")}, r, t.TempDir(), &bytes.Buffer{})
	if ran != 8 {
		t.Errorf("%d steps, want 8", ran)
	}
	given := make(map[string]int)
	for _, s := range steps {
		for name := range s.figures(outcome{}) {
			given[name]++
		}
	}
	for _, line := range rows {
		if len(line.from) == 0 && given[line.Name] != 1 {
			t.Errorf("%d steps give %s, want 1", given[line.Name], line.Name)
		}
	}
}

// TestOnly: rows that are asked for bring the measurements that they need.
func TestOnly(t *testing.T) {
	for only, want := range map[string]string{
		"memory of all servers, 200": "claim 200k", "^idle/": "idle", "fsyncs in a row before a job": "slow 1ms, slow 10ms", "claim/spread": "claim 10k, claim 200k, claim 1M",
	} {
		o, err := parse([]string{"--only", only}, &bytes.Buffer{})
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, s := range steps {
			if o.wants(s) {
				names = append(names, s.name)
			}
		}
		if text := strings.Join(names, ", "); text != want {
			t.Errorf("--only %q brings %s, want %s", only, text, want)
		}
	}
}

func TestFairlaneArgs(t *testing.T) {
	want := map[string]string{
		"cycle 1+1":   "cycle --json --duration 3s --warmup 1s --payload 256 --producers 1 --workers 1",
		"cycle plain": "cycle --json --duration 3s --warmup 1s --payload 256 --producers 128 --workers 128 --sdk --plain",
		"latency":     "latency --json --duration 3s --warmup 1s --payload 256 --producers 64 --workers 16 --rate 200 --arrivals uniform",
		"payload 16k": "cycle --json --duration 3s --warmup 1s --payload 16384 --producers 16 --workers 16",
		"enqueue 128": "enqueue --json --duration 3s --warmup 1s --payload 256 --producers 128",
		"claim 200k":  "claim --json --duration 3s --warmup 1s --payload 256 --waiting 200000",
		"claim 1M":    "claim --json --duration 3s --warmup 1s --payload 256 --waiting 1000000 --users 100000",
	}
	for _, s := range steps {
		if text := strings.Join(append([]string{fairlaneMode(s)}, fairlaneArgs(s, 3*time.Second)...), " "); want[s.name] != "" && text != want[s.name] {
			t.Errorf("%s:\n%s, want\n%s", s.name, text, want[s.name])
		}
	}
}

// TestLoad measures a queue in memory: closed and open loop, with batches, and what a failure does.
func TestLoad(t *testing.T) { synctest.Test(t, testLoad) }

func testLoad(t *testing.T) {
	for _, s := range []step{
		{producers: 2, workers: 2, batch: 1}, {producers: 2, workers: 2, batch: 5}, {producers: 3, batch: 1}, {producers: 2, workers: 2, batch: 1, rate: 200},
	} {
		out, err := measureQueue(t.Context(), &fakeQueue{jobs: make(chan []byte)}, s, 200*time.Millisecond)
		switch {
		case err != nil:
			t.Errorf("%+v: %v", s, err)
		case s.rate == 0 && out.perSecond <= 0, s.rate > 0 && out.p99MS < out.p50MS, s.workers == 0 && out.p50MS <= 0:
			t.Errorf("%+v gave %+v", s, out)
		}
		broken := errors.New("broken")
		if _, err := measureQueue(t.Context(), &fakeQueue{jobs: make(chan []byte), err: broken}, s, time.Minute); !errors.Is(err, broken) {
			t.Errorf("%+v on a broken queue: %v", s, err)
		}
	}
}

// TestUnstartedCounts: jobs that never start stand in the latencies, as late as they are in the end.
func TestUnstartedCounts(t *testing.T) { synctest.Test(t, testUnstartedCounts) }

func testUnstartedCounts(t *testing.T) {
	q := &lossyQueue{fakeQueue: fakeQueue{jobs: make(chan []byte)}}
	out, err := measureQueue(t.Context(), q, step{producers: 2, workers: 1, batch: 1, rate: 200}, 500*time.Millisecond)
	if least := float64(warmUp.Milliseconds()); err != nil || out.p99MS < least {
		t.Errorf("one job of 25 is lost, and the p99 is %v ms, want %v or more (%v)", out.p99MS, least, err)
	}
}

// lossyQueue forgets one job of 25.
type lossyQueue struct{ fakeQueue }

func (q *lossyQueue) produce(context.Context) (func(context.Context, [][]byte) error, func(), error) {
	return func(ctx context.Context, payloads [][]byte) error {
		select {
		case q.jobs <- payloads[0]:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}, func() {}, nil
}

func (q *lossyQueue) work(ctx context.Context, workers, batch int, started func([]byte), finished func(int)) error {
	taken := 0
	return q.fakeQueue.work(ctx, workers, batch, func(payload []byte) {
		if taken++; taken%25 != 0 {
			started(payload)
		}
	}, finished)
}

type fakeQueue struct {
	jobs chan []byte
	err  error
}

func (q *fakeQueue) servers() []int { return []int{os.Getpid()} }

func (q *fakeQueue) produce(context.Context) (func(context.Context, [][]byte) error, func(), error) {
	return func(ctx context.Context, payloads [][]byte) error {
		time.Sleep(time.Millisecond) // virtual time advances only while every goroutine waits
		for _, p := range payloads {
			select {
			case q.jobs <- p:
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Millisecond): // nobody works
			}
		}
		return q.err
	}, func() {}, nil
}

func (q *fakeQueue) work(ctx context.Context, _, _ int, started func([]byte), finished func(int)) error {
	for {
		select {
		case p := <-q.jobs:
			started(p)
			finished(1)
		case <-ctx.Done():
			return nil
		}
	}
}

// TestAimsInEveryRound: with --aims, the long measurements are medians of all rounds too, as are the references.
func TestAimsInEveryRound(t *testing.T) {
	for flag, want := range map[string]int{"--aims=true": 5 + 5 + 5 + 5, "--aims=false": 1 + 2 + 1 + 5} {
		o, err := parse([]string{flag, "--steps", "claim 200k|idle|slow 1ms|echo"}, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(plan(o, []system{{name: fairlaneWAL}, {name: echoName, group: groupReferences}})); got != want {
			t.Errorf("%s: %d measurements, want %d", flag, got, want)
		}
	}
}

func TestPeersOfEachStep(t *testing.T) {
	want := map[string][]string{
		"cycle 16+16":       {natsName, rabbitName, riverName},
		"tokens 1 leader":   {natsName, redisName},
		"tokens 1 follower": nil,
		"payload 16k":       {natsName, rabbitName, redisName},
		"behind":            {natsName, rabbitName},
	}
	for name, want := range want {
		s := steps[slices.IndexFunc(steps, func(s step) bool { return s.name == name })]
		got := slices.DeleteFunc([]string{natsName, rabbitName, redisName, riverName}, func(peer string) bool { return !s.suits(peer, groupQueues) })
		if !slices.Equal(got, want) {
			t.Errorf("%s is measured with %q, want %q", name, got, want)
		}
	}
}
