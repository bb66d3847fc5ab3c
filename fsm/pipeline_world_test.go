package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file has the users and the worker of TestPipelinePromises.

// pipelineStep is a place in a pipeline, as its user knows it.
type pipelineStep struct {
	origin, job, batch uint64
	after, members     []uint64
	isBatch, tolerant  bool
	callbackOf         uint64

	state        logv1.State // of job
	busySince    uint64      // the index of the entry that added job
	claims       int
	stored       bool
	started      bool // job has been pending
	byHand       bool // job is a plain retry
	stopped      bool // job was cancelled on purpose
	abandoned    bool // job is a batch whose members were cancelled
	byFailure    bool // a prerequisite cancelled job
	successes    int
	succeededAt  uint64 // index
	calledBackOn uint64 // the newest job of this step that a callback has seen
	hasCallback  bool
	muted        bool // one of its callbacks was cancelled

	resumableStep
}

type pipelines struct {
	dice
	m, twin     *fsm.Machine
	rules       uint32
	index       uint64
	nowMs       int64
	session     uint64
	steps       map[uint64]*pipelineStep // by origin
	ofJob       map[uint64]*pipelineStep
	final       map[uint64]string // what each finished job said first
	held        map[uint64]uint64 // jobs by fence
	named       []uint64          // the origins that the command of this entry retries
	lags        bool              // follow-ups get little time
	lossy       bool              // a caller deleted a job, or a quota refused one
	upgradedAt  uint64
	resumes     bool           // handlers save, enqueue children and suspend
	generations map[uint64]int // of each claim's step when it began
	trail       []string
	seen        map[string]int
}

func (w *pipelines) failf(format string, args ...any) {
	text := fmt.Sprintf(format, args...) + "\n" + tail(w.trail)
	for _, id := range sortedKeys(w.ofJob) {
		if j, stored := w.m.Job(fsm.JobID(id)); stored && !j.GetLineage().GetReplaced() {
			text += fmt.Sprintf("job %d %s {%v} {%v} {%v} {%v}\n", id, stateText(j.GetState()), j.GetLimits(), j.GetPrerequisites(), j.GetLineage(), j.GetResume())
		}
	}
	panic(text)
}

func newPipelines(seed uint64, resumes bool, seen map[string]int) *pipelines {
	w := &pipelines{dice: dice{seed}, m: fsm.New(), twin: fsm.New(), rules: fsm.Rules, nowMs: 1_700_000_000_000, seen: seen,
		steps: map[uint64]*pipelineStep{}, ofJob: map[uint64]*pipelineStep{}, final: map[uint64]string{}, held: map[uint64]uint64{},
		generations: map[uint64]int{}, resumes: resumes}
	if w.one(4) {
		w.rules = 8
	}
	w.apply(settingsCommand(&logv1.Settings{WorkerBackoffMs: proto.Int64(0), RetentionJobs: proto.Int64(pick[int64](&w.dice, 0, 5, 1000)),
		Limits: &logv1.Limits{MaxAttempts: proto.Int32(1)}}))
	w.register()
	return w
}

func (w *pipelines) register() {
	w.session = w.apply(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: w.index, Resumable: w.rules >= 9,
		Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 1000}}}}}).GetSession().GetSession()
}

// apply applies one entry, also to a twin that is restored now and then, and checks the promises.
func (w *pipelines) apply(c *logv1.Command) (res *logv1.Result) {
	if w.index++; w.index > 10_000 {
		w.failf("the jobs never come to rest")
	}
	b := &logv1.Batch{Rules: w.rules, NowMs: w.nowMs, MonotonicMs: 1, Leadership: 1}
	if c != nil {
		b.Commands = []*logv1.Command{c}
	}
	if w.lags {
		work := w.below(4)
		w.m.LimitFollowUps(work)
		w.twin.LimitFollowUps(work)
	}
	out := w.m.Apply(w.index, b)
	if w.twin.Apply(w.index, reread(b)); c != nil {
		res = out.Results[0]
	}
	w.trail = append(w.trail, fmt.Sprintf("%d (rules %d) %v\n\t-> %s", w.index, w.rules, c, describeOutcome(res, out)))
	w.observe(c, res, out)
	if w.named = nil; w.one(10) {
		w.checkFinishedJobs()
		w.compareTwin()
	}
	return res
}

func describeOutcome(res *logv1.Result, out fsm.Outcome) string {
	text := fmt.Sprint(res)
	if claim := res.GetClaim(); claim != nil {
		text = fmt.Sprint("claim ", claim.GetFence(), " of job ", claim.GetJob().GetId())
	}
	for _, e := range out.Events {
		text += fmt.Sprintf(" [%d %s]", e.Job, stateText(e.State))
	}
	return strings.Join(strings.Fields(text), " ")
}

func (w *pipelines) compareTwin() {
	var ours, theirs bytes.Buffer
	_, _ = w.m.Snapshot().WriteTo(&ours)
	if _, _ = w.twin.Snapshot().WriteTo(&theirs); !bytes.Equal(ours.Bytes(), theirs.Bytes()) {
		w.failf("the restored machine went on differently")
	}
	err := w.m.CheckInvariants()
	if err == nil {
		w.twin, err = fsm.Restore(&theirs)
	}
	if err != nil {
		w.failf("%v", err)
	}
}

func (w *pipelines) drain() {
	lags := w.lags
	for w.lags = false; w.m.HasFollowUps(); {
		w.apply(nil)
	}
	w.lags = lags
	w.checkSuspensions()
}

func (w *pipelines) all(keep func(*pipelineStep) bool) (list []*pipelineStep) {
	for _, origin := range sortedKeys(w.steps) {
		if s := w.steps[origin]; s.stored && keep(s) {
			list = append(list, s)
		}
	}
	return list
}

// some returns a stored step, preferably one that matches, or nil.
func (w *pipelines) some(keep func(*pipelineStep) bool) *pipelineStep {
	anyOne := w.one(8)
	if list := w.all(func(s *pipelineStep) bool { return anyOne || keep(s) }); len(list) > 0 {
		return pick(&w.dice, list...)
	}
	return nil
}

// idOf returns one of the IDs that lead to a step.
func (w *pipelines) idOf(s *pipelineStep) uint64 { return pick(&w.dice, s.origin, s.job) }

func isUnsuccessful(s *pipelineStep) bool { return s.state > logv1.State_STATE_SUCCEEDED }

// grow adds a chain, a batch or a single job, at the top or inside a batch.
func (w *pipelines) grow() {
	var batch uint64
	if s := w.some(func(s *pipelineStep) bool { return s.isBatch && !isFinal(s.state) }); s != nil && s.isBatch && w.depth(s) < 4 && !w.one(4) {
		batch = s.origin
	}
	e := &logv1.Enqueue{AllOrNothing: true}
	for i := range pick(&w.dice, 1, 1, 2, 3, 4) {
		l := &logv1.Limits{Open: proto.Bool(w.one(4))}
		if batch != 0 {
			l.Batch = proto.Uint64(w.idOf(w.steps[batch]))
		}
		if w.one(5) {
			l.When = logv1.When_WHEN_ENDED.Enum()
		}
		for range pick(&w.dice, 0, 0, 1, 2, 7) {
			if s := w.some(func(s *pipelineStep) bool { return s.batch == batch }); s != nil && (batch == 0 || s.batch == batch) && s.callbackOf == 0 {
				l.After = append(l.After, w.idOf(s))
			}
		}
		slices.Sort(l.After)
		if l.After = slices.Compact(l.After); i > 0 && w.rules >= 9 {
			l.AfterPositions = []uint32{uint32(pick(&w.dice, i-1, i-1, w.below(i)))}
		}
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "step", Limits: l, DelayMs: pick[int64](&w.dice, 0, 0, 0, 0, 0, 0, 0, 20_000)})
	}
	if w.rules >= 9 && w.one(3) {
		e.Jobs = append(e.Jobs, &logv1.NewJob{Kind: "callback", Limits: &logv1.Limits{AfterPositions: []uint32{uint32(w.below(len(e.Jobs)))},
			When: logv1.When_WHEN_ENDED.Enum(), Callback: proto.Bool(true)}})
	}
	w.apply(&logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
}

func (w *pipelines) depth(s *pipelineStep) int {
	if s.batch == 0 {
		return 0
	}
	return 1 + w.depth(w.steps[s.batch])
}

func (w *pipelines) claim() bool {
	return w.apply(&logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: w.session}}}).GetClaim().GetFence() != 0
}

func (w *pipelines) finish(fence uint64, succeeds bool) {
	f := &logv1.Finish{Session: w.session, Fence: fence, Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "down"}}}
	if succeeds {
		f.Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: []byte("done")}}
	}
	w.endClaim(f)
}

func (w *pipelines) seal(s *pipelineStep) {
	w.apply(&logv1.Command{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: w.idOf(s)}}})
}

func (w *pipelines) repair(s *pipelineStep) *logv1.Result {
	for _, other := range w.steps { // the ID of a callback leads to its newest copy
		if other == s || s.callbackOf != 0 && other.callbackOf == s.callbackOf {
			w.named = append(w.named, other.origin)
		}
	}
	return w.apply(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: w.idOf(s), Repair: true}}})
}

// isLinked reports whether a plain retry of a step takes its place.
func (w *pipelines) isLinked(s *pipelineStep) bool {
	return s.callbackOf == 0 && (s.isBatch || s.batch != 0 || len(s.after) > 0 || s.job != s.origin || s.parent != 0 || len(s.saved) > 0 ||
		len(w.all(func(other *pipelineStep) bool { return slices.Contains(other.after, s.origin) })) > 1)
}

func (w *pipelines) retryMany(repair bool) {
	c := &logv1.RetryMany{Repair: repair}
	for _, s := range w.all(func(s *pipelineStep) bool { return isUnsuccessful(s) && (repair || w.isLinked(s)) && w.one(2) }) {
		if c.Jobs = append(c.Jobs, s.job); !repair {
			w.named = append(w.named, s.origin)
		}
	}
	slices.Reverse(c.Jobs)
	w.apply(&logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: c}})
}

// restore continues from a backup of the present state, which ends every claim.
func (w *pipelines) restore() {
	var err error
	for _, m := range []**fsm.Machine{&w.m, &w.twin} {
		if *m, err = fsm.Reopen(*m, fsm.Reopening{Epoch: (*m).Epoch() + 1}); err != nil {
			w.failf("%v", err)
		}
	}
	clear(w.held)
	for _, s := range w.steps {
		s.claims = 0
	}
	for _, s := range w.all(func(s *pipelineStep) bool { return s.waits != nil }) { // the claim of its last child may have ended
		if j, _ := w.m.Job(fsm.JobID(s.job)); j.GetState() == logv1.State_STATE_PENDING {
			w.checkResumption(s)
		}
	}
	w.register()
}

// act does one random thing.
func (w *pipelines) act() {
	if w.resumes && w.rules >= 9 && w.one(3) {
		w.resume()
		return
	}
	unsuccessful, repairs := w.some(isUnsuccessful), w.rules >= 9
	switch n := w.below(100); {
	case n < 16 && len(w.steps) < 60:
		w.grow()
	case n < 38:
		w.claim()
	case n < 62:
		if len(w.held) > 0 {
			w.finish(pick(&w.dice, sortedKeys(w.held)...), !w.one(3))
		}
	case n < 70:
		if s := w.some(func(s *pipelineStep) bool { return s.isBatch }); s != nil {
			w.seal(s)
		}
	case n < 74:
		if s := w.some(func(s *pipelineStep) bool { return s.state != logv1.State_STATE_SUCCEEDED }); s != nil {
			w.apply(cancelCommand(w.idOf(s)))
		}
	case n < 78:
		w.lags = !w.lags
	case !repairs:
		if w.one(4) {
			w.upgrade()
		}
	case n < 83 && unsuccessful != nil && w.isLinked(unsuccessful):
		w.named = []uint64{unsuccessful.origin}
		w.apply(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: w.idOf(unsuccessful)}}})
	case n < 91 && unsuccessful != nil:
		w.repair(unsuccessful)
	case n < 94:
		w.retryMany(w.one(2))
	case n < 98:
		w.nowMs += pick[int64](&w.dice, 11_000, 11_000, 11_000, 11_000, 11_000, 11_000, 11_000, dayMillis)
		w.apply(nil)
	case n < 99:
		w.restore()
	case w.one(4) && unsuccessful != nil:
		w.lossy = true
		w.apply(&logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: w.idOf(unsuccessful)}}})
	case w.one(4):
		w.lossy = true
		w.apply(settingsCommand(&logv1.Settings{MaxJobsPerUser: proto.Int64(int64(w.m.Totals().Jobs + 2))}))
	}
}

// upgrade raises the format version. Repairs then also bring back what a failure cancelled before it.
func (w *pipelines) upgrade() {
	w.rules, w.upgradedAt = fsm.Rules, w.index+1
	w.apply(&logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: w.session, Resumable: true}}})
}

// work lets every job succeed that can run.
func (w *pipelines) work() {
	w.lags = false
	for busy := true; busy; {
		busy = len(w.held) > 0
		for _, s := range w.all(func(s *pipelineStep) bool { return s.isBatch }) {
			if j, _ := w.m.Job(fsm.JobID(s.job)); j.GetPrerequisites().GetOpen() {
				w.seal(s)
			}
		}
		for _, fence := range sortedKeys(w.held) {
			w.handle(fence)
		}
		for w.drain(); w.claim(); {
			busy = true
		}
		if waiting := w.all(func(s *pipelineStep) bool { return !isFinal(s.state) }); !busy && len(waiting) > 0 {
			if !slices.ContainsFunc(waiting, func(s *pipelineStep) bool { j, _ := w.m.Job(fsm.JobID(s.job)); return j.GetDueMs() > w.nowMs }) {
				w.failf("job %d waits forever", waiting[0].job)
			}
			w.nowMs, busy = w.nowMs+20_000, true
		}
	}
}
