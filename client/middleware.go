package fairlane

import (
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"sync/atomic"
)

// Middleware runs code around enqueues and handlers; see [Config.Middleware] and
// [WorkerMiddleware]. The first middleware in a list is the outermost. Either function can be nil.
//
// Each function must call next once, with ctx or a context derived from it, or return an error. It
// can return another error than next did. Both must be safe for concurrent use.
type Middleware struct {
	// Enqueue wraps one call of Enqueue, EnqueueMany, EnqueueAll, Chain or [Producer.Send]. The jobs
	// are followed by their callbacks ([OnFinish]). It does not apply to schedules, manual retries
	// and repairs. An error without a call of next prevents the enqueue.
	// When next returns, each job has its ID or its error. Returning nil does not hide a failed
	// enqueue from the caller, and returning an error does not undo a successful one.
	//
	// For Producer.Send it runs on its own goroutine, and Send blocks until it has called next.
	Enqueue func(ctx context.Context, jobs []*OutgoingJob, next func(context.Context) error) error
	// Handler wraps one attempt, including the codec and the store. next returns the handler's
	// error, or a [*PanicError]. The returned error determines the outcome, as described for
	// [Worker]. If it is nil although next failed, the job succeeds without a result.
	Handler func(ctx context.Context, job JobMeta, next func(context.Context) error) error
}

// StepMiddleware wraps the function of each [Step] that runs, and not one whose outcome is replayed. It
// must call next once. A [Middleware.Handler] applies it to an attempt:
//
//	return next(fairlane.WithStepMiddleware(ctx, logStep))
type StepMiddleware func(ctx context.Context, name string, next func(context.Context) error) error

type stepMiddlewareKey struct{}

// WithStepMiddleware returns a context whose steps run inside m, and inside the middleware that ctx has.
func WithStepMiddleware(ctx context.Context, m StepMiddleware) context.Context {
	return context.WithValue(ctx, stepMiddlewareKey{}, append(slices.Clip(stepLayers(ctx)), layer[string](m)))
}

func stepLayers(ctx context.Context) []layer[string] {
	layers, _ := ctx.Value(stepMiddlewareKey{}).([]layer[string])
	return layers
}

// WorkerMiddleware adds middleware for this worker's handlers. It runs inside the client's.
func WorkerMiddleware(middleware ...Middleware) WorkerOption {
	return func(c *workerConfig) { c.middleware = slices.Concat(c.middleware, layersOf(middleware, handlerLayer)) }
}

// OutgoingJob is a job that is about to be enqueued. Middleware can append to its Options.
type OutgoingJob struct {
	NewJob
	// ID is set once the job is enqueued.
	ID JobID
	// Err is set if the job could not be enqueued.
	Err error
}

// Queue returns the queue that the job's options select.
func (j *OutgoingJob) Queue() string {
	if queue := j.applied().GetQueue(); queue != "" {
		return queue
	}
	return "default"
}

// User returns the user that the job's options select.
func (j *OutgoingJob) User() string { return j.applied().GetUser() }

// Labels returns a copy of the labels that the job's options add.
func (j *OutgoingJob) Labels() map[string]string { return j.applied().GetLabels() }

func (j *OutgoingJob) applied() *newJobMessage {
	m := &newJobMessage{}
	applyOptions(m, j.Options)
	return m
}

// layer is one function of a middleware. T is what it is told about the call.
type layer[T any] func(context.Context, T, func(context.Context) error) error

func enqueueLayer(m Middleware) layer[[]*OutgoingJob] { return m.Enqueue }
func handlerLayer(m Middleware) layer[JobMeta]        { return m.Handler }

func layersOf[T any](middleware []Middleware, pick func(Middleware) layer[T]) (layers []layer[T]) {
	for _, m := range middleware {
		if f := pick(m); f != nil {
			layers = append(layers, f)
		}
	}
	return layers
}

var (
	errNextSkipped = errors.New("fairlane: a middleware returned nil without calling next; return an error to stop the call")
	errNextAgain   = errors.New("fairlane: a middleware called next twice, or after it had returned")
)

// around runs inner inside the layers. It returns only after inner has, even if a layer called next
// on another goroutine and did not wait, so that a slot is not freed while its handler runs.
func around[T any](ctx context.Context, layers []layer[T], about T, inner func(context.Context) error) (err error) {
	if len(layers) == 0 {
		return inner(ctx)
	}
	var used atomic.Bool
	done, innerErr := make(chan struct{}), errGoexit
	defer func() {
		if !used.Swap(true) {
			if err == nil {
				err = errNextSkipped
			}
			return
		}
		select {
		case <-done:
		default:
			if <-done; err == nil {
				err = innerErr // the layer cannot have seen it
			}
		}
	}()
	return layers[0](ctx, about, func(ctx context.Context) error {
		if used.Swap(true) {
			return errNextAgain
		}
		defer close(done)
		innerErr = around(ctx, layers[1:], about, inner)
		return innerErr
	})
}

// catchPanic, when deferred, turns a panic into the function's error.
func catchPanic(err *error) {
	if p := recover(); p != nil {
		*err = &PanicError{Value: p, Stack: debug.Stack()}
	}
}

// aroundEnqueue runs send inside the client's middleware. send returns an outcome for each job, or
// an error.
func (c *Client) aroundEnqueue(ctx context.Context, jobs []NewJob, send func(context.Context, []NewJob) ([]Enqueued, error)) ([]Enqueued, error) {
	outgoing := make([]*OutgoingJob, len(jobs))
	for i, job := range jobs {
		job.Options = slices.Clone(job.Options) // jobs can share one slice
		outgoing[i] = &OutgoingJob{NewJob: job}
	}
	var owners []int // of the callbacks
	for i, job := range jobs {
		if m, attached := job.inspect(); attached.callback != nil {
			outgoing, owners = append(outgoing, &OutgoingJob{NewJob: attached.callback.with(defaultUser(m.GetUser()))}), append(owners, i)
		}
	}
	callbacks := outgoing[len(jobs):]
	var outcomes []Enqueued
	var sendErr error
	err := around(ctx, c.enqueueLayers, slices.Clone(outgoing), func(ctx context.Context) error {
		changed := make([]NewJob, len(jobs))
		for i := range changed {
			changed[i] = outgoing[i].NewJob
		}
		for i, owner := range owners {
			changed[owner] = changed[owner].with(OnFinish(callbacks[i].NewJob))
		}
		outcomes, sendErr = send(ctx, changed)
		for i, job := range outgoing[:len(jobs)] {
			if sendErr != nil {
				job.Err = sendErr
			} else if job.Err = outcomes[i].Err; job.Err == nil {
				job.ID = outcomes[i].Handle.ID
			}
		}
		for i, owner := range owners {
			if callbacks[i].Err = outgoing[owner].Err; callbacks[i].Err == nil {
				callbacks[i].ID = outcomes[owner].Handle.callback
			}
		}
		return sendErr
	})
	switch {
	case err != nil:
		return outcomes, err
	case outcomes == nil && sendErr == nil: // an outer middleware hid the error of an inner one
		return nil, errors.New("fairlane: a middleware prevented the enqueue")
	}
	return outcomes, sendErr
}

// aroundOne is aroundEnqueue for one job.
func (c *Client) aroundOne(ctx context.Context, job NewJob, send func(context.Context, NewJob) (*Handle, error)) (*Handle, error) {
	outcomes, err := c.aroundEnqueue(ctx, []NewJob{job}, func(ctx context.Context, jobs []NewJob) ([]Enqueued, error) {
		h, err := send(ctx, jobs[0])
		return []Enqueued{{Handle: h}}, err
	})
	if outcomes == nil {
		return nil, err
	}
	return outcomes[0].Handle, err
}

// sendAround is Send with middleware. The middleware waits for the job's outcome, so it needs a
// goroutine. Waiting until the job is buffered keeps the order of jobs and limits these goroutines.
func (p *Producer) sendAround(ctx context.Context, job NewJob) *Pending {
	b := &batch{done: make(chan struct{})}
	outer := &Pending{producer: p, ctx: ctx, batch: b, wrapper: true}
	p.mu.Lock()
	p.wrappers[b] = struct{}{}
	p.mu.Unlock()
	buffered := make(chan struct{})
	go func() {
		defer func() {
			p.mu.Lock()
			delete(p.wrappers, b)
			p.mu.Unlock()
			close(b.done)
		}()
		defer catchPanic(&outer.answer.Err)
		outer.answer.Err = errGoexit
		outer.answer.Handle, outer.answer.Err = p.client.aroundOne(ctx, job, func(ctx context.Context, job NewJob) (*Handle, error) {
			inner := p.buffer(ctx, job)
			close(buffered)
			return inner.wait(nil)
		})
	}()
	select {
	case <-buffered:
	case <-b.done:
	}
	return outer
}
