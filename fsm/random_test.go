package fsm_test

import (
	"bufio"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"sort"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var (
	histories = flag.Int("histories", 300, "random histories of every random test; the full form is 10,000")
	batches   = flag.Int("batches", 80, "batches of a random history")
)

// eachSeed runs one random history after another, beside those of other tests, and names the seed of the first that fails.
func eachSeed(t *testing.T, run func(seed uint64) error) { eachOfSeeds(t, *histories, run) }

func eachOfSeeds(t *testing.T, count int, run func(seed uint64) error) {
	runSeeds(t, testenv.Seeds(t, count), run)
}

// eachCoveringSeed is eachOfSeeds for a test that requires rare situations to occur. New seeds can
// miss one by chance, so the fixed seeds always run too, and so do those that are known to reach one.
func eachCoveringSeed(t *testing.T, count int, run func(seed uint64) error, known ...uint64) {
	seeds := append(testenv.Seeds(t, count), known...)
	for i := range uint64(count) {
		if !slices.Contains(seeds, i+1) {
			seeds = append(seeds, i+1)
		}
	}
	runSeeds(t, seeds, run)
}

func runSeeds(t *testing.T, seeds []uint64, run func(seed uint64) error) {
	t.Parallel()
	for _, seed := range seeds {
		if err := run(seed); err != nil {
			t.Fatalf("SEED=%d go test ./fsm -run %s -histories 1: %v", seed, t.Name(), err)
		}
	}
}

// TestNaive compares the machine with the naive one: every answer of every command, and after every batch the state of every job. Beside that it
// looks at what reads say of the state, and at what wakes parked claims.
func TestNaive(t *testing.T) {
	seen := map[string]int{}
	eachCoveringSeed(t, *histories, func(seed uint64) error {
		h, m, n := newHistory(seed), fsm.NewWithFormerTurns(), newNaive()
		trail, parked := []string{}, parkedLanes{}
		h.noRepairs, h.resumes = true, false
		for range *batches {
			b := h.batch()
			before := countBefore(seen, m, b)
			out := m.Apply(h.index, b)
			want := n.apply(h.index, b)
			for i, res := range out.Results {
				got := answerText(b.Commands[i], res)
				trail = append(trail, fmt.Sprintf("%d.%d %v\n\t-> %s", h.index, i, b.Commands[i], got))
				if got != want[i] {
					return fmt.Errorf("index %d place %d: %v\nmachine %s\nnaive   %s\n%s", h.index, i, b.Commands[i], got, want[i], tail(trail))
				}
			}
			for _, check := range []func() error{
				m.CheckInvariants,
				func() error { return sameJobs(m, n) },
				func() error { return sameFacts(m, n, h.index, out) },
				func() error { return sameSchedules(m, n, out) },
				func() error { return sameIdentity(m, n) },
				func() error { return sameKeys(m, n) },
				func() error { return sameRoom(m, n, seen) },
				func() error { return sameLimits(m, n, seen) },
				func() error { return sameLinks(m, n, seen) },
				func() error { return sameUsage(m, n) },
				func() error { return samePeeks(m, n) },
				func() error { return parked.after(m, out) },
				func() error { return instancesAreRight(m, seen) },
				func() error { return statusesAreRight(m, h.index) },
			} {
				if err := check(); err != nil {
					return fmt.Errorf("index %d (wall %d, lease %d), rules %d: %w\n%s", h.index, n.wall, n.lease, b.GetRules(), err, tail(trail))
				}
			}
			h.observe(b, out)
			countAfter(seen, before, m, b, out)
			countDependencies(seen, h, m, b, out)
		}
		return nil
	})
	checkSeen(t, seen)
}

func tail(trail []string) (out string) {
	for _, line := range trail[max(0, len(trail)-60):] {
		out += line + "\n"
	}
	return out
}

func sameJobs(m *fsm.Machine, n *naive) error {
	for id := uint64(1); id <= n.nextJob+1; id++ {
		got, want := "none", "none"
		if j, ok := m.Job(fsm.JobID(id)); ok {
			got = fmt.Sprintf("%s attempt=%d prio=%d", stateText(j.GetState()), j.GetAttempt(), j.GetPriority())
		}
		if j := n.jobs[id]; j != nil {
			want = fmt.Sprintf("%s attempt=%d prio=%d", stateText(j.state), j.attempt, j.prio)
		}
		if got != want {
			return fmt.Errorf("job %d: machine %s, naive %s", id, got, want)
		}
	}
	return nil
}

// TestTwins feeds the same batches to a machine, as a leader has them, and as followers read them to a twin and to one that is restored from a snapshot
// at random points: their snapshots are byte-equal after every batch, and the answers too.
func TestTwins(t *testing.T) {
	eachSeed(t, func(seed uint64) error {
		h, m, twin, half := newHistory(seed), fsm.New(), fsm.New(), fsm.New()
		h.extremes = true
		restart := 2 + h.below(10)
		for i := range *batches {
			if h.one(restart) {
				var err error
				if half, err = restored(half); err != nil {
					return fmt.Errorf("index %d: restore: %w", h.index, err)
				}
			}
			b := h.batch()
			out := m.Apply(h.index, b)
			for name, other := range map[string]*fsm.Machine{"twin": twin, "restored": half} {
				of, want := fsm.Outcome{}, out
				if other == twin {
					of, want.Ready, want.Reoffer = other.Follow(h.index, reread(b)), nil, nil
				} else {
					of = other.Apply(h.index, reread(b))
				}
				if err := sameOutcome(want, of); err != nil {
					return fmt.Errorf("index %d: %s: %w", h.index, name, err)
				}
				other.Reuse(&of)
			}
			h.observe(b, out)
			if i%4 != 0 && i != *batches-1 {
				continue
			}
			if err := m.CheckInvariants(); err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
			if err := half.CheckInvariants(); err != nil {
				return fmt.Errorf("index %d: restored: %w", h.index, err)
			}
			whole := snapshotBytes(t, m)
			if !bytes.Equal(whole, snapshotBytes(t, twin)) || !bytes.Equal(whole, snapshotBytes(t, half)) {
				return fmt.Errorf("index %d: digests differ: machine %x twin %x restored %x", h.index, digest(t, m), digest(t, twin), digest(t, half))
			}
		}
		return nil
	})
}

// reread is the batch as a follower reads it. The leader applies the one that it wrote.
func reread(b *logv1.Batch) *logv1.Batch {
	b, err := new(fsm.BatchReader).Read(wire(b))
	if err != nil {
		panic(err)
	}
	return b
}

func sameOutcome(a, b fsm.Outcome) error {
	if len(a.Results) != len(b.Results) {
		return fmt.Errorf("%d and %d answers", len(a.Results), len(b.Results))
	}
	for i := range a.Results {
		if string(wire(a.Results[i])) != string(wire(b.Results[i])) {
			return fmt.Errorf("place %d: %v and %v", i, a.Results[i], b.Results[i])
		}
	}
	a.Results, b.Results = nil, nil
	if x, y := fmt.Sprintf("%+v", a), fmt.Sprintf("%+v", b); x != y {
		return fmt.Errorf("%s and %s", x, y)
	}
	return nil
}

// runHistory applies the history of a seed to a new machine.
func runHistory(seed uint64, batches int) *fsm.Machine { return runHistoryOf(seed, fsm.Rules, batches) }

func runHistoryOf(seed uint64, rules uint32, batches int) *fsm.Machine {
	h, m := newHistoryOf(seed, rules), fsm.New()
	h.extremes = true
	for range batches {
		b := h.batch()
		h.observe(b, m.Apply(h.index, b))
	}
	return m
}

// restored returns a machine restored from m's snapshot.
func restored(m *fsm.Machine) (*fsm.Machine, error) {
	var buf bytes.Buffer
	if _, err := m.Snapshot().WriteTo(&buf); err != nil {
		return nil, err
	}
	return fsm.Restore(&buf)
}

func snapshotBytes(t testing.TB, m *fsm.Machine) []byte {
	t.Helper()
	var buf bytes.Buffer
	if _, err := m.Snapshot().WriteTo(&buf); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

func digest(t testing.TB, m *fsm.Machine) [32]byte {
	t.Helper()
	d, err := m.Snapshot().Digest()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// wire is the deterministic encoding of a message.
func wire(m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// TestDigests compares the digests of fixed random histories with a list in the repository. The list is the same for every
// architecture, operating system and run: GOARCH=386 go test ./fsm -run TestDigests, or GOOS=wasip1 GOARCH=wasm, must pass with it, and
// each run has other map seeds. The lists of released formats never change, so -rewrite writes only
// that of a format that is still being developed.
func TestDigests(t *testing.T) {
	for _, rules := range storedRules {
		t.Run(fmt.Sprintf("rules=%d", rules), func(t *testing.T) { compareDigests(t, rules) })
	}
}

func compareDigests(t *testing.T, rules uint32) {
	var got []string
	path := fmt.Sprintf("testdata/digests_rules_%d.list", rules)
	for seed := uint64(1); seed <= 40; seed++ {
		got = append(got, fmt.Sprintf("%d %x", seed, digest(t, runHistoryOf(seed, rules, 60))))
	}
	if *rewrite && rules > slices.Max(slices.Collect(maps.Values(releasedFormats))) {
		if err := os.WriteFile(path, []byte(strings.Join(got, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for _, line := range got {
		if !lines.Scan() || lines.Text() != line {
			t.Fatalf("want %q, got %q", lines.Text(), line)
		}
	}
}

// countBefore counts what a batch meets, and returns the schedules before it.
func countBefore(seen map[string]int, m *fsm.Machine, b *logv1.Batch) map[string]fsm.ScheduleView {
	before := map[string]fsm.ScheduleView{}
	list, _ := m.Schedules("", "", "", 100)
	for _, v := range list {
		before[v.Record.GetSchedule().GetName()] = v
	}
	seen["instances under former rules"] += int(count(b.GetRules() < fsm.Rules && len(list) > 0 && list[0].Instances > 0))
	return before
}

func countAfter(seen map[string]int, before map[string]fsm.ScheduleView, m *fsm.Machine, b *logv1.Batch, out fsm.Outcome) {
	for i, res := range out.Results {
		countAnswer(seen, b.Commands[i], res, out.Index)
		if res.GetRefusal() == nil && res.GetIndex() == out.Index {
			countSituation(seen, before, b.Commands[i])
		}
	}
	decisions, _, _ := m.Decisions(out.Index)
	for _, d := range decisions {
		seen[d.GetBypass().String()]++
		seen["ahead of the floor"] += int(count(d.GetAccountMs() > 0))
	}
	countTicks(seen, out)
	countControl(seen, b, out)
	countRefusals(seen, out)
	countCoordinators(seen, m)
}

// checkSeen fails when a situation that random histories have to cover came too rarely: each reason of a
// tick, each answer and each refusal.
func checkSeen(t *testing.T, seen map[string]int) {
	names := []string{}
	for name, count := range seen {
		names = append(names, fmt.Sprintf("%s %d", name, count))
	}
	sort.Strings(names)
	t.Log(strings.Join(names, ", "))
	if *histories < 300 || *batches < 80 {
		return
	}
	for _, name := range slices.Concat(wantedOfSchedules(), wantedOfIsolation, wantedOfFlow, wantedOfControl, wantedOfDependencies) {
		if seen[name] < 5 {
			t.Errorf("%q happened %d times", name, seen[name])
		}
	}
}

func wantedOfSchedules() []string {
	wanted := []string{
		"put created", "put updated", "put unchanged", "put refused invalid", "put refused stale_revision", "put refused unknown_schedule",
		"put refused state_full",
		"delete done", "delete refused unknown_schedule", "delete refused stale_revision",
		"pause done", "pause refused unknown_schedule", "resume done", "resume refused unknown_schedule", "resume refused stale_revision",
		"trigger done", "trigger refused unknown_schedule", "trigger refused max_instances", "trigger refused unknown_queue",
		"backfill done", "backfill refused unknown_schedule", "backfill refused stale_revision", "backfill refused invalid", "backfill refused state_full",
		"fire ok", "fire stale", "fire early", "an answer given again", "delete_queue refused queue_not_empty",
		"a record goes on", "more", "several missed",
		"both lines wait", "trigger of a paused one", "deleted with instances", "deleted with waiting ticks", "edited with waiting ticks",
		"edited with passed times", "offset", "instances under former rules", "busy and others wait", "free and others wait", "members",
		"cancelled instances", "instances that wait", "jobs of a former schedule",
	}
	for reason := logv1.TickReason_TICK_REASON_ON_TIME; reason <= logv1.TickReason_TICK_REASON_NEWER; reason++ {
		wanted = append(wanted, "tick "+reason.String())
	}
	return wanted
}

func countAnswer(seen map[string]int, c *logv1.Command, res *logv1.Result, index uint64) {
	verb, done := "", "done"
	switch op := c.GetOp().(type) {
	case *logv1.Command_PutSchedule:
		verb, done = "put", strings.ToLower(strings.TrimPrefix(res.GetSchedule().GetChange().String(), "SCHEDULE_CHANGE_"))
	case *logv1.Command_DeleteSchedule:
		verb = "delete"
	case *logv1.Command_PauseSchedule:
		verb = "pause"
	case *logv1.Command_ResumeSchedule:
		verb = "resume"
	case *logv1.Command_TriggerSchedule:
		verb = "trigger"
	case *logv1.Command_BackfillSchedule:
		verb = "backfill"
	case *logv1.Command_DeleteQueue:
		verb = "delete_queue"
	case *logv1.Command_Fire:
		for i, s := range res.GetFire().GetStatuses() {
			seen["fire "+strings.ToLower(strings.TrimPrefix(s.String(), "FIRE_STATUS_"))]++
			seen["more"] += int(count(op.Fire.GetDues()[i].GetMore() && s == logv1.FireStatus_FIRE_STATUS_OK))
		}
		return
	default:
		return
	}
	if res.GetIndex() != index {
		seen["an answer given again"]++
		return
	}
	if r := res.GetRefusal(); r != nil {
		done = "refused " + strings.ToLower(strings.TrimPrefix(r.GetReason().String(), "REASON_"))
	}
	seen[verb+" "+done]++
}

// countSituation counts commands that were done by what their schedule was like before the batch.
func countSituation(seen map[string]int, before map[string]fsm.ScheduleView, c *logv1.Command) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_TriggerSchedule:
		seen["trigger of a paused one"] += int(count(before[op.TriggerSchedule.GetName()].Record.GetPaused()))
	case *logv1.Command_DeleteSchedule:
		v := before[op.DeleteSchedule.GetName()]
		seen["deleted with instances"] += int(count(v.Instances > 0))
		seen["deleted with waiting ticks"] += int(count(v.Waiting > 0))
	case *logv1.Command_PutSchedule:
		v := before[op.PutSchedule.GetSchedule().GetName()]
		seen["edited with waiting ticks"] += int(count(v.Waiting > 0))
		seen["edited with passed times"] += int(count(op.PutSchedule.GetPassed() != nil))
		seen["offset"] += int(count(op.PutSchedule.GetOffsetMs() != 0))
	}
}

func countTicks(seen map[string]int, out fsm.Outcome) {
	for _, e := range out.Events {
		if e.Tick == nil {
			continue
		}
		seen["tick "+e.Tick.GetReason().String()]++
		seen["several missed"] += int(count(e.Kind == fsm.ScheduleMissed && e.Tick.GetCount() > 1))
	}
}

// countCoordinators looks at the state after a batch.
func countCoordinators(seen map[string]int, m *fsm.Machine) {
	list, _ := m.Coordinators("", 100)
	for _, v := range list {
		seen["busy and others wait"] += int(count(v.Busy != 0 && v.Head != 0))
		seen["free and others wait"] += int(count(v.Busy == 0 && v.Waiting > 1))
		seen["members"] += int(count(v.Members > 0))
	}
	schedules, _ := m.Schedules("", "", "", 100)
	for _, v := range schedules {
		lines := map[bool]bool{}
		for _, w := range m.WaitingTicks(v.Record.GetSchedule().GetName(), 1<<20) {
			lines[w.GetCause() == byTick] = true
		}
		seen["both lines wait"] += int(count(len(lines) == 2))
		ticks, _, _ := m.Ticks(v.Record.GetSchedule().GetName(), 0, 100)
		for _, r := range ticks {
			seen["a record goes on"] += int(count(r.GetReason() == logv1.TickReason_TICK_REASON_MIN_INTERVAL && r.GetCount() > 1))
		}
	}
}

// TestEmptyCommands: commands without what belongs in them, or with empty parts, do not stop the machine: one in the log would stop every node.
func TestEmptyCommands(t *testing.T) {
	fields := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	for i := range fields.Len() {
		for depth := range 4 {
			c := &logv1.Command{}
			fillEmpty(c.ProtoReflect().Mutable(fields.Get(i)).Message(), depth)
			for _, m := range []*fsm.Machine{fsm.New(), runHistory(3, 30)} {
				_, fault := tryApply(m, m.AppliedIndex()+1, &logv1.Batch{Rules: fsm.Rules, Commands: []*logv1.Command{c}})
				if fault != nil {
					t.Errorf("%v: panic: %v", c, fault)
				} else if err := m.CheckInvariants(); err != nil {
					t.Errorf("%v: %v", c, err)
				}
			}
		}
	}
}

// fillEmpty sets messages of a message, and one in each of its lists, to such a depth; all other fields stay empty.
func fillEmpty(m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		switch f := fields.Get(i); {
		case depth == 0 || f.Kind() != protoreflect.MessageKind || f.ContainingOneof() != nil:
		case f.IsList():
			fillEmpty(m.Mutable(f).List().AppendMutable().Message(), depth-1)
		default:
			fillEmpty(m.Mutable(f).Message(), depth-1)
		}
	}
}

// TestRefusedChangesNothing: a command about schedules that is refused, or has nothing to change, leaves the state of random histories as it was.
func TestRefusedChangesNothing(t *testing.T) {
	refused := 0
	eachSeed(t, func(seed uint64) error {
		h, m := newHistory(seed), fsm.New()
		for range *batches {
			b := h.batch()
			for _, c := range b.Commands {
				if !isOfSchedules(c) || !h.one(10) {
					continue
				}
				after := [2]*fsm.Machine{}
				var res *logv1.Result
				for i, what := range []*logv1.Command{{Op: c.Op}, {Op: &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}}} {
					var err error
					if after[i], err = restored(m); err != nil {
						return err
					}
					out := after[i].Apply(h.index, &logv1.Batch{Rules: b.Rules, NowMs: b.NowMs, Commands: []*logv1.Command{what}})
					if i == 0 {
						res = out.Results[0]
					}
				}
				if !changesNothing(res) {
					continue
				}
				refused++
				if digest(t, after[0]) != digest(t, after[1]) {
					return errors.Join(fmt.Errorf("index %d: %v: %v, and the state is another", h.index, c, res), after[0].CheckInvariants())
				}
			}
			h.observe(b, m.Apply(h.index, b))
		}
		return nil
	})
	if t.Logf("%d commands were refused or changed nothing", refused); refused < *histories {
		t.Error("too few")
	}
}

func changesNothing(res *logv1.Result) bool {
	for _, s := range res.GetFire().GetStatuses() {
		if s == logv1.FireStatus_FIRE_STATUS_OK {
			return false
		}
	}
	return res.GetRefusal() != nil || res.GetFire() != nil || res.GetSchedule().GetChange() == logv1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED
}
