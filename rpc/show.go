package rpc

import (
	"context"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// What a caller sees of the jobs of others is decided in two places. Package access cuts what is hidden out of each response and each message of a stream:
// call.runHere, call.lookHere, shownStream and sse see to that, so no handler can forget it. What cannot be cut out afterwards, such as which jobs match a filter, a
// handler decides with the functions below.

// show gives what the caller sees of a message that this node made.
func show[M any](ctx context.Context, s *server, message *M) *M {
	if c := access.From(ctx); message != nil && !c.Unlimited() {
		return access.Show(c, s, message).(*M)
	}
	return message
}

// Held lists the jobs that workers of a caller run now.
func (s *server) Held(by string) (jobs []uint64) {
	s.node.View(func(m *fsm.Machine) {
		for _, id := range m.HeldBy(by) {
			jobs = append(jobs, uint64(id))
		}
	})
	return jobs
}

// shownStream shows a limited caller his part of each message of a stream.
type shownStream struct {
	connect.StreamingHandlerConn
	server *server
	caller *access.Caller
}

func (c *shownStream) Send(message any) error {
	if message != nil { // nil sends only the response headers
		message = access.Show(c.caller, c.server, message)
	}
	return c.StreamingHandlerConn.Send(message)
}

// shows is the interceptor that puts a shownStream around each stream.
type shows struct{ server *server }

func (shows) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc { return next } // see call.runHere

func (shows) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (i shows) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if c := access.From(ctx); !c.Unlimited() {
			conn = &shownStream{conn, i.server, c}
		}
		return next(ctx, conn)
	}
}

// FindJob returns a job of this node's own state, or nil. It may lack its payload and result.
func (s *server) FindJob(id uint64) (job *logv1.Job) {
	s.node.View(func(m *fsm.Machine) { job = m.JobWithoutPayload(fsm.JobID(id)) })
	return job
}

// FindSchedule returns a schedule of this node's own state, or nil.
func (s *server) FindSchedule(name string) *logv1.Schedule {
	view, _ := s.look(name)
	return view.Record.GetSchedule()
}

// visibleTo returns the filter for the caller's jobs, or nil if all jobs are the caller's, and where
// those jobs are.
func visibleTo(ctx context.Context) (visible func(queue, user, kind string) bool, within fsm.Within) {
	c := access.From(ctx)
	if c.SeesAll() {
		return nil, within
	}
	within.QueuePrefix, within.Queues = c.Prefix(), c.Key.GetQueues()
	if !c.Key.GetAllUsers() {
		within.Users = c.Key.GetUsers()
	}
	return c.Covers, within
}

// ownJob reports whether a job is the caller's.
func ownJob(ctx context.Context, job *logv1.Job) bool {
	return access.From(ctx).Covers(job.GetQueue(), job.GetUser(), job.GetKind())
}

// ownSchedule tells whether a schedule is shown to the caller. To others it does not exist.
func ownSchedule(ctx context.Context, schedule *logv1.Schedule) bool {
	return access.From(ctx).CoversSchedule(schedule)
}

// withinPrefix refuses a name without the caller's prefix. It looks at no state, so the error does
// not tell whether the name is in use.
func withinPrefix(ctx context.Context, field, name string) error {
	c := access.From(ctx)
	if name == "" || c.SeesName(name) {
		return nil
	}
	return rpcerr.New(rpcerr.OutsideKey, "key", c.Name, "field", field, "value", name, "want", "names that start with "+c.Prefix(), "prefix", c.Prefix())
}

// mayChange refuses a change of somebody else's schedule before anything is computed of it. The
// machine judges the command again. schedule is nil if there is none of that name.
func mayChange(ctx context.Context, name string, schedule *logv1.Schedule) error {
	if err := withinPrefix(ctx, "schedule", name); err != nil || schedule == nil || ownSchedule(ctx, schedule) {
		return err
	}
	return notYours(ctx, "schedule")
}

// confine refuses a command about a job or schedule that the caller's key does not cover. Before
// format version 8 the machine looks only at the user of a job or schedule.
func (s *server) confine(ctx context.Context, command *logv1.Command) error {
	if access.From(ctx).SeesAll() {
		return nil
	}
	var job uint64
	var schedule string
	switch op := command.GetOp().(type) {
	case *logv1.Command_Cancel:
		job = op.Cancel.GetJob()
	case *logv1.Command_Retry:
		job = op.Retry.GetJob()
	case *logv1.Command_DeleteSchedule:
		schedule = op.DeleteSchedule.GetName()
	case *logv1.Command_PauseSchedule:
		schedule = op.PauseSchedule.GetName()
	case *logv1.Command_TriggerSchedule:
		schedule = op.TriggerSchedule.GetName()
	default:
		return nil
	}
	if schedule != "" {
		return mayChange(ctx, schedule, s.FindSchedule(schedule))
	}
	if found := s.FindJob(job); found != nil && !ownJob(ctx, found) {
		return notYours(ctx, "job")
	}
	return nil
}

// hideQueues removes the queues without the caller's prefix from the lanes that an explanation
// names, before it is put into words. A worker without a prefix can serve several teams.
func hideQueues(ctx context.Context, why *fsm.WhyAnswer) *fsm.WhyAnswer {
	c := access.From(ctx)
	if c.Prefix() == "" || why == nil {
		return why
	}
	hide := func(lane *fsm.LaneName) {
		if lane != nil && lane.Spec != nil {
			lane.Spec = proto.CloneOf(lane.Spec) // the state shares it
			lane.Spec.Chain = c.SeenQueues(lane.Spec.GetChain())
		}
	}
	hide(why.Lane)
	for _, constraint := range why.Constraints {
		hide(constraint.Lane)
	}
	return why
}

// hideBypassed removes another user's bypassed job from a decision before it is formatted.
func (s *server) hideBypassed(ctx context.Context, d *logv1.DecisionRecord) *logv1.DecisionRecord {
	if d.GetBypassedJob() == 0 || access.From(ctx).SeesAll() {
		return d
	}
	if job := s.FindJob(d.GetBypassedJob()); job == nil || !ownJob(ctx, job) {
		d = proto.CloneOf(d) // the state shares it
		d.BypassedJob = 0
	}
	return d
}

// judge a command that is only tried, as the machine would.
func (s *server) judge(ctx context.Context, command *logv1.Command) (err error) {
	if c := access.From(ctx); !c.Unlimited() {
		s.node.View(func(m *fsm.Machine) {
			if refusal := m.Judge(c.Name, command); refusal != nil {
				err = rpcerr.Refused(refusal)
			}
		})
	}
	return err
}

// impliedUser is the user of the caller's jobs that name none, as the machine decides it.
func impliedUser(ctx context.Context) string {
	switch c := access.From(ctx); {
	case c.Unlimited() || c.Key.GetAllUsers():
		return c.Prefix()
	case len(c.Key.GetUsers()) == 1:
		return c.Key.GetUsers()[0]
	}
	return ""
}

func notYours(ctx context.Context, what string) error {
	return rpcerr.New(rpcerr.NotYours, "key", access.From(ctx).Name, "what", what)
}
