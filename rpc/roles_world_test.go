package rpc

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// world is a node on which several users have things. Each text that a user can set holds his name, so whatever is told of him can be found.
type world struct {
	*testNode
	admin *http.Client
}

// things of one user. The names are those of the placeholders in aboutThings.
type things struct {
	user, worker, schedule, coordinator string
	// job waits; held runs on the worker; failed can be run again.
	job, held, failed     uint64
	session, fence, index uint64
	client, workerKey     string // secrets
	serial                int
	// unclaimed texts stand in jobs that the worker of this user never gets.
	unclaimed []string
}

func newWorld(t *testing.T, edits ...edit) *world { return worldOf(t, startNode(t, edits...)) }

// worldOf turns auth on at a leader, and creates the queues and limits of things.
func worldOf(t *testing.T, node *testNode) *world {
	w := &world{testNode: node, admin: node.admin(t)}
	w.setAuth(t, logv1.Auth_AUTH_ON)
	for _, queue := range []string{"work", "spare", "q"} {
		w.must(t, w.admin, "QueueService/SetQueue", `{"name":"`+queue+`"}`)
	}
	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"spare","settings":{"mode":"QUEUE_MODE_SHARE"}}`)
	w.must(t, w.admin, "LimitService/SetLimit", `{"name":"shared"}`)
	w.must(t, w.admin, "LimitService/SetLimit", `{"name":"site","settings":{"per":"LIMIT_PER_KEY"}}`)
	return w
}

// must make a call that succeeds.
func (w *world) must(t *testing.T, as *http.Client, method, body string) {
	t.Helper()
	if status, answer := w.send(t, as, method, body); status != http.StatusOK {
		t.Fatalf("%s %s: %s", method, body, answer)
	}
}

// user makes the keys and things of a user.
func (w *world) user(t *testing.T, name string) *things {
	t.Helper()
	of := &things{user: name, worker: "worker-" + name, schedule: "schedule-" + name, coordinator: "line-" + name}
	of.client = w.makeKey(t, &logv1.ApiKey{Name: "client-" + name, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, Users: []string{name}})
	of.workerKey = w.makeKey(t, &logv1.ApiKey{Name: "home-" + name, Roles: []logv1.Role{logv1.Role_ROLE_WORKER}, Users: []string{name}})
	w.must(t, w.admin, "LimitService/SetLimit", of.fill(`{"name":"site","target":{"user":"{user}","key":"override-{user}"},"settings":{"numbers":{"burst":1}}}`))
	w.renew(t, of)
	return of
}

// newJob of a user, with his name wherever he can write something.
func (of *things) newJob(queue string) *v1.NewJob {
	of.serial++
	text := fmt.Sprintf("%s-%d.", of.user, of.serial)
	if queue != "work" {
		of.unclaimed = append(of.unclaimed, text)
	}
	return &v1.NewJob{
		Kind: "kind-" + text, Queue: queue, User: of.user, IdempotencyKey: "key-" + text, Payload: &v1.NewJob_Data{Data: []byte("payload-" + text)},
		Labels:  map[string]string{"label-" + text: "value-" + text},
		Trace:   &v1.TraceContext{Traceparent: goodTraceparent, Tracestate: "of=" + text},
		Options: &v1.JobOptions{LimitedBy: []string{"shared", "site:site-" + text}, Affinity: proto.String("affinity-" + of.user)},
	}
}

// renew what former calls changed: there is a waiting job, one that runs with progress and output, one that failed, and a schedule.
func (w *world) renew(t *testing.T, of *things) {
	t.Helper()
	ctx := limited(t)
	check := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s of %s: %v", what, of.user, err)
		}
	}
	client, home := withKey(of.client), withKey(of.workerKey)
	jobs, workers := fairlanev1connect.NewJobServiceClient(client, w.url), fairlanev1connect.NewWorkerServiceClient(home, w.url)
	enqueue := func(job *v1.NewJob) uint64 {
		made, err := jobs.Enqueue(ctx, &v1.EnqueueRequest{Job: job})
		check("enqueue", err)
		return made.GetId()
	}
	of.serial++
	registered, err := workers.Register(ctx, &v1.RegisterRequest{Name: of.worker, Nonce: uint64(of.serial), Lanes: "work:100", FormerGone: true})
	check("register", err)
	of.session = registered.GetSession()
	claim := func() *v1.Claim {
		got, err := workers.Claim(ctx, &v1.ClaimRequest{Session: of.session, WaitMs: 5000})
		check("claim", err)
		if got.GetClaim() == nil {
			t.Fatalf("nothing to claim for %s: %v", of.user, got)
		}
		of.index = got.GetPosition().GetIndex()
		return got.GetClaim()
	}
	once := of.newJob("work")
	once.Limits = &v1.JobLimits{MaxAttempts: proto.Int32(1)}
	enqueue(once)
	first := claim()
	_, err = workers.Finish(ctx, &v1.FinishRequest{Session: of.session, Fence: first.GetFence(), Outcome: &v1.FinishRequest_Failure{Failure: &v1.Failure{Error: "error-" + of.user, Discard: true}}})
	check("finish", err)
	of.failed = first.GetJob().GetId()
	enqueue(of.newJob("work"))
	held := claim()
	of.held, of.fence = held.GetJob().GetId(), held.GetFence()
	_, err = workers.AppendOutput(ctx, &v1.AppendOutputRequest{Session: of.session, Parts: []*v1.OutputPart{{
		Fence: of.fence, Data: []byte("output-" + of.user), Progress: &v1.Progress{Fraction: 0.5, Message: "progress-" + of.user},
	}}})
	check("output", err)
	_, err = fairlanev1connect.NewResumeServiceClient(home, w.url).SaveCheckpoints(ctx, &v1.SaveCheckpointsRequest{Session: of.session, Fence: of.fence,
		Checkpoints: []*v1.NewCheckpoint{{Type: v1.CheckpointType_CHECKPOINT_TYPE_STEP, Name: "step-" + of.user, Value: []byte("saved-" + of.user)}}})
	check("save", err)
	waiting := of.newJob("spare")
	waiting.Coordinator = of.coordinator
	of.job = enqueue(waiting)
	template := of.newJob("spare")
	template.IdempotencyKey, template.Coordinator = "", of.coordinator
	_, err = fairlanev1connect.NewScheduleServiceClient(client, w.url).PutSchedule(ctx, &v1.PutScheduleRequest{Schedule: &v1.Schedule{
		Name: of.schedule, Spec: "0 0 1 1 *", Group: "group-" + of.user, Description: "description-" + of.user, Job: template,
	}})
	check("schedule", err)
}

// aboutThings are requests about the things of a user. For the other methods the requests of goodCalls do.
var aboutThings = map[string]string{
	"JobService/OpenSession":              `{"nonce":"{new}"}`,
	"JobService/Enqueue":                  `{"job":{"kind":"k","queue":"spare","user":"{user}"}}`,
	"JobService/EnqueueMany":              `{"jobs":[{"kind":"k","queue":"spare","user":"{user}"}],"all_or_nothing":true}`,
	"JobService/Get":                      `{"id":"{held}"}`,
	"JobService/Wait":                     `{"id":"{held}"}`,
	"ResultService/WaitResults":           `{"ids":["{failed}"]}`,
	"JobService/List":                     `{"filter":{"id_prefix":"{held}"}}`,
	"ExportService/ExportJobs":            `{"filter":{"id_prefix":"{held}"}}`,
	"JobService/Cancel":                   `{"id":"{job}"}`,
	"JobService/Retry":                    `{"id":"{failed}"}`,
	"JobService/CancelMany":               `{"filter":{"id_prefix":"{job}"},"dry_run":true}`,
	"JobService/RetryMany":                `{"filter":{"id_prefix":"{failed}"},"dry_run":true}`,
	"JobControlService/UpdateJob":         `{"id":"{job}","update":{"priority":1}}`,
	"JobControlService/UpdateMany":        `{"filter":{"id_prefix":"{job}"},"update":{"priority":1},"dry_run":true}`,
	"JobControlService/RetryWithPayload":  `{"id":"{failed}","json":"1"}`,
	"JobControlService/DeleteJob":         `{"id":"{failed}"}`,
	"JobControlService/DeleteMany":        `{"filter":{"id_prefix":"{failed}"},"dry_run":true}`,
	"JobControlService/ListAttempts":      `{"id":"{failed}"}`,
	"DependencyService/SealBatch":         `{"id":"{job}"}`,
	"DependencyService/ListPrerequisites": `{"id":"{held}"}`,
	"ResumeService/SignalJob":             `{"id":"{held}","name":"signal-{user}"}`,
	"ResumeService/ListCheckpoints":       `{"id":"{held}","values":true}`,
	"StepLimitService/AwaitSteps":         `{"session":"{session}","fence":"{fence}","steps":{}}`,
	"ResumeService/SaveCheckpoints":       `{"session":"{session}","fence":"{fence}"}`,
	"ResumeService/EnqueueChildren":       `{"session":"{session}","fence":"{fence}","children":[{"name":"n","job":{"kind":"k","queue":"spare"}}]}`,
	"JobService/Why":                      `{"id":"{held}"}`,
	"JobService/WatchJob":                 `{"id":"{held}"}`,
	"JobService/StreamOutput":             `{"id":"{held}"}`,
	"WorkerService/Register":              `{"name":"extra{new}-{user}","nonce":"7","lanes":"spare:1","user":"{user}"}`,
	"WorkerService/Claim":                 `{"session":"{session}"}`,
	"WorkerService/Finish":                `{"session":"{session}","fence":"{fence}","success":{}}`,
	"WorkerService/Release":               `{"session":"{session}","fences":["{fence}"]}`,
	"WorkerService/Heartbeat":             `{"session":"{session}","fences":["{fence}"]}`,
	"WorkerService/AppendOutput":          `{"session":"{session}","parts":[{"fence":"{fence}","offset":"99"}]}`,
	"WorkerService/Work":                  `{"session":"{session}","calls":[{"id":"1","claim":{}}]}`,
	"WorkerService/WatchClaims":           `{"session":"{session}"}`,
	"WorkerService/Drain":                 `{"session":"{session}"}`,
	"WorkerService/Deregister":            `{"session":"{session}"}`,
	"KindService/ListKinds":               `{"queue":"work"}`,
	"QueueService/GetQueue":               `{"name":"work"}`,
	"QueueService/ListQueueUsers":         `{"name":"spare"}`,
	"QueueService/PreviewOrder":           `{"queue":"spare"}`,
	"UserService/ListShares":              `{"line":"spare"}`,
	"LimitService/GetLimit":               `{"name":"site"}`,
	"LimitService/ListLimits":             `{"users":10}`,
	"QueueService/WatchQueue":             `{"name":"work"}`,
	"ScheduleService/PutSchedule":         `{"schedule":{"name":"{schedule}","spec":"@yearly","job":{"kind":"k","user":"{user}"}}}`,
	"ScheduleService/DeleteSchedule":      `{"name":"{schedule}"}`,
	"ScheduleService/PauseSchedule":       `{"name":"{schedule}"}`,
	"ScheduleService/ResumeSchedule":      `{"name":"{schedule}"}`,
	"ScheduleService/TriggerSchedule":     `{"name":"{schedule}"}`,
	"ScheduleService/BackfillSchedule":    `{"name":"{schedule}","from_ms":"1","to_ms":"1700000000000","dry_run":true}`,
	"ScheduleService/GetSchedule":         `{"name":"{schedule}","instances":10}`,
	"ScheduleService/ListSchedules":       `{"prefix":"{schedule}"}`,
	"ScheduleService/ListTicks":           `{"name":"{schedule}"}`,
	"ScheduleService/PreviewSchedule":     `{"name":"{schedule}"}`,
	"ScheduleService/GetCoordinator":      `{"name":"{coordinator}"}`,
	"EventService/WatchEvents":            `{"after":"0","job":"{held}"}`,
	"ClusterService/ExplainIndex":         `{"index":"{index}"}`,
	"GET /v1/events":                      `?after=0&job={held}`,
	"GET /v1/jobs/{id}":                   `/v1/jobs/{held}`,
	"GET /v1/jobs/{id}/output":            `/v1/jobs/{held}/output?follow=false`,
}

// request about somebody's things, in JSON, or as the query of a plain path.
func (of *things) request(name string) string {
	text, known := aboutThings[name]
	if !known {
		text = goodCalls[name].body
	}
	return of.fill(text)
}

// fill the placeholders of a request.
func (of *things) fill(text string) string {
	of.serial++
	id := func(n uint64) string { return strconv.FormatUint(n, 10) }
	return strings.NewReplacer("{new}", strconv.Itoa(of.serial), "{user}", of.user, "{worker}", of.worker, "{schedule}", of.schedule, "{coordinator}", of.coordinator, "{job}", id(of.job),
		"{held}", id(of.held), "{failed}", id(of.failed), "{session}", id(of.session), "{fence}", id(of.fence), "{index}", id(of.index)).Replace(text)
}

// parseRequest reads the request of a method from JSON.
func parseRequest(t *testing.T, method protoreflect.MethodDescriptor, body string) proto.Message {
	t.Helper()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	if err != nil {
		t.Fatal(err)
	}
	request := kind.New().Interface()
	if err := protojson.Unmarshal([]byte(body), request); err != nil {
		t.Fatalf("%s %s: %v", method.Name(), body, err)
	}
	return request
}

// newRequest encodes a request in JSON as protobuf, so that every text of the response can be read
// in its bytes. Plain paths take the body as their query, or as the whole path.
func (w *world) newRequest(ctx context.Context, t *testing.T, name, body string) *http.Request {
	t.Helper()
	verb, path, plain := strings.Cut(name, " ")
	if strings.HasPrefix(body, "/") { // the path has an {id}
		path, body = body, ""
	}
	contentType, url, payload := asProto, w.url+path+body, []byte(nil)
	if !plain {
		verb, url = http.MethodPost, w.url+"/fairlane.v1."+name
		descriptor, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("fairlane.v1." + strings.ReplaceAll(name, "/", ".")))
		if err != nil {
			t.Fatal(err)
		}
		method := descriptor.(protoreflect.MethodDescriptor)
		if payload, err = proto.Marshal(parseRequest(t, method, body)); err != nil {
			t.Fatal(err)
		}
		if method.IsStreamingServer() {
			payload, contentType = envelope(0, payload), "application/connect+proto"
		}
	}
	request, err := http.NewRequestWithContext(ctx, verb, url, bytes.NewReader(payload))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", contentType)
	return request
}

// send makes a call with extra headers, given as pairs of name and value. A stream is read until
// it has nothing more to send: see endWhenIdle.
func (w *world) send(t *testing.T, as *http.Client, name, body string, header ...string) (status int, answer []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	request := w.newRequest(ctx, t, name, body)
	for pair := range slices.Chunk(header, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	if name != "WorkerService/Work" {
		request.Header.Set(endWhenIdle, "1")
	} else if key, has := as.Transport.(bearer); has { // its requests are a stream too, and it ends with them
		as = &http.Client{Transport: overHTTP2{key, h2c(t).Transport}}
	} else {
		as = h2c(t)
	}
	response, err := as.Do(request)
	if err != nil {
		t.Errorf("%s %s: %v", name, body, err)
		return 0, nil
	}
	defer response.Body.Close()
	if answer, err = io.ReadAll(response.Body); err != nil {
		t.Errorf("%s %s: %v after %q", name, body, err, answer)
	}
	return response.StatusCode, readable(refusalMetric.ReplaceAll(answer, nil))
}

// refusalMetric names every error reason, which would make a scrape look like an error.
var refusalMetric = regexp.MustCompile(`fairlane_refusals_total.*`)

var inBase64 = regexp.MustCompile(`[A-Za-z0-9+/]{12,}`)

// readable adds what an answer holds in base64, as the details of errors are.
func readable(answer []byte) []byte {
	for _, text := range inBase64.FindAll(answer, -1) {
		if more, err := base64.RawStdEncoding.DecodeString(string(text)); err == nil {
			answer = append(append(answer, '\n'), more...)
		}
	}
	return answer
}
