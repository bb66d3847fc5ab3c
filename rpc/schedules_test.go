package rpc

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// yearly is a definition that does not fire while a test runs.
func yearly(name string) *v1.Schedule {
	now := time.Now().UTC()
	far := now.AddDate(0, 6, 0)
	return &v1.Schedule{Name: name, Spec: fmt.Sprintf("0 3 1 %d *", far.Month()), Job: &v1.NewJob{Kind: "k"}}
}

func (n *testNode) put(t *testing.T, s *v1.Schedule) *v1.PutScheduleResponse {
	t.Helper()
	out, err := n.schedules().PutSchedule(t.Context(), &v1.PutScheduleRequest{Schedule: s})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (n *testNode) schedule(t *testing.T, name string) *v1.ScheduleStatus {
	t.Helper()
	out, err := n.schedules().GetSchedule(t.Context(), &v1.GetScheduleRequest{Name: name})
	if err != nil {
		t.Fatal(err)
	}
	return out.GetStatus()
}

// allSchedules as text, and the totals.
func (n *testNode) allSchedules(t *testing.T) string {
	t.Helper()
	list, err := n.schedules().ListSchedules(t.Context(), &v1.ListSchedulesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(list.Schedules) + counts(n)
}

// TestPutIsIdempotent: what means the same changes nothing, however it is spelled; a change says what it changes, and a dry run says so before.
func TestPutIsIdempotent(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	first := yearly("nightly")
	first.Job.Labels = map[string]string{"b": "2", "a": "1"}
	made := node.put(t, first)
	if made.Change != v1.ScheduleChange_SCHEDULE_CHANGE_CREATED || made.Status.GetRevision() != 1 || made.Status.GetNextMs() <= time.Now().UnixMilli() ||
		made.Position.GetIndex() == 0 || made.Status.GetNext() == "" || len(made.Differences) == 0 || made.Differences[0].GetField() != "spec" {
		t.Fatalf("created: %v", made)
	}
	normal := made.Normal
	if normal.Zone != "UTC" || normal.MaxInstances != 1 || normal.CatchUp != v1.CatchUp_CATCH_UP_LATEST || normal.Overlap != v1.Overlap_OVERLAP_SKIP ||
		normal.Job.Queue != "default" || normal.MisfireGraceMs != nil {
		t.Errorf("normal form: %v", normal)
	}
	same := proto.CloneOf(first)
	same.Spec = "  " + strings.ReplaceAll(first.Spec, " ", " \t ") + " "
	same.Zone, same.MaxInstances, same.CatchUp, same.Overlap, same.Job.Queue = "UTC", 1, v1.CatchUp_CATCH_UP_LATEST, v1.Overlap_OVERLAP_SKIP, "default"
	same.Job.Limits = &v1.JobLimits{}
	for _, again := range []*v1.Schedule{first, same, normal, node.schedule(t, "nightly").Schedule} {
		got := node.put(t, again)
		if got.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED || got.Status.GetRevision() != 1 || len(got.Differences) != 0 || !proto.Equal(got.Normal, normal) {
			t.Errorf("again: %v", got)
		}
	}
	other := proto.CloneOf(first)
	other.MinIntervalMs, other.Job.User = 5_400_000, "ana"
	before := node.allSchedules(t)
	dry, err := node.schedules().PutSchedule(t.Context(), &v1.PutScheduleRequest{Schedule: other, DryRun: true})
	if err != nil || dry.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UPDATED || dry.Status.GetRevision() != 1 {
		t.Fatalf("dry run: %v %v", dry, err)
	}
	if after := node.allSchedules(t); after != before {
		t.Errorf("a dry run changed\n%s\nto\n%s", before, after)
	}
	changed := node.put(t, other)
	if changed.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UPDATED || changed.Status.GetRevision() != 2 || changed.Status.GetSchedule().GetJob().GetUser() != "ana" {
		t.Errorf("updated: %v", changed)
	}
	for _, got := range []*v1.PutScheduleResponse{dry, changed} {
		if text := fmt.Sprint(got.Differences); text != fmt.Sprint([]*v1.FieldChange{
			{Field: "min_interval_ms", To: "1 h 30 min"}, {Field: "job.user", To: "ana"},
		}) {
			t.Errorf("differences: %s", text)
		}
	}
}

// TestPutExpectedRevision: a caller who has seen another revision changes nothing, also in a dry run.
func TestPutExpectedRevision(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	ctx := t.Context()
	node.put(t, yearly("s"))
	other := yearly("s")
	other.Description = "new"
	for _, dry := range []bool{true, false} {
		_, err := node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: other, ExpectedRevision: 7, DryRun: dry})
		wantReason(t, err, rpcerr.StaleRevision)
		if err != nil && !strings.Contains(err.Error(), "schedule s is at revision 1, not 7") {
			t.Error(err)
		}
		_, err = node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: yearly("none"), ExpectedRevision: 7, DryRun: dry})
		wantReason(t, err, rpcerr.UnknownSchedule)
	}
	_, err := node.schedules().DeleteSchedule(ctx, &v1.DeleteScheduleRequest{Name: "s", ExpectedRevision: 7})
	wantReason(t, err, rpcerr.StaleRevision)
	got, err := node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: other, ExpectedRevision: 1})
	if err != nil || got.Status.GetRevision() != 2 {
		t.Errorf("the revision that is there: %v %v", got, err)
	}
}

// TestPutsRace: of many that change one schedule at the same time each is done, one after the other: what the leader computed for a former
// revision is computed again.
func TestPutsRace(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	node.put(t, yearly("s"))
	const callers = 8
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			s := yearly("s")
			s.Description = fmt.Sprint(i)
			if _, err := node.schedules().PutSchedule(t.Context(), &v1.PutScheduleRequest{Schedule: s}); err != nil {
				t.Errorf("put %d: %v", i, err)
			}
		})
	}
	all.Wait()
	if got := node.schedule(t, "s").GetRevision(); got != 1+callers {
		t.Errorf("revision %d after %d changes", got, callers)
	}
}

// TestOneOff: it fires once, and is over. The same definition is still unchanged then; one that could never fire is refused.
func TestOneOff(t *testing.T) {
	t.Parallel()
	clock := &movedClock{start: time.Now()}
	node := startNode(t, func(c *cluster.Config, _ *Config) { c.Clock = clock })
	at := time.Now().Add(time.Hour).Truncate(time.Second)
	once := &v1.Schedule{Name: "once", Spec: "@at " + at.UTC().Format(time.RFC3339), Job: &v1.NewJob{Kind: "k", Coordinator: "c"}}
	node.put(t, once)
	held := &v1.Schedule{Name: "held", Spec: once.Spec, Job: &v1.NewJob{Kind: "k"}}
	node.put(t, held)
	if _, err := node.schedules().PauseSchedule(t.Context(), &v1.PauseScheduleRequest{Name: "held"}); err != nil {
		t.Fatal(err)
	}
	clock.by.Store(time.Until(at).Milliseconds())
	waitUntil(t, limited(t), "it has fired", func() bool { return node.schedule(t, "once").GetNextMs() == 0 })
	status := node.schedule(t, "once")
	if status.GetTotals().GetFired() != 1 || status.GetInstances() != 1 || status.GetNext() != "" {
		t.Errorf("fired: %v", status)
	}
	job, err := node.jobs().Get(t.Context(), &v1.GetRequest{Id: 1})
	if err != nil || job.Job.GetSchedule() != "once" || job.Job.GetFireMs() != at.UnixMilli() || job.Job.GetFireCause() != "tick" || job.Job.GetCoordinator() != "c" {
		t.Errorf("its job: %v %v", job, err)
	}
	why, err := node.jobs().Why(t.Context(), &v1.WhyRequest{Id: 1})
	if err != nil || len(why.Steps) == 0 || !strings.HasPrefix(why.Steps[0].GetText(), "fired by schedule once for ") {
		t.Errorf("why: %v %v", why, err)
	}
	if got := node.put(t, once); got.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED {
		t.Errorf("the same again: %v", got)
	}
	if got := node.put(t, held); got.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED { // its time is over, and it was paused then
		t.Errorf("the same again, of one that was paused: %v", got)
	}
	described := proto.CloneOf(once)
	described.Description = "it is over"
	if got := node.put(t, described); got.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UPDATED || got.Status.GetNextMs() != 0 {
		t.Errorf("a change of words: %v", got)
	}
	other := proto.CloneOf(once)
	other.Spec = "@at 2001-01-01T00:00:00Z"
	_, err = node.schedules().PutSchedule(t.Context(), &v1.PutScheduleRequest{Schedule: other})
	wantReason(t, err, rpcerr.NeverFires)
}

// TestScheduleRefusals: calls about schedules that are refused. The sentence says which field, which value and what would be right.
func TestScheduleRefusals(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	ctx := t.Context()
	idle := yearly("y")
	idle.Job.Queue = "served" // it must stay empty, and h can fire before it is paused
	node.put(t, idle)
	every := &v1.Schedule{Name: "h", Spec: "@every 1s", StartMs: 1_700_000_000_000, Job: &v1.NewJob{Kind: "k"}}
	node.put(t, every)
	if _, err := node.schedules().PauseSchedule(ctx, &v1.PauseScheduleRequest{Name: "h"}); err != nil {
		t.Fatal(err)
	}
	if _, err := node.queues().SetQueue(ctx, &v1.SetQueueRequest{Name: "served"}); err != nil {
		t.Fatal(err)
	}
	before := node.allSchedules(t)
	definition := func(rest string) string { return `{"schedule":{"name":"n","job":{"kind":"k"},` + rest + `}}` }
	job := func(rest string) string {
		return `{"schedule":{"name":"n","spec":"@hourly","job":{"kind":"k",` + rest + `}}}`
	}
	for _, c := range []struct {
		method, body string
		want         rpcerr.Reason
		names        string
	}{
		{"PutSchedule", definition(`"spec":"0 25 * * *"`), rpcerr.BadSpec, `spec is "0 25 * * *"; in the hour field, expected a number from 0 to 23, not 25`},
		{"PutSchedule", definition(`"spec":"0 0 30 2 *"`), rpcerr.BadSpec, "spec is "},
		{"PutSchedule", definition(`"spec":"@daily","zone":"Europe/Berln"`), rpcerr.BadSpec, "did you mean Europe/Berlin? Nothing was changed."},
		{"PutSchedule", definition(`"spec":"@daily","zone":"Local"`), rpcerr.BadSpec, `zone is "Local"`},
		{"PutSchedule", definition(`"spec":"@at 2020-01-01T00:00:00Z"`), rpcerr.NeverFires, `the spec "@at 2020-01-01T00:00:00Z" has no fire times left`},
		{"PutSchedule", definition(`"spec":"@daily","endMs":"1700000000000"`), rpcerr.NeverFires, "after its end time, 2023-11-14T22:13:20+00:00"},
		{"PutSchedule", definition(`"spec":"@daily","startMs":"5000","endMs":"4000"`), rpcerr.InvalidArgument, "schedule.end_ms is 4000 (1970-01-01T00:00:04+00:00)"},
		{"PutSchedule", definition(`"spec":"@daily","misfireGraceMs":"0"`), rpcerr.InvalidArgument, "schedule.misfire_grace_ms is 0; specify at least 1 ms"},
		{"PutSchedule", definition(`"spec":"@daily","maxInstances":1001`), rpcerr.InvalidArgument, "schedule.max_instances is 1001"},
		{"PutSchedule", definition(`"spec":"@daily","group":"a b"`), rpcerr.InvalidArgument, `" " at byte 1`},
		{"PutSchedule", job(`"delayMs":"5"`), rpcerr.InvalidArgument, "schedule.job.delay_ms is 5; omit it"},
		{"PutSchedule", job(`"runAtMs":"5"`), rpcerr.InvalidArgument, "schedule.job.run_at_ms is 5; omit it"},
		{"PutSchedule", job(`"idempotencyKey":"x"`), rpcerr.InvalidArgument, `schedule.job.idempotency_key is "x"; omit it`},
		{"PutSchedule", job(`"insertFront":true`), rpcerr.InvalidArgument, "schedule.job.insert_front is true; omit it"},
		{"PutSchedule", job(`"coordinator":"ä"`), rpcerr.InvalidArgument, `"ä" at byte 0 is not allowed`},
		{"GetSchedule", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"PauseSchedule", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"ResumeSchedule", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"DeleteSchedule", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"TriggerSchedule", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"ListTicks", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"PreviewSchedule", `{"name":"none"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"PreviewSchedule", `{"name":"y","schedule":{"spec":"@daily"}}`, rpcerr.InvalidArgument, "name is set together with schedule"},
		{"PreviewSchedule", `{"schedule":{"spec":"@reboot"}}`, rpcerr.BadSpec, "@reboot"},
		{"BackfillSchedule", `{"name":"none","fromMs":"1","toMs":"2"}`, rpcerr.UnknownSchedule, "schedule none does not exist"},
		{"BackfillSchedule", `{"name":"h","fromMs":"5","toMs":"4"}`, rpcerr.InvalidArgument, "to_ms is 4"},
		{"BackfillSchedule", `{"name":"h","fromMs":"5","toMs":"9999999999999"}`, rpcerr.InvalidArgument, "which is in the future"},
		{"BackfillSchedule", `{"name":"h","fromMs":"1","toMs":"2"}`, rpcerr.InvalidArgument, "the next one is 2023-11-14T22:13:20+00:00"},
		{"BackfillSchedule", `{"name":"h","fromMs":"1700000000000","toMs":"1700001000000"}`, rpcerr.TooManyTicks, "contains 1,001 fire times of schedule h, and the limit for one backfill is 1,000"},
		{"BackfillSchedule", `{"name":"h","fromMs":"1700000000000","toMs":"1700001000000","dryRun":true}`, rpcerr.TooManyTicks, "set to_ms to 1700000999000"},
		{"GetCoordinator", `{"name":"none"}`, rpcerr.UnknownCoordinator, "coordinator none does not exist"},
	} {
		status, reason, message := node.post(t, "ScheduleService/"+c.method, c.body)
		if reason != c.want || status == http.StatusOK || !strings.Contains(message, c.names) || strings.Contains(message, "{") {
			t.Errorf("%s %s: got %d %s, want %s naming %q: %s", c.method, c.body, status, reason, c.want, c.names, message)
		}
	}
	if after := node.allSchedules(t); after != before {
		t.Errorf("refused calls changed\n%s\nto\n%s", before, after)
	}
	_, reason, message := node.post(t, "QueueService/DeleteQueue", `{"name":"served"}`)
	if reason != rpcerr.QueueNotEmpty || !strings.Contains(message, "schedules enqueue into it (1)") {
		t.Errorf("delete of a schedule's queue: %s %s", reason, message)
	}
}

// TestMaxSchedules: the cluster says how many schedules may be, and refuses more.
func TestMaxSchedules(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	ctx := t.Context()
	settings, err := node.cluster().GetSettings(ctx, &v1.GetSettingsRequest{})
	if err != nil || settings.Settings.GetMaxSchedules() != 100_000 {
		t.Errorf("the usual: %v %v", settings, err)
	}
	set, err := node.cluster().SetSettings(ctx, &v1.SetSettingsRequest{Settings: &v1.Settings{MaxSchedules: proto.Int64(1)}})
	if err != nil || set.Settings.GetMaxSchedules() != 1 {
		t.Fatalf("set: %v %v", set, err)
	}
	node.put(t, yearly("a"))
	_, err = node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: yearly("b")})
	if metadata := wantReason(t, err, rpcerr.StateFull); metadata["limit"] != "max_schedules" {
		t.Errorf("%v", err)
	}
}

// TestCreateOnly: of many who make one schedule of a name, one does, and nobody's definition is written over.
func TestCreateOnly(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	ctx := t.Context()
	const callers = 8
	var all sync.WaitGroup
	var made atomic.Int64
	for i := range callers {
		all.Go(func() {
			s := yearly("s")
			s.Job.Priority = int32(i)
			out, err := node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: s, CreateOnly: true})
			if err == nil && out.Change == v1.ScheduleChange_SCHEDULE_CHANGE_CREATED {
				made.Add(1)
				return
			}
			if wantReason(t, err, rpcerr.StaleRevision); err == nil || !strings.Contains(err.Error(), "schedule s is at revision 1: it was modified concurrently") {
				t.Errorf("%v %v", out, err)
			}
		})
	}
	all.Wait()
	if got := node.schedule(t, "s"); made.Load() != 1 || got.GetRevision() != 1 {
		t.Errorf("%d made it, revision %d", made.Load(), got.GetRevision())
	}
	same, err := node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: node.schedule(t, "s").GetSchedule(), CreateOnly: true})
	if err != nil || same.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED {
		t.Errorf("the same: %v %v", same, err)
	}
	other := yearly("s")
	other.Description = "other"
	_, err = node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: other, CreateOnly: true, DryRun: true})
	wantReason(t, err, rpcerr.StaleRevision)
	_, err = node.schedules().PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: yearly("n"), CreateOnly: true, ExpectedRevision: 1})
	wantReason(t, err, rpcerr.InvalidArgument)
}

// TestCreateOnlyRepeated: a call that is sent again after its answer was lost is not refused because of its own work.
func TestCreateOnlyRepeated(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	session, err := node.jobs().OpenSession(t.Context(), &v1.OpenSessionRequest{Nonce: 1})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		out, err := node.schedules().PutSchedule(t.Context(), &v1.PutScheduleRequest{
			Schedule: yearly("s"), CreateOnly: true, Repeat: &v1.Repeat{Session: session.GetSession(), Number: 1}})
		if err != nil || out.Change != v1.ScheduleChange_SCHEDULE_CHANGE_CREATED {
			t.Errorf("%v %v", out, err)
		}
	}
}

// TestChangeWarnings: what a change does beside its fields is said before it is made.
func TestChangeWarnings(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	every := &v1.Schedule{Name: "e", Spec: "@every 1h", Group: "files", Job: &v1.NewJob{Kind: "k"}}
	says := func(s *v1.Schedule) string {
		t.Helper()
		out, err := node.schedules().PutSchedule(t.Context(), &v1.PutScheduleRequest{Schedule: s, DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(slices.DeleteFunc(out.Warnings, func(w string) bool { return strings.HasPrefix(w, "no live worker") }), "; ")
	}
	if got := says(every); got != "" {
		t.Errorf("new: %s", got)
	}
	node.put(t, every)
	if got := says(every); got != "" {
		t.Errorf("unchanged: %s", got)
	}
	every.Description, every.JitterMs = "new", 60_000
	if got := says(every); got != "" {
		t.Errorf("a description and a jitter: %s", got)
	}
	const anew = "this change restarts the schedule's interval; set a start time to keep its fire times fixed"
	every.EndMs = time.Now().AddDate(1, 0, 0).UnixMilli()
	if got := says(every); got != anew {
		t.Errorf("an end: %s", got)
	}
	every.EndMs, every.Zone = 0, "Europe/Berlin"
	if got := says(every); got != anew {
		t.Errorf("a zone: %s", got)
	}
	every.Zone = ""
	every.Spec = "@every 2h"
	if got := says(every); got != "" {
		t.Errorf("another interval: %s", got)
	}
	every.Group = "program"
	if got := says(every); !strings.HasPrefix(got, "the schedule leaves group files: ") {
		t.Errorf("another group: %s", got)
	}
}

// TestChangeKeepsTimes: a change that leaves spec, zone, start, end, jitter and spread as they are leaves the times as they are, whatever the clock says
// then: of an interval without a start, and of a tick that is due.
func TestChangeKeepsTimes(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	every := &v1.Schedule{Name: "e", Spec: "@every 1s", MaxInstances: 1000, Job: &v1.NewJob{Kind: "k"}}
	node.put(t, every)
	if _, err := node.schedules().PauseSchedule(t.Context(), &v1.PauseScheduleRequest{Name: "e"}); err != nil {
		t.Fatal(err)
	}
	before := node.schedule(t, "e")
	waitUntil(t, t.Context(), "its next time is over", func() bool { return time.Now().UnixMilli() > before.GetNextMs()+100 })
	every.Job.Payload = &v1.NewJob_Json{Json: `{"version":2}`}
	changed := node.put(t, every)
	got := node.schedule(t, "e")
	if changed.Change != v1.ScheduleChange_SCHEDULE_CHANGE_UPDATED || got.GetNextMs() != before.GetNextMs() || got.GetTotals().GetSkipped() != 0 {
		t.Fatalf("another payload: %v, was %v", got, before)
	}
	if _, err := node.schedules().ResumeSchedule(t.Context(), &v1.ResumeScheduleRequest{Name: "e"}); err != nil {
		t.Fatal(err)
	}
	after := node.schedule(t, "e")
	if (after.GetNextMs()-before.GetNextMs())%1000 != 0 || after.GetTotals().GetSkipped() == 0 {
		t.Errorf("resumed: %v, was %v", after, before)
	}
	every.Spec = "@every 1h"
	if got := node.put(t, every).Status; got.GetNextMs() < time.Now().Add(50*time.Minute).UnixMilli() {
		t.Errorf("another interval does not count from the change: %v", got)
	}
}

// TestPreviewWords say what the times depend on beside the spec.
func TestPreviewWords(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	start := time.Date(2027, 1, 31, 8, 0, 0, 0, time.UTC).UnixMilli()
	for want, s := range map[string]*v1.Schedule{
		"at 02:30, Europe/Berlin": {Spec: "30 2 * * *", Zone: "Europe/Berlin"},
		"at 02:30, UTC, not before 2027-01-31T08:00:00+00:00, until 2027-01-31T09:00:00+00:00": {Spec: "30 2 * * *", StartMs: start, EndMs: start + 3_600_000},
		"every 90 seconds, counted from 2027-01-31T09:00:00+01:00":                             {Spec: "@every 90s", StartMs: start, Zone: "Europe/Berlin"},
		"once at 2027-01-31T09:00:00+00:00":                                                    {Spec: "@at 2027-01-31T09:00:00Z"},
	} {
		got, err := node.schedules().PreviewSchedule(t.Context(), &v1.PreviewScheduleRequest{Schedule: s})
		if err != nil || got.Words != want {
			t.Errorf("got %q %v, want %q", got.GetWords(), err, want)
		}
	}
}

// TestEveryDifferenceShows: whatever field of a definition is another one, exactly one difference says so, with its name.
func TestEveryDifferenceShows(t *testing.T) {
	base := convert.ScheduleFrom(&v1.Schedule{Name: "s", Spec: "@daily", Job: &v1.NewJob{Kind: "k"}})
	var visit func(path string, message protoreflect.MessageDescriptor, of func(*v1.Schedule) protoreflect.Message)
	seen := 0
	visit = func(path string, message protoreflect.MessageDescriptor, of func(*v1.Schedule) protoreflect.Message) {
		for i := range message.Fields().Len() {
			field := message.Fields().Get(i)
			name := path + string(field.Name())
			if slices.Contains([]string{"name", "job.delay_ms", "job.run_at_ms", "job.idempotency_key", "job.insert_front", "job.trace"}, name) {
				continue // the same by their nature, refused, or dropped
			}
			if _, known := options.Find(options.Schedule, func(o options.Option) bool { return o.Descriptor() == field }); !known && path == "job.options." {
				continue // refused
			}
			if field.Message() != nil && !field.IsMap() {
				visit(name+".", field.Message(), func(s *v1.Schedule) protoreflect.Message { return of(s).Mutable(field).Message() })
				continue
			}
			seen++
			changed := &v1.Schedule{Name: "s", Spec: "@daily", Job: &v1.NewJob{Kind: "k"}}
			setOther(of(changed), field)
			got := explain.Differences(base, convert.ScheduleFrom(changed))
			if want := strings.NewReplacer("job.json", "job.payload", "job.data", "job.payload", "job.affinity", "job.options.affinity").Replace(name); len(got) != 1 || got[0].GetField() != want {
				t.Errorf("%s: %v", name, got)
			}
			if !proto.Equal(convert.ScheduleFrom(convert.ScheduleAnswer(convert.ScheduleFrom(changed))), convert.ScheduleFrom(changed)) {
				t.Errorf("%s is lost in an answer", name)
			}
		}
	}
	visit("", (&v1.Schedule{}).ProtoReflect().Descriptor(), func(s *v1.Schedule) protoreflect.Message { return s.ProtoReflect() })
	if seen < 30 {
		t.Errorf("%d fields seen", seen)
	}
}

// setOther gives a field a value that no default has.
func setOther(m protoreflect.Message, field protoreflect.FieldDescriptor) {
	switch {
	case field.IsMap() && field.MapValue().Kind() == protoreflect.Uint32Kind:
		m.Mutable(field).Map().Set(protoreflect.ValueOfString("a").MapKey(), protoreflect.ValueOfUint32(7))
	case field.IsList():
		m.Mutable(field).List().Append(protoreflect.ValueOfString("llm"))
	case field.IsMap():
		m.Mutable(field).Map().Set(protoreflect.ValueOfString("a").MapKey(), protoreflect.ValueOfString("b"))
	case field.Kind() == protoreflect.StringKind:
		m.Set(field, protoreflect.ValueOfString("Europe/Berlin"))
	case field.Kind() == protoreflect.BytesKind:
		m.Set(field, protoreflect.ValueOfBytes([]byte{7}))
	case field.Kind() == protoreflect.BoolKind:
		m.Set(field, protoreflect.ValueOfBool(true))
	case field.Kind() == protoreflect.EnumKind:
		m.Set(field, protoreflect.ValueOfEnum(2))
	case field.Kind() == protoreflect.Int32Kind:
		m.Set(field, protoreflect.ValueOfInt32(7))
	case field.Kind() == protoreflect.Uint64Kind:
		m.Set(field, protoreflect.ValueOfUint64(7))
	default:
		m.Set(field, protoreflect.ValueOfInt64(90_061_001)) // 1 d 1 h 1 min 1 s 1 ms
	}
}

// TestDifferenceTexts: durations in words, instants in the zone, payloads as they are or by their hash.
func TestDifferenceTexts(t *testing.T) {
	const noon = 1_795_521_600_000 // 2026-11-24T12:00:00Z
	long := `"` + strings.Repeat("x", 200) + `"`
	from := convert.ScheduleFrom(&v1.Schedule{Name: "s", Spec: "@daily", StartMs: noon, JitterMs: 1500, Job: &v1.NewJob{Kind: "k", Payload: &v1.NewJob_Json{Json: "1"}}})
	to := convert.ScheduleFrom(&v1.Schedule{
		Name: "s", Spec: "@daily", Zone: "Europe/Berlin", StartMs: noon, EndMs: noon + 1, JitterMs: 90_061_001, MisfireGraceMs: proto.Int64(-1), Description: "two\nlines",
		Job: &v1.NewJob{Kind: "k", Payload: &v1.NewJob_Json{Json: long}, MemoryBytes: 2 << 30, Labels: map[string]string{"b": "2", "a": "1"}, Limits: &v1.JobLimits{MaxRunMs: proto.Int64(0)}},
	})
	var got []string
	for _, d := range explain.Differences(from, to) {
		got = append(got, fmt.Sprintf("%s: %s -> %s", d.GetField(), d.GetFrom(), d.GetTo()))
	}
	want := []string{
		"zone: UTC -> Europe/Berlin",
		"end_ms:  -> 2026-11-24T13:00:00.001+01:00",
		"jitter_ms: 1 s 500 ms -> 1 d 1 h 1 min 1 s 1 ms",
		"misfire_grace_ms:  -> unlimited",
		`description:  -> "two\nlines"`,
		"job.payload: 1 -> 202 bytes of JSON, sha256 a6d8d0a1c7a4e3b0",
		"job.memory_bytes:  -> 2GiB",
		`job.labels:  -> "a"="1" "b"="2"`,
		"job.limits.max_run_ms:  -> 0",
	}
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] && !strings.HasPrefix(got[i], "job.payload: 1 -> 202 bytes of JSON, sha256 ") {
			t.Errorf("got  %q\nwant %q", got, want)
			break
		}
	}
}
