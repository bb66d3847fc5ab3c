package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

func TestCallForwardedToADeposedLeader(t *testing.T) {
	t.Parallel()
	numbered := &v1.CancelRequest{Id: 1, Repeat: &v1.Repeat{Session: 1, Number: 1}}
	for _, c := range []struct {
		name      string
		request   *v1.CancelRequest
		silent    bool
		successor error
		want      rpcerr.Reason
		retries   int32
	}{
		{name: "a transfer lets the response arrive", request: cancelOne},
		{name: "a deduplicated call is retried", request: numbered, silent: true, retries: 1},
		{name: "another call is not", request: cancelOne, silent: true, want: rpcerr.UnknownOutcome},
		{
			name: "a rejected retry leaves the outcome unknown", request: numbered, silent: true,
			successor: rpcerr.New(rpcerr.Busy), want: rpcerr.UnknownOutcome, retries: 1,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			lead, s, client := forwarding(t, time.Minute)
			s.retryPause = time.Hour // only the leader change can cause a retry
			reached, respond := make(chan struct{}), make(chan struct{})
			deposed := &leaderThat{cancel: func(ctx context.Context) (*v1.CancelResponse, error) {
				close(reached)
				select {
				case <-respond:
				case <-ctx.Done():
				}
				return &v1.CancelResponse{}, ctx.Err()
			}}
			successor := &leaderThat{cancel: func(context.Context) (*v1.CancelResponse, error) { return &v1.CancelResponse{}, c.successor }}
			lead.silent.Store(c.silent)
			address := deposed.start(t)
			lead.follow(address)
			abandoned := s.peers.at(address).gone
			var running sync.WaitGroup
			t.Cleanup(running.Wait)
			result := make(chan error, 1)
			running.Go(func() {
				_, err := client.Cancel(t.Context(), c.request)
				result <- err
			})
			<-reached
			var seen seenLeaders
			seen.update(s)
			lead.replaced.Add(1)
			lead.follow(successor.start(t))
			seen.update(s)
			if got := abandoned.Err() != nil; got != c.silent {
				t.Fatalf("the deposed leader was abandoned: %v", got)
			}
			if !c.silent {
				close(respond)
			}
			if err := <-result; c.want != "" {
				wantReason(t, err, c.want)
			} else if err != nil {
				t.Error(err)
			}
			if got := successor.calls.Load(); got != c.retries {
				t.Errorf("the successor got %d calls, want %d", got, c.retries)
			}
		})
	}
}

// steppingDown is a leader that responds to a membership change only after it was replaced.
type steppingDown struct {
	fairlanev1connect.UnimplementedClusterServiceHandler
	replace func()
}

func (l *steppingDown) TransferLeadership(context.Context, *v1.TransferLeadershipRequest) (*v1.TransferLeadershipResponse, error) {
	l.replace()
	return &v1.TransferLeadershipResponse{}, nil
}

func (l *steppingDown) RemoveNode(context.Context, *v1.RemoveNodeRequest) (*v1.RemoveNodeResponse, error) {
	l.replace()
	return &v1.RemoveNodeResponse{}, nil
}

func (l *steppingDown) DemoteNode(context.Context, *v1.DemoteNodeRequest) (*v1.DemoteNodeResponse, error) {
	l.replace()
	return &v1.DemoteNodeResponse{}, nil
}

func TestCallThatDeposesTheLeaderGetsItsResponse(t *testing.T) {
	t.Parallel()
	for method, request := range map[string]string{
		"TransferLeadership": `{}`,
		"RemoveNode":         `{"nodeId": "n1"}`,
		"DemoteNode":         `{"nodeId": "n1", "configurationIndex": 3}`,
	} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			lead, s, _ := forwarding(t, time.Minute)
			leader := &steppingDown{}
			path, handler := fairlanev1connect.NewClusterServiceHandler(leader)
			address := strings.TrimPrefix(serve(t, handler), "http://")
			leader.replace = func() {
				s.peers.leave(door{address: address})
				time.Sleep(50 * time.Millisecond) // an abandoned call would end now
			}
			lead.follow(address)
			abandoned := s.peers.at(address).gone
			response, err := http.Post(serve(t, s.procedures())+path+method, "application/json", strings.NewReader(request))
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			if response.StatusCode != http.StatusOK || abandoned.Err() == nil {
				t.Errorf("got %s; the leader was abandoned: %v", response.Status, abandoned.Err() != nil)
			}
		})
	}
}

// NO_LEADER would claim that the request had no effect.
func TestLostCallWithoutASuccessorIsUnknown(t *testing.T) {
	t.Parallel()
	lead, _, client := forwarding(t, 10*time.Millisecond)
	lead.follow(serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))[len("http://"):])
	_, err := client.Cancel(t.Context(), &v1.CancelRequest{Id: 1, Repeat: &v1.Repeat{Session: 1, Number: 1}})
	wantReason(t, err, rpcerr.UnknownOutcome)
}

func TestElectedNodeHoldsForwardedCalls(t *testing.T) {
	t.Parallel()
	lead, _, client := forwarding(t, time.Minute)
	lead.elected.Store(true)
	began := time.Now()
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set(forwardedHeader, "1")
	_, err := client.Cancel(ctx, cancelOne)
	if wantReason(t, err, rpcerr.NotLeader); time.Since(began) < electedHold {
		t.Errorf("rejected after %v: %v", time.Since(began), err)
	}
}

func TestUnreadResponseTimesOut(t *testing.T) {
	t.Parallel()
	failed := make(chan error, 1)
	endless := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for data := make([]byte, 1<<20); ; {
			if _, err := w.Write(data); err != nil {
				failed <- err
				return
			}
		}
	})
	url := serve(t, &gate.Gate{Next: endless, Methods: methods(), BodyTime: time.Minute, WriteTime: 50 * time.Millisecond})
	conn, err := net.Dial("tcp", url[len("http://"):])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: node\r\nContent-Type: application/proto\r\n\r\n", fairlanev1connect.JobServiceGetProcedure)
	if err := <-failed; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the write failed with %v", err)
	}
}
