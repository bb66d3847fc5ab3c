package rpc

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func checkQueue[R interface{ GetName() string }](r R) error {
	var f fields
	f.requiredQueue("name", r.GetName())
	return f.result()
}

func aboutQueue[R interface{ GetName() string }](r R) []string { return []string{"queue", r.GetName()} }

func checkListQueues(r *v1.ListQueuesRequest) error {
	var f fields
	f.queue("after_name", r.GetAfterName())
	f.prefix("prefix", r.GetPrefix())
	f.text("search", r.GetSearch(), fsm.MaxTextBytes)
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "queues (0 means as many as fit)")
	f.check(!r.GetByWait() || r.GetAfterName() == "", "after_name", "set together with by_wait", "omit it: that sort order returns a single page")
	return f.result()
}

func (s *server) listQueues(ctx context.Context, r *v1.ListQueuesRequest) (*v1.ListQueuesResponse, error) {
	prefix, err := selectedPrefix(ctx, r.GetPrefix())
	if err != nil {
		return nil, err
	}
	out := &v1.ListQueuesResponse{}
	var found []fsm.QueueStatus
	matches, now := nameSearch(r.GetSearch()), s.node.Now()
	s.node.View(func(m *fsm.Machine) {
		loads := slices.DeleteFunc(m.QueueLoads(), func(q fsm.QueueLoad) bool { return !strings.HasPrefix(q.Name, prefix) || !matches(q.Name) })
		out.Total, out.Counts, out.Index = uint64(len(loads)), sumOfLoads(loads), m.AppliedIndex()
		if r.GetByWait() {
			slices.SortFunc(loads, longestWaitFirst)
		}
		for _, load := range slices.DeleteFunc(loads, func(q fsm.QueueLoad) bool { return q.Name <= r.GetAfterName() }) {
			if limit := int(r.GetLimit()); limit > 0 && len(out.Queues) > limit {
				break // one more than asked for tells that there are more
			}
			status, _ := queueStatusAt(m, load.Name, now)
			found, out.Queues = append(found, status), append(out.Queues, convert.QueueStatusAnswer(status))
			out.Queues[len(out.Queues)-1].Own = ownCounts(ctx, m, status.Queue.GetName())
		}
	})
	s.countKinds(ctx, out.Queues...)
	s.addScaling(out.Queues...)
	if r.GetReasons() {
		s.giveReasons(ctx, out.Queues, found)
	}
	n := fitting(out.Queues, func(q *v1.Queue) int { return proto.Size(q) }) // as many as can be: programs of former versions ask once
	if limit := int(r.GetLimit()); limit > 0 {
		n = min(n, limit)
	}
	if n < len(out.Queues) {
		if out.Queues = out.Queues[:n]; !r.GetByWait() {
			out.NextAfterName = out.Queues[n-1].GetName()
		}
	}
	return out, nil
}

// mostReasons are given in one list of queues.
const mostReasons = 200

// giveReasons says why the oldest job of each queue waits, if the caller sees that job. found are the queues in the same order.
func (s *server) giveReasons(ctx context.Context, queues []*v1.Queue, found []fsm.QueueStatus) {
	reasons, given := s.node.Insight().Reasons(), 0
	for i, queue := range queues {
		if job := found[i].Oldest; job != nil && given < mostReasons && ownJob(ctx, job) {
			why := reasons.Of(fsm.JobID(job.GetId()))
			queue.WaitReason, queue.Stuck = explain.Brief(why)
			if queue.GetStuck() && queue.GetWithinColdStart() { // a worker needs no intervention
				queue.Stuck = explain.IsPaused(why)
			}
			given++
		}
	}
}

func (s *server) getQueue(ctx context.Context, r *v1.GetQueueRequest) (*v1.GetQueueResponse, error) {
	if err := withinPrefix(ctx, "queue", r.GetName()); err != nil {
		return nil, err
	}
	out, now := &v1.GetQueueResponse{}, s.node.Now()
	s.node.View(func(m *fsm.Machine) {
		if status, known := queueStatusAt(m, r.GetName(), now); known {
			out.Queue = convert.QueueStatusAnswer(status)
			out.Queue.Own = ownCounts(ctx, m, r.GetName())
		}
		out.Index = m.AppliedIndex()
	})
	if out.Queue == nil {
		return nil, rpcerr.New(rpcerr.UnknownQueue, "queue", r.GetName())
	}
	s.countKinds(ctx, out.Queue)
	s.addScaling(out.Queue)
	return out, nil
}

func checkSetQueue(r *v1.SetQueueRequest) error {
	var f fields
	f.requiredQueue("name", r.GetName())
	f.supported("settings", r.GetSettings())
	f.ownOptions("settings", options.Queue, r.GetSettings())
	f.nestedOptions("settings", options.Queue, r.GetSettings())
	f.unset(r)
	f.repeat("repeat", r.GetRepeat())
	return f.result()
}

func setQueueCommand(r *v1.SetQueueRequest) *logv1.Command {
	set := &logv1.SetQueue{Name: r.GetName(), Settings: convert.QueueSettingsFrom(r.GetSettings()), Unset: unsetFields(r)}
	return &logv1.Command{Repeat: convert.RepeatFrom(r.GetRepeat()), Op: &logv1.Command_SetQueue{SetQueue: set}}
}

func setQueueResponse(_ *v1.SetQueueRequest, result *logv1.Result) (*v1.SetQueueResponse, error) {
	return &v1.SetQueueResponse{Queue: convert.QueueAnswer(result.GetQueue().GetQueue()), Position: convert.PositionOf(result)}, nil
}

// pauses reports whether a path is one of the two that a key with allow_pause can call besides
// those of its roles. The state machine decides for which queues.
func pauses(path string) bool {
	return path == fairlanev1connect.QueueServicePauseQueueProcedure || path == fairlanev1connect.QueueServiceResumeQueueProcedure
}

func pauseCommand(name string, paused bool) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: name, Paused: &paused}}}
}

func pauseQueueCommand(r *v1.PauseQueueRequest) *logv1.Command {
	return pauseCommand(r.GetName(), true)
}

func pauseQueueResponse(_ *v1.PauseQueueRequest, result *logv1.Result) (*v1.PauseQueueResponse, error) {
	return &v1.PauseQueueResponse{Position: convert.PositionOf(result)}, nil
}

func resumeQueueCommand(r *v1.ResumeQueueRequest) *logv1.Command {
	return pauseCommand(r.GetName(), false)
}

func resumeQueueResponse(_ *v1.ResumeQueueRequest, result *logv1.Result) (*v1.ResumeQueueResponse, error) {
	return &v1.ResumeQueueResponse{Position: convert.PositionOf(result)}, nil
}

func deleteQueueCommand(r *v1.DeleteQueueRequest) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_DeleteQueue{DeleteQueue: &logv1.DeleteQueue{Name: r.GetName()}}}
}

func deleteQueueResponse(_ *v1.DeleteQueueRequest, result *logv1.Result) (*v1.DeleteQueueResponse, error) {
	return &v1.DeleteQueueResponse{Position: convert.PositionOf(result)}, nil
}

func checkListQueueUsers(r *v1.ListQueueUsersRequest) error {
	var f fields
	f.requiredQueue("name", r.GetName())
	f.text("after_user", r.GetAfterUser(), fsm.MaxTextBytes)
	f.page(r.GetLimit(), "users")
	f.check(!r.GetByTurn() || r.GetAfterUser() == "", "after_user", "set together with by_turn", "omit it: that sort order returns a single page")
	return f.result()
}

func (s *server) listQueueUsers(ctx context.Context, r *v1.ListQueueUsersRequest) (*v1.ListQueueUsersResponse, error) {
	if err := withinPrefix(ctx, "queue", r.GetName()); err != nil {
		return nil, err
	}
	c := access.From(ctx)
	named := func(user string) bool { return c.NamesUser(r.GetName(), user) }
	if r.GetByTurn() {
		return s.queueTurns(r, named)
	}
	insight := s.node.Insight()
	// A key for every user and kind of this queue pages through its users as an operator does.
	if !c.SeesAll() && (!c.Key.GetAllUsers() || !named("")) {
		return queueUsersBeside(insight, r, named, c.Key.GetAllUsers() && named(c.Prefix()))
	}
	users, next, known := insight.QueueUsers(r.GetName(), r.GetAfterUser(), cmp.Or(int(r.GetLimit()), usualPage))
	if !known {
		return nil, rpcerr.New(rpcerr.UnknownQueue, "queue", r.GetName())
	}
	out := &v1.ListQueueUsersResponse{NextAfterUser: next, Index: insight.Index()}
	for _, user := range users {
		out.Users = append(out.Users, queueUserAnswer(user, named))
	}
	if n := fitting(out.Users, sizeInJSON); n < len(out.Users) {
		out.Users, out.NextAfterUser = out.Users[:n], out.Users[n-1].GetUser()
	}
	return out, nil
}

// queueTurns lists users in the order of their turns, which tells no names.
func (s *server) queueTurns(r *v1.ListQueueUsersRequest, named func(user string) bool) (*v1.ListQueueUsersResponse, error) {
	var turns func() []fsm.QueueUser
	var known bool
	var insight *fsm.Insight
	s.node.Alone(func(m *fsm.Machine) {
		turns, known = m.QueueTurnsLater(r.GetName(), cmp.Or(int(r.GetLimit()), usualPage))
		insight = m.Insight()
	})
	if !known {
		return nil, rpcerr.New(rpcerr.UnknownQueue, "queue", r.GetName())
	}
	users := turns()
	insight.OldestOf(r.GetName(), users)
	out := &v1.ListQueueUsersResponse{Index: insight.Index()}
	for _, user := range users {
		out.Users = append(out.Users, queueUserAnswer(user, named))
	}
	out.Users = out.Users[:fitting(out.Users, sizeInJSON)]
	return out, nil
}

// queueUserAnswer marks a user who is not named, and package access then removes the rest.
func queueUserAnswer(user fsm.QueueUser, named func(user string) bool) *v1.QueueUser {
	return &v1.QueueUser{
		User: user.User, Pending: user.Pending, Running: user.Running, OldestWaitMs: user.OldestWaitMs, AtLimit: user.AtLimit,
		LastTurn: uint64(user.LastTurn), Redacted: !named(user.User),
	}
}

// queueUsersBeside the caller's own, which come first, have no names. So they come in the order of their jobs, and in one page: an order by names, and a
// page that begins after one, would tell them. With pages, for a key that may have many users, its own users are paged
// by name, and the others follow on the last page.
func queueUsersBeside(insight *fsm.Insight, r *v1.ListQueueUsersRequest, owned func(string) bool, pages bool) (*v1.ListQueueUsersResponse, error) {
	users, _, known := insight.QueueUsers(r.GetName(), "", math.MaxInt32)
	if !known {
		return nil, rpcerr.New(rpcerr.UnknownQueue, "queue", r.GetName())
	}
	if pages {
		users = slices.DeleteFunc(users, func(u fsm.QueueUser) bool { return owned(u.User) && u.User <= r.GetAfterUser() })
	}
	slices.SortFunc(users, func(a, b fsm.QueueUser) int {
		own, other := owned(a.User), owned(b.User)
		switch {
		case own && other:
			return cmp.Compare(a.User, b.User)
		case own != other && own:
			return -1
		case own != other:
			return 1
		}
		return cmp.Or(cmp.Compare(b.Pending+b.Running, a.Pending+a.Running), cmp.Compare(b.OldestWaitMs, a.OldestWaitMs), cmp.Compare(b.Running, a.Running))
	})
	out := &v1.ListQueueUsersResponse{Index: insight.Index()}
	for _, user := range users[:min(len(users), cmp.Or(int(r.GetLimit()), usualPage))] {
		out.Users = append(out.Users, queueUserAnswer(user, owned))
	}
	out.Users = out.Users[:fitting(out.Users, sizeInJSON)]
	if n := len(out.Users); pages && n < len(users) && owned(users[n-1].User) {
		out.NextAfterUser = users[n-1].User
	}
	return out, nil
}

func checkPreviewOrder(r *v1.PreviewOrderRequest) error {
	var f fields
	f.queue("queue", r.GetQueue())
	f.text("worker", r.GetWorker(), fsm.MaxTextBytes)
	f.check(r.GetQueue() != "" || r.GetWorker() != "", "queue", "missing, and so is worker", "specify the name of a queue, or a worker and one of its lanes")
	f.check(r.GetQueue() == "" || r.GetWorker() == "", "queue", "set together with worker", "specify only one of them")
	f.check(r.GetQueue() == "" || r.GetLane() == 0, "lane", "set together with queue", "specify the lane's worker instead of a queue")
	f.between("limit", int64(r.GetLimit()), 0, maxPage, "jobs (0 means 20)")
	f.between("past", int64(r.GetPast()), 0, maxPast, "claims")
	f.check(r.GetPast() == 0 || r.GetQueue() != "", "past", "set for a lane", "specify a queue instead")
	return f.result()
}

// maxPast is how many past claims a preview shows.
const maxPast = 100

// previewOrder borrows the machine's board to look ahead, so nothing else looks at the state meanwhile; the limit keeps that short.
func (s *server) previewOrder(ctx context.Context, r *v1.PreviewOrderRequest) (*v1.PreviewOrderResponse, error) {
	if err := withinPrefix(ctx, "queue", r.GetQueue()); err != nil {
		return nil, err
	}
	limit := cmp.Or(int(r.GetLimit()), 20)
	var jobs []fsm.OrderedJob
	var past []*logv1.DecisionRecord
	var unknown error
	out := &v1.PreviewOrderResponse{}
	s.node.Alone(func(m *fsm.Machine) {
		out.Index = m.AppliedIndex()
		known := false
		if r.GetWorker() != "" && !ownWorker(ctx, m, r.GetWorker()) {
			unknown = rpcerr.New(rpcerr.UnknownWorker, "name", strconv.Quote(r.GetWorker()))
			return
		}
		if r.GetQueue() != "" {
			if jobs, known = m.OrderOfQueue(r.GetQueue(), limit); !known {
				unknown = rpcerr.New(rpcerr.UnknownQueue, "queue", r.GetQueue())
			}
			past = m.PastTurns(r.GetQueue(), int(r.GetPast()))
			return
		}
		if jobs, known = m.OrderOfLane(r.GetWorker(), r.GetLane(), limit); !known {
			unknown = noSuchLane(m, r.GetWorker(), r.GetLane())
		}
	})
	if unknown != nil {
		return nil, unknown
	}
	for _, job := range jobs {
		out.Jobs = append(out.Jobs, previewedJob(job))
	}
	for _, turn := range past {
		out.Past = append(out.Past, &v1.PastTurn{Job: turn.GetJob(), User: turn.GetUser(), Worker: turn.GetWorker(), Fence: turn.GetFence(), AtMs: turn.GetAtMs()})
	}
	return out, nil
}

func previewedJob(job fsm.OrderedJob) *v1.PreviewedJob {
	return &v1.PreviewedJob{
		Id: job.Job.GetId(), Queue: job.Job.GetQueue(), User: job.Job.GetUser(), Priority: job.Job.GetPriority(), Kind: job.Job.GetKind(),
		Line: job.Line, Position: uint32(job.Position), WaitMs: job.WaitMs, Passed: job.Passed, Held: job.Held, Estimated: job.Estimated,
	}
}

// ownWorker tells whether a live worker is shown to the caller by its name.
func ownWorker(ctx context.Context, m *fsm.Machine, name string) bool {
	c := access.From(ctx)
	return c.SeesAll() || slices.ContainsFunc(m.Workers(0, math.MaxInt), func(w fsm.WorkerView) bool { return w.Name == name && c.SeesWorker(w.By, w.Prefix) })
}

// noSuchLane says what is not there: the worker, or this lane of it.
func noSuchLane(m *fsm.Machine, name string, lane uint32) error {
	for _, worker := range m.Workers(0, math.MaxInt) {
		if worker.Name != name {
			continue
		}
		lanes := make([]string, len(worker.Lanes))
		for i, view := range worker.Lanes {
			lanes[i] = explain.Lane(view.Lane)
		}
		return rpcerr.New(rpcerr.UnknownLane, "session", number(uint64(worker.Session)), "lane", strconv.FormatUint(uint64(lane), 10), "lanes", strings.Join(lanes, " "))
	}
	return rpcerr.New(rpcerr.UnknownWorker, "name", strconv.Quote(name))
}
