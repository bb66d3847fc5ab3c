package rpc

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// goodCall is what the test of bad input must be told about one method; everything else it reads from the descriptors.
type goodCall struct {
	// body is a request that passes the checks of fields, in JSON; each bad request differs from it in one thing.
	body string
	// required fields: path -> the name that the error must give, if it is not the path itself.
	required []string
	// most bytes of every field of text or bytes; 0: any number that fits into a body.
	most map[string]int
}

var newJobMost = map[string]int{
	"kind": 128, "queue": 64, "user": 128, "json": 1 << 20, "data": 1 << 20, "idempotency_key": 256, "labels.key": 128, "labels.value": 128,
	"coordinator": 128, "options.needs.key": 64, "options.limited_by": 128, "options.affinity": 128, "affinity": 128, "options.unique": 256,
}

var limitMost = map[string]int{"name": 128, "target.user": 128, "target.key": 256, "settings.queues.names": 64}

var scheduleMost = merged(map[string]int{"name": 128, "spec": 256, "zone": 64, "group": 128, "description": 1 << 10}, under("job.", newJobMost))

func merged(all ...map[string]int) map[string]int {
	out := make(map[string]int)
	for _, one := range all {
		maps.Copy(out, one)
	}
	return out
}

var filterMost = map[string]int{"queue": 64, "user": 128, "kind": 128, "labels.key": 128, "labels.value": 128, "id_prefix": 20, "schedule": 128, "worker": 128,
	"idempotency_key": 256, "error_contains": 256, "signal": 128}

func under(prefix string, most map[string]int) map[string]int {
	out := make(map[string]int)
	for field, bytes := range most {
		out[prefix+field] = bytes
	}
	return out
}

func withAddLimit(most map[string]int) map[string]int {
	most["update.add_limit"] = 128
	return most
}

// notHere in goodCall.most marks an option that the request cannot have.
const notHere = -1

var name128 = map[string]int{"name": 128}

var name64 = map[string]int{"name": 64}

// goodCalls has an entry for every method, or the test fails.
var goodCalls = map[string]goodCall{
	"JobControlService/UpdateJob":         {`{"id":"1","update":{"priority":1}}`, []string{"id", "update"}, withAddLimit(map[string]int{})},
	"JobControlService/UpdateMany":        {`{"filter":{"queue":"q"},"update":{"priority":1}}`, []string{"filter", "update"}, withAddLimit(under("filter.", filterMost))},
	"JobControlService/RetryWithPayload":  {`{"id":"1","json":"1"}`, []string{"id", "payload"}, map[string]int{"json": 1 << 20, "data": 1 << 20}},
	"JobControlService/DeleteJob":         {`{"id":"1"}`, []string{"id"}, nil},
	"JobControlService/DeleteMany":        {`{"filter":{"queue":"q"}}`, []string{"filter"}, under("filter.", filterMost)},
	"ExportService/ExportJobs":            {`{}`, nil, under("filter.", filterMost)},
	"DependencyService/SealBatch":         {`{"id":"1"}`, []string{"id"}, nil},
	"DependencyService/ListPrerequisites": {`{"id":"1"}`, []string{"id"}, nil},
	"JobControlService/ListAttempts":      {`{"id":"1"}`, []string{"id"}, nil},

	"ResumeService/SaveCheckpoints": {`{"session":"1","fence":"1","checkpoints":[{"type":"CHECKPOINT_TYPE_STEP","name":"n"}],
		"waits":[{"name":"sleep:n","timeoutMs":"1"}],"running":{"steps":[{"name":"n"}]}}`,
		[]string{"session", "fence", "checkpoints.type", "checkpoints.name"}, map[string]int{"checkpoints.name": 128, "checkpoints.value": 256 << 10,
			"checkpoints.parent": 160, "checkpoints.output": 256 << 10, "waits.name": 160, "waits.parent": 160, "echoed": 128, "check_path.signal": 128,
			"running.steps.name": 128}},
	"StepLimitService/AwaitSteps": {`{"session":"1","fence":"1","steps":{}}`, []string{"session", "fence", "steps"}, nil},
	"ResumeService/EnqueueChildren": {`{"session":"1","fence":"1","children":[{"name":"n","job":{"kind":"k"}}]}`,
		[]string{"session", "fence", "children", "children.name", "children.job", "children.job.kind"}, under("children.", merged(name128, under("job.", newJobMost)))},
	"ResumeService/SignalJob":       {`{"id":"1","name":"n"}`, []string{"id", "name"}, map[string]int{"name": 128, "json": 256 << 10, "data": 256 << 10}},
	"ResumeService/ListCheckpoints": {`{"id":"1","type":"CHECKPOINT_TYPE_STEP"}`, []string{"id"}, map[string]int{"name": 160, "after": 162}},

	"JobService/OpenSession":      {`{"nonce":"7"}`, []string{"nonce"}, map[string]int{"name": 128}},
	"JobService/Enqueue":          {`{"job":{"kind":"k"}}`, []string{"job", "job.kind"}, under("job.", newJobMost)},
	"JobService/EnqueueMany":      {`{"jobs":[{"kind":"k"}]}`, []string{"jobs", "jobs.kind"}, under("jobs.", newJobMost)},
	"JobService/Get":              {`{"id":"1"}`, []string{"id"}, nil},
	"JobService/Wait":             {`{"id":"1"}`, []string{"id"}, nil},
	"ResultService/WaitResults":   {`{"ids":["1"]}`, []string{"ids"}, nil},
	"JobService/List":             {`{}`, nil, merged(under("filter.", filterMost), map[string]int{"queue_prefix": 128})},
	"JobService/CancelMany":       {`{"filter":{"queue":"q"}}`, []string{"filter"}, under("filter.", filterMost)},
	"JobService/RetryMany":        {`{"filter":{"queue":"q"}}`, []string{"filter"}, under("filter.", filterMost)},
	"JobService/Why":              {`{"id":"1"}`, []string{"id"}, nil},
	"JobService/ListFailures":     {`{}`, nil, map[string]int{"queue": 64, "queue_prefix": 128}},
	"JobService/Cancel":           {`{"id":"1"}`, []string{"id"}, nil},
	"JobService/Retry":            {`{"id":"1"}`, []string{"id"}, map[string]int{"from_step": 128}},
	"WorkerService/Register":      {`{"name":"w","nonce":"7","lanes":"*:1"}`, []string{"name", "nonce", "lanes"}, map[string]int{"name": 128, "lanes": 64 << 10, "user": 128, "kinds": 128, "resources.key": 64}},
	"WorkerService/Claim":         {`{"session":"1"}`, []string{"session"}, nil},
	"WorkerService/Heartbeat":     {`{"session":"1"}`, []string{"session"}, nil},
	"WorkerService/Work":          {`{"session":"1"}`, []string{"session"}, nil}, // its calls have tests of their own
	"WorkerService/Release":       {`{"session":"1","fences":["1"]}`, []string{"session", "fences"}, nil},
	"WorkerService/Drain":         {`{"session":"1"}`, []string{"session"}, map[string]int{"name": 128}},
	"WorkerService/WatchClaims":   {`{"session":"1"}`, []string{"session"}, nil},
	"WorkerService/Deregister":    {`{"session":"1"}`, []string{"session"}, nil},
	"WorkerService/ListWorkers":   {`{}`, nil, map[string]int{"prefix": 128, "search": 128}},
	"QueueService/ListQueues":     {`{}`, nil, map[string]int{"after_name": 64, "prefix": 128, "search": 128}},
	"KindService/ListKinds":       {`{"queue":"q"}`, []string{"queue"}, map[string]int{"queue": 64, "after": 128}},
	"QueueService/GetQueue":       {`{"name":"q"}`, []string{"name"}, name64},
	"QueueService/SetQueue":       {`{"name":"q"}`, []string{"name"}, map[string]int{"name": 64, "unset": 64, "settings.options.limited_by": 128, "settings.options.affinity": notHere, "settings.options.unique": notHere}},
	"UserService/ListShares":      {`{"line":"*"}`, []string{"line"}, map[string]int{"line": 64}},
	"QueueService/PauseQueue":     {`{"name":"q"}`, []string{"name"}, name64},
	"QueueService/ResumeQueue":    {`{"name":"q"}`, []string{"name"}, name64},
	"QueueService/ListQueueUsers": {`{"name":"q"}`, []string{"name"}, map[string]int{"name": 64, "after_user": 128}},
	"QueueService/PreviewOrder":   {`{"queue":"q"}`, []string{"queue"}, map[string]int{"queue": 64, "worker": 128}},
	"QueueService/DeleteQueue":    {`{"name":"q"}`, []string{"name"}, name64},
	"ClusterService/Status":       {`{}`, nil, nil},
	"ClusterService/GetSettings":  {`{}`, nil, nil},
	"ClusterService/SetSettings":  {`{"settings":{}}`, []string{"settings"}, map[string]int{"settings.options.limited_by": notHere, "settings.options.affinity": notHere, "settings.options.unique": notHere}},
	"ClusterService/Checkpoint":   {`{}`, nil, nil},
	"ClusterService/SetClock":     {`{}`, nil, nil},
	"ClusterService/Digest":       {`{"index":"1"}`, []string{"index"}, nil},
	"WorkerService/Finish": {`{"session":"1","fence":"1","success":{}}`, []string{"session", "fence", "outcome"},
		map[string]int{"success.result": 1 << 20, "failure.error": 16 << 10, "rest.data": 1 << 20, "snooze.limit": 385, "suspend.signal": 128}},
	"WorkerService/AppendOutput": {`{"session":"1","parts":[{"fence":"1"}]}`, []string{"session", "parts", "parts.fence"},
		map[string]int{"parts.data": 1 << 20, "parts.progress.message": 1 << 10}},
	"JobService/WatchJob":        {`{"id":"1"}`, []string{"id"}, map[string]int{"after": 64}},
	"JobService/StreamOutput":    {`{"id":"1"}`, []string{"id"}, nil},
	"QueueService/WatchQueue":    {`{"name":"q"}`, []string{"name"}, name64},
	"EventService/WatchEvents":   {`{}`, nil, map[string]int{"after": 64, "queue": 64, "user": 128, "schedule": 128}},
	"ClusterService/RecordTrace": {`{}`, nil, nil},
	"ClusterService/Join": {`{"node_id":"n","raft_address":"` + testenv.RefusingAddress() + `","api_address":"` + testenv.RefusingAddress() + `"}`, []string{"node_id", "raft_address", "api_address"},
		map[string]int{"node_id": 128, "raft_address": 259, "api_address": 259, "cluster_name": 128, "cluster_id": 128}},
	"ClusterService/Introduce":          {`{}`, nil, map[string]int{"node_id": 128, "cluster_name": 128}},
	"ClusterService/ConfirmBootstrap":   {`{"node_ids":["n"]}`, []string{"node_ids"}, map[string]int{"node_ids": 128, "cluster_name": 128, "cluster_id": 128}},
	"ClusterService/ListNodes":          {`{}`, nil, nil},
	"HistoryService/GetHistory":         {`{}`, nil, map[string]int{"queue": 64, "prefix": 128}},
	"ClusterService/ListAlerts":         {`{}`, nil, map[string]int{"queue": 64, "kinds": 64, "prefix": 128}},
	"ClusterService/ListLeaderChanges":  {`{}`, nil, nil},
	"ClusterService/Verify":             {`{}`, nil, nil},
	"ClusterService/RemoveNode":         {`{"node_id":"n"}`, []string{"node_id"}, map[string]int{"node_id": 128}},
	"ClusterService/PromoteNode":        {`{"node_id":"n"}`, []string{"node_id"}, map[string]int{"node_id": 128}},
	"ClusterService/DemoteNode":         {`{"node_id":"n"}`, []string{"node_id"}, map[string]int{"node_id": 128}},
	"ClusterService/TransferLeadership": {`{}`, nil, map[string]int{"node_id": 128}},
	"ClusterService/Leave":              {`{}`, nil, nil},
	"ClusterService/SetLogLevel":        {`{"level":"info"}`, []string{"level"}, map[string]int{"level": 128}},
	"ClusterService/ReadLog":            {`{}`, nil, nil},
	"ClusterService/ExplainIndex":       {`{"index":"1"}`, []string{"index"}, nil},
	"ClusterService/ReadIndex":          {`{}`, nil, nil},
	"ScheduleService/PutSchedule": {`{"schedule":{"name":"s","spec":"@hourly","job":{"kind":"k"}}}`,
		[]string{"schedule", "schedule.name", "schedule.spec", "schedule.job", "schedule.job.kind"}, under("schedule.", scheduleMost)},
	"ScheduleService/DeleteSchedule":   {`{"name":"s"}`, []string{"name"}, name128},
	"ScheduleService/PauseSchedule":    {`{"name":"s"}`, []string{"name"}, name128},
	"ScheduleService/ResumeSchedule":   {`{"name":"s"}`, []string{"name"}, name128},
	"ScheduleService/TriggerSchedule":  {`{"name":"s"}`, []string{"name"}, name128},
	"ScheduleService/BackfillSchedule": {`{"name":"s","from_ms":"1","to_ms":"2"}`, []string{"name", "from_ms", "to_ms"}, name128},
	"ScheduleService/GetSchedule":      {`{"name":"s"}`, []string{"name"}, name128},
	"ScheduleService/ListSchedules":    {`{}`, nil, map[string]int{"prefix": 128, "group": 128, "after_name": 128}},
	"ScheduleService/ListTicks":        {`{"name":"s"}`, []string{"name"}, name128},
	"ScheduleService/PreviewSchedule": {`{"schedule":{"spec":"@hourly"}}`, []string{"schedule", "schedule.spec"},
		merged(name128, under("schedule.", scheduleMost))},
	"KeyService/PutKey": {`{"key":{"name":"k","roles":["ROLE_CLIENT"]}}`, []string{"key", "key.name", "key.roles"}, map[string]int{"key.name": 64, "key.users": 128,
		"key.queues": 64, "key.kinds": 128, "key.description": 1 << 10, "key.group": 128, "key.prefix": 32, "secret_sha256": 64}},
	"KeyService/RotateKey":             {`{"name":"k"}`, []string{"name"}, map[string]int{"name": 64, "secret_sha256": 64}},
	"KeyService/RevokeKey":             {`{"name":"k"}`, []string{"name"}, name64},
	"KeyService/ListKeys":              {`{}`, nil, map[string]int{"after_name": 64}},
	"KeyService/WhoAmI":                {`{}`, nil, nil},
	"KeyService/ListKeyless":           {`{}`, nil, nil},
	"KeyService/ListAudit":             {`{}`, nil, nil},
	"KeyService/KeepSession":           {`{"name":"k","secret_sha256":"` + strings.Repeat("0", 64) + `"}`, []string{"name", "secret_sha256"}, map[string]int{"name": 64, "secret_sha256": 64}},
	"AuditService/AddAuditEntry":       {`{"by":"socket:root","action":"a"}`, []string{"action"}, map[string]int{"by": 1024, "action": 128, "about.key": 128, "about.value": 128}},
	"KeyService/UseKeys":               {`{"uses":[{"name":"k"}]}`, []string{"uses.name"}, map[string]int{"uses.name": 64}},
	"UserService/SetUser":              {`{"settings":{"max_jobs":"1"}}`, []string{"settings"}, name128},
	"UserService/ListUsers":            {`{}`, nil, map[string]int{"after_name": 128}},
	"LimitService/SetLimit":            {`{"name":"l"}`, []string{"name"}, limitMost},
	"LimitService/GetLimit":            {`{"name":"l"}`, []string{"name"}, limitMost},
	"LimitService/PauseLimit":          {`{"name":"l"}`, []string{"name"}, limitMost},
	"LimitService/ResumeLimit":         {`{"name":"l"}`, []string{"name"}, limitMost},
	"LimitService/DeleteLimit":         {`{"name":"l"}`, []string{"name"}, limitMost},
	"LimitService/ListLimits":          {`{}`, nil, nil},
	"LeaderService/WaitLeader":         {`{}`, nil, nil},
	"UsageService/GetUsage":            {`{}`, nil, nil},
	"ScheduleService/ListCoordinators": {`{}`, nil, map[string]int{"after_name": 128}},
	"ScheduleService/GetCoordinator":   {`{"name":"c"}`, []string{"name"}, name128},
}

// badCall is one bad request and what its error must be.
type badCall struct {
	what        string
	contentType string
	body        []byte
	status      int           // 0: any but 200
	reason      rpcerr.Reason // "": any of the table
	field       string        // must be named in the sentence
}

const asJSON, asProto = "application/json", "application/proto"

// TestBadInput sends to every method: required fields left out one by one, every text one byte too long, with a
// NUL byte and with invalid UTF-8, every signed number negative, every enum with a number that has no name, fields that do not exist,
// broken JSON and protobuf, other content types, other HTTP methods and bodies that are too large. Each must get an error of
// the table, and the machine must not have moved.
func TestBadInput(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	admin, inside, rights := node.admin(t).Transport, &http.Transport{DialContext: node.DialInside}, rights()
	defer inside.CloseIdleConnections()
	before := node.fingerprint(t)
	calls, visited := 0, 0
	eachMethod(func(name string, method protoreflect.MethodDescriptor) {
		good, known := goodCalls[name]
		if !known {
			t.Errorf("%s has no entry in goodCalls", name)
			return
		}
		visited++
		for _, bad := range badCalls(t, method, good) {
			calls++
			if method.IsStreamingServer() {
				bad = bad.asStream()
			}
			switch right := rights[pathOf(method)]; {
			case !right.Known:
				checkBad(t, node.url+"/fairlane.v1."+name, bad)
			case right.Roles == access.Node:
				checkBad(t, "http://"+node.Status().RaftAddress+"/fairlane.v1."+name, bad, inside)
			default:
				checkBad(t, node.url+"/fairlane.v1."+name, bad, admin)
			}
		}
	})
	if visited != len(goodCalls) {
		t.Errorf("%d entries for %d methods", len(goodCalls), visited)
	}
	node.checkUnchanged(t, before)
	t.Logf("%d bad requests", calls)
}

func checkBad(t *testing.T, url string, bad badCall, as ...http.RoundTripper) {
	t.Helper()
	client := http.Client{Timeout: time.Minute} // a stream that was wrongly accepted never ends
	if len(as) > 0 {
		client.Transport = as[0]
	}
	if strings.HasSuffix(url, "/Work") {
		client.Transport = h2c(t).Transport
	}
	response, err := client.Post(url, bad.contentType, bytes.NewReader(bad.body))
	if err != nil {
		t.Errorf("%s, %s: %v", url, bad.what, err)
		return
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Errorf("%s, %s: %v", url, bad.what, err)
		return
	}
	if strings.HasPrefix(response.Header.Get("Content-Type"), "application/connect+") { // always 200; the error is in the last envelope
		body = endOfStream(t, body)
	} else if response.StatusCode == http.StatusOK || (bad.status != 0 && bad.status != response.StatusCode) {
		t.Errorf("%s, %s: status %d, want %d: %s", url, bad.what, response.StatusCode, bad.status, body)
		return
	}
	reason, message := wireError(t, body)
	if codeOf(reason) == "" || reason == rpcerr.Internal || (bad.reason != "" && reason != bad.reason) {
		t.Errorf("%s, %s: reason %q, want %q: %s", url, bad.what, reason, bad.reason, body)
	}
	if reason == rpcerr.Malformed && strings.HasSuffix(message, "...") {
		t.Errorf("%s, %s: the advice is cut off: %s", url, bad.what, message)
	}
	if !strings.Contains(message, bad.field) {
		t.Errorf("%s, %s: the error does not name %q: %s", url, bad.what, bad.field, message)
	}
}

// codeOf a reason; empty: the table has no such reason.
func codeOf(reason rpcerr.Reason) string {
	for _, entry := range rpcerr.Table {
		if entry.Reason == reason {
			return entry.Code
		}
	}
	return ""
}

// wireError reads an error of Connect's JSON form, as curl shows it.
func wireError(t *testing.T, body []byte) (rpcerr.Reason, string) {
	t.Helper()
	var wire struct {
		Code    string `json:"code"`
		Message string `json:"message"`
		Details []struct{ Type, Value string }
	}
	if err := json.Unmarshal(body, &wire); err != nil || wire.Code == "" {
		t.Errorf("not an error in JSON: %.200q (%v)", body, err)
		return "", ""
	}
	for _, detail := range wire.Details {
		value, err := base64.RawStdEncoding.DecodeString(detail.Value)
		var info errdetails.ErrorInfo
		if err == nil && detail.Type == "google.rpc.ErrorInfo" && proto.Unmarshal(value, &info) == nil {
			if info.Metadata["code"] != codeOf(rpcerr.Reason(info.Reason)) || info.Domain != rpcerr.Domain {
				t.Errorf("metadata of %s: %v", info.Reason, &info)
			}
			return rpcerr.Reason(info.Reason), wire.Message
		}
	}
	return "", wire.Message
}

// toldByCluster: fields of a key that are ignored in a request, so that a key can be put as it was read.
var toldByCluster = map[string]bool{
	"key.secrets.ending": true, "key.secrets.created_ms": true, "key.secrets.expires_ms": true, "key.secrets.session": true,
	"key.created_ms": true, "key.created_by": true, "key.last_used_ms": true,
}

// badCalls of one method.
func badCalls(t *testing.T, method protoreflect.MethodDescriptor, good goodCall) []badCall {
	kind, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	if err != nil {
		t.Fatal(err)
	}
	request := kind.New().Interface()
	if err := protojson.Unmarshal([]byte(good.body), request); err != nil {
		t.Fatalf("%s: %v", method.FullName(), err)
	}
	most := cmp.Or(methods()[pathOf(method)].MaxBytes, gate.MaxMessageBytes)
	out := []badCall{
		{"empty JSON", asJSON, nil, 400, rpcerr.Malformed, ""},
		{"broken JSON", asJSON, []byte(good.body[:len(good.body)-1] + `,`), 400, rpcerr.Malformed, ""},
		{"a JSON list", asJSON, []byte(`[1]`), 400, rpcerr.Malformed, ""},
		{"unknown JSON field", asJSON, []byte(`{"no_such_field":1,` + good.body[1:]), 400, "", "no_such_field"},
		{"broken protobuf", asProto, []byte{0x0a, 0xff, 0xff}, 400, rpcerr.Malformed, ""},
		{"protobuf tag 0", asProto, []byte{0, 0}, 400, rpcerr.Malformed, ""},
		{"content type", "text/plain", []byte(good.body), 415, rpcerr.Malformed, "text/plain"},
		{"no content type", "", []byte(good.body), 415, rpcerr.Malformed, ""},
		{"content type of the other kind", "application/connect+json", []byte(good.body), 415, rpcerr.Malformed, ""},
		{"charset", "application/json; charset=latin1", []byte(good.body), 415, rpcerr.Malformed, ""},
		{"too many blanks", asJSON, append([]byte(good.body), bytes.Repeat([]byte{' '}, int(most))...), 400, rpcerr.TooLarge, "the request"},
		{"too many zeros", asProto, make([]byte, most+1), 400, rpcerr.TooLarge, "the request"},
	}
	if method.IsStreamingServer() {
		out[8].contentType = asJSON // asStream makes a stream's type of a unary one
	}
	if strings.HasSuffix(good.body, `}`) && good.body == `{}` {
		out[3].body = []byte(`{"no_such_field":1}`)
	}
	for _, field := range good.required {
		out = append(out, without(t, request, field))
	}
	if method.IsStreamingClient() {
		out[10].field, out[11].field = "the message", "the message"
		return out[1:] // a stream without messages is none that is bad
	}
	for _, leaf := range leavesOf(method.Input(), nil) {
		if toldByCluster[leaf.path()] || strings.HasPrefix(leaf.path(), "key.usage.") || leaf.field.Parent().Name() == "TraceContext" { // an invalid trace context is dropped
			continue
		}
		out = append(out, leaf.spoiled(t, request, good)...)
	}
	return out
}

// leaf is a field without fields of its own, and the way to it. In a list it is the first element.
type leaf struct {
	way   []protoreflect.FieldDescriptor
	field protoreflect.FieldDescriptor
}

func leavesOf(message protoreflect.MessageDescriptor, way []protoreflect.FieldDescriptor) []leaf {
	var out []leaf
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if field.Message() == nil || field.IsMap() {
			out = append(out, leaf{way, field})
			continue
		}
		out = append(out, leavesOf(field.Message(), append(way[:len(way):len(way)], field))...)
	}
	return out
}

// path of the leaf, as errors name it but for the index in a list.
func (l leaf) path() string {
	var names []string
	for _, field := range append(l.way[:len(l.way):len(l.way)], l.field) {
		names = append(names, string(field.Name()))
	}
	return strings.Join(names, ".")
}

// with gives the request with this leaf set to a value, in protobuf.
func (l leaf) with(request proto.Message, value protoreflect.Value) []byte {
	request = proto.Clone(request)
	message := request.ProtoReflect()
	for _, field := range l.way {
		if field.IsList() {
			list := message.Mutable(field).List()
			if list.Len() == 0 {
				list.AppendMutable()
			}
			message = list.Get(0).Message()
			continue
		}
		message = message.Mutable(field).Message()
	}
	if l.field.IsList() {
		message.Mutable(l.field).List().Append(value)
	} else {
		message.Set(l.field, value)
	}
	body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(request)
	if err != nil {
		panic(err)
	}
	return body
}

// mayBeAnyText: fields in which a NUL byte is as good as any other.
var mayBeAnyText = map[string]bool{"failure.error": true}

// spoiled gives every bad value that the leaf's type has.
func (l leaf) spoiled(t *testing.T, request proto.Message, good goodCall) []badCall {
	name := string(l.field.Name())
	switch {
	case l.field.IsMap():
		return l.spoiledMap(t, request, good)
	case l.field.Kind() == protoreflect.StringKind:
		return l.spoiledText(t, request, good)
	case l.field.Kind() == protoreflect.BytesKind:
		most, known := good.most[l.path()]
		if !known {
			t.Errorf("%s: no limit of %s", request.ProtoReflect().Descriptor().FullName(), l.path())
		}
		return []badCall{{l.path() + " a byte too long", asProto, l.with(request, protoreflect.ValueOfBytes(make([]byte, most+1))), 400, rpcerr.TooLarge, name}}
	case l.field.Kind() == protoreflect.EnumKind:
		return []badCall{
			{l.path() + " 77", asProto, l.with(request, protoreflect.ValueOfEnum(77)), 400, rpcerr.InvalidArgument, name},
			{l.path() + " -1", asProto, l.with(request, protoreflect.ValueOfEnum(-1)), 400, rpcerr.InvalidArgument, name},
		}
	case l.field.Kind() == protoreflect.Int32Kind && !strings.HasPrefix(name, "priority"):
		return []badCall{{l.path() + " negative", asProto, l.with(request, protoreflect.ValueOfInt32(-1)), 400, rpcerr.InvalidArgument, name}}
	case l.field.Kind() == protoreflect.DoubleKind:
		var out []badCall
		for _, value := range []float64{-0.1, 1.1, math.NaN(), math.Inf(1)} {
			out = append(out, badCall{fmt.Sprint(l.path(), " ", value), asProto, l.with(request, protoreflect.ValueOfFloat64(value)), 400, rpcerr.InvalidArgument, name})
		}
		return out
	case l.field.Kind() == protoreflect.Int64Kind: // not -1, which is a grace without end
		return []badCall{{l.path() + " negative", asProto, l.with(request, protoreflect.ValueOfInt64(-2)), 400, rpcerr.InvalidArgument, name}}
	}
	return nil
}

func (l leaf) spoiledText(t *testing.T, request proto.Message, good goodCall) []badCall {
	name := string(l.field.Name())
	most, known := good.most[l.path()]
	if !known {
		t.Errorf("%s: no limit of %s", request.ProtoReflect().Descriptor().FullName(), l.path())
	}
	text := func(value string) []byte { return l.with(request, protoreflect.ValueOfString(value)) }
	if most == notHere {
		return []badCall{{l.path() + " set", asProto, text("x"), 400, rpcerr.InvalidArgument, name}}
	}
	marker := strings.Repeat("x", most+1)
	utf8 := []byte(strings.Replace(string(text(strings.Repeat("~", 7))), "~~~~~~~", "abc\xff\xfe\xfdz", 1))
	out := []badCall{
		{l.path() + " a byte too long", asProto, text(marker), 400, rpcerr.TooLarge, name},
		{l.path() + " not UTF-8", asProto, utf8, 400, rpcerr.InvalidArgument, name},
	}
	if !mayBeAnyText[l.path()] {
		out = append(out, badCall{l.path() + " with NUL", asProto, text("a\x00b"), 400, "", name})
	}
	return out
}

// spoiledMap: the only maps are labels.
func (l leaf) spoiledMap(t *testing.T, request proto.Message, good goodCall) []badCall {
	counts := l.field.MapValue().Kind() == protoreflect.Uint32Kind // the length of a value is its count
	with := func(entries ...string) []byte {
		message := proto.Clone(request)
		at := message.ProtoReflect()
		for _, field := range l.way {
			if field.IsList() {
				at = at.Mutable(field).List().Get(0).Message()
			} else {
				at = at.Mutable(field).Message()
			}
		}
		for i := 0; i+1 < len(entries); i += 2 {
			value := protoreflect.ValueOfString(entries[i+1])
			if counts {
				value = protoreflect.ValueOfUint32(uint32(len(entries[i+1])))
			}
			at.Mutable(l.field).Map().Set(protoreflect.ValueOfString(entries[i]).MapKey(), value)
		}
		body, err := proto.Marshal(message)
		if err != nil {
			t.Fatal(err)
		}
		return body
	}
	var many []string
	for i := range 17 {
		many = append(many, strings.Repeat("k", i+1), "v")
	}
	name := string(l.field.Name())
	if counts {
		if good.most[l.path()+".key"] == 0 {
			return []badCall{{"needs outside a job", asProto, with("gpu", "v"), 400, rpcerr.InvalidArgument, name}}
		}
		return []badCall{
			{"17 resources", asProto, with(many...), 400, rpcerr.InvalidArgument, name},
			{"a resource's name too long", asProto, with(strings.Repeat("k", good.most[l.path()+".key"]+1), "v"), 400, rpcerr.TooLarge, name},
			{"a resource's name empty", asProto, with("", "v"), 400, rpcerr.InvalidArgument, name},
			{"a resource's name with separators", asProto, with("a=1,b", "v"), 400, rpcerr.InvalidArgument, name},
			{"memory as a resource", asProto, with("memory", "v"), 400, rpcerr.InvalidArgument, name},
			{"a count of 0", asProto, with("gpu", ""), 400, rpcerr.InvalidArgument, name},
		}
	}
	return []badCall{
		{"17 labels", asProto, with(many...), 400, rpcerr.InvalidArgument, name},
		{"a label's key too long", asProto, with(strings.Repeat("k", good.most[l.path()+".key"]+1), ""), 400, rpcerr.TooLarge, name},
		{"a label's value too long", asProto, with("k", strings.Repeat("k", good.most[l.path()+".value"]+1)), 400, rpcerr.TooLarge, name},
		{"a label's key empty", asProto, with("", "v"), 400, rpcerr.InvalidArgument, name},
		{"a label's value with NUL", asProto, with("k", "\x00"), 400, rpcerr.InvalidArgument, name},
	}
}

// without gives the request with one required field, or oneof, left out.
func without(t *testing.T, request proto.Message, path string) badCall {
	t.Helper()
	request = proto.Clone(request)
	message := request.ProtoReflect()
	names := strings.Split(path, ".")
	for _, name := range names[:len(names)-1] {
		field := message.Descriptor().Fields().ByName(protoreflect.Name(name))
		if field.IsList() {
			message = message.Mutable(field).List().Get(0).Message()
		} else {
			message = message.Mutable(field).Message()
		}
	}
	last := protoreflect.Name(names[len(names)-1])
	if field := message.Descriptor().Fields().ByName(last); field != nil {
		message.Clear(field)
	} else {
		message.Clear(message.WhichOneof(message.Descriptor().Oneofs().ByName(last)))
	}
	body, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	return badCall{path + " left out", asProto, body, 400, rpcerr.InvalidArgument, string(last)}
}
