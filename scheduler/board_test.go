package scheduler

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"testing"
)

func mustPanic(t *testing.T, do func()) {
	t.Helper()
	defer func() {
		if recover() == nil {
			t.Error("it did not panic")
		}
	}()
	do()
}

func TestSizeOf(t *testing.T) {
	for _, c := range []struct {
		need    uint64
		rounded uint64
	}{
		{0, 0}, {1, 1}, {2, 2}, {3, 4}, {4, 4}, {5, 8}, {1 << 20, 1 << 20}, {1<<20 + 1, 1 << 21},
		{1 << 62, 1 << 62}, {1<<62 + 1, 1 << 63}, {1 << 63, 1 << 63}, {math.MaxUint64, 1 << 63},
	} {
		if got := SizeOf(c.need).Bytes(); got != c.rounded {
			t.Errorf("%d is rounded to %d, want %d", c.need, got, c.rounded)
		}
	}
	for size := range MaxSize + 1 {
		if SizeOf(size.Bytes()) != size {
			t.Errorf("size %d has bytes of size %d", size, SizeOf(size.Bytes()))
		}
	}
}

func TestBrokenInvariantsPanic(t *testing.T) {
	b := NewBoard(facts{}, RoundRobin)
	b.Add(Job{ID: 1, Queue: "a"})
	mustPanic(t, func() { b.Add(Job{ID: 1, Queue: "b"}) })
	mustPanic(t, func() { b.Add(Job{ID: 2, Queue: Any}) })
	mustPanic(t, func() { b.Add(Job{ID: 3, Queue: "a", Size: MaxSize + 1}) })
	if b.Waiting() != 1 || b.Remove(2) {
		t.Error("a refused job was added")
	}
}

// TestNothingIsKept proves that a board that was flooded and drained keeps
// records of queues and a page of each kind alone, and no record of a queue that was dropped.
func TestNothingIsKept(t *testing.T) {
	b := NewBoard(facts{}, RoundRobin)
	for i := range 1000 {
		b.Add(Job{ID: JobID(i), Queue: "a", User: string(rune('A' + i%50)), Place: Place(i), Size: Size(i % 3)})
	}
	if b.DropQueue("a") {
		t.Error("a queue with waiting jobs was dropped")
	}
	b.CloseUser("A")
	for i := range 1000 {
		b.Remove(JobID(i))
	}
	b.OpenUser("A")
	if r := &b.roll; len(b.users)+len(b.many)+r.jobs.count != 0 || len(b.spots) > pageRecords ||
		max(len(r.users.pages), len(r.groups.pages), len(r.jobs.pages), len(r.jobs.late.pages)) > 1 {
		t.Errorf("%d users are left, and %d pages of users, %d of groups, %d of jobs, %d of heaps", len(b.users), len(r.users.pages), len(r.groups.pages),
			len(r.jobs.pages), len(r.jobs.late.pages))
	}
	if there, again := b.DropQueue("a"), b.DropQueue("a"); !there || !again || len(b.queues) != 0 || b.roll.parts.len() != 0 {
		t.Error("the queue was not dropped")
	}
	if len(b.star) != 0 {
		t.Errorf("%d shapes are left", len(b.star))
	}
}

// TestCoordinatorsAreForgotten: a coordinator is kept while jobs of it wait or it is closed.
func TestCoordinatorsAreForgotten(t *testing.T) {
	b := NewBoard(facts{}, RoundRobin)
	for i := range 100 {
		b.Add(Job{ID: JobID(i + 1), Queue: "a", Coordinator: string(rune('i' + i%2)), Due: int64(i % 7)})
	}
	mustPanic(t, func() { b.Add(Job{ID: 1, Queue: "a"}) })
	if b.DropQueue("a") {
		t.Error("a queue with jobs that are held back was dropped")
	}
	b.CloseCoordinator("i")
	b.CloseCoordinator("later")
	for i := range 100 {
		b.Remove(JobID(i + 1))
	}
	if len(b.coordinators) != 2 || len(b.sequenced) != 0 || b.roll.sequence.Len() != 0 || b.Waiting() != 0 {
		t.Errorf("%d coordinators and %d jobs are left", len(b.coordinators), b.Waiting())
	}
	b.OpenCoordinator("i")
	b.OpenCoordinator("later")
	b.OpenCoordinator("never")
	if len(b.coordinators) != 0 || b.roll.busy.Len() != 0 || !b.DropQueue("a") {
		t.Errorf("%d coordinators are left", len(b.coordinators))
	}
}

// TestHeapsShrink floods one heap of each kind and drains it in both directions;
// the order holds while the heaps give their memory back.
func TestHeapsShrink(t *testing.T) {
	const jobs = 4000
	b := NewBoard(facts{}, FIFO)
	for i := range jobs {
		b.Add(Job{ID: JobID(i), Queue: "one", User: "u", Place: Place(jobs - i)})
		b.Add(Job{ID: JobID(jobs + i), Queue: "many", User: fmt.Sprint(i), Place: Place(i)})
	}
	many := &b.queues["many"].parts[0].own
	flood := cap(many.items)
	for i := range jobs - 10 {
		for _, queue := range []string{"one", "many"} {
			pick, ok := b.Next(Offer{Chain: []string{queue}})
			want := JobID(jobs - 1 - i)
			if queue == "many" {
				want = JobID(jobs + i)
			}
			if !ok || pick.Job.ID != want {
				t.Fatalf("%s: got %d %v, want %d", queue, pick.Job.ID, ok, want)
			}
			b.Remove(pick.Job.ID)
		}
		if i%100 == 0 {
			if err := checkBoard(b); err != nil {
				t.Fatalf("after %d: %v", i, err)
			}
		}
	}
	if left := cap(many.items); left > flood/8 {
		t.Errorf("a heap of 10 jobs keeps room for %d of %d", left, flood)
	}
}

// TestPreview: the picks are those of the claims that follow, and a board that was asked is
// afterwards, whatever it is asked, like the one that was not.
func TestPreview(t *testing.T) {
	all, long := seeds(t, 1), 0
	count := len(all)
	for _, seed := range all {
		h := newHistory(t, seed)
		for range 120 {
			h.step()
		}
		o, n := h.offer(), h.rng.IntN(40)
		before := describeRoll(&h.board.roll)
		picks := h.board.Preview(o, n)
		if len(picks) > 3 {
			long++
		}
		if err := checkBoard(h.board); err != nil {
			h.fatalf("after a preview: %v", err)
		}
		if after := describeRoll(&h.board.roll); after != before {
			h.fatalf("before the preview\n%s\nafter\n%s", before, after)
		}
		for range 10 {
			h.compare(h.offer())
		}
		for at, want := range picks {
			pick, ok := h.compare(o)
			want.Job.Kind = ""
			if !ok || pick != want {
				h.fatalf("pick %d of %+v was said to be %+v, is %+v %v", at, o, want, pick, ok)
			}
			h.board.Remove(pick.Job.ID)
			h.model.remove(pick.Job.ID)
			if h.fence++; !o.OnlyUser {
				h.turns[[2]string{pick.Line, pick.Job.User}] = h.fence
				h.board.Served(pick.Line, pick.Job.User)
			}
		}
		if _, more := h.board.Next(o); more && len(picks) < n {
			h.fatalf("%d of %d picks, but more waits", len(picks), n)
		}
	}
	t.Logf("%d previews of more than three jobs", long)
	if long < count/25 { // about one in six is; the margin is for short runs
		t.Errorf("only %d previews of more than three jobs", long)
	}
}

// describeRoll writes a roll in an order of its own: numbers of groups and the order of the roll
// say nothing.
func describeRoll(r *Roll) string {
	var lines []string
	r.jobs.each(func(s *standing) {
		if s.group == none {
			lines = append(lines, fmt.Sprintf("job %06d is held back", s.id))
			return
		}
		g := r.groups.get(s.group)
		lines = append(lines, fmt.Sprintf("job %06d place %d priority %d: %s %s size %d, turns %d %d, closed %v %v", s.id, s.place, s.priority,
			r.queueOf(g).name, r.users.get(g.user).name, (*r.parts.get(g.part)).size, g.own, g.star, g.closed, g.closedIn))
	})
	r.queues.Scan(func(name string, q queueState) bool {
		lines = append(lines, fmt.Sprintf("queue %s %+v", name, q))
		return true
	})
	slices.SortFunc(lines, cmp.Compare[string])
	return fmt.Sprint(lines)
}

// TestLoneJobs: jobs that come and go one by one use the same few records again.
func TestLoneJobs(t *testing.T) {
	b := NewBoard(facts{}, RoundRobin)
	id := JobID(0)
	if allocations := testing.AllocsPerRun(1000, func() {
		id++
		b.Add(Job{ID: id, Queue: "q", User: "u", Place: Place(id)})
		b.Remove(id)
	}); allocations > 1 {
		t.Errorf("a job allocates %v times", allocations)
	}
}
