package rpc

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// The calls that a worker's stream carries too.
var (
	claim     = logged(checkClaim, claimCommand, aboutClaim, claimResponse, (*peer).Claim)
	finish    = logged(checkFinish, finishCommand, aboutFinish, finishResponse, (*peer).Finish)
	release   = logged(checkRelease, releaseCommand, aboutSession, releaseResponse, (*peer).Release)
	heartbeat = logged(checkHeartbeat, heartbeatCommand, aboutSession, heartbeatResponse, (*peer).Heartbeat, always)
	// What is there already is not stored again.
	appendOutput = logged(checkAppendOutput, appendOutputCommand, aboutSession, appendOutputResponse, (*peer).AppendOutput, always)
)

func checkSession[R interface{ GetSession() uint64 }](r R) error {
	var f fields
	f.requiredID("session", r.GetSession())
	return f.result()
}

func aboutSession[R interface{ GetSession() uint64 }](r R) []string {
	return []string{"session", number(r.GetSession())}
}

func checkRegister(r *v1.RegisterRequest) error {
	var f fields
	f.requiredText("name", r.GetName(), fsm.MaxTextBytes, "it identifies the worker and must be unique among live workers")
	f.nonce("nonce", r.GetNonce())
	f.check(r.GetLanes() != "", "lanes", "missing", "specify the worker's lanes, for example manual>*:4")
	f.bytes("lanes", len(r.GetLanes()), maxLanesBytes)
	f.text("user", r.GetUser(), fsm.MaxTextBytes)
	f.atMost("kinds", len(r.GetKinds()), fsm.MaxKinds, "kinds", "; a worker that lists none receives jobs of every kind")
	for _, kind := range r.GetKinds() {
		f.requiredText("kinds", kind, fsm.MaxTextBytes, "each entry is a job kind; a worker that lists none receives jobs of every kind")
	}
	f.check(r.GetMemoryBytes() <= fsm.MaxMemoryBytes, "memory_bytes", number(r.GetMemoryBytes()), "specify at most 2^62 bytes")
	f.amounts("resources", r.GetResources(), fsm.MaxResources)
	f.between("warm", int64(r.GetWarm()), 0, fsm.MaxWarm, "affinities (0 means 1)")
	if f.err != nil {
		return f.err
	}
	if _, _, err := scheduler.ParseLanes(r.GetLanes()); err != nil {
		return badLanes(r.GetLanes(), err)
	}
	return nil
}

// badLanes shows where the grammar was left.
func badLanes(lanes string, err error) error {
	var bad *scheduler.LaneError
	if !errors.As(err, &bad) {
		return rpcerr.New(rpcerr.BadLanes, "value", strconv.Quote(lanes), "why", err.Error())
	}
	return rpcerr.New(rpcerr.BadLanes, "value", strconv.Quote(lanes), "lane_code", bad.Code, "token", strconv.Quote(bad.Token),
		"offset", strconv.Itoa(bad.Offset), "why", bad.Message)
}

func registerCommand(r *v1.RegisterRequest) *logv1.Command {
	lanes, _, _ := scheduler.ParseLanes(r.GetLanes()) // checked before
	warm := r.GetWarm()
	if warm == 1 { // the default, which every format version can store
		warm = 0
	}
	return &logv1.Command{Op: &logv1.Command_Register{Register: &logv1.Register{
		Name: r.GetName(), Nonce: r.GetNonce(), Lanes: convert.LanesFrom(lanes), FormerGone: r.GetFormerGone(), User: r.GetUser(), Kinds: r.GetKinds(),
		MemoryBytes: r.GetMemoryBytes(), Resources: scheduler.FormatAmounts(r.GetResources()), Warm: warm, Resumable: r.GetResumable(),
	}}}
}

func aboutRegister(r *v1.RegisterRequest) []string { return []string{"name", r.GetName()} }

func registerResponse(r *v1.RegisterRequest, result *logv1.Result) (*v1.RegisterResponse, error) {
	session := result.GetSession()
	out := &v1.RegisterResponse{
		Session: session.GetSession(), Lanes: convert.LanesAnswer(session.GetLanes()), Fences: session.GetFences(), HeartbeatMs: session.GetHeartbeatMs(),
		Existing: session.GetExisting(), MemoryBytes: session.GetMemoryBytes(), Resources: convert.AmountsAnswer(session.GetResources()),
	}
	_, warnings, _ := scheduler.ParseLanes(r.GetLanes()) // checked before
	for _, w := range warnings {
		out.Warnings = append(out.Warnings, w.Code+": "+w.Message)
	}
	if len(r.GetKinds()) > 0 && !session.GetByKind() {
		out.Warnings = append(out.Warnings, "every_kind: the worker will also receive jobs of kinds that it did not list, and should release them: "+
			"a node runs an older release, or the cluster's workers list too many different sets of kinds")
	}
	return out, nil
}

func checkClaim(r *v1.ClaimRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	f.numbers("", r.GetSession(), r.GetNumber(), r.GetLowest())
	return f.result()
}

func claimCommand(r *v1.ClaimRequest) *logv1.Command {
	return &logv1.Command{
		Repeat: convert.RepeatOf(r.GetSession(), r.GetNumber(), r.GetLowest()),
		Op:     &logv1.Command_Claim{Claim: &logv1.Claim{Session: r.GetSession(), Lane: r.GetLane()}},
	}
}

func aboutClaim(r *v1.ClaimRequest) []string {
	return []string{"session", number(r.GetSession()), "lane", strconv.Itoa(int(r.GetLane()))}
}

func claimResponse(r *v1.ClaimRequest, result *logv1.Result) (*v1.ClaimResponse, error) {
	if refusal := result.GetClaim().GetRefusal(); refusal != nil {
		return nil, rpcerr.Refused(refusal, aboutClaim(r)...)
	}
	return claimAnswer(result, result.GetClaim()), nil
}

// claimAnswer leaves parked_ms out: it is about the call, not about the answer, and 0 in a repeated one.
func claimAnswer(r *logv1.Result, claim *logv1.ClaimResult) *v1.ClaimResponse {
	out := &v1.ClaimResponse{Reason: v1.EmptyReason(claim.GetEmpty()), Position: convert.PositionOf(r)}
	if claim.GetJob() != nil {
		out.Claim = &v1.Claim{
			Fence: claim.GetFence(), Job: convert.JobAnswer(claim.GetJob()), Lane: claim.GetLane(),
			LeaseMs: claim.GetLeaseMs(), HeartbeatMs: claim.GetHeartbeatMs(), MaxRunMs: claim.GetMaxRunMs(),
		}
		// Every SDK starts a step's key with this field, so workers of different releases agree on it.
		if job := out.Claim.Job; claim.GetKeyOffset() != 0 {
			job.CheckpointOwner = cmp.Or(job.CheckpointOwner, job.Origin, job.Id) + claim.GetKeyOffset()
		}
	}
	return out
}

func checkHeartbeat(r *v1.HeartbeatRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.fences(r.GetFences())
	return f.result()
}

func (f *fields) fences(fences []uint64) {
	f.atMost("fences", len(fences), fsm.MaxFences, "fences", " per request")
	for _, fence := range fences {
		f.check(fence != 0, "fences", "0", "specify the fencing token of a claim; tokens start at 1")
	}
}

func heartbeatCommand(r *v1.HeartbeatRequest) *logv1.Command {
	beat := &logv1.Heartbeat{Session: r.GetSession(), Fences: r.GetFences(), Resumable: r.GetResumable()}
	return &logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: beat}}
}

func heartbeatResponse(_ *v1.HeartbeatRequest, result *logv1.Result) (*v1.HeartbeatResponse, error) {
	beat := result.GetHeartbeat()
	return &v1.HeartbeatResponse{
		Statuses: statusesAnswer(beat.GetStatuses()), Unlisted: beat.GetUnlisted(), Draining: beat.GetDraining(), Position: convert.PositionOf(result),
	}, nil
}

func checkFinish(r *v1.FinishRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.requiredID("fence", r.GetFence())
	f.numbers("", r.GetSession(), r.GetNumber(), r.GetLowest())
	switch outcome := r.GetOutcome().(type) {
	case nil:
		f.wrong("outcome", "missing", `specify one of success, failure, snooze or suspend, for example "success":{}`)
	case *v1.FinishRequest_Success:
		f.bytes("success.result", len(outcome.Success.GetResult()), fsm.MaxPayloadBytes)
	case *v1.FinishRequest_Failure:
		// NUL bytes may stand here: the words are whatever a program wrote before it died.
		f.bytes("failure.error", len(outcome.Failure.GetError()), fsm.MaxErrorBytes)
		f.optional("failure.retry_after_ms", outcome.Failure.RetryAfterMs, fsm.MaxDurationMs, "ms")
		f.check(outcome.Failure.GetCause() == 0 || outcome.Failure.GetDiscard(), "failure.cause", "set without discard",
			"set discard too, because another attempt would get the same outcome of the child")
	case *v1.FinishRequest_Suspend:
		f.suspend(outcome.Suspend)
	case *v1.FinishRequest_Snooze:
		f.between("snooze.delay_ms", outcome.Snooze.GetDelayMs(), 0, fsm.MaxDurationMs, "ms")
		// A wrong name must not lose the outcome: the job is delayed, and its error says so.
		f.text("snooze.limit", outcome.Snooze.GetLimit(), maxLimitEntryBytes)
	}
	f.optional("cost", r.Cost, fsm.MaxAmount, "cost units")
	f.bytes("rest.data", len(r.GetRest().GetData()), fsm.MaxAppendBytes)
	return f.result()
}

func finishCommand(r *v1.FinishRequest) *logv1.Command {
	finish := &logv1.Finish{Session: r.GetSession(), Fence: r.GetFence(), Cost: r.Cost}
	switch outcome := r.GetOutcome().(type) {
	case *v1.FinishRequest_Success:
		finish.Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: outcome.Success.GetResult()}}
	case *v1.FinishRequest_Failure:
		finish.Outcome = &logv1.Finish_Failure{Failure: &logv1.Failure{
			Error: outcome.Failure.GetError(), Discard: outcome.Failure.GetDiscard(), RetryAfterMs: outcome.Failure.RetryAfterMs, Cause: outcome.Failure.GetCause(),
		}}
	case *v1.FinishRequest_Suspend:
		finish.Outcome = &logv1.Finish_Suspend{Suspend: suspendFrom(outcome.Suspend)}
	case *v1.FinishRequest_Snooze:
		finish.Outcome = &logv1.Finish_Snooze{Snooze: snoozeFrom(outcome.Snooze)}
	}
	if next := r.GetNext(); next != nil {
		finish.Next = &logv1.NextClaim{Lane: next.GetLane()}
	}
	if rest := r.GetRest(); rest != nil {
		finish.Rest = &logv1.OutputRest{Offset: rest.GetOffset(), Data: rest.GetData()}
	}
	return &logv1.Command{Repeat: convert.RepeatOf(r.GetSession(), r.GetNumber(), r.GetLowest()), Op: &logv1.Command_Finish{Finish: finish}}
}

// defaultLimitPauseMs is the pause of a limit for which the worker names no delay.
const defaultLimitPauseMs = 1000

func snoozeFrom(snooze *v1.Snooze) *logv1.Snooze {
	if snooze.GetLimit() == "" {
		return &logv1.Snooze{DelayMs: snooze.GetDelayMs()}
	}
	return &logv1.Snooze{DelayMs: cmp.Or(snooze.GetDelayMs(), defaultLimitPauseMs), Limit: snooze.GetLimit()}
}

func aboutFinish(r *v1.FinishRequest) []string {
	about := []string{"session", number(r.GetSession()), "fence", number(r.GetFence()), "job", "of claim " + number(r.GetFence())}
	if r.GetNext() != nil {
		about = append(about, "lane", strconv.Itoa(int(r.GetNext().GetLane())))
	}
	return about
}

func finishResponse(r *v1.FinishRequest, result *logv1.Result) (*v1.FinishResponse, error) {
	finish := result.GetFinish()
	var about []string
	if finish.GetRefusal() != nil || finish.GetNext().GetRefusal() != nil {
		about = aboutFinish(r)
	}
	out := &v1.FinishResponse{
		Error: rpcerr.RefusedBody(finish.GetRefusal(), about...), State: v1.JobState(finish.GetState()),
		Cancelled: finish.GetCancelled(), Position: convert.PositionOf(result),
	}
	if next := finish.GetNext(); next != nil {
		out.Next = claimAnswer(result, next)
		out.Next.Error = rpcerr.RefusedBody(next.GetRefusal(), about...)
	}
	return out, nil
}

func checkRelease(r *v1.ReleaseRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.check(len(r.GetFences()) != 0, "fences", "missing", "specify the fencing tokens of the claims to release")
	f.fences(r.GetFences())
	f.numbers("", r.GetSession(), r.GetNumber(), r.GetLowest())
	return f.result()
}

func releaseCommand(r *v1.ReleaseRequest) *logv1.Command {
	return &logv1.Command{
		Repeat: convert.RepeatOf(r.GetSession(), r.GetNumber(), r.GetLowest()),
		Op:     &logv1.Command_Release{Release: &logv1.Release{Session: r.GetSession(), Fences: r.GetFences()}},
	}
}

func releaseResponse(_ *v1.ReleaseRequest, result *logv1.Result) (*v1.ReleaseResponse, error) {
	return &v1.ReleaseResponse{Statuses: statusesAnswer(result.GetRelease().GetStatuses()), Position: convert.PositionOf(result)}, nil
}

func statusesAnswer(statuses []logv1.ClaimStatus) []v1.ClaimStatus {
	out := make([]v1.ClaimStatus, len(statuses))
	for i, status := range statuses {
		out[i] = v1.ClaimStatus(status)
	}
	return out
}

// strictly serves the calls that have gate.StrictHeader. They are decided and stored as without it: a repeated call gets the
// same.
func strictly(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		if len(request.Header()[gate.StrictHeader]) == 0 {
			return next(ctx, request)
		}
		if err := checkStrict(request.Any()); err != nil {
			return nil, err
		}
		response, err := next(ctx, request)
		if err == nil {
			err = badNews(request.Any(), response.Any())
		}
		if err != nil {
			return nil, err
		}
		return response, nil
	}
}

// checkStrict refuses what has several outcomes: one error can't tell them.
func checkStrict(request any) error {
	var f fields
	only := "specify only one, or omit the header " + gate.StrictHeader
	switch r := request.(type) {
	case *v1.HeartbeatRequest:
		f.check(len(r.GetFences()) <= 1, "fences", strconv.Itoa(len(r.GetFences()))+" claims", only)
	case *v1.ReleaseRequest:
		f.check(len(r.GetFences()) <= 1, "fences", strconv.Itoa(len(r.GetFences()))+" claims", only)
	case *v1.AppendOutputRequest:
		f.check(len(r.GetParts()) <= 1, "parts", strconv.Itoa(len(r.GetParts()))+" claims", only)
	case *v1.EnqueueChildrenRequest:
		f.check(len(r.GetChildren()) <= 1, "children", strconv.Itoa(len(r.GetChildren()))+" children", only)
	case *v1.FinishRequest:
		f.check(r.GetNext() == nil, "next", "set", "claim the next job in a separate request, or omit the header "+gate.StrictHeader)
	}
	return f.result()
}

// badNews in the answer to a strict call; nil: there are none.
func badNews(request, response any) error {
	var fence uint64
	var status v1.ClaimStatus
	var refused *v1.ErrorBody
	switch answer := response.(type) {
	case *v1.HeartbeatResponse:
		fence, status = first(request.(*v1.HeartbeatRequest).GetFences()), first(answer.GetStatuses())
	case *v1.ReleaseResponse:
		if fence, status = first(request.(*v1.ReleaseRequest).GetFences()), first(answer.GetStatuses()); status == v1.ClaimStatus_CLAIM_STATUS_CANCELLED {
			return nil // it was freed, as was asked
		}
	case *v1.AppendOutputResponse:
		part := first(answer.GetStatuses())
		fence, status, refused = first(request.(*v1.AppendOutputRequest).GetParts()).GetFence(), part.GetStatus(), part.GetError()
	case *v1.FinishResponse:
		if fence, refused = request.(*v1.FinishRequest).GetFence(), answer.GetError(); answer.GetCancelled() {
			status = v1.ClaimStatus_CLAIM_STATUS_CANCELLED
		}
	case *v1.SaveCheckpointsResponse:
		if fence = request.(*v1.SaveCheckpointsRequest).GetFence(); answer.GetCancelled() {
			status = v1.ClaimStatus_CLAIM_STATUS_CANCELLED
		}
	case *v1.EnqueueChildrenResponse:
		refused = answer.GetError()
	}
	switch {
	case refused != nil:
		return rpcerr.FromBody(refused)
	case status == v1.ClaimStatus_CLAIM_STATUS_LOST:
		return rpcerr.New(rpcerr.LostClaim, "fence", number(fence))
	case status == v1.ClaimStatus_CLAIM_STATUS_CANCELLED:
		return rpcerr.New(rpcerr.JobCancelled, "fence", number(fence))
	}
	return nil
}

// first of a list; the zero value if it is empty.
func first[T any](list []T) (value T) {
	if len(list) > 0 {
		value = list[0]
	}
	return value
}

// lifeSign is how often WatchClaims says that the connection lives.
const lifeSign = 30 * time.Second

func (s *server) watchClaims(ctx context.Context, r *v1.WatchClaimsRequest, stream *connect.ServerStream[v1.WatchClaimsResponse]) error {
	if c := access.From(ctx); !c.Unlimited() {
		by := ""
		s.node.View(func(m *fsm.Machine) { by = m.SessionBy(fsm.SessionID(r.GetSession())) })
		if by != "" && by != c.Name { // a session that is new may not be known here yet
			return notYours(ctx, "session")
		}
	}
	news := make(chan struct{}, 1)
	defer s.node.Events().WatchSession(fsm.SessionID(r.GetSession()), news)()
	sign := time.NewTicker(lifeSign)
	defer sign.Stop()
	for now := true; ; {
		if err := stream.Send(&v1.WatchClaimsResponse{HeartbeatNow: now}); err != nil {
			return err
		}
		select {
		case <-news:
			now = true
		case <-sign.C:
			now = false
		case <-s.node.Closing():
			return s.failure(cluster.ErrShutdown)
		case <-ctx.Done():
			return s.failure(ctx.Err())
		}
	}
}

func checkDrain(r *v1.DrainRequest) error {
	var f fields
	f.text("name", r.GetName(), fsm.MaxTextBytes)
	f.check(r.GetSession() != 0 || r.GetName() != "", "session", "missing, and so is name", "specify one of them")
	f.check(r.GetSession() == 0 || r.GetName() == "", "name", "set together with session", "specify only one of them")
	return f.result()
}

func drainCommand(r *v1.DrainRequest) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Drain{Drain: &logv1.Drain{Session: r.GetSession(), Name: r.GetName(), Undo: r.GetUndo()}}}
}

// aboutDrain names the worker the way the request did.
func aboutDrain(r *v1.DrainRequest) []string {
	if r.GetName() != "" {
		return []string{"name", strconv.Quote(r.GetName())}
	}
	return aboutSession(r)
}

func drainResponse(_ *v1.DrainRequest, result *logv1.Result) (*v1.DrainResponse, error) {
	return &v1.DrainResponse{Running: result.GetDrain().GetRunning(), Position: convert.PositionOf(result)}, nil
}

func deregisterCommand(r *v1.DeregisterRequest) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Deregister{Deregister: &logv1.Deregister{Session: r.GetSession()}}}
}

func deregisterResponse(_ *v1.DeregisterRequest, result *logv1.Result) (*v1.DeregisterResponse, error) {
	return &v1.DeregisterResponse{Released: uint32(len(result.GetRelease().GetStatuses())), Position: convert.PositionOf(result)}, nil
}

func checkListWorkers(r *v1.ListWorkersRequest) error {
	var f fields
	f.page(r.GetLimit(), "workers")
	f.prefix("prefix", r.GetPrefix())
	f.text("search", r.GetSearch(), fsm.MaxTextBytes)
	return f.result()
}

func (s *server) listWorkers(ctx context.Context, r *v1.ListWorkersRequest) (*v1.ListWorkersResponse, error) {
	prefix, err := selectedPrefix(ctx, r.GetPrefix())
	if err != nil {
		return nil, err
	}
	selected := workerSelection{access.From(ctx), prefix, r.GetSearch()}
	limit := cmp.Or(int(r.GetLimit()), usualPage)
	out := &v1.ListWorkersResponse{}
	var views []fsm.WorkerView
	var insight *fsm.Insight
	next := make(map[fsm.LaneRef]*v1.PreviewedJob)
	read := func(m *fsm.Machine) {
		views = selected.workers(m, fsm.SessionID(r.GetAfterSession()), limit+1)
		out.Index = m.AppliedIndex()
		if r.GetJobs() {
			out.Totals, insight = workerTotals(selected, selected.workers(m, 0, math.MaxInt)), m.Insight()
		}
	}
	switch {
	case r.GetNext(): // it borrows the board
		s.node.Alone(func(m *fsm.Machine) {
			read(m)
			nextOfLanes(m, views[:min(len(views), limit)], next)
		})
	case r.GetJobs():
		s.node.Alone(read)
	default:
		s.node.View(read)
	}
	if len(views) > limit {
		views = views[:limit]
		out.NextAfterSession = uint64(views[limit-1].Session)
	}
	for _, view := range views {
		worker := workerAnswer(view)
		for i, lane := range worker.GetLanes() {
			lane.Next = next[fsm.LaneRef{Session: view.Session, Lane: uint32(i)}]
		}
		out.Workers = append(out.Workers, worker)
	}
	if insight != nil {
		jobsOfLanes(insight, out.Workers)
	}
	for _, worker := range out.Workers {
		all := len(worker.Lanes)
		worker.Lanes = slices.DeleteFunc(worker.Lanes, func(l *v1.LaneStatus) bool { return !selected.hasLane(worker.GetName(), l.GetLane().GetChain()) })
		if len(worker.Lanes) < all { // the remaining lanes do not tell how much of it is free
			worker.MemoryBytes = 0
		}
	}
	out = show(ctx, s, out)
	if n := fitting(out.Workers, func(w *v1.Worker) int { return sizeInJSON(w) + len(w.GetLanes())*fieldNameBytes/4 }); n < len(out.Workers) {
		out.Workers, out.NextAfterSession = out.Workers[:n], out.Workers[n-1].GetSession()
	}
	return out, nil
}

func workerTotals(selected workerSelection, views []fsm.WorkerView) *v1.WorkerTotals {
	out := &v1.WorkerTotals{Workers: uint64(len(views))}
	for _, view := range views {
		for _, lane := range view.Lanes {
			if !selected.hasLane(view.Name, lane.Lane.GetChain()) {
				continue
			}
			slots, taken := uint64(lane.Lane.GetSlots()), uint64(lane.Running)
			out.Slots += slots
			out.Taken += taken
			if view.Draining && taken < slots {
				out.Closed += slots - taken
			}
		}
	}
	return out
}

// jobsOfLanes adds the running jobs to the lanes of these workers.
func jobsOfLanes(insight *fsm.Insight, workers []*v1.Worker) {
	byName := make(map[string]*v1.Worker, len(workers))
	for _, worker := range workers {
		byName[worker.GetName()] = worker
	}
	running, _ := insight.Jobs(fsm.JobFilter{States: []logv1.State{logv1.State_STATE_RUNNING}, Limit: math.MaxInt})
	for _, job := range running {
		if lanes := byName[job.GetWorker()].GetLanes(); int(job.GetLane()) < len(lanes) {
			lane := lanes[job.GetLane()]
			lane.Jobs = append(lane.Jobs, &v1.Job{
				Id: job.GetId(), Kind: job.GetKind(), Queue: job.GetQueue(), User: job.GetUser(), State: v1.JobState(job.GetState()),
				StartedMs: job.GetStartedMs(), Fence: job.GetFence(), Progress: convert.ProgressAnswer(job.GetProgress()),
			})
		}
	}
	for _, worker := range workers {
		for _, lane := range worker.GetLanes() {
			slices.SortFunc(lane.Jobs, func(a, b *v1.Job) int { return cmp.Compare(a.GetFence(), b.GetFence()) })
		}
	}
}

// mostNext is for how many lanes a list says which job they get next: each costs what a claim costs.
const mostNext = 500

func nextOfLanes(m *fsm.Machine, views []fsm.WorkerView, next map[fsm.LaneRef]*v1.PreviewedJob) {
	left := mostNext
	for _, view := range views {
		for i := range view.Lanes {
			if left--; left < 0 {
				return
			}
			if jobs, _ := m.OrderOfLane(view.Name, uint32(i), 1); len(jobs) > 0 {
				next[fsm.LaneRef{Session: view.Session, Lane: uint32(i)}] = previewedJob(jobs[0])
			}
		}
	}
}

func workerAnswer(view fsm.WorkerView) *v1.Worker {
	out := &v1.Worker{
		Session: uint64(view.Session), Name: view.Name, Draining: view.Draining, User: view.User, Kinds: view.Kinds,
		By: view.By, Queues: view.Queues, Users: view.Users, MemoryBytes: view.MemoryBytes, Prefix: view.Prefix,
		Warm: uint32(view.Warm), Affinities: view.Affinities, Resumable: view.Resumable,
	}
	for _, r := range view.Resources {
		out.Resources = append(out.Resources, &v1.WorkerResource{Name: r.Name, Total: uint32(r.Total), Used: uint32(r.Used)})
	}
	for _, b := range view.Backoffs {
		out.Backoffs = append(out.Backoffs, &v1.WorkerBackoff{
			Queue: b.Queue, Kind: b.Kind, AllUsers: b.AllUsers, User: b.User, Failures: b.Failures, ProbeMs: b.ProbeMs,
		})
	}
	for _, lane := range view.Lanes {
		out.Lanes = append(out.Lanes, &v1.LaneStatus{
			Lane: convert.LaneAnswer(lane.Lane), Running: lane.Running, ReservedBytes: lane.UsedMemory, HeldJob: uint64(lane.HeldJob),
		})
	}
	return out
}
