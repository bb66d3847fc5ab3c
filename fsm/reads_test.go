package fsm_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// drawFilter draws a filter for the jobs of a history, wide ones and narrow ones.
func drawFilter(h *history) fsm.JobFilter {
	f := fsm.JobFilter{Limit: 1 + h.below(8)}
	if h.one(4) {
		f.Queue = pick(&h.dice, drawnQueues...)
	}
	if h.one(4) {
		f.User = pick(&h.dice, drawnUsers...)
	}
	if h.one(9) {
		f.Kind = pick(&h.dice, "k", "l")
	}
	if h.one(4) {
		f.Schedule = pick(&h.dice, drawnSchedules...)
	}
	for h.one(3) {
		f.States = append(f.States, logv1.State(1+h.below(7)))
	}
	if h.one(6) {
		f.States = []logv1.State{logv1.State_STATE_RUNNING} // found by the claims
	}
	if h.one(6) {
		f.Worker = pick(&h.dice, drawnNames...)
	}
	for h.one(4) {
		f.Labels = append(f.Labels, &logv1.Label{Key: pick(&h.dice, "a", "b"), Value: pick(&h.dice, "1", "2")})
	}
	if h.one(5) {
		f.EnqueuedFrom = h.wall - int64(h.below(20_000))
	}
	if h.one(5) {
		f.EnqueuedBefore = h.wall - int64(h.below(20_000))
	}
	if h.one(6) {
		f.FinishedFrom = h.wall - int64(h.below(20_000))
	}
	if h.one(6) {
		f.FinishedBefore = h.wall - int64(h.below(20_000))
	}
	if h.one(3) {
		f.IDPrefix = strconv.Itoa(h.below(25))
	}
	if h.one(9) {
		f.IDPrefix = pick(&h.dice, "0", "01", "1x", "-1", "+1", "18446744073709551615", "18446744073709551616", "99999999999999999999999")
	}
	if h.one(3) {
		f.Before = fsm.JobID(h.below(h.jobs + 3))
	}
	return f
}

// naiveMatch looks at one job for itself.
func naiveMatch(f fsm.JobFilter, j *logv1.Job, worker string) bool {
	for _, want := range f.Labels {
		found := false
		for _, l := range j.GetLabels() {
			found = found || l.GetKey() == want.GetKey() && l.GetValue() == want.GetValue()
		}
		if !found {
			return false
		}
	}
	if f.FinishedFrom != 0 && j.GetFinishedMs() < f.FinishedFrom || f.FinishedBefore != 0 && (!isFinal(j.GetState()) || j.GetFinishedMs() >= f.FinishedBefore) {
		return false
	}
	return (f.Queue == "" || j.GetQueue() == f.Queue) && (f.User == "" || j.GetUser() == f.User) && (f.Kind == "" || j.GetKind() == f.Kind) &&
		(f.Schedule == "" || j.GetSchedule() == f.Schedule) && (f.Worker == "" || worker == f.Worker) &&
		(f.States == nil || slices.Contains(f.States, j.GetState())) && (f.EnqueuedFrom == 0 || j.GetEnqueuedMs() >= f.EnqueuedFrom) &&
		(f.EnqueuedBefore == 0 || j.GetEnqueuedMs() < f.EnqueuedBefore) && (f.Before == 0 || j.GetId() < uint64(f.Before)) &&
		strings.HasPrefix(strconv.FormatUint(j.GetId(), 10), f.IDPrefix)
}

// lastWorkers returns each job's worker. For a waiting job, that is the worker of its last attempt.
func lastWorkers(m *fsm.Machine) map[uint64]string {
	workers := map[uint64]string{}
	for _, j := range m.Insight().Search(fsm.JobFilter{Limit: 1 << 20}).Jobs {
		workers[j.GetId()] = j.GetWorker()
		if attempts := m.Attempts(fsm.JobID(j.GetId())); len(attempts) > 0 && !isFinal(j.GetState()) {
			workers[j.GetId()] = attempts[len(attempts)-1].Worker
		}
	}
	return workers
}

// TestListAndCount: pages of an insight hold exactly the jobs that match, newest first, without a gap or a repeat, and the count is their
// number; also while the machine goes on.
func TestListAndCount(t *testing.T) {
	eachSeed(t, func(seed uint64) error {
		h, m := newHistory(seed), fsm.New()
		for range *batches {
			b := h.batch()
			for _, c := range b.GetCommands() {
				for _, j := range c.GetEnqueue().GetJobs() {
					if h.one(2) {
						j.Labels = []*logv1.Label{{Key: "a", Value: pick(&h.dice, "1", "2")}, {Key: "b", Value: pick(&h.dice, "1", "2")}}
					}
				}
			}
			h.observe(b, m.Apply(h.index, b))
		}
		insight, workers := m.Insight(), lastWorkers(m)
		for range 30 {
			f := drawFilter(h)
			if j, ok := insight.Job(fsm.JobID(h.job())); ok && h.one(3) { // the bounds to the millisecond
				f.EnqueuedFrom, f.EnqueuedBefore = pick(&h.dice, f.EnqueuedFrom, j.GetEnqueuedMs()), pick(&h.dice, f.EnqueuedBefore, j.GetEnqueuedMs())
			}
			var want, got []uint64
			for id := uint64(h.jobs); id > 0; id-- {
				if j, ok := m.Job(fsm.JobID(id)); ok && naiveMatch(f, j, workers[j.GetId()]) {
					want = append(want, id)
				}
			}
			n := insight.Count(f)
			for all := f; ; {
				list, next := insight.Jobs(all)
				for _, j := range list {
					got = append(got, j.GetId())
				}
				if len(list) > f.Limit || next != 0 && len(list) < f.Limit {
					return fmt.Errorf("%+v: a page of %d jobs, next %d", f, len(list), next)
				}
				if all.Before = next; next == 0 {
					break
				}
			}
			if !slices.Equal(got, want) || n != uint64(len(want)) {
				return fmt.Errorf("%+v: got %v, counted %d, want %v", f, got, n, want)
			}
		}
		before := insight.Count(fsm.JobFilter{})
		for range 5 {
			b := h.batch()
			h.observe(b, m.Apply(h.index, b))
		}
		if after := insight.Count(fsm.JobFilter{}); after != before {
			return fmt.Errorf("an insight of %d jobs counts %d after more batches", before, after)
		}
		return nil
	})
}

// instancesAreRight: an insight shows exactly the jobs that a schedule's count of instances is made of, those with a claim first; also after
// restarts of a schedule under the same name, whose former jobs are none of it.
func instancesAreRight(m *fsm.Machine, counts map[string]int) error {
	insight := m.Insight()
	for _, name := range drawnSchedules {
		v, _ := m.Schedule(name)
		list := insight.Instances(name, 1000)
		if len(list) != v.Instances {
			return fmt.Errorf("schedule %s has %d instances, %d are shown", name, v.Instances, len(list))
		}
		if some := insight.Instances(name, 1); len(some) != min(1, len(list)) || len(some) == 1 && !proto.Equal(some[0], list[0]) {
			return fmt.Errorf("schedule %s: the first of %d is %v", name, len(list), some)
		}
		seen := map[uint64]bool{}
		for i, j := range list {
			if j.GetScheduleId() != v.Record.GetId() || seen[j.GetId()] || i > 0 && list[i-1].GetFence() == 0 && j.GetFence() != 0 {
				return fmt.Errorf("schedule %s: job %d, in place %d of its instances", name, j.GetId(), i)
			}
			seen[j.GetId()] = true
			counts["cancelled instances"] += int(count(j.GetState() == logv1.State_STATE_CANCELLED))
			counts["instances that wait"] += int(count(j.GetFence() == 0))
		}
		for _, j := range jobsOfSchedule(insight, name) {
			counts["jobs of a former schedule"] += int(count(j.GetScheduleId() != v.Record.GetId() && j.GetState() < logv1.State_STATE_SUCCEEDED))
		}
	}
	return nil
}

func jobsOfSchedule(i *fsm.Insight, name string) []*logv1.Job {
	list, _ := i.Jobs(fsm.JobFilter{Schedule: name, Limit: 1000})
	return list
}

// BenchmarkList is the cost of looking at one of 1,000,000 jobs, half of them final, for a page that nothing matches; and of a prefix
// that few have.
func BenchmarkList(b *testing.B) {
	l := newLoaded(b, 500_000, 1_000, 500_000)
	for _, c := range []struct {
		name string
		f    fsm.JobFilter
		jobs float64
	}{
		{"kind", fsm.JobFilter{Kind: "none", Limit: 1}, 1_000_000},
		{"label", fsm.JobFilter{Labels: []*logv1.Label{{Key: "a", Value: "b"}}, Limit: 1}, 1_000_000},
		{"waiting", fsm.JobFilter{States: []logv1.State{logv1.State_STATE_RUNNING}, Limit: 1}, 500_000},
		{"prefix", fsm.JobFilter{IDPrefix: "7777", Kind: "none", Limit: 1}, 111},
	} {
		b.Run(c.name, func(b *testing.B) {
			insight := l.m.Insight()
			start, n := time.Now(), 0
			for b.Loop() {
				if list, _ := insight.Jobs(c.f); len(list) > 0 {
					b.Fatal("found something")
				}
				n++
			}
			b.ReportMetric(float64(time.Since(start).Nanoseconds())/float64(n)/c.jobs, "ns/job")
		})
	}
}

// statusesAreRight compares the counts of queues and of their users with counts made from the jobs, after every tenth batch.
func statusesAreRight(m *fsm.Machine, index uint64) error {
	if index%10 != 0 {
		return nil
	}
	for _, s := range m.QueueStatuses() {
		if err := statusIsRight(m, s, 2+int(index/10%4)); err != nil {
			return fmt.Errorf("queue %s: %w", s.Queue.GetName(), err)
		}
	}
	return nil
}

func statusIsRight(m *fsm.Machine, s fsm.QueueStatus, page int) error {
	name := s.Queue.GetName()
	wall, _ := m.Clocks()
	live := map[uint64]bool{}
	for _, w := range m.Workers(0, 1000) {
		for _, fence := range w.Fences {
			live[fence] = true
		}
	}
	users, oldest, claims := map[string]*fsm.QueueUser{}, map[string]uint64{}, int64(0)
	list, _ := m.Insight().Jobs(fsm.JobFilter{Queue: name, Limit: 1 << 20})
	user := func(j *logv1.Job) *fsm.QueueUser {
		if users[j.GetUser()] == nil {
			users[j.GetUser()] = &fsm.QueueUser{User: j.GetUser(), OldestWaitMs: -1}
		}
		return users[j.GetUser()]
	}
	longest, lowest := int64(-1), uint64(0)
	for _, j := range list {
		since := j.GetPlacedMs()
		if since == 0 {
			since = j.GetEnqueuedMs()
		}
		switch {
		case j.GetState() == logv1.State_STATE_PENDING:
			u := user(j)
			if u.Pending++; u.Pending == 1 || j.GetPlace() < oldest[u.User] {
				oldest[u.User], u.OldestWaitMs = j.GetPlace(), max(wall-since, 0)
			}
			if longest < 0 || j.GetPlace() < lowest {
				longest, lowest = max(wall-since, 0), j.GetPlace()
			}
		case j.GetState() == logv1.State_STATE_RUNNING || live[j.GetFence()]:
			user(j).Running++
			claims++
		}
	}
	if s.Users < int64(len(users)) || s.OldestWaitMs != longest || s.LiveClaims < claims {
		return fmt.Errorf("%+v, want %d users, %d claims, oldest %d", s, len(users), claims, longest)
	}
	if order, _ := m.OrderOfQueue(name, 1); s.HasWork != (len(order) > 0 || m.ClaimStartsHold(name)) {
		return fmt.Errorf("has work %v, but next is %v", s.HasWork, order)
	}
	if s.LiveClaims > claims {
		return nil // cancelled jobs whose worker's session ended are counted, and cannot be seen from outside
	}
	return usersAreRight(m, name, users, page)
}

func usersAreRight(m *fsm.Machine, queue string, want map[string]*fsm.QueueUser, limit int) error {
	seen, last := 0, ""
	for after := ""; ; {
		page, next, ok := m.Insight().QueueUsers(queue, after, limit)
		if !ok || len(page) > limit || next != "" && len(page) < limit {
			return fmt.Errorf("a page of %d users of %d, next %q, %v", len(page), limit, next, ok)
		}
		for _, u := range page {
			w := want[u.User]
			if w == nil || seen > 0 && u.User <= last || u.Pending != w.Pending || u.Running != w.Running || u.OldestWaitMs != w.OldestWaitMs {
				return fmt.Errorf("user %+v after %q, want %+v", u, last, w)
			}
			seen, last = seen+1, u.User
		}
		if next == "" {
			break
		}
		after = next
	}
	if seen != len(want) {
		return fmt.Errorf("%d users, want %d", seen, len(want))
	}
	return nil
}

// TestOrderIsTrue (D4): in random states the preview of a random lane, and of a random queue, is what claims then get, each job ending well
// before the next claim while nothing else happens. A full lane first lets go of its oldest claim, as its preview says.
func TestOrderIsTrue(t *testing.T) {
	states, lanes, full, jobs := 0, 0, 0, 0
	eachSeed(t, func(seed uint64) error {
		h, m := newCoordinated(seed), fsm.New()
		for range 4 { // states of each history
			for range 5 + h.below(*batches/3) {
				b := h.batch()
				h.observe(b, m.Apply(h.index, b))
			}
			s, err := stillAfter(h.history, m)
			if err == nil && h.one(3) {
				err = s.crowd(h.history)
			}
			if err != nil {
				return err
			}
			states++
			stopped := s.m.StoppedByHolds(waitingJobs(s.m))
			n := pick(&h.dice, 1, 5, 1000)
			queue := pick(&h.dice, drawnQueues...)
			if _, known := s.m.OrderOfQueue(queue, n); known {
				if err := queueOrderIsTrue(s, queue, n); err != nil {
					return fmt.Errorf("queue %s: %w", queue, err)
				}
			}
			workers := s.m.Workers(0, 100)
			if len(workers) == 0 {
				continue
			}
			w := pick(&h.dice, workers...)
			lane := uint32(h.below(len(w.Lanes)))
			list, known := s.m.OrderOfLane(w.Name, lane, n)
			if !known {
				return fmt.Errorf("worker %s lane %d is not known", w.Name, lane)
			}
			if err := s.m.CheckInvariants(); err != nil {
				return fmt.Errorf("after the previews: %w", err)
			}
			if now := s.m.StoppedByHolds(waitingJobs(s.m)); !slices.Equal(now, stopped) {
				return fmt.Errorf("holds stop the jobs %v after the previews, and %v before", now, stopped)
			}
			if len(s.m.Passed(1))+len(w.Backoffs) > 0 || w.Lanes[lane].HeldJob != 0 { // a hold or a probe can change the order
				continue
			}
			lanes++
			jobs += len(list)
			backoffs := s.backoffs()
			if w.Lanes[lane].Running == w.Lanes[lane].Lane.GetSlots() && !w.Draining {
				full++
				fences, _, _ := s.laneClaims(w.Session, lane)
				if err := s.finish(uint64(w.Session), fences[0]); err != nil {
					return err
				}
			}
			if err := s.claimsAre(uint64(w.Session), lane, list, n, backoffs); err != nil {
				return fmt.Errorf("worker %s lane %d: %w", w.Name, lane, err)
			}
		}
		return nil
	})
	t.Logf("%d states; %d lanes, %d of them full, %d jobs", states, lanes, full, jobs)
	if *histories >= 300 && (states < 1000 || full == 0 || jobs == 0) {
		t.Error("too few states")
	}
}

func queueOrderIsTrue(s *still, queue string, n int) error {
	world, err := s.again()
	if err != nil {
		return err
	}
	session, err := world.fresh(queue + ":1")
	if err != nil {
		return err
	}
	list, _ := world.m.OrderOfQueue(queue, n) // only now, because the new worker can let a job hold a limit
	return world.claimsAre(session, 0, list, n, world.backoffs())
}

// backoffs describes the back-offs of all workers.
func (s *still) backoffs() (text string) {
	for _, w := range s.m.Workers(0, 100) {
		text += fmt.Sprint(w.Backoffs)
	}
	return text
}

// claimsAre compares a preview with the claims that follow. It stops if a success makes another
// worker back off, because the retries that waited for that worker then come to this one.
func (s *still) claimsAre(session uint64, lane uint32, list []fsm.OrderedJob, n int, backoffs string) error {
	for i := 0; i < n && s.backoffs() == backoffs; i++ {
		if i < len(list) && list[i].Estimated {
			return nil
		}
		got, err := s.claimAndFinish(session, lane)
		if err != nil {
			return err
		}
		want := fsm.JobID(0)
		if i < len(list) {
			want = fsm.JobID(list[i].Job.GetId())
		}
		if got != want {
			return fmt.Errorf("claim %d of %d got job %d, the preview has %d", i, len(list), got, want)
		}
		if got == 0 {
			break
		}
	}
	return nil
}

// TestOrderIsUndone: a machine that is asked for previews all the time is, in every answer and in what its board knows, like one that is not.
func TestOrderIsUndone(t *testing.T) {
	eachOfSeeds(t, (*histories+3)/4, func(seed uint64) error { // fewer, because a run is long
		h, m, asked := newCoordinated(seed), fsm.New(), fsm.New()
		for i := range *batches {
			b := h.batch()
			out := m.Apply(h.index, b)
			if err := sameOutcome(out, asked.Apply(h.index, b)); err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
			h.observe(b, out)
			asked.OrderOfQueue(pick(&h.dice, drawnQueues...), 1+h.below(30))
			for _, w := range asked.Workers(0, 100) {
				asked.OrderOfLane(w.Name, uint32(h.below(len(w.Lanes))), 1+h.below(30))
			}
			if i%16 != 15 {
				continue
			}
			if err := asked.CheckInvariants(); err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
			if x, y := fmt.Sprint(m.QueueStatuses()), fmt.Sprint(asked.QueueStatuses()); x != y {
				return fmt.Errorf("index %d: queues %s and %s", h.index, x, y)
			}
			for _, j := range waitingJobs(m) {
				x, _ := m.Insight().Why(fsm.JobID(j.GetId()))
				if y, _ := asked.Insight().Why(fsm.JobID(j.GetId())); !sameAnswer(x, y) {
					return fmt.Errorf("index %d: job %v: %+v and %+v", h.index, j, x, y)
				}
				break
			}
		}
		if digest(t, m) != digest(t, asked) {
			return fmt.Errorf("index %d: another digest", h.index)
		}
		return nil
	})
}

func waitingJobs(m *fsm.Machine) []*logv1.Job {
	list, _ := m.Insight().Jobs(fsm.JobFilter{Limit: 1 << 20, States: []logv1.State{logv1.State_STATE_PENDING, logv1.State_STATE_SCHEDULED}})
	return slices.Clone(list)
}

// still is a machine in which nothing happens by itself: both clocks stand, unless the wall clock is moved.
type still struct {
	m          *fsm.Machine
	index      uint64
	wall, mono int64
	lead       uint64
}

// stillAfter goes on after a history, on a copy, once no timer of the moment is left. It has no schedules, whose waiting ticks would make jobs
// when others end.
func stillAfter(h *history, m *fsm.Machine) (*still, error) {
	other, err := restored(m)
	if err != nil {
		return nil, err
	}
	wall, _ := m.Clocks()
	s := &still{m: other, index: h.index, wall: wall, mono: h.mono, lead: h.lead}
	list, _ := other.Schedules("", "", "", 1000)
	for _, v := range list {
		if _, err := s.do(&logv1.Command{Op: &logv1.Command_DeleteSchedule{DeleteSchedule: &logv1.DeleteSchedule{Name: v.Record.GetSchedule().GetName()}}}); err != nil {
			return nil, err
		}
	}
	for range 3 {
		s.apply()
	}
	return s, nil
}

// again is a copy.
func (s *still) again() (*still, error) {
	m, err := restored(s.m)
	other := *s
	other.m = m
	return &other, err
}

func (s *still) apply(commands ...*logv1.Command) fsm.Outcome {
	s.index++
	return s.m.Apply(s.index, &logv1.Batch{Rules: fsm.Rules, NowMs: s.wall, MonotonicMs: s.mono, Leadership: s.lead, Commands: commands})
}

// do applies a command that must not be refused.
func (s *still) do(c *logv1.Command) (*logv1.Result, error) {
	res := s.apply(c).Results[0]
	if res.GetRefusal() != nil {
		return nil, fmt.Errorf("%v was refused: %v", c, res.GetRefusal())
	}
	return res, nil
}

// claimAndFinish returns the job that the lane gets, 0 for none, after it has ended well.
func (s *still) claimAndFinish(session uint64, lane uint32) (fsm.JobID, error) {
	res, err := s.do(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session, Lane: lane}}})
	if err != nil || res.GetClaim().GetFence() == 0 {
		return 0, err
	}
	return fsm.JobID(res.GetClaim().GetJob().GetId()), s.finish(session, res.GetClaim().GetFence())
}

func (s *still) finish(session, fence uint64) error {
	res, err := s.do(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: session, Fence: fence,
		Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}}})
	if err == nil && res.GetFinish().GetRefusal() != nil {
		err = fmt.Errorf("a finish was refused: %v", res.GetFinish().GetRefusal())
	}
	return err
}

// fresh registers a worker that nobody has seen.
func (s *still) fresh(lanes string) (uint64, error) {
	return s.freshWith(lanes, "gpu=9999,nic=9999")
}

func (s *still) freshWith(lanes, resources string) (uint64, error) {
	res, err := s.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "fresh", Nonce: 1 << 50, Lanes: lanesOf(lanes),
		Resources: resources}}})
	return res.GetSession().GetSession(), err
}

func (s *still) all() []*logv1.Job {
	list, _ := s.m.Insight().Jobs(fsm.JobFilter{Limit: 1 << 20})
	return list
}

// waiting draws a job that waits; nil: none does.
func (s *still) waiting(h *history) *logv1.Job {
	list := slices.DeleteFunc(s.all(), func(j *logv1.Job) bool {
		return j.GetState() != logv1.State_STATE_PENDING && j.GetState() != logv1.State_STATE_SCHEDULED
	})
	if len(list) == 0 {
		return nil
	}
	for _, p := range s.m.Passed(100) {
		if p.Holder != "" && h.one(3) {
			return p.Job
		}
	}
	return pick(&h.dice, list...)
}

// laneClaims are the live claims of a lane, oldest first: fence and reserved memory.
func (s *still) laneClaims(session fsm.SessionID, lane uint32) (fences, memory []uint64, view fsm.LaneView) {
	w := s.m.Workers(session-1, 1)[0]
	for _, fence := range w.Fences {
		for _, j := range s.all() {
			if j.GetFence() == fence && j.GetLane() == lane {
				fences, memory = append(fences, fence), append(memory, fsm.ReservedBytes(j))
			}
		}
	}
	return fences, memory, w.Lanes[lane]
}

func rounded(bytes uint64) uint64 {
	if bytes == 0 {
		return 0
	}
	up := uint64(1)
	for up < bytes {
		up *= 2
	}
	return up
}

// crowd adds a worker with little memory, jobs that need much, and claims until it has what it can take.
func (s *still) crowd(h *history) error {
	res, err := s.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "small", Nonce: 1 << 51, Lanes: lanesOf("*:4@4GiB q>r:2@2GiB")}}})
	if err != nil {
		return err
	}
	e := &logv1.Enqueue{}
	for range 4 + h.below(8) {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "k", Queue: pick(&h.dice, drawnQueues...), User: pick(&h.dice, drawnUsers...),
			MemoryBytes: pick[uint64](&h.dice, 1<<29, 1<<30, 3<<29, 3<<30)})
	}
	s.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
	for range 2 + h.below(5) {
		s.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: res.GetSession().GetSession(), Lane: uint32(h.below(2))}}})
	}
	return nil
}

// TestLineOfALostWorker: a claim outlives the session of a worker that was replaced, and, after many others, the record of why it got its job.
func TestLineOfALostWorker(t *testing.T) {
	l := newLoaded(t, 0, 5, 0)
	register := func(nonce uint64) uint64 {
		return l.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "slow", Nonce: nonce, Lanes: lanesOf("*:1")}}}).
			Results[0].GetSession().GetSession()
	}
	claim := &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: register(2)}}}
	slow := l.apply(l.enqueueCommand(1), claim).Results[1].GetClaim().GetJob()
	for range 17 { // a thousand each
		commands := []*logv1.Command{l.enqueueCommand(1000)}
		for range 1000 {
			commands = append(commands, claimCommand())
		}
		l.apply(commands...)
	}
	if line := l.m.Insight().Line(slow); line != "*" {
		t.Errorf("while the worker lives: %q", line)
	}
	register(3)
	if line := l.m.Insight().Line(slow); line != "" {
		t.Errorf("after it was replaced: %q", line)
	}
}
