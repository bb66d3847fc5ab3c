package fsm_test

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// loaded is a machine under a benchmark: its worker's session is 1, with one lane for everything.
type loaded struct {
	m     *fsm.Machine
	index uint64
	next  int // number of the next job's user
	users int
	// limits are the nested options of each new job.
	limits *logv1.Limits
}

func (l *loaded) apply(commands ...*logv1.Command) fsm.Outcome {
	l.index++
	return l.m.Apply(l.index, &logv1.Batch{Rules: fsm.Rules, NowMs: 1_700_000_000_000, MonotonicMs: 1, Leadership: 1, Commands: commands})
}

func (l *loaded) newJob() *logv1.NewJob {
	l.next++
	return &logv1.NewJob{Kind: "bench", User: fmt.Sprintf("user%d", l.next%l.users), Payload: []byte("payload of the job: 32 bytes...."), Limits: l.limits}
}

func (l *loaded) enqueueCommand(n int) *logv1.Command {
	e := &logv1.Enqueue{}
	for range n {
		e.Jobs = append(e.Jobs, l.newJob())
	}
	return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}}
}

func claimCommand() *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: 1}}}
}

func finishCommand(fence uint64, next bool) *logv1.Command {
	f := &logv1.Finish{Session: 1, Fence: fence, Outcome: &logv1.Finish_Success{Success: &logv1.Success{Result: []byte("done")}}}
	if next {
		f.Next = &logv1.NextClaim{}
	}
	return &logv1.Command{Op: &logv1.Command_Finish{Finish: f}}
}

// newLoaded makes a machine with waiting jobs of users, and finished jobs of history, by applying large batches.
func newLoaded(tb testing.TB, waiting, users, history int) *loaded {
	tb.Helper()
	l := &loaded{m: fsm.New(), users: users}
	huge := int64(1 << 40)
	l.apply(settingsCommand(&logv1.Settings{MaxJobs: &huge, MaxStateBytes: &huge, RetentionJobs: &huge, MaxUsers: &huge}),
		&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1,
			Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1 << 20}}}}})
	for made := 0; made < history; made += 1000 {
		commands := []*logv1.Command{l.enqueueCommand(1000)}
		for range 1000 {
			commands = append(commands, claimCommand())
		}
		out := l.apply(commands...)
		commands = commands[:0]
		for _, res := range out.Results[1:] {
			if res.GetClaim().GetFence() == 0 {
				tb.Fatalf("no job for the history: %v", res)
			}
			commands = append(commands, finishCommand(res.GetClaim().GetFence(), false))
		}
		l.apply(commands...)
	}
	for made := 0; made < waiting; made += 1000 {
		l.apply(l.enqueueCommand(min(1000, waiting-made)))
	}
	return l
}

// cycle is the whole life of one job in a loaded machine: enqueue, claim, finish, each in a batch of its own.
func (l *loaded) cycle(tb testing.TB) {
	l.apply(l.enqueueCommand(1))
	fence := l.apply(claimCommand()).Results[0].GetClaim().GetFence()
	if fence == 0 {
		tb.Fatal("nothing to claim")
	}
	l.apply(finishCommand(fence, false))
}

// BenchmarkCycle is a job's whole life, three batches, among so many waiting jobs, users and finished jobs.
func BenchmarkCycle(b *testing.B) {
	for _, c := range []struct{ waiting, users, history int }{
		{1_000, 1, 0}, {1_000, 1_000, 0}, {100_000, 1, 0}, {100_000, 1_000, 0}, {100_000, 100_000, 0},
		{1_000_000, 1, 0}, {1_000_000, 1_000, 0}, {1_000_000, 100_000, 0}, {1_000, 1_000, 1_000_000},
	} {
		b.Run(fmt.Sprintf("waiting=%d/users=%d/history=%d", c.waiting, c.users, c.history), func(b *testing.B) {
			l := newLoaded(b, c.waiting, c.users, c.history)
			b.ReportAllocs()
			for b.Loop() {
				l.cycle(b)
			}
		})
	}
}

// BenchmarkNestedOptions is the same cycle for a job without nested options and for one with three.
func BenchmarkNestedOptions(b *testing.B) {
	three := &logv1.Limits{MaxAttempts: new(int32(2)), LeaseMs: new(int64(30_000)), MaxRunMs: new(int64(600_000))}
	for name, limits := range map[string]*logv1.Limits{"none": nil, "three": three} {
		b.Run(name, func(b *testing.B) {
			l := newLoaded(b, 1_000, 1_000, 0)
			l.limits = limits
			b.ReportAllocs()
			for b.Loop() {
				l.cycle(b)
			}
		})
	}
}

// BenchmarkHistoryRatio is the cost of a cycle with 1,000,000 finished jobs, divided by that with none. The two machines take turns in
// short spells, and the smallest spell of each counts, so that a busy computer does not decide. Wanted: at most 1.2.
func BenchmarkHistoryRatio(b *testing.B) {
	empty, full := newLoaded(b, 1_000, 100, 0), newLoaded(b, 1_000, 100, 1_000_000)
	spell := func(l *loaded) time.Duration {
		start := time.Now()
		for range 200 {
			l.cycle(b)
		}
		return time.Since(start)
	}
	least := [2]time.Duration{1 << 62, 1 << 62}
	for b.Loop() {
		least[0], least[1] = min(least[0], spell(empty)), min(least[1], spell(full))
	}
	b.ReportMetric(float64(least[1])/float64(least[0]), "ratio")
}

// BenchmarkOutput is the cost of an append of 20 bytes, of 256 in a batch, to one of so many streams.
func BenchmarkOutput(b *testing.B) {
	for _, streams := range []int{1, 10_000} {
		b.Run(fmt.Sprintf("streams=%d", streams), func(b *testing.B) {
			l := newLoaded(b, streams, 100, 0)
			parts := make([]*logv1.OutputPart, streams)
			for i := range parts {
				fence := l.apply(claimCommand()).Results[0].GetClaim().GetFence()
				parts[i] = &logv1.OutputPart{Fence: fence, Data: []byte("twenty bytes of text")}
			}
			at, appends := 0, 0
			o := &logv1.Output{Session: 1}
			command := &logv1.Command{Op: &logv1.Command_Output{Output: o}}
			b.ReportAllocs()
			for b.Loop() {
				o.Parts = o.Parts[:0]
				for range 256 {
					p := parts[at%streams]
					o.Parts = append(o.Parts, &logv1.OutputPart{Fence: p.Fence, Offset: uint64(at/streams) * 20, Data: p.Data})
					at++
				}
				l.apply(command)
				appends += 256
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(appends), "ns/append")
		})
	}
}

// BenchmarkPacked is one job's share of batches that carry 256 finishes with their next claims and as many enqueues.
func BenchmarkPacked(b *testing.B) {
	l := newLoaded(b, 10_000, 100, 0)
	var commands []*logv1.Command
	for range 256 {
		commands = append(commands, claimCommand())
	}
	out := l.apply(commands...)
	var fences []uint64
	for _, res := range out.Results {
		fences = append(fences, res.GetClaim().GetFence())
	}
	jobs := 0
	b.ReportAllocs()
	for b.Loop() {
		commands = commands[:0]
		for range 256 {
			commands = append(commands, l.enqueueCommand(1))
		}
		for _, fence := range fences {
			commands = append(commands, finishCommand(fence, true))
		}
		out := l.apply(commands...)
		for i, res := range out.Results[256:] {
			fences[i] = res.GetFinish().GetNext().GetFence()
		}
		jobs += 256
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(jobs), "ns/job")
}

// BenchmarkSnapshot: at 1,000,000 jobs the pause of taking a snapshot (aim: at most 10 ms), the pause of the batches after it (they
// copy what they touch), its size, the time to write it and to restore it.
func BenchmarkSnapshot(b *testing.B) {
	l := newLoaded(b, 1_000_000, 1_000, 0)
	var whole bytes.Buffer
	var pause, after, write, restore time.Duration
	rounds := 0
	for b.Loop() {
		start := time.Now()
		snapshot := l.m.Snapshot()
		pause = max(pause, time.Since(start))
		for range 100 {
			start = time.Now()
			l.cycle(b)
			after = max(after, time.Since(start))
		}
		whole.Reset()
		start = time.Now()
		if _, err := snapshot.WriteTo(&whole); err != nil {
			b.Fatal(err)
		}
		write += time.Since(start)
		start = time.Now()
		if _, err := fsm.Restore(bytes.NewReader(whole.Bytes())); err != nil {
			b.Fatal(err)
		}
		restore += time.Since(start)
		rounds++
	}
	b.ReportMetric(float64(pause.Microseconds())/1000, "pause-ms")
	b.ReportMetric(float64(after.Microseconds())/1000, "worst-cycle-after-ms")
	b.ReportMetric(float64(whole.Len())/1e6, "MB")
	b.ReportMetric(write.Seconds()/float64(rounds), "write-s")
	b.ReportMetric(restore.Seconds()/float64(rounds), "restore-s")
}

// now is the time of the benchmarks that compare spells.
var now = func() time.Duration { return time.Since(begun) }

var begun = time.Now()

// spent is what some commands cost together.
type spent struct {
	commands, allocs, bytes uint64
	took                    time.Duration
}

// spender applies commands of one worker, numbered as a client numbers its calls, in batches of one size.
type spender struct {
	*loaded
	size    int
	numbers [benchWorkers + 1]uint64 // of the calls of each session
	costs   map[string]*spent
}

// benchWorkers have five slots each. Their sessions follow that of the loaded machine.
const benchWorkers = 20

// newSpender makes a machine in which so many jobs of so many users wait, and whose history is as long as it gets: each job that ends pushes one out.
func newSpender(tb testing.TB, waiting, users, size int) *spender {
	s := &spender{loaded: newLoaded(tb, waiting, users, 0), size: size, costs: map[string]*spent{}}
	kept := int64(10_000)
	s.apply(settingsCommand(&logv1.Settings{RetentionJobs: &kept}))
	for i := range benchWorkers {
		s.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: fmt.Sprintf("worker%d", i), Nonce: 1,
			Lanes: []*logv1.Lane{{Chain: []string{"default", "*"}, Slots: 5}}}}})
	}
	for range 55 {
		s.spell(tb)
	}
	clear(s.costs)
	return s
}

// repeat makes a command a numbered call of a session; the 64 calls before it are still open.
func (s *spender) repeat(session uint64, c *logv1.Command) *logv1.Command {
	number := &s.numbers[session-1]
	*number++
	c.Repeat = &logv1.Repeat{Session: session, Number: *number, Lowest: *number - min(*number, 64)}
	return c
}

func (s *spender) batch(commands ...*logv1.Command) *logv1.Batch {
	return &logv1.Batch{Rules: fsm.Rules, NowMs: 1_700_000_000_000, MonotonicMs: 1, Leadership: 1, Commands: commands}
}

func claimBy(session uint64) *logv1.Command {
	c := claimCommand()
	c.GetClaim().Session = session
	return c
}

func finishBy(session, fence uint64, next bool) *logv1.Command {
	c := finishCommand(fence, next)
	c.GetFinish().Session = session
	return c
}

// heartbeatCommand renews the claims of a worker, of those of all workers.
func (s *spender) heartbeatCommand(worker int, fences []uint64) *logv1.Command {
	h := &logv1.Heartbeat{Session: uint64(2 + worker)}
	for at := worker; at < len(fences); at += benchWorkers {
		h.Fences = append(h.Fences, fences[at])
	}
	return &logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: h}}
}

// run applies the commands in batches, and returns their results. Only Apply counts.
func (s *spender) run(name string, commands []*logv1.Command) (out []*logv1.Result) {
	var before, after runtime.MemStats
	outcomes := make([]fsm.Outcome, 0, len(commands))
	batches := make([]*logv1.Batch, 0, len(commands))
	for at := 0; at < len(commands); at += s.size {
		batches = append(batches, s.batch(commands[at:min(at+s.size, len(commands))]...))
	}
	runtime.ReadMemStats(&before)
	start := now()
	for _, b := range batches {
		s.index++
		outcomes = append(outcomes, s.m.Apply(s.index, b))
	}
	took := now() - start
	runtime.ReadMemStats(&after)
	cost := s.costs[name]
	if cost == nil {
		cost = &spent{}
		s.costs[name] = cost
	}
	cost.commands += uint64(len(commands))
	cost.took += took
	cost.allocs += after.Mallocs - before.Mallocs
	cost.bytes += after.TotalAlloc - before.TotalAlloc
	for _, o := range outcomes {
		out = append(out, o.Results...)
	}
	return out
}

func (s *spender) commands(n int, one func(i int) *logv1.Command) []*logv1.Command {
	out := make([]*logv1.Command, n)
	for i := range out {
		out[i] = one(i)
	}
	return out
}

// spell enqueues jobs, claims until the slots are full, finishes each and claims the next with it, renews the leases, and finishes all.
func (s *spender) spell(tb testing.TB) {
	const n = 5 * benchWorkers
	worker := func(i int) uint64 { return uint64(2 + i%benchWorkers) }
	s.run("enqueue", s.commands(2*n, func(int) *logv1.Command {
		c := s.enqueueCommand(1)
		c.GetEnqueue().Jobs[0].Payload = payload
		return s.repeat(1, c)
	}))
	fences := make([]uint64, n)
	claimed := s.run("claim", s.commands(n, func(i int) *logv1.Command { return s.repeat(worker(i), claimBy(worker(i))) }))
	for i, res := range claimed {
		if fences[i] = res.GetClaim().GetFence(); fences[i] == 0 {
			tb.Fatalf("no job: %v", res)
		}
	}
	finish := func(next bool) func(int) *logv1.Command {
		return func(i int) *logv1.Command { return s.repeat(worker(i), finishBy(worker(i), fences[i], next)) }
	}
	for i, res := range s.run("next", s.commands(n, finish(true))) {
		if fences[i] = res.GetFinish().GetNext().GetFence(); fences[i] == 0 {
			tb.Fatalf("no next job: %v", res)
		}
	}
	s.run("beat", s.commands(benchWorkers, func(i int) *logv1.Command { return s.heartbeatCommand(i, fences) }))
	for _, res := range s.run("finish", s.commands(n, finish(false))) {
		if res.GetFinish().GetState() != logv1.State_STATE_SUCCEEDED {
			tb.Fatalf("not finished: %v", res)
		}
	}
}

var payload = make([]byte, 256)

// BenchmarkApply is what each kind of command costs, alone in its batch and 50 in one: numbered calls with 256 bytes of payload, among so many
// waiting jobs and users, with a history that is full, so that each job that ends pushes one out. A heartbeat renews 5 claims. Per command: -ns,
// -allocs, -B.
func BenchmarkApply(b *testing.B) {
	for _, c := range []struct{ waiting, users int }{{1_000, 1}, {1_000, 1_000}, {200_000, 1}, {200_000, 1_000}} {
		for _, size := range []int{1, 50} {
			b.Run(fmt.Sprintf("waiting=%d/users=%d/batch=%d", c.waiting, c.users, size), func(b *testing.B) {
				s := newSpender(b, c.waiting, c.users, size)
				for b.Loop() {
					s.spell(b)
				}
				for name, cost := range s.costs {
					n := float64(cost.commands)
					b.ReportMetric(float64(cost.took.Nanoseconds())/n, name+"-ns")
					b.ReportMetric(float64(cost.allocs)/n, name+"-allocs")
					b.ReportMetric(float64(cost.bytes)/n, name+"-B")
				}
			})
		}
	}
}

// BenchmarkClaimRatio is the cost of a claim and its finish among 10,000, 200,000 and 1,000,000 waiting jobs of 1,000 users, each after an enqueue
// that keeps the backlog, divided by that among 10,000. The machines take turns in short spells, and the median of each counts. Wanted: at most 1.1.
func BenchmarkClaimRatio(b *testing.B) {
	for _, users := range []int{1, 1_000} {
		b.Run(fmt.Sprintf("users=%d", users), func(b *testing.B) {
			sizes := []int{10_000, 200_000, 1_000_000}
			var machines []*spender
			for _, waiting := range sizes {
				machines = append(machines, newSpender(b, waiting, users, 1))
			}
			spells := make([][]float64, len(sizes))
			for b.Loop() {
				for i, s := range machines {
					clear(s.costs)
					for range 4 {
						s.spell(b)
					}
					took := s.costs["claim"].took + s.costs["next"].took + s.costs["finish"].took
					spells[i] = append(spells[i], float64(took.Nanoseconds())/float64(2*s.costs["claim"].commands))
				}
			}
			for i := range sizes {
				slices.Sort(spells[i])
				median := spells[i][len(spells[i])/2]
				b.ReportMetric(median, fmt.Sprintf("ns-%d", sizes[i]))
				b.ReportMetric(median/spells[0][len(spells[0])/2], fmt.Sprintf("ratio-%d", sizes[i]))
			}
		})
	}
}

// firing is a machine with so many schedules, all of them due each second.
type firing struct {
	m         *fsm.Machine
	index     uint64
	now       int64
	schedules int
}

func newFiring(b *testing.B, schedules int) *firing {
	f := &firing{m: fsm.New(), now: 1_700_000_000_000, schedules: schedules}
	huge := int64(1 << 40)
	f.apply(settingsCommand(&logv1.Settings{MaxJobs: &huge, MaxStateBytes: &huge, RetentionJobs: new(int64)}))
	for i := range schedules {
		out := f.apply(&logv1.Command{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{NextMs: f.now, Schedule: &logv1.Schedule{
			Name: fmt.Sprintf("schedule-%d", i), Spec: "@every 1s", MaxInstances: 1000, Template: &logv1.NewJob{Kind: "bench", User: fmt.Sprintf("user%d", i%100)}}}}})
		if out.Results[0].GetRefusal() != nil {
			b.Fatal(out.Results[0].GetRefusal())
		}
	}
	return f
}

func (f *firing) apply(commands ...*logv1.Command) fsm.Outcome {
	f.index++
	return f.m.Apply(f.index, &logv1.Batch{Rules: fsm.Rules, NowMs: f.now, MonotonicMs: 1, Leadership: 1, Commands: commands})
}

// due is the fire of all schedules for the second that is now, 256 in a command.
func (f *firing) due() (commands []*logv1.Command) {
	for i := range f.schedules {
		if i%256 == 0 {
			commands = append(commands, &logv1.Command{Op: &logv1.Command_Fire{Fire: &logv1.Fire{}}})
		}
		fire := commands[len(commands)-1].GetFire()
		fire.Dues = append(fire.Dues, &logv1.Due{Schedule: uint64(i + 1), Revision: 1, FirstMs: f.now, LastMs: f.now, Count: 1, NextMs: f.now + 1000, PeriodMs: 1000})
	}
	return commands
}

// BenchmarkFire is the cost of a fire time, 256 in a batch, among so many schedules: its job, its record with the oldest that goes, the new fire time. Cancelling the
// jobs is not measured.
func BenchmarkFire(b *testing.B) {
	for _, schedules := range []int{256, 10_000, 100_000} {
		b.Run(fmt.Sprintf("schedules=%d", schedules), func(b *testing.B) {
			f := newFiring(b, schedules)
			fires, job := 0, uint64(0)
			var commands []*logv1.Command
			b.ReportAllocs()
			for b.Loop() {
				if len(commands) == 0 {
					b.StopTimer()
					for last := uint64(f.m.Totals().Enqueued); job < last; {
						c := &logv1.CancelMany{}
						for ; job < last && len(c.Jobs) < 1000; job++ {
							c.Jobs = append(c.Jobs, job+1)
						}
						f.apply(&logv1.Command{Op: &logv1.Command_CancelMany{CancelMany: c}})
					}
					f.now += 1000
					if fires == 0 {
						f.now -= 1000
					}
					commands = f.due()
					b.StartTimer()
				}
				out := f.apply(commands[0])
				for _, s := range out.Results[0].GetFire().GetStatuses() {
					if s != logv1.FireStatus_FIRE_STATUS_OK {
						b.Fatal(s)
					}
				}
				fires += len(commands[0].GetFire().GetDues())
				commands = commands[1:]
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(fires), "ns/fire")
		})
	}
}

// throughLog gives the batch as a node gets it: every message, string and payload is memory of its own.
func throughLog(tb testing.TB, batch *logv1.Batch) *logv1.Batch {
	tb.Helper()
	entry, err := proto.Marshal(batch)
	if err != nil {
		tb.Fatal(err)
	}
	out := &logv1.Batch{}
	if err := proto.Unmarshal(entry, out); err != nil {
		tb.Fatal(err)
	}
	return out
}

// newWaiting is a machine in which so many jobs with payloads of 256 bytes wait, enqueued through encoded batches.
func newWaiting(tb testing.TB, jobs, users int) *fsm.Machine {
	tb.Helper()
	m := fsm.New()
	payload := bytes.Repeat([]byte("0123456789abcdef"), 16)
	for made, index := 0, uint64(0); made < jobs; index++ {
		e := &logv1.Enqueue{}
		for ; len(e.Jobs) < 1000 && made < jobs; made++ {
			e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "scale.work", Queue: "default", User: fmt.Sprintf("user-%06d", made%users), Payload: payload})
		}
		m.Apply(index+1, throughLog(tb, &logv1.Batch{Rules: fsm.Rules, NowMs: 1_700_000_000_000, MonotonicMs: 1, Leadership: 1,
			Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: e}}}}))
	}
	return m
}

// heapInUse is what lives on the heap, in bytes.
func heapInUse() uint64 {
	runtime.GC()
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}

// BenchmarkWaitingJobs: what so many waiting jobs of so many users cost in heap, in a snapshot, and to write and read back.
func BenchmarkWaitingJobs(b *testing.B) {
	for _, c := range []struct{ jobs, users int }{{200_000, 20_000}, {1_000_000, 100_000}} {
		b.Run(fmt.Sprintf("jobs=%d/users=%d", c.jobs, c.users), func(b *testing.B) {
			before := heapInUse()
			m := newWaiting(b, c.jobs, c.users)
			heap := heapInUse() - before
			var file bytes.Buffer
			var write, read time.Duration
			for b.Loop() {
				file.Reset()
				start := time.Now()
				if _, err := m.Snapshot().WriteTo(&file); err != nil {
					b.Fatal(err)
				}
				write += time.Since(start)
				start = time.Now()
				if _, err := fsm.Restore(bytes.NewReader(file.Bytes())); err != nil {
					b.Fatal(err)
				}
				read += time.Since(start)
			}
			b.ReportMetric(float64(file.Len())/float64(c.jobs), "file-B/job")
			b.ReportMetric(write.Seconds()/float64(b.N), "write-s")
			b.ReportMetric(read.Seconds()/float64(b.N), "restore-s")
			b.ReportMetric(float64(heap)/float64(c.jobs), "heap-B/job")
		})
	}
}
