package rpc

import (
	"context"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// What a caller sees of the jobs of others is decided in two places. Package access cuts what is hidden out of each response and each message of a stream:
// call.answer, shownStream and sse see to that, so no handler can forget it. What cannot be cut out afterwards, such as which jobs match a filter, a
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

func (shows) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc { return next } // see call.answer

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

// ownedBy tells whose jobs are the caller's; nil: all are.
func ownedBy(ctx context.Context) func(user string) bool {
	if c := access.From(ctx); !c.SeesAll() {
		return c.Owns
	}
	return nil
}

// ownCounts of the caller's jobs in a queue, or in all (empty); nil for who sees every job whole.
func ownCounts(ctx context.Context, m *fsm.Machine, queue string) *v1.QueueCounts {
	c := access.From(ctx)
	switch {
	case c.SeesAll():
		return nil
	case c.Roles&(access.Client|access.Viewer) == 0:
		return &v1.QueueCounts{}
	}
	return countsAnswer(m.Own(queue, c.Key.GetUsers()))
}

// ownSchedule tells whether a schedule is shown to the caller. To others it does not exist.
func ownSchedule(ctx context.Context, schedule *logv1.Schedule) bool {
	return access.From(ctx).Owns(schedule.GetTemplate().GetUser())
}

// mayChange refuses a change of somebody else's schedule before anything is computed of it. The machine judges the command again.
func mayChange(ctx context.Context, schedule *logv1.Schedule) error {
	if schedule == nil || ownSchedule(ctx, schedule) {
		return nil
	}
	return notYours(ctx, "schedule")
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

// onlyUser as whom the caller's key acts; empty: it has several, or the caller has none.
func onlyUser(ctx context.Context) string {
	c := access.From(ctx)
	if c.Unlimited() || c.Key.GetAllUsers() || len(c.Key.GetUsers()) != 1 {
		return ""
	}
	return c.Key.GetUsers()[0]
}

func notYours(ctx context.Context, what string) error {
	return rpcerr.New(rpcerr.NotYours, "key", access.From(ctx).Name, "what", what)
}
