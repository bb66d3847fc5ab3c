package demo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// judge asks the cluster what it stores and compares it with the files.
func (r *run) judge(ctx context.Context) error {
	if r.verdict.Stuck == "" {
		if err := r.waitFinal(ctx); err != nil {
			return err
		}
	}
	v := r.verdict
	v.Jobs = len(r.work)
	status, _, err := r.servers.Leader(ctx)
	if err != nil {
		return err
	}
	v.Entries = status.GetAppliedIndex()
	if err := r.compareResults(ctx); err != nil {
		return err
	}
	v.FinishedTwice = max(0, int(status.GetTotals().GetFinished())-(v.Jobs-v.Lost))
	v.DigestIndex, v.Digests, err = r.servers.Digests(ctx)
	return err
}

// waitFinal waits until the cluster has no job left that is not final: the last finishes may still be on their way.
func (r *run) waitFinal(ctx context.Context) error {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		status, _, err := r.servers.Leader(ctx)
		if jobs := status.GetTotals().GetJobs(); err == nil && jobs.GetScheduled()+jobs.GetPending()+jobs.GetRunning() == 0 {
			return nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return fmt.Errorf("some jobs have not finished: %w", ctx.Err())
		}
	}
}

// compareResults reads every job from the cluster and hashes every file once more, here.
func (r *run) compareResults(ctx context.Context) error {
	client, err := connectPlain(r.servers.Endpoints())
	if err != nil {
		return err
	}
	defer client.Close()
	var mu sync.Mutex
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(32)
	for i, id := range r.ids {
		work.Go(func() error {
			state, result, err := stored(ctx, client, id)
			if err != nil {
				return fmt.Errorf("get job %d: %w", id, err)
			}
			want, err := HashFile(r.work[i].Path)
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case state != fairlane.StateSucceeded:
				r.verdict.Lost++
			case result != want:
				r.verdict.WrongHashes++
				fallthrough
			default:
				r.verdict.Checked++
			}
			return nil
		})
	}
	return work.Wait()
}

// judgeReports draws the conclusions from what the workers reported.
func (r *run) judgeReports() {
	v, t := r.verdict, r.tally
	v.Took = t.Took()
	v.RunTwice = t.RunTwice()
	v.FinishedTwice = max(v.FinishedTwice, t.FinishedTwice())
	for _, w := range r.workers.all {
		for lane, slots := range slotsOf {
			v.Lanes = append(v.Lanes, LaneVerdict{w.Name, laneNames[lane], t.Most[LaneKey{w.Name, lane}], slots})
		}
	}
	for _, w := range r.killer.windows {
		if d, ok := t.Failover(w.killed, w.until); ok {
			v.Failovers = append(v.Failovers, d)
		}
	}
	served := InLine(t.Claims, "manual", r.killer.fence)
	v.First = served[:min(12, len(served))]
	v.TurnsChecked = len(served)
	waiting := map[string]int{}
	for _, w := range r.work {
		if w.Queue == "manual" {
			waiting[w.User]++
		}
	}
	v.Turns = CheckTurns(served, Users, waiting)
}

// laneNames of the lanes, in their order.
var laneNames = []string{"fast_lane", "manual>*"}

// HashFile gives the SHA-256 of a file's bytes in hex.
func HashFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.Copy(h, f); err != nil {
		return "", err
	}
	return hex.EncodeToString(h.Sum(nil)), nil
}

// share says in words how many jobs each user has.
func share(work []Work) string {
	count := map[string]int{}
	for _, w := range work {
		count[w.User]++
	}
	text := ""
	for _, u := range Users {
		text += fmt.Sprintf("%s %d  ", u, count[u])
	}
	return text
}

// Verdict is what the demonstration found, and which promises it found broken.
type Verdict struct {
	Jobs          int
	EnqueueTook   time.Duration
	Took          time.Duration // from the first handler that began to the last that ended
	Lost          int           // enqueued and not succeeded in the end
	FinishedTwice int           // finishes that the cluster accepted beyond one for each job
	RunTwice      int           // jobs that a handler began more than once
	WrongHashes   int           // results that are not what the file hashes to
	Checked       int
	Kills, Wanted int
	Failovers     []time.Duration
	First         []string // users of the first claims of the line "manual", in order
	Turns         error    // first claim out of turn, before the first kill
	TurnsChecked  int
	Lanes         []LaneVerdict
	Entries       uint64 // of the log, from the first enqueue to the last finish
	DigestIndex   uint64
	Digests       map[string]string
	Stops         []error // processes that did not end well
	Stuck         string  // why the run was given up; empty: it was not
}

// LaneVerdict compares what ran at once in a lane with what may.
type LaneVerdict struct {
	Worker, Lane string
	Most, Slots  int
}

// Broken lists the promises that did not hold, in words.
func (v *Verdict) Broken() []string {
	var broken []string
	say := func(bad bool, format string, args ...any) {
		if bad {
			broken = append(broken, fmt.Sprintf(format, args...))
		}
	}
	say(v.Stuck != "", "the run was aborted: %s", v.Stuck)
	say(v.Lost > 0, "%d jobs lost", v.Lost)
	say(v.FinishedTwice > 0, "%d jobs finished twice", v.FinishedTwice)
	say(v.RunTwice > 0, "%d jobs dispatched twice", v.RunTwice)
	say(v.WrongHashes > 0, "%d wrong hashes", v.WrongHashes)
	say(v.Checked < v.Jobs-v.Lost, "only %d results were checked", v.Checked)
	say(v.Kills < v.Wanted, "all jobs finished before the leader had been killed %d times: use more --files", v.Wanted)
	say(v.Turns != nil, "out of turn: %v", v.Turns)
	for _, l := range v.Lanes {
		say(l.Most > l.Slots, "lane %s of %s ran %d jobs concurrently but has %d slots", l.Lane, l.Worker, l.Most, l.Slots)
	}
	say(!v.digestsEqual(), "the nodes' states differ: %s", v.digestText())
	for _, err := range v.Stops {
		say(true, "a process did not exit cleanly: %v", err)
	}
	return broken
}

func (v *Verdict) digestsEqual() bool {
	seen := map[string]bool{}
	for _, d := range v.Digests {
		seen[d] = true
	}
	return len(seen) == 1 && len(v.Digests) > 1 && !seen[""]
}

func (v *Verdict) digestText() string {
	var nodes []string
	for n := range v.Digests {
		nodes = append(nodes, n)
	}
	slices.Sort(nodes)
	var parts []string
	for _, n := range nodes {
		parts = append(parts, n+" "+v.Digests[n][:min(12, len(v.Digests[n]))])
	}
	return strings.Join(parts, ", ")
}

// Print writes the table.
func (v *Verdict) Print(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "  %s\t%s\n", name, fmt.Sprintf(format, args...))
	}
	fmt.Fprintln(w)
	line("jobs", "%d in %.1f s, including failovers: %.0f jobs/s (enqueued in %.2f s)", v.Jobs, v.Took.Seconds(), rate(v.Jobs, v.Took), v.EnqueueTook.Seconds())
	line("lost", "%d", v.Lost)
	line("finished twice", "%d", v.FinishedTwice)
	line("dispatched twice", "%d", v.RunTwice)
	line("wrong hashes", "%d of %d checked against direct computation", v.WrongHashes, v.Checked)
	for _, l := range v.Lanes {
		line("peak concurrency", "%s %s: %d of %d slots", l.Worker, l.Lane, l.Most, l.Slots)
	}
	line("served first", "%s ...", strings.Join(v.First, " "))
	turns := "all in round-robin order"
	if v.Turns != nil {
		turns = v.Turns.Error()
	}
	line("turns", "%d claims in queue \"manual\" checked up to the first kill: %s", v.TurnsChecked, turns)
	line("leader killed", "%d times (SIGKILL); kill to next claim: %s", v.Kills, durations(v.Failovers))
	line("log", "%d entries, %.2f per job", v.Entries, float64(v.Entries)/float64(max(1, v.Jobs)))
	equal := "equal on all nodes"
	if !v.digestsEqual() {
		equal = "NOT EQUAL"
	}
	line("state", "%s at index %d: %s", equal, v.DigestIndex, v.digestText())
	w.Flush()
	broken := v.Broken()
	if len(broken) == 0 {
		fmt.Fprintf(out, "\nAll checks passed.\n")
		return
	}
	fmt.Fprintf(out, "\nFAILED CHECKS:\n")
	for _, b := range broken {
		fmt.Fprintf(out, "  - %s\n", b)
	}
}

func rate(n int, d time.Duration) float64 {
	if d <= 0 {
		return 0
	}
	return float64(n) / d.Seconds()
}

func durations(list []time.Duration) string {
	if len(list) == 0 {
		return "none"
	}
	var parts []string
	for _, d := range list {
		parts = append(parts, fmt.Sprintf("%.2f s", d.Seconds()))
	}
	return strings.Join(parts, ", ")
}

// LaneKey names a lane of a worker process.
type LaneKey struct {
	Worker string
	Lane   int
}

// Claim is a job that came to a worker, as far as the turn between users is concerned.
type Claim struct {
	Fence       uint64
	User, Queue string
}

// Tally is what the workers reported, added up. It is not safe for use by several goroutines.
type Tally struct {
	Claims []Claim         // in the order in which the reports came
	Most   map[LaneKey]int // largest number of running handlers
	starts map[uint64]int  // job -> handlers begun
	ends   map[uint64]int  // job -> handlers ended
	times  []int64         // of the begins, Unix microseconds
	last   int64           // of the ends
}

// NewTally is empty.
func NewTally() *Tally {
	return &Tally{Most: map[LaneKey]int{}, starts: map[uint64]int{}, ends: map[uint64]int{}}
}

// Add counts one report.
func (t *Tally) Add(r Report) {
	switch r.What {
	case Began:
		t.starts[r.Job]++
		t.times = append(t.times, r.AtMicros)
		t.Claims = append(t.Claims, Claim{r.Fence, r.User, r.Queue})
		lane := LaneKey{r.Worker, r.Lane}
		t.Most[lane] = max(t.Most[lane], r.Running)
	case Finished:
		t.ends[r.Job]++
		t.last = max(t.last, r.AtMicros)
	}
}

// Done is the number of different jobs whose outcome was accepted.
func (t *Tally) Done() int { return len(t.ends) }

// FinishedTwice is the number of jobs of which more than one outcome was accepted.
func (t *Tally) FinishedTwice() int { return moreThanOnce(t.ends) }

// RunTwice is the number of jobs that a handler began more than once.
func (t *Tally) RunTwice() int { return moreThanOnce(t.starts) }

func moreThanOnce(count map[uint64]int) int {
	n := 0
	for _, c := range count {
		if c > 1 {
			n++
		}
	}
	return n
}

// HighestFence seen so far; 0: none.
func (t *Tally) HighestFence() uint64 {
	highest := uint64(0)
	for _, c := range t.Claims {
		highest = max(highest, c.Fence)
	}
	return highest
}

// Took is the time from the first begin to the last accepted outcome.
func (t *Tally) Took() time.Duration {
	if len(t.times) == 0 {
		return 0
	}
	return time.Duration(t.last-slices.Min(t.times)) * time.Microsecond
}

// ClaimAfter reports whether a handler began later than the instant (Unix microseconds).
func (t *Tally) ClaimAfter(micros int64) bool {
	// The newest reports are at the end, but those of two workers may have crossed.
	tail := t.times[max(0, len(t.times)-64):]
	return slices.ContainsFunc(tail, func(at int64) bool { return at > micros })
}

// Failover is how long after a kill (Unix microseconds) the first claim came that a new leader can have given: the end
// of the longest silence that began in the time after the kill and before `until`. Answers that the dead leader had sent
// still arrive after the kill, so the very next claim would flatter.
func (t *Tally) Failover(killed, until int64) (time.Duration, bool) {
	times := slices.Sorted(slices.Values(t.times))
	from, _ := slices.BinarySearch(times, killed)
	before, longest, end := killed, int64(0), int64(0)
	for _, at := range times[from:] {
		if before >= until {
			break
		}
		if at-before > longest {
			longest, end = at-before, at
		}
		before = at
	}
	return time.Duration(end-killed) * time.Microsecond, end != 0
}

// InLine gives the users of the claims of one queue in the order of their fences, up to the highest fence given (0: all).
func InLine(claims []Claim, queue string, upTo uint64) []string {
	var line []Claim
	for _, c := range claims {
		if c.Queue == queue && (upTo == 0 || c.Fence <= upTo) {
			line = append(line, c)
		}
	}
	slices.SortFunc(line, func(a, b Claim) int { return cmp.Compare(a.Fence, b.Fence) })
	users := make([]string, len(line))
	for i, c := range line {
		users[i] = c.User
	}
	return users
}

// CheckTurns replays the turn between users in a line in which everything waited from the beginning: users who were never
// served go first, in the order in which they came; then whose turn is longest ago. waiting is how many jobs each user
// has in the line. The error names the first claim that was out of turn.
func CheckTurns(served []string, came []string, waiting map[string]int) error {
	left, turn := map[string]int{}, map[string]int{}
	for u, n := range waiting {
		left[u] = n
	}
	for i, got := range served {
		want := ""
		for _, u := range came {
			if left[u] > 0 && (want == "" || turn[u] < turn[want]) {
				want = u
			}
		}
		if got != want {
			return fmt.Errorf("claim %d went to %s, but it was %s's turn", i+1, got, want)
		}
		left[got]--
		turn[got] = i + 1
	}
	return nil
}
