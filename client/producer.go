package fairlane

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// maxManyBytes of the jobs in one call of a producer, encoded. The cluster takes 1 MiB of payloads; a larger job goes alone.
	maxManyBytes = 900 << 10
	// Bounds of a producer's queue when nothing else was said.
	usualQueueJobs  = 10_000
	usualQueueBytes = 16 << 20
)

// Enqueuer adds a job and returns once it is stored on a majority of nodes. [Client] and [Producer]
// implement it.
type Enqueuer interface {
	Enqueue(ctx context.Context, kind string, args any, options ...EnqueueOption) (*Handle, error)
}

// Producer enqueues jobs asynchronously ([Producer.Send]), preserves the order of each goroutine's
// jobs, and flushes when it is closed. It has one request in flight at a time, and meanwhile
// collects the next batch of up to 1,000 jobs and 900 KiB.
//
// Each job has its own outcome, so a rejected job does not affect the others. Jobs that one
// goroutine sends in sequence get increasing IDs. Requests are retried across failovers and
// deduplicated, so each job is added once. An idle Producer runs no goroutine. It is safe for
// concurrent use.
type Producer struct {
	client            *Client
	maxJobs, maxBytes int

	alive context.Context // ends when Close gives up
	end   context.CancelCauseFunc

	mu sync.Mutex
	// waiting for room in the queue, oldest first.
	waiting []*Pending
	// queue of what has not been sent. jobs and bytes are what it holds; 0 <= jobs <= maxJobs.
	queue       []*batch
	jobs, bytes int
	// flying are the batches on their way: at most one, unless calls are shared.
	flying []*batch
	// senders are the goroutines that send. They end when the queue is empty.
	senders int
	closed  bool
	// wrappers stand for the jobs whose middleware has not returned.
	wrappers map[*batch]struct{}

	// shares says how Client.Enqueue uses it; nil: it belongs to a program.
	shares *shares
}

// ProducerOption configures a [Producer].
type ProducerOption func(*Producer)

// QueueLimit sets how many unsent jobs and bytes a producer buffers, each at least 1. Send blocks
// while the buffer is full. A job larger than the byte limit is accepted when the buffer is empty.
// The default is 10,000 jobs and 16 MiB.
func QueueLimit(jobs, bytes int) ProducerOption {
	return func(p *Producer) { p.maxJobs, p.maxBytes = max(jobs, 1), max(bytes, 1) }
}

// NewProducer returns a producer that sends through c. Close it before the client to flush its
// jobs.
func NewProducer(c *Client, options ...ProducerOption) *Producer {
	p := &Producer{client: c, maxJobs: usualQueueJobs, maxBytes: usualQueueBytes, wrappers: map[*batch]struct{}{}}
	p.alive, p.end = context.WithCancelCause(context.Background())
	for _, option := range options {
		option(p)
	}
	return p
}

// batch is what goes out in one call, or has gone. Producer.mu guards the fields.
type batch struct {
	jobs  []*Pending // in the order of their ids; complete from take-off on
	count int        // of the jobs and their callbacks
	bytes int
	// ctx of the call and its end, from take-off on; live jobs are those for whose answer somebody may still wait. With the last one the
	// call ends.
	ctx    context.Context
	cancel context.CancelCauseFunc
	live   int
	last   error // of the last attempt that came to nothing
	over   bool
	done   chan struct{} // closed when all jobs are answered
}

// drop a job for whose answer nobody waits any more.
func (b *batch) drop() {
	if b.live--; b.live == 0 {
		b.cancel(errNobodyWaits)
	}
}

// Pending is a job that was passed to [Producer.Send]. It is safe for concurrent use.
type Pending struct {
	producer *Producer
	ctx      context.Context // of the job, until its answer
	job      prepared
	size     int // encoded, in bytes

	// joined is closed when a job that had to wait for room is in a batch, or answered. Nil: it had not to wait.
	joined chan struct{}
	batch  *batch
	// sent: an attempt that carries it is on its way, or was made and nobody can say what it did. gone: nobody waits, though it was
	// sent. answered: answer is final, as it is once batch.done is closed. Producer.mu guards all.
	sent, gone, answered bool
	answer               Enqueued
	// wrapper: it stands for the middleware around a job, and its batch is in no queue.
	wrapper bool
}

// refusedAtOnce is the batch of jobs that never got into the queue.
var refusedAtOnce = func() *batch {
	b := &batch{over: true, done: make(chan struct{})}
	close(b.done)
	return b
}()

// Enqueue adds one job. If it returns nil, the job is stored on a majority of nodes. If ctx is done
// before the job is sent, the job is dropped and Enqueue returns the context's error. If the job
// was already sent, Enqueue returns [ErrUnknownOutcome].
func (p *Producer) Enqueue(ctx context.Context, kind string, args any, options ...EnqueueOption) (*Handle, error) {
	job := NewJob{Kind: kind, Args: args, Options: options}
	if len(p.client.enqueueLayers) > 0 {
		return p.client.aroundOne(ctx, job, func(ctx context.Context, job NewJob) (*Handle, error) { return p.buffer(ctx, job).wait(nil) })
	}
	return p.buffer(ctx, job).wait(nil)
}

// Send buffers a job without waiting for the response. It blocks only while the buffer is full. The
// arguments, including a [Raw] payload, are copied before it returns. The client's first job with
// [Needs], [StartWithin] or [OnFinish] also waits for the cluster to confirm that it supports them,
// and a job for the [Store] waits until it is written.
//
// ctx applies to the job until its response arrives, as in Enqueue, so it must outlive the caller.
// All errors, including invalid arguments and a closed producer, are returned by [Pending.Wait].
func (p *Producer) Send(ctx context.Context, job NewJob) *Pending {
	if len(p.client.enqueueLayers) > 0 {
		return p.sendAround(ctx, job)
	}
	return p.buffer(ctx, job)
}

// buffer is Send without middleware.
func (p *Producer) buffer(ctx context.Context, job NewJob) *Pending {
	ready, err := p.client.prepare(ctx, job, nil)
	if err != nil {
		return (&Pending{producer: p, ctx: ctx}).refuse(err)
	}
	if ready.settled != nil {
		return &Pending{producer: p, ctx: ctx, batch: refusedAtOnce, answer: *ready.settled}
	}
	return p.add(ctx, ready)
}

// add is Send for a message that nobody else uses.
func (p *Producer) add(ctx context.Context, job prepared) *Pending {
	j := &Pending{producer: p, ctx: ctx, job: job}
	if ctx.Err() != nil {
		return j.refuse(context.Cause(ctx))
	}
	for _, message := range [...]*newJobMessage{job.message, job.callback} {
		if raw, ok := message.GetPayload().(*fairlanev1.NewJob_Data); ok {
			raw.Data = bytes.Clone(raw.Data) // the call may outlive the caller's wait
		}
	}
	j.size = job.encodedBytes()
	p.mu.Lock()
	switch {
	case p.closed:
		j.refuse(ErrClosed)
	case len(p.waiting) == 0 && p.fits(j):
		p.join(j)
	default:
		j.joined = make(chan struct{})
		p.waiting = append(p.waiting, j)
	}
	p.mu.Unlock()
	if j.joined == nil {
		return j
	}
	select {
	case <-j.joined:
	case <-ctx.Done():
		p.leaveLine(j)
	}
	return j
}

// refuse answers a job that is in no batch.
func (j *Pending) refuse(err error) *Pending {
	j.batch, j.answer.Err = refusedAtOnce, err
	return j
}

// fits reports whether the queue has room for the job; p.mu is held.
func (p *Producer) fits(j *Pending) bool {
	return p.jobs == 0 || p.jobs < p.maxJobs && p.bytes+j.size <= p.maxBytes
}

// join puts a job at the end of the queue and sees to it that somebody sends; p.mu is held.
func (p *Producer) join(j *Pending) {
	var b *batch
	if n := len(p.queue); n > 0 {
		b = p.queue[n-1]
	}
	if b == nil || b.count+j.job.count() > maxMany || len(b.jobs) > 0 && b.bytes+j.size > maxManyBytes {
		b = &batch{done: make(chan struct{})}
		p.queue = append(p.queue, b)
	}
	j.batch = b
	b.jobs = append(b.jobs, j)
	b.count += j.job.count()
	b.bytes += j.size
	p.jobs++
	p.bytes += j.size
	if p.senders == 0 || p.shares != nil && p.shares.late {
		p.startSender()
	}
}

// startSender starts a goroutine that sends until the queue is empty; p.mu is held.
func (p *Producer) startSender() {
	p.senders++
	if p.shares != nil {
		p.shares.begin(p)
	}
	go p.run()
}

// admit lets those in who wait for room, as far as there is some; p.mu is held.
func (p *Producer) admit() {
	n := 0
	for n < len(p.waiting) && p.fits(p.waiting[n]) {
		p.join(p.waiting[n])
		close(p.waiting[n].joined)
		n++
	}
	p.waiting = dropFirst(p.waiting, n)
}

// dropFirst n elements, and the memory behind them.
func dropFirst[T any](list []*T, n int) []*T {
	clear(list[:n])
	if n == len(list) {
		return list[:0]
	}
	return list[n:]
}

// Wait blocks until the job is stored on a majority of nodes or has failed to enqueue. If ctx is
// done first, Wait returns the context's error and the job is still sent. Wait can be called more
// than once.
func (j *Pending) Wait(ctx context.Context) (*Handle, error) {
	h, err := j.wait(ctx.Done())
	if err == errStoppedWaiting {
		return nil, context.Cause(ctx)
	}
	return h, err
}

// gatherYields bounds how often the sender steps aside, before a call, for goroutines that add jobs.
const gatherYields = 8

type newJobMessage = fairlanev1.NewJob

var (
	// errStoppedWaiting is what Pending.wait gives when the one who waits goes.
	errStoppedWaiting = errors.New("fairlane: the caller stopped waiting")
	// errNobodyWaits ends a call whose jobs have all been left.
	errNobodyWaits = errors.New("fairlane: all callers stopped waiting for the request")
)

// wait for the answer, for the end of the job's context, or until the caller goes.
func (j *Pending) wait(gone <-chan struct{}) (*Handle, error) {
	select {
	case <-j.batch.done:
		return j.answer.Handle, j.answer.Err
	case <-j.ctx.Done():
		return j.leave()
	case <-gone:
		if j.ctx.Err() != nil { // often the same context
			return j.leave()
		}
		return nil, errStoppedWaiting
	}
}

// leave ends the job after its context has ended: it comes out of the queue, or is left to its fate.
func (j *Pending) leave() (*Handle, error) {
	p, b := j.producer, j.batch
	if j.wrapper { // the job inside the middleware leaves, and knows whether it was sent
		<-b.done
		return j.answer.Handle, j.answer.Err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case b.over, j.answered:
		return j.answer.Handle, j.answer.Err
	case b.cancel == nil:
		j.answered, j.answer.Err = true, context.Cause(j.ctx)
		p.takeOut(j)
		return nil, j.answer.Err
	case !j.sent: // all attempts came to nothing, and the next will be made without it
		j.answered, j.answer.Err = true, gaveUp(j.ctx, b.last)
		b.drop()
		return nil, j.answer.Err
	case !j.gone:
		j.gone = true
		b.drop()
	}
	return nil, unknownOutcome(context.Cause(j.ctx))
}

// takeOut removes a job from the queue; p.mu is held.
func (p *Producer) takeOut(j *Pending) {
	b := j.batch
	i := slices.Index(b.jobs, j)
	b.jobs = slices.Delete(b.jobs, i, i+1)
	b.count -= j.job.count()
	b.bytes -= j.size
	p.jobs--
	p.bytes -= j.size
	if len(b.jobs) == 0 {
		i := slices.Index(p.queue, b)
		p.queue = slices.Delete(p.queue, i, i+1)
		b.over = true
		close(b.done)
	}
	p.admit()
}

// leaveLine takes out a job that waits for room; it may have got in meanwhile.
func (p *Producer) leaveLine(j *Pending) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiting, j); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
		j.refuse(context.Cause(j.ctx))
		p.admit() // a smaller one behind it may fit
	}
}

// group is a part of a batch that goes in one call.
type group struct {
	jobs []*Pending
	// unknown: an earlier call may have added them. Their keys see to it that the next one does not do so again.
	unknown bool
}

// run sends one batch after the other until nothing is left.
func (p *Producer) run() {
	for b := p.takeOff(); b != nil; b = p.takeOff() {
		groups := []group{{jobs: b.jobs}}
		for len(groups) > 0 {
			again := p.send(b.ctx, groups[0])
			groups = append(again, groups[1:]...)
		}
		p.mu.Lock()
		b.over = true
		p.flying = slices.DeleteFunc(p.flying, func(one *batch) bool { return one == b })
		p.mu.Unlock()
		b.cancel(nil)
		close(b.done)
	}
}

// gather lets goroutines that are ready to run add their jobs: those whose jobs were just answered come back with the next ones.
// Without it two halves of them take turns. A timer was no better: it holds up a lone caller, and gathers fewer.
func (p *Producer) gather() {
	before := -1
	for range gatherYields {
		p.mu.Lock()
		jobs := p.jobs
		p.mu.Unlock()
		if jobs == before || jobs >= maxMany {
			return
		}
		before = jobs
		runtime.Gosched()
	}
}

// takeOff gives the next batch; nil: there is none, and the goroutine ends.
func (p *Producer) takeOff() *batch {
	p.gather()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) == 0 {
		p.senders--
		return nil
	}
	b := p.queue[0]
	p.queue = dropFirst(p.queue, 1)
	p.jobs -= len(b.jobs)
	p.bytes -= b.bytes
	b.live = len(b.jobs)
	b.ctx, b.cancel = context.WithCancelCause(p.alive)
	p.flying = append(p.flying, b)
	if p.shares != nil {
		p.shares.begin(p)
	}
	p.admit()
	return b
}

// send makes one call for the jobs and answers those that it decided. It gives the groups that are still to be sent, in order.
func (p *Producer) send(ctx context.Context, g group) (again []group) {
	p.mu.Lock()
	jobs, keyed := unanswered(g.jobs), 0
	p.mu.Unlock()
	if len(jobs) == 0 {
		return nil
	}
	for _, j := range jobs {
		if j.keyed() {
			keyed++
		}
	}
	how := change{keyed: keyed == len(jobs), failed: func(why error, unknown bool) {
		if !unknown && !g.unknown {
			p.notSent(jobs, why)
		}
	}}
	outcomes, err := p.client.sendMany(ctx, how, false, func() (list []prepared) {
		jobs, list = p.attempt(jobs)
		return list
	})
	if err == nil && heldBack(outcomes) {
		return p.isolate(jobs, firstCause(outcomes), g.unknown)
	}
	if err == nil {
		p.answer(jobs, func(i int) Enqueued { return outcomes[i] })
		return nil
	}
	if p.shares != nil && refusesForm(err) {
		err = errGoAlone
	}
	tooLarge := ReasonOf(err) == ErrTooLarge // not inside an unknown outcome, which must not be resent
	switch {
	case errors.Is(err, ErrUnknownOutcome):
	case g.unknown:
		err = unknownOutcome(err)
	default:
		p.notSent(jobs, nil)
	}
	if i, bad := badJob(err, len(jobs)); bad {
		p.refuse(jobs[i:i+1], aboutOneJob(err, i))
		return []group{{jobs: slices.Concat(jobs[:i], jobs[i+1:])}}
	}
	switch {
	case tooLarge && len(jobs) > 1:
		half := len(jobs) / 2
		return []group{{jobs[:half], g.unknown}, {jobs[half:], g.unknown}}
	case errors.Is(err, ErrUnknownOutcome) && keyed > 0 && keyed < len(jobs) && ctx.Err() == nil:
		// The session is over. What a key protects may be sent again in another one.
		rest := group{unknown: true}
		var bare []*Pending
		for _, j := range jobs {
			if j.keyed() {
				rest.jobs = append(rest.jobs, j)
			} else {
				bare = append(bare, j)
			}
		}
		p.refuse(bare, err)
		return []group{rest}
	}
	p.refuse(jobs, err)
	return nil
}

// isolate splits a call that callbacks made atomic around the job that was rejected. The rest is
// halved, so that many rejections do not resend it many times.
func (p *Producer) isolate(jobs []*Pending, bad int, unknown bool) []group {
	if !unknown {
		p.notSent(jobs, nil)
	}
	half := (bad + 1 + len(jobs)) / 2
	return []group{{jobs[:bad], unknown}, {jobs[bad : bad+1], unknown}, {jobs[bad+1 : half], unknown}, {jobs[half:], unknown}}
}

// unanswered gives those of the jobs whose answers are not final; p.mu is held.
func unanswered(jobs []*Pending) []*Pending {
	return slices.DeleteFunc(jobs, func(j *Pending) bool { return j.answered })
}

// attempt gives what the next attempt of a call carries. A job whose former attempt may have taken place stays in it, so that a
// number always brings the same jobs then.
func (p *Producer) attempt(jobs []*Pending) ([]*Pending, []prepared) {
	p.mu.Lock()
	defer p.mu.Unlock()
	jobs = unanswered(jobs)
	list := make([]prepared, len(jobs))
	for i, j := range jobs {
		j.sent, list[i] = true, j.job
	}
	return jobs, list
}

// notSent says that no attempt for the jobs did anything; why is that of the last one, if it may interest who leaves.
func (p *Producer) notSent(jobs []*Pending, why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, j := range jobs {
		j.sent, j.batch.last = false, why
		if j.gone {
			j.answered, j.answer.Err = true, gaveUp(j.ctx, why)
		}
	}
}

// answer the jobs, except those that were left before they were sent.
func (p *Producer) answer(jobs []*Pending, outcome func(i int) Enqueued) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, j := range jobs {
		if j.answered {
			continue
		}
		j.answered, j.answer = true, outcome(i)
		if !j.gone {
			j.batch.drop()
		}
	}
}

func (p *Producer) refuse(jobs []*Pending, err error) {
	p.answer(jobs, func(int) Enqueued { return Enqueued{Err: err} })
}

func (j *Pending) keyed() bool { return j.job.keyed() }

// badJob finds the one job for which a whole call was refused, before anything was done.
func badJob(err error, jobs int) (index int, found bool) {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Reason != ErrInvalidArgument && e.Reason != ErrTooLarge {
		return 0, false
	}
	rest, ok := strings.CutPrefix(e.Metadata["field"], "jobs[")
	digits, _, closed := strings.Cut(rest, "]")
	index, wrong := strconv.Atoi(digits)
	return index, ok && closed && wrong == nil && index >= 0 && index < jobs
}

// aboutOneJob is the same error as the call of that job alone gets.
func aboutOneJob(err error, index int) error {
	e, _ := errors.AsType[*Error](err)
	one, name := *e, "jobs["+strconv.Itoa(index)+"]"
	one.Message = strings.Replace(e.Message, name, "job", 1)
	one.Metadata = maps.Clone(e.Metadata)
	one.Metadata["field"] = strings.Replace(e.Metadata["field"], name, "job", 1)
	return &one
}

// Flush blocks until every buffered or in-flight job has its outcome, or returns the context's
// error. Use [Pending.Wait] to read the outcomes. Flush does not speed anything up, because a
// producer never delays a job.
func (p *Producer) Flush(ctx context.Context) error {
	p.mu.Lock()
	batches := slices.AppendSeq(slices.Concat(p.queue, p.flying), maps.Keys(p.wrappers))
	p.mu.Unlock()
	for _, b := range batches {
		select {
		case <-b.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// Close rejects new jobs, and those blocked on a full buffer, with [ErrClosed], and waits for the
// outcomes of the rest. If ctx is done first, unsent jobs fail with ErrClosed, sent jobs fail with
// [ErrUnknownOutcome], and Close returns the context's error. Close can be called more than once.
func (p *Producer) Close(ctx context.Context) error {
	p.mu.Lock()
	p.closed = true
	for _, j := range p.waiting {
		j.refuse(ErrClosed)
		close(j.joined)
	}
	p.waiting = nil
	p.mu.Unlock()
	err := p.Flush(ctx)
	if err != nil {
		p.end(ErrClosed)
		_ = p.Flush(context.Background()) // every call has ended
	}
	return err
}
