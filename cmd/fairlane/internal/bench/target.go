package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// node is the API of one node.
type node struct {
	url     string
	jobs    fairlanev1connect.JobServiceClient
	workers fairlanev1connect.WorkerServiceClient
	queues  fairlanev1connect.QueueServiceClient
	cluster fairlanev1connect.ClusterServiceClient
}

// target is the cluster under load. Calls go to its leader, straight. Safe for many goroutines.
type target struct {
	http      *http.Client
	keys      *apikey.Source
	tls       *tlsfiles.Source // nil: without
	endpoints []string
	patience  time.Duration
	note      func(format string, args ...any)
	errors    atomic.Int64 // calls that failed and were sent again
	noted     sync.Map     // of these, the reasons that were noted

	leader atomic.Pointer[node]
	mu     sync.Mutex // held while the leader is looked for
}

// newTransport keeps connections open and does not compress.
func newTransport(settings *tls.Config) *http.Transport {
	return &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 2 * time.Second, KeepAlive: 15 * time.Second}).DialContext,
		TLSHandshakeTimeout: 5 * time.Second,
		TLSClientConfig:     settings,
		MaxIdleConnsPerHost: 2 * mostCallers,
		DisableCompression:  true,
		Protocols:           new(http.Protocols),
	}
}

// unaryHTTP is HTTP/1.1: the fastest for calls of one request and one answer.
func unaryHTTP(source *tlsfiles.Source) *http.Client {
	build := func(settings *tls.Config) *http.Transport {
		t := newTransport(settings)
		t.Protocols.SetHTTP1(true)
		return t
	}
	if source == nil {
		return &http.Client{Transport: &plainTransport{rest: build(nil)}}
	}
	return &http.Client{Transport: source.Transport(func(settings *tls.Config) tlsfiles.Transport { return build(settings) })}
}

// connection gives a client for one stream: HTTP/2, with TLS or without.
func (t *target) connection() *http.Client {
	transport := t.tls.Transport(func(settings *tls.Config) tlsfiles.Transport {
		one := newTransport(settings)
		one.Protocols.SetHTTP2(true)
		one.Protocols.SetUnencryptedHTTP2(true)
		return one
	})
	return t.keys.Client(&http.Client{Transport: transport})
}

func (t *target) node(url string) *node {
	plain := connect.WithAcceptCompression("gzip", nil, nil)
	return &node{
		url:     url,
		jobs:    fairlanev1connect.NewJobServiceClient(t.http, url, plain),
		workers: fairlanev1connect.NewWorkerServiceClient(t.http, url, plain),
		queues:  fairlanev1connect.NewQueueServiceClient(t.http, url, plain),
		cluster: fairlanev1connect.NewClusterServiceClient(t.http, url, plain),
	}
}

// UnreachableError: no node of the endpoints answers, or none of them knows a leader.
type UnreachableError struct {
	Endpoints []string
	Err       error
}

func (e *UnreachableError) Error() string {
	return fmt.Sprintf("no leader found at %s: %v. Specify the nodes of a running cluster with --endpoints, or start a temporary cluster with --self",
		strings.Join(e.Endpoints, ", "), e.Err)
}

func (e *UnreachableError) Unwrap() error { return e.Err }

// find asks the endpoints who leads, until one says so and the leader itself answers, or the time is over. failed is the node that the
// caller asked last: many callers fail at the same time, and one of them looks for all.
func (t *target) find(ctx context.Context, failed *node, limit time.Duration) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leader.Load() != failed {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := t.look(ctx)
		if err == nil {
			return nil
		}
		if !pause(ctx, 50*time.Millisecond) {
			return &UnreachableError{t.endpoints, err}
		}
	}
}

func (t *target) look(ctx context.Context) error {
	last := errors.New("no node reports being the leader")
	for _, url := range t.endpoints {
		n := t.node(url)
		s, err := status(ctx, n)
		if err != nil {
			last = err
			continue
		}
		if s.GetRole() == "leader" {
			t.leader.Store(n)
			return nil
		}
		for _, m := range s.GetMembers() {
			scheme, _, _ := strings.Cut(url, "://")
			led := t.node(scheme + "://" + m.GetApiAddress())
			if !m.GetLeader() || m.GetApiAddress() == "" {
				continue
			}
			if s, err := status(ctx, led); err == nil && s.GetRole() == "leader" {
				t.leader.Store(led)
				return nil
			}
		}
	}
	return last
}

func status(ctx context.Context, n *node) (*fairlanev1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return n.cluster.Status(ctx, &fairlanev1.StatusRequest{})
}

// do makes a call to the leader until it is answered or refused for good. The call must be one that may be sent again: numbered, or
// without effect.
func do[Res any](ctx context.Context, t *target, send func(context.Context, *node) (*Res, error)) (*Res, error) {
	began := time.Now()
	for {
		n := t.leader.Load()
		res, err := send(ctx, n)
		if err == nil {
			return res, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if !again(err) {
			return nil, explain(err)
		}
		t.repeated(err)
		if time.Since(began) > t.patience {
			return nil, fmt.Errorf("no response within %v: %w", t.patience, err)
		}
		if !pause(ctx, 20*time.Millisecond) {
			return nil, ctx.Err()
		}
		if reasonOf(err) != "BUSY" {
			if err := t.find(ctx, n, t.patience); err != nil {
				return nil, err
			}
		}
	}
}

// repeated counts a call that is sent again, and notes why, once for each reason.
func (t *target) repeated(err error) {
	t.errors.Add(1)
	reason := reasonOf(err)
	if reason == "" {
		reason = connect.CodeOf(err).String()
	}
	if _, known := t.noted.LoadOrStore(reason, true); !known {
		t.note("retrying a failed request: %v", err)
	}
}

// again reports that another attempt may be answered.
func again(err error) bool {
	if final := (*finalError)(nil); errors.As(err, &final) {
		return false
	}
	switch reasonOf(err) {
	case "BUSY", "TOO_MANY_CALLS", "NOT_LEADER", "NO_LEADER", "UNKNOWN_OUTCOME", "SHUTTING_DOWN":
		return true
	case "":
		code := connect.CodeOf(err)
		return code == connect.CodeUnavailable || code == connect.CodeUnknown || code == connect.CodeCanceled || code == connect.CodeInternal ||
			code == connect.CodeDeadlineExceeded || code == connect.CodeAborted
	}
	return false
}

// reasonOf is the cluster's stable word for an error; empty: it did not come from the cluster.
func reasonOf(err error) string {
	var remote *connect.Error
	if !errors.As(err, &remote) {
		return ""
	}
	for _, detail := range remote.Details() {
		if value, err := detail.Value(); err == nil {
			if info, ok := value.(*errdetails.ErrorInfo); ok {
				return info.GetReason()
			}
		}
	}
	return ""
}

// explain adds what to do to refusals that a benchmark runs into.
func explain(err error) error {
	switch reasonOf(err) {
	case "STATE_FULL":
		return fmt.Errorf("the benchmark stopped because it reached a cluster limit: %w. Use a smaller --waiting, --duration or --payload, or raise the setting", err)
	case "QUEUE_PAUSED", "UNKNOWN_QUEUE":
		return fmt.Errorf("the queue cannot be used: %w. Choose another one with --queue", err)
	}
	return err
}

// pause waits; false: ctx ended.
func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// makeQueue makes the queue of the run, or finds it empty.
func (r *run) makeQueue(ctx context.Context) error {
	found, err := do(ctx, r.target, func(ctx context.Context, n *node) (*fairlanev1.GetQueueResponse, error) {
		return n.queues.GetQueue(ctx, &fairlanev1.GetQueueRequest{Name: r.queue})
	})
	switch {
	case err == nil:
		if c := found.GetQueue().GetCounts(); c.GetScheduled()+c.GetPending()+c.GetRunning() > 0 {
			return fmt.Errorf("queue %s has unfinished jobs: choose an unused queue with --queue", r.queue)
		}
		return nil
	case connect.CodeOf(err) != connect.CodeNotFound:
		return fmt.Errorf("queue %s: %w", r.queue, err)
	}
	r.made = true
	return r.setQueue(ctx, &fairlanev1.QueueSettings{})
}

func (r *run) setQueue(ctx context.Context, s *fairlanev1.QueueSettings) error {
	_, err := do(ctx, r.target, func(ctx context.Context, n *node) (*fairlanev1.SetQueueResponse, error) {
		return n.queues.SetQueue(ctx, &fairlanev1.SetQueueRequest{Name: r.queue, Settings: s})
	})
	if err != nil {
		return fmt.Errorf("queue %s: %w", r.queue, err)
	}
	return nil
}

// countWaiting checks against the cluster's own count that what was acknowledged is there.
func (r *run) countWaiting(ctx context.Context, a *Account) error {
	q, err := do(ctx, r.target, func(ctx context.Context, n *node) (*fairlanev1.GetQueueResponse, error) {
		return n.queues.GetQueue(ctx, &fairlanev1.GetQueueRequest{Name: r.queue})
	})
	if err != nil {
		return fmt.Errorf("queue %s: %w", r.queue, err)
	}
	pending := q.GetQueue().GetCounts().GetPending()
	a.Lost += max(0, a.Acknowledged-pending)
	a.Twice += max(0, pending-a.Acknowledged-a.Unacknowledged)
	return nil
}

// clearQueue cancels what waits and, if the run made the queue, removes it and its history.
func (r *run) clearQueue(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	before := uint64(0)
	for {
		res, err := do(ctx, r.target, func(ctx context.Context, n *node) (*fairlanev1.CancelManyResponse, error) {
			return n.jobs.CancelMany(ctx, &fairlanev1.CancelManyRequest{
				Filter: &fairlanev1.JobFilter{Queue: r.queue, Kind: kind, States: []fairlanev1.JobState{
					fairlanev1.JobState_JOB_STATE_PENDING, fairlanev1.JobState_JOB_STATE_RUNNING,
				}}, Limit: mostBatch, BeforeId: before,
			})
		})
		if err != nil {
			return err
		}
		if before = res.GetNextBeforeId(); before == 0 {
			break
		}
	}
	if !r.made {
		return nil
	}
	if err := r.setQueue(ctx, &fairlanev1.QueueSettings{RetentionJobs: proto.Int64(0)}); err != nil {
		return err
	}
	for {
		// The history goes in steps; the queue can be deleted after the last one.
		_, err := do(ctx, r.target, func(ctx context.Context, n *node) (*fairlanev1.DeleteQueueResponse, error) {
			return n.queues.DeleteQueue(ctx, &fairlanev1.DeleteQueueRequest{Name: r.queue})
		})
		if err == nil {
			return nil
		}
		if reasonOf(err) != "QUEUE_NOT_EMPTY" || !pause(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

const (
	// calm is how long no job may be late for the leader's death to be over.
	calm = 2 * time.Second
	// leastLate is the least time from due to start that counts as late, whatever was usual before.
	leastLate = 20 * time.Millisecond
)

// killLeader kills the leader at its time in the window and starts the node again at once. restarted is closed in the end.
func (r *run) killLeader(ctx context.Context) error {
	defer close(r.restarted)
	if !r.reach(ctx, r.begun+int64(r.o.Warmup+r.o.Self.KillLeaderAt)) {
		return nil
	}
	_, leader, err := r.fleet.Leader(ctx)
	if err != nil {
		return fmt.Errorf("kill the leader: %w", err)
	}
	r.killed = r.ledger.now()
	leader.Process.Kill()
	r.note("killed the leader, %s", leader.Name)
	if err := r.fleet.Start(ctx, leader); err != nil {
		return fmt.Errorf("restart %s: %w", leader.Name, err)
	}
	r.note("%s restarted after %v", leader.Name, time.Duration(r.ledger.now()-r.killed).Round(time.Millisecond))
	return nil
}

// phases cuts the window of a run into before, during and after the leader's death. A job is late when it started later than twice the
// p99.9 of before, and not within leastLate. The death lasts until the first acknowledgement of a job that was due after it, and on to the
// last late job before the first time of calm without one.
func phases(l *ledger, w window, killed, end int64) []Phase {
	before := window{w.from, killed}
	usual := open(l, before, end)
	late := int64(leastLate)
	if p := usual.start.percentiles(); p != nil {
		late = max(late, int64(2*p.P999*1e6))
	}
	over := w.to
	l.each(func(r *record) {
		if acked := r.acked.Load(); r.due >= killed && acked != 0 {
			over = min(over, acked)
		}
	})
	calmed := false
	l.each(func(r *record) { // in the order in which they were due
		if calmed || r.due < killed || r.due >= w.to {
			return
		}
		if r.due-over > int64(calm) {
			calmed = true
			return
		}
		started := r.started.Load()
		if started == 0 || started-r.due > late {
			over = max(over, r.due+1)
		}
	})
	list := []Phase{phase("before", l, w, before, end), phase("during", l, w, window{killed, over}, end)}
	return append(list, phase("after", l, w, window{over, w.to}, end))
}

func phase(name string, l *ledger, all, w window, end int64) Phase {
	s := open(l, w, end)
	return Phase{
		Name: name, From: round(float64(w.from-all.from) / 1e9), Seconds: round(w.seconds()), Jobs: s.due,
		EnqueueMs: s.enqueue.percentiles(), StartMs: s.start.percentiles(), CycleMs: s.cycle.percentiles(),
	}
}
