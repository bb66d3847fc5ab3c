package simulate

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"slices"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/trace"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Options of a simulation.
type Options struct {
	Changes Changes
	// Resimulate also when nothing is changed: how near the model comes to the recording.
	Resimulate bool
	// RunMs is how long a run takes of which the recording tells nothing; 0: not said.
	RunMs int64
	// UntilMs ends the simulation so long after its beginning; 0: when all is done.
	UntilMs int64
	// Order is how many of the first claims are listed.
	Order int
	// Progress is called often while a side is simulated. The total can grow. It can be nil.
	Progress func(side string, done, total int)
}

// Run reads a trace (or a plain snapshot), replays it as it was, and lives through its time again with the changes. Errors:
// *trace.DamagedError, *trace.MismatchError, *RefusedError, *NoServiceTimeError, and those of ctx and of the file.
func Run(ctx context.Context, path string, o Options) (*Report, error) {
	h, seen, summary, err := read(ctx, path, o.Order)
	if err != nil {
		return nil, err
	}
	report := &Report{Replay: replayOf(summary), Recorded: seen.side(seen.left, 0)}
	if o.Changes.Empty() && !o.Resimulate {
		return report, nil
	}
	if err := o.Changes.checkLimits(h.limits); err != nil {
		return nil, err
	}
	report.Warnings = o.Changes.unknownNames(h, seen.workers)
	e, err := rerun(ctx, h, o, "simulation", 0)
	if err != nil && len(report.Warnings) > 0 { // a typo may be the cause, as when an unknown queue is paused
		err = fmt.Errorf("%w. Note that %s", err, report.Warnings[0])
	}
	if err != nil {
		return nil, err
	}
	return report, report.compare(ctx, e, o)
}

// newEngine on the state with which the trace begins. The name is for Options.Progress.
func newEngine(h *history, o Options, name string) (*engine, error) {
	state, into := io.Pipe()
	defer state.Close()
	go func() {
		_, err := h.start.WriteTo(into)
		into.CloseWithError(err)
	}()
	m, err := fsm.Restore(state)
	if err != nil {
		return nil, err
	}
	e := &engine{
		m: m, h: h, changes: &o.Changes, run: o.RunMs, obs: newObserver(o.Order), beat: beatEvery, nonce: firstNonce,
		ids: map[uint64]uint64{}, former: map[uint64]uint64{}, done: map[uint64]int{}, live: map[uint64]*task{},
		names: nameSet{}, workers: map[uint64]*worker{}, byOld: map[uint64]*worker{}, early: map[uint64][]*retry{}, signals: map[uint64][]string{},
	}
	e.progress = func(done, total int) {
		if o.Progress != nil {
			o.Progress(name, done, total)
		}
	}
	for _, id := range h.retries {
		e.ids[id] = 0 // until the simulation has created it
	}
	if o.UntilMs > 0 {
		e.until = h.from + o.UntilMs
	}
	return e, nil
}

// Report of a simulation. All times are milliseconds.
type Report struct {
	Replay   Replay `json:"replay"`
	Recorded Side   `json:"recorded"`
	// Resimulated is the counterpart of Recorded: a simulation without changes that ends when the
	// recording does. It is missing if there are changes.
	Resimulated *Side `json:"resimulated,omitempty"`
	// Baseline is the counterpart of Simulated, without the changes. It is missing if there are none.
	Baseline *Side `json:"baseline,omitempty"`
	// Simulated is missing when nothing was changed and no simulation was asked for.
	Simulated *Side `json:"simulated,omitempty"`
	// Warnings name the changes to something that the recording does not have.
	Warnings []string `json:"warnings,omitempty"`
}

// Replay says how the trace was read.
type Replay struct {
	FromIndex uint64 `json:"from_index"`
	ToIndex   uint64 `json:"to_index"`
	Batches   uint64 `json:"batches"`
	Commands  uint64 `json:"commands"`
	Digest    string `json:"digest"`
	// DigestEqual to the recorded one; missing: the trace holds none.
	DigestEqual *bool `json:"digest_equal,omitempty"`
}

// Side is what was observed of one run through the time.
type Side struct {
	// FromMs and ToMs are the wall clock at the beginning and the end.
	FromMs int64 `json:"from_ms"`
	ToMs   int64 `json:"to_ms"`
	// MakespanMs from when the first job waited to the end of the last run.
	MakespanMs int64 `json:"makespan_ms"`
	Jobs       int   `json:"jobs"`   // claimed at least once
	Claims     int   `json:"claims"` // retries count again
	// Waiting and Running jobs at the end.
	Waiting int `json:"waiting"`
	Running int `json:"running"`
	// Refused jobs: the settings allow no more.
	Refused int `json:"refused"`
	// Expired jobs could not start within their start_within.
	Expired int `json:"expired"`
	// Loads counts the claims of jobs whose affinity the worker had not loaded.
	Loads  int       `json:"loads"`
	Wait   Waits     `json:"wait"`
	Queues []Waits   `json:"queues"`
	Users  []Waits   `json:"users"`
	Lanes  []LaneUse `json:"lanes"`
	Order  []claimed `json:"order,omitempty"`
}

// Waits from when a job may be claimed to its claim.
type Waits struct {
	Name   string `json:"name,omitempty"`
	Jobs   int    `json:"jobs"`
	Claims int    `json:"claims"`
	MeanMs int64  `json:"mean_ms"`
	P50Ms  int64  `json:"p50_ms"`
	P95Ms  int64  `json:"p95_ms"`
	MaxMs  int64  `json:"max_ms"`
}

// LaneUse of the sessions of one worker name: slot time in use, and slot time while the worker was there.
type LaneUse struct {
	Worker string `json:"worker"`
	Lane   string `json:"lane"`
	Claims int64  `json:"claims"`
	BusyMs int64  `json:"busy_ms"`
	SlotMs int64  `json:"slot_ms"`
	// UsedPermille of the slot time.
	UsedPermille int64 `json:"used_permille"`
}

func replayOf(s trace.Summary) Replay {
	r := Replay{FromIndex: s.From, ToIndex: s.To, Batches: s.Batches, Commands: s.Commands, Digest: hex.EncodeToString(s.Digest)}
	if s.Recorded != nil {
		equal := true // or the replay had ended with an error
		r.DigestEqual = &equal
	}
	return r
}

// side sums up. waiting jobs are those that are left.
func (o *observer) side(waiting, refused int) Side {
	s := Side{FromMs: o.from, ToMs: o.now, Jobs: len(o.jobs), Claims: o.claims, Waiting: waiting, Running: len(o.byFence) - o.cancelled,
		Refused: refused, Expired: o.expired, Loads: o.loads, Wait: o.all.sum(""), Queues: []Waits{}, Users: []Waits{}, Order: o.order}
	if o.firstWork >= 0 && o.lastEnd > 0 {
		s.MakespanMs = o.lastEnd - o.firstWork
	}
	for _, name := range sorted(o.queues) {
		s.Queues = append(s.Queues, o.queues[name].sum(name))
	}
	for _, name := range sorted(o.users) {
		s.Users = append(s.Users, o.users[name].sum(name))
	}
	s.Lanes = o.lanes()
	return s
}

func (w *waits) sum(name string) Waits {
	out := Waits{Name: name, Jobs: len(w.jobs), Claims: len(w.list)}
	list := slices.Concat(w.list, w.pending)
	if len(list) == 0 {
		return out
	}
	slices.Sort(list)
	total := int64(0)
	for _, ms := range list {
		total += ms
	}
	n := int64(len(list))
	rank := func(percent int) int64 { return list[(len(list)*percent+99)/100-1] } // nearest rank
	out.MeanMs, out.P50Ms, out.P95Ms, out.MaxMs = (total+n/2)/n, rank(50), rank(95), list[n-1]
	return out
}

// lanes sums the sessions of each worker name up, lane by lane.
func (o *observer) lanes() []LaneUse {
	type key struct{ worker, lane string }
	sums := map[key]*LaneUse{}
	running := map[uint64][]*run{}
	for _, r := range o.byFence {
		running[r.session] = append(running[r.session], r)
	}
	for _, w := range o.workers {
		end := o.now
		if w.closed {
			end = w.seen
		}
		busy := slices.Clone(w.busy)
		for _, r := range running[w.session] {
			busy[r.lane] += o.now - r.start
		}
		for i, l := range w.lanes {
			k := key{cmp.Or(w.pool, w.name), laneText(l)}
			if sums[k] == nil {
				sums[k] = &LaneUse{Worker: k.worker, Lane: k.lane}
			}
			sums[k].Claims += w.runs[i]
			sums[k].BusyMs += busy[i]
			sums[k].SlotMs += int64(l.GetSlots()) * (end - w.opened)
		}
	}
	list := []LaneUse{}
	for _, one := range sums {
		if one.SlotMs > 0 {
			one.UsedPermille = one.BusyMs * 1000 / one.SlotMs
		}
		list = append(list, *one)
	}
	slices.SortFunc(list, func(a, b LaneUse) int {
		return cmp.Or(cmp.Compare(a.Worker, b.Worker), cmp.Compare(a.Lane, b.Lane))
	})
	return list
}

func laneText(l *logv1.Lane) string {
	return scheduler.FormatLanes([]scheduler.Lane{{Chain: l.GetChain(), Slots: l.GetSlots(), MemoryBytes: l.GetMemoryBytes(), ReservedBytes: l.GetReservedBytes()}})
}
