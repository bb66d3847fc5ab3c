package history

import (
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// Query selects a range and queues: one Queue, else those with a Prefix, else the whole cluster.
type Query struct {
	Range         Range
	Queue, Prefix string
	NowMs         int64
	// Current is true if the node has applied everything up to NowMs. Otherwise the time since its
	// newest entry is unknown.
	Current bool
}

// Selects reports whether the query includes a queue.
func (q Query) Selects(queue string) bool {
	if q.Queue != "" {
		return queue == q.Queue
	}
	return strings.HasPrefix(queue, q.Prefix)
}

// Series is the result of a query.
type Series struct {
	FromMs, ToMs, StepMs int64
	// Points omits the steps that are unknown.
	Points        []Point
	LeaderChanges []int64
}

// Point is one step. For a prefix, the percentiles are those of its slowest queue.
type Point struct {
	AtMs, CoveredMs int64
	Counts[uint32]
	Wait, Run Percentiles
	// Backlog is the state at the step's end, or nil if that is unknown.
	Backlog *fsm.Backlog

	change fsm.Backlog
	whole  bool // nothing of the step is missing, so change is exact
}

// Read runs a query. The state must not change meanwhile.
func (s *Store) Read(q Query, state *fsm.Machine) Series {
	out := s.series(q)
	fillBacklogs(out.Points, state.Backlog(q.Selects))
	out.Points = slices.DeleteFunc(out.Points, func(p Point) bool { return p.CoveredMs == 0 })
	return out
}

// series has a point for every step. An unknown one covers no time.
func (s *Store) series(q Query) Series {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := &s.tiers[q.Range]
	out := Series{ToMs: max(q.NowMs, s.lastMs), StepMs: t.stepMs}
	out.FromMs = out.ToMs - out.ToMs%t.stepMs - t.keepMs + t.stepMs
	for _, at := range s.leaderChanges {
		if at >= out.FromMs {
			out.LeaderChanges = append(out.LeaderChanges, at)
		}
	}
	until := s.lastMs + 1
	if q.Current {
		until = out.ToMs + 1
	}
	steps := t.since(out.FromMs)
	for at := out.FromMs; at < until; at += t.stepMs {
		end := min(at+t.stepMs, until)
		p := Point{AtMs: at, CoveredMs: s.covered(at, end)}
		if len(steps) > 0 && steps[0].atMs == at {
			if p.CoveredMs = max(p.CoveredMs, 1); !p.read(&steps[0], q) {
				p = Point{AtMs: at}
			}
			steps = steps[1:]
		}
		p.whole = p.CoveredMs == end-at
		out.Points = append(out.Points, p)
	}
	return out
}

// read adds a step's selected queues to the point, and reports whether the step has all of them.
func (p *Point) read(s *step, q Query) bool {
	if q.Queue == "" && q.Prefix != "" {
		for i := range s.rows {
			if q.Selects(s.rows[i].queue) {
				p.add(&s.rows[i])
			}
		}
		return !s.partial
	}
	r := &s.cluster
	if q.Queue != "" {
		r = s.find(q.Queue)
	}
	if r == nil {
		return !s.partial
	}
	p.add(r)
	p.Backlog = new(r.backlog.expand())
	return true
}

func (p *Point) add(r *row) {
	p.merge(&r.Counts)
	p.Wait.merge(r.wait)
	p.Run.merge(r.run)
	p.change.Add(r.change.expand(), 1)
}

// fillBacklogs derives the backlog of steps without one from their neighbors, starting from the
// current one. Nothing is carried across a gap.
func fillBacklogs(points []Point, now fsm.Backlog) {
	known := &now
	for i := len(points) - 1; i >= 0; i-- {
		p := &points[i]
		if p.Backlog == nil {
			p.Backlog = known
		}
		if known = nil; p.whole && p.Backlog != nil {
			known = new(*p.Backlog)
			known.Add(p.change, -1)
		}
	}
	for i := 1; i < len(points); i++ {
		if p, before := &points[i], &points[i-1]; p.Backlog == nil && p.whole && before.whole && before.Backlog != nil {
			p.Backlog = new(*before.Backlog)
			p.Backlog.Add(p.change, 1)
		}
	}
}
