package fsm_test

import (
	"fmt"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestStateDoesNotGrow runs sessions, numbered calls, keys, users and jobs through a machine for a long time: what is over leaves nothing
// behind, so the snapshot of the second half of that time is not larger than that of the first. Of decisions and ended sessions the last ones are
// kept, whatever their age, so they don't count.
func TestStateDoesNotGrow(t *testing.T) {
	m, index, wall := fsm.New(), uint64(0), int64(1_000_000)
	apply := func(commands ...*logv1.Command) []*logv1.Result {
		index++
		wall += 60_000
		return m.Apply(index, &logv1.Batch{Rules: fsm.Rules, NowMs: wall, MonotonicMs: wall, Leadership: 1, Commands: commands}).Results
	}
	opened := apply(&logv1.Command{Op: &logv1.Command_OpenSession{OpenSession: &logv1.OpenSession{Name: "c", Nonce: 1}}})
	client, number := opened[0].GetSession().GetSession(), uint64(0)
	round := func(i int) {
		name := fmt.Sprintf("worker%d", i)
		registered := apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: 1, Lanes: lanesOf("*:9")}}})
		session := registered[0].GetSession().GetSession()
		for n := uint64(1); n <= 20; n++ {
			number++
			repeat := &logv1.Repeat{Session: client, Number: number, Lowest: number}
			user := fmt.Sprintf("user%d.%d", i, n)
			apply(&logv1.Command{Repeat: repeat, Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{
				{Kind: "k", User: user, IdempotencyKey: "x", Payload: make([]byte, 100)}}}}})
			fence := apply(claimOf(session))[0].GetClaim().GetFence()
			f := finishCommand(fence, false)
			f.GetFinish().Session = session
			apply(f)
		}
		apply(&logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: session}}})
		wall += 9 * 3_600_000
	}
	const month = 30 * 24 / 10 // rounds of 10 h: users are forgotten after 30 days
	size := [2]int{}
	for half := range size {
		for i := range 2 * month {
			round(half*2*month + i)
		}
		for _, frame := range framesOf(snapshotBytes(t, m)) {
			if frame[0] != frameDecision && frame[0] != frameEnded {
				size[half] += len(frame)
			}
		}
	}
	if size[1] > size[0]*11/10 {
		t.Fatalf("the state grew from %d to %d bytes", size[0], size[1])
	}
}

func claimOf(session uint64) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}}
}

// TestApplyAllocations limits how often Apply allocates for a numbered command that is alone in its
// batch. The average is rounded down, which hides the occasional growth of a tree or a page.
func TestApplyAllocations(t *testing.T) {
	testenv.WithoutRace(t) // it allocates too
	s := newSpender(t, 1_000, 10, 1)
	var results []*logv1.Result
	measure := func(name string, budget float64, one func(i int) *logv1.Command) []*logv1.Result {
		const runs = 5*benchWorkers - 1 // and one before them
		batches := make([]*logv1.Batch, 0, runs+1)
		for i := range runs + 1 {
			batches = append(batches, s.batch(one(i)))
		}
		results = make([]*logv1.Result, 0, runs+1)
		got := testing.AllocsPerRun(runs, func() {
			s.index++
			results = append(results, s.m.Apply(s.index, batches[len(results)]).Results[0])
		})
		t.Logf("%s: %v", name, got)
		if got > budget || got < 1 {
			t.Errorf("%s allocates %v times, the budget is %v", name, got, budget)
		}
		return results
	}
	worker := func(i int) uint64 { return uint64(2 + i%benchWorkers) }
	measure("enqueue", 4, func(int) *logv1.Command { return s.repeat(1, s.enqueueCommand(1)) })
	var fences []uint64
	for _, res := range measure("claim", 5, func(i int) *logv1.Command { return s.repeat(worker(i), claimBy(worker(i))) }) {
		fences = append(fences, res.GetClaim().GetFence())
	}
	next := measure("finish with the next claim", 7, func(i int) *logv1.Command { return s.repeat(worker(i), finishBy(worker(i), fences[i], true)) })
	for i, res := range next {
		if fences[i] = res.GetFinish().GetNext().GetFence(); fences[i] == 0 {
			t.Fatalf("no job: %v", res)
		}
	}
	measure("heartbeat of 5 claims", 2, func(i int) *logv1.Command {
		return s.heartbeatCommand(i%benchWorkers, fences)
	})
	for _, res := range measure("finish", 5, func(i int) *logv1.Command { return s.repeat(worker(i), finishBy(worker(i), fences[i], false)) }) {
		if res.GetFinish().GetState() != logv1.State_STATE_SUCCEEDED {
			t.Fatalf("not finished: %v", res)
		}
	}
}

// TestPauseReadsNoUsers: what a pause costs does not depend on how many users wait in the queue.
func TestPauseReadsNoUsers(t *testing.T) {
	testenv.WithoutRace(t) // it allocates too
	cost := func(users int) float64 {
		m, index := fsm.New(), uint64(0)
		apply := func(c *logv1.Command) *logv1.Result {
			index++
			return m.Apply(index, &logv1.Batch{Rules: fsm.Rules, NowMs: 1000, MonotonicMs: 1, Leadership: 1, Commands: []*logv1.Command{c}}).Results[0]
		}
		for i := range users {
			job := &logv1.NewJob{Kind: "kind", Queue: "queue", User: fmt.Sprint("user", i)}
			if res := apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{job}}}}); res.GetEnqueue().GetOutcomes()[0].GetJob() == 0 {
				t.Fatal(res)
			}
		}
		paused := false
		return testing.AllocsPerRun(10, func() {
			paused = !paused
			if res := apply(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "queue", Paused: &paused}}}); res.Refusal != nil {
				t.Fatal(res.Refusal)
			}
		})
	}
	if few, many := cost(1), cost(1000); few != many {
		t.Errorf("a pause allocates %v times with one user, %v with 1000", few, many)
	}
}

// TestKindBounds: a worker names at most 1,000 kinds, and live workers have at most 256 different sets. One with another set gets every kind, until a
// set becomes free.
func TestKindBounds(t *testing.T) {
	m, index := fsm.New(), uint64(0)
	register := func(name string, kinds ...string) *logv1.Result {
		index++
		r := &logv1.Register{Name: name, Nonce: index, Lanes: lanesOf("*:1"), Kinds: kinds}
		return m.Apply(index, &logv1.Batch{Rules: fsm.Rules, NowMs: 1, MonotonicMs: 1, Commands: []*logv1.Command{
			{Op: &logv1.Command_Register{Register: r}}}}).Results[0]
	}
	byKind := func(name string, kinds ...string) bool { return register(name, kinds...).GetSession().GetByKind() }
	many := make([]string, 1001)
	for i := range many {
		many[i] = fmt.Sprint(i)
	}
	if refusal := register("many", many...).GetRefusal(); refusal.GetReason() != logv1.Reason_REASON_INVALID {
		t.Errorf("1,001 kinds: %v", refusal)
	}
	for i := range 256 {
		if !byKind(fmt.Sprint("w", i), "common", many[i]) {
			t.Fatalf("set %d is not kept", i)
		}
	}
	if byKind("late", "common", "new") {
		t.Error("set 257 is kept")
	}
	if !byKind("same", many[7], "common", "common") {
		t.Error("a worker with a set that is there gets every kind")
	}
	if byKind("any") {
		t.Error("a worker without kinds gets its jobs by kind")
	}
	if !byKind("w3", "common", "new") {
		t.Error("the set of a worker that was replaced is still counted")
	}
	if err := m.CheckInvariants(); err != nil {
		t.Error(err)
	}
}

// TestKeyBounds: 10,000 keys, of each 1,000 users, two secrets that last, and the newest 32 of browsers.
func TestKeyBounds(t *testing.T) {
	m, index := fsm.New(), uint64(0)
	put := func(p *logv1.PutKey) *logv1.Result {
		index++
		return m.Apply(index, &logv1.Batch{Rules: fsm.Rules, NowMs: 1, Commands: []*logv1.Command{{Op: &logv1.Command_PutKey{PutKey: p}}}}).Results[0]
	}
	key := func(name string) *logv1.ApiKey {
		return &logv1.ApiKey{Name: name, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}}
	}
	for i := range fsm.MaxAPIKeys {
		if refusal := put(&logv1.PutKey{Key: key(fmt.Sprint("k", i))}).GetRefusal(); refusal != nil {
			t.Fatalf("key %d: %v", i, refusal)
		}
	}
	if refusal := put(&logv1.PutKey{Key: key("more")}).GetRefusal(); refusal.GetReason() != logv1.Reason_REASON_STATE_FULL {
		t.Errorf("one more key: %v", refusal)
	}
	wide := key("k1")
	wide.Users = make([]string, fsm.MaxKeyValues+1)
	if refusal := put(&logv1.PutKey{Key: wide}).GetRefusal(); refusal.GetReason() != logv1.Reason_REASON_INVALID {
		t.Errorf("1,001 users: %v", refusal)
	}
	for i := range 40 {
		for _, session := range []bool{false, true} {
			word := fmt.Sprint(i, session)
			put(&logv1.PutKey{Key: &logv1.ApiKey{Name: "k1"}, Secret: &logv1.Secret{Hash: secretOf(word), Ending: fmt.Sprint(i), Session: session}})
		}
	}
	var lasting, browsers []string
	for _, s := range m.Key("k1").GetSecrets() {
		if s.GetSession() {
			browsers = append(browsers, s.GetEnding())
		} else {
			lasting = append(lasting, s.GetEnding())
		}
	}
	if fmt.Sprint(lasting) != "[38 39]" || len(browsers) != 32 || browsers[0] != "8" {
		t.Errorf("secrets %v, sessions %v", lasting, browsers)
	}
	if err := m.CheckInvariants(); err != nil {
		t.Error(err)
	}
}
