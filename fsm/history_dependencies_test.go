package fsm_test

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// drawnLinks are the jobs that a history can name as prerequisites and batches.
type drawnLinks struct {
	commands map[*logv1.Command]bool // that addDependencies made
	jobs     []drawnJob
	batches  []drawnJob
}

type drawnJob struct {
	id, batch uint64
	user      string
}

// addDependencies adds unique jobs, dependent jobs and batches, and workers that finish them.
func (h *history) addDependencies(b *logv1.Batch) {
	if h.links == nil || h.now < 8 {
		return
	}
	for h.now >= fsm.RepairRules && !h.noRepairs && !h.one(3) {
		c := pick(&h.dice, (*history).retryLinked, (*history).retryLinked, (*history).enqueueChain)(h)
		h.sign(c)
		b.Commands = append(b.Commands, c)
	}
	if h.one(100) && len(h.schedules) == 0 {
		h.wall += dayMillis
	}
	for range h.below(7) {
		c := pick(&h.dice, (*history).enqueueLinked, (*history).enqueueLinked, (*history).enqueueLinked, (*history).endBatch,
			(*history).work, (*history).work, (*history).work, (*history).fill)(h)
		if h.sign(c); c != nil {
			b.Commands = append(b.Commands, c)
		}
	}
}

// retryLinked retries or repairs recent jobs, which may be retries themselves.
func (h *history) retryLinked() *logv1.Command {
	id := func() uint64 { return pick(&h.dice, h.recent(h.links.jobs).id, h.recent(h.links.batches).id, h.job()) }
	if h.one(4) {
		many := &logv1.RetryMany{Jobs: []uint64{id(), id(), id()}, Repair: h.one(2), Named: h.one(3)}
		return &logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: many}}
	}
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: id(), Repair: !h.one(3)}}})
}

// enqueueChain is enqueueLinked with positions and callbacks, of which some are invalid.
func (h *history) enqueueChain() *logv1.Command {
	c := h.enqueueLinked()
	e := c.GetEnqueue()
	e.AllOrNothing = !h.one(20)
	for i, j := range e.Jobs[1:] {
		if j.User = e.Jobs[0].User; h.one(3) {
			j.Limits = &logv1.Limits{When: logv1.When_WHEN_ENDED.Enum(), Callback: proto.Bool(true)}
		}
		j.Limits.AfterPositions = []uint32{uint32(h.below(i+1)) + uint32(count(h.one(30)))}
	}
	return c
}

func (h *history) recent(list []drawnJob) drawnJob {
	if len(list) == 0 || h.one(25) {
		return drawnJob{id: h.job(), user: pick(&h.dice, drawnUsers...)}
	}
	return list[len(list)-1-h.below(min(len(list), 3))]
}

func (h *history) endBatch() *logv1.Command {
	id := h.recent(h.links.batches).id
	if h.one(5) {
		return &logv1.Command{Op: &logv1.Command_Cancel{Cancel: &logv1.Cancel{Job: id}}}
	}
	return h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: id}}})
}

func (h *history) enqueueLinked() *logv1.Command {
	e := &logv1.Enqueue{AllOrNothing: h.one(4)}
	for range 1 + h.below(3) {
		j := h.newJob()
		if j.Limits == nil {
			j.Limits = &logv1.Limits{}
		}
		if !h.one(4) {
			j.IdempotencyKey = ""
		}
		if h.flavored != nil {
			h.flavorJob(j)
		}
		if j.User = drawnUsers[h.below(2)]; h.one(3) {
			h.makeUnique(j)
		}
		if j.Limits.Unique == nil || h.one(4) {
			h.makeDependent(j)
		}
		e.Jobs = append(e.Jobs, j)
	}
	c := h.numbered(h.session(), &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})
	if h.links.commands[c] = true; h.flavored != nil {
		h.flavored[c] = true
	}
	return c
}

func (h *history) makeUnique(j *logv1.NewJob) {
	l := j.Limits
	j.Kind, j.Queue, j.Payload = "k", pick(&h.dice, "q", "q", "", "default"), []byte(letters(pick[int64](&h.dice, 0, 3, 40, 900, 2_500)))
	if !h.one(30) {
		l.Unique = proto.String(pick(&h.dice, "a", "b"))
	}
	if h.one(2) {
		if l.DebounceMs = proto.Int64(pick[int64](&h.dice, 300, 2_000, 6_000)); h.one(2) {
			l.MaxDebounceMs = proto.Int64(l.GetDebounceMs() + pick[int64](&h.dice, 0, 1_000, 1_000, -1))
		}
		if h.one(10) {
			return
		}
		j.DelayMs, j.RunAtMs = 0, 0
	}
	if h.one(3) && (l.DebounceMs == nil || h.one(10)) {
		l.UniqueUntil = logv1.UniqueUntil_UNIQUE_UNTIL_ENDED.Enum()
	}
}

func (h *history) makeDependent(j *logv1.NewJob) {
	l := j.Limits
	if h.one(2) {
		l.When = pick(&h.dice, logv1.When_WHEN_ENDED, logv1.When_WHEN_ENDED, logv1.When_WHEN_SUCCEEDED).Enum()
	}
	if h.one(5) {
		l.Open = proto.Bool(true)
	}
	if !h.one(3) && (l.Open == nil || h.one(3)) {
		batch := h.recent(h.links.batches)
		l.Batch, j.User = &batch.id, batch.user
	}
	if h.one(2) {
		return
	}
	fitting := slices.DeleteFunc(slices.Clone(h.links.jobs), func(o drawnJob) bool { return o.user != j.User || l.Batch != nil && o.batch != *l.Batch })
	for range min(len(fitting), 1+h.below(3)) {
		l.After = append(l.After, h.recent(fitting).id)
	}
	slices.Sort(l.After)
	l.After = slices.Compact(l.After)
}

func (h *history) observeLinks(c *logv1.Command, result *logv1.EnqueueResult) {
	if h.links == nil || !h.links.commands[c] {
		return
	}
	for i, o := range result.GetOutcomes() {
		if n := c.GetEnqueue().GetJobs()[i]; o.GetJob() != 0 && !o.GetDeduplicated() {
			j := drawnJob{o.GetJob(), n.GetLimits().GetBatch(), n.GetUser()}
			if h.links.jobs = append(h.links.jobs, j); n.GetLimits().GetOpen() {
				h.links.batches = append(h.links.batches, j)
			}
		}
	}
}

var wantedOfDependencies = []string{
	"a completion job ran", "a prerequisite is missing", "a unique duplicate",
	"linked batch_closed", "linked unique_conflict", "linked unknown_job", "linked invalid", "linked quota_exceeded", "linked not_all",
	"step sealed", "step unblocked", "step prerequisite_failed", "step never_sealed", "step debounced", "step batch_cancelled",
	"step superseded",
}

func countDependencies(seen map[string]int, h *history, m *fsm.Machine, b *logv1.Batch, out fsm.Outcome) {
	if h.links == nil {
		return
	}
	for i, c := range b.Commands {
		for k, o := range out.Results[i].GetEnqueue().GetOutcomes() {
			if h.links.commands[c] {
				seen["linked "+strings.ToLower(strings.TrimPrefix(o.GetRefusal().GetReason().String(), "REASON_"))]++
				seen["a unique duplicate"] += int(count(o.GetDeduplicated() && c.GetEnqueue().GetJobs()[k].GetIdempotencyKey() == ""))
			}
		}
	}
	insight := m.Insight()
	for _, e := range out.Events {
		for _, s := range insight.Steps(e.Job).GetSteps() {
			if s.GetIndex() == out.Index && s.GetKind() > logv1.StepKind_STEP_KIND_BLOCKED {
				seen["step "+strings.ToLower(strings.TrimPrefix(s.GetKind().String(), "STEP_KIND_"))]++
			}
		}
	}
}
