package cluster

import (
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/headroom"
)

// No API key can fill the leader's queue or its parking. See package headroom.

// sender returns the API key that sent a command, or "".
func (p *pending) sender() string {
	if by := p.command.GetBy(); !strings.Contains(by, ":") {
		return by
	}
	return ""
}

// queueHolders counts the commands of a class by the name of their API key. A prefix would have to
// be read from the state, which the log locks when the queue is long.
type queueHolders struct{ commands, bytes headroom.Counts[string] }

func (h *queueHolders) add(p *pending, n int) {
	h.commands.Add(p.sender(), n)
	h.bytes.Add(p.sender(), n*p.bytes)
}

// checkRoom refuses a command whose class is full, or whose API key holds too much of it. Keys are
// counted only once the class is half full, so that this costs nothing otherwise.
func (q *queue) checkRoom(p *pending) error {
	l, maxBytes := &q.loads[p.class], maxQueuedBytes
	if p.class == outputClass {
		maxBytes = maxLazyBytes
	}
	switch {
	case p.class == urgentClass, l.count < maxQueued/2 && l.bytes < maxBytes/2:
		return nil
	case l.count >= maxQueued, l.bytes > maxBytes:
		return &BusyError{RetryAfter: busyRetry}
	}
	if l.holders == nil {
		l.holders = new(queueHolders)
		for queued := range q.all() {
			if queued.class == p.class {
				l.holders.add(queued, 1)
			}
		}
	}
	key := p.sender()
	if key == "" || headroom.Admits(l.holders.commands[key], 1, l.count, maxQueued) &&
		headroom.Admits(l.holders.bytes[key], p.bytes, l.bytes, maxBytes) {
		return nil
	}
	return &BusyError{RetryAfter: busyRetry, Key: key, Table: "queued writes"}
}

// takeParkingSpace counts a claim that is about to be parked, unless there is no space for it.
func (l *leadership) takeParkingSpace(m *fsm.Machine, p *pending) error {
	if len(l.byAge) >= maxParked {
		return &BusyError{RetryAfter: busyRetry}
	}
	key := p.sender()
	if key == "" {
		return nil
	}
	holder := headroom.Of(m.Key(key))
	if !headroom.Admits(l.holders[holder], 1, len(l.byAge), maxParked) {
		return &BusyError{RetryAfter: busyRetry, Key: key, Table: "waiting claim requests"}
	}
	p.holder = holder
	l.holders.Add(holder, 1)
	return nil
}

func (l *leadership) leaveParkingSpace(p *pending) {
	if p.sender() != "" {
		l.holders.Add(p.holder, -1)
	}
}
