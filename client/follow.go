package fairlane

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"connectrpc.com/connect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// streamSilence is how long a stream can be silent before it reconnects to another node. HTTP/1.1 does not detect a
	// dead connection, and a stream resumes from its position, so reconnecting costs only a request. The value is below
	// the 60 s after which proxies typically time out.
	streamSilence = 45 * time.Second
	// streamSettled is how long a connection has to live for the next one to be opened without a pause.
	streamSettled = pauseMost
	// streamFarewell is how long the end of a stream may follow its last message.
	streamFarewell = 100 * time.Millisecond
)

var (
	// errEnough is what take gives when nobody wants more of the stream, errLast after its last message.
	errEnough = errors.New("enough")
	errLast   = errors.New("last message")
	// errSilent ends a connection that may be dead.
	errSilent = errors.New("fairlane: the stream timed out or the node is unresponsive")
	// errCutShort is a connection that ended although the stream had not.
	errCutShort = errors.New("fairlane: the node closed the stream")
)

// streamEnd is the end of a stream, as opposed to that of a connection; err nil: it ended well.
type streamEnd struct{ err error }

func (e *streamEnd) Error() string { return "the stream was closed" }

// brokenStream is what take gives for a message that cannot be true, or not yet, so that another connection is to be tried.
type brokenStream struct{ why string }

func (e *brokenStream) Error() string { return "fairlane: " + e.why }

// takeEnd tells what take's error ends: the connection, or the stream.
func takeEnd(err error) error {
	if _, broken := errors.AsType[*brokenStream](err); broken || errors.Is(err, errCutShort) {
		return err
	}
	if errors.Is(err, errEnough) || errors.Is(err, errLast) {
		err = nil
	}
	return &streamEnd{err}
}

// follower reads one stream of the cluster over as many connections and nodes as it takes. One goroutine uses it.
type follower[Req, Res any] struct {
	client *Client
	open   func(*node, context.Context, *Req) (*connect.ServerStreamForClient[Res], error)
	// request of the next connection, which says from where to go on.
	request func() *Req
	// take is given each message. Its error ends the stream, errEnough and errLast end it well; after a *brokenStream or errCutShort it goes on with another
	// connection.
	take func(*Res) error
	// confirm is asked, by a linearizable read, when a node does not know what is to be followed: perhaps it only lags behind. Nil as answer:
	// it does. A nil function: there is nothing to know.
	confirm func(context.Context) error
	came    bool // a message, on the last connection
	opened  bool // the last connection got a response
	series  failing
}

// run reads until take has enough, a refusal is final, or ctx ends. It begins where the streams before it did.
func (f *follower[Req, Res]) run(ctx context.Context) error {
	ctx, cancel := f.client.bound(ctx)
	defer cancel()
	target, count := f.client.nodes.reader()
	var last error
	tries, pause, keyTold := 0, time.Duration(0), false
	for ctx.Err() == nil {
		began, key := f.client.clock.now(), f.client.keys.Key()
		err := f.connection(ctx, target)
		if end, ended := errors.AsType[*streamEnd](err); ended {
			return end.err
		}
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, errFailover) {
			target, count = f.client.nodes.reader()
			continue
		}
		e := fromWire(err)
		if keyRefusal(e) != nil && (f.client.keys.Renewed(key) || e.Reason == ErrKeyEnded && f.came && !keyTold) {
			keyTold = true // a stream also ends when the rights of its key change
			continue
		}
		if end := f.judge(ctx, e); end != nil {
			return end
		}
		last = e
		if f.opened && f.client.clock.now().since(began) >= attemptLimit {
			f.series = failing{} // it was idle, and an older node sends no keepalives
		}
		f.client.failed(&f.series, e)
		if f.client.clock.now().since(began) >= streamSettled {
			tries, pause, keyTold = 0, 0, false
		}
		delay := time.Duration(0) // another node can be asked at once
		if e.Reason == ErrSlowWatcher || e.Reason == ErrTooManyCalls {
			delay = e.RetryAfter
		}
		if tries++; tries%count == 0 {
			pause = min(max(2*pause, pauseFirst), pauseMost)
			delay = max(e.RetryAfter, jitter(pause))
		}
		target = f.client.nodes.after(target)
		sleep(ctx, delay)
	}
	return gaveUp(ctx, last)
}

// judge gives the error with which a refusal ends the stream; nil: it does not.
func (f *follower[Req, Res]) judge(ctx context.Context, e *Error) error {
	if e.judge() != verdictFinal {
		return nil
	}
	if (e.Reason == ErrUnknownJob || e.Reason == ErrUnknownQueue) && f.confirm != nil {
		return f.confirm(ctx)
	}
	return e
}

// connection reads from one node until the connection ends or take wants no more.
func (f *follower[Req, Res]) connection(ctx context.Context, target *node) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(streamSilence, func() { cancel(errSilent) })
	defer silence.Stop()
	defer f.client.nodes.untrack(f.client.nodes.track(target, func() { cancel(errFailover) }))
	suspected := f.client.nodes.silence(target)
	go func() {
		select {
		case <-suspected:
			cancel(errSilent)
		case <-ctx.Done():
		}
	}()
	f.came, f.opened = false, false
	stream, err := f.open(target, ctx, f.request())
	if err == nil {
		defer stream.Close()
		f.opened = len(stream.ResponseHeader()) > 0
		for stream.Receive() {
			if !f.came {
				f.came, f.series = true, failing{}
				f.client.reached()
			}
			silence.Stop() // the time that our reader takes is not the node's
			if err := f.take(stream.Msg()); err != nil {
				if errors.Is(err, errLast) {
					silence.Reset(streamFarewell)
					stream.Receive() // the end, so that the connection can be used again
				}
				return takeEnd(err)
			}
			silence.Reset(streamSilence)
		}
		if err = stream.Err(); err == nil {
			return errCutShort
		}
	}
	if cause := context.Cause(ctx); errors.Is(cause, errSilent) || errors.Is(cause, errFailover) {
		return cause
	}
	return err
}

// Chunk is a piece of a job's output, a progress report, or the notice of a wait.
type Chunk struct {
	// Attempt is the attempt that wrote the data. Each attempt's output starts at offset 0.
	Attempt int
	// Restarted reports that the previous attempt has ended and a new one has started.
	// Discard everything read so far. Data can be empty in this chunk.
	Restarted bool
	// Offset is the position of Data in the attempt's output, in bytes.
	Offset uint64
	Data   []byte
	// Skipped is the number of bytes before Offset that were dropped before they could be read,
	// because the output exceeded max_output_bytes.
	Skipped uint64
	// Progress is the latest progress report, or nil if it has not changed.
	Progress *Progress
	// Waiting reports that the job is suspended until a signal, its children or the end of a sleep.
	// Such a chunk has no data. The wait is over at the next chunk with Restarted.
	Waiting bool
}

// Progress is a progress report from a running job.
type Progress struct {
	Fraction float64 // 0 to 1
	Message  string
	At       time.Time // by the cluster's clock
}

// Stream yields a job's output from the beginning and follows it until the job finishes, across
// retries and failovers. Each byte of an attempt is yielded once and in order.
//
// The sequence ends without an error only if the job succeeded, so treat the output as valid only
// then. Otherwise its last element carries a [*JobError], or the cause of ctx. The cluster keeps only
// the end of long output, so check [Chunk.Skipped], or use [Client.StreamAll].
//
//	var text []byte
//	for chunk, err := range client.StreamAll(ctx, id) {
//		if err != nil {
//			return err
//		}
//		if chunk.Restarted {
//			text = text[:0]
//		}
//		text = append(text, chunk.Data...)
//	}
//
// There is no overall timeout. Each loop over the sequence opens its own connection and starts from
// the beginning.
func (c *Client) Stream(ctx context.Context, id JobID) iter.Seq2[Chunk, error] {
	return func(yield func(Chunk, error) bool) {
		r := &outputReader{id: id, yield: yield}
		f := &follower[fairlanev1.StreamOutputRequest, fairlanev1.StreamOutputResponse]{client: c, open: (*node).StreamOutput,
			request: r.request, take: r.take, confirm: c.knows(id)}
		err := f.run(ctx)
		if err == nil && !r.stopped {
			err = c.endOf(ctx, id, r.state)
		}
		if err != nil {
			yield(Chunk{}, err)
		}
	}
}

// Stream yields the job's output. See [Client.Stream].
func (h *Handle) Stream(ctx context.Context) iter.Seq2[Chunk, error] {
	return h.client.Stream(ctx, h.ID)
}

// StreamAll is like [Client.Stream] for readers that need the whole output. If the cluster dropped
// output before it was read, the sequence ends with [ErrOutputDropped].
func (c *Client) StreamAll(ctx context.Context, id JobID) iter.Seq2[Chunk, error] {
	return func(yield func(Chunk, error) bool) {
		for chunk, err := range c.Stream(ctx, id) {
			if chunk.Skipped > 0 {
				yield(Chunk{}, &Error{Reason: ErrOutputDropped, Message: fmt.Sprintf("the cluster dropped %d bytes of the output of job %d before they were read; "+
					"raise the cluster's max_output_bytes, or use Stream and check Chunk.Skipped", chunk.Skipped, id)})
				return
			}
			if !yield(chunk, err) {
				return
			}
		}
	}
}

// StreamAll yields the job's whole output, or an error. See [Client.StreamAll].
func (h *Handle) StreamAll(ctx context.Context) iter.Seq2[Chunk, error] {
	return h.client.StreamAll(ctx, h.ID)
}

// endOf gives the error of a job that is final; nil: it has succeeded.
func (c *Client) endOf(ctx context.Context, id JobID, s State) error {
	if s == StateSucceeded {
		return nil
	}
	job, err := c.getSealed(ctx, id)
	switch {
	case err == nil:
		return &JobError{ID: id, State: s, Message: job.GetError()}
	case errors.Is(err, ErrUnknownJob):
		return &JobError{ID: id, State: s} // its retention ended meanwhile
	}
	return err
}

// knows asks whether the cluster has the job.
func (c *Client) knows(id JobID) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := c.getSealed(ctx, id)
		return err
	}
}

// outputReader is where we are in the output of a job.
type outputReader struct {
	id    JobID
	yield func(Chunk, error) bool

	attempt  int32  // 0: nothing came yet
	offset   uint64 // the next byte that we want
	progress *fairlanev1.Progress
	given    bool  // something was given to the caller
	restart  bool  // the next chunk is the first of an attempt after another
	waited   int32 // the latest attempt whose suspension was given to the caller
	stopped  bool  // the caller wants no more
	state    State
}

func (r *outputReader) request() *fairlanev1.StreamOutputRequest {
	return &fairlanev1.StreamOutputRequest{Id: uint64(r.id), Attempt: r.attempt, Offset: r.offset, Follow: true}
}

// take checks a message against what we have and hands on what is new in it.
func (r *outputReader) take(m *fairlanev1.StreamOutputResponse) error {
	final := m.GetLast() && Final(m.GetState())
	switch {
	case m.GetAttempt() < r.attempt && final:
		return errors.New("fairlane: the attempt that was being read no longer exists because the cluster was restored from a backup; read the output again from the start")
	case m.GetAttempt() < r.attempt:
		return &brokenStream{"the node has not caught up to the latest attempt yet"}
	case m.GetAttempt() > r.attempt:
		r.attempt, r.offset, r.progress = m.GetAttempt(), 0, nil
		r.restart = r.given
	}
	data, start := m.GetData(), m.GetOffset()
	if start < r.offset {
		known := min(r.offset-start, uint64(len(data)))
		data, start = data[known:], r.offset
	}
	skipped := start - r.offset
	if skipped > m.GetSkipped() && (len(data) > 0 || m.GetLast()) {
		return &brokenStream{fmt.Sprintf("received output at offset %d, expected offset %d", start, r.offset)}
	}
	if len(data) == 0 && skipped > m.GetSkipped() {
		start, skipped = r.offset, 0 // only progress
	}
	chunk := Chunk{Attempt: int(r.attempt), Restarted: r.restart, Offset: start, Data: data, Skipped: skipped}
	if p := m.GetProgress(); p != nil && !sameProgress(p, r.progress) {
		r.progress = p
		chunk.Progress = &Progress{Fraction: p.GetFraction(), Message: p.GetMessage(), At: time.UnixMilli(p.GetAtMs())}
	}
	r.offset = start + uint64(len(data))
	if len(data) > 0 || skipped > 0 || chunk.Restarted || chunk.Progress != nil {
		r.given, r.restart = true, false
		if !r.yield(chunk, nil) {
			r.stopped = true
			return errEnough
		}
	}
	if m.GetWaiting() != nil && r.waited != r.attempt { // each connection reports it
		r.given, r.waited = true, r.attempt
		if !r.yield(Chunk{Attempt: int(r.attempt), Offset: r.offset, Waiting: true}, nil) {
			r.stopped = true
			return errEnough
		}
	}
	switch {
	case final:
		r.state = m.GetState()
		return errLast
	case m.GetLast():
		return errCutShort
	}
	return nil
}

func sameProgress(a, b *fairlanev1.Progress) bool {
	return b != nil && a.GetFraction() == b.GetFraction() && a.GetMessage() == b.GetMessage() && a.GetAtMs() == b.GetAtMs()
}
