package fairlane

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/fairlane-scheduler/fairlane/internal/notices"
)

// defaultLogger is the logger of a client without Config.Logger.
var defaultLogger = slog.New(defaultHandler{derive: func(h slog.Handler) slog.Handler { return h }})

// defaultHandler passes warnings and errors to slog.Default. It looks that logger up for each
// record, because a program may create its client before it calls slog.SetDefault.
type defaultHandler struct {
	derive func(slog.Handler) slog.Handler // adds the attributes and groups
}

func (h defaultHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && slog.Default().Enabled(ctx, level)
}

func (h defaultHandler) Handle(ctx context.Context, record slog.Record) error {
	return h.derive(slog.Default().Handler()).Handle(ctx, record)
}

func (h defaultHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return defaultHandler{func(next slog.Handler) slog.Handler { return h.derive(next).WithAttrs(attrs) }}
}

func (h defaultHandler) WithGroup(name string) slog.Handler {
	return defaultHandler{func(next slog.Handler) slog.Handler { return h.derive(next).WithGroup(name) }}
}

// logFailure logs the error that a handler returned, unless it is no failure: the handler asked to
// run later, or was told to stop. A panic is always logged.
func (l *workerSession) logFailure(c *claim, err error) {
	if err == nil {
		return
	}
	level, message := slog.LevelWarn, "attempt failed"
	_, panicked := errors.AsType[*PanicError](err)
	switch {
	case panicked:
		level, message = slog.LevelError, "handler panicked"
	case errors.Is(err, ErrSnoozed) || errors.Is(err, ErrGivenBack) || c.ctx.Err() != nil:
		return
	case errors.Is(err, ErrDiscarded):
		level, message = slog.LevelError, "job failed permanently"
	case c.raw.isLast():
		level = slog.LevelError
	}
	if len(err.Error()) > maxErrorBytes {
		err = longError{err}
	}
	l.logger.Log(c.ctx, level, message, "job", c.raw.ID, "kind", c.raw.Kind, "attempt", c.raw.Attempt, "err", err)
}

// longError limits the text of a handler's error, and still lets error trackers unwrap it.
type longError struct{ err error }

func (e longError) Error() string { return cut(e.err.Error(), maxErrorBytes) }
func (e longError) Unwrap() error { return e.err }

// progressSlack is how far rounding may take a fraction beyond 0 or 1 without a warning.
const progressSlack = 0.01

// checkProgress warns about a value that is not a fraction, such as a percentage.
func (w *Worker) checkProgress(job *JobMeta, fraction float64) {
	if fraction < -progressSlack || fraction > 1+progressSlack {
		w.warnOnce(job, "progress must be a fraction from 0 to 1, so this value was clamped; pass done/total, such as 0.42 for 42%", "value", fraction)
	}
}

// maxWarnings bounds the warnings that a client or worker remembers, because producers choose the kinds.
const maxWarnings = 1000

// warning is a message about the jobs of one kind.
type warning struct{ kind, message string }

// warnings remembers what has been logged. It is safe for concurrent use.
type warnings struct {
	mu   sync.Mutex
	seen map[warning]bool
}

// isNew records a warning, and reports whether it should be logged.
func (w *warnings) isNew(key warning) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen[key] || len(w.seen) >= maxWarnings {
		return false
	}
	if w.seen == nil {
		w.seen = map[warning]bool{}
	}
	w.seen[key] = true
	return true
}

// warnOnce logs a message for the first job of each kind.
func (w *Worker) warnOnce(job *JobMeta, message string, args ...any) {
	if w.warned.isNew(warning{job.Kind, message}) {
		w.unnamed.With("job", job.ID, "kind", job.Kind).Warn(message, args...)
	}
}

// warnOfEnqueue logs the cluster's warning about an enqueue, if any, for the first job that gets it.
func (c *Client) warnOfEnqueue(ctx context.Context, job uint64, message string) {
	if message != "" && c.warned.isNew(warning{message: message}) && !notices.Send(ctx, message) {
		c.logger.Warn(message, "job", JobID(job))
	}
}
