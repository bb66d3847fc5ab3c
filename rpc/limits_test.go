package rpc

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
)

// slowRate does not refill a unit during a test.
const slowRate = `{"amount":6,"period_ms":31536000000}`

// ask makes a call that must succeed, in JSON, and returns the response.
func ask[M any, P interface {
	*M
	proto.Message
}](t *testing.T, w *world, as *http.Client, method, body string) P {
	t.Helper()
	response, err := as.Post(w.url+"/fairlane.v1."+method, asJSON, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var text bytes.Buffer
	out := P(new(M))
	if _, err := text.ReadFrom(response.Body); err != nil || protojson.Unmarshal(text.Bytes(), out) != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %v: %s", method, body, err, &text)
	}
	return out
}

// refuses makes a call that must fail with an error that contains every part of want.
func (w *world) refuses(t *testing.T, as *http.Client, method, body string, want ...string) {
	t.Helper()
	status, response := w.send(t, as, method, body)
	for _, part := range want {
		if status == http.StatusOK || !bytes.Contains(response, []byte(part)) {
			t.Errorf("%s %s: status %d, want %q in %q", method, body, status, part, response)
		}
	}
}

func (w *world) keyFor(t *testing.T, role logv1.Role, key *logv1.ApiKey) *http.Client {
	t.Helper()
	key.Roles = []logv1.Role{role}
	return withKey(w.makeKey(t, key))
}

func limitedJob(queue, user, options string) string {
	return fmt.Sprintf(`{"job":{"kind":"k","queue":%q,"user":%q,"limits":{"lease_ms":3600000},"options":{%s}}}`, queue, user, options)
}

// recoded relies on this.
func TestLimitMessagesMatchTheLog(t *testing.T) {
	var describe func(m protoreflect.MessageDescriptor) string
	describe = func(m protoreflect.MessageDescriptor) (text string) {
		for i := range m.Fields().Len() {
			field := m.Fields().Get(i)
			text += fmt.Sprintln(field.Number(), field.Name(), field.Kind(), field.Cardinality(), field.HasPresence())
			if field.Message() != nil {
				text += describe(field.Message())
			}
		}
		return text
	}
	for _, pair := range [][2]proto.Message{{&v1.LimitSettings{}, &logv1.LimitSettings{}}, {&v1.LimitTarget{}, &logv1.LimitTarget{}}} {
		if api, log := describe(pair[0].ProtoReflect().Descriptor()), describe(pair[1].ProtoReflect().Descriptor()); api != log {
			t.Errorf("the API has\n%s\nand the log\n%s", api, log)
		}
	}
}

func TestLimitErrors(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const set, enqueue = "LimitService/SetLimit", "JobService/Enqueue"
	w.must(t, w.admin, set, `{"name":"few","settings":{"per":"LIMIT_PER_KEY","max_keys":1,"max_cost":10}}`)
	w.must(t, w.admin, enqueue, limitedJob("q", "ana", `"limited_by":["few:a"]`))
	w.must(t, w.admin, set, `{"name":"of_queue"}`)
	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"bound","settings":{"options":{"limited_by":["of_queue"]}}}`)
	for _, c := range [][]string{
		{set, `{"name":"l","settings":{"numbers":{"rate":{"amount":5}}}}`, "rate.period_ms is 0; specify 1 to"},
		{set, `{"name":"l","settings":{"numbers":{"cost_rate":{"amount":"9223372036854775807","period_ms":1}}}}`, "specify 0 to 1000000000000"},
		{set, `{"name":"few:a"}`, "and the key in target.key"},
		{set, `{"name":"few","target":{},"settings":{"max_cost":1,"numbers":{"max_running":1}}}`, "without a target"},
		{set, `{"name":"few","settings":{"per":"LIMIT_PER_USER"}}`, "FL1323", "unfinished jobs name it (1)"},
		{"LimitService/DeleteLimit", `{"name":"of_queue"}`, "FL1323", "fairlane queue set bound --limit"},
		{"LimitService/GetLimit", `{"name":"l"}`, "FL1322", "limit l does not exist"},
		{"LimitService/PauseLimit", `{"name":"l"}`, "FL1322", "limit l does not exist"},
		{enqueue, limitedJob("q", "ana", `"limited_by":["l"]`), "FL1322", "limit l does not exist"},
		{enqueue, limitedJob("q", "ana", `"limited_by":[""]`), "neither part empty"},
		{enqueue, limitedJob("q", "ana", `"limited_by":["few:a\nshared"]`), "without control characters"},
		{enqueue, limitedJob("q", "ana", `"limited_by":["few"]`), "FL1501", "key"},
		{enqueue, limitedJob("q", "ana", `"limited_by":["few:a"],"cost":11`), "FL1501", "10"},
		{enqueue, limitedJob("q", "ana", `"limited_by":["few:b"]`), "user ana has 1 of at most 1 keys of limit few", "fairlane limit set few --max-keys 2."},
		{"UserService/SetUser", `{"name":"ana","settings":{"weight":0}}`, "specify 1 to 1000"},
		{"WorkerService/Register", `{"name":"w","nonce":1,"lanes":"q:1","warm":9}`, "specify 0 to 8"},
		{"UserService/ListShares", `{"line":"none"}`, "queue none does not exist"},
	} {
		w.refuses(t, w.admin, c[0], c[1], c[2:]...)
	}

	// The remedies work.
	w.must(t, w.admin, set, `{"name":"few","settings":{"max_keys":2}}`)
	w.must(t, w.admin, enqueue, limitedJob("q", "ana", `"limited_by":["few:b"]`))
	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"bound","settings":{"options":{"limited_by":[""]}}}`)
	w.must(t, w.admin, "LimitService/DeleteLimit", `{"name":"of_queue"}`)
}

func TestOrderOfLimitsDoesNotMatter(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	enqueue := func(limits string) uint64 {
		body := `{"job":{"kind":"k","idempotency_key":"once","options":{"limited_by":[` + limits + `]}}}`
		return ask[v1.EnqueueResponse](t, w, w.admin, "JobService/Enqueue", body).GetId()
	}
	if first, second := enqueue(`"site:a:b","shared"`), enqueue(`"shared","site:a:b"`); first != second {
		t.Errorf("jobs %d and %d", first, second)
	}
}

// A least-privilege worker reports a cost in a unary call, and a rate limit on its stream. The
// limit, why and the metrics show both.
func TestWorkerReportsToLimit(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana := w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "ana", Users: []string{"ana"}, Queues: []string{"q"}})
	worker := w.keyFor(t, logv1.Role_ROLE_WORKER, &logv1.ApiKey{Name: "home", Users: []string{"ana"}, Queues: []string{"q"}})
	w.must(t, w.admin, "LimitService/SetLimit", `{"name":"llm","settings":{"numbers":{"max_running":3,"cost_rate":`+slowRate+`,"cost_burst":1000}}}`)
	session := ask[v1.RegisterResponse](t, w, worker, "WorkerService/Register", `{"name":"w","nonce":1,"lanes":"q:1"}`).GetSession()
	claim := func() *v1.Claim {
		w.must(t, ana, "JobService/Enqueue", limitedJob("q", "ana", `"limited_by":["llm"],"cost":400`))
		return ask[v1.ClaimResponse](t, w, worker, "WorkerService/Claim", fmt.Sprintf(`{"session":%d}`, session)).GetClaim()
	}
	w.must(t, worker, "WorkerService/Finish", fmt.Sprintf(`{"session":%d,"fence":%d,"success":{},"cost":0}`, session, claim().GetFence()))
	second := claim()
	w.must(t, worker, "WorkerService/Work", fmt.Sprintf(
		`{"session":%d,"calls":[{"id":1,"finish":{"fence":%d,"snooze":{"delay_ms":3600000,"limit":"llm"},"cost":1500}}]}`, session, second.GetFence()))

	limit := ask[v1.GetLimitResponse](t, w, ana, "LimitService/GetLimit", `{"name":"llm"}`).GetLimit()
	if s := limit.GetState(); s.GetCost() != -500 || !s.GetPaused() || s.GetOpen() || s.GetPending() != 1 || limit.GetTotalCost() != 1500 {
		t.Errorf("limit %v", limit)
	}
	why := ask[v1.WhyResponse](t, w, ana, "JobService/Why", fmt.Sprintf(`{"id":%d}`, second.GetJob().GetId()))
	if text := why.GetSummary(); !strings.Contains(text, "limit llm is paused for another") || !strings.Contains(text, "has a debt of 500") ||
		why.GetSteps()[len(why.GetSteps())-1].GetRule() != "rate_limited" {
		t.Errorf("why %v", why)
	}
	queue := func() *v1.Queue {
		queues := ask[v1.ListQueuesResponse](t, w, ana, "QueueService/ListQueues", `{"reasons":true}`).GetQueues()
		return queues[slices.IndexFunc(queues, func(q *v1.Queue) bool { return q.GetName() == "q" })]
	}
	if q := queue(); q.GetStuck() || !strings.HasPrefix(q.GetWaitReason(), "limit llm is paused until") {
		t.Errorf("queue %v", q)
	}
	w.must(t, w.admin, "LimitService/PauseLimit", `{"name":"llm"}`)
	if q := queue(); !q.GetStuck() {
		t.Errorf("queue %v", q)
	}
	_, metrics := w.send(t, w.admin, "GET /metrics", "")
	for _, want := range []string{
		`balance{bucket="cost",limit="llm"} -500`, `burst{bucket="cost",limit="llm"} 1000`, `cost_charged{limit="llm"} 1500`, `starts_total{limit="llm"} 2`,
		`paused{limit="llm"} 1`, `open{limit="llm"} 0`, `pending{limit="llm"} 1`, `max_running{limit="llm"} 3`, `info{limit="site",per="key"} 1`,
	} {
		if !bytes.Contains(metrics, []byte("\nfairlane_limit_"+want+"\n")) {
			t.Errorf("no metric %s", want)
		}
	}
}

func TestPrefixKeySeesItsLimits(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	shop, _ := w.shop(t, &logv1.ApiKey{AllUsers: true, Prefix: "shop_"})
	for _, limit := range []string{
		`{"name":"shop_own","settings":{"per":"LIMIT_PER_USER"}}`, `{"name":"lent","settings":{"queues":{"names":["shop_q","spare"]}}}`,
		`{"name":"imposed","settings":{"per":"LIMIT_PER_KEY"}}`,
	} {
		w.must(t, w.admin, "LimitService/SetLimit", limit)
	}
	w.must(t, shop, "JobService/Enqueue", limitedJob("shop_q", "shop_ana", `"limited_by":["shop_own","lent"]`))
	w.refuses(t, shop, "JobService/Enqueue", limitedJob("shop_q", "shop_ana", `"limited_by":["shared"]`), "FL1516")
	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"shop_other","settings":{"options":{"limited_by":["imposed:k"]}}}`)

	var names []string
	for _, limit := range ask[v1.ListLimitsResponse](t, w, shop, "LimitService/ListLimits", `{}`).GetLimits() {
		names = append(names, limit.GetName()+fmt.Sprint(limit.GetSettings().GetQueues().GetNames()))
	}
	if want := []string{"imposed[]", "lent[shop_q]", "shop_own[]"}; !slices.Equal(names, want) {
		t.Errorf("limits %v, want %v", names, want)
	}
	w.refuses(t, shop, "LimitService/GetLimit", `{"name":"shared"}`, "FL1322")
	w.refuses(t, shop, "LimitService/GetLimit", `{"name":"shop_own","target":{"user":"ben"}}`, "FL1515")
	if _, metrics := w.send(t, shop, "GET /metrics", ""); !bytes.Contains(metrics, []byte(`limit="lent"`)) || bytes.Contains(metrics, []byte(`limit="shared"`)) {
		t.Errorf("metrics:\n%s", metrics)
	}
}

// The keys of a user's jobs in other queues are not listed.
func TestQueueKeyMustNameALimitKey(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(t, w.admin, "JobService/Enqueue", limitedJob("q", "ana", `"limited_by":["site:x"]`))
	ana := w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "ana", Users: []string{"ana"}, Queues: []string{"q"}})
	for body, want := range map[string]int{`{"name":"site"}`: 0, `{"name":"site","target":{"key":"x"}}`: 1} {
		if states := ask[v1.GetLimitResponse](t, w, ana, "LimitService/GetLimit", body).GetStates(); len(states) != want {
			t.Errorf("%s: %v, want %d", body, states, want)
		}
	}
}

func TestBypassedJobOfAnotherUserIsHidden(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana := w.keyFor(t, logv1.Role_ROLE_CLIENT, &logv1.ApiKey{Name: "ana", Users: []string{"ana"}})
	w.must(t, w.admin, "QueueService/SetQueue", `{"name":"q","settings":{"affinity_wait_ms":3600000}}`)
	enqueue := func(user, affinity string) uint64 {
		return ask[v1.EnqueueResponse](t, w, w.admin, "JobService/Enqueue", limitedJob("q", user, `"affinity":"`+affinity+`"`)).GetId()
	}
	workers := fairlanev1connect.NewWorkerServiceClient(w.admin, w.url)
	session := ask[v1.RegisterResponse](t, w, w.admin, "WorkerService/Register", `{"name":"w","nonce":1,"lanes":"q:2","warm":2}`).GetSession()
	claim := func() uint64 {
		got, err := workers.Claim(t.Context(), &v1.ClaimRequest{Session: session})
		if err != nil {
			t.Fatal(err)
		}
		return got.GetPosition().GetIndex()
	}
	enqueue("ana", "sdxl")
	claim()
	cold := enqueue("ben", "flux")
	enqueue("ana", "sdxl")
	request := fmt.Sprintf(`{"index":%d}`, claim())
	for as, bypassed := range map[*http.Client]uint64{w.admin: cold, ana: 0} {
		d := ask[v1.ExplainIndexResponse](t, w, as, "ClusterService/ExplainIndex", request).GetDecisions()[0]
		if d.GetBypass() != "affinity" || d.GetBypassedJob() != bypassed || strings.Contains(d.GetText(), "ahead of job") != (bypassed != 0) {
			t.Errorf("decision %v, want bypassed job %d", d, bypassed)
		}
	}
	for as, want := range map[*http.Client]string{w.admin: "2 [sdxl]", ana: "0 []"} {
		worker := ask[v1.ListWorkersResponse](t, w, as, "WorkerService/ListWorkers", `{}`).GetWorkers()[0]
		if got := fmt.Sprint(worker.GetWarm(), worker.GetAffinities()); got != want {
			t.Errorf("warm %s, want %s", got, want)
		}
	}
}

func TestAffinityShorthand(t *testing.T) {
	t.Parallel()
	nested := &v1.NewJob{Kind: "k", Options: &v1.JobOptions{Affinity: proto.String("sdxl")}}
	short := &v1.NewJob{Kind: "k", Affinity: "sdxl"}
	if err := checkEnqueue(&v1.EnqueueRequest{Job: short}); err != nil || !proto.Equal(convert.NewJobFrom(short), convert.NewJobFrom(nested)) {
		t.Errorf("the shorthand gives %v, %v", convert.NewJobFrom(short), err)
	}
	nested.Affinity = "flux"
	if err := checkEnqueue(&v1.EnqueueRequest{Job: nested}); err == nil || !strings.Contains(err.Error(), "options.affinity") {
		t.Errorf("both spellings: %v", err)
	}
}
