package main

import (
	"fmt"
	"log"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/fairlane-scheduler/fairlane/internal/replaylog"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

const (
	second = 1000
	day    = 24 * 3600 * second

	success = `success{result:"done"}`
	failure = `failure{error:"down"}`
)

// world is the leader, the clients and the workers of a scenario. Commands are written in the
// protobuf text format, so that the scenarios also compile against a release that lacks some of
// their fields.
type world struct {
	recorder *replaylog.Recorder
	format   uint32
	nowMs    int64
	commands []*logv1.Command // of the next entry
	more     bool             // the last entry left work
}

type claim struct{ session, fence, job uint64 }

func newWorld() *world {
	return &world{recorder: replaylog.NewRecorder(), format: replaylog.Format, nowMs: 1_800_000_000_000}
}

// add appends a command to the next entry.
func (w *world) add(format string, args ...any) {
	c := &logv1.Command{}
	check(prototext.Unmarshal(fmt.Appendf(nil, format, args...), c))
	w.commands = append(w.commands, c)
}

// try applies the next entry, whose commands may be refused.
func (w *world) try() (results []*logv1.Result) {
	var err error
	w.nowMs++
	results, w.more, err = w.recorder.Apply(&logv1.Batch{Rules: w.format, NowMs: w.nowMs, MonotonicMs: w.nowMs, Leadership: 1, Commands: w.commands})
	check(err)
	w.commands = nil
	return results
}

// apply is try for commands that must be accepted.
func (w *world) apply() []*logv1.Result {
	results := w.try()
	for _, r := range results {
		refused := slices.ContainsFunc(r.GetEnqueue().GetOutcomes(), func(o *logv1.EnqueueOutcome) bool { return o.GetRefusal() != nil })
		if refused || r.GetRefusal() != nil || r.GetFinish().GetRefusal() != nil {
			log.Fatalf("entry %d: refused: %.300s", len(w.recorder.Entries), r)
		}
	}
	return results
}

// do adds a command, applies the entry and returns that command's result.
func (w *world) do(format string, args ...any) *logv1.Result {
	w.add(format, args...)
	results := w.apply()
	return results[len(results)-1]
}

// settle applies entries until no work is left.
func (w *world) settle() {
	for w.apply(); w.more; {
		w.apply()
	}
}

// wait moves the wall clock, and settles. The lease clock follows by at most a second for each
// entry.
func (w *world) wait(millis int64) {
	w.nowMs += millis
	w.settle()
}

// measure makes the size of the state appear in a result, through an enqueue that does not fit.
func (w *world) measure() {
	w.add(`set_settings{settings{max_state_bytes:1}}`)
	w.add(`enqueue{jobs{kind:"k"}}`)
	w.add(`set_settings{settings{max_state_bytes:%d}}`, 1<<30)
	w.try()
}

// register adds a worker with one lane for a queue and returns its session.
func (w *world) register(name, queue, options string) uint64 {
	return w.do(`register{name:%q nonce:1 lanes{chain:%q slots:10000} %s}`, name, queue, options).GetSession().GetSession()
}

// enqueue adds count jobs and returns their IDs. options returns the fields of each but its kind.
func (w *world) enqueue(count int, options func(i int) string) (ids []uint64) {
	for first := 0; first < count; first += 1000 {
		var jobs strings.Builder
		for i := first; i < min(first+1000, count); i++ {
			fmt.Fprintf(&jobs, `jobs{kind:"k" %s}`, options(i))
		}
		w.add(`enqueue{%s}`, &jobs)
	}
	for _, r := range w.apply() {
		for _, o := range r.GetEnqueue().GetOutcomes() {
			ids = append(ids, o.GetJob())
		}
	}
	return ids
}

func same(format string, args ...any) func(int) string {
	return func(int) string { return fmt.Sprintf(format, args...) }
}

func (w *world) job(format string, args ...any) uint64 { return w.enqueue(1, same(format, args...))[0] }

// claim sends count claims in one entry, and returns those that got a job.
func (w *world) claim(session uint64, count int) (claims []claim) {
	for range count {
		w.add(`claim{session:%d}`, session)
	}
	for _, r := range w.apply() {
		if c := r.GetClaim(); c.GetFence() != 0 {
			claims = append(claims, claim{session, c.GetFence(), c.GetJob().GetId()})
		}
	}
	return claims
}

// finish adds the end of each claim to the next entry.
func (w *world) finish(outcome string, claims ...claim) {
	for _, c := range claims {
		w.add(`finish{session:%d fence:%d %s}`, c.session, c.fence, outcome)
	}
}

// work claims up to count jobs and finishes them.
func (w *world) work(session uint64, count int, outcome string) {
	w.finish(outcome, w.claim(session, count)...)
	w.apply()
}

func list(ids []uint64) string { return strings.ReplaceAll(fmt.Sprint(ids), " ", ",") }

func text(bytes int) string { return strings.Repeat("x", bytes) }
