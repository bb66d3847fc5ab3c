package fairlane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"time"
	"unicode/utf8"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// Buffered text is sent when it contains one of flushMarks or more than flushChars characters, or
	// when the output interval has passed. That is flushAfter, unless the handler sets another.
	flushMarks = "\n.?!,"
	flushChars = 100
	flushAfter = 250 * time.Millisecond
	// maxOutputInterval is the same in all SDKs.
	maxOutputInterval = time.Minute
	// outputBytes of one run that the cluster has not acknowledged; a Write waits when there are that many.
	outputBytes = 1 << 20
	// finishBytes of result and output together in one finish. The cluster takes 2 MiB with everything around them.
	finishBytes = 2<<20 - 64<<10
	// progressGap between two reports of one run that are sent.
	progressGap = 250 * time.Millisecond
	// messageBytes of a progress message; the cluster takes no more.
	messageBytes = 1 << 10
)

// errReturned is what Write gives when the handler to which the output belonged has returned.
var errReturned = errors.New("fairlane: the job's output is closed because the handler has returned")

// Output returns a writer for this attempt's output, which clients can read while the job runs; see
// [Client.Stream]. Buffered text is sent when it contains a newline, period, question mark,
// exclamation mark or comma, when it exceeds 100 characters, and after at most 250 ms; see
// [JobMeta.SetOutputInterval]. The remainder is sent with the handler's outcome. Each attempt starts
// with empty output, and a saved [Step] writes its output again. The cluster keeps only
// the end of long output (1 MiB by default).
//
// Write blocks while 1 MiB is unacknowledged. It returns [ErrClaimLost] or [ErrCancelled] once the
// claim is lost or the job is cancelled, the cause of the handler's context if that is done while
// Write blocks, and an error after the handler has returned. If the cluster or a proxy rejects
// output permanently, Write returns that error, and the attempt fails. The writer is safe for concurrent use,
// but a Write that blocks can be interleaved with others. A job constructed directly in a test
// discards its output, unless fairlanetest.Run records it.
//
// A Write that starts after the worker has stopped the handler for an outage also returns
// ErrClaimLost, and the job is then released; see [Worker].
func (m JobMeta) Output() io.Writer {
	if m.resume == nil {
		return io.Discard
	}
	return m.resume
}

// Token writes a piece of text to Output, for example one token of a language model.
func (m JobMeta) Token(s string) error {
	if m.resume == nil {
		return nil
	}
	_, err := m.resume.Write([]byte(s)) // without the interface, the conversion does not allocate
	return err
}

// SetOutputInterval sets how long the text of this attempt's later writes can stay buffered, from 0
// to one minute. The default is 250 ms, and 0 sends every write immediately. Punctuation and long
// text are still sent early; see [JobMeta.Output]. No interval makes a write wait for the cluster.
//
// It returns [ErrInvalidArgument] for an interval that is out of range, and is safe for concurrent use.
func (m JobMeta) SetOutputInterval(interval time.Duration) error {
	if interval < 0 || interval > maxOutputInterval {
		return invalidArgument("interval", fmt.Sprintf("must be from 0 to 1 minute, but SetOutputInterval got %v", interval))
	}
	if m.output != nil {
		m.output.sender.mu.Lock()
		defer m.output.sender.mu.Unlock()
		m.output.interval = interval
	}
	return nil
}

// Progress reports a fraction from 0 to 1 and a message, which is truncated to 1 KiB. Any other
// value is clamped, with a warning. Progress never blocks.
//
// Each report replaces the previous one and at most four per second are sent, so a report made
// just before the handler returns may never be seen.
func (m JobMeta) Progress(fraction float64, message string) {
	if m.output != nil {
		m.output.sender.session.worker.checkProgress(&m, fraction)
		m.output.report(fraction, message)
	} else if m.recorder != nil {
		m.recorder.Progress(fraction, cut(message, messageBytes))
	}
}

// output is what one run has written and the cluster has not acknowledged. sender.mu guards everything below it.
//
// base + len(kept) is all that was written; 0 <= ready <= len(kept) <= outputBytes.
type output struct {
	sender *sender
	claim  *claim

	base  uint64 // offset of kept[0]: acknowledged up to here
	kept  []byte // never changed in place: a call in flight may hold a part of it
	ready int    // bytes of kept that are to be sent now
	chars int    // characters in kept[ready:]
	due   time.Time

	progress     *fairlanev1.Progress // to be sent; nil: nothing new
	nextProgress time.Time            // not before

	interval time.Duration // how long new text can stay buffered
	timer    *time.Timer   // calls expire; nil until something has had to wait

	queued   bool          // in the sender's queue
	returned bool          // the handler has: nothing more is taken
	err      error         // nothing more is taken or sent
	rejected error         // err, if the cluster or a proxy refused a part
	room     chan struct{} // closed when kept became shorter or err was set; nil: nobody waits for that
}

// Write takes all of p, or fails.
func (o *output) Write(p []byte) (int, error) {
	s, taken := o.sender, 0
	for {
		s.mu.Lock()
		if err := o.refusal(); err != nil {
			s.mu.Unlock()
			return taken, err
		}
		n := cutRunes(p[taken:], outputBytes-len(o.kept))
		o.take(p[taken : taken+n])
		if taken += n; taken == len(p) {
			s.mu.Unlock()
			return taken, nil
		}
		o.flush()
		room := o.awaited()
		s.mu.Unlock()
		select {
		case <-room:
		case <-o.claim.ctx.Done():
			return taken, context.Cause(o.claim.ctx)
		}
	}
}

// refusal is why the output takes nothing; nil: it does. While the worker drains, a handler may still write.
func (o *output) refusal() error {
	switch {
	case o.err != nil:
		return o.err
	case o.returned:
		return errReturned
	}
	return o.over()
}

// over is why nobody wants the output of this run any more; nil: it is wanted.
func (o *output) over() error {
	if o.claim.ctx.Err() != nil {
		if cause := context.Cause(o.claim.ctx); errors.Is(cause, ErrClaimLost) || errors.Is(cause, ErrCancelled) {
			return cause
		}
	}
	if o.sender.session.ctx.Err() != nil {
		return ErrClaimLost
	}
	return nil
}

// take appends, and decides whether that is to be sent now.
func (o *output) take(p []byte) {
	if len(p) == 0 {
		return
	}
	o.kept = append(o.kept, p...)
	for _, b := range p {
		if utf8.RuneStart(b) {
			o.chars++
		}
	}
	if o.interval == 0 || o.chars > flushChars || bytes.ContainsAny(p, flushMarks) {
		o.flush()
		return
	}
	now := time.Now()
	if due := now.Add(o.interval); o.due.IsZero() || due.Before(o.due) {
		o.due = due
		o.schedule(now)
	}
}

// flush makes everything ready.
func (o *output) flush() {
	o.ready, o.chars, o.due = len(o.kept), 0, time.Time{}
	if o.ready > 0 {
		o.sender.enqueue(o)
	}
}

// urgent reports whether the text must not wait for appendGap: its interval is shorter, or it fills a
// call, so that the handler may be blocked.
func (o *output) urgent() bool {
	return len(o.kept) > 0 && o.interval < appendGap || len(o.kept) >= appendBytes
}

// report keeps the latest progress.
func (o *output) report(fraction float64, message string) {
	if math.IsNaN(fraction) {
		fraction = 0
	}
	p := &fairlanev1.Progress{Fraction: min(max(fraction, 0), 1), Message: cut(message, messageBytes)}
	s := o.sender
	s.mu.Lock()
	defer s.mu.Unlock()
	if o.refusal() != nil {
		return
	}
	o.progress = p
	o.schedule(time.Now())
}

// schedule queues the text and progress that are due, and sets the timer for the rest. Each output
// has its own timer, so the sender never visits a run that has nothing to send.
func (o *output) schedule(now time.Time) {
	var wait time.Duration
	if !o.due.IsZero() {
		if wait = o.due.Sub(now); wait <= 0 {
			o.flush()
			wait = 0
		}
	}
	if o.progress != nil {
		if until := o.nextProgress.Sub(now); until <= 0 {
			o.sender.enqueue(o)
		} else if wait == 0 || until < wait {
			wait = until
		}
	}
	switch {
	case wait == 0:
	case o.timer == nil:
		o.timer = time.AfterFunc(wait, o.expire)
	default:
		o.timer.Reset(wait)
	}
}

// expire runs when the timer fires. By then, nothing may be left to send.
func (o *output) expire() {
	o.sender.mu.Lock()
	defer o.sender.mu.Unlock()
	o.schedule(time.Now())
}

// part gives what is to be sent now, at most that many bytes; nil: nothing.
func (o *output) part(most int, now time.Time) *fairlanev1.OutputPart {
	n := cutRunes(o.kept[:o.ready], most)
	p := &fairlanev1.OutputPart{Fence: o.claim.fence, Offset: o.base, Data: o.kept[:n:n]}
	if o.progress != nil && !now.Before(o.nextProgress) {
		p.Progress = o.progress
		o.nextProgress = now.Add(progressGap)
	}
	if n == 0 && p.Progress == nil {
		return nil
	}
	return p
}

// acknowledge says that the cluster has everything below end, and this progress. It reports false when the cluster has less than
// it acknowledged before, which cannot be made good.
func (o *output) acknowledge(end uint64, p *fairlanev1.Progress) bool {
	if o.progress == p {
		o.progress = nil
	}
	if end < o.base {
		return false
	}
	if n := min(int(end-o.base), len(o.kept)); n > 0 {
		o.kept, o.base, o.ready = o.kept[n:], o.base+uint64(n), max(o.ready-n, 0)
		o.changed()
	}
	return true
}

// fail ends the output; a repetition has no effect.
func (o *output) fail(err error) {
	if o.err == nil {
		o.err, o.kept, o.ready, o.progress = err, nil, 0, nil
		if o.timer != nil {
			o.timer.Stop()
		}
		o.changed()
	}
}

func (o *output) changed() {
	if o.room != nil {
		close(o.room)
		o.room = nil
	}
}

// awaited gives the channel that the next change closes.
func (o *output) awaited() <-chan struct{} {
	if o.room == nil {
		o.room = make(chan struct{})
	}
	return o.room
}

// end closes the output of a run that has no outcome, or whose outcome is settled.
func (o *output) end() {
	o.sender.mu.Lock()
	defer o.sender.mu.Unlock()
	o.fail(errReturned)
}

// rest ends the output of a handler that has returned and gives all that is not acknowledged, to go with the outcome; nil:
// nothing. If that is more than most, it waits until enough has been sent, or ctx ends. rejected says why some output was not stored.
func (o *output) rest(ctx context.Context, most int) (rest *fairlanev1.OutputRest, rejected error) {
	s := o.sender
	for {
		s.mu.Lock()
		o.returned = true
		if err := o.over(); err != nil {
			o.fail(err) // the outcome will not be stored either
		}
		if len(o.kept) <= most || o.err != nil {
			if len(o.kept) > 0 {
				rest = &fairlanev1.OutputRest{Offset: o.base, Data: o.kept}
			}
			o.fail(errReturned)
			rejected = o.rejected
			s.mu.Unlock()
			return rest, rejected
		}
		o.flush()
		room := o.awaited()
		s.mu.Unlock()
		select {
		case <-room:
		case <-ctx.Done():
			return nil, nil
		}
	}
}

// resume takes back what rest returned, so that the sender delivers it in pieces.
func (o *output) resume(rest *fairlanev1.OutputRest) {
	o.sender.mu.Lock()
	defer o.sender.mu.Unlock()
	o.err, o.base, o.kept = nil, rest.GetOffset(), rest.GetData()
}

// reject ends an output whose bytes cannot be stored.
func (o *output) reject(err error) {
	if o.err == nil {
		o.rejected = err
		o.fail(err)
	}
}

// cutRunes gives how many bytes of p, at most so many, can be taken without splitting a character that p has whole.
func cutRunes(p []byte, most int) int {
	if len(p) <= most {
		return len(p)
	}
	for i := most; i >= 0 && i > most-utf8.UTFMax; i-- {
		if utf8.RuneStart(p[i]) {
			return i
		}
	}
	return most // not UTF-8
}

const (
	// appendParts and appendBytes of output in one call.
	appendParts = 1024
	appendBytes = 256 << 10
	// appendGap is the minimum time between the starts of two calls, unless the second is urgent.
	appendGap = 10 * time.Millisecond
	// minAppendBytes is the size down to which calls shrink if a proxy rejects them as too large.
	minAppendBytes = 1 << 10
	// appendPatience is how long calls can be rejected for another reason before their output is given up.
	appendPatience = time.Minute
	// The pause after a refusal doubles from the first to the most.
	appendPauseFirst = 250 * time.Millisecond
	appendPauseMost  = 5 * time.Second
)

// sender sends the output and progress of all runs of one session. One call is in flight at a time,
// and whatever becomes ready meanwhile shares the next one. That starts appendGap after the previous
// one at the earliest, unless an output is urgent.
//
// A call is retried unchanged until it gets a response, which is safe because every part has its
// offset. The sender has its own goroutine, so that heartbeats and outcomes never wait for it.
type sender struct {
	session *workerSession
	poke    chan struct{} // the queue is no longer empty, or has become urgent

	mu       sync.Mutex
	queue    []*output // the outputs that have something ready, oldest first
	urgent   bool      // an urgent output was queued since the queue was last empty
	nextCall time.Time // the end of the current appendGap

	// The sender's goroutine owns the rest. maxBytes of one call: minAppendBytes <= maxBytes <= appendBytes.
	maxBytes int
	// rejectedSince is when the current series of rejected calls began; zero: the last one was accepted.
	rejectedSince time.Time
}

// flight is one part on its way.
type flight struct {
	out  *output
	part *fairlanev1.OutputPart
}

func newSender(l *workerSession) *sender {
	return &sender{session: l, poke: make(chan struct{}, 1), maxBytes: appendBytes}
}

// enqueue puts an output with a ready part in the queue. s.mu is held, as for all below that do not say otherwise.
func (s *sender) enqueue(o *output) {
	if len(s.queue) == 0 {
		poke(s.poke)
	}
	if !o.queued {
		o.queued = true
		s.queue = append(s.queue, o)
	}
	if !s.urgent && o.urgent() {
		s.urgent = true
		poke(s.poke)
	}
}

// run sends until ctx ends. s.mu is not held.
func (s *sender) run(ctx context.Context) {
	var flights []flight
	var pause, wait time.Duration
	gap := time.NewTimer(appendGap)
	defer gap.Stop()
	for ctx.Err() == nil {
		clear(flights)
		flights, wait = s.gather(flights[:0])
		switch {
		case len(flights) == 0:
			if wait > 0 {
				gap.Reset(wait)
			}
			select {
			case <-gap.C:
			case <-s.poke:
			case <-ctx.Done():
			}
		case s.deliver(ctx, flights):
			pause = 0
		default:
			pause = min(max(2*pause, appendPauseFirst), appendPauseMost)
			sleep(ctx, jitter(pause))
		}
	}
}

// gather moves as much from the queue to flights as fits into one call, or returns how long the queue
// has to wait. s.mu is not held.
func (s *sender) gather(flights []flight) ([]flight, time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if len(s.queue) > 0 && !s.urgent && now.Before(s.nextCall) {
		return flights, s.nextCall.Sub(now)
	}
	room := s.maxBytes
	for len(s.queue) > 0 && len(flights) < min(appendParts, s.maxBytes/smallCall) && room > 0 {
		o := s.queue[0]
		s.queue[0] = nil
		s.queue = s.queue[1:]
		o.queued = false
		if s.dead(o) {
			continue
		}
		p := o.part(room, now)
		if p != nil {
			flights = append(flights, flight{o, p})
			room -= len(p.Data) + len(p.GetProgress().GetMessage())
		}
		if p == nil && o.ready > 0 {
			s.enqueue(o) // not even one character fits
			break
		}
	}
	s.urgent = s.urgent && len(s.queue) > 0
	if len(flights) > 0 {
		s.nextCall = now.Add(appendGap)
	}
	return flights, 0
}

// dead ends an output that nobody wants any more.
func (s *sender) dead(o *output) bool {
	err := o.over()
	if err != nil {
		o.fail(err)
	}
	return err != nil
}

// deliver sends the parts until they are answered, and reports whether all were taken. The rest of them is ready again. s.mu is
// not held.
func (s *sender) deliver(ctx context.Context, flights []flight) bool {
	l := s.session
	req := &fairlanev1.AppendOutputRequest{Session: l.id, Parts: make([]*fairlanev1.OutputPart, len(flights))}
	for i, f := range flights {
		req.Parts[i] = f.part
	}
	// The interrupt never comes; with one, the attempt is given up when the node is suspected.
	k := &call{client: l.client, limit: l.beatLimit(), harmless: true, interrupt: make(chan struct{})}
	e := l.streamCall(k)
	e.call.Call, e.bytes = &fairlanev1.WorkCall_Output{Output: req}, smallCall*len(flights)+appendBytes
	answer, streamed, err := l.callStream.carry(ctx, e)
	res := answer.GetOutput()
	if !streamed {
		res, err = do(ctx, k, (*node).AppendOutput, func(bool) *fairlanev1.AppendOutputRequest { return req })
	}
	if err == nil && len(res.GetStatuses()) != len(flights) {
		err = fmt.Errorf("fairlane: received %d statuses for %d output parts", len(res.GetStatuses()), len(flights))
	}
	if err != nil {
		l.sessionEnd(err)
		return ctx.Err() == nil && s.rejectedCall(flights, err)
	}
	s.rejectedSince = time.Time{}
	refused := 0
	for i, f := range flights {
		if e := s.settle(f, res.GetStatuses()[i], k.first); e != nil {
			refused, err = refused+1, e
		}
	}
	if refused > 0 {
		l.logger.Warn("job output rejected", "parts", refused, "of", len(flights), "err", err)
	}
	return refused == 0
}

// rejectedCall handles the rejection of a whole call, and reports whether the next one can follow
// without a pause. s.mu is not held.
func (s *sender) rejectedCall(flights []flight, err error) bool {
	tooLarge := errors.Is(err, ErrTooLarge)
	if s.rejectedSince.IsZero() {
		s.rejectedSince = time.Now()
	}
	giveUp := !errors.Is(err, ErrStateFull) && time.Since(s.rejectedSince) >= appendPatience
	switch {
	case tooLarge && s.maxBytes > minAppendBytes:
		s.maxBytes, giveUp = s.maxBytes/2, false
		s.session.logger.Warn("job output rejected; sending it in smaller pieces", "bytes", s.maxBytes, "err", err)
	case tooLarge || giveUp:
		s.rejectedSince, giveUp = time.Time{}, true
		s.session.logger.Warn("job output rejected; dropping it", "jobs", len(flights), "err", err)
	default:
		s.session.logger.Warn("job output rejected; keeping it and retrying", "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range flights {
		switch {
		case !giveUp:
		case f.part.Progress != nil && (tooLarge || len(f.part.Data) == 0):
			f.out.progress = nil // the data may fit without it
		default:
			f.out.reject(err)
		}
		s.again(f.out)
	}
	return tooLarge
}

// settle hands the answer to one part to its output and to its claim. The error is a refusal of the part. s.mu is not held.
func (s *sender) settle(f flight, status *fairlanev1.OutputStatus, sent instant) error {
	l, c := s.session, f.out.claim
	var over error
	switch status.GetStatus() {
	case fairlanev1.ClaimStatus_CLAIM_STATUS_OK:
		l.claims.renew(c, sent)
	case fairlanev1.ClaimStatus_CLAIM_STATUS_CANCELLED:
		l.claims.renew(c, sent)
		c.cancel(ErrCancelled)
		over = ErrCancelled
	case fairlanev1.ClaimStatus_CLAIM_STATUS_LOST:
		over = l.lossOf(c)
		l.lost(c, over)
	}
	refused := fromBody(status.GetError())
	if refused == nil && status.GetStatus() == fairlanev1.ClaimStatus_CLAIM_STATUS_UNSPECIFIED {
		refused = fmt.Errorf("fairlane: the response has no status for an output part")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case over != nil:
		f.out.fail(over)
		return nil
	case refused == nil:
		if !f.out.acknowledge(status.GetEnd(), f.part.Progress) {
			refused = fmt.Errorf("fairlane: the cluster has output up to offset %d but previously acknowledged offset %d", status.GetEnd(), f.out.base)
			f.out.fail(refused)
		}
	case ReasonOf(refused) == ErrStateFull:
		// Kept until there is room.
	case ReasonOf(refused) == ErrOutputGap && f.out.acknowledge(status.GetEnd(), nil):
		// Sent again from there.
	case ReasonOf(refused) == ErrOutputGap:
		f.out.fail(refused)
	default:
		f.out.reject(refused)
	}
	s.again(f.out)
	return refused
}

// again queues what is ready of an output, and waits for the rest.
func (s *sender) again(o *output) {
	if o.err != nil {
		return
	}
	if o.ready > 0 {
		s.enqueue(o)
	}
	if !o.due.IsZero() || o.progress != nil {
		o.schedule(time.Now())
	}
}
