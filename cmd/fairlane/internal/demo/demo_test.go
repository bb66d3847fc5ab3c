package demo

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func good() *Verdict {
	return &Verdict{
		Jobs: 100, Took: 2 * time.Second, Checked: 100, Kills: 2, Wanted: 2, Failovers: []time.Duration{time.Second, time.Second},
		First: []string{"ana", "ben"}, Lanes: []LaneVerdict{{"w1", "fast_lane", 1, 1}, {"w1", "manual>*", 4, 4}}, Entries: 110,
		DigestIndex: 120, Digests: map[string]string{"n1": "aa", "n2": "aa", "n3": "aa"},
	}
}

// TestVerdict: every promise, broken alone, is named.
func TestVerdict(t *testing.T) {
	for name, c := range map[string]struct {
		harm func(*Verdict)
		say  string
	}{
		"nothing":    {func(*Verdict) {}, ""},
		"lost":       {func(v *Verdict) { v.Lost, v.Checked = 1, 99 }, "1 jobs lost"},
		"twice":      {func(v *Verdict) { v.FinishedTwice = 1 }, "1 jobs finished twice"},
		"handed":     {func(v *Verdict) { v.RunTwice = 1 }, "1 jobs dispatched twice"},
		"hash":       {func(v *Verdict) { v.WrongHashes = 1 }, "1 wrong hashes"},
		"unchecked":  {func(v *Verdict) { v.Checked = 99 }, "only 99 results"},
		"kills":      {func(v *Verdict) { v.Kills = 1 }, "all jobs finished before"},
		"turn":       {func(v *Verdict) { v.Turns = errors.New("claim 3") }, "out of turn: claim 3"},
		"lane":       {func(v *Verdict) { v.Lanes[0].Most = 2 }, "lane fast_lane of w1 ran 2 jobs concurrently but has 1 slots"},
		"digest":     {func(v *Verdict) { v.Digests["n2"] = "bb" }, "the nodes' states differ"},
		"empty":      {func(v *Verdict) { v.Digests = map[string]string{"n1": "", "n2": ""} }, "the nodes' states differ"},
		"one digest": {func(v *Verdict) { v.Digests = map[string]string{"n1": "aa"} }, "the nodes' states differ"},
		"stop":       {func(v *Verdict) { v.Stops = []error{errors.New("n1 hangs")} }, "n1 hangs"},
		"aborted":    {func(v *Verdict) { v.Stuck = "no job ended" }, "aborted"},
	} {
		v := good()
		c.harm(v)
		var out strings.Builder
		v.Print(&out)
		broken := strings.Join(v.Broken(), "; ")
		if c.say == "" {
			if broken != "" || !strings.Contains(out.String(), "All checks passed.") {
				t.Errorf("%s: %q\n%s", name, broken, out.String())
			}
			continue
		}
		if !strings.Contains(broken, c.say) || strings.Contains(out.String(), "All checks passed.") {
			t.Errorf("%s: got %q, want %q", name, broken, c.say)
		}
	}
}

func began(worker string, lane int, job, fence uint64, running int, at int64) Report {
	return Report{What: Began, Worker: worker, Lane: lane, Job: job, Fence: fence, Running: running, AtMicros: at}
}

func TestTally(t *testing.T) {
	y := NewTally()
	y.Add(began("w1", 1, 1, 11, 1, 1000))
	y.Add(Report{What: Ended, Worker: "w1", Lane: 1, Job: 1, AtMicros: 1001})
	y.Add(began("w1", 1, 2, 12, 2, 2000))
	y.Add(began("w2", 1, 3, 13, 1, 1500))
	y.Add(Report{What: Finished, Worker: "w1", Lane: 1, Job: 1, Fence: 11, AtMicros: 3000})
	y.Add(began("w2", 0, 1, 14, 1, 3500)) // job 1 again
	y.Add(Report{What: Finished, Worker: "w2", Lane: 0, Job: 1, Fence: 14, AtMicros: 4000})
	if y.Done() != 1 || y.RunTwice() != 1 || y.FinishedTwice() != 1 || y.HighestFence() != 14 {
		t.Errorf("done %d, twice %d, highest %d", y.Done(), y.RunTwice(), y.HighestFence())
	}
	if m := y.Most[LaneKey{"w1", 1}]; m != 2 {
		t.Errorf("most in w1 lane 1: %d", m)
	}
	if d := y.Took(); d != 3*time.Millisecond {
		t.Errorf("took %v", d)
	}
	if !y.ClaimAfter(3499) || y.ClaimAfter(3500) {
		t.Error("ClaimAfter is strictly after")
	}
}

// TestFailover: claims every millisecond; a kill at 100 ms whose last words come until 103 ms; a new leader at 900 ms.
func TestFailover(t *testing.T) {
	y := NewTally()
	for ms := int64(0); ms <= 103; ms++ {
		y.Add(began("w", 0, uint64(ms), uint64(ms), 1, ms*1000))
	}
	for ms := int64(2000); ms >= 900; ms-- { // reports of two workers may cross
		y.Add(began("w", 0, uint64(ms), uint64(ms), 1, ms*1000))
	}
	if d, ok := y.Failover(100_000, 950_000); !ok || d != 800*time.Millisecond {
		t.Errorf("got %v, %v, want 800 ms", d, ok)
	}
	if _, ok := y.Failover(2_000_000, 2_100_000); ok {
		t.Error("a failover without a claim after it")
	}
}

func TestInLine(t *testing.T) {
	claims := []Claim{{5, "c", "q"}, {1, "a", "q"}, {3, "b", "q"}, {2, "x", "other"}, {9, "z", "q"}}
	if got := strings.Join(InLine(claims, "q", 5), " "); got != "a b c" {
		t.Errorf("got %s", got)
	}
	if got := strings.Join(InLine(claims, "q", 0), " "); got != "a b c z" {
		t.Errorf("got %s", got)
	}
}

func TestCheckTurns(t *testing.T) {
	came := []string{"a", "b", "c"}
	waiting := map[string]int{"a": 5, "b": 1, "c": 2}
	for served, wrong := range map[string]string{
		"a b c a c a a a": "",
		"a b c a":         "",
		"":                "",
		"b a c":           "claim 1 went to b, but it was a's turn",
		"a b c a a":       "claim 5 went to a, but it was c's turn",
		"a b c a b":       "claim 5 went to b, but it was c's turn",
		"a b a":           "claim 3 went to a, but it was c's turn",
	} {
		err := CheckTurns(strings.Fields(served), came, waiting)
		if got := errorText(err); got != wrong {
			t.Errorf("%s: got %q, want %q", served, got, wrong)
		}
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// TestReporter: the worker counts its own running handlers, lane by lane.
func TestReporter(t *testing.T) {
	var out bytes.Buffer
	r := NewReporter(&out)
	first := r.Began(Report{Job: 1, Lane: 1})
	second := r.Began(Report{Job: 2, Lane: 1})
	other := r.Began(Report{Job: 3, Lane: 0})
	first()
	third := r.Began(Report{Job: 4, Lane: 1})
	second()
	third()
	other()
	r.Finished(Report{Job: 1, Lane: 1})
	want := []Report{
		{What: Began, Job: 1, Lane: 1, Running: 1}, {What: Began, Job: 2, Lane: 1, Running: 2}, {What: Began, Job: 3, Running: 1},
		{What: Ended, Job: 1, Lane: 1}, {What: Began, Job: 4, Lane: 1, Running: 2}, {What: Ended, Job: 2, Lane: 1},
		{What: Ended, Job: 4, Lane: 1}, {What: Ended, Job: 3}, {What: Finished, Job: 1, Lane: 1},
	}
	lines := json.NewDecoder(&out)
	for i, w := range want {
		var got Report
		if err := lines.Decode(&got); err != nil {
			t.Fatal(err)
		}
		if got.AtMicros == 0 {
			t.Errorf("line %d has no time", i)
		}
		got.AtMicros = 0
		if got != w {
			t.Errorf("line %d: got %+v, want %+v", i, got, w)
		}
	}
	if lines.More() {
		t.Error("more lines than reports")
	}
}

func TestFind(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, size int) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, make([]byte, size), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 60 {
		write("a/f"+strconv.Itoa(i)+".go", 5000)
	}
	write("small", 10)
	write("x/testdata/big", 5000)
	if err := os.Symlink(filepath.Join(dir, "small"), filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	all, err := Find(dir, 0, 1)
	if err != nil || len(all) != 62 {
		t.Fatalf("%d files, %v", len(all), err)
	}
	queues, users := map[string]int{}, map[string]int{}
	for _, w := range all {
		queues[w.Queue]++
		users[w.User]++
	}
	if queues["fast_lane"] != 1 || queues["default"] != 1 || queues["manual"] != 60 {
		t.Errorf("queues %v", queues)
	}
	if users[Flooder] != 50 || users[Second] != 6 || users[Third] != 6 {
		t.Errorf("users %v", users)
	}
	again, _ := Find(dir, 0, 1)
	other, _ := Find(dir, 0, 2)
	if !slices.Equal(all, again) || slices.Equal(all, other) {
		t.Error("the deal does not depend on the seed alone")
	}
	if few, _ := Find(dir, 10, 1); len(few) != 10 {
		t.Errorf("limit 10 gave %d", len(few))
	}
	if _, err := Find(t.TempDir(), 0, 1); err == nil {
		t.Error("an empty folder is no input")
	}
}

func TestGeneratedFilesBehindALink(t *testing.T) {
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "src")
	if err := errors.Join(generate(dir, 50, 1), os.Symlink(dir, link)); err != nil {
		t.Fatal(err)
	}
	work, err := Find(link, 0, 1)
	queues := map[string]int{}
	for _, w := range work {
		queues[w.Queue]++
	}
	if err != nil || len(work) != 50 || len(queues) != 3 {
		t.Errorf("files by queue: %v, %v", queues, err)
	}
}
