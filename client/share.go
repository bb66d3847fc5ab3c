package fairlane

import (
	"context"
	"errors"
	"net/http"
	"time"

	"connectrpc.com/connect"
)

// How Client.Enqueue shares calls. As long as few goroutines enqueue, each makes a call of its own, at once. More of them
// give their jobs to a producer of the client, which sends together what gathers while a call is under way. That costs the
// cluster and this process a fraction of as many calls, and each job is in the log sooner.

const (
	// maxAlone calls of one job each are under way before jobs share calls.
	maxAlone = 4
	// sharePatience is how long a job waits for the shared call before it. Then the next call goes beside it: the network may
	// be slow, or the node frozen.
	sharePatience = 5 * time.Millisecond
	// mostSharedBytes of a payload. A larger job gains nothing by company, and would hold it up.
	mostSharedBytes = 64 << 10
)

// errGoAlone is the answer of a job whose own call may do better, or says more precisely what is wrong.
var errGoAlone = errors.New("fairlane: the job must be sent in a separate request")

// shares is what a producer has that Client.Enqueue uses. Producer.mu guards it.
type shares struct {
	alone int // calls of one job each under way; 0 <= alone <= maxAlone
	// timer runs from the last start of a sender or of a call. late: it is over, and nothing was queued then.
	timer *time.Timer
	late  bool
}

// newShared makes the producer of Client.Enqueue. It needs no Close: the calls end with the client.
func newShared(c *Client) *Producer {
	p := NewProducer(c)
	p.shares = &shares{}
	return p
}

// goesAlone reports whether the caller is to make a call of its own now. Then cameBack has to follow.
func (p *Producer) goesAlone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.senders > 0 || p.shares.alone == maxAlone {
		return false
	}
	p.shares.alone++
	return true
}

func (p *Producer) cameBack() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shares.alone--
}

// begin the time after which another call goes beside those under way; p.mu is held.
func (s *shares) begin(p *Producer) {
	if s.late = false; s.timer == nil {
		s.timer = time.AfterFunc(sharePatience, p.hurry)
	} else {
		s.timer.Reset(sharePatience)
	}
}

// hurry sends what waits for a call that takes long, or will wait.
func (p *Producer) hurry() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) > 0 {
		p.startSender()
	} else {
		p.shares.late = true
	}
}

// refusesForm reports that a call was refused before anything was done, for one of its jobs or because a node does not know
// such calls.
func refusesForm(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && (e.Reason == ErrInvalidArgument || e.Reason == ErrTooLarge || e.status == connect.CodeUnimplemented)
}

// mayShare reports whether calls of several callers may go through an HTTP client. A transport that is not of net/http may
// take something from the caller's context, for example a trace.
func mayShare(client *http.Client) bool {
	if client == nil {
		return true
	}
	transport := client.Transport
	if transport == nil {
		transport = http.DefaultTransport
	}
	_, plain := transport.(*http.Transport)
	return plain
}

// enqueueShared adds a job in a call of its own, or together with those of other goroutines.
func (c *Client) enqueueShared(ctx context.Context, job *newJobMessage) (*Handle, error) {
	if c.shared.goesAlone() {
		defer c.shared.cameBack()
		return c.enqueueAlone(ctx, job, false)
	}
	h, err := c.shared.add(ctx, prepared{message: job}).wait(nil)
	if errors.Is(err, errGoAlone) {
		return c.enqueueAlone(ctx, job, errors.Is(err, ErrUnknownOutcome))
	}
	return h, err
}
