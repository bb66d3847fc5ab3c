// Package failures counts which jobs fail with which errors, by the hour. The counts lie in the memory of a node, which makes them of the jobs that
// ended: they are no part of the replicated state, and a node that starts counts again what retention still keeps.
package failures

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/errtext"
)

const (
	hourMs = 3_600_000
	// KeptHours are counted, besides the present one.
	KeptHours = 24
	// maxGroups of one hour have their error counted; beyond them a queue's and kind's errors are counted as one.
	maxGroups = 500
	// reservedGroups are counted for the jobs of each API key even beyond maxGroups, so that one
	// team's many kinds or errors do not hide another's.
	reservedGroups = 20
	// maxErrorBytes of an error tell it from others.
	maxErrorBytes = errtext.MaxBytes
	// lookTime between two looks: less than the 10 s for which every job that ended is kept.
	lookTime = 4 * time.Second
)

// Counts of the last hours. Its methods may be called at the same time.
type Counts struct {
	insight func() *fsm.Insight

	mu    sync.Mutex
	epoch uint32
	at    int64 // all that ended before it is counted; wall clock of the machine
	hours map[int64]*hour
}

type hour struct {
	kinds  map[Kind]*Ends
	groups map[groupKey]*Group
	// kindsBy and groupsBy count the entries that the jobs of each caller added.
	kindsBy, groupsBy map[string]int
}

// Kind of job in a queue.
type Kind struct{ Queue, Kind string }

// Ends counts jobs that succeeded, failed or timed out; Failed are the last two sorts. Jobs that were cancelled don't count.
type Ends struct {
	Ended, Failed int64
	// LastGoodMs is when the last one succeeded; 0: none did.
	LastGoodMs int64
}

type groupKey struct {
	Kind
	error string
}

// Group of jobs of one kind in one queue that failed with one error.
type Group struct {
	Kind
	Error string
	Last  string // what the last of them said, with its numbers
	Count int64
	// Worker that all of them ran on; empty: several.
	Worker string
	// Job that failed last, and when the first and the last did.
	Job             uint64
	FirstMs, LastMs int64
}

// New counts. insight copies the state of the node, in no time.
func New(insight func() *fsm.Insight) *Counts {
	return &Counts{insight: insight, hours: make(map[int64]*hour)}
}

// Follow the jobs that end until ctx does.
func (c *Counts) Follow(ctx context.Context) {
	look := time.NewTicker(lookTime)
	defer look.Stop()
	for {
		c.catchUp()
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
	}
}

// catchUp counts what ended since the last time, up to the instant before now: in the present one more may end.
func (c *Counts) catchUp() (index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	insight := c.insight()
	now, epoch := insight.Clock(), insight.Epoch()
	if now < c.at || epoch != c.epoch { // the clock was set back, or another state restored
		clear(c.hours)
		c.at, c.epoch = 0, epoch
	}
	c.at = max(c.at, now-now%hourMs-KeptHours*hourMs)
	for from := range c.hours {
		if from < now-now%hourMs-KeptHours*hourMs {
			delete(c.hours, from)
		}
	}
	insight.Ended(c.at, now, c.count)
	c.at = now
	return insight.Index()
}

func (c *Counts) count(j *logv1.Job) {
	failed := j.GetState() == logv1.State_STATE_FAILED || j.GetState() == logv1.State_STATE_TIMED_OUT
	if !failed && j.GetState() != logv1.State_STATE_SUCCEEDED {
		return
	}
	at := j.GetFinishedMs()
	h := c.hours[at-at%hourMs]
	if h == nil {
		h = &hour{kinds: make(map[Kind]*Ends), groups: make(map[groupKey]*Group), kindsBy: make(map[string]int), groupsBy: make(map[string]int)}
		c.hours[at-at%hourMs] = h
	}
	kind := Kind{j.GetQueue(), j.GetKind()}
	ends := h.kinds[kind]
	if ends == nil {
		if len(h.kinds) >= maxGroups && h.kindsBy[j.GetBy()] >= reservedGroups {
			kind.Kind = ""
			ends = h.kinds[kind]
		}
		if ends == nil {
			ends = &Ends{}
			h.kinds[kind] = ends
			h.kindsBy[j.GetBy()]++
		}
	}
	ends.Ended++
	if !failed {
		ends.LastGoodMs = at
		return
	}
	ends.Failed++
	key := groupKey{kind, sortOf(j)}
	g := h.groups[key]
	if g == nil && len(h.groups) >= maxGroups && h.groupsBy[j.GetBy()] >= reservedGroups {
		key.error = "other errors"
		g = h.groups[key]
	}
	if g == nil {
		g = &Group{Kind: kind, Error: key.error, Worker: j.GetWorker(), FirstMs: at}
		h.groups[key] = g
		h.groupsBy[j.GetBy()]++
	}
	g.Count++
	g.Job, g.LastMs, g.Last = j.GetId(), at, strings.Clone(errtext.Summary(j.GetError()))
	if g.Worker != j.GetWorker() {
		g.Worker = ""
	}
}

// sortOf error that a job ended with: its first line, in which each number is a #.
func sortOf(j *logv1.Job) string {
	text := errtext.Line(j.GetError())
	if text == "" {
		if j.GetState() == logv1.State_STATE_TIMED_OUT {
			return "timed out"
		}
		return "no error message"
	}
	var out strings.Builder
	for i, r := range text {
		switch digit := r >= '0' && r <= '9'; {
		case out.Len() >= maxErrorBytes:
			return out.String() + "…"
		case !digit:
			out.WriteRune(r)
		case i == 0 || text[i-1] < '0' || text[i-1] > '9':
			out.WriteByte('#')
		}
	}
	return strings.ToValidUTF8(out.String(), string(utf8.RuneError))
}

// Report of what ended since an instant.
type Report struct {
	Index         uint64
	Ended, Failed int64
	Groups        []Group // the most frequent first
	Hours         []Hour  // oldest first
	Kinds         map[Kind]Ends
}

// Hour that begins at an instant.
type Hour struct{ FromMs, Ended, Failed int64 }

// Since is Select for one queue, or for all if queue is empty.
func (c *Counts) Since(ms int64, queue string) Report {
	return c.Select(ms, func(k Kind) bool { return queue == "" || k.Queue == queue })
}

// Select reports the selected queues and kinds from the start of the hour that contains ms. It reads
// only the counts.
func (c *Counts) Select(ms int64, selected func(Kind) bool) Report {
	out := Report{Index: c.catchUp(), Kinds: make(map[Kind]Ends)}
	c.mu.Lock()
	defer c.mu.Unlock()
	groups := make(map[groupKey]*Group)
	for from, h := range c.hours {
		if from < ms-ms%hourMs {
			continue
		}
		sum := Hour{FromMs: from}
		for kind, ends := range h.kinds {
			if selected(kind) {
				sum.Ended += ends.Ended
				sum.Failed += ends.Failed
				all := out.Kinds[kind]
				out.Kinds[kind] = Ends{all.Ended + ends.Ended, all.Failed + ends.Failed, max(all.LastGoodMs, ends.LastGoodMs)}
			}
		}
		for key, g := range h.groups {
			if selected(key.Kind) {
				groups[key] = groups[key].with(g)
			}
		}
		out.Ended, out.Failed = out.Ended+sum.Ended, out.Failed+sum.Failed
		out.Hours = append(out.Hours, sum)
	}
	for _, g := range groups {
		out.Groups = append(out.Groups, *g)
	}
	slices.SortFunc(out.Hours, func(a, b Hour) int { return cmp.Compare(a.FromMs, b.FromMs) })
	slices.SortFunc(out.Groups, func(a, b Group) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(b.LastMs, a.LastMs), cmp.Compare(b.Job, a.Job))
	})
	return out
}

// with the counts of another hour; g may be nil. It makes a new one.
func (g *Group) with(other *Group) *Group {
	out := *other
	if g == nil {
		return &out
	}
	if g.LastMs > other.LastMs {
		out.Job, out.LastMs, out.Last = g.Job, g.LastMs, g.Last
	}
	out.Count, out.FirstMs = g.Count+other.Count, min(g.FirstMs, other.FirstMs)
	if g.Worker != other.Worker {
		out.Worker = ""
	}
	return &out
}
