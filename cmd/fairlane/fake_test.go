package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// fakeNode answers as a node with one job in a given state would, and remembers what it was asked.
type fakeNode struct {
	fairlanev1connect.UnimplementedJobServiceHandler
	fairlanev1connect.UnimplementedQueueServiceHandler
	fairlanev1connect.UnimplementedWorkerServiceHandler
	fairlanev1connect.UnimplementedClusterServiceHandler
	fairlanev1connect.UnimplementedEventServiceHandler
	fakeSchedules

	state  fairlanev1.JobState
	leader string
	why    *fairlanev1.WhyResponse
	output script[fairlanev1.StreamOutputResponse]
	watch  script[fairlanev1.WatchQueueResponse]
	events script[fairlanev1.WatchEventsResponse]

	mu       sync.Mutex
	setQueue *fairlanev1.SetQueueRequest
	list     *fairlanev1.ListRequest
	noLeader int // answers "no leader" this often first
	unknown  int // bulk steps that answer "unknown outcome" first
	asked    []proto.Message
	pages    []*fairlanev1.ListResponse // of List; none: the one job
}

func (f *fakeNode) start(t *testing.T) (endpoint string) {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle(fairlanev1connect.NewJobServiceHandler(f))
	mux.Handle(fairlanev1connect.NewQueueServiceHandler(f))
	mux.Handle(fairlanev1connect.NewWorkerServiceHandler(f))
	mux.Handle(fairlanev1connect.NewClusterServiceHandler(f))
	mux.Handle(fairlanev1connect.NewEventServiceHandler(f))
	mux.Handle(fairlanev1connect.NewScheduleServiceHandler(f))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return strings.TrimPrefix(server.URL, "http://")
}

func (f *fakeNode) job() *fairlanev1.Job {
	return &fairlanev1.Job{
		Id: 7, Kind: "hello", Queue: "manual", User: "ana", State: f.state, Attempt: 2, Charged: 1, MaxAttempts: 4,
		EnqueuedMs: 1_790_000_000_000, Payload: &fairlanev1.Job_Json{Json: `{"n":1}`}, Result: []byte("a\tb"), Worker: "w1",
		Progress: &fairlanev1.Progress{Fraction: 0.29, Message: "page 29", AtMs: 1_790_000_000_000},
	}
}

func remoteError(code connect.Code, reason, stable, message string) error {
	return remoteFieldError(code, reason, stable, "", message)
}

// remoteFieldError is about one field of the request.
func remoteFieldError(code connect.Code, reason, stable, field, message string) error {
	err := connect.NewError(code, errorText(message))
	metadata := map[string]string{"code": stable}
	if field != "" {
		metadata["field"] = field
	}
	detail, _ := connect.NewErrorDetail(&errdetails.ErrorInfo{Reason: reason, Domain: "fairlane", Metadata: metadata})
	err.AddDetail(detail)
	return err
}

type errorText string

func (e errorText) Error() string { return string(e) }

func (f *fakeNode) Get(_ context.Context, req *fairlanev1.GetRequest) (*fairlanev1.GetResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.noLeader > 0 {
		f.noLeader--
		return nil, remoteError(connect.CodeUnavailable, "NO_LEADER", "FL1102", "no leader for 5 s")
	}
	if req.GetId() != 7 {
		return nil, remoteError(connect.CodeNotFound, "UNKNOWN_JOB", "FL1202", "there is no job 8")
	}
	return &fairlanev1.GetResponse{Job: f.job(), Index: 3}, nil
}

func (f *fakeNode) Wait(context.Context, *fairlanev1.WaitRequest) (*fairlanev1.WaitResponse, error) {
	return &fairlanev1.WaitResponse{Job: f.job(), Index: 3}, nil
}

func (f *fakeNode) List(_ context.Context, req *fairlanev1.ListRequest) (*fairlanev1.ListResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.list = req
	f.asked = append(f.asked, proto.Clone(req))
	if len(f.pages) > 0 {
		page := f.pages[0]
		f.pages = f.pages[1:]
		return page, nil
	}
	if req.GetBeforeId() == 7 {
		return &fairlanev1.ListResponse{Index: 3}, nil
	}
	return &fairlanev1.ListResponse{Jobs: []*fairlanev1.Job{f.job()}, NextBeforeId: 7, Index: 3}, nil
}

func (f *fakeNode) SetQueue(_ context.Context, req *fairlanev1.SetQueueRequest) (*fairlanev1.SetQueueResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.setQueue = req
	return &fairlanev1.SetQueueResponse{Queue: &fairlanev1.Queue{Name: req.GetName(), Settings: req.GetSettings(), Counts: &fairlanev1.QueueCounts{}}}, nil
}

func (f *fakeNode) ListQueues(context.Context, *fairlanev1.ListQueuesRequest) (*fairlanev1.ListQueuesResponse, error) {
	return &fairlanev1.ListQueuesResponse{Queues: []*fairlanev1.Queue{
		{Name: "manual", Counts: &fairlanev1.QueueCounts{Pending: 5, Running: 2}, Paused: true, Users: 3, OldestWaitMs: 61_000},
	}}, nil
}

// ListWorkers gives two pages.
func (f *fakeNode) ListWorkers(_ context.Context, req *fairlanev1.ListWorkersRequest) (*fairlanev1.ListWorkersResponse, error) {
	lanes := []*fairlanev1.LaneStatus{
		{Lane: &fairlanev1.Lane{Chain: []string{"fast_lane"}, Slots: 1}, Running: 1},
		{Lane: &fairlanev1.Lane{Chain: []string{"manual", "*"}, Slots: 4, MemoryBytes: 1 << 30}, Running: 2, ReservedBytes: 3 << 20},
	}
	if req.GetAfterSession() == 0 {
		return &fairlanev1.ListWorkersResponse{Workers: []*fairlanev1.Worker{{Session: 4, Name: "w1", Lanes: lanes}}, NextAfterSession: 4}, nil
	}
	return &fairlanev1.ListWorkersResponse{Workers: []*fairlanev1.Worker{{Session: 9, Name: "w2", Draining: true, User: "ben"}}}, nil
}

func (f *fakeNode) Status(context.Context, *fairlanev1.StatusRequest) (*fairlanev1.StatusResponse, error) {
	return &fairlanev1.StatusResponse{NodeId: "n-1", Role: "follower", LeaderId: f.leader, Term: 3, LogStore: "raft-wal", Members: []*fairlanev1.Member{
		{NodeId: "n-1", RaftAddress: "127.0.0.1:1", ApiAddress: "127.0.0.1:2", Voter: true},
	}, Totals: &fairlanev1.Totals{Jobs: &fairlanev1.QueueCounts{}}}, nil
}

// script is what a fake node sends on its streams of one kind: one part for each connection. After every part but the last the connection
// breaks in the middle of the stream, or says nothing more if the node is frozen; the last one ends the stream in order, or with err.
type script[Res any] struct {
	mu     sync.Mutex
	parts  [][]*Res
	err    error
	frozen bool
	// repeats: every connection gets the first part.
	repeats bool
	asked   []proto.Message
}

// serve one connection.
func (s *script[Res]) serve(ctx context.Context, req proto.Message, to *connect.ServerStream[Res]) error {
	s.mu.Lock()
	s.asked = append(s.asked, proto.Clone(req))
	var part []*Res
	more := len(s.parts) > 1
	if len(s.parts) > 0 {
		part = s.parts[0]
		if !s.repeats {
			s.parts = s.parts[1:]
		}
	}
	s.mu.Unlock()
	for _, m := range part {
		if err := to.Send(m); err != nil {
			return err
		}
	}
	if more && s.frozen {
		<-ctx.Done()
		return ctx.Err()
	}
	if more {
		panic(http.ErrAbortHandler)
	}
	return s.err
}

func (f *fakeNode) StreamOutput(ctx context.Context, req *fairlanev1.StreamOutputRequest, to *connect.ServerStream[fairlanev1.StreamOutputResponse]) error {
	return f.output.serve(ctx, req, to)
}

func (f *fakeNode) WatchQueue(ctx context.Context, req *fairlanev1.WatchQueueRequest, to *connect.ServerStream[fairlanev1.WatchQueueResponse]) error {
	return f.watch.serve(ctx, req, to)
}

func (f *fakeNode) WatchEvents(ctx context.Context, req *fairlanev1.WatchEventsRequest, to *connect.ServerStream[fairlanev1.WatchEventsResponse]) error {
	return f.events.serve(ctx, req, to)
}

func (f *fakeNode) remember(req proto.Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.asked = append(f.asked, proto.Clone(req))
}

func (f *fakeNode) OpenSession(context.Context, *fairlanev1.OpenSessionRequest) (*fairlanev1.OpenSessionResponse, error) {
	return &fairlanev1.OpenSessionResponse{Session: 1}, nil
}

func (f *fakeNode) Enqueue(_ context.Context, req *fairlanev1.EnqueueRequest) (*fairlanev1.EnqueueResponse, error) {
	f.remember(req)
	return &fairlanev1.EnqueueResponse{Id: 7}, nil
}

func (f *fakeNode) Cancel(_ context.Context, req *fairlanev1.CancelRequest) (*fairlanev1.CancelResponse, error) {
	f.remember(req)
	if req.GetId() == 9 {
		return &fairlanev1.CancelResponse{State: fairlanev1.JobState_JOB_STATE_TIMED_OUT}, nil
	}
	return &fairlanev1.CancelResponse{Cancelled: req.GetId() != 8, State: fairlanev1.JobState_JOB_STATE_CANCELLED}, nil
}

func (f *fakeNode) Retry(_ context.Context, req *fairlanev1.RetryRequest) (*fairlanev1.RetryResponse, error) {
	f.remember(req)
	return &fairlanev1.RetryResponse{Id: req.GetId() + 100}, nil
}

func (f *fakeNode) Why(_ context.Context, req *fairlanev1.WhyRequest) (*fairlanev1.WhyResponse, error) {
	f.remember(req)
	return f.why, nil
}

// CancelMany has 5 jobs to cancel, in steps of 2.
func (f *fakeNode) CancelMany(_ context.Context, req *fairlanev1.CancelManyRequest) (*fairlanev1.CancelManyResponse, error) {
	f.remember(req)
	if req.GetDryRun() {
		return &fairlanev1.CancelManyResponse{Matched: 5, Index: 9}, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unknown > 0 {
		f.unknown--
		return nil, remoteError(connect.CodeUnknown, "UNKNOWN_OUTCOME", "FL1103", "the outcome of this call is not known")
	}
	switch req.GetBeforeId() {
	case 0:
		return &fairlanev1.CancelManyResponse{Matched: 2, Changed: 2, NextBeforeId: 40, Index: 9}, nil
	case 40:
		return &fairlanev1.CancelManyResponse{Matched: 2, Changed: 2, NextBeforeId: 20, Index: 10}, nil
	}
	return &fairlanev1.CancelManyResponse{Matched: 1, Changed: 1, Index: 11}, nil
}

// RetryMany runs 3 jobs again and has no room for more.
func (f *fakeNode) RetryMany(_ context.Context, req *fairlanev1.RetryManyRequest) (*fairlanev1.RetryManyResponse, error) {
	f.remember(req)
	return &fairlanev1.RetryManyResponse{Matched: 5, Changed: 3, NextBeforeId: 40, Index: 9,
		Refused: &fairlanev1.ErrorBody{Reason: "STATE_FULL", Code: "FL1401", Message: "the cluster is full"}}, nil
}

// ListQueueUsers gives two pages.
func (f *fakeNode) ListQueueUsers(_ context.Context, req *fairlanev1.ListQueueUsersRequest) (*fairlanev1.ListQueueUsersResponse, error) {
	f.remember(req)
	if req.GetAfterUser() == "" {
		return &fairlanev1.ListQueueUsersResponse{Users: []*fairlanev1.QueueUser{
			{User: "ana", Pending: 41, Running: 2, OldestWaitMs: 90_000, AtLimit: true, LastTurn: 1099511627790},
		}, NextAfterUser: "ana"}, nil
	}
	return &fairlanev1.ListQueueUsersResponse{Users: []*fairlanev1.QueueUser{{User: "ben", OldestWaitMs: -1}}}, nil
}

func (f *fakeNode) PreviewOrder(_ context.Context, req *fairlanev1.PreviewOrderRequest) (*fairlanev1.PreviewOrderResponse, error) {
	f.remember(req)
	return &fairlanev1.PreviewOrderResponse{Index: 3, Jobs: []*fairlanev1.PreviewedJob{
		{Id: 7, Queue: "manual", User: "ana", Kind: "hello", Line: "manual", WaitMs: 3210},
		{Id: 9, Queue: "bulk", User: "", Kind: "hello", Line: "*", Position: 1, Priority: 4},
	}}, nil
}

func (f *fakeNode) ExplainIndex(_ context.Context, req *fairlanev1.ExplainIndexRequest) (*fairlanev1.ExplainIndexResponse, error) {
	f.remember(req)
	return &fairlanev1.ExplainIndexResponse{Decisions: []*fairlanev1.Decision{
		{Index: 55, Fence: 1099511627791, Attempt: 1, AtMs: 1_790_000_000_000, Text: "job 12 of user ben to worker w1 lane 0"},
	}}, nil
}

// ReadLog holds the entries 41 to 45; the last is not committed. It gives two at a time, and 46 to who waits.
func (f *fakeNode) ReadLog(_ context.Context, req *fairlanev1.ReadLogRequest) (*fairlanev1.ReadLogResponse, error) {
	f.remember(req)
	out := &fairlanev1.ReadLogResponse{FirstIndex: 41, LastIndex: 45, CommitIndex: 44}
	if req.GetWaitMs() > 0 && req.GetFrom() >= 45 {
		out.LastIndex, out.CommitIndex = 46, 46
	}
	from := req.GetFrom()
	if from == 0 {
		from = max(41, 46-uint64(req.GetLimit()))
	}
	for at := from; at <= out.LastIndex && len(out.Entries) < min(2, int(req.GetLimit())); at++ {
		out.Entries = append(out.Entries, &fairlanev1.LogEntry{Index: at, Term: 3, Type: "commands", AtMs: 1_790_000_000_000, Rules: 4, Bytes: 120,
			Lines: []string{"cancel job 7", "enqueue a job: mail"}, Committed: at <= out.CommitIndex})
	}
	return out, nil
}

func (f *fakeNode) GetQueue(_ context.Context, req *fairlanev1.GetQueueRequest) (*fairlanev1.GetQueueResponse, error) {
	return &fairlanev1.GetQueueResponse{Queue: &fairlanev1.Queue{
		Name: req.GetName(), Counts: &fairlanev1.QueueCounts{Pending: 5, Running: 2}, Users: 3, LiveClaims: 4, OldestWaitMs: 61_000,
		Settings: &fairlanev1.QueueSettings{MaxRunning: proto.Int64(4)},
	}}, nil
}

// fakeSchedules answers as a node does: it keeps what is put, with revisions, and compares field by field.
type fakeSchedules struct {
	fairlanev1connect.UnimplementedScheduleServiceHandler

	mutex   sync.Mutex
	kept    map[string]*fairlanev1.ScheduleStatus
	asked   []proto.Message
	between func(map[string]*fairlanev1.ScheduleStatus) // somebody else's doing after each answer to a dry run
	over    bool                                        // previews end
	history *fairlanev1.ListTicksResponse
	running []*fairlanev1.Job // instances of each schedule
	ticks   int64             // of each backfill
}

func (f *fakeSchedules) remembered(req proto.Message) func() {
	f.mutex.Lock()
	f.asked = append(f.asked, proto.Clone(req))
	if f.kept == nil {
		f.kept = map[string]*fairlanev1.ScheduleStatus{}
	}
	return f.mutex.Unlock
}

// keep a schedule as if somebody had put it.
func (f *fakeSchedules) keep(list ...*fairlanev1.Schedule) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	if f.kept == nil {
		f.kept = map[string]*fairlanev1.ScheduleStatus{}
	}
	for _, s := range list {
		revision := f.kept[s.GetName()].GetRevision() + 1
		f.kept[s.GetName()] = &fairlanev1.ScheduleStatus{Schedule: s, Revision: revision, NextMs: 1_790_000_000_000, Next: "2026-09-21T16:13:20+02:00"}
	}
}

func (f *fakeSchedules) names() string {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(f.kept)) {
		out = append(out, name+"@"+strconv.FormatUint(f.kept[name].GetRevision(), 10))
	}
	return strings.Join(out, " ")
}

// requests of one type.
func requestsOf[M proto.Message](f *fakeSchedules) (out []M) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	for _, m := range f.asked {
		if one, ok := m.(M); ok {
			out = append(out, one)
		}
	}
	return out
}

func noSchedule(name string) error {
	return remoteError(connect.CodeNotFound, "UNKNOWN_SCHEDULE", "FL1311", "there is no schedule "+name)
}

func staleRevision(name string) error {
	return remoteError(connect.CodeAborted, "STALE_REVISION", "FL1312", "schedule "+name+" was changed meanwhile")
}

func (f *fakeSchedules) PutSchedule(_ context.Context, req *fairlanev1.PutScheduleRequest) (*fairlanev1.PutScheduleResponse, error) {
	defer f.remembered(req)()
	d := req.GetSchedule()
	if d.GetSpec() == "bad" {
		return nil, fieldError("spec", "spec is bad; give five fields")
	}
	if d.GetJob().GetLimits().GetLeaseMs() == 1 {
		return nil, fieldError("schedule.job.limits.lease_ms", "schedule.job.limits.lease_ms is 1; give at least 3000")
	}
	old := f.kept[d.GetName()]
	switch want := req.GetExpectedRevision(); {
	case want != 0 && old == nil:
		return nil, noSchedule(d.GetName())
	case want != 0 && want != old.GetRevision(), req.GetCreateOnly() && old != nil && !proto.Equal(old.GetSchedule(), d):
		return nil, staleRevision(d.GetName())
	}
	res := &fairlanev1.PutScheduleResponse{Normal: d, Status: proto.CloneOf(old), Change: fairlanev1.ScheduleChange_SCHEDULE_CHANGE_UPDATED}
	switch {
	case old == nil:
		res.Change = fairlanev1.ScheduleChange_SCHEDULE_CHANGE_CREATED
	case proto.Equal(old.GetSchedule(), d):
		res.Change = fairlanev1.ScheduleChange_SCHEDULE_CHANGE_UNCHANGED
		return res, nil
	}
	if req.GetDryRun() {
		res.Differences = fakeDifferences(old.GetSchedule(), d)
		if d.GetJob().GetQueue() == "unserved" {
			res.Warnings = []string{"no live worker has a lane for queue unserved"}
		}
		if f.between != nil {
			f.between(f.kept)
		}
		return res, nil
	}
	f.kept[d.GetName()] = &fairlanev1.ScheduleStatus{Schedule: d, Revision: old.GetRevision() + 1, NextMs: 1_790_000_000_000, Next: "2026-09-21T16:13:20+02:00"}
	res.Status = proto.CloneOf(f.kept[d.GetName()])
	return res, nil
}

func fieldError(field, message string) error {
	return remoteFieldError(connect.CodeInvalidArgument, "BAD_SPEC", "FL1314", field, message)
}

func spanOrNone(n int64, unit string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d %s", n, unit)
}

func fakeDifferences(from, to *fairlanev1.Schedule) (out []*fairlanev1.FieldChange) {
	for _, field := range []struct {
		name string
		text func(*fairlanev1.Schedule) string
	}{
		{"spec", (*fairlanev1.Schedule).GetSpec},
		{"zone", (*fairlanev1.Schedule).GetZone},
		{"jitter_ms", func(s *fairlanev1.Schedule) string { return spanOrNone(s.GetJitterMs()/1000, "s") }},
		{"group", (*fairlanev1.Schedule).GetGroup},
		{"job.kind", func(s *fairlanev1.Schedule) string { return s.GetJob().GetKind() }},
		{"job.payload", func(s *fairlanev1.Schedule) string { return s.GetJob().GetJson() }},
		{"job.limits.backoff_first_ms", func(s *fairlanev1.Schedule) string {
			return spanOrNone(s.GetJob().GetLimits().GetBackoffFirstMs(), "ms")
		}},
	} {
		if before, after := field.text(from), field.text(to); before != after {
			out = append(out, &fairlanev1.FieldChange{Field: field.name, From: before, To: after})
		}
	}
	return out
}

func (f *fakeSchedules) DeleteSchedule(_ context.Context, req *fairlanev1.DeleteScheduleRequest) (*fairlanev1.DeleteScheduleResponse, error) {
	defer f.remembered(req)()
	s := f.kept[req.GetName()]
	switch want := req.GetExpectedRevision(); {
	case s == nil:
		return nil, noSchedule(req.GetName())
	case want != 0 && want != s.GetRevision():
		return nil, staleRevision(req.GetName())
	}
	delete(f.kept, req.GetName())
	return &fairlanev1.DeleteScheduleResponse{}, nil
}

func (f *fakeSchedules) PauseSchedule(_ context.Context, req *fairlanev1.PauseScheduleRequest) (*fairlanev1.PauseScheduleResponse, error) {
	defer f.remembered(req)()
	return &fairlanev1.PauseScheduleResponse{Status: &fairlanev1.ScheduleStatus{Paused: true, Revision: 2, Next: "2026-09-21T16:13:20+02:00"}}, nil
}

func (f *fakeSchedules) ResumeSchedule(_ context.Context, req *fairlanev1.ResumeScheduleRequest) (*fairlanev1.ResumeScheduleResponse, error) {
	defer f.remembered(req)()
	return &fairlanev1.ResumeScheduleResponse{Status: &fairlanev1.ScheduleStatus{Revision: 3, NextMs: 1_790_000_000_000}}, nil // without the text, as to each numbered call
}

func (f *fakeSchedules) TriggerSchedule(_ context.Context, req *fairlanev1.TriggerScheduleRequest) (*fairlanev1.TriggerScheduleResponse, error) {
	defer f.remembered(req)()
	if req.GetName() == "full" {
		return nil, remoteError(connect.CodeFailedPrecondition, "MAX_INSTANCES", "FL1313", "schedule full runs 1 of 1 instances already")
	}
	return &fairlanev1.TriggerScheduleResponse{Job: 7}, nil
}

func (f *fakeSchedules) BackfillSchedule(_ context.Context, req *fairlanev1.BackfillScheduleRequest) (*fairlanev1.BackfillScheduleResponse, error) {
	defer f.remembered(req)()
	return &fairlanev1.BackfillScheduleResponse{Ticks: f.ticks}, nil
}

func (f *fakeSchedules) GetSchedule(_ context.Context, req *fairlanev1.GetScheduleRequest) (*fairlanev1.GetScheduleResponse, error) {
	defer f.remembered(req)()
	s := f.kept[req.GetName()]
	if s == nil {
		return nil, noSchedule(req.GetName())
	}
	return &fairlanev1.GetScheduleResponse{Status: s, Instances: f.running[:min(len(f.running), int(req.GetInstances()))]}, nil
}

// ListSchedules gives pages of two at most.
func (f *fakeSchedules) ListSchedules(_ context.Context, req *fairlanev1.ListSchedulesRequest) (*fairlanev1.ListSchedulesResponse, error) {
	defer f.remembered(req)()
	res := &fairlanev1.ListSchedulesResponse{}
	for _, name := range slices.Sorted(maps.Keys(f.kept)) {
		if s := f.kept[name]; name > req.GetAfterName() && strings.HasPrefix(name, req.GetPrefix()) && (req.GetGroup() == "" || req.GetGroup() == s.GetSchedule().GetGroup()) {
			if len(res.Schedules) == min(2, int(req.GetLimit())) {
				res.NextAfterName = res.Schedules[len(res.Schedules)-1].GetSchedule().GetName()
				break
			}
			res.Schedules = append(res.Schedules, s)
		}
	}
	return res, nil
}

func (f *fakeSchedules) ListTicks(_ context.Context, req *fairlanev1.ListTicksRequest) (*fairlanev1.ListTicksResponse, error) {
	defer f.remembered(req)()
	return f.history, nil
}

func (f *fakeSchedules) PreviewSchedule(_ context.Context, req *fairlanev1.PreviewScheduleRequest) (*fairlanev1.PreviewScheduleResponse, error) {
	defer f.remembered(req)()
	return &fairlanev1.PreviewScheduleResponse{Words: "at 02:30 every day", Over: f.over, Ticks: []*fairlanev1.PreviewedTick{
		{FireMs: 1_806_111_000_000, Local: "2027-03-27T02:30:00+01:00"},
		{FireMs: 1_806_197_400_000, Local: "2027-03-28T03:30:00+02:00", Note: "the clock is set forward from 02:00 to 03:00"},
	}}, nil
}

// ListCoordinators gives two pages.
func (f *fakeSchedules) ListCoordinators(_ context.Context, req *fairlanev1.ListCoordinatorsRequest) (*fairlanev1.ListCoordinatorsResponse, error) {
	defer f.remembered(req)()
	if req.GetAfterName() == "" {
		return &fairlanev1.ListCoordinatorsResponse{NextAfterName: "db", Coordinators: []*fairlanev1.Coordinator{{Name: "db", BusyJob: 7, HeadJob: 9, Waiting: 3, MemberCount: 2}}}, nil
	}
	return &fairlanev1.ListCoordinatorsResponse{Coordinators: []*fairlanev1.Coordinator{{Name: "files"}}}, nil
}

func (f *fakeSchedules) GetCoordinator(_ context.Context, req *fairlanev1.GetCoordinatorRequest) (*fairlanev1.GetCoordinatorResponse, error) {
	defer f.remembered(req)()
	if req.GetName() == "free" {
		return &fairlanev1.GetCoordinatorResponse{Coordinator: &fairlanev1.Coordinator{Name: "free"}}, nil
	}
	return &fairlanev1.GetCoordinatorResponse{Coordinator: &fairlanev1.Coordinator{
		Name: req.GetName(), BusyJob: 7, HeadJob: 9, Waiting: 3, MemberCount: 2,
		Running: &fairlanev1.Job{Id: 7, Kind: "sweep", Schedule: "sweep", Worker: "w1", StartedMs: 1_790_000_000_000},
		Line: []*fairlanev1.Job{
			{Id: 9, Kind: "report", Queue: "bulk", User: "ana", Schedule: "nightly", FireMs: 1_790_000_000_000}, {Id: 4, Kind: "migrate", Queue: "default"},
		},
		Members: []*fairlanev1.ScheduleStatus{
			{Schedule: &fairlanev1.Schedule{Name: "nightly", Spec: "0 2 * * *", Zone: "Europe/Berlin"}, NextMs: 1, Next: "2026-09-22T02:00:00+02:00", Instances: 1,
				LastStartMs: 1_790_000_000_000, LastEndMs: 1_790_000_001_000, LastState: fairlanev1.JobState_JOB_STATE_FAILED},
			{Schedule: &fairlanev1.Schedule{Name: "sweep", Spec: "@every 90s"}, Paused: true},
		},
	}}, nil
}
