package rpc

import (
	"context"
	"net/http"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
)

// role that a trusted caller's certificate must have at least (see access.Caller): what everybody may do as long as no key is needed. Without TLS nobody
// has one, and everybody may do everything.
type role string

const (
	everybody role = "" // callers without a certificate too
	operator  role = certs.RoleOperator
	member    role = certs.RoleNode // may do all that operators may
)

// The most bytes of a request. Fields have limits of their own; these only bound memory and time. JSON needs more room than
// the payload that it carries (base64, escapes), so they are above the 1 MiB that a command may carry.
const (
	small = 256 << 10
	large = 4 << 20
)

// api is all that a node serves: who may call it, how large a request may be (0: it has bounds of its own), and how it is
// done. Each method of the protos stands here once; its request says which one it is.
var api = []struct {
	roles    access.Role // of callers with a key, of whom one is enough
	needs    role        // of trusted callers
	maxBytes int64
	route    route
}{
	// Jobs.
	{access.Clients | access.Workers, everybody, small, logged(checkOpenSession, openSessionCommand, nil, openSessionResponse, (*peer).OpenSession)},
	{access.Clients, everybody, large, logged(checkEnqueue, enqueueCommand, aboutEnqueue, enqueueResponse, (*peer).Enqueue)},
	{access.Clients, everybody, large, logged(checkEnqueueMany, enqueueManyCommand, nil, enqueueManyResponse, (*peer).EnqueueMany)},
	{access.Clients, everybody, small, logged(checkJobChange, cancelCommand, aboutCancel, cancelResponse, (*peer).Cancel)},
	{access.Clients, everybody, small, onLeader(checkRetry, (*server).retry, (*peer).Retry, dryRun)},
	{access.Clients, everybody, small, onLeader(checkCancelMany, (*server).cancelMany, (*peer).CancelMany, dryRun)},
	{access.Clients, everybody, small, onLeader(checkRetryMany, (*server).retryMany, (*peer).RetryMany, dryRun)},
	{access.Clients, everybody, small, logged(checkUpdateJob, updateJobCommand, aboutUpdate, updateJobResponse, (*peer).UpdateJob)},
	{access.Clients, everybody, small, onLeader(checkUpdateMany, (*server).updateMany, (*peer).UpdateMany, dryRun)},
	{access.Clients, everybody, large, onLeader(checkRetryWithPayload, (*server).retryWithPayload, (*peer).RetryWithPayload)},
	{access.Clients, everybody, small, logged(checkJobChange, deleteJobCommand, aboutDelete, deleteJobResponse, (*peer).DeleteJob)},
	{access.Clients, everybody, small, onLeader(checkDeleteMany, (*server).deleteMany, (*peer).DeleteMany, dryRun)},
	{access.Readers, everybody, small, lookup(checkJobID, (*server).listAttempts, (*peer).ListAttempts)},
	{access.Clients, everybody, small, logged(checkJobChange, sealBatchCommand, nil, sealBatchResponse, (*peer).SealBatch)},
	{access.Readers, everybody, small, fresh(checkListPrerequisites, (*server).listPrerequisites, (*peer).ListPrerequisites)},
	{access.Clients, everybody, large, logged(checkSignalJob, signalJobCommand, aboutSignal, signalJobResponse, (*peer).SignalJob)},
	{access.Readers, everybody, small, fresh(checkListCheckpoints, (*server).listCheckpoints, (*peer).ListCheckpoints)},
	{access.Readers, everybody, small, getJob},
	{access.Readers, everybody, small, here(checkWait, (*server).wait)},
	{access.Readers, everybody, small, onLeader(checkWaitResults, (*server).waitResults, (*peer).WaitResults, always)},
	{access.Readers, everybody, small, ownState(checkList, (*server).listJobs, (*peer).List)},
	{access.Readers, everybody, small, fresh(checkExportJobs, (*server).exportJobs, (*peer).ExportJobs)},
	{access.Readers, everybody, small, fresh(checkJobID, (*server).why, (*peer).Why)},
	{access.Readers, everybody, small, ownState(checkListFailures, (*server).listFailures, (*peer).ListFailures)},
	{access.Readers, everybody, small, streamed(checkWatchJob, (*server).watchJob)},
	{access.Readers, everybody, small, streamed(checkStreamOutput, (*server).streamOutput)},
	{access.Readers, everybody, 0, plain{"GET /v1/jobs/{id}", (*server).jobState}},
	{access.Readers, everybody, 0, plain{"GET /v1/jobs/{id}/output", (*server).jobOutput}},

	// Workers.
	{access.Workers, everybody, large, logged(checkRegister, registerCommand, aboutRegister, registerResponse, (*peer).Register)},
	{access.Workers, everybody, 0, workRoute{}},
	{access.Workers, everybody, small, claim},
	{access.Workers, everybody, large, finish},
	{access.Workers, everybody, small, release},
	{access.Workers, everybody, small, heartbeat},
	{access.Workers, everybody, large, appendOutput},
	{access.Workers, everybody, large, saveCheckpoints},
	{access.Workers, everybody, large, enqueueChildren},
	{access.Workers, everybody, small, onLeader(checkAwaitSteps, (*server).awaitSteps, (*peer).AwaitSteps, always)},
	{access.Workers, everybody, small, streamed(checkSession, (*server).watchClaims)},
	{access.Workers, everybody, small, logged(checkDrain, drainCommand, aboutDrain, drainResponse, (*peer).Drain)},
	{access.Clients | access.Workers, everybody, small, logged(checkSession, deregisterCommand, aboutSession, deregisterResponse, (*peer).Deregister)},
	{access.Readers, everybody, small, ownState(checkListWorkers, (*server).listWorkers, (*peer).ListWorkers)},
	{access.Readers, everybody, small, ownState(checkListKinds, (*server).listKinds, (*peer).ListKinds)},

	// Queues.
	{access.Readers, everybody, small, ownState(checkListQueues, (*server).listQueues, (*peer).ListQueues)},
	{access.Readers, everybody, small, fresh(checkQueue, (*server).getQueue, (*peer).GetQueue)},
	{access.Operators, everybody, small, withUncovered(logged(checkSetQueue, setQueueCommand, aboutQueue, setQueueResponse, (*peer).SetQueue))},
	{access.Operators, everybody, small, logged(checkQueue, pauseQueueCommand, aboutQueue, pauseQueueResponse, (*peer).PauseQueue)},
	{access.Operators, everybody, small, logged(checkQueue, resumeQueueCommand, aboutQueue, resumeQueueResponse, (*peer).ResumeQueue)},
	{access.Operators, everybody, small, logged(checkQueue, deleteQueueCommand, aboutQueue, deleteQueueResponse, (*peer).DeleteQueue)},
	{access.Readers, everybody, small, ownState(checkListQueueUsers, (*server).listQueueUsers, (*peer).ListQueueUsers)},
	{access.Readers, everybody, small, ownState(checkPreviewOrder, (*server).previewOrder, (*peer).PreviewOrder)},
	{access.Readers, everybody, small, streamed(checkWatchQueue, (*server).watchQueue)},

	// Limits.
	{access.Operators, everybody, small, logged(checkSetLimit, setLimitCommand, aboutLimit, setLimitResponse, (*peer).SetLimit)},
	{access.Readers, everybody, small, fresh(checkGetLimit, (*server).getLimit, (*peer).GetLimit)},
	{access.Readers, everybody, small, ownState(checkListLimits, (*server).listLimits, (*peer).ListLimits)},
	{access.Operators, everybody, small, logged(checkPauseLimit, pauseLimitCommand, aboutLimit, pauseLimitResponse, (*peer).PauseLimit)},
	{access.Operators, everybody, small, logged(checkLimit, resumeLimitCommand, aboutLimit, resumeLimitResponse, (*peer).ResumeLimit)},
	{access.Operators, everybody, small, logged(checkLimit, deleteLimitCommand, aboutLimit, deleteLimitResponse, (*peer).DeleteLimit)},

	// Users and usage.
	{access.Operators, everybody, small, withWeightWarnings(logged(checkSetUser, setUserCommand, nil, setUserResponse, (*peer).SetUser))},
	{access.Operators, everybody, small, fresh(checkListUsers, (*server).listUsers, (*peer).ListUsers)},
	{access.Readers, everybody, small, ownState(checkListShares, (*server).listShares, (*peer).ListShares)},
	{access.Operators, everybody, small, ownState(checkGetUsage, (*server).getUsage, (*peer).GetUsage)},

	// Schedules and coordinators.
	{access.Clients, everybody, large, onLeader(checkPutSchedule, (*server).putSchedule, (*peer).PutSchedule, dryRun)},
	{access.Clients, everybody, small, logged(checkScheduleChange, deleteScheduleCommand, aboutSchedule, deleteScheduleResponse, (*peer).DeleteSchedule)},
	{access.Clients, everybody, small, onLeader(checkScheduleChange, (*server).pauseSchedule, (*peer).PauseSchedule)},
	{access.Clients, everybody, small, onLeader(checkScheduleChange, (*server).resumeSchedule, (*peer).ResumeSchedule)},
	{access.Clients, everybody, small, logged(checkScheduleChange, triggerScheduleCommand, aboutSchedule, triggerScheduleResponse, (*peer).TriggerSchedule)},
	{access.Clients, everybody, small, onLeader(checkBackfill, (*server).backfillSchedule, (*peer).BackfillSchedule, dryRun)},
	{access.Readers, everybody, small, fresh(checkGetSchedule, (*server).getSchedule, (*peer).GetSchedule)},
	{access.Readers, everybody, small, ownState(checkListSchedules, (*server).listSchedules, (*peer).ListSchedules)},
	{access.Readers, everybody, small, ownState(checkListTicks, (*server).listTicks, (*peer).ListTicks)},
	{access.Readers, everybody, large, pacedHere(checkPreviewSchedule, (*server).previewSchedule)}, // a whole definition, of which little is read
	{access.Readers, everybody, small, ownState(checkListCoordinators, (*server).listCoordinators, (*peer).ListCoordinators)},
	{access.Readers, everybody, small, fresh(checkGetCoordinator, (*server).getCoordinator, (*peer).GetCoordinator)},

	// Keys.
	{access.Admins, operator, small, onLeader(checkPutKey, (*server).putKey, (*peer).PutKey, dryRun)},
	{access.Admins, operator, small, onLeader(checkRotateKey, (*server).rotateKey, (*peer).RotateKey)},
	{access.Admins, operator, small, logged(checkRevokeKey, revokeKeyCommand, nil, revokeKeyResponse, (*peer).RevokeKey)},
	{access.Admins, operator, small, fresh(checkListKeys, (*server).listKeys, (*peer).ListKeys)},
	{access.Readers, everybody, small, here(nil, (*server).whoAmI)},
	{access.Operators, operator, small, here(nil, (*server).listKeyless)},
	{access.Operators, operator, small, ownState(checkListAudit, (*server).listAudit, (*peer).ListAudit)},
	{access.Node, member, small, useKeys},
	{access.Node, member, small, keepSession},

	// Events.
	{access.Readers, everybody, small, streamed(checkWatchEvents, (*server).watchEvents)},
	{access.Readers, everybody, 0, plain{"GET /v1/events", (*server).sse}},

	// The cluster.
	{access.Readers, everybody, small, here(nil, (*server).status)},
	{access.Readers, everybody, small, here(nil, (*server).listNodes)},
	{access.Readers, everybody, small, here(checkWaitLeader, (*server).waitLeader)},
	{access.Readers, everybody, small, ownState(checkListAlerts, (*server).listAlerts, (*peer).ListAlerts)},
	{access.Readers, everybody, small, pacedHere(checkGetHistory, (*server).getHistory)},
	{access.Readers, everybody, small, onLeader(checkListLeaderChanges, (*server).listLeaderChanges, leaderChangesOf, always)},
	{access.Readers, everybody, small, lookup(nil, (*server).getSettings, (*peer).GetSettings)},
	{access.Operators, operator, small, onLeader(checkSetSettings, (*server).setSettings, (*peer).SetSettings)},
	{access.Operators, everybody, small, checkpoint},
	{access.Operators, everybody, small, here(checkDigest, (*server).digest)},
	{access.Operators, operator, small, here(checkVerify, (*server).verify)},
	{access.Operators, operator, small, removeNode},
	{access.Operators, operator, small, onLeader(checkNodeID, (*server).promoteNode, (*peer).PromoteNode, ofAnyMembers)},
	{access.Operators, operator, small, deposing(checkNodeID, (*server).demoteNode, (*peer).DemoteNode, ofAnyMembers)},
	{access.Operators, operator, small, deposing(checkTransfer, (*server).transferLeadership, (*peer).TransferLeadership)}, // a second one would hand it over once more
	{access.Operators, operator, small, here(nil, (*server).leave)},
	{access.Operators, operator, small, onLeader(nil, (*server).setClock, (*peer).SetClock)},
	{access.Operators, operator, small, here(checkSetLogLevel, (*server).setLogLevel)},
	{access.Operators, operator, small, here(checkReadLog, (*server).describeLog)},
	{access.Readers, everybody, small, ownState(checkExplainIndex, (*server).explainIndex, (*peer).ExplainIndex)},
	{access.Operators, operator, small, streamed(checkRecordTrace, (*server).recordTrace)},
	{access.Operators, operator, 0, plain{"GET /v1/snapshot", (*server).saveSnapshot}},
	{access.Operators, operator, 0, plain{"POST /v1/snapshot", (*server).restoreSnapshot}},
	{access.Viewer | access.Operators, everybody, 0, plain{"GET /metrics", (*server).scrape}},
	{access.Everybody, everybody, 0, plain{"GET /healthz", (*server).healthz}},
	{access.Everybody, everybody, 0, plain{"GET /readyz", (*server).readyz}},

	// Between nodes.
	{access.Node, member, small, join},
	{access.Node, member, small, readIndex},
	{access.Node, member, small, addAuditEntry},
	{access.Node, member, small, here(checkIntroduce, (*server).introduce)},
	{access.Node, member, small, here(checkConfirmBootstrap, (*server).confirmBootstrap)},

	// Sessions of browsers.
	{access.Readers, everybody, 0, plain{"POST /v1/session", (*server).beginSession}},
	{access.Readers, everybody, 0, plain{"DELETE /v1/session", (*server).endSession}},
}

// route is one way into a node. A call, a stream and workRoute are methods of the protos; plain is not.
type route interface{ path() string }

// procedure is a route that the protos describe.
type procedure interface {
	route
	described() protoreflect.MethodDescriptor
	handler(s *server, options ...connect.HandlerOption) http.Handler
}

// plain is a path for any HTTP client, with the pattern of http.ServeMux.
type plain struct {
	pattern string
	serve   func(*server, http.ResponseWriter, *http.Request)
}

func (p plain) path() string { return p.pattern[strings.IndexByte(p.pattern, '/'):] }

// stream is a method that answers with a stream.
type stream[Req, Resp any] struct {
	check func(*Req) error
	run   func(*server, context.Context, *Req, *connect.ServerStream[Resp]) error
}

func streamed[Req, Resp any](check func(*Req) error, run func(*server, context.Context, *Req, *connect.ServerStream[Resp]) error) *stream[Req, Resp] {
	return &stream[Req, Resp]{check, run}
}

func (w *stream[Req, Resp]) path() string                             { return pathOf(w.described()) }
func (w *stream[Req, Resp]) described() protoreflect.MethodDescriptor { return methodOf[Req]() }

func (w *stream[Req, Resp]) handler(s *server, options ...connect.HandlerOption) http.Handler {
	return connect.NewServerStreamHandlerSimple(w.path(), func(ctx context.Context, r *Req, out *connect.ServerStream[Resp]) error {
		if err := w.check(r); err != nil {
			return err
		}
		out.ResponseHeader().Set("X-Accel-Buffering", "no") // or nginx holds messages back until its buffer is full
		return w.run(s, ctx, r, out)
	}, options...)
}

// methodOf the protos is found by its request: each has one of its own.
func methodOf[Req any]() protoreflect.MethodDescriptor {
	request := any(new(Req)).(proto.Message).ProtoReflect().Descriptor()
	services := request.ParentFile().Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for k := range methods.Len() {
			if methods.Get(k).Input().FullName() == request.FullName() {
				return methods.Get(k)
			}
		}
	}
	panic("no method takes a " + string(request.FullName()))
}

func pathOf(m protoreflect.MethodDescriptor) string {
	return "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
}

// methods of the protos, by path.
func methods() map[string]gate.Method {
	out := make(map[string]gate.Method)
	for _, row := range api {
		if p, ok := row.route.(procedure); ok {
			d := p.described()
			options, _ := d.Options().(*descriptorpb.MethodOptions)
			out[p.path()] = gate.Method{
				Get:     options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS,
				Streams: d.IsStreamingServer(), Sends: d.IsStreamingClient(), MaxBytes: row.maxBytes,
				Waits: d.IsStreamingServer() || d.Input().Fields().ByName("wait_ms") != nil,
			}
		}
	}
	return out
}

// diagnostics are the paths with which an operator finds out why a node does not catch up.
var diagnostics = map[string]bool{
	fairlanev1connect.ClusterServiceStatusProcedure:      true,
	fairlanev1connect.ClusterServiceListNodesProcedure:   true,
	fairlanev1connect.ClusterServiceReadLogProcedure:     true,
	fairlanev1connect.ClusterServiceSetLogLevelProcedure: true,
	"/metrics": true,
}

// rights by path.
func rights() map[string]auth.Right {
	out := make(map[string]auth.Right)
	for _, row := range api {
		path := row.route.path()
		known := row.roles == access.Admins || row.roles == access.Node && strings.HasPrefix(path, "/fairlane.v1.KeyService/") ||
			row.route == addAuditEntry
		out[path] = auth.Right{Roles: row.roles, Needs: string(row.needs), Known: known, Diagnostic: diagnostics[path], BeforeRestore: servedBeforeRestore(path),
			Pause: pauses(path)}
	}
	return out
}

// procedures serves the methods of the protos.
func (s *server) procedures(options ...connect.HandlerOption) http.Handler {
	handlers, known := make(map[string]http.Handler), methods()
	for _, row := range api {
		if p, ok := row.route.(procedure); ok {
			own := []connect.HandlerOption{connect.WithSchema(p.described()), connect.WithHandlerOptions(options...)}
			if known[p.path()].Get {
				own = append(own, connect.WithIdempotency(connect.IdempotencyNoSideEffects))
			}
			handlers[p.path()] = p.handler(s, own...)
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handler := handlers[r.URL.Path]; handler != nil {
			handler.ServeHTTP(w, r)
			return
		}
		http.NotFound(w, r)
	})
}
