package rpc

import (
	"bytes"
	"context"
	"slices"
	"strconv"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// pieceBytes of output in one message of a stream.
	pieceBytes = 64 << 10
	// attemptsLooked is how many attempts a reader looks back for one with output.
	attemptsLooked = 64
)

func checkAppendOutput(r *v1.AppendOutputRequest) error {
	var f fields
	f.requiredID("session", r.GetSession())
	f.check(len(r.GetParts()) != 0, "parts", "missing", "specify the output of at least one claim")
	f.atMost("parts", len(r.GetParts()), fsm.MaxAppendParts, "parts", " per request")
	bytes := 0
	for i, part := range r.GetParts() {
		if f.err != nil {
			break
		}
		name := "parts[" + strconv.Itoa(i) + "]."
		f.requiredID(name+"fence", part.GetFence())
		f.progress(name+"progress", part.GetProgress())
		bytes += len(part.GetData())
	}
	f.bytes("parts.data", bytes, fsm.MaxAppendBytes)
	return f.result()
}

// progress; NaN is in no range.
func (f *fields) progress(name string, p *v1.Progress) {
	if p == nil {
		return
	}
	fraction := p.GetFraction()
	f.check(fraction >= 0 && fraction <= 1, name+".fraction", strconv.FormatFloat(fraction, 'g', -1, 64), "specify a value from 0 to 1")
	f.text(name+".message", p.GetMessage(), fsm.MaxProgressBytes)
	f.check(p.GetAtMs() == 0, name+".at_ms", strconv.FormatInt(p.GetAtMs(), 10), "omit it; the cluster sets it")
}

func appendOutputCommand(r *v1.AppendOutputRequest) *logv1.Command {
	out := &logv1.Output{Session: r.GetSession(), Parts: make([]*logv1.OutputPart, len(r.GetParts()))}
	for i, part := range r.GetParts() {
		out.Parts[i] = &logv1.OutputPart{Fence: part.GetFence(), Offset: part.GetOffset(), Data: part.GetData(), Progress: convert.ProgressFrom(part.GetProgress())}
	}
	return &logv1.Command{Op: &logv1.Command_Output{Output: out}}
}

func appendOutputResponse(r *v1.AppendOutputRequest, result *logv1.Result) (*v1.AppendOutputResponse, error) {
	statuses := result.GetOutput().GetStatuses()
	out := &v1.AppendOutputResponse{Statuses: make([]*v1.OutputStatus, len(statuses)), Position: convert.PositionOf(result)}
	for i, status := range statuses {
		part := r.GetParts()[i]
		out.Statuses[i] = &v1.OutputStatus{
			Status: v1.ClaimStatus(status.GetStatus()), End: status.GetEnd(),
			Error: rpcerr.RefusedBody(status.GetRefusal(), "fence", number(part.GetFence()), "offset", number(part.GetOffset()), "end", number(status.GetEnd())),
		}
	}
	return out, nil
}

func checkStreamOutput(r *v1.StreamOutputRequest) error {
	var f fields
	f.requiredID("id", r.GetId())
	f.check(r.GetAttempt() >= 0, "attempt", strconv.Itoa(int(r.GetAttempt())), "specify the attempt from an earlier message, or 0 for the latest")
	f.check(r.GetAttempt() != 0 || r.GetOffset() == 0, "offset", number(r.GetOffset())+" without an attempt", "specify both, as returned in an earlier message")
	return f.result()
}

func (s *server) streamOutput(ctx context.Context, r *v1.StreamOutputRequest, stream *connect.ServerStream[v1.StreamOutputResponse]) error {
	out := keepAlive(s, stream.Send, func(last *v1.StreamOutputResponse) *v1.StreamOutputResponse {
		switch {
		case last == nil:
			return &v1.StreamOutputResponse{Attempt: r.GetAttempt(), Offset: r.GetOffset()}
		case last.GetLast():
			return nil
		}
		return &v1.StreamOutputResponse{Attempt: last.GetAttempt(), Offset: last.GetOffset() + uint64(len(last.GetData()))}
	})
	defer out.stop()
	return s.followOutput(ctx, r, sink[v1.StreamOutputResponse]{send: out.send})
}

// followOutput sends output from this node's own state.
func (s *server) followOutput(ctx context.Context, r *v1.StreamOutputRequest, out sink[v1.StreamOutputResponse]) error {
	watch, err := s.watch(ctx, events.Topic{Job: fsm.JobID(r.GetId())}, events.WatchJobs)
	if err != nil {
		return err
	}
	defer watch.Stop()
	if err := s.awaitJob(ctx, r.GetId()); err != nil {
		return err
	}
	if !access.From(ctx).SeesAll() {
		job := s.FindJob(r.GetId())
		if job != nil && !ownJob(ctx, job) && !slices.Contains(s.Held(access.From(ctx).Name), r.GetId()) {
			return notYours(ctx, "job")
		}
	}
	reader := &outputReader{server: s, job: r.GetId(), follow: r.GetFollow(), attempt: r.GetAttempt(), offset: r.GetOffset(), announced: -1}
	for {
		var message *v1.StreamOutputResponse
		var more bool
		if ended := s.inTurn(ctx, func() { message, more, err = reader.next() }); ended != nil {
			return ended
		}
		if err != nil {
			return err
		}
		if message != nil {
			if err := out.send(message); err != nil || message.GetLast() {
				return err
			}
		}
		if more {
			continue
		}
		if reader.announced < 0 { // the caller waits for the head of the answer
			reader.announced = 0
			if err := out.send(nil); err != nil {
				return err
			}
		}
		if err := out.wait(ctx, s, watch); err != nil {
			return err
		}
	}
}

// awaitJob waits until this node's state is recent enough to read a job. As with other reads, a
// caller that sends indexHeader needs no leader for a job that the node has.
func (s *server) awaitJob(ctx context.Context, id uint64) error {
	least, asked, err := leastIndex(ctx)
	if err != nil {
		return err
	}
	if asked && s.node.CaughtUp() {
		s.awaitIndex(ctx, least)
		if s.FindJob(id) != nil {
			return nil
		}
	}
	return s.known(ctx)
}

// outputReader goes through the output of a job, attempt by attempt.
type outputReader struct {
	*server
	job    uint64
	follow bool
	// attempt and offset to read next; 0: the newest attempt.
	attempt   int32
	offset    uint64
	announced int32 // the last attempt of which something was sent
	progress  *logv1.Progress
	waited    int32 // the last attempt whose suspension was sent
}

// next message, nil when there is nothing to say. more: call again at once, without waiting for a change.
func (o *outputReader) next() (message *v1.StreamOutputResponse, more bool, err error) {
	piece, following, known := o.look()
	if !known {
		return nil, false, jobGone(o.job, nil)
	}
	if piece.End == 0 && isFinal(v1.JobState(piece.State)) {
		if job, _ := o.readJob(o.job); job.GetValuesDropped() {
			return nil, false, jobGone(o.job, job)
		}
	}
	message = &v1.StreamOutputResponse{Attempt: piece.Attempt, Offset: piece.Offset, Skipped: piece.Skipped, Data: bytes.Join(piece.Data, nil),
		Resumable: piece.Resumes}
	ahead := o.attempt > piece.Newest || o.offset > piece.End // received from a node that is further than this one
	if ahead {
		message.Attempt, message.Offset, message.Skipped, message.Data = o.attempt, o.offset, 0, nil
	}
	say := len(message.Data) > 0 || message.Skipped > 0 || message.Attempt != o.announced && message.Attempt != 0 && !ahead
	if message.Attempt == piece.Newest && piece.Progress != nil && !proto.Equal(piece.Progress, o.progress) {
		o.progress = piece.Progress
		message.Progress, say = convert.ProgressAnswer(piece.Progress), true
	}
	if message.Attempt != 0 {
		o.attempt, o.offset = message.Attempt, message.Offset+uint64(len(message.Data))
	}
	if piece.Waiting != nil && o.attempt == piece.Newest && o.offset == piece.End && o.waited != o.attempt {
		o.waited, message.Waiting, say = o.attempt, convert.SuspensionAnswer(piece.Waiting), true
	}
	if say {
		o.announced = message.Attempt
	}
	switch {
	case o.offset < piece.End && o.attempt == piece.Attempt && say: // there is more of this attempt
		more = true
	case following != 0:
		o.attempt, o.offset, more = following, 0, true
	case isFinal(v1.JobState(piece.State)) || !o.follow:
		message.State, message.Last, say = v1.JobState(piece.State), true, true
	}
	if !say {
		message = nil
	}
	return message, more, nil
}

// look at the next piece, and at which attempt follows once it is read; 0: none does.
func (o *outputReader) look() (piece fsm.OutputPiece, following int32, known bool) {
	o.node.View(func(m *fsm.Machine) {
		id := fsm.JobID(o.job)
		if piece, known = m.Output(id, o.attempt, o.offset, pieceBytes); !known || piece.Attempt >= piece.Newest {
			return
		}
		following = piece.Newest
		for attempt := max(piece.Attempt+1, piece.Newest-attemptsLooked); attempt < piece.Newest; attempt++ {
			if other, _ := m.Output(id, attempt, 0, 0); other.End > 0 {
				following = attempt
				return
			}
		}
	})
	return piece, following, known
}
