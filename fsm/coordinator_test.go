package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestCoordinators: in random histories with coordinators a machine and one that is restored at random points agree in every answer and in
// their digests, invariants hold, no two jobs of a coordinator run at once, and no lane finds a job without being woken.
func TestCoordinators(t *testing.T) {
	claims := 0
	eachSeed(t, func(seed uint64) error {
		h, m, half := newCoordinated(seed), fsm.New(), fsm.New()
		h.extremes = h.one(2)
		parked := parkedLanes{}
		for i := range *batches {
			if h.one(6) {
				var err error
				if half, err = restored(half); err != nil {
					return fmt.Errorf("index %d: restore: %w", h.index, err)
				}
			}
			b := h.batch()
			out := m.Apply(h.index, b)
			if err := sameOutcome(out, half.Apply(h.index, b)); err != nil {
				return fmt.Errorf("index %d: restored: %w", h.index, err)
			}
			h.observe(b, out)
			if err := errors.Join(m.CheckInvariants(), oneAtATime(m, &claims), parked.after(m, out)); err != nil {
				return fmt.Errorf("index %d: %w", h.index, err)
			}
			if i%8 == 0 {
				if err := half.CheckInvariants(); err != nil || digest(t, m) != digest(t, half) {
					return fmt.Errorf("index %d: another digest, or %w", h.index, err)
				}
			}
		}
		return nil
	})
	if t.Logf("%d times a job of a coordinator ran", claims); claims < *histories {
		t.Error("too few")
	}
}

// oneAtATime looks at states alone. That a cancelled job holds its coordinator until its claim ends is for CheckInvariants to see.
func oneAtATime(m *fsm.Machine, claims *int) error {
	runs := map[string]uint64{}
	list, _ := m.Insight().Jobs(fsm.JobFilter{Limit: 1 << 20, States: []logv1.State{logv1.State_STATE_RUNNING}})
	for _, j := range list {
		c := j.GetCoordinator()
		if c == "" {
			continue
		}
		if runs[c] != 0 {
			return fmt.Errorf("jobs %d and %d of coordinator %s run", runs[c], j.GetId(), c)
		}
		runs[c] = j.GetId()
		*claims++
		if v, _, _, ok := m.Coordinator(c, 0); !ok || uint64(v.Busy) != j.GetId() {
			return fmt.Errorf("coordinator %s is %+v, but job %d runs", c, v, j.GetId())
		}
	}
	return nil
}

// TestCoordinatorBytes: the name counts, in the state and when there is room for one more job or not.
func TestCoordinatorBytes(t *testing.T) {
	s := &still{m: fsm.New(), wall: 1_000_000}
	enqueue := func(coordinator string) bool {
		out := s.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Coordinator: coordinator}}}}})
		return out.Results[0].GetEnqueue().GetOutcomes()[0].GetJob() != 0
	}
	name := strings.Repeat("c", 100)
	sizes := []int64{0, 0}
	for i, coordinator := range []string{"", name} {
		before := s.m.Totals().Bytes
		if !enqueue(coordinator) {
			t.Fatal("refused")
		}
		sizes[i] = s.m.Totals().Bytes - before
	}
	if sizes[1]-sizes[0] != 100 {
		t.Errorf("a job takes %d bytes, with a coordinator %d", sizes[0], sizes[1])
	}
	s.apply(settingsCommand(&logv1.Settings{MaxStateBytes: proto.Int64(1 << 30)}))
	record := s.m.Totals().Bytes // of the change of settings, which is recorded each time
	s.apply(settingsCommand(&logv1.Settings{MaxStateBytes: proto.Int64(1 << 30)}))
	record = s.m.Totals().Bytes - record
	most := s.m.Totals().Bytes + record + sizes[0] + 50 // more than the steps of a job
	s.apply(settingsCommand(&logv1.Settings{MaxStateBytes: proto.Int64(most)}))
	if enqueue(name) {
		t.Error("a name for which there is no room was taken")
	}
	if !enqueue("") {
		t.Error("a job for which there is room was refused")
	}
}

// TestRestoreChecksCoordinators: a snapshot in which two claims of one coordinator live is refused.
func TestRestoreChecksCoordinators(t *testing.T) {
	s := &still{m: fsm.New(), wall: 1_000_000}
	session, err := s.fresh("*:4")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"i", "j"} {
		s.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Coordinator: name}}}}},
			&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}})
	}
	whole := snapshotBytes(t, s.m)
	bad := changed(t, framesOf(whole), frameJob, &logv1.JobRecord{}, func(r *logv1.JobRecord) { r.Job.Coordinator = "j" })
	var damaged *fsm.DamagedError
	if _, err := fsm.Restore(bytes.NewReader(sealed(whole[:headSize], bad))); !errors.As(err, &damaged) || !strings.Contains(err.Error(), "two live claims") {
		t.Errorf("restored: %v", err)
	}
}

// TestCoordinatorsPage: pages by name, and what a coordinator that exists is.
func TestCoordinatorsPage(t *testing.T) {
	s := &still{m: fsm.New(), wall: 1_000_000}
	for _, name := range []string{"c", "a", "b", "d"} {
		s.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Coordinator: name, DelayMs: 500}}}}})
	}
	var got []string
	pages := 0
	for after := ""; ; pages++ {
		list, next := s.m.Coordinators(after, 2)
		for _, v := range list {
			got = append(got, v.Name)
		}
		if after = next; next == "" {
			break
		}
	}
	if strings.Join(got, "") != "abcd" || pages != 1 {
		t.Errorf("%v in %d pages", got, pages+1)
	}
	if list, next := s.m.Coordinators("", 0); len(list) != 0 || next != "" {
		t.Errorf("a page of nothing: %v %q", list, next)
	}
	if _, _, _, ok := s.m.Coordinator("e", 1); ok {
		t.Error("a coordinator that nothing names exists")
	}
}

// coordinated is a history of which most jobs have one of a few coordinators.
type coordinated struct {
	*history
	names []string
	given map[*logv1.NewJob]bool // a command that is sent again stays what it was
}

func newCoordinated(seed uint64) *coordinated {
	c := &coordinated{history: newHistory(seed), given: map[*logv1.NewJob]bool{}}
	c.links, c.resumes = nil, false // previews and explanations assume that no other job becomes pending
	c.names = []string{"", "i", "j", "k", "team/l.1"}[:2+c.below(4)]
	return c
}

func (c *coordinated) batch() *logv1.Batch {
	b := c.history.batch()
	for _, command := range b.Commands {
		for _, j := range command.GetEnqueue().GetJobs() {
			if !c.given[j] && b.GetRules() >= 5 {
				j.Coordinator = pick(&c.dice, c.names...)
			}
			c.given[j] = true
		}
	}
	return b
}

// silence cancels what coordinators hold back, but for the line of one job: so no coordinator lets in its next job.
func (s *still) silence(job *logv1.Job) error {
	list, _ := s.m.Coordinators("", 1<<20)
	for _, v := range list {
		_, line, _, _ := s.m.Coordinator(v.Name, 1<<20)
		for _, id := range line {
			if v.Name == job.GetCoordinator() || v.Busy == 0 && id == v.Head {
				continue
			}
			if err := s.cancel(uint64(id)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *still) cancel(id uint64) error {
	_, err := s.do(&logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: id}}})
	return err
}

// holder is the session of the claim that lives in a coordinator, if it is live itself.
func (s *still) holder(coordinator string) (session, fence uint64, live bool) {
	v, _, _, _ := s.m.Coordinator(coordinator, 0)
	j, busy := s.m.Job(v.Busy)
	if !busy {
		return 0, 0, true
	}
	for _, w := range s.m.Workers(0, 1<<20) {
		for _, f := range w.Fences {
			if f == j.GetFence() {
				return uint64(w.Session), f, true
			}
		}
	}
	return 0, 0, false
}

// finishSequence ends what runs in the job's coordinator, and cancels what waits before the job.
func (s *still) finishSequence(job *logv1.Job, c fsm.Change) error {
	_, line, _, _ := s.m.Coordinator(c.Coordinator, 1<<20)
	ended := int64(0)
	if session, fence, _ := s.holder(c.Coordinator); fence != 0 {
		if err := s.finish(session, fence); err != nil {
			return err
		}
		ended++
	}
	for _, id := range line {
		j, _ := s.m.Job(id)
		if j.GetFirstDueMs() > job.GetFirstDueMs() || j.GetFirstDueMs() == job.GetFirstDueMs() && j.GetId() >= job.GetId() {
			break
		}
		if err := s.cancel(uint64(id)); err != nil {
			return err
		}
		ended++
	}
	if ended != c.Value && !c.More || c.More && ended <= c.Value {
		return fmt.Errorf("%d jobs of the coordinator ended, said was %+v", ended, c)
	}
	return nil
}

// staysOut: after all changes that do not lie in a lane, and as long as nothing of its coordinator ends, nobody gets the job, whatever else is
// claimed.
func (s *still) staysOut(a *fsm.WhyAnswer) error {
	a.Start = slices.DeleteFunc(a.Start, func(c fsm.Change) bool {
		return slices.Contains([]fsm.ChangeKind{fsm.ChangeAddLane, fsm.ChangeAddHandler, fsm.ChangeClaimsAhead}, c.Kind) || frees(c)
	})
	if _, _, _, err := s.make(a); err != nil {
		return err
	}
	session, err := s.fresh(a.Job.GetQueue() + ":1000")
	if err != nil {
		return err
	}
	for {
		res, err := s.do(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: session}}})
		if err != nil || res.GetClaim().GetFence() == 0 {
			return err
		}
		if res.GetClaim().GetJob().GetId() == a.Job.GetId() {
			return fmt.Errorf("%w: nothing of its coordinator ended", errNotMinimal)
		}
	}
}
