package rpc

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// scopes are keys that cover the jobs of shop, but none of those that world.user makes.
var scopes = []struct {
	name   string
	key    *logv1.ApiKey
	hidden []string
}{
	{"queues", &logv1.ApiKey{AllUsers: true, Queues: []string{"shop_q"}}, []string{"uben"}},
	{"kinds", &logv1.ApiKey{AllUsers: true, Kinds: []string{"sell"}}, []string{"uben"}},
	{"queues of the same user", &logv1.ApiKey{Users: []string{"shop_ana", "uben"}, Queues: []string{"shop_q"}}, []string{"-uben"}},
	{"kinds of the same user", &logv1.ApiKey{Users: []string{"shop_ana", "uben"}, Kinds: []string{"sell"}}, []string{"-uben"}},
	{"prefix", &logv1.ApiKey{AllUsers: true, Prefix: "shop_"}, []string{"uben", "spare", "\x04work", `"work"`, "queue work"}},
}

// shop creates a key with every limited role, and a job and a schedule of it.
func (w *world) shop(t *testing.T, scope *logv1.ApiKey) (as *http.Client, job uint64) {
	t.Helper()
	key := proto.CloneOf(scope)
	key.Name, key.Roles = "shop", []logv1.Role{logv1.Role_ROLE_VIEWER, logv1.Role_ROLE_CLIENT, logv1.Role_ROLE_WORKER}
	as = withKey(w.makeKey(t, key))
	own := &v1.NewJob{Kind: "sell", Queue: "shop_q", User: "shop_ana", Payload: &v1.NewJob_Data{Data: []byte("own payload")}}
	made, err := fairlanev1connect.NewJobServiceClient(as, w.url).Enqueue(t.Context(), &v1.EnqueueRequest{Job: own})
	if err != nil {
		t.Fatal(err)
	}
	w.must(t, as, "ScheduleService/PutSchedule", shopSchedule("shop_daily"))
	return as, made.GetId()
}

func shopSchedule(name string) string {
	return `{"schedule":{"name":"` + name + `","spec":"@yearly","job":{"kind":"sell","queue":"shop_q","user":"shop_ana"}}}`
}

// broadly are the requests of widely, and more that select by queue or ask for everything.
var broadly = slices.Concat(widely, [][2]string{
	{"JobService/List", `{"filter":{"queue":"spare"}}`},
	{"JobService/Why", `{"id":"{own}"}`},
	{"JobService/CancelMany", `{"filter":{"queue":"spare"}}`},
	{"JobService/RetryMany", `{"filter":{"queue":"work"}}`},
	{"WorkerService/ListWorkers", `{"jobs":true,"next":true}`},
	{"QueueService/ListQueues", `{"by_wait":true}`},
	{"ScheduleService/ListCoordinators", `{}`},
	{"ScheduleService/PutSchedule", shopSchedule("{schedule}")},
	{"ScheduleService/PutSchedule", strings.TrimSuffix(shopSchedule("{schedule}"), "}") + `,"dry_run":true}`},
	{"ScheduleService/BackfillSchedule", `{"name":"{schedule}","from_ms":"1","to_ms":"1700000000000"}`},
	{"GET /v1/events", `?after=0&schedule={schedule}`},
})

// TestEveryMethodKeepsToTheScope calls every row of the table of methods about jobs that are outside
// the key. No response names anything of them, and they stay as they were.
func TestEveryMethodKeepsToTheScope(t *testing.T) {
	t.Parallel()
	for _, scope := range scopes {
		t.Run(scope.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			// Ben's claim must outlast the test on a slow machine.
			w.must(t, w.admin, "ClusterService/SetSettings", `{"settings":{"limits":{"lease_ms":"3600000"}}}`)
			ben := w.user(t, "uben")
			w.must(t, withKey(ben.client), "ScheduleService/TriggerSchedule", ben.fill(`{"name":"{schedule}"}`))
			shop, own := w.shop(t, scope.key)
			w.must(t, w.admin, "WorkerService/Register", `{"name":"shared","nonce":"1","lanes":"spare>shop_q:1 *:1"}`)
			before := w.describe(t, ben)

			requests := slices.Clone(broadly)
			for _, row := range api {
				requests = append(requests, [2]string{nameOf(row.route), ben.request(nameOf(row.route))})
			}
			// Reads go first: a write may legitimately give the caller something with ben's name in it.
			writes := func(r [2]string) int {
				if m, known := methods()["/fairlane.v1."+r[0]]; known && !m.Get && !m.Streams {
					return 1
				}
				return 0
			}
			slices.SortStableFunc(requests, func(a, b [2]string) int { return writes(a) - writes(b) })
			for _, r := range requests {
				request := strings.ReplaceAll(ben.fill(r[1]), "{own}", number(own))
				_, response := w.send(t, shop, r[0], request)
				for _, sent := range append(textsOf(request), strings.TrimPrefix(request, "?after=0&schedule=")) {
					if name, _, _ := strings.Cut(sent, ":"); strings.Contains(name, "uben") || name == "spare" || name == "work" {
						response = bytes.ReplaceAll(response, []byte(name), nil)
					}
				}
				for _, text := range scope.hidden {
					if at := bytes.Index(response, []byte(text)); at >= 0 {
						t.Errorf("%s %s returns %q", r[0], request, response[max(0, at-60):min(len(response), at+60)])
					}
				}
			}
			if after := w.describe(t, ben); after != before {
				t.Errorf("before:\n%s\nafter:\n%s", before, after)
			}
		})
	}
}

// describe returns the state of a user's jobs, schedule and worker, as an admin sees it.
func (w *world) describe(t *testing.T, of *things) string {
	t.Helper()
	jobs, err := fairlanev1connect.NewJobServiceClient(w.admin, w.url).List(t.Context(), &v1.ListRequest{Filter: &v1.JobFilter{User: of.user}})
	if err != nil {
		t.Fatal(err)
	}
	schedule, err := fairlanev1connect.NewScheduleServiceClient(w.admin, w.url).GetSchedule(t.Context(), &v1.GetScheduleRequest{Name: of.schedule})
	if err != nil {
		t.Fatal(err)
	}
	workers, err := fairlanev1connect.NewWorkerServiceClient(w.admin, w.url).ListWorkers(t.Context(), &v1.ListWorkersRequest{Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(jobs.GetJobs(), schedule.GetStatus(), workers.GetWorkers())
}

// TestScopeShowsItsOwn: what the key covers is shown in full, and counted as its own.
func TestScopeShowsItsOwn(t *testing.T) {
	t.Parallel()
	for _, scope := range scopes {
		t.Run(scope.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			ben := w.user(t, "uben")
			shop, own := w.shop(t, scope.key)
			id := `{"id":"` + number(own) + `"}`
			w.must(t, shop, "WorkerService/Register", `{"name":"shop_w","nonce":"1","lanes":"shop_q:1"}`)
			for _, c := range [][3]string{
				{"JobService/Get", id, "own payload"},
				{"JobService/Why", id, "shop_w"},
				{"JobService/List", `{"filter":{"kind":"sell"}}`, "shop_ana"},
				{"QueueService/PreviewOrder", `{"queue":"shop_q"}`, "shop_ana"},
				{"QueueService/PreviewOrder", `{"worker":"shop_w"}`, "shop_ana"},
				{"WorkerService/ListWorkers", `{}`, "shop_w"},
				{"ScheduleService/ListSchedules", `{}`, "shop_daily"},
				{"EventService/WatchEvents", `{"after":"0","user":"shop_ana"}`, "shop_ana"},
				{"EventService/WatchEvents", `{"after":"0","schedule":"shop_daily"}`, "shop_daily"},
				{"GET /metrics", "", `queue="shop_q"`},
			} {
				if _, response := w.send(t, shop, c[0], c[1]); !bytes.Contains(response, []byte(c[2])) {
					t.Errorf("%s %s lacks %s: %q", c[0], c[1], c[2], response)
				}
			}
			queues, err := fairlanev1connect.NewQueueServiceClient(shop, w.url).ListQueues(t.Context(), &v1.ListQueuesRequest{})
			if err != nil || queues.GetTotal() != uint64(len(queues.GetQueues())) {
				t.Fatal(queues, err)
			}
			for _, queue := range queues.GetQueues() {
				want := &v1.QueueCounts{}
				if queue.GetName() == "shop_q" {
					want.Pending = 1
				}
				if !proto.Equal(queue.GetOwn(), want) {
					t.Errorf("own counts of %s: %v, want %v", queue.GetName(), queue.GetOwn(), want)
				}
			}

			// A filter by what is hidden matches nothing, not even a placeholder.
			jobs := fairlanev1connect.NewJobServiceClient(shop, w.url)
			for _, filter := range []*v1.JobFilter{{User: ben.user}, {Worker: ben.worker}} {
				if got, err := jobs.List(t.Context(), &v1.ListRequest{Filter: filter}); err != nil || len(got.GetJobs()) != 0 {
					t.Errorf("list by %v: %v %v", filter, got, err)
				}
			}
			if _, response := w.send(t, shop, "GET /v1/events", "?after=0&user=uben"); bytes.Contains(response, []byte("data:")) {
				t.Errorf("events of a hidden user: %s", response)
			}
			pending := &v1.JobFilter{States: []v1.JobState{v1.JobState_JOB_STATE_PENDING}}
			if got, err := jobs.CancelMany(t.Context(), &v1.CancelManyRequest{Filter: pending, DryRun: true}); err != nil || got.GetMatched() != 1 {
				t.Errorf("a dry run matches %d jobs, want 1: %v", got.GetMatched(), err)
			}
		})
	}
}

// TestPrefixHidesWhichNamesExist: a request about a name outside the prefix gets the same response
// whether or not the name is in use.
func TestPrefixHidesWhichNamesExist(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	ben := w.user(t, "uben")
	shop, _ := w.shop(t, &logv1.ApiKey{AllUsers: true, Prefix: "shop_"})
	unused := strings.NewReplacer("uben", "uzoe", "spare", "spore", `"work"`, `"wurk"`)
	requests := slices.Concat(broadly, [][2]string{
		{"JobService/ListFailures", `{"queue":"work"}`},
		{"WorkerService/Register", `{"name":"{worker}","nonce":"1","lanes":"shop_q:1"}`},
		{"EventService/WatchEvents", `{"after":"0","queue":"work"}`},
	})
	for name, body := range aboutThings {
		requests = append(requests, [2]string{name, body})
	}
	for _, r := range requests {
		request := ben.fill(r[1])
		if unused.Replace(request) == request {
			continue
		}
		status, used := w.send(t, shop, r[0], request)
		otherStatus, other := w.send(t, shop, r[0], unused.Replace(request))
		// Responses differ in the log index and in the name itself, which has the same length.
		if status != otherStatus || max(len(used), len(other))-min(len(used), len(other)) > 2 {
			t.Errorf("%s %s:\n%q\nfor an unused name:\n%q", r[0], request, used, other)
		}
	}
}

// TestPrefixPages: lists have full pages and end where the caller's names end.
func TestPrefixPages(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	shop, _ := w.shop(t, &logv1.ApiKey{AllUsers: true, Prefix: "shop_"})
	team := withKey(w.makeKey(t, &logv1.ApiKey{Name: "machines", Roles: []logv1.Role{logv1.Role_ROLE_WORKER}, AllUsers: true, Prefix: "shop_"}))
	for _, name := range []string{"a", "shop_a", "b", "shop_b", "wiki_a", "shop_c", "wiki_b"} {
		as := w.admin
		if strings.HasPrefix(name, "shop_") {
			as = team
		}
		w.must(t, as, "WorkerService/Register", `{"name":"`+name+`","nonce":"1","lanes":"*:1"}`)
		w.must(t, w.admin, "QueueService/SetQueue", `{"name":"`+name+`"}`)
		w.must(t, w.admin, "ScheduleService/PutSchedule", shopSchedule(name))
		w.must(t, w.admin, "JobService/Enqueue", `{"job":{"kind":"k","queue":"shop_a","user":"`+name+`","coordinator":"`+name+`"}}`)
	}
	queues, schedules := fairlanev1connect.NewQueueServiceClient(shop, w.url), fairlanev1connect.NewScheduleServiceClient(shop, w.url)
	var session uint64
	for _, list := range []struct {
		name, want string
		page       func(after string) (names []string, next string, err error)
	}{
		{"queues", "[shop_a shop_b][shop_c shop_q]", func(after string) ([]string, string, error) {
			r, err := queues.ListQueues(ctx, &v1.ListQueuesRequest{AfterName: after, Limit: 2})
			return eachName(r.GetQueues(), (*v1.Queue).GetName), r.GetNextAfterName(), err
		}},
		{"users", "[shop_a shop_b][shop_c ]", func(after string) ([]string, string, error) {
			r, err := queues.ListQueueUsers(ctx, &v1.ListQueueUsersRequest{Name: "shop_a", AfterUser: after, Limit: 2})
			return eachName(r.GetUsers(), (*v1.QueueUser).GetUser), r.GetNextAfterUser(), err
		}},
		{"schedules", "[shop_a shop_b][shop_c shop_daily]", func(after string) ([]string, string, error) {
			r, err := schedules.ListSchedules(ctx, &v1.ListSchedulesRequest{AfterName: after, Limit: 2})
			return eachName(r.GetSchedules(), func(s *v1.ScheduleStatus) string { return s.GetSchedule().GetName() }), r.GetNextAfterName(), err
		}},
		{"coordinators", "[shop_a shop_b][shop_c]", func(after string) ([]string, string, error) {
			r, err := schedules.ListCoordinators(ctx, &v1.ListCoordinatorsRequest{AfterName: after, Limit: 2})
			return eachName(r.GetCoordinators(), (*v1.Coordinator).GetName), r.GetNextAfterName(), err
		}},
		{"workers, of which the shared ones have no name", "[ shop_a][ shop_b][ shop_c][]", func(string) ([]string, string, error) {
			r, err := fairlanev1connect.NewWorkerServiceClient(shop, w.url).ListWorkers(ctx, &v1.ListWorkersRequest{AfterSession: session, Limit: 2})
			session = r.GetNextAfterSession()
			return eachName(r.GetWorkers(), (*v1.Worker).GetName), strings.TrimPrefix(number(session), "0"), err
		}},
	} {
		got := ""
		for after, more := "", true; more && len(got) < 200; more = after != "" {
			names, next, err := list.page(after)
			if err != nil {
				t.Fatal(list.name, err)
			}
			got, after = got+fmt.Sprint(names), next
		}
		if got != list.want {
			t.Errorf("%s: %s, want %s", list.name, got, list.want)
		}
	}
}

func eachName[T any](list []T, name func(T) string) (names []string) {
	for _, one := range list {
		names = append(names, name(one))
	}
	return names
}

// TestScopedFailures: a team sees the errors of its own jobs, however many more another team has.
func TestScopedFailures(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	w.user(t, "uben")
	shop, _ := w.shop(t, &logv1.ApiKey{AllUsers: true, Prefix: "shop_"})
	workers := fairlanev1connect.NewWorkerServiceClient(shop, w.url)
	worker, err := workers.Register(ctx, &v1.RegisterRequest{Name: "shop_w", Nonce: 1, Lanes: "*:1"})
	if err != nil {
		t.Fatal(err)
	}
	claim, err := workers.Claim(ctx, &v1.ClaimRequest{Session: worker.GetSession()})
	if err != nil {
		t.Fatal(err)
	}
	w.must(t, shop, "WorkerService/Finish",
		fmt.Sprintf(`{"session":"%d","fence":"%d","failure":{"error":"sold out","discard":true}}`, worker.GetSession(), claim.GetClaim().GetFence()))
	w.user(t, "uzoe") // its failure is the latest
	waitUntil(t, ctx, "the team's failure is listed", func() bool {
		w.must(t, w.admin, "QueueService/SetQueue", `{"name":"q"}`) // advances the cluster's clock
		_, all := w.send(t, w.admin, "JobService/ListFailures", `{}`)
		return bytes.Contains(all, []byte("uzoe"))
	})
	if _, got := w.send(t, shop, "JobService/ListFailures", `{"limit":1}`); !bytes.Contains(got, []byte("sold out")) {
		t.Errorf("%q", got)
	}
}

// TestScopedBackoffAlert: a team is told of its broken worker, and other teams are not.
func TestScopedBackoffAlert(t *testing.T) {
	t.Parallel()
	w, ctx := newWorld(t), limited(t)
	ben := w.user(t, "uben")
	shop, _ := w.shop(t, &logv1.ApiKey{AllUsers: true, Prefix: "shop_"})
	viewer := func(prefix string) *http.Client {
		return withKey(w.makeKey(t, &logv1.ApiKey{Name: prefix, Roles: []logv1.Role{logv1.Role_ROLE_VIEWER}, AllUsers: true, Prefix: prefix}))
	}
	workers := fairlanev1connect.NewWorkerServiceClient(shop, w.url)
	run := func(name string, jobs int, outcome string) {
		worker, err := workers.Register(ctx, &v1.RegisterRequest{Name: name, Nonce: 1, Lanes: "*:1"})
		if err != nil {
			t.Fatal(err)
		}
		for range jobs {
			w.must(t, shop, "JobService/Enqueue", `{"job":{"kind":"sell","queue":"shop_q","user":"shop_ana"}}`)
			got, err := workers.Claim(ctx, &v1.ClaimRequest{Session: worker.GetSession()})
			if err != nil || got.GetClaim() == nil {
				return
			}
			w.must(t, shop, "WorkerService/Finish", fmt.Sprintf(`{"session":"%d","fence":"%d",%s}`, worker.GetSession(), got.GetClaim().GetFence(), outcome))
		}
	}
	run("shop_healthy", 1, `"success":{}`)
	run("shop_broken", 20, `"failure":{"error":"no disk"}`)
	for name, c := range map[string]struct {
		as   *http.Client
		sees bool
	}{"its key": {shop, true}, "its team": {viewer("shop_"), true}, "another team": {viewer("wiki_"), false}, "a user": {withKey(ben.client), false}} {
		for _, method := range []string{"ClusterService/ListAlerts", "WorkerService/ListWorkers"} {
			_, got := w.send(t, c.as, method, `{}`)
			if bytes.Contains(got, []byte("shop_broken")) != c.sees || bytes.Contains(got, []byte("sell")) != c.sees {
				t.Errorf("%s for %s: %q", method, name, got)
			}
		}
	}
}
