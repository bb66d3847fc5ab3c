package rpc

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// TestEveryCall calls every row of the method table as every kind of caller, on a job in every
// state. No call may panic or fail with an internal error. Rows, roles and states come from the
// table and the descriptors, so a new one is either covered or fails the test.
func TestEveryCall(t *testing.T) {
	t.Parallel()
	states := v1.JobState(0).Descriptor().Values()
	for i := range states.Len() {
		state := v1.JobState(states.Get(i).Number())
		t.Run(state.String(), func(t *testing.T) {
			t.Parallel()
			f := newJobFixture(t)
			for _, row := range api {
				name, accepted := nameOf(row.route), false
				for _, caller := range f.callers {
					for i := 0; ; i++ {
						f.ensure(t, state)
						requests := f.requests(t, row.route)
						if i == len(requests) {
							break
						}
						answer := f.call(t, caller, name, requests[i])
						accepted = accepted || !badRequest.Match(answer)
					}
				}
				if !accepted {
					t.Errorf("%s: no request got past validation; correct aboutThings or goodCalls", name)
				}
			}
		})
	}
}

var (
	internalError = regexp.MustCompile(`INTERNAL|"code":"(internal|unknown|data_loss)"`)
	badRequest    = regexp.MustCompile(`INVALID_ARGUMENT|MALFORMED|NOT_PERMITTED|NO_KEY|BAD_KEY`)
)

// fixtureCaller is one kind of caller.
type fixtureCaller struct {
	name   string
	client *http.Client
	world  *world // nodes call another port
}

// jobFixture is a node with authentication on, one job to call methods on, and every kind of caller.
type jobFixture struct {
	*world
	of      *things
	callers []fixtureCaller
	workers fairlanev1connect.WorkerServiceClient
	// built is the state of the fixture that ensure made last.
	built fixtureState
}

// fixtureState is what a call may change, and the next call needs as it was.
type fixtureState struct {
	job              logv1.State
	worker, schedule bool
}

// incidentLog fails a test when the node logs a panic or an internal error.
type incidentLog struct{ t *testing.T }

func (l incidentLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("incident")) {
		l.t.Errorf("the node logged: %s", line)
	}
	return len(line), nil
}

func newJobFixture(t *testing.T) *jobFixture {
	f := &jobFixture{world: newWorld(t, func(_ *cluster.Config, c *Config) {
		c.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Error, Output: incidentLog{t}})
	})}
	f.of = &things{user: "owner", worker: "worker", schedule: "schedule", coordinator: "line"}
	inside := &http.Transport{DialContext: f.DialInside}
	t.Cleanup(inside.CloseIdleConnections)
	f.callers = []fixtureCaller{
		{"no key", http.DefaultClient, f.world},
		{"node", &http.Client{Transport: inside}, &world{testNode: &testNode{url: "http://" + f.Status().RaftAddress}}},
	}
	scopes := map[string]*logv1.ApiKey{
		"all-users":   {AllUsers: true},
		"own-user":    {Users: []string{f.of.user}},
		"other-user":  {Users: []string{"other"}},
		"own-queue":   {AllUsers: true, Queues: []string{"work"}},
		"other-queue": {Users: []string{f.of.user}, Queues: []string{"q"}},
	}
	roles := logv1.Role(0).Descriptor().Values()
	for i := 1; i < roles.Len(); i++ {
		role := logv1.Role(roles.Get(i).Number())
		for _, scope := range slices.Sorted(maps.Keys(scopes)) {
			unlimited := role == logv1.Role_ROLE_OPERATOR || role == logv1.Role_ROLE_ADMIN
			if unlimited && scope != "all-users" {
				continue
			}
			key := proto.CloneOf(scopes[scope])
			key.Name, key.Roles, key.CallsPerSecond = strings.ToLower(role.String())+"-"+scope, []logv1.Role{role}, -1
			client := withKey(f.makeKey(t, key))
			f.callers = append(f.callers, fixtureCaller{key.GetName(), client, f.world})
			if role == logv1.Role_ROLE_WORKER && scope == "own-user" {
				f.workers = fairlanev1connect.NewWorkerServiceClient(client, f.url)
			}
		}
	}
	return f
}

func (f *jobFixture) state() (state fixtureState) {
	f.View(func(m *fsm.Machine) {
		job, _ := m.Job(fsm.JobID(f.of.job))
		state.job = job.GetState()
		_, state.schedule = m.Schedule(f.of.schedule)
		for _, view := range m.Workers(0, 1000) {
			state.worker = state.worker || uint64(view.Session) == f.of.session && !view.Draining
		}
	})
	return state
}

// ensure makes a new job in the given state, with its worker and a schedule, unless they are still
// as it left them. The unspecified state stands for a job that does not exist.
func (f *jobFixture) ensure(t *testing.T, state v1.JobState) {
	t.Helper()
	if f.of.job != 0 && f.state() == f.built {
		return
	}
	ctx, of := limited(t), f.of
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("making a job in state %s: %v", state, err)
		}
	}
	jobs := fairlanev1connect.NewJobServiceClient(f.admin, f.url)
	f.must(t, f.admin, "JobService/CancelMany", `{"filter":{"queue":"work"}}`) // or the claim below gets them
	f.must(t, f.admin, "ScheduleService/PutSchedule", of.request("ScheduleService/PutSchedule"))
	of.serial++
	worker, err := f.workers.Register(ctx, &v1.RegisterRequest{Name: of.worker, Nonce: uint64(of.serial), Lanes: "work:100", FormerGone: true})
	must(worker, err)
	of.session, of.fence = worker.GetSession(), 1

	job := of.newJob("work")
	job.Coordinator = fmt.Sprint("line-", of.serial)
	job.Limits = &v1.JobLimits{MaxAttempts: proto.Int32(1), LeaseMs: proto.Int64(3_600_000)}
	switch state {
	case v1.JobState_JOB_STATE_SCHEDULED:
		job.DelayMs = 3_600_000
	case v1.JobState_JOB_STATE_TIMED_OUT:
		job.Limits.MaxRunMs = proto.Int64(1)
	}
	made, err := jobs.Enqueue(ctx, &v1.EnqueueRequest{Job: job})
	must(made, err)
	of.job, of.index, of.coordinator = made.GetId(), made.GetPosition().GetIndex(), job.GetCoordinator()
	run := func() {
		got, err := f.workers.Claim(ctx, &v1.ClaimRequest{Session: of.session, WaitMs: 30_000})
		must(got, err)
		of.fence, of.index = got.GetClaim().GetFence(), got.GetPosition().GetIndex()
		must(f.workers.AppendOutput(ctx, &v1.AppendOutputRequest{Session: of.session, Parts: []*v1.OutputPart{{
			Fence: of.fence, Data: []byte("output"), Progress: &v1.Progress{Fraction: 0.5},
		}}}))
	}
	switch state {
	case v1.JobState_JOB_STATE_UNSPECIFIED:
		of.job += 1 << 40
	case v1.JobState_JOB_STATE_SCHEDULED, v1.JobState_JOB_STATE_PENDING:
	case v1.JobState_JOB_STATE_RUNNING:
		run()
	case v1.JobState_JOB_STATE_SUCCEEDED:
		run()
		must(f.workers.Finish(ctx, &v1.FinishRequest{Session: of.session, Fence: of.fence, Outcome: &v1.FinishRequest_Success{Success: &v1.Success{}}}))
	case v1.JobState_JOB_STATE_FAILED:
		run()
		must(f.workers.Finish(ctx, &v1.FinishRequest{Session: of.session, Fence: of.fence, Outcome: &v1.FinishRequest_Failure{Failure: &v1.Failure{Error: "failed"}}}))
	case v1.JobState_JOB_STATE_TIMED_OUT:
		run()
		must(jobs.Wait(ctx, &v1.WaitRequest{Id: of.job, WaitMs: 30_000}))
	case v1.JobState_JOB_STATE_CANCELLED:
		must(jobs.Cancel(ctx, &v1.CancelRequest{Id: of.job}))
	default:
		t.Fatalf("ensure cannot make a job in state %s yet", state)
	}
	of.held, of.failed = of.job, of.job
	if f.built = f.state(); v1.JobState(f.built.job) != state {
		t.Fatalf("made a job in state %s, want %s", f.built.job, state)
	}
}

// fixtureRequest is a body for world.send, and headers as pairs of name and value.
type fixtureRequest struct {
	body   string
	header []string
}

// requests returns the variants in which a route is called.
func (f *jobFixture) requests(t *testing.T, r route) []fixtureRequest {
	t.Helper()
	name := nameOf(r)
	body := f.of.request(name)
	newest, _ := f.Events().Newest()
	p, isProcedure := r.(procedure)
	if !isProcedure {
		if strings.Contains(name, "{") && body == "" {
			t.Fatalf("%s has no request in aboutThings", name)
		}
		if body == "" {
			return []fixtureRequest{{}, {header: []string{"Content-Type", archive.ContentType}}}
		}
		bare, _, _ := strings.Cut(body, "?")
		return []fixtureRequest{
			{body: body}, {body: bare}, {bare, []string{"Accept", eventStream}},
			{bare, []string{"Accept", eventStream, "Last-Event-ID", newest.String()}},
			{bare, []string{"Accept", eventStream, "Last-Event-ID", "1.0"}}, // a position in the output
		}
	}
	if body == "" {
		t.Fatalf("%s has no request in goodCalls", name)
	}
	request := parseRequest(t, p.described(), body).ProtoReflect()
	fields := request.Descriptor().Fields()
	aboutJob := strings.HasPrefix(name, "JobService/") || fields.ByName("job") != nil
	for _, id := range []protoreflect.Name{"id", "job"} {
		if field := fields.ByName(id); field != nil && field.Kind() == protoreflect.Uint64Kind {
			request.Set(field, protoreflect.ValueOfUint64(f.of.job))
		}
	}
	out := []fixtureRequest{{body: protojson.Format(request.Interface())}}
	for i := 0; aboutJob && i < fields.Len(); i++ {
		field, variant := fields.Get(i), proto.Clone(request.Interface()).ProtoReflect()
		switch {
		case field.Kind() == protoreflect.BoolKind && !field.IsList(): // such as follow and dry_run
			variant.Set(field, protoreflect.ValueOfBool(!request.Get(field).Bool()))
		case field.Name() == "after": // a stream that resumes, and has nothing to send
			variant.Set(field, protoreflect.ValueOfString(newest.String()))
		case field.Name() == "wait_ms":
			variant.Set(field, protoreflect.ValueOfInt64(1))
		default:
			continue
		}
		out = append(out, fixtureRequest{body: protojson.Format(variant.Interface())})
	}
	return out
}

func (f *jobFixture) call(t *testing.T, caller fixtureCaller, name string, r fixtureRequest) []byte {
	t.Helper()
	status, answer := caller.world.send(t, caller.client, name, r.body, r.header...)
	if status == http.StatusInternalServerError || status == http.StatusTooManyRequests || internalError.Match(answer) {
		t.Errorf("%s as %s with %v: status %d: %q", name, caller.name, r, status, answer)
	}
	return answer
}

// TestEveryCallerFollowsAJob opens the streams of a pending job as every kind of caller, and then
// runs the job. Those who may see its output get it.
func TestEveryCallerFollowsAJob(t *testing.T) {
	t.Parallel()
	f, ctx := newJobFixture(t), limited(t)
	f.ensure(t, v1.JobState_JOB_STATE_PENDING)
	streams := make(map[[2]string]*http.Response)
	for _, caller := range f.callers {
		for name, body := range map[string]string{
			"JobService/StreamOutput": `{"id":"{job}","follow":true}`, "JobService/WatchJob": `{"id":"{job}"}`,
			"GET /v1/jobs/{id}/output": "/v1/jobs/{job}/output", "GET /v1/jobs/{id}": "/v1/jobs/{job}",
		} {
			request := caller.world.newRequest(ctx, t, name, f.of.fill(body))
			request.Header.Set("Accept", eventStream)
			response, err := caller.client.Do(request) // returns once the stream waits for the job
			if err != nil {
				t.Fatalf("%s as %s: %v", name, caller.name, err)
			}
			defer response.Body.Close()
			streams[[2]string{name, caller.name}] = response
		}
	}
	got, err := f.workers.Claim(ctx, &v1.ClaimRequest{Session: f.of.session, WaitMs: 30_000})
	if err != nil {
		t.Fatal(err)
	}
	f.of.fence = got.GetClaim().GetFence()
	if _, err := f.workers.Finish(ctx, &v1.FinishRequest{
		Session: f.of.session, Fence: f.of.fence, Outcome: &v1.FinishRequest_Success{Success: &v1.Success{}},
		Rest: &v1.OutputRest{Data: []byte("the-output")},
	}); err != nil {
		t.Fatal(err)
	}
	for key, response := range streams {
		name, caller := key[0], key[1]
		answer, err := io.ReadAll(response.Body)
		if err != nil || internalError.Match(readable(answer)) {
			t.Errorf("%s as %s: %q, %v", name, caller, answer, err)
		}
		if !strings.HasSuffix(strings.ToLower(name), "output") || strings.Contains(caller, "worker") {
			continue // a worker sees a job only while it runs it
		}
		if want := caller != "no key" && !strings.Contains(caller, "-other-"); bytes.Contains(answer, []byte("the-output")) != want {
			t.Errorf("%s as %s: %q; should get the output: %v", name, caller, answer, want)
		}
	}
}
