package rpc

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/events"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// eventsAtOnce in one message.
	eventsAtOnce = 256
	// usualIdleTick is how often a watch that has nothing to send says how far it is.
	usualIdleTick = 5 * time.Second
	// fromOldest as the id to go on after: everything that this node keeps.
	fromOldest = "0"
	// maxEventIDBytes and maxLeastMs bound what a caller asks for.
	maxEventIDBytes = 64
	maxLeastMs      = 3_600_000
)

// eventID of an earlier message; empty is allowed.
func (f *fields) eventID(field, value string) {
	if value == "" {
		return
	}
	f.text(field, value, maxEventIDBytes)
	if _, err := events.ParsePosition(value); err != nil {
		f.wrong(field, strconv.Quote(value), "specify an event ID exactly as you received it, for example 7.500.3")
	}
}

func checkWatchEvents(r *v1.WatchEventsRequest) error {
	var f fields
	if r.GetAfter() != fromOldest {
		f.eventID("after", r.GetAfter())
	}
	f.queue("queue", r.GetQueue())
	f.text("user", r.GetUser(), fsm.MaxTextBytes)
	f.longName("schedule", r.GetSchedule())
	f.check(len(r.GetStates()) <= len(v1.JobState_name), "states", strconv.Itoa(len(r.GetStates()))+" states", "list each state only once")
	for _, state := range r.GetStates() {
		f.check(state != 0, "states", "JOB_STATE_UNSPECIFIED", "specify one of "+enumNames(v1.JobState_name))
		f.enum("states", int32(state), v1.JobState_name)
	}
	return f.result()
}

func (s *server) watchEvents(ctx context.Context, r *v1.WatchEventsRequest, stream *connect.ServerStream[v1.WatchEventsResponse]) error {
	out := keepAlive(s, stream.Send, func(last *v1.WatchEventsResponse) *v1.WatchEventsResponse {
		return &v1.WatchEventsResponse{EventId: last.GetEventId()}
	})
	defer out.stop()
	return s.followEvents(ctx, r, eventSink{send: out.send, idle: func(id string, moved bool) error {
		if !moved {
			return nil
		}
		return out.send(&v1.WatchEventsResponse{EventId: id})
	}})
}

// eventSink takes what a watch of events finds. Its functions are called by one goroutine.
type eventSink struct {
	send func(*v1.WatchEventsResponse) error
	// idle is called every idle tick while there is nothing to send. moved: id is another one than before.
	idle func(id string, moved bool) error
	// keep returns those of the matching events that are sent; nil: all are.
	keep func([]*v1.Event) []*v1.Event
}

// followEvents sends the events that match a checked request until ctx ends, from this node's own state.
func (s *server) followEvents(ctx context.Context, r *v1.WatchEventsRequest, sink eventSink) error {
	watch, err := s.watch(ctx, topicOf(r), events.WatchEvents)
	if err != nil {
		return err
	}
	defer watch.Stop()
	at := s.startOf(r.GetAfter())
	match := matcher(r, access.From(ctx))
	if r.GetUser() != "" || r.GetSchedule() != "" {
		sink.keep = func(list []*v1.Event) []*v1.Event { return s.withoutHidden(ctx, list) }
	}
	tick := time.NewTicker(s.idleTick)
	defer tick.Stop()
	sent := at // the last id that the reader was told
	for running, silent := false, true; ; running = true {
		if at, silent, err = s.sendEvents(ctx, at, match, running, sink); err != nil {
			return err
		}
		if !running && silent { // where the watch begins
			if err := sink.send(&v1.WatchEventsResponse{EventId: at.String()}); err != nil {
				return err
			}
			silent = false
		}
		if !silent {
			sent = at
		}
		for changed := false; !changed; {
			if changed, err = watch.Wait(ctx, 0, tick.C); err != nil {
				return s.failure(err)
			}
			if changed {
				break
			}
			// The watch is told of matching events alone; past the others it goes here.
			if to, idle := watch.Idle(); idle && to.Epoch == at.Epoch && at.Before(to) {
				at = to
			}
			if err := sink.idle(at.String(), at != sent); err != nil {
				return err
			}
			sent = at
		}
	}
}

// withoutHidden drops the events that the caller would get as placeholders: one that matched a
// filter by user or schedule would tell what it hides. The matcher cannot decide this, because an
// event has no kind.
func (s *server) withoutHidden(ctx context.Context, list []*v1.Event) []*v1.Event {
	return slices.DeleteFunc(show(ctx, s, &v1.WatchEventsResponse{Events: list}).GetEvents(), (*v1.Event).GetRedacted)
}

// startOf gives the position after which a watch begins.
func (s *server) startOf(after string) events.Position {
	switch after {
	case "":
		end, _ := s.node.Events().Newest()
		return end
	case fromOldest:
		return s.node.Events().Oldest()
	}
	at, _ := events.ParsePosition(after) // checked before
	return at
}

// sendEvents sends all that is there, and gives the position to go on from. running: the watch was there when the events came, so it is
// its own fault if it missed some.
func (s *server) sendEvents(ctx context.Context, at events.Position, match func(*events.Event) bool, running bool, sink eventSink,
) (_ events.Position, silent bool, err error) {
	for silent = true; ; {
		var found []events.Event
		var to events.Position
		if ended := s.inTurn(ctx, func() { found, to, err = s.node.Events().Read(at, eventsAtOnce, match) }); ended != nil {
			return at, silent, ended
		}
		message := &v1.WatchEventsResponse{Events: eventsAnswer(found), EventId: to.String()}
		var reset *events.ResetError
		switch {
		case errors.As(err, &reset) && reset.Slow && running:
			return at, silent, rpcerr.New(rpcerr.SlowWatcher, "node_id", s.node.ID(), "why", "the client fell behind: "+reset.Why, "event_id", at.String())
		case errors.As(err, &reset):
			to = reset.To
			message = &v1.WatchEventsResponse{EventId: to.String(), Reset_: true, Reason: reset.Why}
		case err != nil:
			return at, silent, s.failure(err)
		case len(found) == 0:
			return to, silent, nil
		case sink.keep != nil:
			if message.Events = sink.keep(message.Events); len(message.Events) == 0 {
				at = to
				continue
			}
		}
		if err := sink.send(message); err != nil {
			return at, silent, err
		}
		at, running, silent = to, true, false
	}
}

// topicOf the narrowest filter.
func topicOf(r *v1.WatchEventsRequest) events.Topic {
	if r.GetJob() != 0 {
		return events.Topic{Job: fsm.JobID(r.GetJob())}
	}
	return events.Topic{Queue: r.GetQueue()}
}

// matcher of a checked request. An event without a job has no state, and one about a schedule counts for no user, so such a filter leaves it
// out; one that no schedule brought about has no schedule. Events of other users match no filter by user or schedule, and
// those about a name without the caller's prefix match nothing.
func matcher(r *v1.WatchEventsRequest, c *access.Caller) func(*events.Event) bool {
	job, queue, user, schedule := fsm.JobID(r.GetJob()), r.GetQueue(), r.GetUser(), r.GetSchedule()
	var states []logv1.State
	for _, state := range r.GetStates() {
		states = append(states, logv1.State(state))
	}
	visible := func(e *events.Event) bool {
		name := cmp.Or(e.Queue, e.Schedule, e.Worker)
		return (name == "" || c.SeesName(name)) && (user == "" && schedule == "" || c.Owns(e.User))
	}
	return func(e *events.Event) bool {
		return visible(e) && (job == 0 || e.Job == job) && (queue == "" || e.Queue == queue) && (user == "" || e.User == user && (e.Job != 0 || e.Schedule == "")) &&
			(schedule == "" || e.Schedule == schedule) && (len(states) == 0 || e.Job != 0 && slices.Contains(states, e.State))
	}
}

func eventsAnswer(events []events.Event) []*v1.Event {
	out := make([]*v1.Event, len(events))
	for i := range events {
		e := &events[i]
		out[i] = &v1.Event{
			Id: e.Position.String(), Kind: e.Kind.Word(), AtMs: e.WallMs, Job: uint64(e.Job), Queue: e.Queue, User: e.User,
			State: v1.JobState(e.State), Fence: uint64(e.Fence), Session: uint64(e.Session), Worker: e.Worker, Lane: e.Lane,
			Schedule: e.Schedule, FirstFireMs: e.Tick.GetFirstMs(), LastFireMs: e.Tick.GetLastMs(), Ticks: e.Tick.GetCount(),
			TickReason: explain.TickReason(e.Tick.GetReason()), By: e.By,
		}
	}
	return out
}

func checkWatchJob(r *v1.WatchJobRequest) error {
	var f fields
	f.requiredID("id", r.GetId())
	f.eventID("after", r.GetAfter())
	return f.result()
}

func (s *server) watchJob(ctx context.Context, r *v1.WatchJobRequest, stream *connect.ServerStream[v1.WatchJobResponse]) error {
	out := keepAlive(s, stream.Send, func(last *v1.WatchJobResponse) *v1.WatchJobResponse { return s.repeatJob(r, last) })
	defer out.stop()
	return s.followJob(ctx, r, sink[v1.WatchJobResponse]{send: out.send})
}

// repeatJob returns the keepalive of WatchJob: the unfinished job as the client knows it.
func (s *server) repeatJob(r *v1.WatchJobRequest, last *v1.WatchJobResponse) *v1.WatchJobResponse {
	job, _ := s.jobAt(r.GetId())
	if job == nil || isFinal(v1.JobState(job.GetState())) {
		return nil
	}
	if last == nil { // the client resumed, and nothing has changed
		return &v1.WatchJobResponse{Job: convert.JobSummary(job), EventId: r.GetAfter()}
	}
	known := proto.CloneOf(last.GetJob())
	known.Payload = nil
	return &v1.WatchJobResponse{Job: known, EventId: last.GetEventId()}
}

// sink takes what is found for one reader. Its functions are called by one goroutine.
type sink[M any] struct {
	// send a message; nil: the head of the response alone, because the first message may take long.
	send func(*M) error
	// idle is called at every idle tick without a change. nil: the reader needs no sign of life.
	idle func() error
}

// wait for a change.
func (k sink[M]) wait(ctx context.Context, s *server, watch *events.Watch) error {
	var ticks <-chan time.Time
	if k.idle != nil {
		ticker := time.NewTicker(s.idleTick)
		defer ticker.Stop()
		ticks = ticker.C
	}
	for {
		changed, err := watch.Wait(ctx, 0, ticks)
		if err != nil {
			return s.failure(err)
		}
		if changed {
			return nil
		}
		if err := k.idle(); err != nil {
			return err
		}
	}
}

// followJob sends the job, and again at each change, until it is final. Messages between the first and the last hold no payload.
func (s *server) followJob(ctx context.Context, r *v1.WatchJobRequest, out sink[v1.WatchJobResponse]) error {
	watch, err := s.watch(ctx, events.Topic{Job: fsm.JobID(r.GetId())}, events.WatchJobs)
	if err != nil {
		return err
	}
	defer watch.Stop()
	_, restores := s.node.Events().Newest()
	if err := s.known(ctx); err != nil {
		return err
	}
	news, reset := r.GetAfter() == "", false
	after, _ := events.ParsePosition(r.GetAfter()) // checked before
	var first, last *logv1.Job
	var told *v1.Job
	for resuming := true; ; resuming = false {
		var job *logv1.Job
		var at events.Position
		if err := s.inTurn(ctx, func() { job, at = s.jobAt(r.GetId()) }); err != nil {
			return err
		}
		if job == nil || job.GetValuesDropped() {
			return jobGone(r.GetId(), job)
		}
		if resuming {
			first = job
		}
		if !news {
			// A signal does not prove a change: it also comes for output, and late for events that the
			// client has. Progress changes the job without an event.
			var lost bool
			news, lost, after = s.changedSince(r.GetId(), after)
			news, reset = news || !proto.Equal(job, first), lost && resuming
		}
		if _, now := s.node.Events().Newest(); now != restores {
			restores, reset, news = now, true, true
		}
		final := isFinal(v1.JobState(job.GetState()))
		if (news || final) && (!proto.Equal(job, last) || reset) {
			answer := convert.JobSummary(job)
			if last == nil || final {
				answer = convert.JobAnswer(job)
			}
			message := show(ctx, s, &v1.WatchJobResponse{Job: answer, EventId: at.String(), Reset_: reset})
			if !message.GetJob().GetRedacted() || reset || !proto.Equal(message.GetJob(), told) { // when somebody else's job makes progress is not told
				if err := out.send(message); err != nil {
					return err
				}
			}
			last, told, reset = job, message.GetJob(), false
		}
		if final {
			return nil
		}
		if resuming && !news { // the caller waits for the head of the answer
			if err := out.send(nil); err != nil {
				return err
			}
		}
		if err := out.wait(ctx, s, watch); err != nil {
			return err
		}
	}
}

// changedSince reports whether the job has events after a position, and how far it looked. If events
// after that position are no longer kept, lost is true and the job counts as changed.
func (s *server) changedSince(id uint64, after events.Position) (changed, lost bool, to events.Position) {
	found, to, err := s.node.Events().Read(after, 1, func(e *events.Event) bool { return e.Job == fsm.JobID(id) })
	return len(found) > 0 || err != nil, err != nil, to
}

// jobAt reads a job of this node's own state; nil: there is none.
func (s *server) jobAt(id uint64) (job *logv1.Job, at events.Position) {
	s.node.ViewAt(func(m *fsm.Machine, position events.Position) {
		job, _ = m.Job(fsm.JobID(id))
		at = position
	})
	return job, at
}

func checkWatchQueue(r *v1.WatchQueueRequest) error {
	var f fields
	f.requiredQueue("name", r.GetName())
	f.between("least_ms", r.GetLeastMs(), 0, maxLeastMs, "ms")
	return f.result()
}

// watchQueue sends the queue, and again when its counts changed.
func (s *server) watchQueue(ctx context.Context, r *v1.WatchQueueRequest, stream *connect.ServerStream[v1.WatchQueueResponse]) error {
	if err := withinPrefix(ctx, "queue", r.GetName()); err != nil {
		return err
	}
	pause := time.Duration(r.GetLeastMs()) * time.Millisecond
	if countsByKind(ctx) { // each message costs a pass over the jobs
		pause = max(pause, time.Second)
	}
	watch, err := s.watch(ctx, events.Topic{Queue: r.GetName()}, events.WatchQueues)
	if err != nil {
		return err
	}
	defer watch.Stop()
	if watch.Queue().Gone { // it may have been made a moment ago, at another node
		if err := s.known(ctx); err != nil {
			return err
		}
	}
	out := keepAlive(s, stream.Send, proto.CloneOf)
	defer out.stop()
	sent := uint64(0)
	for {
		var view *events.QueueView
		if err := s.inTurn(ctx, func() { view = watch.Queue() }); err != nil {
			return err
		}
		if view.Gone {
			return rpcerr.New(rpcerr.UnknownQueue, "queue", r.GetName())
		}
		if view.Version != sent {
			sent = view.Version
			queue := convert.QueueStatusAnswer(view.QueueStatus)
			if !access.From(ctx).SeesAll() {
				err := s.paced(ctx, func(ctx context.Context) {
					s.node.View(func(m *fsm.Machine) { queue.Own = ownCounts(ctx, m, r.GetName()) })
					s.countKinds(ctx, queue)
				})
				if err != nil {
					return s.failure(err)
				}
			}
			if err := out.send(&v1.WatchQueueResponse{Queue: queue, HasWork: view.HasWork, EventId: view.At.String()}); err != nil {
				return err
			}
		}
		if _, err := watch.Wait(ctx, pause, nil); err != nil {
			return s.failure(err)
		}
	}
}

// watch a topic in this node's own state once the node has caught up: else what happened long ago would come as news.
func (s *server) watch(ctx context.Context, name events.Topic, kind events.WatchKind) (*events.Watch, error) {
	if err := s.caughtUp(ctx); err != nil {
		return nil, err
	}
	if c := access.From(ctx); c != nil {
		name.Prefix, name.Owner = c.Prefix(), cmp.Or(c.Prefix(), c.Name)
	}
	w, err := s.node.Watch(name, kind)
	return w, s.failure(err)
}
