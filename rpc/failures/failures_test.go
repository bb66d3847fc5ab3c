package failures

import (
	"fmt"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// machine runs one job after the other, at times of the test's choice.
type machine struct {
	*fsm.Machine
	t       *testing.T
	index   uint64
	session uint64
	jobs    uint64
	worker  string
	by      string // who enqueues
}

func (m *machine) do(atMs int64, command *logv1.Command) *logv1.Result {
	m.t.Helper()
	m.index++
	out := m.Apply(m.index, &logv1.Batch{Rules: 7, NowMs: atMs, Leadership: 1, MonotonicMs: 1, Commands: []*logv1.Command{command}})
	if refusal := out.Results[0].GetRefusal(); refusal != nil {
		m.t.Fatalf("refused: %v", refusal)
	}
	return out.Results[0]
}

func (m *machine) register(name string) {
	m.worker = name
	lanes := []*logv1.Lane{{Chain: []string{"*"}, Slots: 1}}
	m.session = m.do(1, &logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{Name: name, Nonce: uint64(len(name)), Lanes: lanes}}}).GetSession().GetSession()
}

// end a job of a kind; an empty error: it succeeds.
func (m *machine) end(atMs int64, kind, failure string) {
	m.t.Helper()
	one := int32(1)
	m.jobs++
	m.do(atMs, &logv1.Command{By: m.by, Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Queue: "q", Kind: kind, Limits: &logv1.Limits{MaxAttempts: &one}}}}}})
	claimed := m.do(atMs, &logv1.Command{Op: &logv1.Command_Claim{Claim: &logv1.Claim{Session: m.session}}})
	finish := &logv1.Finish{Session: m.session, Fence: claimed.GetClaim().GetFence(), Outcome: &logv1.Finish_Success{Success: &logv1.Success{}}}
	if failure != "" {
		finish.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{Error: failure}}
	}
	m.do(atMs, &logv1.Command{Op: &logv1.Command_Finish{Finish: finish}})
}

func TestCounts(t *testing.T) {
	const hour = int64(hourMs)
	day := 100 * 24 * hour
	m := &machine{Machine: fsm.New(), t: t}
	counts := New(m.Insight)
	m.register("w1")
	m.end(day, "mail", "")
	for i := range 3 {
		m.end(day+int64(i), "mail", fmt.Sprintf("server %d did not answer\nat line 7", 100+i))
	}
	m.end(day+hour, "mail", "server 5 did not answer")
	m.end(day+hour, "paint", "no colour")
	m.do(day+hour+1, &logv1.Command{Op: &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}})

	got := counts.Since(day, "")
	if got.Ended != 6 || got.Failed != 5 || len(got.Hours) != 2 || got.Hours[0] != (Hour{day, 4, 3}) {
		t.Errorf("%+v", got)
	}
	if len(got.Groups) != 2 || got.Groups[0].Error != "server # did not answer" || got.Groups[0].Count != 4 || got.Groups[0].Worker != "w1" || got.Groups[0].Job != 5 {
		t.Errorf("%+v", got.Groups)
	}
	if again := counts.Since(day, ""); again.Ended != 6 {
		t.Errorf("the same jobs were counted twice: %+v", again)
	}
	if late := counts.Since(day+hour+5, "q"); late.Ended != 2 || late.Failed != 2 {
		t.Errorf("since the second hour: %+v", late)
	}
	if none := counts.Since(day, "other"); none.Ended != 0 || len(none.Groups) != 0 {
		t.Errorf("another queue: %+v", none)
	}
	// A day later nothing of it is left, and what comes is counted.
	m.end(day+30*hour, "mail", "full")
	m.do(day+30*hour+1, &logv1.Command{Op: &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}})
	if got := counts.Since(0, ""); got.Ended != 1 || len(got.Groups) != 1 || got.Groups[0].Error != "full" {
		t.Errorf("a day later: %+v", got)
	}
}

func TestOneCallerCannotUseUpTheGroups(t *testing.T) {
	const day = 100 * 24 * hourMs
	m := &machine{Machine: fsm.New(), t: t, by: "certificate:noisy"}
	counts := New(m.Insight)
	m.register("w1")
	for i := range maxGroups + 50 {
		m.end(day, fmt.Sprint("kind", i), "broken")
	}
	m.by = "certificate:quiet"
	m.end(day, "mail", "refused")
	m.do(day+1, &logv1.Command{Op: &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}})
	if got := counts.Select(day, func(k Kind) bool { return k.Kind == "mail" }); len(got.Groups) != 1 || got.Groups[0].Error != "refused" || got.Failed != 1 {
		t.Errorf("the quiet caller's failure: %+v", got)
	}
	if all := counts.Since(day, ""); len(all.Groups) != maxGroups+2 {
		t.Errorf("%d groups, want the limit, one for the rest and the quiet caller's", len(all.Groups))
	}
}
