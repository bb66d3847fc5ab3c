package rpc

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// A worker's stream carries these calls too.
var (
	saveCheckpoints = withChildren(logged(checkSaveCheckpoints, saveCheckpointsCommand, aboutFence, saveCheckpointsResponse, (*peer).SaveCheckpoints, always))
	enqueueChildren = logged(checkEnqueueChildren, enqueueChildrenCommand, aboutFence, enqueueChildrenResponse, (*peer).EnqueueChildren, always)
)

// claimRequest is a request of a live claim.
type claimRequest interface {
	GetSession() uint64
	GetFence() uint64
}

func aboutFence[R claimRequest](r R) []string {
	return []string{"session", number(r.GetSession()), "fence", number(r.GetFence())}
}

func (f *fields) checkpointName(field, name string) {
	f.requiredText(field, name, fsm.MaxCheckpointNameBytes, "the name identifies it in every attempt of the job")
}

func (f *fields) suspend(s *v1.Suspend) {
	f.atMost("suspend.waits", len(s.GetWaits()), fsm.MaxReplayRecords, "waits", "")
	f.skipped("suspend.skipped", s.GetSkipped())
	f.between("suspend.busy_ms", s.GetBusyMs(), 0, fsm.MaxDurationMs, "ms")
	if s.GetSignal() == "" {
		f.check(s.GetTimeoutMs() == 0, "suspend.timeout_ms", "set without a signal", "name the signal, or omit timeout_ms to wait for the job's children")
		return
	}
	f.checkpointName("suspend.signal", s.GetSignal())
	f.between("suspend.timeout_ms", s.GetTimeoutMs(), 1, fsm.MaxSignalTimeoutMs, "ms")
}

func checkSaveCheckpoints(r *v1.SaveCheckpointsRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.requiredID("fence", r.GetFence())
	f.atMost("checkpoints", len(r.GetCheckpoints()), fsm.MaxJobsAtOnce, "checkpoints", " per request")
	total := 0
	for i, c := range r.GetCheckpoints() {
		at := "checkpoints[" + strconv.Itoa(i) + "]"
		switch c.GetType() {
		case v1.CheckpointType_CHECKPOINT_TYPE_STEP, v1.CheckpointType_CHECKPOINT_TYPE_CURSOR:
			f.checkpointName(at+".name", c.GetName())
		case v1.CheckpointType_CHECKPOINT_TYPE_ERROR:
			f.requiredText(at+".name", c.GetName(), fsm.MaxReplayNameBytes, "the name identifies the call that failed")
		default:
			f.wrong(at+".type", c.GetType().String(), "specify CHECKPOINT_TYPE_STEP, CHECKPOINT_TYPE_CURSOR or CHECKPOINT_TYPE_ERROR")
		}
		f.call(at, c.GetParent(), c.GetIdleMs())
		f.bytes(at+".output", len(c.GetOutput()), fsm.MaxCheckpointValueBytes)
		f.bytes(at+".value", len(c.GetValue()), fsm.MaxCheckpointValueBytes)
		f.between(at+".duration_ms", c.GetDurationMs(), 0, fsm.MaxDurationMs, "ms")
		if total += len(c.GetValue()) + len(c.GetOutput()); f.err != nil {
			break
		}
	}
	f.bytes("the total size of the values", total, fsm.MaxPayloadBytes)
	f.optional("cost", r.Cost, fsm.MaxAmount, "cost units")
	f.replay(r)
	return f.result()
}

func saveCheckpointsCommand(r *v1.SaveCheckpointsRequest) *logv1.Command {
	save := &logv1.SaveCheckpoints{Session: r.GetSession(), Fence: r.GetFence(), Sequence: r.GetSequence(), Cost: r.Cost,
		StartsStep: r.GetStartsStep()}
	for _, c := range r.GetCheckpoints() {
		save.Checkpoints = append(save.Checkpoints,
			&logv1.NewCheckpoint{Type: logv1.CheckpointType(c.GetType()), Name: c.GetName(), Value: c.GetValue(), DurationMs: c.GetDurationMs(),
				After: c.GetAfter(), Parent: c.GetParent(), IdleMs: c.GetIdleMs(), Output: c.GetOutput()})
	}
	addReplay(save, r)
	return &logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: save}}
}

func saveCheckpointsResponse(r *v1.SaveCheckpointsRequest, result *logv1.Result) (*v1.SaveCheckpointsResponse, error) {
	s := result.GetSave()
	return &v1.SaveCheckpointsResponse{Cancelled: s.GetCancelled(), Position: convert.PositionOf(result), Replay: s.GetReplay(), Orders: s.GetOrders(),
		Waits: waitStatuses(r, s), Renewed: s.GetRenewed(), Warning: saveWarning(r, s), Release: s.GetUsedUp() != "",
		Grant: recoded[v1.StepGrant](s.GetGrant())}, nil
}

func checkEnqueueChildren(r *v1.EnqueueChildrenRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.requiredID("fence", r.GetFence())
	f.check(len(r.GetChildren()) != 0, "children", "missing", "specify 1 to "+strconv.Itoa(fsm.MaxJobsAtOnce)+" children")
	f.atMost("children", len(r.GetChildren()), fsm.MaxJobsAtOnce, "children", " per request")
	total, named := 0, 0
	for i, child := range r.GetChildren() {
		at, job := fmt.Sprintf("children[%d]", i), child.GetJob()
		f.checkpointName(at+".name", child.GetName())
		f.check(job != nil, at+".job", "missing", `specify the job, at least {"kind":"..."}`)
		if !goodJob(job) {
			f.newJob(at+".job", job)
		}
		f.check(len(job.GetOptions().GetAfterPositions()) == 0, at+".job.options.after_positions", "set", "name siblings by their IDs in after")
		if f.err != nil {
			break
		}
		total, named = total+len(job.GetJson())+len(job.GetData()), named+len(job.GetOptions().GetAfter())
	}
	if named > fsm.MaxAfterAtOnce {
		f.tooLarge(rpcerr.AfterLists, named, fsm.MaxAfterAtOnce)
	}
	f.bytes("the total size of the payloads", total, fsm.MaxPayloadBytes)
	return f.result()
}

func enqueueChildrenCommand(r *v1.EnqueueChildrenRequest) *logv1.Command {
	enqueue := &logv1.EnqueueChildren{Session: r.GetSession(), Fence: r.GetFence()}
	for _, child := range r.GetChildren() {
		enqueue.Children = append(enqueue.Children,
			&logv1.NewChild{Name: child.GetName(), Job: convert.NewJobFrom(child.GetJob()), HasPriority: child.GetHasPriority()})
	}
	return &logv1.Command{Op: &logv1.Command_EnqueueChildren{EnqueueChildren: enqueue}}
}

func enqueueChildrenResponse(r *v1.EnqueueChildrenRequest, result *logv1.Result) (*v1.EnqueueChildrenResponse, error) {
	done := result.GetChildren()
	out := &v1.EnqueueChildrenResponse{Ids: done.GetJobs(), Unfinished: done.GetUnfinished(), Position: convert.PositionOf(result)}
	if done.GetRefusal() != nil {
		out.Error = rpcerr.RefusedBody(done.GetRefusal(), aboutNewJob(r.GetChildren()[len(out.Ids)].GetJob())...)
	}
	return out, nil
}

func checkSignalJob(r *v1.SignalJobRequest) error {
	if err := checkJobChange(r); err != nil {
		return err
	}
	var f fields
	f.checkpointName("name", r.GetName())
	f.bytes("json", len(r.GetJson()), fsm.MaxCheckpointValueBytes)
	f.bytes("data", len(r.GetData()), fsm.MaxCheckpointValueBytes)
	if text, isJSON := r.GetValue().(*v1.SignalJobRequest_Json); isJSON {
		f.jsonPayload("json", text.Json)
	}
	return f.result()
}

func signalJobCommand(r *v1.SignalJobRequest) *logv1.Command {
	signal := &logv1.SignalJob{Job: r.GetId(), Name: r.GetName(), Value: append([]byte(r.GetJson()), r.GetData()...)}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_SignalJob{SignalJob: signal}}
}

func aboutSignal(r *v1.SignalJobRequest) []string { return []string{"job", number(r.GetId())} }

func signalJobResponse(r *v1.SignalJobRequest, result *logv1.Result) (*v1.SignalJobResponse, error) {
	done := result.GetSignal()
	out := &v1.SignalJobResponse{Stored: done.GetStored(), Id: done.GetJob(), State: v1.JobState(done.GetState()), Position: convert.PositionOf(result),
		Early: done.GetEarly()}
	if done.GetAwaited() != "" {
		out.Warning = fmt.Sprintf("Job %d waits for the signal %q, not for %q. It keeps that signal for a later wait, and stays suspended.",
			done.GetJob(), done.GetAwaited(), r.GetName())
	}
	return out, nil
}

func checkListCheckpoints(r *v1.ListCheckpointsRequest) error {
	var f fields
	f.requiredID("id", r.GetId())
	f.enum("type", int32(r.GetType()), v1.CheckpointType_name)
	f.text("name", r.GetName(), fsm.MaxReplayNameBytes)
	f.check(r.GetName() == "" || r.GetType() != 0, "name", "set without type", "set type too, because each type has its own names")
	f.text("after", r.GetAfter(), len("1:")+fsm.MaxReplayNameBytes)
	_, readable := checkpointAfter(r.GetAfter())
	f.check(readable, "after", strconv.Quote(rpcerr.Shorten(r.GetAfter())), "specify next_after of the previous page, or omit it")
	f.page(r.GetLimit(), "checkpoints")
	return f.result()
}

// checkpointAfter returns the first key after a page that ended at TYPE:NAME. Names have no NUL.
func checkpointAfter(after string) (from fsm.CheckpointKey, readable bool) {
	digits, name, found := strings.Cut(after, ":")
	of, err := strconv.ParseUint(digits, 10, 8)
	return fsm.CheckpointKey{Type: logv1.CheckpointType(of), Name: name + "\x00"}, after == "" || found && err == nil
}

// checkpointPage collects the checkpoints that a request selects.
type checkpointPage struct {
	request *v1.ListCheckpointsRequest
	out     *v1.ListCheckpointsResponse
	bytes   int
	dropped bool // the job has no values
}

func (p *checkpointPage) start() fsm.CheckpointKey {
	from, _ := checkpointAfter(p.request.GetAfter())
	if of, name := logv1.CheckpointType(p.request.GetType()), p.request.GetName(); of > from.Type || of == from.Type && name > from.Name {
		return fsm.CheckpointKey{Type: of, Name: name}
	}
	return from
}

func (p *checkpointPage) add(c fsm.ListedCheckpoint) (more bool) {
	r, list := p.request, p.out.Checkpoints
	listed := convert.CheckpointAnswer(c)
	if r.GetType() != 0 && r.GetType() != listed.Type || r.GetName() != "" && r.GetName() != listed.Name || fsm.IsReplayRecord(c.Record) && !r.GetReplay() {
		return false
	}
	if r.GetValues() && listed.Child == 0 {
		whole := c.Whole()
		listed.Value, listed.Output = whole.GetValue(), whole.GetOutput()
	}
	if p.bytes += sizeInJSON(listed); len(list) == cmp.Or(int(r.GetLimit()), usualPage) || len(list) > 0 && p.bytes > maxPageBytes {
		last := list[len(list)-1]
		p.out.NextAfter = strconv.Itoa(int(last.Type)) + ":" + last.Name
		return false
	}
	listed.NeedsRetry, listed.ValueDropped = c.NeedsRetry, p.dropped && listed.Child == 0
	p.out.Checkpoints = append(p.out.Checkpoints, listed)
	return true
}

// listCheckpoints checks the fence and reads the page in one state.
func (s *server) listCheckpoints(ctx context.Context, r *v1.ListCheckpointsRequest) (out *v1.ListCheckpointsResponse, err error) {
	if err := s.node.AwaitRules(ctx, fsm.ResumeRules); err != nil && s.lead.IsLeader() {
		return nil, err
	}
	id, caller := fsm.JobID(r.GetId()), access.From(ctx)
	page := checkpointPage{request: r, out: &v1.ListCheckpointsResponse{}}
	s.node.View(func(m *fsm.Machine) {
		job, stored := m.Current(id)
		fence, holder := m.LiveClaim(id)
		switch {
		case r.GetFence() != 0 && r.GetFence() != uint64(fence):
			err = rpcerr.New(rpcerr.LostClaim, "fence", number(r.GetFence()))
		case !stored:
			err = rpcerr.New(rpcerr.UnknownJob, "job", number(r.GetId()))
		case !ownJob(ctx, job) && (holder == "" || holder != caller.Name):
			err = notYours(ctx, "job")
		default:
			if page.dropped = job.GetResume().GetPacked() > 0; r.GetKept() || job.GetState() != logv1.State_STATE_SUCCEEDED {
				m.ListCheckpoints(id, page.start(), page.add)
			}
			out, page.out.Index = page.out, m.AppliedIndex()
		}
	})
	return out, err
}
