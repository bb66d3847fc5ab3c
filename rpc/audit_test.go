package rpc

import (
	"bytes"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// audited are the methods that add an entry when an operator calls them, in an order in which each
// succeeds. An empty body is that of things.request.
var audited = []struct{ method, body, action string }{
	{"JobService/CancelMany", `{"filter":{"ids":["{job}"]}}`, "cancel_many"},
	{"JobService/RetryMany", `{"filter":{"ids":["{failed}"]}}`, "retry_many"},
	{"JobControlService/UpdateJob", "", "update_job"},
	{"JobControlService/UpdateMany", `{"filter":{"ids":["{job}"]},"update":{"priority":1}}`, "update_many"},
	{"ResumeService/SignalJob", "", "signal_job"},
	{"JobControlService/RetryWithPayload", "", "retry_with_payload"},
	{"JobControlService/DeleteJob", "", "delete_job"},
	{"JobControlService/DeleteMany", `{"filter":{"ids":["{failed}"]}}`, "delete_many"},
	{"WorkerService/Drain", "", "drain"},
	{"WorkerService/Deregister", "", "deregister"},
	{"QueueService/SetQueue", "", "set_queue"},
	{"QueueService/PauseQueue", `{"name":"q"}`, "pause_queue"},
	{"QueueService/ResumeQueue", `{"name":"q"}`, "resume_queue"},
	{"QueueService/DeleteQueue", "", "delete_queue"},
	{"LimitService/SetLimit", "", "set_limit"},
	{"LimitService/PauseLimit", "", "pause_limit"},
	{"LimitService/ResumeLimit", "", "resume_limit"},
	{"LimitService/DeleteLimit", "", "delete_limit"},
	{"UserService/SetUser", "", "set_user"},
	{"ScheduleService/PutSchedule", "", "put_schedule"},
	{"ScheduleService/PauseSchedule", "", "pause_schedule"},
	{"ScheduleService/ResumeSchedule", "", "resume_schedule"},
	{"ScheduleService/TriggerSchedule", "", "trigger_schedule"},
	{"ScheduleService/BackfillSchedule", `{"name":"{schedule}","from_ms":"1600000000000","to_ms":"1700000000000"}`, "backfill_schedule"},
	{"ScheduleService/DeleteSchedule", "", "delete_schedule"},
	{"KeyService/PutKey", "", "put_key"},
	{"KeyService/RotateKey", "", "rotate_key"},
	{"KeyService/RevokeKey", "", "revoke_key"},
	{"ClusterService/SetSettings", "", "set_settings"},
	{"ClusterService/SetClock", "", "set_clock"},
	{"ClusterService/SetLogLevel", `{"level":"warn"}`, "set_log_level"},
	{"ClusterService/RecordTrace", "", "record_trace"},
	{"GET /v1/snapshot", "", "save_snapshot"},
	{"POST /v1/snapshot", "", "restore_snapshot"},
	{"ClusterService/DemoteNode", `{"node_id":"{node1}"}`, "demote_node"},
	{"ClusterService/PromoteNode", `{"node_id":"{node1}"}`, "promote_node"},
	{"ClusterService/TransferLeadership", `{"node_id":"{node1}"}`, "transfer_leadership"},
	{"ClusterService/RemoveNode", `{"node_id":"{node0}"}`, "remove_node"},
	{"ClusterService/Leave", "", "remove_node"},
}

// unaudited are the other methods that not every reader can call, by the reason why they add no entry.
var unaudited = map[string]string{
	"the job's history names the caller": `JobService/Enqueue JobService/EnqueueMany JobService/Cancel JobService/Retry DependencyService/SealBatch`,
	"a session's routine work": `JobService/OpenSession WorkerService/Register WorkerService/Work WorkerService/Claim WorkerService/Finish
		WorkerService/Release WorkerService/Heartbeat WorkerService/AppendOutput WorkerService/WatchClaims
		ResumeService/SaveCheckpoints StepLimitService/AwaitSteps ResumeService/EnqueueChildren`,
	"it changes nothing, and exports no state": `UserService/ListUsers UsageService/GetUsage KeyService/ListKeys KeyService/ListKeyless
		KeyService/ListAudit ClusterService/Checkpoint ClusterService/Digest ClusterService/Verify ClusterService/ReadLog /metrics`,
}

func TestEveryOperatorMethodIsClassified(t *testing.T) {
	t.Parallel()
	known := map[string]bool{}
	for _, step := range audited {
		known[step.method] = true
	}
	for _, names := range unaudited {
		for name := range strings.FieldsSeq(names) {
			known[name] = true
		}
	}
	for _, row := range api {
		if name := nameOf(row.route); row.roles != access.Readers && row.roles != access.Everybody && row.roles != access.Node &&
			!known[name] && !known[row.route.path()] {
			t.Errorf("%s: record it in the audit trail and add it to audited, or add it to unaudited", name)
		}
	}
}

// awaitAudit waits until the newest entry of a node's audit trail is this one, and later than after.
func (n *testNode) awaitAudit(t *testing.T, after uint64, action, by string) (index uint64) {
	t.Helper()
	var newest *logv1.AuditRecord
	waitUntil(t, limited(t), "the audit trail has "+action, func() bool {
		n.View(func(m *fsm.Machine) {
			m.Audit(0, 0, func(record *logv1.AuditRecord) bool {
				newest = record
				return false
			})
		})
		return newest.GetIndex() > after && newest.GetAction() == action
	})
	if newest.GetBy() != by {
		t.Errorf("%s is recorded as done by %q, want %q", action, newest.GetBy(), by)
	}
	return newest.GetIndex()
}

// Every request goes through a follower.
func TestEveryOperatorActionNamesItsKey(t *testing.T) {
	t.Parallel()
	clock := &movedClock{start: time.Now()}
	nodes := startThree(t, func(c *cluster.Config, _ *Config) {
		c.Clock, c.OnFatal = clock, func(err error) { t.Log(err) } // a removed node stops
	})
	w, follower := worldOf(t, nodes[0]), &world{testNode: nodes[2]}
	ana, secret := w.user(t, "uana"), w.makeKey(t, roleKey("boss", logv1.Role_ROLE_ADMIN))
	ids := strings.NewReplacer("{node0}", nodes[0].ID(), "{node1}", nodes[1].ID())
	var backup []byte
	var last uint64
	for _, step := range audited {
		body := ana.request(step.method)
		if step.body != "" {
			body = ana.fill(ids.Replace(step.body))
		}
		switch step.method {
		case "GET /v1/snapshot":
			_, backup = follower.download(t, withKey(secret))
		case "POST /v1/snapshot":
			if text := follower.restoreAs(t, secret, "", bytes.NewReader(backup)); !strings.Contains(text, `"epoch"`) {
				t.Fatal(text)
			}
		case "ClusterService/SetClock":
			clock.by.Store(time.Hour.Milliseconds())
			w.note(t, "wrong_clock", "ahead")
			clock.by.Store(0)
			fallthrough
		default:
			waitUntil(t, limited(t), step.method+" succeeds", func() bool {
				status, answer := follower.send(t, withKey(secret), step.method, body)
				if status != http.StatusOK && !bytes.Contains(answer, []byte("UNSAFE_CHANGE")) { // a node responded late
					t.Fatalf("%s: %s", step.method, answer)
				}
				return status == http.StatusOK
			})
		}
		last = nodes[1].awaitAudit(t, last, step.action, "boss")
		if strings.HasPrefix(step.method, "Job") || strings.HasPrefix(step.method, "Worker") {
			w.renew(t, ana)
		}
	}
}

func TestPromotionOfANewNodeIsAudited(t *testing.T) {
	t.Parallel()
	patient := func(c *cluster.Config, _ *Config) { c.Timing.PromoteAfter = time.Hour }
	leader, joined, ctx := startNode(t, patient), openNode(t, false, patient), limited(t)
	if err := Join(ctx, joined.Node, nil, []string{leader.url}); err != nil {
		t.Fatal(err)
	}
	w := worldOf(t, leader)
	waitUntil(t, ctx, "the node is promoted", func() bool {
		status, _ := w.send(t, w.admin, "ClusterService/PromoteNode", `{"node_id":`+strconv.Quote(joined.ID())+`}`)
		return status == http.StatusOK
	})
	leader.awaitAudit(t, 0, "promote_node", "root")
}

func TestBackupDownloadNamesItsCertificate(t *testing.T) {
	t.Parallel()
	w := newCertificateWorld(t)
	if status, text := (&testNode{url: w.url}).download(t, w.as["operator"]); status != http.StatusOK {
		t.Fatalf("%s", text)
	}
	w.awaitAudit(t, 0, "save_snapshot", "certificate:operator")
}
