package rpc

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/pace"
)

// wantTurn checks that request waits for a turn when trigger has run, and then responds. Before that,
// it lets the request run until ready, if that is not nil.
func wantTurn(t *testing.T, s *server, request func() error, ready func() bool, trigger func()) {
	t.Helper()
	ctx, done := limited(t), make(chan error, 1)
	if ready != nil {
		go func() { done <- request() }()
		waitUntil(t, ctx, "the request waits for a change", func() bool { return ready() && s.turns.Len() == 0 })
	}
	var holders sync.WaitGroup
	var holding atomic.Int64
	defer holders.Wait()
	held, release := context.WithCancel(ctx)
	defer release()
	slots := 2 * runtime.GOMAXPROCS(0)
	for range slots {
		holders.Go(func() {
			_ = s.turns.Take(held, pace.Line{Caller: "crowd"}, func() { holding.Add(1); <-held.Done() })
		})
	}
	waitUntil(t, ctx, "all turns are taken", func() bool { return int(holding.Load()) == slots })
	if ready == nil {
		go func() { done <- request() }()
	}
	trigger()
	waitUntil(t, ctx, "the request waits or responds", func() bool { return s.turns.Len() > slots || len(done) > 0 })
	if len(done) > 0 {
		t.Fatalf("it responded without a turn: %v", <-done)
	}
	release()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// second returns a Send that ends its stream at the second message, and reports the first.
func second[M any]() (send func(*M) error, started func() bool) {
	var sent atomic.Int64
	return func(*M) error {
		if sent.Add(1) > 1 {
			return errEnough
		}
		return nil
	}, func() bool { return sent.Load() > 0 }
}

var errEnough = errors.New("the test has enough messages")

func unlessEnough(err error) error {
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// TestResponsesTakeTurns covers the ways in which a log entry releases many responses together.
func TestResponsesTakeTurns(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t, new(leaseClock).use), limited(t)
	s := &server{node: node.Node, lead: node.Node, leaderWait: time.Minute, idleTick: time.Hour}
	running := func(t *testing.T) (id uint64, finish func()) {
		r := claimOne(t, node, strings.ReplaceAll(t.Name(), "/", "_"))
		return r.job, func() { r.end(t, node, succeed()) }
	}
	t.Run("Get", func(t *testing.T) {
		id, finish := running(t)
		wantTurn(t, s, func() error {
			_, err := getJob.serve(ctx, s, &v1.GetRequest{Id: id})
			return err
		}, nil, finish)
	})
	t.Run("Wait", func(t *testing.T) {
		id, finish := running(t)
		finish()
		wantTurn(t, s, func() error {
			_, err := s.endWait(ctx, id, 0)
			return err
		}, nil, func() {})
	})
	t.Run("WatchJob", func(t *testing.T) {
		id, finish := running(t)
		send, started := second[v1.WatchJobResponse]()
		wantTurn(t, s, func() error {
			return unlessEnough(s.followJob(ctx, &v1.WatchJobRequest{Id: id}, sink[v1.WatchJobResponse]{send: send}))
		}, started, finish)
	})
	t.Run("StreamOutput", func(t *testing.T) {
		id, finish := running(t)
		send, started := second[v1.StreamOutputResponse]()
		wantTurn(t, s, func() error {
			return unlessEnough(s.followOutput(ctx, &v1.StreamOutputRequest{Id: id, Follow: true}, sink[v1.StreamOutputResponse]{send: send}))
		}, started, finish)
	})
	t.Run("WatchEvents", func(t *testing.T) {
		id, finish := running(t)
		send, started := second[v1.WatchEventsResponse]()
		wantTurn(t, s, func() error {
			return unlessEnough(s.followEvents(ctx, &v1.WatchEventsRequest{Job: id}, eventSink{send: send}))
		}, started, finish)
	})
	t.Run("Claim", func(t *testing.T) {
		session := node.worker(t, "claimer", 1)
		wantTurn(t, s, func() error {
			_, err := claim.serve(ctx, s, &v1.ClaimRequest{Session: session, WaitMs: maxWaitMs})
			return err
		}, nil, func() {
			job := &v1.NewJob{Kind: "k", Payload: &v1.NewJob_Data{Data: make([]byte, 2*smallResponse)}}
			if _, err := node.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: job}); err != nil {
				t.Fatal(err)
			}
		})
	})
}

// TestWaitAtLaggingNode: a wait never returns an older job than the leader showed at its start.
func TestWaitAtLaggingNode(t *testing.T) {
	t.Parallel()
	node := startNode(t, new(leaseClock).use)
	s := &server{node: node.Node, lead: node.Node, leaderWait: time.Minute}
	r := claimOne(t, node, "w")
	r.end(t, node, succeed())
	_, index := s.readJob(r.job)
	if s.hasEnded(r.job, index+1000) || !s.hasEnded(r.job, index) {
		t.Error("only a state that is recent enough may end a wait")
	}
	if got, err := s.endWait(limited(t), r.job, index+1); err != nil || got.GetIndex() <= index {
		t.Errorf("a node at index %d responded with %v, %v", index, got, err)
	}
}
