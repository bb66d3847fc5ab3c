package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// workshop is a machine with one worker, for stories about a few jobs that are named by their kinds.
// It checks the invariants and restores a snapshot after every entry.
type workshop struct {
	*testing.T
	m      *fsm.Machine
	rules  uint32
	index  uint64
	nowMs  int64
	by     string
	work   int // for the follow-ups of each entry; -1: as usual
	fences map[string]uint64
}

func newWorkshop(t *testing.T) *workshop { return newWorkshopAt(t, fsm.Rules) }

func newWorkshopAt(t *testing.T, rules uint32) *workshop {
	t.Parallel()
	w := &workshop{T: t, m: fsm.New(), rules: rules, nowMs: 1_700_000_000_000, work: -1, fences: map[string]uint64{}}
	w.settings(&logv1.Settings{WorkerBackoffMs: proto.Int64(0), Limits: &logv1.Limits{MaxAttempts: proto.Int32(1)}})
	w.do(&logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: "w", Nonce: 1, Lanes: []*logv1.Lane{{Chain: []string{"*"}, Slots: 100}}}}})
	return w
}

func (w *workshop) do(commands ...*logv1.Command) *logv1.Result {
	w.Helper()
	for _, c := range commands {
		c.By = w.by
	}
	if w.index++; w.work >= 0 {
		w.m.LimitFollowUps(w.work)
	}
	out := w.m.Apply(w.index, &logv1.Batch{Rules: w.rules, NowMs: w.nowMs, MonotonicMs: 1, Leadership: 1, Commands: commands})
	var err error
	if err = w.m.CheckInvariants(); err == nil {
		w.m, err = restored(w.m)
	}
	if err != nil {
		w.Fatal(err)
	}
	if len(commands) == 0 {
		return nil
	}
	return out.Results[0]
}

func (w *workshop) settings(s *logv1.Settings) { w.do(settingsCommand(s)) }

func (w *workshop) catchUp() {
	for w.work = -1; w.m.HasFollowUps(); {
		w.do()
	}
}

func (w *workshop) pass(ms int64) {
	w.nowMs += ms
	for range 4 { // each can release what the next deletes
		w.do()
	}
}

// storyJob is a job with the options of addLinks, and with the payload, idempotency key, priority and positions given.
func storyJob(line string) *logv1.NewJob {
	kind, rest, _ := strings.Cut(line, " ")
	words, _ := splitWords(rest)
	n := &logv1.NewJob{Kind: kind, Limits: &logv1.Limits{}}
	words.addLinks(n.Limits)
	n.Payload, n.IdempotencyKey, n.User = []byte(words.pair["payload"]), words.pair["key"], words.pair["user"]
	n.Limits.StartWithinMs = words.optMillis("start_within")
	if delay := words.optMillis("delay"); delay != nil {
		n.DelayMs = *delay
	}
	if attempts, ok := words.pair["attempts"]; ok {
		n.Limits.MaxAttempts = proto.Int32(int32(mustUint(attempts)))
	}
	if at, ok := words.pair["behind"]; ok {
		n.Limits.AfterPositions = []uint32{uint32(mustUint(at))}
	}
	if words.has("callback") {
		n.Limits.Callback, n.Limits.When = proto.Bool(true), logv1.When_WHEN_ENDED.Enum()
	}
	return n
}

func enqueueCommand(lines ...string) *logv1.Command {
	e := &logv1.Enqueue{AllOrNothing: true}
	for _, line := range lines {
		e.Jobs = append(e.Jobs, storyJob(line))
	}
	return &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}}
}

// add enqueues each job with a request of its own.
func (w *workshop) add(lines ...string) {
	w.Helper()
	for _, line := range lines {
		if o := w.do(enqueueCommand(line)).GetEnqueue().GetOutcomes()[0]; o.GetRefusal() != nil {
			w.Fatal(line, o)
		}
	}
}

// starts claims every pending job, which must be those of these kinds.
func (w *workshop) starts(kinds ...string) {
	w.Helper()
	var got []string
	for {
		claim := w.do(claimCommand()).GetClaim()
		if claim.GetFence() == 0 {
			break
		}
		got, w.fences[claim.GetJob().GetKind()] = append(got, claim.GetJob().GetKind()), claim.GetFence()
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(kinds))) {
		w.Fatalf("%v started, want %v", got, kinds)
	}
}

func (w *workshop) succeed(kind string) { w.do(finishCommand(w.fences[kind], false)) }

func (w *workshop) fail(kind string) {
	w.do(&logv1.Command{Op: &logv1.Command_Finish{Finish: &logv1.Finish{Session: 1, Fence: w.fences[kind],
		Outcome: &logv1.Finish_Failure{Failure: &logv1.Failure{Error: "down"}}}}})
}

// runs lets these jobs start and succeed one at a time.
func (w *workshop) runs(kinds ...string) {
	w.Helper()
	for _, kind := range kinds {
		w.starts(kind)
		w.succeed(kind)
	}
}

func (w *workshop) fails(kind string) {
	w.Helper()
	w.starts(kind)
	w.fail(kind)
}

func retryCommand(id uint64, repair bool) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: id, Repair: repair}}}
}

func sealCommand(id uint64) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SealBatch{SealBatch: &logv1.SealBatch{Job: id}}}
}

func (w *workshop) retry(id uint64) *logv1.Result { return w.do(retryCommand(id, false)) }

func (w *workshop) repair(id uint64) fsm.RepairReport {
	w.Helper()
	res := w.do(retryCommand(id, true))
	if res.GetRefusal() != nil {
		w.Fatal(res)
	}
	report, _ := w.m.Repair(res.GetRetry().GetRepair())
	return report
}

func (w *workshop) current(id uint64) *logv1.Job {
	j, _ := w.m.Insight().Current(fsm.JobID(id))
	return j
}

func (w *workshop) is(got any, want string) {
	w.Helper()
	if refusal, ok := got.(*logv1.Refusal); ok {
		got = strings.TrimPrefix(refusalText(refusal), "refused ")
	}
	if text := fmt.Sprint(got); text != want {
		w.Fatalf("got %s, want %s", text, want)
	}
}

func (w *workshop) stored(want string) {
	w.Helper()
	var ids []uint64
	for id := range w.m.Totals().Enqueued + 1 {
		if _, ok := w.m.Job(fsm.JobID(id)); ok {
			ids = append(ids, id)
		}
	}
	w.is(ids, want)
}

func (w *workshop) results(id uint64) (list []string) {
	w.m.Prerequisites(fsm.JobID(id), 0, func(j *logv1.Job) bool {
		list = append(list, fmt.Sprint(j.GetId(), ":", stateText(j.GetState())))
		return true
	})
	return list
}

func TestRetryTakesItsPlaceAndCreatesNothingElse(t *testing.T) {
	w := newWorkshop(t)
	w.add("a", "b after=1", "c after=2")
	w.fails("a")
	w.is(w.retry(1).GetRetry().GetJob(), "4")
	again := w.retry(1).GetRetry()
	w.is(fmt.Sprint(again.GetJob(), again.GetDeduplicated()), "4 true")
	w.is(w.do(&logv1.Command{Op: &logv1.Command_Retry{Retry: &logv1.Retry{Job: 1, Payload: &logv1.Payload{}}}}).GetRefusal(), "wrong_state job=4 state=pending")
	w.retry(2)
	w.add("d after=4")
	w.is(w.current(6).GetLimits().GetAfter(), "[1]")
	w.runs("a")
	w.starts("b", "d")
	w.succeed("b")
	w.starts()

	w.is(w.repair(1).Retried, "1") // it counts the plain retries
	w.runs("c")
}

func TestRetryOfUnlinkedJobIsUnchanged(t *testing.T) {
	w := newWorkshop(t)
	w.add("a")
	w.fails("a")
	w.retry(1)
	w.retry(1)
	w.starts("a", "a")
	w.succeed("a")
	w.is(w.repair(1).Retried, "0")
}

func TestRepairRetriesWhatAJobNeedsAndWhatItsFailureCancelled(t *testing.T) {
	w := newWorkshop(t)
	w.add("a", "other", "b after=1", "c after=3", "side after=1", "both after=1,2", "unwanted after=1", "late after=1 delay=1h")
	w.starts("a", "other")
	w.fail("a")
	w.fail("other")
	w.do(cancelCommand(7))
	why, _ := w.m.Insight().Why(4)
	w.is(why.NeedsRetry, "[1]")
	w.is(w.repair(4).Retried, "5")
	w.runs("a")
	w.starts("b", "side")
	w.succeed("b")
	w.runs("c")
	w.repair(2)
	w.runs("other", "both")
	w.pass(3_600_000)
	w.starts("late")
}

func TestRepairNamesTheJobThatStopsIt(t *testing.T) {
	w := newWorkshop(t)
	w.add("a", "b after=1", "c after=2", "d after=3")
	w.do(cancelCommand(1))
	report := w.repair(3)
	w.is(report.Refusal, "wrong_state job=1 state=cancelled_on_purpose")
	w.is(fmt.Sprint(report.Retried, " ", w.current(3).GetError()), "1 cancelled: prerequisite job 1 was cancelled")
	w.do(&logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: 1}}})
	w.is(w.repair(3).Refusal, "wrong_state job=1 state=deleted")
	w.is(w.current(3).GetError(), "cancelled: prerequisite job 1 was deleted")
	w.starts()
}

func TestRepairDescendsIntoAnEndedBatchOnlyIfItIsNamed(t *testing.T) {
	w := newWorkshop(t)
	w.add("zip open when=ended", "draw batch=1", "mail after=1")
	w.do(sealCommand(1))
	w.fails("draw")
	w.fails("zip")
	w.repair(3)
	w.runs("zip", "mail")
	w.repair(1)
	w.runs("draw")
	w.is(w.results(1), "[2:failed]") // the batch keeps what it ran with
}

func TestEndedBatchWaitsForAChainThatIsBroughtBack(t *testing.T) {
	for _, retriedBefore := range []bool{false, true} {
		t.Run(fmt.Sprint(retriedBefore), func(t *testing.T) {
			w := newWorkshop(t)
			w.add("zip open when=ended", "slow batch=1", "a batch=1", "b batch=1 after=3", "c batch=1 after=4")
			w.do(sealCommand(1))
			w.starts("slow", "a")
			if w.fail("a"); retriedBefore {
				w.retry(3)
				w.runs("a")
			}
			w.work = 0
			w.succeed("slow") // its outcome is ahead of the repair in the list
			if w.repair(3); !retriedBefore {
				w.runs("a")
			}
			for w.work = 1; w.m.HasFollowUps(); w.do() {
				w.is(w.current(1).GetState(), "STATE_SCHEDULED")
			}
			w.catchUp()
			w.runs("b", "c", "zip")
		})
	}
}

func TestCancelStopsARepairInProgress(t *testing.T) {
	w := newWorkshop(t)
	w.add("a", "b after=1", "c after=2")
	w.fails("a")
	w.work = 0
	w.repair(3)
	w.do(cancelCommand(3))
	w.catchUp()
	w.stored("[1 2 3 4]")
	w.starts()
}

func TestRetryStopsACancellationInProgress(t *testing.T) {
	w := newWorkshop(t)
	w.add("zip open", "a batch=1", "b batch=1", "x", "y after=4")
	w.do(sealCommand(1))
	w.starts("a", "b", "x")
	w.work = 0
	w.fail("x")
	w.do(cancelCommand(1))
	w.retry(1)
	w.retry(4)
	w.catchUp()
	w.runs("x", "y")
	w.succeed("a")
	w.succeed("b")
	w.runs("zip")
}

func TestMemberThatFailsAfterARetryCancelsIt(t *testing.T) {
	w := newWorkshop(t)
	w.add("zip open", "a batch=1", "b batch=1")
	w.do(sealCommand(1))
	w.starts("a", "b")
	w.fail("a")
	w.work = 0
	w.retry(1)
	w.fail("b") // before the retry's follow-up has read it
	w.catchUp()
	w.is(w.current(1).GetError(), "cancelled: prerequisite job 3 failed")
}

func TestBatchComesBackSealedOnlyIfItWasSealed(t *testing.T) {
	w := newWorkshop(t)
	w.add("sealed open", "a batch=1", "unsealed open", "b batch=3 delay=48h")
	w.fails("a")
	w.do(sealCommand(1))
	w.repair(2)
	w.runs("a", "sealed")

	w.pass(dayMillis)
	w.is(w.repair(3).Retried, "2")
	w.pass(dayMillis - 1)
	w.do(sealCommand(3))
	w.pass(1)
	w.runs("b", "unsealed")
}

func TestRetryWaitsForTheClaimOfTheOriginal(t *testing.T) {
	w := newWorkshop(t)
	w.add("a", "cleanup after=1 when=ended")
	w.starts("a")
	w.do(cancelCommand(1))
	w.retry(1)
	w.do(cancelCommand(1))
	w.retry(1)
	w.starts()
	why, _ := w.m.Insight().Why(2)
	w.is(why.BlockedBy.GetId(), "1")
	w.fail("a")
	w.runs("a", "cleanup")
}

func TestReplacedJobHoldsItsUniqueKeyUntilItsClaimEnds(t *testing.T) {
	w := newWorkshop(t)
	const unique = "a unique=k until=ended"
	enqueued := func() uint64 { return w.do(enqueueCommand(unique)).GetEnqueue().GetOutcomes()[0].GetJob() }
	w.add(unique, "b after=1")
	w.starts("a")
	w.do(cancelCommand(1))
	w.retry(1)
	w.is(enqueued(), "1")
	w.fail("a")
	w.is(enqueued(), "4")
}

func TestRightsApplyToTheCurrentJobAndToEachAutomaticRetry(t *testing.T) {
	w := newWorkshop(t)
	w.settings(&logv1.Settings{RetentionJobs: proto.Int64(0)})
	for name, kinds := range map[string][]string{"renderer": {"a"}, "stranger": {"z"}} {
		key := &logv1.ApiKey{Name: name, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, AllUsers: true, Kinds: kinds}
		hash := []byte(fmt.Sprintf("%32s", name))
		w.is(w.do(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key, Secret: &logv1.Secret{Hash: hash, Ending: "abcd"}}}}).GetRefusal() == nil, "true")
	}
	w.add("a", "b after=1")
	w.fails("a")
	w.by = "renderer"
	report := w.repair(1)
	w.is(fmt.Sprint(report.Retried, report.RefusedJob, report.Refusal.GetReason()), "1 2 REASON_NOT_YOURS")
	steps := w.m.Insight().Steps(2).GetSteps()
	w.is(fmt.Sprint(steps[len(steps)-1].GetKind(), steps[len(steps)-1].GetReason()), "STEP_KIND_RETRY_REFUSED REASON_NOT_YOURS")

	w.do(&logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: 1}}})
	w.stored("[2 3]")
	w.by = "stranger"
	for _, c := range []*logv1.Command{cancelCommand(1), retryCommand(1, false), retryCommand(1, true), sealCommand(1)} {
		w.is(w.do(c).GetRefusal().GetReason(), "REASON_NOT_YOURS")
	}
	w.by = ""
	w.is(w.do(cancelCommand(1)).GetCancel().GetCancelled(), "true")
}

func TestShortRetentionDeletesNoNeededResult(t *testing.T) {
	w := newWorkshop(t)
	w.settings(&logv1.Settings{RetentionMs: proto.Int64(60_000)})
	w.add("fetch", "zip open after=1", "page batch=2")
	w.do(enqueueCommand("mail after=2", "report behind=0 callback"))
	w.starts("fetch", "page")
	w.succeed("fetch")
	w.succeed("page")
	w.pass(3_600_000)
	w.do(sealCommand(2))
	w.fails("zip")
	w.runs("report")
	w.pass(59_000)
	w.stored("[1 2 3 4 5]")
	w.repair(4)
	w.is(w.results(w.current(2).GetId()), "[1:succeeded 3:succeeded]")
	w.runs("zip")
	w.fails("mail")
	w.runs("report")
	w.pass(60_000) // a failed job and its finished callback do not keep each other
	w.stored("[]")
}

// The workshop checks that the indexes agree with a restored state while the members await their release.
func TestMemberOfADeletedBatchIsRetried(t *testing.T) {
	w := newWorkshop(t)
	w.settings(&logv1.Settings{RetentionMs: proto.Int64(60_000)})
	w.add("zip open", "page batch=1")
	w.fails("page")
	w.retry(2)
	w.fails("page")
	w.work = 0
	w.do(&logv1.Command{Op: &logv1.Command_DeleteJob{DeleteJob: &logv1.DeleteJob{Job: 1}}})
	w.retry(2)
	w.stored("[2 3 4]")
	w.catchUp()
	w.runs("page")
	w.pass(60_000)
	w.stored("[]")
}

func TestKeptResultsSpareOtherUsers(t *testing.T) {
	for _, c := range []struct {
		name              string
		quota             int64
		members, finished int
		left              string // of Ben's finished jobs that nothing needs, and of Ana's members
	}{
		{"Ana keeps more than half", 0, 40, 5, "0 39"},
		{"Ana exceeds her allowance", 5, 13, 30, "30 9"},
		{"Ben has more", 0, 13, 30, "26 13"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorkshop(t)
			w.settings(&logv1.Settings{MaxJobs: proto.Int64(48), MaxJobsPerUser: &c.quota})
			w.add("fetch user=ben payload="+strings.Repeat("x", 50_000), "parse user=ben after=1 delay=1h", "zip user=ana open when=ended")
			w.runs("fetch")
			for _, line := range slices.Concat(slices.Repeat([]string{"job user=ben"}, c.finished), slices.Repeat([]string{"job user=ana batch=3"}, c.members)) {
				w.add(line)
				w.runs("job")
			}
			w.pass(11_000)
			w.is(w.results(2), "[1:succeeded]")
			w.is(fmt.Sprint(w.m.Insight().Count(fsm.JobFilter{User: "ben", Kind: "job"}), len(w.results(3))), c.left)
		})
	}
}

func TestCallbackRunsAfterEveryOutcome(t *testing.T) {
	w := newWorkshop(t)
	request := enqueueCommand("book key=order start_within=1s", "report behind=0 callback")
	w.do(request)
	w.pass(2_000) // the job never starts
	w.starts("report")
	w.retry(1)
	w.is(w.results(2), "[1:timed_out]")
	w.succeed("report")
	w.fails("book")
	w.is(w.results(4), "[3:failed]")
	w.runs("report")
	w.repair(1)
	w.runs("book", "report")

	w.pass(dayMillis - 10_000)
	outcomes := w.do(enqueueCommand("other", "book key=order start_within=1s", "filler", "report behind=1 callback")).GetEnqueue().GetOutcomes()
	w.is(fmt.Sprint(outcomes[3].GetJob(), outcomes[3].GetDeduplicated()), "2 true")
	w.starts("other", "filler")
}

func TestChainIsAtomicAndSafeToRepeat(t *testing.T) {
	w := newWorkshop(t)
	refusals := func(lines ...string) (list []string) {
		for _, o := range w.do(enqueueCommand(lines...)).GetEnqueue().GetOutcomes() {
			list = append(list, o.GetRefusal().GetReason().String()[len("REASON_"):])
		}
		return list
	}
	w.is(refusals("a", "b behind=0 after=99", "c behind=1"), "[NOT_ALL UNKNOWN_JOB NOT_ALL]")
	w.is(refusals("a", "b behind=1"), "[NOT_ALL INVALID]")
	w.is(refusals("a", "b behind=0 user=ben"), "[NOT_ALL INVALID]")
	w.is(refusals("a unique=x debounce=1s", "report behind=0 callback"), "[NOT_ALL INVALID]")
	w.is(refusals("a", "report behind=0 callback open"), "[NOT_ALL INVALID]")
	w.stored("[]")
	for range 2 {
		w.do(enqueueCommand("a key=order", "b behind=0", "c behind=1", "twin behind=1", "twin behind=1"))
	}
	w.runs("a", "b")
	w.starts("c", "twin", "twin")
}

func TestRepairContinuesAfterAQuota(t *testing.T) {
	for _, named := range []uint64{1, 5, 10} {
		t.Run(fmt.Sprint(named), func(t *testing.T) {
			w := newWorkshop(t)
			w.add("step")
			for id := range 9 {
				w.add(fmt.Sprint("step after=", id+1))
			}
			w.fails("step")
			w.settings(&logv1.Settings{MaxJobsPerUser: proto.Int64(4)})
			w.is(w.repair(named).Refusal.GetReason(), "REASON_QUOTA_EXCEEDED")
			for range 3 {
				for w.m.Totals().Jobs > 0 {
					w.runs("step")
				}
				w.repair(named)
			}
			w.is(fmt.Sprint(w.current(10).GetState(), w.m.Totals().Finished), "STATE_SUCCEEDED 11")
		})
	}
}

func TestBulkRetryLeavesNothingToRunEarly(t *testing.T) {
	w := newWorkshop(t)
	many := func(ids ...uint64) *logv1.Result {
		return w.do(&logv1.Command{Op: &logv1.Command_RetryMany{RetryMany: &logv1.RetryMany{Jobs: ids}}})
	}
	w.add("a payload="+strings.Repeat("x", 5_000), "b after=1", "c after=2")
	w.fails("a")
	w.settings(&logv1.Settings{MaxBytesPerUser: proto.Int64(4_000)})
	w.is(many(1, 2, 3).GetMany().GetOutcomes()[2].GetRefusal(), "wrong_state job=3 state=prerequisite_refused")
	w.settings(&logv1.Settings{MaxBytesPerUser: proto.Int64(0)})
	many(1)
	w.fails("a") // between two commands of one request
	many(2, 3)
	w.starts()
}

func TestNewestDebouncedChangeWins(t *testing.T) {
	w := newWorkshop(t)
	w.add("index unique=doc debounce=1s payload=1 start_within=5s")
	w.pass(1_000)
	w.pass(4_000)
	w.add("index unique=doc debounce=1s payload=2 start_within=10s attempts=3")
	w.pass(9_000)
	w.starts("index")
	w.is(fmt.Sprint(string(w.current(1).GetPayload()), w.current(1).GetMaxAttempts()), "23")
	w.add("index unique=doc debounce=1s payload=3")
	w.fail("index")
	w.is(w.current(1).GetError(), "cancelled: superseded by job 2")
	w.is(w.m.Attempts(1)[0].Error, "down")
	w.is(w.retry(1).GetRefusal(), "wrong_state job=1 state=superseded_by_2")

	w.pass(1_000)
	w.fails("index")
	w.retry(2)
	w.add("index unique=doc debounce=1s payload=4")
	w.is(w.current(2).GetError(), "cancelled: superseded by job 4")

	w.add("mail after=4")
	w.pass(1_000)
	w.fails("index")
	w.add("index unique=doc debounce=1h payload=5")
	w.repair(4) // a prerequisite is not superseded
	w.runs("index", "mail")
}

func TestRepairBringsBackWhatAFailureCancelledInFormat8(t *testing.T) {
	for _, upgrades := range [][]uint32{{10}, {9, 10}} {
		t.Run(fmt.Sprint(upgrades), func(t *testing.T) {
			w := newWorkshopAt(t, 8)
			w.add("zip open", "draw batch=1", "publish after=1", "unwanted after=1")
			w.do(sealCommand(1), cancelCommand(4))
			w.fails("draw")
			for _, w.rules = range upgrades {
				w.catchUp()
				w.do()
			}
			w.is(w.repair(3).Retried, "3")
			w.runs("draw", "zip", "publish")
			w.starts()
		})
	}
}
