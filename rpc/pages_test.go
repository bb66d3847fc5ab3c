package rpc

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// TestPagesStaySmall fills a node until every list is longer than a page may be, or has as many items as a
// page may have. No page has more than 1 MiB, and the pages together hold everything once.
func TestPagesStaySmall(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	ctx := t.Context() // thousands of calls, which take minutes on a busy machine
	// The workers send no heartbeats, and a session expires after three leases.
	hour := &logv1.Settings{Limits: &logv1.Limits{LeaseMs: proto.Int64(3_600_000)}}
	node.command(t, &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: hour}}})
	long := func(i, size int) string { return fmt.Sprintf("%05d_%s", i, strings.Repeat("x", size-6)) }
	labels := make(map[string]string)
	for i := range 16 {
		labels[long(i, 128)] = long(i, 128)
	}
	const queues, heavy = 9000, 300
	for from := 0; from < queues; from += 1000 {
		jobs := make([]*v1.NewJob, 1000)
		for i := range jobs {
			jobs[i] = &v1.NewJob{Kind: "k", Queue: long(from+i, 64), User: long(i, 128), Coordinator: long(i, 128)}
		}
		if _, err := node.jobs().EnqueueMany(ctx, &v1.EnqueueManyRequest{Jobs: jobs, AllOrNothing: true}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range heavy {
		job := &v1.NewJob{Kind: "k", Queue: "q", User: long(i, 128), Labels: labels}
		if _, err := node.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: job}); err != nil {
			t.Fatal(err)
		}
		node.put(t, &v1.Schedule{Name: long(i, 128), Spec: "0 0 1 1 *", Description: strings.Repeat("d", 1000), Job: job})
		lanes := strings.TrimSpace(strings.Repeat(long(i, 60)+":1 ", 60))
		if _, err := node.workers().Register(ctx, &v1.RegisterRequest{Name: long(i, 128), Nonce: uint64(i) + 1, Lanes: lanes}); err != nil {
			t.Fatal(err)
		}
	}

	audited := 0
	for i := range heavy {
		node.note(t, "save_snapshot", long(i, 128))
	}
	const most = 1000
	var jobsBefore, exportBefore, afterSession uint64
	var afterQueue, afterUser, afterSchedule, afterCoordinator, afterKey, afterQuota string
	var beforeAudit *v1.Position
	admin := node.admin(t)
	keys, users := fairlanev1connect.NewKeyServiceClient(admin, node.url), fairlanev1connect.NewUserServiceClient(admin, node.url)
	manyNames := make([]string, 100)
	for i := range manyNames {
		manyNames[i] = long(i, 128)
	}
	for i := range heavy {
		node.makeKey(t, &logv1.ApiKey{Name: fmt.Sprint("key", i), Roles: []logv1.Role{logv1.Role_ROLE_WORKER}, Kinds: []string{long(i, 128)}, Users: manyNames})
		if _, err := users.SetUser(ctx, &v1.SetUserRequest{Name: long(i, 128), Settings: &v1.UserSettings{MaxJobs: proto.Int64(1)}}); err != nil {
			t.Fatal(err)
		}
	}
	node.View(func(m *fsm.Machine) { m.Audit(0, 0, func(*logv1.AuditRecord) bool { audited++; return true }) })
	lists := map[string]struct {
		want int
		page func() (answer proto.Message, names []string, more bool, err error)
	}{
		"JobService/List": {queues + heavy, func() (proto.Message, []string, bool, error) {
			r, err := node.jobs().List(ctx, &v1.ListRequest{Limit: most, BeforeId: jobsBefore})
			jobsBefore = r.GetNextBeforeId()
			return r, namesOf(r.GetJobs(), func(j *v1.Job) string { return number(j.GetId()) }), jobsBefore != 0, err
		}},
		"ExportService/ExportJobs": {queues + heavy, func() (proto.Message, []string, bool, error) {
			r, err := fairlanev1connect.NewExportServiceClient(admin, node.url).ExportJobs(ctx, &v1.ExportJobsRequest{BeforeId: exportBefore})
			exportBefore = r.GetNextBeforeId()
			return r, namesOf(r.GetJobs(), func(j *v1.Job) string { return number(j.GetId()) }), exportBefore != 0, err
		}},
		"WorkerService/ListWorkers": {heavy, func() (proto.Message, []string, bool, error) {
			r, err := node.workers().ListWorkers(ctx, &v1.ListWorkersRequest{Limit: most, AfterSession: afterSession})
			afterSession = r.GetNextAfterSession()
			return r, namesOf(r.GetWorkers(), (*v1.Worker).GetName), afterSession != 0, err
		}},
		"QueueService/ListQueues": {queues + 1, func() (proto.Message, []string, bool, error) {
			r, err := node.queues().ListQueues(ctx, &v1.ListQueuesRequest{AfterName: afterQueue})
			afterQueue = r.GetNextAfterName()
			return r, namesOf(r.GetQueues(), (*v1.Queue).GetName), afterQueue != "", err
		}},
		"QueueService/ListQueueUsers": {heavy, func() (proto.Message, []string, bool, error) {
			r, err := node.queues().ListQueueUsers(ctx, &v1.ListQueueUsersRequest{Name: "q", Limit: most, AfterUser: afterUser})
			afterUser = r.GetNextAfterUser()
			return r, namesOf(r.GetUsers(), (*v1.QueueUser).GetUser), afterUser != "", err
		}},
		"ScheduleService/ListSchedules": {heavy, func() (proto.Message, []string, bool, error) {
			r, err := node.schedules().ListSchedules(ctx, &v1.ListSchedulesRequest{Limit: most, AfterName: afterSchedule})
			afterSchedule = r.GetNextAfterName()
			return r, namesOf(r.GetSchedules(), func(s *v1.ScheduleStatus) string { return s.GetSchedule().GetName() }), afterSchedule != "", err
		}},
		"ScheduleService/ListCoordinators": {1000, func() (proto.Message, []string, bool, error) {
			r, err := node.schedules().ListCoordinators(ctx, &v1.ListCoordinatorsRequest{Limit: most, AfterName: afterCoordinator})
			afterCoordinator = r.GetNextAfterName()
			return r, namesOf(r.GetCoordinators(), (*v1.Coordinator).GetName), afterCoordinator != "", err
		}},
		"KeyService/ListKeys": {heavy + 1, func() (proto.Message, []string, bool, error) {
			r, err := keys.ListKeys(ctx, &v1.ListKeysRequest{Limit: most, AfterName: afterKey})
			afterKey = r.GetNextAfterName()
			return r, namesOf(r.GetKeys(), (*v1.Key).GetName), afterKey != "", err
		}},
		"KeyService/ListAudit": {audited, func() (proto.Message, []string, bool, error) {
			r, err := keys.ListAudit(ctx, &v1.ListAuditRequest{Limit: most, BeforeIndex: beforeAudit.GetIndex(), BeforePlace: beforeAudit.GetPlace()})
			for _, entry := range r.GetEntries() {
				beforeAudit = entry.GetPosition()
			}
			return r, namesOf(r.GetEntries(), func(e *v1.AuditEntry) string { return e.GetPosition().String() }), r.GetMore(), err
		}},
		"UserService/ListUsers": {heavy, func() (proto.Message, []string, bool, error) {
			r, err := users.ListUsers(ctx, &v1.ListUsersRequest{Limit: most, AfterName: afterQuota})
			afterQuota = r.GetNextAfterName()
			return r, namesOf(r.GetUsers(), (*v1.User).GetName), afterQuota != "", err
		}},
		"ClusterService/ReadLog": {1, func() (proto.Message, []string, bool, error) {
			r, err := node.cluster().ReadLog(ctx, &v1.ReadLogRequest{From: 1, Limit: most})
			return r, []string{"1"}, false, err
		}},
		"QueueService/PreviewOrder": {heavy, func() (proto.Message, []string, bool, error) {
			r, err := node.queues().PreviewOrder(ctx, &v1.PreviewOrderRequest{Queue: "q", Limit: most})
			return r, namesOf(r.GetJobs(), func(j *v1.PreviewedJob) string { return number(j.GetId()) }), false, err
		}},
	}
	small := []string{"ClusterService/ListNodes", "ScheduleService/ListTicks", "KeyService/ListKeyless", "JobService/ListFailures",
		"ClusterService/ListAlerts", "ClusterService/ListLeaderChanges"} // few nodes, alerts and errors, 64 ticks and some callers are kept
	small = append(small, "UserService/ListShares", "LimitService/ListLimits") // at most 1,000 users or limits, without paging
	small = append(small, "JobControlService/ListAttempts")                    // 64 steps and 24 KiB of errors
	small = append(small, "DependencyService/ListPrerequisites")               // see TestCompletionJobPagesThroughResults
	small = append(small, "ResumeService/ListCheckpoints")                     // see TestCheckpointsArePagedAndPrivate
	small = append(small, kindsOfWorkers)                                      // see TestListKinds
	eachMethod(func(name string, _ protoreflect.MethodDescriptor) {
		if _, known := lists[name]; !known && strings.Contains(name, "/List") && !slices.Contains(small, name) {
			t.Errorf("%s is not tried", name)
		}
	})
	for _, name := range slices.Sorted(maps.Keys(lists)) {
		seen, pages, largest := make(map[string]bool), 0, 0
		for more := true; more; pages++ {
			answer, names, next, err := lists[name].page()
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			text, err := protojson.Marshal(answer)
			if err != nil {
				t.Fatal(err)
			}
			size := proto.Size(answer)
			if name != "QueueService/ListQueues" { // asked without a limit: programs of former versions know no next page
				size = max(size, len(text))
			}
			if largest = max(largest, size); size > 1<<20 {
				t.Errorf("%s: a page has %d bytes", name, size)
			}
			for _, one := range names {
				if seen[one] {
					t.Fatalf("%s: %s is there twice", name, one)
				}
				seen[one] = true
			}
			more = next
		}
		if len(seen) != lists[name].want {
			t.Errorf("%s: %d in %d pages, want %d", name, len(seen), pages, lists[name].want)
		}
		t.Logf("%s: %d in %d pages of at most %d bytes", name, len(seen), pages, largest)
	}
}

func namesOf[T any](items []T, name func(T) string) []string {
	out := make([]string, len(items))
	for i, item := range items {
		out[i] = name(item)
	}
	return out
}
