package explain

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const (
	whyGolden = "testdata/why.txt"
	whyPage   = "../../docs/explain-codes.md"
	noon      = 1_795_521_600_000 // 2026-11-24T12:00:00Z
)

var rewrite = flag.Bool("rewrite", false, "write the golden files of this package")

var oneLane = &fsm.LaneName{Session: 4, Worker: "w1", Lane: 1, Spec: &logv1.Lane{Chain: []string{"manual", "*"}, Slots: 4, MemoryBytes: 2 << 30}}

// everyConstraint has one of each kind.
var everyConstraint = []fsm.Constraint{
	{Kind: fsm.BoundScheduled, UntilMs: noon + 41_000},
	{Kind: fsm.BoundQueuePaused, Queue: "manual"},
	{Kind: fsm.BoundQueueLimit, Queue: "manual", Value: 4, Most: 4},
	{Kind: fsm.BoundUserQueueLimit, Queue: "manual", User: "ana", Value: 2, Most: 2},
	{Kind: fsm.BoundUserLimit, User: "ana", Value: 3, Most: 3},
	{Kind: fsm.BoundNoLane, Queue: "manual", User: ""},
	{Kind: fsm.BoundLaneFull, Lane: oneLane, Value: 4, Most: 4},
	{Kind: fsm.BoundLaneMemory, Lane: oneLane, Value: 1 << 30, Most: 512 << 20},
	{Kind: fsm.BoundWorkerExcluded, Lane: oneLane, UntilMs: noon + 3*3600_000 + 90_000},
	{Kind: fsm.BoundWorkerDraining, Lane: oneLane},
	{Kind: fsm.BoundBehind, Queue: "manual", Value: 492},
	{Kind: fsm.BoundCoordinator, Coordinator: "db", Busy: 7, Head: 9, Value: 2},
	{Kind: fsm.BoundNoHandler, Queue: "manual", User: "ana", JobKind: "resize"},
	{Kind: fsm.BoundWorkerResource, Lane: oneLane, Resource: "gpu", Value: 2, Most: 1, Idle: 4},
	{Kind: fsm.BoundHeldForOther, Lane: oneLane, Head: 9},
	{Kind: fsm.BoundWorkerBackoff, Lane: oneLane, JobKind: "resize", Value: 3, UntilMs: noon + 8_000},
	{Kind: fsm.BoundHold, Lane: oneLane},
	{Kind: fsm.BoundLimitRunning, Limit: "site", PerUser: true, User: "ana", LimitKey: "example.org", Value: 2, Most: 2},
	{Kind: fsm.BoundLimitRate, Limit: "llm", Resource: "cost", Value: -3999, Most: 60_000, PeriodMs: 60_000, UntilMs: noon + 4000},
	{Kind: fsm.BoundLimitPaused, Limit: "mail", PerUser: true, User: "ana", UntilMs: noon + 30_000},
	{Kind: fsm.BoundAffinity, Lane: oneLane, Affinity: "sdxl", UntilMs: noon + 12_000},
	{Kind: fsm.BoundDependency, Value: 3, Most: 200, UntilMs: noon + 3600_000},
	{Kind: fsm.BoundLimitHeld, Limit: "budget", PerUser: true, User: "ana", Head: 9, UntilMs: noon + 25_000},
	{Kind: fsm.BoundChildren, Value: 3, Most: 20},
	{Kind: fsm.BoundSignal, Signal: "approved", UntilMs: noon + 7200_000},
	{Kind: fsm.BoundNoResumingWorker, Queue: "manual", User: "ana", JobKind: "resize"},
}

// everyChange has one of each kind.
var everyChange = []fsm.Change{
	{Kind: fsm.ChangeWait, UntilMs: noon + 24*3600_000},
	{Kind: fsm.ChangeResumeQueue, Queue: "manual"},
	{Kind: fsm.ChangeRaiseQueueLimit, Queue: "manual", Value: 5},
	{Kind: fsm.ChangeRaiseUserQueueLimit, Queue: "manual", User: "ana", Value: 3},
	{Kind: fsm.ChangeRaiseUserLimit, User: "ana", Value: 4},
	{Kind: fsm.ChangeAddLane, Queue: "manual", User: "ana"},
	{Kind: fsm.ChangeFreeSlot, Value: 1},
	{Kind: fsm.ChangeFreeMemory, Value: 512 << 20},
	{Kind: fsm.ChangeClaimsAhead, Value: 492},
	{Kind: fsm.ChangeCoordinator, Coordinator: "db", Value: 3},
	{Kind: fsm.ChangeAddHandler, Queue: "manual", User: "ana", JobKind: "resize"},
	{Kind: fsm.ChangeFreeResource, Resource: "gpu", Value: 1},
	{Kind: fsm.ChangeHoldEnds, Value: 9},
	{Kind: fsm.ChangeRaiseLimit, Limit: "site", PerUser: true, User: "ana", LimitKey: "it's", Value: 3},
	{Kind: fsm.ChangeResumeLimit, Limit: "-mail", PerUser: true},
	{Kind: fsm.ChangePrerequisites, Value: 3},
	{Kind: fsm.ChangeSealBatch},
	{Kind: fsm.ChangeChildren, Value: 3},
	{Kind: fsm.ChangeSignal, Signal: "line\nbreak", UntilMs: noon + 7200_000},
	{Kind: fsm.ChangeAddResumingWorker, Queue: "manual", User: "ana", JobKind: "resize"},
}

// everyStep has one of each kind, in the order of their numbers.
func everyStep() *logv1.Steps {
	out := &logv1.Steps{Dropped: 3}
	for kind := range len(logv1.StepKind_name) - 1 {
		out.Steps = append(out.Steps, &logv1.Step{
			Kind: logv1.StepKind(kind + 1), Index: uint64(100 + kind), AtMs: noon - 60_000 + int64(kind)*1000, Worker: "w1", Lane: 1, Fence: 1<<40 + 7,
			Attempt: 2, UntilMs: noon + int64(kind)*100_000,
		})
	}
	return out
}

var manualLine = fsm.LinePlace{
	Line: "manual", Mode: scheduler.RoundRobin, UserPosition: 3, UserWaiting: 20, Ahead: 492, Waiting: 1000, UsersAhead: 3,
	Users: []fsm.UserAhead{{User: "ben", Jobs: 400}, {User: "cy", Jobs: 90}, {User: "ana", Jobs: 2}},
}

func pendingJob() *logv1.Job {
	return &logv1.Job{Id: 12, Queue: "manual", User: "ana", State: logv1.State_STATE_PENDING, MaxAttempts: 4}
}

// whyCases are answers of the machine, each with what it is about.
func whyCases() (names []string, answers []*fsm.WhyAnswer) {
	add := func(name string, job *logv1.Job, change func(*fsm.WhyAnswer)) {
		a := &fsm.WhyAnswer{Job: job, Index: 500, ClockMs: noon}
		if change != nil {
			change(a)
		}
		names, answers = append(names, name), append(answers, a)
	}
	in := func(state logv1.State, change func(*logv1.Job)) *logv1.Job {
		job := &logv1.Job{
			Id: 12, Queue: "manual", User: "ana", State: state, Attempt: 2, Worker: "w1", Lane: 1, StartedMs: noon - 12_300, FinishedMs: noon - 300,
		}
		if change != nil {
			change(job)
		}
		return job
	}
	add("everything", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Lines, a.Constraints, a.Start, a.Lane, a.Steps = []fsm.LinePlace{manualLine}, everyConstraint, everyChange, oneLane, everyStep()
		a.Job.RetriedAs = 14
	})
	add("paused", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start, a.Lane = everyConstraint[1:2], everyChange[1:2], oneLane
	})
	add("two limits", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start, a.Lane = everyConstraint[2:4], everyChange[2:4], oneLane
	})
	add("a rate of starts, and a pause without an end", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints = []fsm.Constraint{
			{Kind: fsm.BoundLimitRate, Limit: "llm", Resource: "starts", Most: 500, PeriodMs: 90_000, UntilMs: noon + 180},
			{Kind: fsm.BoundLimitRate, Limit: "llm", Resource: "cost", Most: 7, PeriodMs: 1500, UntilMs: noon + 20},
			{Kind: fsm.BoundLimitPaused, Limit: "llm"},
		}
		a.Start, a.Lane = []fsm.Change{{Kind: fsm.ChangeWait, Limit: "llm", UntilMs: noon + 180}, {Kind: fsm.ChangeResumeLimit, Limit: "llm"}}, oneLane
	})
	add("an ignored affinity", pendingJob(), func(a *fsm.WhyAnswer) { a.Job.AffinityIgnored, a.Lane = true, oneLane })
	add("no lane", pendingJob(), func(a *fsm.WhyAnswer) { a.Constraints, a.Start = everyConstraint[5:6], everyChange[5:6] })
	add("behind in one full lane", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Lines = []fsm.LinePlace{manualLine}
		a.Constraints, a.Lane = []fsm.Constraint{everyConstraint[6], everyConstraint[10]}, oneLane
		a.Start = []fsm.Change{everyChange[6], everyChange[8]}
	})
	small := &fsm.LaneName{Session: 5, Worker: "w2", Spec: &logv1.Lane{Chain: []string{"manual"}, Slots: 1, MemoryBytes: 1 << 30}}
	tooSmall := []fsm.Constraint{{Kind: fsm.BoundLaneFull, Lane: small, Value: 1, Most: 1}, {Kind: fsm.BoundLaneMemory, Lane: small, Value: 4 << 30, Most: 0}}
	large := pendingJob()
	large.MemoryBytes = 3 << 30
	add("more memory than any lane has", large, func(a *fsm.WhyAnswer) { a.Constraints, a.Start = tooSmall, everyChange[5:6] })
	add("more memory than two lanes have", large, func(a *fsm.WhyAnswer) {
		other := *small
		a.Constraints, a.Start = slices.Concat(tooSmall, []fsm.Constraint{{Kind: fsm.BoundLaneMemory, Lane: &other, Value: 4 << 30, Most: 1 << 30}}), everyChange[5:6]
	})
	add("more memory than one lane has, and another is full", large, func(a *fsm.WhyAnswer) {
		a.Constraints, a.Lane = slices.Concat(tooSmall, everyConstraint[6:7]), oneLane
		a.Start = everyChange[6:7]
	})
	add("two full lanes, one excluded worker", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Lane = []fsm.Constraint{everyConstraint[6], everyConstraint[8], tooSmall[0]}, oneLane
		a.Start = everyChange[6:7]
	})
	add("one behind one", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Lane = []fsm.Constraint{{Kind: fsm.BoundBehind, Value: 1, Lane: oneLane}}, oneLane
		a.Start = []fsm.Change{{Kind: fsm.ChangeClaimsAhead, Value: 1}}
	})
	add("its coordinator is busy", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Lane = []fsm.Constraint{{Kind: fsm.BoundCoordinator, Coordinator: "db", Busy: 7}}, oneLane
		a.Start = []fsm.Change{{Kind: fsm.ChangeCoordinator, Coordinator: "db", Value: 1}}
	})
	add("far behind in its coordinator", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints = []fsm.Constraint{{Kind: fsm.BoundCoordinator, Coordinator: "db", Head: 9, Value: 1000, More: true}}
		a.Start, a.Lane = []fsm.Change{{Kind: fsm.ChangeCoordinator, Coordinator: "db", Value: 1000, More: true}}, oneLane
	})
	add("one goes before in its coordinator", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Lane = []fsm.Constraint{{Kind: fsm.BoundCoordinator, Coordinator: "db", Head: 9, Value: 1}}, oneLane
		a.Start = []fsm.Change{{Kind: fsm.ChangeCoordinator, Coordinator: "db", Value: 1}}
	})
	gpu := pendingJob()
	gpu.MemoryBytes, gpu.Rounding, gpu.StartByMs = 20<<30, logv1.Rounding_ROUNDING_EXACT, noon+30_000
	gpu.Limits = &logv1.Limits{Needs: proto.String("gpu=2")}
	add("no worker has its resource", gpu, func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start = []fsm.Constraint{{Kind: fsm.BoundWorkerResource, Lane: oneLane, Resource: "gpu", Value: 2}}, everyChange[5:6]
	})
	add("a worker holds room for it", gpu, func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start, a.Lane = []fsm.Constraint{everyConstraint[16], everyConstraint[13]}, everyChange[11:12], oneLane
	})
	add("room is held for another", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start, a.Lane, a.Estimated = everyConstraint[14:15], everyChange[12:13], oneLane, true
	})
	add("its only free worker is backed off", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start, a.Lane = []fsm.Constraint{everyConstraint[15], everyConstraint[6]}, everyChange[6:7], oneLane
	})
	add("expired", in(logv1.State_STATE_TIMED_OUT, func(j *logv1.Job) { j.Attempt, j.Worker = 0, "" }), func(a *fsm.WhyAnswer) {
		a.Steps = &logv1.Steps{Steps: []*logv1.Step{{Kind: logv1.StepKind_STEP_KIND_EXPIRED}}}
	})
	add("the next", pendingJob(), func(a *fsm.WhyAnswer) { a.Lane = oneLane })
	add("nothing known of lanes", pendingJob(), nil)
	add("an unknown kind", pendingJob(), func(a *fsm.WhyAnswer) {
		a.Constraints, a.Start, a.Steps = []fsm.Constraint{{Kind: 99}}, []fsm.Change{{Kind: 98}}, &logv1.Steps{Steps: []*logv1.Step{{Kind: 97}}}
	})
	add("scheduled", in(logv1.State_STATE_SCHEDULED, func(j *logv1.Job) { j.DueMs = noon + 90_000 }), func(a *fsm.WhyAnswer) { a.Constraints = everyConstraint[:1] })
	add("back-off", in(logv1.State_STATE_SCHEDULED, func(j *logv1.Job) { j.DueMs = noon + 2500 }), func(a *fsm.WhyAnswer) {
		a.Steps = &logv1.Steps{Steps: []*logv1.Step{{Kind: logv1.StepKind_STEP_KIND_FAILED_RETRY, Worker: "w1", Attempt: 1, AtMs: noon}}}
	})
	add("running", in(logv1.State_STATE_RUNNING, nil), nil)
	add("succeeded", in(logv1.State_STATE_SUCCEEDED, nil), nil)
	add("failed", in(logv1.State_STATE_FAILED, nil), func(a *fsm.WhyAnswer) {
		a.Steps = &logv1.Steps{Steps: []*logv1.Step{{Kind: logv1.StepKind_STEP_KIND_FAILED, Worker: "w1", Attempt: 4}}}
	})
	add("timed out", in(logv1.State_STATE_TIMED_OUT, func(j *logv1.Job) { j.FinishedMs -= 48 * 3600_000 }), func(a *fsm.WhyAnswer) {
		a.Steps = &logv1.Steps{Steps: []*logv1.Step{{Kind: logv1.StepKind_STEP_KIND_LEASE_ENDED, Worker: "w1", Attempt: 4}}}
	})
	add("cancelled, run again", in(logv1.State_STATE_CANCELLED, func(j *logv1.Job) { j.RetryOf, j.RetriedAs = 9, 14 }), func(a *fsm.WhyAnswer) {
		by := &logv1.Step{Kind: logv1.StepKind_STEP_KIND_RETRIED_BY_HAND}
		a.Steps = &logv1.Steps{Steps: []*logv1.Step{by, {Kind: logv1.StepKind_STEP_KIND_CANCELLED}, by}}
	})
	return names, answers
}

func render(r *v1.WhyResponse) string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s\n", r.GetSummary())
	if r.GetLane() != nil {
		fmt.Fprintf(&out, "  lane %s\n", r.GetLane().GetText())
	}
	for _, c := range r.GetConstraints() {
		fmt.Fprintf(&out, "  binds %s: %s\n", strings.TrimPrefix(c.GetKind().String(), "CONSTRAINT_KIND_"), c.GetText())
	}
	for _, c := range r.GetStart() {
		fmt.Fprintf(&out, "  start %s: %s\n", strings.TrimPrefix(c.GetKind().String(), "CHANGE_KIND_"), c.GetText())
	}
	for _, s := range r.GetSteps() {
		fmt.Fprintf(&out, "  step %s: %s\n", s.GetRule(), s.GetText())
	}
	return out.String()
}

// TestWhyTexts compares the words for everything that the machine can say with testdata/why.txt; -rewrite, and read the difference.
func TestWhyTexts(t *testing.T) {
	var got bytes.Buffer
	names, answers := whyCases()
	for i, a := range answers {
		fmt.Fprintf(&got, "# %s\n%s\n", names[i], render(Why(a)))
	}
	if *rewrite {
		if err := os.WriteFile(whyGolden, got.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(whyGolden)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got.Bytes(), want) {
		t.Fatalf("%s differs: go test ./rpc/explain -run TestWhyTexts -rewrite\n%s", whyGolden, got.Bytes())
	}
	// A kind that was added without words shows up here and nowhere else.
	everything := Why(answers[0])
	if len(everything.Constraints) != len(v1.ConstraintKind_name)-1 || len(everything.Start) != len(v1.ChangeKind_name)-1 ||
		len(everything.Steps) != len(logv1.StepKind_name)-1 {
		t.Errorf("not every kind is here: %d constraints, %d changes, %d steps", len(everything.Constraints), len(everything.Start), len(everything.Steps))
	}
	if text := render(everything); strings.Contains(text, "does not recognize") {
		t.Errorf("no words for a kind that exists:\n%s", text)
	}
}

// TestWhyPage: docs/explain-codes.md names every rule, constraint and change.
func TestWhyPage(t *testing.T) {
	page, err := os.ReadFile(whyPage)
	if err != nil {
		t.Fatal(err)
	}
	var words []string
	for kind := range logv1.StepKind_name {
		words = append(words, ruleName(logv1.StepKind(kind)))
	}
	for kind := range v1.ConstraintKind_name {
		words = append(words, strings.TrimPrefix(v1.ConstraintKind(kind).String(), "CONSTRAINT_KIND_"))
	}
	for kind := range v1.ChangeKind_name {
		words = append(words, strings.TrimPrefix(v1.ChangeKind(kind).String(), "CHANGE_KIND_"))
	}
	for _, word := range words {
		if word != "unspecified" && word != "UNSPECIFIED" && !bytes.Contains(page, []byte("`"+word+"`")) {
			t.Errorf("%s does not name %s", whyPage, word)
		}
	}
}

// TestWhyIsWhole: the answer carries every number that the machine gave.
func TestWhyIsWhole(t *testing.T) {
	_, answers := whyCases()
	got := Why(answers[0])
	line := &v1.LinePlace{
		Line: "manual", Mode: "round_robin", UserPosition: 3, UserWaiting: 20, Ahead: 492, Waiting: 1000, UsersAhead: 3,
		Users: []*v1.UserAhead{{User: "ben", Jobs: 400}, {User: "cy", Jobs: 90}, {User: "ana", Jobs: 2}},
	}
	if len(got.Lines) != 1 || !proto.Equal(got.Lines[0], line) {
		t.Errorf("line %v", got.Lines)
	}
	lane := &v1.LaneRef{Worker: "w1", Session: 4, Lane: 1, Text: "manual>*:4@2GiB"}
	if !proto.Equal(got.Lane, lane) || !proto.Equal(got.Constraints[6].Lane, lane) {
		t.Errorf("lane %v, of a constraint %v", got.Lane, got.Constraints[6].Lane)
	}
	if c := got.Constraints[3]; c.Queue != "manual" || c.User != "ana" || c.Value != 2 || c.Most != 2 {
		t.Errorf("constraint %v", c)
	}
	if c := got.Start[0]; c.UntilMs != noon+24*3600_000 || got.Start[8].Value != 492 {
		t.Errorf("changes %v", got.Start)
	}
	if c := got.Constraints[11]; c.Coordinator != "db" || c.BusyJob != 7 || c.HeadJob != 9 || c.Value != 2 || c.More {
		t.Errorf("constraint %v", c)
	}
	if c := got.Start[9]; c.Coordinator != "db" || c.Value != 3 || c.More {
		t.Errorf("change %v", c)
	}
	if c := got.Constraints[17]; c.Limit != "site" || !c.PerUser || c.LimitKey != "example.org" || got.Constraints[18].PeriodMs != 60_000 ||
		got.Constraints[20].Affinity != "sdxl" {
		t.Errorf("constraints %v", got.Constraints[17:])
	}
	if c := got.Start[13]; c.Limit != "site" || !c.PerUser || c.LimitKey != "it's" {
		t.Errorf("change %v", c)
	}
	if s := got.Steps[3]; s.Rule != "claimed" || s.Index != 103 || s.AtMs != noon-57_000 || s.Worker != "w1" || s.Lane != 1 || s.Fence != 1<<40+7 ||
		s.Attempt != 2 || s.UntilMs != noon+300_000 || got.StepsDropped != 3 {
		t.Errorf("step %v", s)
	}
	if got.Id != 12 || got.State != v1.JobState_JOB_STATE_PENDING || got.Index != 500 || got.ClockMs != noon {
		t.Errorf("head %v", got)
	}
}

func TestDecisionTexts(t *testing.T) {
	d := &logv1.DecisionRecord{
		Job: 12, Queue: "manual", User: "ben", Worker: "w1", Lane: 1, Line: "manual", Mode: logv1.Mode_MODE_ROUND_ROBIN, Turn: 1099511627790,
		JobPlace: 77, WaitedMs: 3200, Waiting: 41,
	}
	with := func(change func(*logv1.DecisionRecord)) *logv1.DecisionRecord {
		out := proto.Clone(d).(*logv1.DecisionRecord)
		change(out)
		return out
	}
	for _, c := range []struct {
		decision *logv1.DecisionRecord
		want     string
	}{
		{d, "job 12 of user ben assigned to worker w1 lane 1: it was first in line at position 0 of the lane, queue manual (round robin): user ben had waited longest for a turn (last turn: claim 1099511627790); priority 0, place 77, waited 3.2 s; 41 jobs in line"},
		{with(func(d *logv1.DecisionRecord) { d.Turn, d.Waiting = 0, 1 }), "job 12 of user ben assigned to worker w1 lane 1: it was first in line at position 0 of the lane, queue manual (round robin): user ben had not had a turn yet; priority 0, place 77, waited 3.2 s; 1 job in line"},
		{with(func(d *logv1.DecisionRecord) { d.Mode, d.Line, d.Position = logv1.Mode_MODE_FIFO, "*", 1 }), "job 12 of user ben assigned to worker w1 lane 1: it was first in line at position 1 of the lane, queue * (fifo): priority and age decide, regardless of user; priority 0, place 77, waited 3.2 s; 41 jobs in line"},
		{with(func(d *logv1.DecisionRecord) { d.OnlyUser, d.Priority = true, -3 }), "job 12 of user ben assigned to worker w1 lane 1: it was first in line at position 0 of the lane, queue manual (round robin): the worker serves only user ben, so turns do not apply; priority -3, place 77, waited 3.2 s; 41 jobs in line"},
		{with(func(d *logv1.DecisionRecord) { d.Mode, d.AccountMs = logv1.Mode_MODE_SHARE, 1500 }), "job 12 of user ben assigned to worker w1 lane 1: it was first in line at position 0 of the lane, queue manual (share): user ben had the lowest account, and was 1.5 s of weighted slot time ahead of the line; priority 0, place 77, waited 3.2 s; 41 jobs in line"},
		{with(func(d *logv1.DecisionRecord) { d.Bypass, d.BypassedJob = logv1.Bypass_BYPASS_AFFINITY, 9 }), "job 12 of user ben assigned to worker w1 lane 1: it was in line at position 0 of the lane, queue manual (round robin): it went ahead of job 9, because the worker was warm for its affinity; priority 0, place 77, waited 3.2 s; 41 jobs in line"},
		{with(func(d *logv1.DecisionRecord) { d.Bypass, d.BypassedJob = logv1.Bypass_BYPASS_OVERDUE, 9 }), "job 12 of user ben assigned to worker w1 lane 1: it was in line at position 0 of the lane, queue manual (round robin): it went ahead of job 9, because warm jobs had passed it for affinity_wait; priority 0, place 77, waited 3.2 s; 41 jobs in line"},
		{with(func(d *logv1.DecisionRecord) { d.Bypass = logv1.Bypass_BYPASS_LIMIT }), "job 12 of user ben assigned to worker w1 lane 1: it was in line at position 0 of the lane, queue manual (round robin): it went ahead of its turn, because the user whose turn it was had used more of a scarce limit than another; priority 0, place 77, waited 3.2 s; 41 jobs in line"},
	} {
		got := Decision(c.decision)
		if got.Text != c.want {
			t.Errorf("got  %s\nwant %s", got.Text, c.want)
		}
		if got.Job != 12 || got.Turn != c.decision.Turn || got.JobPlace != 77 || got.WaitedMs != 3200 || got.Waiting != c.decision.Waiting {
			t.Errorf("numbers of %v", got)
		}
	}
}
