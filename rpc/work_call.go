package rpc

import (
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// workCall is one call of a worker's stream.
type workCall struct {
	cluster.Ticket
	request *v1.WorkCall
}

// prepare the command of a call, after the checks that the call alone would meet.
func (c *workCall) prepare(r *v1.WorkCall, session, lowest uint64) error {
	c.request, c.Owner = r, c
	switch call := r.GetCall().(type) {
	case *v1.WorkCall_Claim:
		c.Waits = call.Claim.GetWaitMs() > 0
		ofNumber(&call.Claim.Lowest, call.Claim.GetNumber(), lowest)
		return prepare(c, claim, call.Claim, &call.Claim.Session, session)
	case *v1.WorkCall_Finish:
		ofNumber(&call.Finish.Lowest, call.Finish.GetNumber(), lowest)
		return prepare(c, finish, call.Finish, &call.Finish.Session, session)
	case *v1.WorkCall_Release:
		ofNumber(&call.Release.Lowest, call.Release.GetNumber(), lowest)
		return prepare(c, release, call.Release, &call.Release.Session, session)
	case *v1.WorkCall_Heartbeat:
		return prepare(c, heartbeat, call.Heartbeat, &call.Heartbeat.Session, session)
	case *v1.WorkCall_Output:
		return prepare(c, appendOutput, call.Output, &call.Output.Session, session)
	case *v1.WorkCall_Save:
		return prepare(c, saveCheckpoints, call.Save, &call.Save.Session, session)
	case *v1.WorkCall_Children:
		return prepare(c, enqueueChildren, call.Children, &call.Children.Session, session)
	}
	return rpcerr.New(rpcerr.InvalidArgument, "field", "call", "value", "missing", "want", "specify one of claim, finish, release, heartbeat, output, save or children")
}

// ofNumber gives a numbered call the lowest number of its message.
func ofNumber(field *uint64, numbered, lowest uint64) {
	if numbered != 0 && *field == 0 {
		*field = lowest
	}
}

// prepare r like the call alone. field is that of its session, which is the stream's.
func prepare[Req, Resp any](c *workCall, alone *call[Req, Resp], r *Req, field *uint64, session uint64) error {
	if *field != 0 && *field != session {
		return rpcerr.New(rpcerr.InvalidArgument, "field", "session", "value", number(*field), "want", "omit it; the stream's session is "+number(session))
	}
	*field = session
	if err := alone.check(r); err != nil {
		return err
	}
	c.Command = alone.command(r)
	if c.Command.GetClaim() != nil || c.Command.GetFinish() != nil && c.Command.GetFinish().GetRest() == nil {
		return nil // the limits of their fields keep these far below maxCommandBytes
	}
	return checkSize(c.Command)
}

// answer of the call, as it is alone; what would be its error there is one here.
func (c *workCall) answer(s *server) *v1.WorkAnswer {
	out := &v1.WorkAnswer{Id: c.request.GetId()}
	if err := c.fill(out); err != nil {
		out.Answer = &v1.WorkAnswer_Error{Error: rpcerr.Body(s.failure(err))}
	}
	s.refusals.CountBody(out.GetError())
	s.refusals.CountBody(out.GetFinish().GetError())
	return out
}

func (c *workCall) fill(out *v1.WorkAnswer) error {
	if c.Err != nil {
		return c.Err
	}
	switch call := c.request.GetCall().(type) {
	case *v1.WorkCall_Claim:
		response, err := claim.respond(call.Claim, c.Command, c.Result, c.Parked)
		out.Answer = &v1.WorkAnswer_Claim{Claim: response}
		return err
	case *v1.WorkCall_Finish:
		response, err := finish.respond(call.Finish, c.Command, c.Result, 0)
		out.Answer = &v1.WorkAnswer_Finish{Finish: response}
		return err
	case *v1.WorkCall_Release:
		response, err := release.respond(call.Release, c.Command, c.Result, 0)
		out.Answer = &v1.WorkAnswer_Release{Release: response}
		return err
	case *v1.WorkCall_Heartbeat:
		response, err := heartbeat.respond(call.Heartbeat, c.Command, c.Result, 0)
		out.Answer = &v1.WorkAnswer_Heartbeat{Heartbeat: response}
		return err
	case *v1.WorkCall_Output:
		response, err := appendOutput.respond(call.Output, c.Command, c.Result, 0)
		out.Answer = &v1.WorkAnswer_Output{Output: response}
		return err
	case *v1.WorkCall_Save:
		response, err := saveCheckpoints.respond(call.Save, c.Command, c.Result, 0)
		out.Answer = &v1.WorkAnswer_Save{Save: response}
		return err
	case *v1.WorkCall_Children:
		response, err := enqueueChildren.respond(call.Children, c.Command, c.Result, 0)
		out.Answer = &v1.WorkAnswer_Children{Children: response}
		return err
	}
	return nil
}

// answerSize is about how many bytes an answer has: what is large in one is the job.
func answerSize(a *v1.WorkAnswer) int {
	if a.GetSave() != nil || a.GetChildren() != nil {
		return proto.Size(a)
	}
	claim := a.GetClaim().GetClaim()
	if claim == nil {
		claim = a.GetFinish().GetNext().GetClaim()
	}
	const rest = 256
	job := claim.GetJob()
	return rest + len(job.GetData()) + len(job.GetJson()) + len(job.GetError())
}
