package fairlane

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

// DefaultLanes is used when the [Lanes] option is not set.
const DefaultLanes = "manual>*:5"

// Worker runs jobs in lanes. Register handlers, then call Run once.
//
// A handler's context is cancelled when the claim is lost (with the cause [ErrClaimLost]), the job
// is cancelled ([ErrCancelled]) or the shutdown grace period expires ([ErrDraining]). The handler
// should then return promptly. If the attempt exceeded [MaxRun], the cause is [ErrAttemptTimedOut],
// which also matches ErrClaimLost. The context's Deadline reports MaxRun, but the cluster decides
// when it has passed, and Err is context.Canceled in every case.
//
// The context is also cancelled with ErrClaimLost after three quarters of a lease without an
// acknowledged heartbeat, unless [RunThroughOutages] is set. If the handler may have observed that,
// because Err, a write or a step reported it or Done was ever called, its job is released whatever it
// returns. Otherwise its result and steps still count. See docs/features/retries-and-timeouts.md#leases.
//
// The handler's error determines the outcome. nil is a success. [Discard], [RetryAfter], [Snooze],
// [RateLimited], [GiveBack] and [ErrSuspended] have their documented effects. Any other error, or a
// panic, is a failed attempt.
//
// A worker never runs two attempts of one job concurrently. It snoozes a retry that arrives beside
// an earlier attempt. If that attempt has exceeded [MaxRun] and [StopWithin], the retry fails
// instead, so that the job moves to another worker or ends.
type Worker struct {
	client  *Client
	config  workerConfig
	unnamed *slog.Logger // config.logger without the worker's name

	handlers map[string]RawHandler
	fallback RawHandler
	declared []declared // that are not put yet; while the worker runs, its session has them
	running  bool

	reachability   reachability
	devices        devicePool
	warnedOfMemory atomic.Bool

	warned warnings
}

type workerConfig struct {
	name        string
	defaultName string // empty if the name was given
	memory      uint64
	resources   map[string]uint32
	warm        uint32
	lanes       string
	user        string
	formerGone  bool
	single      bool
	runThrough  bool
	grace       time.Duration
	stopTimeout time.Duration
	maxIdle     *time.Duration // nil: no limit
	observe     func(Event)    // nil: none
	middleware  []layer[JobMeta]
	logger      *slog.Logger

	releaseAfter map[string]time.Duration // by kind; "" stands for the others
}

// WorkerOption configures a [Worker].
type WorkerOption func(*workerConfig)

// Lanes sets the queues that the worker serves and its concurrency, for example "fast_lane:1
// manual>*:4". docs/features/workers-and-lanes.md describes the syntax.
func Lanes(lanes string) WorkerOption { return func(c *workerConfig) { c.lanes = lanes } }

// WorkerName sets the worker's name, 1 to 128 bytes. A new worker replaces a live one with the same
// name. The default combines the host name, the process ID and a random number, after the API
// key's prefix if it has one. A name that you set must already start with that prefix.
func WorkerName(name string) WorkerOption {
	return func(c *workerConfig) { c.name, c.defaultName = name, "" }
}

// WorkerMemory sets the memory budget of all lanes together, in bytes. The worker gets a job only
// if the job's [Memory] fits. The default, 0, means no limit.
func WorkerMemory(bytes uint64) WorkerOption { return func(c *workerConfig) { c.memory = bytes } }

// WorkerResources declares the worker's counted resources, at most 16, for example {"gpu": 2}. The
// worker gets a job only if enough of each resource that the job [Needs] is free. It has no
// resource that it does not declare. A handler finds its share in [JobMeta.Devices].
func WorkerResources(counts map[string]uint32) WorkerOption {
	return func(c *workerConfig) { c.resources = maps.Clone(counts) }
}

// WorkerWarm sets how many affinities, such as models, the worker keeps loaded: 1 (the default) to
// 8. The worker prefers jobs with the last n distinct affinities that it claimed.
func WorkerWarm(n uint32) WorkerOption { return func(c *workerConfig) { c.warm = n } }

// FormerGone declares that the previous process with this worker's name has exited, so that its
// jobs can be retried without waiting for their leases to expire. It corresponds to the CLI's
// --take-over.
func FormerGone() WorkerOption { return func(c *workerConfig) { c.formerGone = true } }

// OnlyUser restricts the worker to one user's jobs.
func OnlyUser(user string) WorkerOption { return func(c *workerConfig) { c.user = user } }

// SingleCalls makes the worker use unary RPCs instead of a stream. Use it for benchmarks, or behind
// a proxy that accepts streams but handles them poorly.
func SingleCalls() WorkerOption { return func(c *workerConfig) { c.single = true } }

// Grace sets the graceful shutdown period: how long handlers can keep running after Run's context
// is done. The default is 30s.
func Grace(d time.Duration) WorkerOption { return func(c *workerConfig) { c.grace = d } }

// StopWithin sets how long Run waits for handlers after it cancels their contexts. The default is
// 10s.
func StopWithin(d time.Duration) WorkerOption { return func(c *workerConfig) { c.stopTimeout = d } }

// ExitWhenIdle makes Run return nil once the worker has had no job for d and the cluster confirms
// that no job is ready for any lane. With 0, the worker runs until nothing is ready. No job is
// interrupted. By default, an idle worker keeps running. Run returns [ErrInvalidArgument] if d is
// negative. See docs/howto/graceful-shutdown.md#exit-when-idle.
func ExitWhenIdle(d time.Duration) WorkerOption { return func(c *workerConfig) { c.maxIdle = &d } }

// RunThroughOutages keeps handlers running while the worker cannot reach the cluster. By default,
// their contexts are cancelled after three quarters of a lease without an acknowledged heartbeat.
//
// In a network partition, a job can then run elsewhere while its handler still runs here, outside
// concurrency caps and named limits. The cluster still rejects that handler's result and steps.
// A cancellation or [MaxRun] reaches the handler only when the cluster is reachable again.
func RunThroughOutages() WorkerOption { return func(c *workerConfig) { c.runThrough = true } }

// Observe calls f for each worker event, on the goroutine where the event occurs. f must be fast
// and safe for concurrent use. If it panics, the worker logs that and continues.
func Observe(f func(Event)) WorkerOption { return func(c *workerConfig) { c.observe = f } }

// WorkerLogger sets the worker's logger. The default is the client's logger.
func WorkerLogger(l *slog.Logger) WorkerOption { return func(c *workerConfig) { c.logger = l } }

// NewWorker returns a worker that uses c. It does nothing until Run is called.
func NewWorker(c *Client, options ...WorkerOption) *Worker {
	cfg := workerConfig{
		lanes:       DefaultLanes,
		name:        fmt.Sprintf("%s-%d-%08x", processName(), os.Getpid(), uint32(newNonce())),
		grace:       30 * time.Second,
		stopTimeout: 10 * time.Second,
		middleware:  c.handlerLayers,
		logger:      c.logger,
	}
	cfg.defaultName, cfg.releaseAfter = cfg.name, map[string]time.Duration{}
	for _, option := range options {
		option(&cfg)
	}
	unnamed := cfg.logger
	cfg.logger = unnamed.With("worker", cfg.name)
	w := &Worker{client: c, config: cfg, unnamed: unnamed, handlers: map[string]RawHandler{}}
	w.reachability.worker = w
	w.devices.init(cfg.resources)
	return w
}

// HandleFunc registers f as the untyped handler for a job kind. It panics if the kind already has a
// handler or Run was already called.
func (w *Worker) HandleFunc(kind string, f RawHandler) {
	if w.running || w.handlers[kind] != nil {
		panic(fmt.Sprintf("fairlane: cannot register a handler for %q: one is already registered, or Run was already called", kind))
	}
	w.handlers[kind] = f
}

// HandleRest registers a fallback handler for all kinds that have no handler of their own. Without
// one, the cluster dispatches such jobs only to other workers.
func (w *Worker) HandleRest(f RawHandler) {
	if w.running || w.fallback != nil {
		panic("fairlane: cannot register a fallback handler: one is already registered, or Run was already called")
	}
	w.fallback = f
}

const (
	maxKinds     = 1000 // that a worker can name
	maxKindBytes = 128
	maxNameBytes = 128
)

// kinds that the worker names when it registers; none: it gets jobs of every kind.
func (w *Worker) kinds() (list []string) {
	if w.fallback != nil || len(w.handlers) > maxKinds {
		return nil
	}
	for kind := range w.handlers {
		if kind != "" && len(kind) <= maxKindBytes && utf8.ValidString(kind) && !strings.Contains(kind, "\x00") { // else no job can have it
			list = append(list, kind)
		}
	}
	slices.Sort(list)
	return list
}

// handler of the kind; nil: there is none.
func (w *Worker) handler(kind string) RawHandler {
	if f := w.handlers[kind]; f != nil {
		return f
	}
	return w.fallback
}

// Run claims and runs jobs until ctx is done, then shuts down gracefully and returns nil. It stops
// claiming jobs, lets handlers finish within the grace period, and releases the remaining jobs
// without counting an attempt. To shut down on SIGTERM, pass a context from signal.NotifyContext.
// With [ExitWhenIdle], Run also returns nil when the worker is idle.
//
// While Run cannot reach the cluster, it keeps retrying and logs a warning every 30 seconds.
//
// If other sessions of the API key use up its slots or sessions, for example after a crash, Run
// logs that and waits for them to end.
//
// Run returns [ErrSessionReplaced] if another process takes the worker's name, [ErrBadLanes] or
// another error if the cluster rejects the registration or a declared schedule, and
// [ErrHandlersLeft] if handlers ignore the cancellation of their contexts.
func (w *Worker) Run(ctx context.Context) error {
	if w.running {
		panic("fairlane: Run was called twice on the same worker")
	}
	w.running = true
	w.client.outages.workers.Add(1)
	defer w.client.outages.workers.Add(-1)
	return w.run(ctx)
}

// EventKind is the type of a worker [Event].
type EventKind uint8

const (
	// EventStarted means that a handler is about to be called.
	EventStarted EventKind = iota + 1
	// EventReturned means that the handler returned Err. It occupied a slot since EventStarted.
	EventReturned
	// EventFinished means that the cluster accepted the outcome.
	EventFinished
	// EventRefused means that the cluster rejected the outcome with Err, because the claim was no
	// longer valid or the job was cancelled. It also means that the result or output was rejected,
	// for example as too large, and that a failure was reported instead.
	EventRefused
	// EventReleased means that the job was released without an outcome.
	EventReleased
	// EventLost means that the claim was lost, or that an outage has interrupted the handler. Err is
	// [ErrAttemptTimedOut] after a timeout, and otherwise [ErrClaimLost] or the reason that the
	// session ended.
	EventLost
	// EventRegistered means that the worker has a new session.
	EventRegistered
	// EventDraining means that the worker has stopped claiming jobs.
	EventDraining
)

// Event is passed to the [Observe] callback. Job, Fence and Lane are set for events about a claim.
type Event struct {
	Kind    EventKind
	Session uint64
	Job     JobID
	Fence   Fence
	Lane    int
	Err     error
}
