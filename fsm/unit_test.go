package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"unsafe"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	"github.com/fairlane-scheduler/fairlane/fsm/internal/wire"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestBackoff: first x factor^n, at most the most, and no overflow at the hard bounds.
func TestBackoff(t *testing.T) {
	m := newMachine(nil)
	for _, c := range []struct {
		first, most int64
		factor      int32
		charged     int32
		want        int64
	}{
		{1000, 600_000, 200, 1, 1000}, {1000, 600_000, 200, 2, 2000}, {1000, 600_000, 200, 4, 8000}, {1000, 600_000, 200, 100, 600_000},
		{0, 600_000, 200, 9, 0}, {5000, 100, 200, 1, 100}, {mostMillis, mostMillis, 1_000_000, 1 << 30, mostMillis},
		{mostMillis - 1, mostMillis, 1_000_000, 2, mostMillis}, {10, mostMillis, 100, 1 << 30, 10}, {3, 10, 150, 3, 6},
	} {
		j := &logv1.Job{Charged: c.charged, Limits: &logv1.Limits{BackoffFirstMs: &c.first, BackoffMostMs: &c.most, BackoffFactorPercent: &c.factor}}
		if got := m.backoff(j); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// TestCopyJob: the shallow copy by hand has every field of the message.
func TestCopyJob(t *testing.T) {
	j := &logv1.Job{Id: 1, Kind: "k", Queue: "q", User: "u", Priority: 2, State: running, Payload: []byte("p"), PayloadIsJson: true, MemoryBytes: 3,
		Attempt: 4, Charged: 5, MaxAttempts: 6, EnqueuedMs: 7, DueMs: 8, StartedMs: 9, FinishedMs: 10, Fence: 11, Worker: "w", Lane: 12,
		Result: []byte("r"), Error: "e", Labels: []*logv1.Label{{Key: "a"}}, RetryOf: 13, RetriedAs: 14, Place: 15, Limits: &logv1.Limits{}, PlacedMs: 16,
		Progress: &logv1.Progress{Ppm: 1}, Coordinator: "c", FirstDueMs: 17, Schedule: "s", ScheduleId: 18, FireMs: 19,
		FireCause: logv1.FireCause_FIRE_CAUSE_TICK, By: "b", CancelledBy: "c", Rounding: exact, StartByMs: 20, Trace: &logv1.TraceContext{},
		AffinityIgnored: true, Prerequisites: &logv1.Prerequisites{}, Lineage: &logv1.Lineage{}, Resume: &logv1.Resume{},
		ValuesDropped: true, Arrival: 21}
	fields := j.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if !j.ProtoReflect().Has(fields.Get(i)) {
			t.Fatalf("the test does not set %s", fields.Get(i).Name())
		}
	}
	c := &logv1.Job{}
	if jobstore.CopyJob(c, j); !proto.Equal(c, j) {
		t.Fatalf("got %v, want %v", c, j)
	}
}

// TestCopyKey: so has that of an API key.
func TestCopyKey(t *testing.T) {
	k := &logv1.ApiKey{Name: "n", Roles: []logv1.Role{1}, Users: []string{"u"}, AllUsers: true, Queues: []string{"q"}, Kinds: []string{"k"}, MaxSlots: 1,
		CallsPerSecond: 2, ExpiresMs: 3, Description: "d", Group: "g", Secrets: []*logv1.Secret{{}}, CreatedMs: 4, CreatedBy: "c", LastUsedMs: 5, Revision: 6,
		Prefix: "p", Quota: &logv1.KeyQuota{}, NewUsers: 7, NewUsersSinceMs: 8, AllowPause: true, AllowChildren: true}
	fields := k.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if !k.ProtoReflect().Has(fields.Get(i)) {
			t.Fatalf("the test does not set %s", fields.Get(i).Name())
		}
	}
	if c := copyKey(k); !proto.Equal(c, k) {
		t.Fatalf("got %v, want %v", c, k)
	}
}

// TestIllegalMove: a move outside the table is a panic.
func TestIllegalMove(t *testing.T) {
	for from := none; from <= cancelled; from++ {
		for to := scheduled; to <= cancelled; to++ {
			legal := from == to
			for _, s := range moves[from] {
				legal = legal || s == to
			}
			panicked := func() (p bool) {
				defer func() { p = recover() != nil }()
				checkMove(&logv1.Job{}, from, to)
				return false
			}()
			if panicked == legal || isFinal(from) && from != to && legal {
				t.Errorf("%v to %v: legal %v, panicked %v", from, to, legal, panicked)
			}
		}
	}
}

// TestForgetUser: a user who was idle for 30 days is forgotten with its turns, not a millisecond earlier, also by a restored machine.
func TestForgetUser(t *testing.T) {
	m, index := newMachine(nil), uint64(0)
	apply := func(wall int64, c ...*logv1.Command) Outcome {
		index++
		return m.Apply(index, &logv1.Batch{Rules: Rules, NowMs: wall, Commands: c})
	}
	fence := apply(1000,
		&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1}}}}},
		&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", User: "A"}}}}},
		&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: 1}}}).Results[2].GetClaim().GetFence()
	apply(2000, &logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: fence,
		Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}}})
	for _, c := range []struct {
		wall  int64
		users int
	}{{2000 + idleLife - 1, 1}, {2000 + idleLife, 0}} {
		var buf bytes.Buffer
		if _, err := m.Snapshot().WriteTo(&buf); err != nil {
			t.Fatal(err)
		}
		var err error
		if m, err = restoreMachine(&buf, nil); err != nil {
			t.Fatal(err)
		}
		apply(c.wall)
		if m.users.Len() != c.users || m.turns.Len() != c.users {
			t.Fatalf("at %d: %d users, %d turns", c.wall, m.users.Len(), m.turns.Len())
		}
	}
}

// Two records that go on from the same one do not write into each other: neither steps nor output share what is behind their end.
func TestRecordsDoNotShare(t *testing.T) {
	one := func(n uint64) []byte { return wire.AppendNumber(nil, stepIndex, n) }
	var old []byte
	for n := range uint64(30) { // at every length: some leave room behind their end
		first := appendStep(nil, old, one(100+n))
		want := bytes.Clone(first)
		if appendStep(nil, old, one(200+n)); !bytes.Equal(first, want) {
			t.Errorf("steps after %d: %x, was %x", n, first, want)
		}
		old = appendStep(nil, old, one(1+n))
	}
	data := joined([]byte("abcdefghi"), []byte("j"))
	longer := joined(data, []byte("k"))
	if joined(data, []byte("l")); string(longer) != "abcdefghijk" {
		t.Errorf("output: %q", longer)
	}
}

// What is appended by hand is what the message says, at every length, and in the form that protobuf itself would read.
func TestStepsByHand(t *testing.T) {
	m := newMachine(nil)
	m.batch.rules, m.wall = 2, 77
	rec := &jobRec{Job: &logv1.Job{Fence: 1<<40 + 5, Worker: "w", Lane: 3, Attempt: 2}}
	for n := 1; n <= 200; n++ {
		m.index = uint64(n)
		m.note(rec, logv1.StepKind_STEP_KIND_SNOOZED, 99)
		got := &logv1.Steps{}
		if err := proto.Unmarshal(rec.Steps, got); err != nil {
			t.Fatal(err)
		}
		last := got.GetSteps()[len(got.GetSteps())-1]
		want := &logv1.Step{Kind: logv1.StepKind_STEP_KIND_SNOOZED, Index: uint64(n), AtMs: 77, Worker: "w", Lane: 3, Fence: 1<<40 + 5, Attempt: 2, UntilMs: 99}
		if !proto.Equal(last, want) || len(got.GetSteps()) != min(n, mostSteps) || int(got.GetDropped()) != max(0, n-mostSteps) {
			t.Fatalf("after %d: %d steps, %d dropped, the last %v", n, len(got.GetSteps()), got.GetDropped(), last)
		}
		if err := checkSteps(rec); err != nil {
			t.Fatal(err)
		}
	}
}

// applied gives a function that applies one batch of commands after the other.
func applied(m *machine) func(...*logv1.Command) Outcome {
	return func(commands ...*logv1.Command) Outcome {
		return m.Apply(m.index+1, &logv1.Batch{Rules: Rules, NowMs: 1000, MonotonicMs: 1, Leadership: 1, Commands: commands})
	}
}

func enqueueFor(user string, repeat *logv1.Repeat) *logv1.Command {
	job := &logv1.NewJob{Kind: strings.Clone("kind"), Queue: strings.Clone("queue"), User: strings.Clone(user)}
	return &logv1.Command{Repeat: repeat, Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}
}

func storedAnswers(m *machine) (n int) {
	for range m.answers {
		n++
	}
	return n
}

// TestAnswerToHighestNumber: released versions keep this one answer after its session has ended, and
// the snapshots of all versions must be equal.
func TestAnswerToHighestNumber(t *testing.T) {
	m := newMachine(nil)
	apply := applied(m)
	apply(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{}}})
	const highest = ^uint64(0)
	for _, number := range []uint64{highest, highest - 1} {
		apply(enqueueFor("user", &logv1.Repeat{Session: 1, Number: number, Lowest: highest - 1}))
	}
	apply(&logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: 1}}})
	var file bytes.Buffer
	if _, err := m.Snapshot().WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	restored, err := restoreMachine(&file, nil)
	if err != nil {
		t.Fatal(err)
	}
	if !restored.Answered(1, highest) || restored.Answered(1, highest-1) || restored.bytes != m.bytes {
		t.Error("the snapshot should have only the answer to the highest number")
	}
}

// TestReopenChangesNothing: the machine that another one is made from has the same records after it, counts them as before, and goes on.
func TestReopenChangesNothing(t *testing.T) {
	m := newMachine(nil)
	apply := applied(m)
	apply(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{}}})
	session := m.lastSession
	for n := range uint64(4) {
		apply(enqueueFor("user", &logv1.Repeat{Session: session, Number: n}))
	}
	if storedAnswers(m) != 4 {
		t.Fatalf("%d answers are stored", storedAnswers(m))
	}
	texts := func() (list []*byte) {
		m.jobs.Scan(false, false, func(_ uint64, r *jobRec) bool {
			list = append(list, unsafe.StringData(r.Job.Kind), unsafe.StringData(r.Job.Queue), unsafe.StringData(r.Job.User))
			return true
		})
		return list
	}
	before := texts()
	n, err := reopen(m, Reopening{Epoch: m.epoch + 1})
	if err != nil {
		t.Fatal(err)
	}
	if storedAnswers(n) != 0 {
		t.Errorf("%d answers are left", storedAnswers(n))
	}
	for i, text := range texts() {
		if text != before[i] {
			t.Errorf("text %d of the jobs was written again: a reader of a snapshot would race with that", i)
		}
	}
	apply(enqueueFor("user", &logv1.Repeat{Session: session, Number: 4, Lowest: 4})) // it drops the answers below
	if err := m.CheckInvariants(); err != nil || storedAnswers(m) != 1 {
		t.Errorf("%d answers: %v", storedAnswers(m), err)
	}
}

// TestDroppedBeforeItsClaimPart: the answer of a finish is forgotten in its own batch, between the finish and the claim of the next job. It counts
// nothing after that.
func TestDroppedBeforeItsClaimPart(t *testing.T) {
	m := newMachine(nil)
	apply := applied(m)
	apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{"queue"}, Slots: 1}}}}})
	session := m.lastSession
	apply(enqueueFor("user", nil), enqueueFor("user", nil))
	got := apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}).Results[0].GetClaim()
	out := apply(enqueueFor("user", &logv1.Repeat{Session: session, Number: 2, Lowest: 2}),
		&logv1.Command{Repeat: &logv1.Repeat{Session: session, Number: 1, Lowest: 1}, Op: &logv1.Command_Finish{Finish: &logv1.Finish{
			Session: session, Fence: got.GetFence(), Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}, Next: &logv1.NextClaim{}}}})
	if next := out.Results[1].GetFinish().GetNext(); next.GetFence() == 0 || m.Answered(SessionID(session), 1) || !m.Answered(SessionID(session), 2) {
		t.Fatalf("%v; answered: %v, %v", out.Results[1], m.Answered(SessionID(session), 1), m.Answered(SessionID(session), 2))
	}
	if err := m.CheckInvariants(); err != nil {
		t.Error(err)
	}
}

// A page ends after the jobs that it may look at, and says where to go on.
func TestPageLooksAtSoMany(t *testing.T) {
	m := newMachine(nil)
	enqueue := &logv1.Enqueue{}
	for range 7 {
		enqueue.Jobs = append(enqueue.Jobs, &logv1.NewJob{Kind: "k", User: "ana"})
	}
	m.Apply(1, &logv1.Batch{Rules: Rules, Commands: []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: enqueue}}}})
	for _, c := range []struct {
		before, next JobID
		most         int
	}{{0, 5, 3}, {5, 2, 3}, {2, 0, 3}, {0, 2, 6}, {0, 0, 7}} {
		if list, next := m.Insight().Jobs(JobFilter{Kind: "none", Limit: 1, Before: c.before, MaxLooked: c.most}); len(list) > 0 || next != c.next {
			t.Errorf("%+v: %d jobs, next %d", c, len(list), next)
		}
	}
}

// Pages of jobs go from the newest to the oldest, over waiting and final ones, without a gap or a repeat; the last one says so.
func TestPagesOfJobs(t *testing.T) {
	m := newMachine(nil)
	enqueue := &logv1.Enqueue{}
	for range 7 {
		enqueue.Jobs = append(enqueue.Jobs, &logv1.NewJob{Kind: "k", User: "ana"})
	}
	commands := []*logv1.Command{{Op: &logv1.Command_Enqueue{Enqueue: enqueue}}}
	for _, id := range []uint64{2, 3, 6} {
		commands = append(commands, &logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: id}}})
	}
	m.Apply(1, &logv1.Batch{Rules: Rules, Commands: commands})
	for _, c := range []struct {
		filter JobFilter
		want   []uint64
	}{
		{JobFilter{Limit: 3}, []uint64{7, 6, 5, 4, 3, 2, 1}},
		{JobFilter{Limit: 1}, []uint64{7, 6, 5, 4, 3, 2, 1}},
		{JobFilter{Limit: 7}, []uint64{7, 6, 5, 4, 3, 2, 1}},
		{JobFilter{Limit: 2, States: []logv1.State{cancelled}}, []uint64{6, 3, 2}},
		{JobFilter{Limit: 2, User: "ben"}, nil},
	} {
		var got []uint64
		for pages := 0; ; pages++ {
			list, next := m.Insight().Jobs(c.filter)
			for _, j := range list {
				got = append(got, j.Id)
			}
			if c.filter.Before = next; next == 0 {
				break
			}
			if len(list) > c.filter.Limit || pages > len(c.want) {
				t.Fatalf("%+v: page %d of %d jobs", c.filter, pages, len(list))
			}
		}
		if len(got) != len(c.want) {
			t.Fatalf("%+v: got %v, want %v", c.filter, got, c.want)
		}
		for i := range got {
			if got[i] != c.want[i] {
				t.Fatalf("%+v: got %v, want %v", c.filter, got, c.want)
			}
		}
	}
}

// drawnCommand has every field of the frequent kinds at some time, at every length that changes the length of a length.
func drawnCommand(rng *rand.Rand) *logv1.Command {
	maybe := func(n int64) int64 { return n * int64(rng.IntN(2)) }
	text := func() string {
		return strings.Repeat("ä", []int{0, 0, 1, 20, 61, 62, 63, 64, 65, 8190, 8191, 8192, 8193}[rng.IntN(13)])
	}
	switch rng.IntN(3) {
	case 0:
		return &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: uint64(maybe(rng.Int64())), Lane: uint32(maybe(300))}}}
	case 1:
		f := &logv1.Finish{Session: uint64(maybe(9)), Fence: uint64(maybe(1<<40 + 7))}
		switch rng.IntN(6) {
		case 0:
			f.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: text(), Discard: true}}
		case 1:
			f.Rest = &logv1.OutputRest{Offset: 3, Data: []byte(text())}
		case 2:
			f.Outcome = &logv1.Finish_Success{}
		default:
			f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: []byte(text())}}
		}
		if rng.IntN(2) == 0 {
			f.Next = &logv1.NextClaim{Lane: uint32(maybe(3))}
		}
		return &logv1.Command{Op: &logv1.Command_Finish{Finish: f}}
	}
	e := &logv1.Enqueue{AllOrNothing: rng.IntN(2) == 0}
	for range rng.IntN(4) {
		n := &logv1.NewJob{Kind: text(), Queue: text(), User: text(), Priority: int32(maybe(-5)), Payload: []byte(text()), PayloadIsJson: rng.IntN(2) == 0,
			MemoryBytes: uint64(maybe(1 << 40)), DelayMs: maybe(-1), RunAtMs: maybe(1 << 50), IdempotencyKey: text(), InsertFront: rng.IntN(2) == 0,
			Coordinator: text()}
		switch rng.IntN(8) {
		case 0:
			n.Labels = []*logv1.Label{{Key: "k", Value: text()}}
		case 1:
			n.Limits = &logv1.Limits{MaxAttempts: proto.Int32(3)}
		case 2:
			n.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 100, protowire.VarintType), 1))
		}
		e.Jobs = append(e.Jobs, n)
	}
	return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}}
}

// What is encoded by hand for a hash is what protobuf makes of the same message: the hashes lie in snapshots.
func TestEncodedByHand(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	byHand := map[string]int{}
	for range 5000 {
		c := drawnCommand(rng)
		c.Repeat = &logv1.Repeat{Session: 1, Number: 2, Lowest: 3}
		want, err := deterministic.Marshal(&logv1.Command{Op: c.GetOp()})
		if err != nil {
			t.Fatal(err)
		}
		if got, ok := appendCommand([]byte("before"), c); ok && !bytes.Equal(got[6:], want) {
			t.Fatalf("%T\n got %.200x\nwant %.200x", c.GetOp(), got[6:], want)
		} else if ok {
			byHand[fmt.Sprintf("%T", c.GetOp())]++
		} else if string(got) != "before" {
			t.Fatalf("%T: refused, but left %.200x", c.GetOp(), got)
		}
		if f := c.GetFinish(); f != nil {
			want, _ := deterministic.Marshal(&logv1.Finish{Outcome: f.GetOutcome()})
			if got, ok := appendOutcome(nil, f); ok && !bytes.Equal(got, want) {
				t.Fatalf("outcome\n got %.200x\nwant %.200x", got, want)
			}
		}
	}
	if len(byHand) != 3 {
		t.Fatalf("by hand: %v", byHand)
	}
}

// Each field of the messages that are encoded by hand is known here: a new one must be written too, or be left to protobuf.
func TestEncodedByHandKnowsAllFields(t *testing.T) {
	for _, c := range []struct {
		msg    proto.Message
		fields int
	}{{&logv1.Enqueue{}, 2}, {&logv1.NewJob{}, 15}, {&logv1.Claim{}, 2}, {&logv1.Finish{}, 9}, {&logv1.Success{}, 1}, {&logv1.NextClaim{}, 1}} {
		if n := c.msg.ProtoReflect().Descriptor().Fields().Len(); n != c.fields {
			t.Errorf("%T has %d fields, %d are known", c.msg, n, c.fields)
		}
	}
}

// TestStoredEnqueue: the stored answer of an enqueue of many jobs takes the room of one, and is given again as it was, also by a restored machine.
func TestStoredEnqueue(t *testing.T) {
	m, index := newMachine(nil), uint64(0)
	apply := func(c *logv1.Command) *logv1.Result {
		index++
		return m.Apply(index, &logv1.Batch{Rules: Rules, NowMs: 1000, Commands: []*logv1.Command{c}}).Results[0]
	}
	session := apply(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Name: "c", Nonce: 1}}}).GetSession().GetSession()
	var first [4]*logv1.Result
	enqueue := func(number int) *logv1.Result {
		jobs := []*logv1.NewJob{{Kind: "a"}, {Kind: "b"}, {Kind: "c"}}
		switch number {
		case 2:
			jobs[1].IdempotencyKey = "k" // of a new job: nothing is special
		case 3:
			jobs[2].IdempotencyKey = "k" // now it is known
		}
		return apply(&logv1.Command{Repeat: &logv1.Repeat{Session: session, Number: uint64(number), Lowest: 1},
			Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: jobs}}})
	}
	again := func(who string) {
		t.Helper()
		for number := 1; number < len(first); number++ {
			if got := enqueue(number); !proto.Equal(got, first[number]) {
				t.Errorf("%s, call %d: got %v, want %v", who, number, got, first[number])
			}
			stored := m.live[session].pulse.answerTo(uint64(number))
			if kept, want := len(stored.result.GetEnqueue().GetOutcomes()), map[int]int{1: 1, 2: 1, 3: 3}[number]; kept != want {
				t.Errorf("%s, call %d: %d outcomes are stored, want %d", who, number, kept, want)
			}
		}
		if err := m.CheckInvariants(); err != nil {
			t.Errorf("%s: %v", who, err)
		}
	}
	for number := 1; number < len(first); number++ {
		first[number] = enqueue(number)
	}
	again("the machine")
	var snapshot bytes.Buffer
	if _, err := m.Snapshot().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	var err error
	if m, err = restoreMachine(&snapshot, nil); err != nil {
		t.Fatal(err)
	}
	again("a restored one")
}
