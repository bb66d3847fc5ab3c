package rpc

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// widely are requests that ask for more than one thing, or by what is hidden.
var widely = [][2]string{
	{"JobService/List", `{}`},
	{"JobService/List", `{"filter":{"user":"{user}"}}`},
	{"JobService/List", `{"filter":{"schedule":"{schedule}"}}`},
	{"JobService/List", `{"reasons":true}`},
	{"JobService/List", `{"filter":{"worker":"{worker}"}}`},
	{"JobService/List", `{"filter":{"states":["JOB_STATE_RUNNING"]}}`},
	{"ExportService/ExportJobs", `{}`},
	{"ExportService/ExportJobs", `{"filter":{"user":"{user}"}}`},
	{"JobService/ListFailures", `{}`},
	{"LimitService/GetLimit", `{"name":"site","target":{"user":"{user}"}}`},
	{"UserService/ListShares", `{"line":"*"}`},
	{"ClusterService/ListAlerts", `{}`},
	{"QueueService/ListQueues", `{"reasons":true}`},
	{"QueueService/ListQueueUsers", `{"name":"spare","by_turn":true}`},
	{"QueueService/PreviewOrder", `{"queue":"work","past":100}`},
	{"WorkerService/ListWorkers", `{"next":true}`},
	{"ScheduleService/ListSchedules", `{"ticks":10}`},
	{"JobService/Get", `{"id":"{job}"}`},
	{"JobService/Get", `{"id":"{failed}"}`},
	{"JobService/Wait", `{"id":"{failed}"}`},
	{"ResultService/WaitResults", `{"ids":["{failed}"]}`},
	{"JobService/Why", `{"id":"{job}"}`},
	{"JobService/Why", `{"id":"{failed}"}`},
	{"JobService/WatchJob", `{"id":"{failed}"}`},
	{"JobService/StreamOutput", `{"id":"{failed}"}`},
	{"WorkerService/Register", `{"name":"{worker}","nonce":"{new}","lanes":"work:1"}`},
	{"WorkerService/Drain", `{"name":"{worker}"}`},
	{"QueueService/PreviewOrder", `{"worker":"{worker}"}`},
	{"QueueService/ListQueueUsers", `{"name":"spare","after_user":"u"}`},
	{"ScheduleService/ListSchedules", `{}`},
	{"ScheduleService/ListSchedules", `{"group":"group-{user}"}`},
	{"EventService/WatchEvents", `{"after":"0"}`},
	{"EventService/WatchEvents", `{"after":"0","user":"{user}"}`},
	{"EventService/WatchEvents", `{"after":"0","schedule":"{schedule}"}`},
	{"GET /v1/events", `?after=0`},
	{"GET /v1/events", `?after=0&user={user}`},
	{"GET /v1/jobs/{id}", `/v1/jobs/{job}`},
	{"GET /v1/jobs/{id}", `/v1/jobs/{failed}`},
	{"GET /v1/jobs/{id}/output", `/v1/jobs/{failed}/output`},
}

// looker is a caller, and the users whose things he may see.
type looker struct {
	name  string
	as    *http.Client
	users []*things
	// worker sees of its user's jobs those that it got.
	worker bool
}

// leak finds in an answer what the caller must not see. What he sent himself says nothing new.
func (l *looker) leak(all []*things, request string, answer []byte) string {
	for _, text := range textsOf(request) {
		answer = bytes.ReplaceAll(answer, []byte(text), nil)
	}
	for _, of := range all {
		own := slices.Contains(l.users, of)
		hidden := []string{of.user}
		if own {
			hidden = nil
			if l.worker {
				hidden = of.unclaimed
			}
		}
		for _, text := range hidden {
			if at := bytes.Index(answer, []byte(text)); at >= 0 {
				return fmt.Sprintf("%q", answer[max(0, at-60):min(len(answer), at+60)])
			}
		}
	}
	return ""
}

// textsOf a request, the longest first.
func textsOf(request string) (texts []string) {
	var walk func(any)
	walk = func(value any) {
		switch value := value.(type) {
		case string:
			if value != "" {
				texts = append(texts, value)
			}
		case []any:
			for _, one := range value {
				walk(one)
			}
		case map[string]any:
			for _, one := range value {
				walk(one)
			}
		}
	}
	var body any
	if json.Unmarshal([]byte(request), &body) == nil {
		walk(body)
	} else if _, user, found := strings.Cut(request, "user="); found {
		texts = append(texts, user)
	}
	slices.SortFunc(texts, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	return texts
}

// TestNothingOfOthers: users do at random what their keys allow. Then each caller asks each method, each stream, the events and the metrics about anybody's
// things: no answer, and no error, holds a text of a user that is not his.
func TestNothingOfOthers(t *testing.T) {
	t.Parallel()
	for _, seed := range testenv.Seeds(t, 2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 15))
			w := newWorld(t)
			var all []*things
			for range 3 {
				all = append(all, w.user(t, fmt.Sprintf("u%08x", random.Uint32())))
			}
			for range 60 {
				of := all[random.IntN(len(all))]
				row := api[random.IntN(len(api))]
				as := withKey(of.client)
				if random.IntN(2) == 0 {
					as = withKey(of.workerKey)
				}
				if name := nameOf(row.route); !methods()[row.route.path()].Streams && !strings.Contains(name, " ") {
					w.send(t, as, name, of.request(name))
				}
			}
			for _, of := range all {
				w.renew(t, of)
			}

			viewer := func(name string, of ...*things) *looker {
				users := make([]string, len(of))
				for i, one := range of {
					users[i] = one.user
				}
				slices.Sort(users)
				return &looker{name: name, users: of, as: withKey(w.makeKey(t, &logv1.ApiKey{Name: name, Roles: []logv1.Role{logv1.Role_ROLE_VIEWER}, Users: users}))}
			}
			lookers := []*looker{
				{name: "client", as: withKey(all[0].client), users: all[:1]},
				{name: "worker", as: withKey(all[1].workerKey), users: all[1:2], worker: true},
				viewer("of-two", all[0], all[2]), viewer("of-nobody"),
				{name: "keyless", as: http.DefaultClient},
			}
			asked := 0
			ask := func(l *looker, name string, of *things, request string) {
				asked++
				_, answer := w.send(t, l.as, name, request)
				if found := l.leak(all, request, answer); found != "" {
					t.Errorf("%s asks %s %s about things of %s, and reads %s", l.name, name, request, of.user, found)
				}
			}
			for _, l := range lookers {
				for _, wide := range widely {
					for _, of := range all {
						ask(l, wide[0], of, of.fill(wide[1]))
					}
				}
			}
			for _, l := range lookers { // some of these change what the others would see
				for _, row := range api {
					name, of := nameOf(row.route), all[random.IntN(len(all))]
					ask(l, name, of, of.request(name))
				}
			}
			t.Logf("%d answers", asked)
		})
	}
}

// TestWaitForOthers: who waits for somebody else's job learns that it has ended, and no more.
func TestWaitForOthers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana, ben := w.user(t, "uana"), w.user(t, "uben")
	const waits = 16 // some of them hear of the end while they wait
	answers := make(chan []byte, waits)
	for range waits {
		go func() {
			_, answer := w.send(t, withKey(ana.client), "JobService/Wait", fmt.Sprintf(`{"id":"%d","wait_ms":"20000"}`, ben.held))
			answers <- answer
		}()
	}
	w.must(t, withKey(ben.workerKey), "WorkerService/Finish", ben.fill(`{"session":"{session}","fence":"{fence}","success":{}}`))
	for range waits {
		answer := <-answers
		if found := (&looker{users: []*things{ana}}).leak([]*things{ana, ben}, "", answer); found != "" || len(answer) == 0 {
			t.Errorf("reads %q %s", answer, found)
		}
	}
}

// TestWhyCountsOthers: a job's place in its line counts the users ahead and names none.
func TestWhyCountsOthers(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ana, ben := w.user(t, "uana"), w.user(t, "uben")
	w.must(t, w.admin, "WorkerService/Register", `{"name":"idle","nonce":"1","lanes":"spare:1 *:1"}`)
	_, answer := w.send(t, withKey(ben.client), "JobService/Why", ben.fill(`{"id":"{job}"}`))
	if !bytes.Contains(answer, []byte("1 job from 1 user is ahead")) {
		t.Errorf("nobody is ahead: %q", answer)
	}
	if found := (&looker{users: []*things{ben}}).leak([]*things{ana, ben}, "", answer); found != "" {
		t.Errorf("reads %s", found)
	}
}

// TestFiltersTellNothing: by a filter that others' jobs do not show, nobody finds out which of them it matches, nor by whether a next page follows.
func TestFiltersTellNothing(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	ana, ben := w.user(t, "uana"), w.user(t, "uben")
	jobs := fairlanev1connect.NewJobServiceClient(withKey(ana.client), w.url)
	whole, err := jobs.List(ctx, &v1.ListRequest{Filter: &v1.JobFilter{IdPrefix: number(ben.job)}})
	if err != nil || len(whole.GetJobs()) == 0 || !whole.GetJobs()[0].GetRedacted() || whole.GetJobs()[0].GetQueue() != "spare" || whole.GetJobs()[0].GetEnqueuedMs() == 0 {
		t.Errorf("a job of somebody else: %v %v", whole, err)
	}
	all, err := fairlanev1connect.NewJobServiceClient(w.admin, w.url).Get(ctx, &v1.GetRequest{Id: ben.job})
	if err != nil {
		t.Fatal(err)
	}
	for _, filter := range []*v1.JobFilter{
		{User: ben.user}, {Kind: all.GetJob().GetKind()}, {Labels: all.GetJob().GetLabels()}, {Schedule: ben.schedule},
	} {
		for _, limit := range []int32{1, 100} {
			if got, err := jobs.List(ctx, &v1.ListRequest{Filter: filter, Limit: limit}); err != nil || len(got.GetJobs()) != 0 || got.GetNextBeforeId() != 0 {
				t.Errorf("list by %v: %v %v", filter, got, err)
			}
		}
		if got, err := jobs.CancelMany(ctx, &v1.CancelManyRequest{Filter: filter}); err != nil || got.GetMatched() != 0 {
			t.Errorf("cancel by %v: %v %v", filter, got, err)
		}
	}
	if got, err := jobs.CancelMany(ctx, &v1.CancelManyRequest{Filter: &v1.JobFilter{Queue: "spare"}}); err != nil || got.GetChanged() != 1 {
		t.Errorf("cancel a whole queue: %v %v, want the one job of the caller", got, err)
	}
	queue, err := fairlanev1connect.NewQueueServiceClient(withKey(ana.client), w.url).GetQueue(ctx, &v1.GetQueueRequest{Name: "work"})
	if err != nil || queue.GetQueue().GetCounts().GetRunning() != 2 || queue.GetQueue().GetOwn().GetRunning() != 1 {
		t.Errorf("counts: %v %v, want 1 of 2 running", queue, err)
	}
}
