package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// JobFilter selects jobs. An empty field selects all.
type JobFilter struct {
	Queue, User, Kind string
	Owned             func(user string) bool              // only jobs of users for whom it is true; nil: all
	Visible           func(queue, user, kind string) bool // only jobs for which it is true; nil: all
	Schedule          string                              // that made them
	Worker            string                              // of the live claim, or the last one
	States            []logv1.State                       // any of them
	Labels            []*logv1.Label                      // all of them
	// EnqueuedFrom <= when the job was enqueued < EnqueuedBefore, milliseconds on the machine's wall clock; 0: no bound.
	EnqueuedFrom, EnqueuedBefore int64
	// IDPrefix: the job's number begins with these decimal digits.
	IDPrefix string
	Before   JobID // only lower numbers; 0: all
	Limit    int   // at most so many; 0: none. Count does not heed it
	// MaxLooked bounds the jobs that a page looks at; 0: 1,000,000. Count does not heed it.
	MaxLooked int

	// IDs selects only these jobs.
	IDs []uint64
	// IdempotencyKey selects the jobs that hold this key now. Each user has at most one.
	IdempotencyKey string
	// ErrorContains selects jobs whose last error contains this text, ignoring case.
	ErrorContains string
	// Retrying selects the jobs for which IsRetrying is true.
	Retrying bool
	// Batch selects the members of this batch.
	Batch JobID
	// Parent selects the children of this job.
	Parent JobID
	// Suspended selects the jobs for which IsSuspended is true, and Signal those that wait for this signal.
	Suspended bool
	Signal    string
	// NotRetried selects the jobs that have no manual retry.
	NotRetried bool
	// Skip leaves out the jobs for which it is true; nil: none.
	Skip func(*logv1.Job) bool

	// FinishedFrom <= when the job finished < FinishedBefore, like the bounds on enqueuing. With
	// either, only final jobs match.
	FinishedFrom, FinishedBefore int64
	// Each is called by Count and CountPage for every match; nil: none.
	Each func(*logv1.Job)
	// Within says where the jobs that pass Visible are, so that a search need not read the others.
	Within Within
	// Hurry is asked at intervals, and ends the page early by returning true; nil: never. Count ignores it.
	Hurry func() bool
}

// Within narrows a search. An empty field narrows nothing.
type Within struct {
	QueuePrefix   string
	Queues, Users []string
}

func (f *JobFilter) byFinish() bool { return f.FinishedFrom > 0 || f.FinishedBefore > 0 }

func (f *JobFilter) bySuspension() bool { return f.Suspended || f.Signal != "" }

// names returns the queues and users to look up in the name index.
func (i *insight) names(f *JobFilter) jobstore.Names {
	names := jobstore.Names{Queues: narrowed(f.Queue, f.Within.Queues), Users: narrowed(f.User, f.Within.Users)}
	switch prefix := f.Within.QueuePrefix; {
	case prefix == "":
	case names.Queues != nil:
		names.Queues = slices.DeleteFunc(names.Queues, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	default:
		names.Queues = []string{}
		i.queues.Ascend(prefix, func(name string, _ *logv1.QueueRecord) bool { // a deleted queue is here while it has jobs
			if !strings.HasPrefix(name, prefix) {
				return false
			}
			names.Queues = append(names.Queues, name)
			return true
		})
	}
	return names
}

// narrowed returns a new list of the names that both conditions allow, or nil if neither is set.
func narrowed(name string, within []string) []string {
	switch {
	case name == "":
		return append([]string(nil), within...)
	case len(within) == 0 || slices.Contains(within, name):
		return []string{name}
	}
	return []string{}
}

// inScope tests the conditions on a job's queue, user and visibility.
func (f *JobFilter) inScope(j *logv1.Job) bool {
	return (f.Queue == "" || f.Queue == j.Queue) && (f.User == "" || f.User == j.User) &&
		(f.Owned == nil || f.Owned(j.User)) && (f.Visible == nil || f.Visible(j.Queue, j.User, j.Kind))
}

// isRequeued reports whether a job waits for another attempt. Only its steps name its last worker.
func isRequeued(j *logv1.Job) bool {
	return j.Attempt > 0 && (j.State == scheduled || j.State == pending)
}

// ranLast reports whether a worker made the last attempt of a requeued job, and the cost of finding
// that out.
func ranLast(rec *jobRec, worker string) (ran bool, looks int) {
	if !bytes.Contains(rec.Steps, []byte(worker)) {
		return false, 0
	}
	steps := decodeSteps(rec).GetSteps()
	for _, step := range steps {
		if step.GetAttempt() != 0 {
			ran = step.GetWorker() == worker
		}
	}
	return ran, len(steps) * looksPerStep
}

// matches tests all but the IDs, the idempotency key, the error, the signal and the worker of a requeued job.
func (f *JobFilter) matches(j *logv1.Job) bool {
	if f.Kind != "" && f.Kind != j.Kind ||
		f.Schedule != "" && f.Schedule != j.Schedule || f.Worker != "" && f.Worker != j.Worker && !isRequeued(j) || len(f.States) > 0 && !slices.Contains(f.States, j.State) || f.EnqueuedFrom > 0 && j.EnqueuedMs < f.EnqueuedFrom ||
		f.EnqueuedBefore > 0 && j.EnqueuedMs >= f.EnqueuedBefore {
		return false
	}
	if !f.inScope(j) {
		return false
	}
	if f.byFinish() && (!isFinal(j.State) || j.FinishedMs < f.FinishedFrom || f.FinishedBefore > 0 && j.FinishedMs >= f.FinishedBefore) {
		return false
	}
	if f.Retrying && !IsRetrying(j) || f.Batch != 0 && uint64(f.Batch) != j.Limits.GetBatch() || f.Skip != nil && f.Skip(j) {
		return false
	}
	if f.Parent != 0 && uint64(f.Parent) != j.Resume.GetParent() || f.bySuspension() && !IsSuspended(j) || f.NotRetried && j.RetriedAs != 0 {
		return false
	}
	for _, want := range f.Labels {
		if !slices.ContainsFunc(j.Labels, func(l *logv1.Label) bool { return l.GetKey() == want.GetKey() && l.GetValue() == want.GetValue() }) {
			return false
		}
	}
	return true
}

// halves says whether a job that is not final can match, and whether one that is.
func (f *JobFilter) halves() (active, final bool) {
	for _, s := range f.States {
		active, final = active || !isFinal(s), final || isFinal(s)
	}
	return (active || len(f.States) == 0) && !f.byFinish(), (final || len(f.States) == 0) && !f.Retrying && !f.bySuspension()
}

// idRange holds the numbers from least to most, both included.
type idRange struct{ least, most uint64 }

// ranges of the numbers that can match, highest first: one for each length that a number with the prefix can have. last: the highest
// number that there is.
func (f *JobFilter) ranges(last uint64) []idRange {
	top := last
	if f.Before > 0 {
		top = min(top, uint64(f.Before)-1)
	}
	if f.IDPrefix == "" {
		return []idRange{{uint64(max(f.Batch, f.Parent)), top}} // members and children are newer than these
	}
	least, err := strconv.ParseUint(f.IDPrefix, 10, 64)
	if err != nil || strings.Trim(f.IDPrefix, "0123456789") != "" || f.IDPrefix[0] == '0' {
		return nil
	}
	var out []idRange
	for most := least; least <= top; least, most = least*10, most*10+9 {
		out = append(out, idRange{least, min(most, top)})
		if most > ^uint64(0)/10-9 {
			break
		}
	}
	slices.Reverse(out)
	return out
}

// mostScanned is how many jobs a page looks at.
const mostScanned = 1_000_000

// The cost of a search is counted in jobs that it looks at. Slower work counts as several.
const (
	errorBytesPerLook = 16
	looksPerKeyLookup = 8
	looksPerStep      = 2
)

// maxKeyUsers is the number of users with idempotency keys up to which a key is looked up directly
// for each of them. With more, a search without a user scans the jobs instead.
const maxKeyUsers = 4096

// Page is one part of the result of a search.
type Page struct {
	// Jobs are the matches, newest first. They may lack their payloads and results, and must not
	// be changed.
	Jobs []*logv1.Job
	// Next is the JobFilter.Before of the next page, or 0 if there is none.
	Next JobID
	// Partial is true if the search reached JobFilter.MaxLooked, or was hurried, before the page was full.
	Partial bool
}

func (i *insight) Search(f JobFilter) (page Page) {
	page.Next = i.scan(&f, func() bool { return len(page.Jobs) >= f.Limit }, func(j *logv1.Job) {
		own := &logv1.Job{}
		jobstore.CopyJob(own, j)
		page.Jobs = append(page.Jobs, own)
	})
	page.Partial = page.Next != 0 && len(page.Jobs) < f.Limit
	return page
}

func (i *insight) Each(f JobFilter, take func(*logv1.Job) (more bool)) (next JobID) {
	more := true
	return i.scan(&f, func() bool { return !more }, func(j *logv1.Job) { more = take(j) })
}

func (i *insight) Jobs(f JobFilter) (list []*logv1.Job, next JobID) {
	page := i.Search(f)
	for _, j := range page.Jobs {
		whole, _ := i.Job(JobID(j.Id))
		list = append(list, whole)
	}
	return list, page.Next
}

func (i *insight) CountPage(f JobFilter) (n uint64, next JobID) {
	next = i.scan(&f, func() bool { return false }, func(j *logv1.Job) {
		if n++; f.Each != nil {
			f.Each(j)
		}
	})
	return n, next
}

func (i *insight) Count(f JobFilter) (total uint64) {
	for f.MaxLooked, f.Hurry = 0, nil; ; {
		n, next := i.CountPage(f)
		if total, f.Before = total+n, next; next == 0 {
			return total
		}
	}
}

// scan passes each match to found, until full is true or the cost reaches its limit. It returns the
// last job that it looked at, or 0 if no job is left. A message is valid only during the call.
//
// The position at which a scan stops must not depend on what the caller may not see. So a job costs
// extra for its error or its key only after it has passed JobFilter.Visible. And if a scan is by
// queue or user, jobs outside its scope count for nothing: stopping at one would reveal its names.
func (i *insight) scan(f *JobFilter, full func() bool, found func(*logv1.Job)) (next JobID) {
	budget, stopped := min(cmp.Or(f.MaxLooked, mostScanned), mostScanned), false
	key, text := f.IdempotencyKey, strings.ToLower(f.ErrorContains)
	i.resolveOrigins(f)
	ids, direct := i.candidates(f)
	if direct {
		key = "" // every candidate holds it
	}
	names, askedAt := i.names(f), i.looks
	named := names.Queues != nil || names.Users != nil
	visit := func(rec *jobRec) bool {
		if !i.spend(1) {
			return false
		}
		if named && !f.inScope(rec.Job) {
			return true
		}
		if f.Hurry != nil && next != 0 && i.looks >= askedAt+looksPerPace {
			if askedAt = i.looks; f.Hurry() {
				budget = 0
			}
		}
		if stopped = budget <= 0 || full(); stopped {
			return false
		}
		budget--
		next = JobID(rec.Job.Id)
		if !f.matches(rec.Job) {
			return true
		}
		match, looks := i.matchesCostly(rec, f, key, text)
		if budget -= looks; match {
			found(rec.Job)
		}
		return i.spend(looks)
	}
	if direct {
		i.walkIDs(f, ids, visit)
	} else {
		i.walk(f, names, visit)
	}
	if !stopped {
		return 0
	}
	return next
}

// resolveOrigins lets a filter name a batch or a parent by the ID of its retry.
func (i *insight) resolveOrigins(f *JobFilter) {
	for _, id := range [...]*JobID{&f.Batch, &f.Parent} {
		if rec, ok := i.jobs.Find(uint64(*id)); ok {
			*id = OriginOf(rec.Job)
		}
	}
}

// matchesCostly tests the conditions that cost extra, and returns that cost. text is in lower case.
func (i *insight) matchesCostly(rec *jobRec, f *JobFilter, key, text string) (match bool, looks int) {
	j, match := rec.Job, true
	if f.Worker != "" && isRequeued(j) {
		match, looks = ranLast(rec, f.Worker)
	}
	if match && f.Signal != "" {
		match, looks = i.awaitsSignal(j, f.Signal), looks+looksPerKeyLookup
	}
	if match && key != "" {
		match, looks = i.keyHolder(j.User, key) == j.Id, looks+looksPerKeyLookup
	}
	if match && text != "" {
		match, looks = strings.Contains(strings.ToLower(j.Error), text), looks+len(j.Error)/errorBytesPerLook
	}
	return match, looks
}

// candidates returns the only jobs that can match, if direct lookups find them.
func (i *insight) candidates(f *JobFilter) (ids []uint64, direct bool) {
	switch {
	case f.IdempotencyKey == "":
		return slices.Clone(f.IDs), len(f.IDs) > 0
	case len(f.IDs) > 0:
		ids = slices.Clone(f.IDs)
	case f.User != "":
		ids = []uint64{i.keyHolder(f.User, f.IdempotencyKey)}
	default:
		if ids, direct = i.keyHolders(f.IdempotencyKey); !direct {
			return nil, false
		}
	}
	return slices.DeleteFunc(ids, func(id uint64) bool {
		rec, ok := i.jobs.Find(id)
		return !ok || !f.matches(rec.Job) || i.keyHolder(rec.Job.User, f.IdempotencyKey) != id
	}), true
}

// keyHolder returns the ID of the user's job with an idempotency key, or 0.
func (i *insight) keyHolder(user, key string) uint64 {
	job, _ := i.findKey(user + "\x00" + key)
	return job
}

// keyHolders is keyHolder for every user. complete is false if there are too many users.
func (i *insight) keyHolders(key string) (ids []uint64, complete bool) {
	from := ""
	for range maxKeyUsers + 1 {
		user, any := i.nextKeyUser(from)
		if !any {
			return ids, true
		}
		if id := i.keyHolder(user, key); id != 0 {
			ids = append(ids, id)
		}
		from = user + "\x01"
	}
	return nil, false
}

// nextKeyUser returns the first user with an idempotency key whose name is not before from.
func (i *insight) nextKeyUser(from string) (user string, any bool) {
	i.keys.Ascend(from, func(_ string, k *logv1.KeyRecord) bool {
		user, any = k.GetUser(), true
		return false
	})
	i.keyLog.owners.Ascend(from, func(_ string, o keysOwned) bool {
		if !any || o.user < user {
			user, any = o.user, true
		}
		return false
	})
	return user, any
}

// walkIDs is walk for the given jobs. It sorts ids.
func (i *insight) walkIDs(f *JobFilter, ids []uint64, visit func(*jobRec) bool) {
	ranges, room := f.ranges(i.lastJob), jobstore.NewRecord()
	slices.Sort(ids)
	for _, id := range slices.Backward(slices.Compact(ids)) {
		if !slices.ContainsFunc(ranges, func(r idRange) bool { return r.least <= id && id <= r.most }) {
			continue
		}
		if rec, ok := i.jobs.Look(id, room); ok && !visit(rec) {
			return
		}
	}
}

// walk visits the jobs in the ranges of the filter, highest number first, until visit returns false. A message is valid during the visit alone.
func (i *insight) walk(f *JobFilter, names jobstore.Names, visit func(*jobRec) bool) {
	if len(f.States) == 1 && f.States[0] == running {
		i.walkRunning(f, visit)
		return
	}
	active, final := f.halves()
	for _, r := range f.ranges(i.lastJob) {
		if !i.jobs.DownNamed(names, r.least, r.most, active, final, visit) {
			return
		}
	}
}

// walkRunning is walk for the running jobs alone, which the live claims name: there may be a million others.
func (i *insight) walkRunning(f *JobFilter, visit func(*jobRec) bool) {
	ids := make([]uint64, 0, i.claims.Len())
	ranges := f.ranges(i.lastJob)
	i.claims.Scan(func(_ uint64, c claim) bool {
		if slices.ContainsFunc(ranges, func(r idRange) bool { return r.least <= c.job && c.job <= r.most }) {
			ids = append(ids, c.job)
		}
		return true
	})
	slices.Sort(ids)
	for _, id := range slices.Backward(ids) {
		if rec, ok := i.jobs.FindActive(id); ok && !visit(rec) { // the others were cancelled
			return
		}
	}
}
