package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var errNotMinimal = errors.New("the job is next before all changes are made")

// make makes the stated changes, in their order, and returns the lane that is to get the job.
func (s *still) make(a *fsm.WhyAnswer) (session uint64, lane uint32, ahead int64, err error) {
	if a.Lane != nil {
		session, lane = uint64(a.Lane.Session), a.Lane.Lane
	}
	freed := false
	if err := s.silence(a.Job); err != nil {
		return 0, 0, 0, err
	}
	for _, c := range a.Start {
		queue := &logv1.SetQueue{Name: c.Queue}
		switch c.Kind {
		case fsm.ChangeWait:
			err = s.wait(a.Job, c.UntilMs)
		case fsm.ChangeResumeQueue:
			queue.Paused = proto.Bool(false)
			_, err = s.do(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: queue}})
		case fsm.ChangeRaiseQueueLimit:
			queue.Settings = &logv1.QueueSettings{MaxRunning: &c.Value}
			_, err = s.do(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: queue}})
		case fsm.ChangeRaiseUserQueueLimit:
			queue.Settings = &logv1.QueueSettings{MaxRunningPerUser: &c.Value}
			_, err = s.do(&logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: queue}})
		case fsm.ChangeRaiseUserLimit:
			_, err = s.do(settingsCommand(&logv1.Settings{MaxRunningPerUser: &c.Value}))
		case fsm.ChangeRaiseLimit:
			_, err = s.do(limitCommand(&logv1.SetLimit{Name: c.Limit, Target: targetOf(c), Settings: &logv1.LimitSettings{Numbers: &logv1.LimitNumbers{MaxRunning: &c.Value}}}))
		case fsm.ChangeResumeLimit:
			_, err = s.do(&logv1.Command{Op: &logv1.Command_ResumeLimit{ResumeLimit: &logv1.ResumeLimit{Name: c.Limit, Target: targetOf(c)}}})
		case fsm.ChangeAddLane, fsm.ChangeAddHandler:
			session, err = s.freshWith(c.Queue+":1", a.Job.GetLimits().GetNeeds())
		case fsm.ChangeFreeSlot, fsm.ChangeFreeMemory, fsm.ChangeFreeResource:
			if !freed {
				err = s.free(a)
			}
			freed = true
		case fsm.ChangeClaimsAhead:
			ahead = c.Value
		case fsm.ChangeCoordinator:
			err = s.finishSequence(a.Job, c)
		}
		if err != nil {
			return 0, 0, 0, err
		}
	}
	return session, lane, ahead, nil
}

func targetOf(c fsm.Change) *logv1.LimitTarget {
	if !c.PerUser {
		return nil
	}
	return &logv1.LimitTarget{User: c.User, Key: c.LimitKey}
}

// limitsOpen: after the stated changes no limit binds the job, also if the claims ahead are an estimate. A millisecond before the
// last wait for a limit ends, one still does.
func limitsOpen(s *still, a *fsm.WhyAnswer) error {
	binding := func(start []fsm.Change) (bool, error) {
		world, err := s.again()
		if err != nil {
			return false, err
		}
		changed := *a
		changed.Start = start
		_, _, _, err = world.make(&changed)
		after, known := world.m.Insight().Why(fsm.JobID(a.Job.GetId()))
		return known && len(limitConstraints(after)) > 0, err
	}
	if binds, err := binding(a.Start); binds || err != nil {
		return errors.Join(errors.New("a limit binds the job after the changes"), err)
	}
	for _, c := range a.Start {
		if c.Kind != fsm.ChangeWait || c.Limit == "" {
			continue
		}
		c.UntilMs--
		if binds, err := binding([]fsm.Change{c}); !binds || err != nil {
			return errors.Join(fmt.Errorf("no limit binds the job before the end of %+v", c), err)
		}
	}
	return nil
}

// wait lets the wall clock pass an instant at which nothing else becomes due: other jobs that would are cancelled.
func (s *still) wait(job *logv1.Job, until int64) error {
	for _, j := range s.all() {
		if j.GetState() == logv1.State_STATE_SCHEDULED && j.GetId() != job.GetId() && j.GetDueMs() <= until {
			if _, err := s.do(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: j.GetId()}}}); err != nil {
				return err
			}
		}
	}
	s.wall = max(s.wall, until)
	s.apply()
	return nil
}

// laneRoom is what is free for a lane of a worker, and the load that takes the rest, oldest claim first.
func (s *still) laneRoom(name *fsm.LaneName) (worker *naiveSession, load []naiveLoad) {
	w := s.m.Workers(name.Session-1, 1)[0]
	worker = &naiveSession{memory: w.MemoryBytes}
	for _, l := range w.Lanes {
		worker.lanes = append(worker.lanes, l.Lane)
	}
	for _, r := range w.Resources {
		worker.resources += fmt.Sprintf("%s=%d,", r.Name, r.Total)
	}
	all := s.all()
	for _, fence := range w.Fences {
		j := all[slices.IndexFunc(all, func(j *logv1.Job) bool { return j.GetFence() == fence })]
		load = append(load, naiveLoad{j.GetLane(), naiveJobOf(j)})
	}
	return worker, load
}

func naiveJobOf(j *logv1.Job) *naiveJob {
	return &naiveJob{last: j.GetFence(), exact: true, spec: &logv1.NewJob{MemoryBytes: fsm.ReservedBytes(j), Limits: j.GetLimits()}}
}

// free lets the oldest claims that are in the lane's way end, as few as are enough, and checks the stated numbers.
func (s *still) free(a *fsm.WhyAnswer) error {
	worker, load := s.laneRoom(a.Lane)
	job, lane := naiveJobOf(a.Job), a.Lane.Lane
	r := worker.room(load, lane)
	for _, c := range a.Start {
		lacks := job.needs()[c.Resource] - r.resources[c.Resource]
		if c.Kind == fsm.ChangeFreeMemory || c.Resource == "memory" {
			lacks = job.memory() - r.memory
		}
		if c.Kind == fsm.ChangeFreeSlot && c.Value != 1-r.slots || (c.Kind == fsm.ChangeFreeMemory || c.Kind == fsm.ChangeFreeResource) && c.Value != lacks {
			return fmt.Errorf("change %+v, but free is %+v", c, r)
		}
	}
	for _, l := range slices.Clone(load) {
		if r.slots > 0 && r.fits(job) {
			return nil
		}
		left := slices.DeleteFunc(slices.Clone(load), func(other naiveLoad) bool { return other == l })
		after := worker.room(left, lane)
		helps := l.lane == lane || job.memory() > r.memory && after.memory > r.memory
		for name, need := range job.needs() {
			helps = helps || need > r.resources[name] && after.resources[name] > r.resources[name]
		}
		if !helps {
			continue
		}
		if err := s.finish(uint64(a.Lane.Session), l.job.last); err != nil {
			return err
		}
		load, r = left, after
	}
	return nil
}

func frees(c fsm.Change) bool {
	return c.Kind == fsm.ChangeFreeSlot || c.Kind == fsm.ChangeFreeMemory || c.Kind == fsm.ChangeFreeResource
}

// comesNext claims until the job is handed out, which must be after exactly so many others.
func (s *still) comesNext(job fsm.JobID, session uint64, lane uint32, ahead int64) error {
	for n := int64(0); ; n++ {
		got, err := s.claimAndFinish(session, lane)
		switch {
		case err != nil:
			return err
		case got == job && n == ahead:
			return nil
		case got == job || got == 0 || n > ahead:
			return fmt.Errorf("claim %d of session %d lane %d got job %d; job %d should come after %d", n, session, lane, got, job, ahead)
		}
	}
}

// TestWhyIsTrue (D3): in a random state, for a random waiting job, exactly the stated changes are made; then the lane claims as many jobs as
// are said to go first, and the next is the job. Nothing happens meanwhile but what is stated; Insight.Why says what that means.
func TestWhyIsTrue(t *testing.T) {
	constraints, changes, states := map[fsm.ConstraintKind]int{}, map[fsm.ChangeKind]int{}, map[logv1.State]int{}
	asked, left := 0, 0
	eachCoveringSeed(t, *histories, func(seed uint64) error {
		h, m := newCoordinated(seed), fsm.New()
		h.links, h.resumes = nil, false // an answer assumes that no other job becomes due; see sameLinks for blocked jobs
		if h.theme == ofRoom {          // coordinators would hold most jobs back
			h.names = h.names[:1]
		}
		for range 20 + h.below(*batches) {
			b := h.batch()
			if h.observe(b, m.Apply(h.index, b)); slices.ContainsFunc(m.Passed(100), func(p fsm.PassedJob) bool { return p.Holder != "" }) {
				break // holds are rare and short
			}
		}
		s, err := stillAfter(h.history, m)
		if err == nil && h.one(3) {
			err = s.crowd(h.history)
		}
		if err != nil {
			return err
		}
		for range 4 {
			job := s.waiting(h.history)
			if job == nil {
				return nil
			}
			if _, _, live := s.holder(job.GetCoordinator()); !live { // nobody can let that claim end
				left++
				continue
			}
			a, ok := s.m.Insight().Why(fsm.JobID(job.GetId()))
			if !ok {
				return fmt.Errorf("job %d is not known", job.GetId())
			}
			asked++
			states[job.GetState()]++
			for _, c := range a.Constraints {
				constraints[c.Kind]++
			}
			for _, c := range a.Start {
				changes[c.Kind]++
			}
			if err := answerIsTrue(s, a); err != nil {
				return fmt.Errorf("job %v: %w\nanswer %+v\nstart %+v", job, err, a, a.Start)
			}
		}
		return nil
	})
	t.Logf("%d answers, %d left out since a claim of a gone worker lives in the coordinator; states %v, constraints %v, changes %v", asked, left, states,
		constraints, changes)
	for kind := fsm.BoundScheduled; kind <= fsm.BoundAffinity; kind++ {
		if constraints[kind] == 0 && *histories >= 300 {
			t.Errorf("no answer with the constraint %d", kind)
		}
	}
	for kind := fsm.ChangeWait; kind <= fsm.ChangeResumeLimit; kind++ {
		if changes[kind] == 0 && *histories >= 300 {
			t.Errorf("no answer with the change %d", kind)
		}
	}
}

func answerIsTrue(s *still, a *fsm.WhyAnswer) error {
	world, err := s.again()
	if err != nil {
		return err
	}
	if other, _ := world.m.Insight().Why(fsm.JobID(a.Job.GetId())); !sameAnswer(a, other) {
		return fmt.Errorf("a restored machine says %+v", other)
	}
	for _, line := range a.Lines {
		if line.Estimated {
			continue
		}
		if err := lineIsTrue(s, a, line); err != nil {
			return fmt.Errorf("line %+v: %w", line, err)
		}
	}
	switch {
	case s.expiresMeanwhile(a):
		return nil
	case a.Job.GetLimits().GetLimitedBy() != "" && a.Job.GetCoordinator() == "": // else jobs ahead in the coordinator may use up a limit
		return limitsOpen(s, a)
	case a.Estimated:
		return nil
	}
	session, lane, ahead, err := world.make(a)
	if err != nil {
		return err
	}
	if err := world.comesNext(fsm.JobID(a.Job.GetId()), session, lane, ahead); err != nil {
		return err
	}
	return lastChangeIsNeeded(s, a)
}

// expiresMeanwhile: a job reaches its deadline while the answer waits.
func (s *still) expiresMeanwhile(a *fsm.WhyAnswer) bool {
	return slices.ContainsFunc(s.all(), func(j *logv1.Job) bool {
		return slices.ContainsFunc(a.Start, func(c fsm.Change) bool { return j.GetStartByMs() != 0 && j.GetStartByMs() <= c.UntilMs })
	})
}

// lineIsTrue: a new worker without limits, that takes from this line alone, gets as many jobs as are said to be ahead, then this one.
func lineIsTrue(s *still, a *fsm.WhyAnswer, line fsm.LinePlace) error {
	world, err := s.again()
	if err == nil {
		err = world.silence(a.Job)
	}
	if err != nil {
		return err
	}
	session, err := world.fresh(line.Line + ":1000")
	if err != nil {
		return err
	}
	return world.comesNext(fsm.JobID(a.Job.GetId()), session, 0, int64(line.Ahead))
}

// lastChangeIsNeeded: without any one of the changes that lift a gate or free the lane, the job is not the next. (Claims ahead are exact
// already; a wait is left out of this as the clock stands.)
func lastChangeIsNeeded(s *still, a *fsm.WhyAnswer) error {
	for i, c := range a.Start {
		if c.Kind == fsm.ChangeAddLane || c.Kind == fsm.ChangeAddHandler || c.Kind == fsm.ChangeClaimsAhead {
			continue
		}
		if frees(c) && slices.ContainsFunc(a.Start, func(o fsm.Change) bool { return o != c && frees(o) }) {
			continue // one claim that ends can free both
		}
		world, err := s.again()
		if err != nil {
			return err
		}
		less := *a
		less.Start = slices.Delete(slices.Clone(a.Start), i, i+1)
		if c.Kind == fsm.ChangeCoordinator {
			if err := world.staysOut(&less); err != nil {
				return err
			}
			continue
		}
		session, lane, ahead, err := world.make(&less)
		if err != nil {
			return err
		}
		if world.comesNext(fsm.JobID(a.Job.GetId()), session, lane, ahead) == nil {
			return fmt.Errorf("%w: without %+v", errNotMinimal, c)
		}
	}
	return nil
}

func sameAnswer(a, b *fsm.WhyAnswer) bool {
	x, y := *a, *b
	if string(wire(x.Job)) != string(wire(y.Job)) {
		return false
	}
	x.Job, y.Job = nil, nil
	return fmt.Sprintf("%+v", flat(&x)) == fmt.Sprintf("%+v", flat(&y))
}

// flat replaces pointers by what they point to.
func flat(a *fsm.WhyAnswer) []any {
	out := []any{a.Index, a.ClockMs, a.Lines, a.Start, a.Steps.String(), a.Estimated}
	name := func(l *fsm.LaneName) any {
		if l == nil {
			return nil
		}
		return []any{l.Session, l.Worker, l.Lane, l.Spec.String()}
	}
	out = append(out, name(a.Lane))
	for _, c := range a.Constraints {
		lane := name(c.Lane)
		c.Lane = nil
		out = append(out, c, lane)
	}
	return out
}

// TestWhyOfOthers: a job that does not wait has no lines, constraints or changes, and an unknown one has no answer.
func TestWhyOfOthers(t *testing.T) {
	eachSeed(t, func(seed uint64) error {
		m := runHistory(seed, *batches)
		list, _ := m.Insight().Jobs(fsm.JobFilter{Limit: 1 << 20})
		in := m.Insight()
		if _, ok := in.Why(1 << 60); ok {
			return errors.New("a job that never was has an answer")
		}
		reasons := in.Reasons()
		for _, j := range list {
			a, ok := in.Why(fsm.JobID(j.GetId()))
			if !ok || a.Job.GetId() != j.GetId() || a.Index != m.AppliedIndex() {
				return fmt.Errorf("job %v: %+v %v", j, a, ok)
			}
			waits := j.GetState() == logv1.State_STATE_PENDING || j.GetState() == logv1.State_STATE_SCHEDULED
			if j.GetState() == logv1.State_STATE_RUNNING && j.GetResume().GetResumes() { // its next step can wait for its limits
				a.Constraints = slices.DeleteFunc(a.Constraints, func(c fsm.Constraint) bool {
					return c.Kind == fsm.BoundLimitRate || c.Kind == fsm.BoundLimitPaused
				})
			}
			if !waits && (len(a.Lines)+len(a.Constraints)+len(a.Start) > 0 || a.Lane != nil) {
				return fmt.Errorf("job %v does not wait, but %+v", j, a)
			}
			brief := reasons.Of(fsm.JobID(j.GetId()))
			if !waits {
				if brief != nil {
					return fmt.Errorf("job %v does not wait, but in a list %+v", j, brief)
				}
				continue
			}
			if got, want := boundBy(brief), boundBy(a); got != want || (brief.Lane == nil) != (a.Lane == nil) {
				return fmt.Errorf("job %v in a list: %s, want %s", j, got, want)
			}
		}
		return nil
	})
}

// boundBy lists what binds a job, but not the jobs that go first.
func boundBy(a *fsm.WhyAnswer) (text string) {
	for _, c := range a.Constraints {
		if c.Kind == fsm.BoundBehind {
			continue
		}
		lane := ""
		if c.Lane != nil {
			lane = fmt.Sprint(c.Lane.Worker, c.Lane.Lane)
		}
		c.Lane = nil
		text += fmt.Sprintf("%+v %s; ", c, lane)
	}
	return text
}

// TestInsightIsACopy: an answer stays the same while the machine goes on, and may be worked out meanwhile (under -race).
func TestInsightIsACopy(t *testing.T) {
	h, m := newHistory(5), fsm.New()
	step := func() {
		b := h.batch()
		h.observe(b, m.Apply(h.index, b))
	}
	for len(waitingJobs(m)) < 5 {
		step()
	}
	id, in := fsm.JobID(waitingJobs(m)[0].GetId()), m.Insight()
	want, _ := in.Why(id)
	done := make(chan bool)
	go func() {
		same := true
		for range 100 {
			got, ok := in.Why(id)
			same = same && ok && sameAnswer(got, want)
		}
		done <- same
	}()
	for range 300 {
		step()
	}
	if !<-done {
		t.Error("the answer changed")
	}
}

// BenchmarkWhy asks about a job in the middle of 1,000,000 waiting ones, with 100 workers whose lanes are full (aim: at most 50 ms).
func BenchmarkWhy(b *testing.B) {
	for _, c := range []struct{ waiting, users int }{{1_000, 10}, {1_000_000, 1}, {1_000_000, 1_000}, {1_000_000, 100_000}, {1_000_000, 1_000_000}} {
		b.Run(fmt.Sprintf("waiting=%d/users=%d", c.waiting, c.users), func(b *testing.B) {
			l := newLoaded(b, c.waiting, c.users, 0)
			l.crowd(b)
			l.apply(settingsCommand(&logv1.Settings{MaxRunningPerUser: proto.Int64(1 << 20)}))
			best, worst := time.Hour, time.Duration(0)
			for b.Loop() {
				start := time.Now()
				if _, ok := l.m.Insight().Why(fsm.JobID(c.waiting / 2)); !ok {
					b.Fatal("no answer")
				}
				best, worst = min(best, time.Since(start)), max(worst, time.Since(start))
			}
			b.ReportMetric(float64(best.Microseconds())/1000, "best-ms")
			b.ReportMetric(float64(worst.Microseconds())/1000, "worst-ms")
		})
	}
}

// crowd registers 100 workers with three lanes each, and fills them.
func (l *loaded) crowd(b *testing.B) {
	for i := range 100 {
		res := l.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: fmt.Sprintf("w%d", i), Nonce: 2,
			Lanes: lanesOf("default:1 default>*:2 *:1@1GiB")}}}).Results[0]
		for lane, slots := range []int{1, 2, 1} {
			for range slots {
				l.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: res.GetSession().GetSession(), Lane: uint32(lane)}}})
			}
		}
	}
}

// BenchmarkInsight is the time for which Apply has to wait for an insight, and what the cycles after it cost, which copy what they touch.
func BenchmarkInsight(b *testing.B) {
	for _, waiting := range []int{1_000, 1_000_000} {
		b.Run(fmt.Sprintf("waiting=%d", waiting), func(b *testing.B) {
			l := newLoaded(b, waiting, 1_000, 0)
			b.Run("alone", func(b *testing.B) {
				for b.Loop() {
					l.m.Insight()
				}
			})
			b.Run("cycle", func(b *testing.B) {
				for b.Loop() {
					l.cycle(b)
				}
			})
			b.Run("cycle-after", func(b *testing.B) {
				for b.Loop() {
					l.m.Insight()
					l.cycle(b)
				}
			})
		})
	}
}

// BenchmarkOrder previews the next 20 and 1,000 jobs.
func BenchmarkOrder(b *testing.B) {
	l := newLoaded(b, 1_000_000, 1_000, 0)
	for _, n := range []int{20, 1000} {
		b.Run(fmt.Sprintf("n=%d", n), func(b *testing.B) {
			for b.Loop() {
				if list, _ := l.m.OrderOfQueue("default", n); len(list) != n {
					b.Fatal(len(list))
				}
			}
		})
	}
}

// BenchmarkCycleBesideWhy is what a job's whole cycle among 1,000,000 waiting ones takes while somebody asks why five times a second, and
// while nobody does.
func BenchmarkCycleBesideWhy(b *testing.B) {
	l := newLoaded(b, 1_000_000, 1_000, 0)
	var apply sync.Mutex // as a node has it
	cycles := func() (took []time.Duration) {
		for began := time.Now(); time.Since(began) < 3*time.Second; {
			start := time.Now()
			apply.Lock()
			l.cycle(b)
			apply.Unlock()
			took = append(took, time.Since(start))
		}
		slices.Sort(took)
		return took
	}
	report := func(name string, took []time.Duration) {
		b.ReportMetric(float64(took[len(took)/2].Nanoseconds())/1000, name+"-p50-us")
		b.ReportMetric(float64(took[len(took)*99/100].Nanoseconds())/1000, name+"-p99-us")
		b.ReportMetric(float64(took[len(took)-1].Nanoseconds())/1000, name+"-max-us")
	}
	for b.Loop() {
		report("quiet", cycles())
		done := make(chan struct{})
		var asker sync.WaitGroup
		asker.Go(func() {
			for tick := time.Tick(200 * time.Millisecond); ; {
				select {
				case <-done:
					return
				case <-tick:
					apply.Lock()
					insight := l.m.Insight()
					apply.Unlock()
					if _, ok := insight.Why(500_000); !ok {
						b.Error("no answer")
						return
					}
				}
			}
		})
		report("asked", cycles())
		close(done)
		asker.Wait()
	}
}
