package main

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// tokenGap is the time between two tokens of one answer: 50 tokens/s.
	tokenGap = 20 * time.Millisecond
	// A token is its number in tokenBytes-1 digits and a space.
	tokenBytes   = 8
	tokenNumbers = 10_000_000
	// maxWriteLag is how long after the measurement a writer that is behind keeps writing.
	maxWriteLag = time.Second
	// maxSilence is how long no token may arrive before the missing ones count as lost.
	maxSilence = 30 * time.Second
	// timerSlack is how late Go's timers fire on an idle machine, at most.
	timerSlack = 1500 * time.Microsecond
)

// streamer is a running system that carries answers from their writers to their readers.
type streamer interface {
	// stream calls write and read of every answer, until ctx is done.
	stream(ctx context.Context, answers []*answer) error
	servers() []int
}

// sentAt returns the time from which the latency of something that is sent now is measured. It
// excludes the inaccuracy of the timer, but includes any further delay since it was due.
func sentAt(due time.Time) time.Time { return due.Add(min(time.Since(due), timerSlack)) }

// tokenRun is the schedule that all answers share.
type tokenRun struct {
	started    chan struct{} // closed once begin and end are set
	begin, end time.Time     // of writing

	written, read, stopped atomic.Int64 // tokens, tokens, and writers
}

// answer is one sequence of tokens with one writer and one reader. Token 0 is sent immediately and
// shows that both are connected. The others follow the schedule.
type answer struct {
	run    *tokenRun
	number int
	phase  time.Duration // spreads the answers evenly over tokenGap

	sent    []time.Time // by token; the writer owns it
	arrived []time.Time // by token; the reader owns it and partial
	partial []byte
}

func (a *answer) due(token int) time.Time {
	return a.run.begin.Add(a.phase + time.Duration(token-1)*tokenGap)
}

func (a *answer) appendToken(to []byte, token int) []byte {
	start := len(to)
	to = strconv.AppendInt(to, int64(tokenNumbers+(a.number*len(a.sent)+token)%tokenNumbers), 10)
	return append(append(to[:start], to[start+1:]...), ' ') // the leading 1 only pads with zeros
}

// write passes each token to send when it is due. send must not keep the slice.
func (a *answer) write(ctx context.Context, send func(token []byte) error) error {
	defer a.run.stopped.Add(1)
	text := a.appendToken(nil, 0)
	a.run.written.Add(1)
	if err := send(text); err != nil {
		return err
	}
	select {
	case <-a.run.started:
	case <-ctx.Done():
		return ctx.Err()
	}
	for token := 1; token < len(a.sent) && ctx.Err() == nil && time.Now().Before(a.run.end); token++ {
		time.Sleep(time.Until(a.due(token)))
		a.sent[token] = sentAt(a.due(token))
		a.run.written.Add(1)
		text = a.appendToken(text[:0], token)
		if err := send(text); err != nil {
			return err
		}
	}
	return nil
}

// read takes the next bytes of the answer. It fails unless each token arrives once and in order.
func (a *answer) read(data []byte) error {
	now := time.Now()
	a.partial = append(a.partial, data...)
	rest := a.partial
	for ; len(rest) >= tokenBytes; rest = rest[tokenBytes:] {
		var buffer [tokenBytes]byte
		token := len(a.arrived)
		if want := a.appendToken(buffer[:0], token); token == len(a.sent) || string(want) != string(rest[:tokenBytes]) {
			return fmt.Errorf("answer %d has %q in place of its token %d", a.number, rest[:tokenBytes], token)
		}
		a.arrived = append(a.arrived, now)
		a.run.read.Add(1)
	}
	a.partial = append(a.partial[:0], rest...)
	return nil
}

// await waits until done returns true, for as long as tokens keep arriving.
func (r *tokenRun) await(ctx context.Context, done func() bool) error {
	for read, since := r.read.Load(), time.Now(); !done(); pause(ctx, 10*time.Millisecond) {
		if now := r.read.Load(); now != read {
			read, since = now, time.Now()
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if time.Since(since) > maxSilence {
			return fmt.Errorf("%d of %d written tokens arrived, and then none for %v", read, r.written.Load(), maxSilence)
		}
	}
	return nil
}

// measureTokens measures the time from the write of a token to its read, in an open loop. A token
// that an overloaded system never accepted counts with its delay at the end of the measurement.
func measureTokens(ctx context.Context, system streamer, count int, length time.Duration) (outcome, error) {
	const unmeasured = 1 + int(warmUp/tokenGap)
	run, tokens := &tokenRun{started: make(chan struct{})}, unmeasured+max(1, int(length/tokenGap))
	answers := make([]*answer, count)
	for i := range answers {
		answers[i] = &answer{run: run, number: i, phase: tokenGap * time.Duration(i) / time.Duration(count),
			sent: make([]time.Time, tokens), arrived: make([]time.Time, 0, tokens)}
	}
	c := newCrew(ctx)
	c.run(func(ctx context.Context) error { return system.stream(ctx, answers) })
	var cpu float64
	err := run.await(c.ctx, func() bool { return run.read.Load() == int64(count) })
	if err == nil {
		run.begin = time.Now()
		run.end = run.begin.Add(warmUp + length + maxWriteLag)
		close(run.started)
		pause(c.ctx, warmUp)
		cpu = cpuPercent(c.ctx, system.servers(), length)
		err = run.await(c.ctx, func() bool { return run.stopped.Load() == int64(count) && run.read.Load() == run.written.Load() })
	}
	end := time.Now()
	if cause := c.end(); cause != nil {
		err = cause
	}
	if err != nil {
		return outcome{}, err
	}
	var times []time.Duration
	for _, a := range answers {
		for token := unmeasured; token < tokens; token++ {
			if token < len(a.arrived) {
				times = append(times, a.arrived[token].Sub(a.sent[token]))
			} else {
				times = append(times, end.Sub(a.due(token)))
			}
		}
	}
	return outcome{p50MS: percentileMS(times, 0.5), p99MS: percentileMS(times, 0.99), cpu: cpu}, nil
}

// cpuPercent waits for length, and returns the processes' CPU use in that time, in percent of one
// core. It returns 0 if that is unknown.
func cpuPercent(ctx context.Context, pids []int, length time.Duration) float64 {
	begin := time.Now()
	before, errBefore := cpuOf(pids)
	pause(ctx, length)
	after, errAfter := cpuOf(pids)
	if errBefore != nil || errAfter != nil {
		return 0
	}
	return (after - before) / time.Since(begin).Seconds() * 100
}
