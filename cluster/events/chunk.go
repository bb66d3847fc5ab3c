package events

import (
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// chunk holds events that follow each other, in 64 bytes each. Every node keeps tens of thousands, so
// they have no pointers that the garbage collector would have to follow: each text lies once in texts,
// and neighbours have most of them in common.
type chunk struct {
	events [chunkEvents]keptEvent
	texts  []string // the first is empty
	ticks  map[int]*logv1.TickRecord
}

// keptEvent is an Event. Its texts are numbers of texts: a chunk has at most 5 for each event, and one more.
type keptEvent struct {
	index                             uint64
	wallMs                            int64
	job                               fsm.JobID
	fence                             fsm.Fence
	session                           fsm.SessionID
	epoch, place, lane                uint32
	queue, user, worker, schedule, by uint16
	kind                              fsm.EventKind
	state                             uint8
}

func (k *keptEvent) position() Position { return Position{k.epoch, k.index, k.place} }

// write an event.
func (c *chunk) write(at int, e *fsm.Event, position Position, wallMs int64, texts *texts) {
	var last keptEvent
	if at > 0 {
		last = c.events[at-1]
	}
	c.events[at] = keptEvent{
		index: position.Index, wallMs: wallMs, job: e.Job, fence: e.Fence, session: e.Session,
		epoch: position.Epoch, place: position.Place, lane: e.Lane,
		queue: texts.number(e.Queue, last.queue), user: texts.number(e.User, last.user), worker: texts.number(e.Worker, last.worker),
		schedule: texts.number(e.Schedule, last.schedule), by: texts.number(e.By, last.by),
		kind: e.Kind, state: uint8(e.State),
	}
	if e.Tick != nil {
		if c.ticks == nil {
			c.ticks = make(map[int]*logv1.TickRecord)
		}
		c.ticks[at] = e.Tick
	}
}

// size is what an event counts against the ring's bound in bytes.
func (c *chunk) size(at int) int {
	k := &c.events[at]
	bytes := eventBytes + len(c.texts[k.queue]) + len(c.texts[k.user]) + len(c.texts[k.worker]) + len(c.texts[k.schedule])
	if c.ticks != nil && c.ticks[at] != nil {
		bytes += tickBytes
	}
	return bytes
}

// texts finds the numbers of the texts of one chunk.
type texts struct {
	of      *chunk
	numbers map[string]uint16
}

// begin a chunk, which has no texts yet.
func (t *texts) begin(c *chunk) {
	if t.numbers == nil {
		t.numbers = make(map[string]uint16)
	}
	clear(t.numbers)
	t.of, c.texts = c, append(c.texts[:0], "")
}

// number of a text, which is added if it is new. Trying the likely number first saves most lookups.
func (t *texts) number(text string, likely uint16) uint16 {
	if text == "" {
		return 0
	}
	if t.of.texts[likely] == text {
		return likely
	}
	n, known := t.numbers[text]
	if !known {
		n = uint16(len(t.of.texts))
		t.of.texts, t.numbers[text] = append(t.of.texts, text), n
	}
	return n
}

// read an event into room.
func (c *chunk) read(at int, room *Event) {
	k := &c.events[at]
	*room = Event{
		Event: fsm.Event{
			Kind: k.kind, Place: k.place, Job: k.job, Queue: c.texts[k.queue], User: c.texts[k.user], State: logv1.State(k.state),
			Fence: k.fence, Session: k.session, Worker: c.texts[k.worker], Lane: k.lane, Schedule: c.texts[k.schedule], By: c.texts[k.by],
		},
		Position: k.position(), WallMs: k.wallMs,
	}
	if c.ticks != nil {
		room.Tick = c.ticks[at]
	}
}
