package fairlane

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Schedule defines when a job is enqueued, like a cron entry. Only Name and Spec are required.
type Schedule struct {
	// Name has up to 128 characters: letters, digits, _, -, . and /.
	Name string
	// Spec is a five-field cron expression ("0 2 * * mon-fri"), a macro ("@daily"), an interval
	// ("@every 90s") or a single time ("@at 2027-01-31T09:00:00+01:00").
	Spec string
	// Zone is an IANA time zone, such as Europe/Berlin. The default is UTC.
	Zone string
	// Start and End are the inclusive limits of the fire times; the zero time means no limit.
	// Intervals are counted from Start, or from the schedule's creation if Start is zero.
	Start, End time.Time
	// Jitter is the maximum offset by which runs are delayed. The offset is chosen once, when the
	// schedule is created.
	Jitter time.Duration
	// Spread derives the offset from the name, so that schedules with the same spec do not fire at
	// the same time.
	Spread bool
	// MisfireGrace is how late a run can be before it is recorded as missed. Zero means the longer
	// of one minute and one period. With [Unlimited], no run is missed for being late.
	MisfireGrace time.Duration
	// CatchUp selects which runs start when several fire times are overdue, for example after an
	// outage. The default is [CatchUpLatest].
	CatchUp CatchUp
	// MaxInstances is the maximum number of unfinished jobs at a time, up to 1,000. Zero means one.
	MaxInstances int
	// Overlap selects what happens to a run that is due while MaxInstances is reached. The default
	// is [OverlapSkip].
	Overlap Overlap
	// MinInterval skips a run that is due less than this long after the previous one started. Zero
	// disables it.
	MinInterval time.Duration
	// Coordinator makes schedules and jobs with the same value run one at a time, across all
	// queues.
	Coordinator string
	// Group names a set of schedules that one file or application manages.
	Group string
	// Description is free-form text of at most 1 KiB.
	Description string
}

// Unlimited is the MisfireGrace of a schedule whose runs start no matter how late they are.
const Unlimited time.Duration = -1

// CatchUp is the policy for several overdue fire times.
type CatchUp string

// CatchUpLatest runs the newest fire time and coalesces the others into it. CatchUpAll runs each
// one that is within the misfire grace period, one at a time. CatchUpSkip runs none.
const (
	CatchUpLatest CatchUp = "latest"
	CatchUpAll    CatchUp = "all"
	CatchUpSkip   CatchUp = "skip"
)

// Overlap is the policy for a run that is due while MaxInstances is reached.
type Overlap string

// OverlapSkip skips the run. OverlapQueue defers it; up to 100 runs can wait.
const (
	OverlapSkip  Overlap = "skip"
	OverlapQueue Overlap = "queue"
)

// FireCause is the reason that a schedule enqueued a job.
type FireCause string

// The causes are a regular fire time, catching up on an overdue one, [Client.BackfillSchedule] and
// [Client.TriggerSchedule].
const (
	CauseTick     FireCause = "tick"
	CauseCatchUp  FireCause = "catch_up"
	CauseBackfill FireCause = "backfill"
	CauseTrigger  FireCause = "trigger"
)

// message is the schedule as the cluster takes it. It refuses what would lose its meaning on the way; the rest is checked there.
func (s Schedule) message(job NewJob) (*fairlanev1.Schedule, error) {
	template, err := job.message()
	if err != nil {
		return nil, err
	}
	if job.takeAttachments(template).callback != nil {
		return nil, invalidArgument("OnFinish", "cannot be used in a schedule; let the scheduled job enqueue the job that needs the callback")
	}
	switch {
	case s.Coordinator == "":
	case template.Coordinator == "":
		template.Coordinator = s.Coordinator
	case template.Coordinator != s.Coordinator:
		return nil, s.wrong("Coordinator", s.Coordinator, fmt.Sprintf("the same name as the Coordinator option, which is %q", template.Coordinator))
	}
	m := &fairlanev1.Schedule{Name: s.Name, Spec: s.Spec, Zone: s.Zone, Spread: s.Spread, MaxInstances: int32(s.MaxInstances), Job: template,
		Group: s.Group, Description: s.Description}
	if int(m.MaxInstances) != s.MaxInstances {
		return nil, s.wrong("MaxInstances", s.MaxInstances, "1 to 1000")
	}
	if m.CatchUp, err = s.catchUp(); err != nil {
		return nil, err
	}
	if m.Overlap, err = s.overlap(); err != nil {
		return nil, err
	}
	if err := s.times(m); err != nil {
		return nil, err
	}
	return m, nil
}

// times fills in what is measured in milliseconds.
func (s Schedule) times(m *fairlanev1.Schedule) (err error) {
	if m.StartMs, err = s.instant("Start", s.Start); err != nil {
		return err
	}
	if m.EndMs, err = s.instant("End", s.End); err != nil {
		return err
	}
	if m.JitterMs, err = s.duration("Jitter", s.Jitter); err != nil {
		return err
	}
	if m.MinIntervalMs, err = s.duration("MinInterval", s.MinInterval); err != nil {
		return err
	}
	switch s.MisfireGrace {
	case 0:
	case Unlimited:
		never := int64(-1)
		m.MisfireGraceMs = &never
	default:
		grace, err := s.duration("MisfireGrace", s.MisfireGrace)
		if err != nil {
			return err
		}
		m.MisfireGraceMs = &grace
	}
	return nil
}

// duration in milliseconds. A part of one would be lost: half a millisecond of grace is not none.
func (s Schedule) duration(field string, d time.Duration) (int64, error) {
	if d < 0 || d%time.Millisecond != 0 {
		return 0, s.wrong(field, d, "a non-negative whole number of milliseconds")
	}
	return d.Milliseconds(), nil
}

// instant in Unix milliseconds; 0 for the zero time.
func (s Schedule) instant(field string, t time.Time) (int64, error) {
	if t.IsZero() {
		return 0, nil
	}
	if t.UnixMilli() <= 0 {
		return 0, s.wrong(field, t.Format(time.RFC3339), "a time after 1970, or the zero time for no limit")
	}
	return t.UnixMilli(), nil
}

func (s Schedule) catchUp() (fairlanev1.CatchUp, error) {
	switch s.CatchUp {
	case "":
		return fairlanev1.CatchUp_CATCH_UP_UNSPECIFIED, nil
	case CatchUpLatest:
		return fairlanev1.CatchUp_CATCH_UP_LATEST, nil
	case CatchUpAll:
		return fairlanev1.CatchUp_CATCH_UP_ALL, nil
	case CatchUpSkip:
		return fairlanev1.CatchUp_CATCH_UP_SKIP, nil
	}
	return 0, s.wrong("CatchUp", s.CatchUp, "latest, all or skip")
}

func (s Schedule) overlap() (fairlanev1.Overlap, error) {
	switch s.Overlap {
	case "":
		return fairlanev1.Overlap_OVERLAP_UNSPECIFIED, nil
	case OverlapSkip:
		return fairlanev1.Overlap_OVERLAP_SKIP, nil
	case OverlapQueue:
		return fairlanev1.Overlap_OVERLAP_QUEUE, nil
	}
	return 0, s.wrong("Overlap", s.Overlap, "skip or queue")
}

// wrong is a field with a value that no cluster can be asked for.
func (s Schedule) wrong(field string, value any, want string) error {
	return &Error{Reason: ErrInvalidArgument, Message: fmt.Sprintf("schedule %q: invalid %s %v: expected %s", s.Name, field, value, want)}
}

// ScheduleOption modifies a request to put, delete or backfill a schedule.
type ScheduleOption func(*scheduleCall)

type scheduleCall struct {
	revision   uint64
	createOnly bool
	dryRun     bool
}

// ExpectRevision makes a put or delete fail with [ErrStaleRevision] if the schedule has a different
// revision, so that concurrent changes are not overwritten.
func ExpectRevision(revision uint64) ScheduleOption {
	return func(c *scheduleCall) { c.revision = revision }
}

// CreateOnly makes a put fail with [ErrStaleRevision] if a schedule with the same name and a
// different definition exists.
func CreateOnly() ScheduleOption { return func(c *scheduleCall) { c.createOnly = true } }

// DryRun changes nothing. It validates a put, counts the fire times of a backfill, or checks that a
// schedule to delete exists and has the expected revision.
func DryRun() ScheduleOption { return func(c *scheduleCall) { c.dryRun = true } }

func newScheduleCall(options []ScheduleOption) (c scheduleCall) {
	for _, option := range options {
		option(&c)
	}
	return c
}

// ScheduleInfo is a schedule's definition and current status.
type ScheduleInfo = fairlanev1.ScheduleStatus

// FieldChange is one field that a put changes.
type FieldChange = fairlanev1.FieldChange

// PutResult describes what a put did or, with [DryRun], would do.
type PutResult struct {
	// Created and Updated are both false if the definition was unchanged.
	Created, Updated bool
	// Info is the schedule after the put: its definition, revision, pause state and next fire time.
	// With DryRun it is the full current status, or nil if the schedule does not exist.
	Info *ScheduleInfo
	// Normal is the definition with defaults filled in, as used for comparison.
	Normal *fairlanev1.Schedule
	// Differences lists the changed fields, and Warnings reports problems such as a queue that no
	// worker serves. Both are set only with DryRun.
	Differences []*FieldChange
	Warnings    []string
}

// PutSchedule creates a schedule that enqueues job, or updates the schedule with the same name. It
// is idempotent, so an application can call it on every start. An update keeps the pause state,
// jobs, waiting ticks and history. Fire times that were due but had not fired are recorded as
// skipped.
func (c *Client) PutSchedule(ctx context.Context, s Schedule, job NewJob, options ...ScheduleOption) (*PutResult, error) {
	m, err := s.message(job)
	if err == nil {
		err = c.sealJob(ctx, m.GetJob(), valueStore{}) // a schedule would outlive a stored object
	}
	if err == nil {
		err = c.checkSupported(ctx, m.GetJob().GetOptions())
	}
	if err != nil {
		return nil, err
	}
	how := newScheduleCall(options)
	build := func(r *fairlanev1.Repeat) *fairlanev1.PutScheduleRequest {
		return &fairlanev1.PutScheduleRequest{Schedule: m, ExpectedRevision: how.revision, CreateOnly: how.createOnly, DryRun: how.dryRun, Repeat: r}
	}
	var res *fairlanev1.PutScheduleResponse
	if how.dryRun {
		res, err = read(ctx, c, attemptLimit, (*node).PutSchedule, build(nil))
	} else {
		// A put without a revision says what shall be: in another session it has the same effect.
		res, err = numbered(ctx, c, how.revision == 0, (*node).PutSchedule, build)
	}
	if err != nil {
		return nil, err
	}
	return &PutResult{
		Created: res.GetChange() == fairlanev1.ScheduleChange_SCHEDULE_CHANGE_CREATED,
		Updated: res.GetChange() == fairlanev1.ScheduleChange_SCHEDULE_CHANGE_UPDATED,
		Info:    res.GetStatus(), Differences: res.GetDifferences(), Normal: res.GetNormal(), Warnings: res.GetWarnings(),
	}, nil
}

// Schedule creates or updates a schedule that enqueues this task with args; see
// [Client.PutSchedule]. It accepts the same options as Enqueue, except Delay, RunAt, IdempotencyKey
// and InsertFront.
func (t Task[A, R]) Schedule(ctx context.Context, c *Client, s Schedule, args A, options ...EnqueueOption) (*PutResult, error) {
	return c.PutSchedule(ctx, s, t.New(args, options...))
}

// Declare makes w create or update a schedule for this task when it starts. See [Worker.Declare].
func (t Task[A, R]) Declare(w *Worker, s Schedule, args A, options ...EnqueueOption) {
	w.Declare(s, t.New(args, options...))
}

// declared is a schedule that a worker puts when it starts.
type declared struct {
	schedule Schedule
	job      NewJob
}

// Declare makes Run create or update the schedule after it connects and before it claims a job.
// Every replica of an application can declare the same schedule.
//
// If the cluster rejects the schedule, Run returns the error. The exception is [ErrStateFull]: the
// worker then processes jobs, which frees capacity, and keeps retrying. Declare panics if the name
// is already declared on this worker or Run was already called.
func (w *Worker) Declare(s Schedule, job NewJob) {
	for _, d := range w.declared {
		if d.schedule.Name == s.Name {
			panic(fmt.Sprintf("fairlane: schedule %q is already declared on this worker", s.Name))
		}
	}
	if w.running {
		panic(fmt.Sprintf("fairlane: cannot declare schedule %q after Run was called", s.Name))
	}
	w.declared = append(w.declared, declared{s, job})
}

// checkDeclared finds what is wrong without asking anybody.
func (w *Worker) checkDeclared() error {
	for _, d := range w.declared {
		if _, err := d.schedule.message(d.job); err != nil {
			return fmt.Errorf("declare schedule %q: %w", d.schedule.Name, err)
		}
	}
	return nil
}

// declare puts the worker's schedules, once for all its sessions. done is false when ctx or the session
// ended first; that is no error.
func (l *workerSession) declare(ctx context.Context) (done bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	err = l.declareAll(ctx)
	if ctx.Err() != nil {
		return false, nil
	}
	return err == nil, err
}

// declareAll leaves in the worker's list what there is no room for; at an error what is not put yet before it, beginning with what failed.
func (l *workerSession) declareAll(ctx context.Context) error {
	var full []declared
	w := l.worker
	defer func() { w.declared = append(w.declared, full...) }()
	for len(w.declared) > 0 {
		d := w.declared[0]
		err := l.declareOne(ctx, d)
		switch {
		case errors.Is(err, ErrStateFull):
			l.logger.Warn("cannot declare schedule; will retry", "schedule", d.schedule.Name, "err", err)
			full = append(full, d)
		case err != nil:
			return fmt.Errorf("declare schedule %q: %w", d.schedule.Name, err)
		}
		w.declared = w.declared[1:]
	}
	return nil
}

// The pause between tries to declare what there was no room for doubles from the first to the most.
const (
	declarePauseFirst = 5 * time.Second
	declarePauseMost  = time.Minute
)

// declareLate tries on while the worker works: it may be the one that makes room.
func (l *workerSession) declareLate(ctx context.Context) {
	for pause := declarePauseFirst; len(l.worker.declared) > 0; pause = min(2*pause, declarePauseMost) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if err := l.declareAll(ctx); err != nil && ctx.Err() == nil {
			l.logger.Error("cannot declare schedule", "err", err)
			l.worker.declared = l.worker.declared[1:]
		}
	}
}

// declareOne looks first: what is there already, which is usual, costs no log entry then; and a change is logged field by field.
func (l *workerSession) declareOne(ctx context.Context, d declared) error {
	look, err := l.client.PutSchedule(ctx, d.schedule, d.job, DryRun())
	if err != nil {
		return err
	}
	logger := l.logger.With("schedule", d.schedule.Name)
	for _, warning := range look.Warnings {
		logger.Warn("schedule declared", "warning", warning)
	}
	if !look.Created && !look.Updated {
		logger.Debug("schedule declared: unchanged", "revision", look.Info.GetRevision())
		return nil
	}
	res, err := l.client.PutSchedule(ctx, d.schedule, d.job)
	if err != nil {
		return err
	}
	logger.Info("schedule declared", "revision", res.Info.GetRevision(), "created", res.Created, "updated", res.Updated)
	if look.Updated {
		for _, f := range look.Differences {
			logger.Info("schedule changed", "field", f.GetField(), "from", f.GetFrom(), "to", f.GetTo())
		}
	}
	return nil
}

// DeleteSchedule deletes a schedule, its history and its waiting ticks. Jobs that it has already
// enqueued still run.
func (c *Client) DeleteSchedule(ctx context.Context, name string, options ...ScheduleOption) error {
	how := newScheduleCall(options)
	if how.dryRun { // The API has no dry run for a delete.
		info, err := c.Schedule(ctx, name)
		if err == nil && how.revision != 0 && info.GetRevision() != how.revision {
			return &Error{Reason: ErrStaleRevision, Code: "FL1312",
				Message: fmt.Sprintf("schedule %q has revision %d, not %d", name, info.GetRevision(), how.revision)}
		}
		return err
	}
	_, err := numbered(ctx, c, false, (*node).DeleteSchedule, func(r *fairlanev1.Repeat) *fairlanev1.DeleteScheduleRequest {
		return &fairlanev1.DeleteScheduleRequest{Name: name, ExpectedRevision: how.revision, Repeat: r}
	})
	return err
}

// PauseSchedule stops a schedule from firing. Its existing jobs, waiting ticks and manual triggers
// still run. Pausing a paused schedule has no effect.
func (c *Client) PauseSchedule(ctx context.Context, name string) (*ScheduleInfo, error) {
	res, err := numbered(ctx, c, true, (*node).PauseSchedule, func(r *fairlanev1.Repeat) *fairlanev1.PauseScheduleRequest {
		return &fairlanev1.PauseScheduleRequest{Name: name, Repeat: r}
	})
	return res.GetStatus(), err
}

// ResumeSchedule resumes a schedule at its next fire time. Fire times that passed during the pause
// are recorded as skipped.
func (c *Client) ResumeSchedule(ctx context.Context, name string) (*ScheduleInfo, error) {
	res, err := numbered(ctx, c, true, (*node).ResumeSchedule, func(r *fairlanev1.Repeat) *fairlanev1.ResumeScheduleRequest {
		return &fairlanev1.ResumeScheduleRequest{Name: name, Repeat: r}
	})
	return res.GetStatus(), err
}

// TriggerSchedule runs a schedule immediately, even if it is paused. It returns [ErrMaxInstances]
// if the schedule is at its maximum number of instances.
func (c *Client) TriggerSchedule(ctx context.Context, name string) (*Handle, error) {
	res, err := numbered(ctx, c, false, (*node).TriggerSchedule, func(r *fairlanev1.Repeat) *fairlanev1.TriggerScheduleRequest {
		return &fairlanev1.TriggerScheduleRequest{Name: name, Repeat: r}
	})
	if err != nil {
		return nil, err
	}
	return &Handle{ID: JobID(res.GetJob()), client: c}, nil
}

// BackfillSchedule runs up to 1,000 fire times in an inclusive range, one at a time and in addition
// to the regular runs. It returns the number of fire times. With [DryRun] it only counts them.
func (c *Client) BackfillSchedule(ctx context.Context, name string, from, to time.Time, options ...ScheduleOption) (int64, error) {
	how := newScheduleCall(options)
	build := func(r *fairlanev1.Repeat) *fairlanev1.BackfillScheduleRequest {
		return &fairlanev1.BackfillScheduleRequest{Name: name, FromMs: from.UnixMilli(), ToMs: to.UnixMilli(), DryRun: how.dryRun, Repeat: r}
	}
	if how.dryRun {
		res, err := read(ctx, c, attemptLimit, (*node).BackfillSchedule, build(nil))
		return res.GetTicks(), err
	}
	res, err := numbered(ctx, c, false, (*node).BackfillSchedule, build)
	return res.GetTicks(), err
}

// schedulePage is how many schedules or ticks one call brings.
const schedulePage = 100

// Schedule returns a schedule's current status. It reflects every write that was acknowledged
// before the call.
func (c *Client) Schedule(ctx context.Context, name string) (*ScheduleInfo, error) {
	res, err := read(ctx, c, attemptLimit, (*node).GetSchedule, &fairlanev1.GetScheduleRequest{Name: name})
	return res.GetStatus(), err
}

// ScheduleFilter selects the schedules that match all of its non-zero fields.
type ScheduleFilter struct {
	// Prefix matches the start of the name.
	Prefix string
	Group  string
}

// Schedules yields the matching schedules in name order, fetching pages as needed. It reads a
// node's local state, which can be slightly stale. Payloads larger than 1 KiB are omitted. If a
// request fails, the last element carries the error.
func (c *Client) Schedules(ctx context.Context, filter ScheduleFilter) iter.Seq2[*ScheduleInfo, error] {
	return pages(func(after string) ([]*ScheduleInfo, string, error) {
		res, err := read(ctx, c, attemptLimit, (*node).ListSchedules, &fairlanev1.ListSchedulesRequest{
			Prefix: filter.Prefix, Group: filter.Group, AfterName: after, Limit: schedulePage})
		return res.GetSchedules(), res.GetNextAfterName(), err
	}, func(next, after string) bool { return next > after })
}

// Tick is the outcome of one fire time, or of several consecutive ones.
type Tick = fairlanev1.Tick

// WaitingTick is a fire time that is waiting for an earlier run to finish.
type WaitingTick = fairlanev1.WaitingTick

// Ticks yields a schedule's history, newest first. The cluster keeps the latest 64 entries. If a
// request fails, the last element carries the error.
func (c *Client) Ticks(ctx context.Context, name string) iter.Seq2[*Tick, error] {
	return pages(func(before uint64) ([]*Tick, uint64, error) {
		res, err := read(ctx, c, attemptLimit, (*node).ListTicks, &fairlanev1.ListTicksRequest{Name: name, BeforeNumber: before, Limit: schedulePage})
		return res.GetTicks(), res.GetNextBeforeNumber(), err
	}, func(next, before uint64) bool { return before == 0 || next < before })
}

// WaitingTicks returns up to 100 of a schedule's waiting fire times, oldest first.
func (c *Client) WaitingTicks(ctx context.Context, name string) ([]*WaitingTick, error) {
	res, err := read(ctx, c, attemptLimit, (*node).ListTicks, &fairlanev1.ListTicksRequest{Name: name, Limit: 1})
	return res.GetWaiting(), err
}

// pages walks over a list that comes in pages, each of which begins where the one before says; the zero value is the first and no further one.
// onward tells a place that lies further, so that a confused node cannot keep us here.
func pages[T any, P comparable](page func(P) ([]T, P, error), onward func(next, place P) bool) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var place, none P
		for {
			list, next, err := page(place)
			if err != nil {
				var nothing T
				yield(nothing, err)
				return
			}
			for _, one := range list {
				if !yield(one, nil) {
					return
				}
			}
			if next == none || !onward(next, place) {
				return
			}
			place = next
		}
	}
}

// Preview describes when a schedule will fire.
type Preview struct {
	Fires []Fire
	// Words describes the spec in English.
	Words string
	// Over reports that there are no fire times after Fires.
	Over bool
}

// Fire is a time at which a schedule fires, before jitter is applied.
type Fire struct {
	At time.Time
	// Local is the time in the schedule's time zone, such as 2026-10-25T02:30:00+02:00.
	Local string
	// Note explains an adjustment, such as a shift caused by daylight saving time.
	Note string
}

// NextFires returns a schedule's next n fire times, up to 1,000.
func (c *Client) NextFires(ctx context.Context, name string, n int) (*Preview, error) {
	return c.preview(ctx, &fairlanev1.PreviewScheduleRequest{Name: name, Limit: int32(min(n, 1<<30))})
}

// PreviewSchedule returns the next n fire times of a schedule that need not exist. It uses only
// Spec, Zone, Start, End and Jitter.
func (c *Client) PreviewSchedule(ctx context.Context, s Schedule, n int) (*Preview, error) {
	m := &fairlanev1.Schedule{Spec: s.Spec, Zone: s.Zone}
	if err := s.times(m); err != nil {
		return nil, err
	}
	return c.preview(ctx, &fairlanev1.PreviewScheduleRequest{Schedule: m, Limit: int32(min(n, 1<<30))})
}

func (c *Client) preview(ctx context.Context, req *fairlanev1.PreviewScheduleRequest) (*Preview, error) {
	res, err := read(ctx, c, attemptLimit, (*node).PreviewSchedule, req)
	if err != nil {
		return nil, err
	}
	out := &Preview{Words: res.GetWords(), Over: res.GetOver()}
	for _, t := range res.GetTicks() {
		out.Fires = append(out.Fires, Fire{At: time.UnixMilli(t.GetFireMs()), Local: t.GetLocal(), Note: t.GetNote()})
	}
	return out, nil
}

// Coordinator assigns the job to a coordinator. Jobs with the same coordinator run one at a time,
// across all queues, in the order in which they became due. The name has up to 128 characters:
// letters, digits, _, -, . and /.
func Coordinator(name string) EnqueueOption {
	return func(j *fairlanev1.NewJob) { j.Coordinator = name }
}

// CoordinatorInfo is a coordinator's running job, waiting jobs and member schedules.
type CoordinatorInfo = fairlanev1.Coordinator

// Coordinator returns a coordinator with its member schedules and waiting jobs. It reflects every
// write that was acknowledged before the call.
func (c *Client) Coordinator(ctx context.Context, name string) (*CoordinatorInfo, error) {
	res, err := read(ctx, c, attemptLimit, (*node).GetCoordinator, &fairlanev1.GetCoordinatorRequest{Name: name})
	return res.GetCoordinator(), err
}

// Coordinators yields all coordinators in name order, without their members and waiting jobs. It
// reads a node's local state, which can be slightly stale. If a request fails, the last element
// carries the error.
func (c *Client) Coordinators(ctx context.Context) iter.Seq2[*CoordinatorInfo, error] {
	return pages(func(after string) ([]*CoordinatorInfo, string, error) {
		res, err := read(ctx, c, attemptLimit, (*node).ListCoordinators, &fairlanev1.ListCoordinatorsRequest{AfterName: after, Limit: schedulePage})
		return res.GetCoordinators(), res.GetNextAfterName(), err
	}, func(next, after string) bool { return next > after })
}
