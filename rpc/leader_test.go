package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// follower is a node that never takes calls; whom it takes for the leader can be changed.
type follower struct {
	leader   atomic.Pointer[string]
	elected  atomic.Bool  // it is the leader itself, but not ready
	silent   atomic.Bool  // the leader's last contact is long ago
	replaced atomic.Int32 // each replacement gives the leader another ID
	changed  atomic.Pointer[chan struct{}]
}

func (f *follower) ID() string     { return "me" }
func (f *follower) IsLeader() bool { return false }
func (f *follower) Leader() (string, string, bool) {
	if f.elected.Load() {
		return "me", "", true
	}
	if address := f.leader.Load(); address != nil {
		return "leader" + strings.Repeat("'", int(f.replaced.Load())), *address, true
	}
	return "", "", false
}
func (f *follower) LeaderInside() (string, bool) { return "", false }
func (f *follower) NotServing() string           { return "" }
func (f *follower) Closing() <-chan struct{}     { return nil }
func (f *follower) LostLeaderContact() time.Time {
	if f.silent.Load() {
		return time.Time{}
	}
	return time.Now().Add(time.Hour) // no stall of the machine uses up the grace period
}
func (f *follower) NextLeaderChange() <-chan struct{} {
	first := make(chan struct{})
	f.changed.CompareAndSwap(nil, &first)
	return *f.changed.Load()
}
func (f *follower) follow(address string) {
	f.leader.Store(&address)
	f.elected.Store(false)
	next := make(chan struct{})
	if previous := f.changed.Swap(&next); previous != nil {
		close(*previous)
	}
}

// forwarding is the API of a follower, and a client of it.
func forwarding(t *testing.T, wait time.Duration) (*follower, *server, fairlanev1connect.JobServiceClient) {
	t.Helper()
	lead := &follower{}
	s := &server{lead: lead, log: hclog.NewNullLogger(), leaderWait: wait, retryPause: usualRetryPause, peers: newPeers(nil, nil)}
	t.Cleanup(s.peers.close)
	served := httptest.NewServer(s.procedures(connect.WithCodec(codec.Binary{})))
	t.Cleanup(served.Close)
	return lead, s, fairlanev1connect.NewJobServiceClient(served.Client(), served.URL)
}

// leaderThat serves Cancel with a function.
type leaderThat struct {
	fairlanev1connect.UnimplementedJobServiceHandler
	cancel func(context.Context) (*v1.CancelResponse, error)
	calls  atomic.Int32
}

func (l *leaderThat) Cancel(ctx context.Context, _ *v1.CancelRequest) (*v1.CancelResponse, error) {
	l.calls.Add(1)
	return l.cancel(ctx)
}

func (l *leaderThat) start(t *testing.T) (address string) {
	t.Helper()
	_, handler := fairlanev1connect.NewJobServiceHandler(l)
	served := httptest.NewServer(handler)
	t.Cleanup(served.Close)
	return served.Listener.Addr().String()
}

var cancelOne = &v1.CancelRequest{Id: 1}

func wantReason(t *testing.T, err error, want rpcerr.Reason) map[string]string {
	t.Helper()
	reason, metadata, _ := rpcerr.ReasonOf(err)
	if reason != want {
		t.Fatalf("got %q, want %s: %v", reason, want, err)
	}
	return metadata
}

func TestForwardPassesErrorsAsTheyCame(t *testing.T) {
	t.Parallel()
	lead, _, client := forwarding(t, time.Minute)
	sent := rpcerr.New(rpcerr.WrongState, "job", "1", "state", "running", "z", "1", "a", "2")
	leader := &leaderThat{cancel: func(ctx context.Context) (*v1.CancelResponse, error) {
		if !wasForwarded(ctx) {
			t.Error("the call is not marked as forwarded")
		}
		return nil, sent
	}}
	lead.follow(leader.start(t))
	_, err := client.Cancel(t.Context(), cancelOne)
	var got *connect.Error
	if !errors.As(err, &got) || got.Code() != sent.Code() || got.Message() != sent.Message() || len(got.Details()) != len(sent.Details()) {
		t.Fatalf("got %v, want %v", err, sent)
	}
	for i, detail := range got.Details() {
		if !bytes.Equal(detail.Bytes(), sent.Details()[i].Bytes()) || detail.Type() != sent.Details()[i].Type() {
			t.Errorf("detail %d differs", i)
		}
	}
}

func TestForwardGoesOnOnlyWhenNothingWasDone(t *testing.T) {
	t.Parallel()
	done := &leaderThat{cancel: func(context.Context) (*v1.CancelResponse, error) { return &v1.CancelResponse{Cancelled: true}, nil }}
	lead, _, client := forwarding(t, time.Minute)
	doneAt := done.start(t)
	for name, former := range map[string]func(t *testing.T) string{
		"refused connection": func(t *testing.T) string {
			time.AfterFunc(100*time.Millisecond, func() { lead.follow(doneAt) })
			return testenv.RefusingAddress()
		},
		"not the leader any more": func(t *testing.T) string {
			return (&leaderThat{cancel: func(context.Context) (*v1.CancelResponse, error) {
				lead.follow(doneAt)
				return nil, rpcerr.New(rpcerr.NotLeader, "node_id", "x")
			}}).start(t)
		},
		"shutting down": func(t *testing.T) string {
			return (&leaderThat{cancel: func(context.Context) (*v1.CancelResponse, error) {
				lead.follow(doneAt)
				return nil, rpcerr.New(rpcerr.ShuttingDown, "node_id", "x")
			}}).start(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			lead.follow(former(t))
			before := done.calls.Load()
			answer, err := client.Cancel(t.Context(), cancelOne)
			if err != nil || !answer.Cancelled || done.calls.Load() != before+1 {
				t.Errorf("got %v, %v after %d calls", answer, err, done.calls.Load()-before)
			}
		})
	}
}

func TestForwardThatBreaksIsUnknown(t *testing.T) {
	t.Parallel()
	lead, _, client := forwarding(t, time.Minute)
	var calls atomic.Int32
	breaks := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		calls.Add(1)
		panic(http.ErrAbortHandler)
	}))
	t.Cleanup(breaks.Close)
	lead.follow(breaks.Listener.Addr().String())
	_, err := client.Cancel(t.Context(), cancelOne)
	wantReason(t, err, rpcerr.UnknownOutcome)
	if calls.Load() != 1 {
		t.Errorf("sent %d times", calls.Load())
	}
}

func TestNoLeader(t *testing.T) {
	t.Parallel()
	_, _, client := forwarding(t, 50*time.Millisecond)
	began := time.Now()
	_, err := client.Cancel(t.Context(), cancelOne)
	wantReason(t, err, rpcerr.NoLeader)
	if took := time.Since(began); took < 50*time.Millisecond {
		t.Errorf("not held, only %v", took)
	}
	if !strings.Contains(err.Error(), "no leader for") {
		t.Error(err)
	}
	if !hasRetryInfo(err) {
		t.Error("no RetryInfo")
	}
}

func TestForwardedCallIsNotForwarded(t *testing.T) {
	t.Parallel()
	lead, s, client := forwarding(t, time.Minute)
	lead.follow(testenv.RefusingAddress())
	_ = s
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set(forwardedHeader, "1")
	_, err := client.Cancel(ctx, cancelOne)
	if metadata := wantReason(t, err, rpcerr.NotLeader); metadata["leader_url"] != "http://"+testenv.RefusingAddress() {
		t.Errorf("metadata %v", metadata)
	}
}

func TestFailuresOfTheNode(t *testing.T) {
	t.Parallel()
	_, s, _ := forwarding(t, time.Minute)
	for _, c := range []struct {
		err  error
		want rpcerr.Reason
	}{
		{errors.Join(errors.New("x"), cluster.ErrUnknownOutcome), rpcerr.UnknownOutcome},
		{&cluster.BusyError{RetryAfter: time.Second}, rpcerr.Busy},
		{cluster.ErrShutdown, rpcerr.ShuttingDown},
		{cluster.ErrNotLeader, rpcerr.NotLeader},
		{context.DeadlineExceeded, rpcerr.TimedOut},
		{errors.New("secret"), rpcerr.Internal},
	} {
		err := s.failure(c.err)
		wantReason(t, err, c.want)
		if strings.Contains(err.Error(), "secret") {
			t.Errorf("the inside leaks: %v", err)
		}
	}
}

// hasRetryInfo tells whether an error says when to try again.
func hasRetryInfo(err error) bool {
	var connectErr *connect.Error
	if !errors.As(err, &connectErr) {
		return false
	}
	for _, detail := range connectErr.Details() {
		if detail.Type() == "google.rpc.RetryInfo" {
			return true
		}
	}
	return false
}

// leaderNamed makes one call that succeeds and one that is refused, and gives what the headers of both name.
func (n *testNode) leaderNamed(t *testing.T) (success, refusal string) {
	t.Helper()
	ctx, info := connect.NewClientContext(t.Context())
	if _, err := n.jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}}); err != nil {
		t.Fatal(err)
	}
	_, err := n.jobs().Get(t.Context(), &v1.GetRequest{Id: 1 << 40})
	wantReason(t, err, rpcerr.UnknownJob)
	wire, _ := errors.AsType[*connect.Error](err)
	return info.ResponseHeader().Get(leaderHeader), wire.Meta().Get(leaderHeader)
}

// TestAnswersNameTheLeader: what a node passed on says where the leader is, refusals too; the leader's own answers say nothing; and so it is
// after a change.
func TestAnswersNameTheLeader(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	check := func(nodes []*testNode) {
		t.Helper()
		leader := leaderOf(t, nodes)
		for i, node := range nodes {
			want := leader.url
			if node == leader {
				want = ""
			}
			if success, refusal := node.leaderNamed(t); success != want || refusal != want {
				t.Errorf("node %d names %q and, refusing, %q; want %q", i, success, refusal, want)
			}
		}
	}
	check(nodes)
	former := leaderOf(t, nodes)
	var rest []*testNode
	for _, node := range nodes {
		if node != former {
			rest = append(rest, node)
		}
	}
	former.stop()
	check(rest)
}

// leaderOf the nodes, when all of them agree.
func leaderOf(t *testing.T, nodes []*testNode) (leader *testNode) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	waitUntil(t, ctx, "all nodes know the leader", func() bool {
		for _, node := range nodes {
			if node.IsLeader() {
				leader = node
			}
		}
		for _, node := range nodes {
			id, address, known := node.Leader()
			if leader == nil || !known || id != leader.ID() || address == "" {
				return false
			}
		}
		return true
	})
	return leader
}

// TestLeaderIsNotNamedInVain: a call that another node did not answer names none, for it was perhaps that node's end.
func TestLeaderIsNotNamedInVain(t *testing.T) {
	t.Parallel()
	lead, _, client := forwarding(t, 50*time.Millisecond)
	leader := &leaderThat{cancel: func(context.Context) (*v1.CancelResponse, error) {
		return nil, rpcerr.New(rpcerr.NotLeader, "node_id", "x")
	}}
	lead.follow(leader.start(t))
	_, err := client.Cancel(t.Context(), cancelOne)
	wantReason(t, err, rpcerr.NoLeader)
	wire, _ := errors.AsType[*connect.Error](err)
	if named := wire.Meta().Get(leaderHeader); named != "" {
		t.Errorf("names %q", named)
	}
}

// call sends a request as bytes and gives status and answer as bytes, refusals too.
func (n *testNode) call(t *testing.T, method string, request proto.Message) string {
	t.Helper()
	body, err := proto.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.Post(n.url+"/fairlane.v1."+method, "application/proto", bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d %s %x", response.StatusCode, response.Header.Get("Content-Type"), answer)
}

// TestRepeatedAnswersAreEqualBytes sends every protected call once, and then again at each node, also after the leader
// is gone. Enqueue, Claim, Finish with its next claim, Release, Cancel, Retry, and refusals.
func TestRepeatedAnswersAreEqualBytes(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx := t.Context()
	session, err := nodes[1].jobs().OpenSession(ctx, &v1.OpenSessionRequest{Nonce: 1})
	if err != nil {
		t.Fatal(err)
	}
	worker, err := nodes[2].workers().Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 2, Lanes: "*:2"})
	if err != nil {
		t.Fatal(err)
	}
	repeat := func(number uint64) *v1.Repeat {
		return &v1.Repeat{Session: session.Session, Number: number, Lowest: 1}
	}
	labels := map[string]string{"a": "1", "b": "2", "c": "3", "d": "4"}
	newJob := func(user string) *v1.NewJob { return &v1.NewJob{Kind: "k", User: user, Labels: labels} }
	type repeated struct {
		method  string
		request proto.Message
		answer  string
	}
	var calls []*repeated
	send := func(i int, method string, request proto.Message) {
		calls = append(calls, &repeated{method, request, nodes[i%3].call(t, method, request)})
	}
	send(0, "JobService/Enqueue", &v1.EnqueueRequest{Job: newJob("ana"), Repeat: repeat(1)})
	send(1, "JobService/EnqueueMany", &v1.EnqueueManyRequest{Jobs: []*v1.NewJob{newJob("bo"), newJob("cy")}, Repeat: repeat(2)})
	var claims []*v1.ClaimResponse
	for number := uint64(1); number <= 2; number++ {
		request := &v1.ClaimRequest{Session: worker.Session, Number: number, Lowest: 1}
		send(int(number), "WorkerService/Claim", request)
		claim, err := nodes[0].workers().Claim(ctx, request)
		if err != nil || claim.Claim == nil {
			t.Fatalf("claim %d: %v %v", number, claim, err)
		}
		claims = append(claims, claim)
	}
	send(2, "WorkerService/Claim", &v1.ClaimRequest{Session: worker.Session, Lane: 9, Number: 3, Lowest: 1})
	send(1, "WorkerService/Finish", &v1.FinishRequest{
		Session: worker.Session, Fence: claims[0].Claim.Fence, Number: 4, Lowest: 1,
		Outcome: &v1.FinishRequest_Success{Success: &v1.Success{Result: []byte("r")}}, Next: &v1.NextClaim{},
	})
	send(2, "WorkerService/Release", &v1.ReleaseRequest{Session: worker.Session, Fences: []uint64{claims[1].Claim.Fence}, Number: 5, Lowest: 1})
	send(0, "JobService/Cancel", &v1.CancelRequest{Id: claims[1].Claim.Job.Id, Repeat: repeat(3)})
	send(1, "JobService/Cancel", &v1.CancelRequest{Id: 999, Repeat: repeat(4)})
	send(2, "JobService/Retry", &v1.RetryRequest{Id: claims[1].Claim.Job.Id, Repeat: repeat(5)})
	send(0, "JobService/Retry", &v1.RetryRequest{Id: claims[1].Claim.Job.Id + 1000, Repeat: repeat(6)})
	send(1, "QueueService/SetQueue", &v1.SetQueueRequest{Name: "new", Repeat: repeat(7)})

	check := func(when string, nodes []*testNode) {
		t.Helper()
		for i, node := range nodes {
			for _, call := range calls {
				if again := node.call(t, call.method, call.request); again != call.answer {
					t.Errorf("%s, node %d, %s %v\nfirst %s\nagain %s", when, i, call.method, call.request, call.answer, again)
				}
			}
		}
	}
	check("the same leader", nodes)
	for i, node := range nodes { // whichever leads by now
		if node.IsLeader() {
			node.stop()
			nodes = append(nodes[:i:i], nodes[i+1:]...)
			break
		}
	}
	check("the next leader", nodes)
}

// TestReadYourWrites: what one node acknowledged is seen at once through every other.
func TestReadYourWrites(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx := t.Context()
	for i := range 30 {
		made, err := nodes[i%3].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
		if err != nil {
			t.Fatal(err)
		}
		for j, node := range nodes {
			if got, err := node.jobs().Get(ctx, &v1.GetRequest{Id: made.Id}); err != nil || got.Job.Id != made.Id {
				t.Fatalf("job %d through node %d: %v %v", made.Id, j, got, err)
			}
		}
	}
	// A page of the list ends with the number at which the next one starts.
	var listed []uint64
	for before := uint64(0); ; {
		page, err := nodes[0].jobs().List(ctx, &v1.ListRequest{Limit: 7, BeforeId: before})
		if err != nil {
			t.Fatal(err)
		}
		for _, job := range page.Jobs {
			listed = append(listed, job.Id)
		}
		if before = page.NextBeforeId; before == 0 {
			break
		}
	}
	if len(listed) != 30 || listed[0] != 30 || listed[29] != 1 {
		t.Errorf("listed %v", listed)
	}
}

// TestWaitAndParkedClaimOverFollowers: a claim that waits through one node gets the job enqueued through another, and a
// Wait through the third returns with its end.
func TestWaitAndParkedClaimOverFollowers(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx := t.Context()
	worker, err := nodes[1].workers().Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 2, Lanes: "*:1"})
	if err != nil {
		t.Fatal(err)
	}
	claimed := make(chan *v1.ClaimResponse, 1)
	go func() {
		claim, err := nodes[1].workers().Claim(ctx, &v1.ClaimRequest{Session: worker.Session, WaitMs: 20_000, Number: 1, Lowest: 1})
		if err != nil {
			t.Error(err)
		}
		claimed <- claim
	}()
	made, err := nodes[2].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
	if err != nil {
		t.Fatal(err)
	}
	claim := <-claimed
	if claim.GetClaim().GetJob().GetId() != made.Id {
		t.Fatalf("claimed %v", claim)
	}
	waited := make(chan *v1.WaitResponse, 1)
	go func() {
		answer, err := nodes[2].jobs().Wait(ctx, &v1.WaitRequest{Id: made.Id, WaitMs: 20_000})
		if err != nil {
			t.Error(err)
		}
		waited <- answer
	}()
	finished, err := nodes[1].workers().Finish(ctx, &v1.FinishRequest{
		Session: worker.Session, Fence: claim.Claim.Fence, Outcome: &v1.FinishRequest_Success{Success: &v1.Success{Result: []byte("r")}},
	})
	if err != nil || finished.Error != nil {
		t.Fatal(finished, err)
	}
	if answer := <-waited; answer.GetJob().GetState() != v1.JobState_JOB_STATE_SUCCEEDED {
		t.Errorf("waited for %v", answer)
	}
	short, err := nodes[0].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
	if err != nil {
		t.Fatal(err)
	}
	if answer, err := nodes[1].jobs().Wait(ctx, &v1.WaitRequest{Id: short.Id, WaitMs: 20}); err != nil || answer.Job.State != v1.JobState_JOB_STATE_PENDING {
		t.Errorf("a wait that ends: %v %v", answer, err)
	}
	_, err = nodes[1].jobs().Wait(ctx, &v1.WaitRequest{Id: 12345})
	wantReason(t, err, rpcerr.UnknownJob)
}

// TestDigestsOfAllNodes: Checkpoint and Digest through the API.
func TestDigestsOfAllNodes(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx := t.Context()
	if _, err := nodes[1].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}}); err != nil {
		t.Fatal(err)
	}
	mark, err := nodes[2].cluster().Checkpoint(ctx, &v1.CheckpointRequest{})
	if err != nil {
		t.Fatal(err)
	}
	digests := make(map[string]bool)
	for _, node := range nodes {
		client := node.cluster()
		digest, err := client.Digest(ctx, &v1.DigestRequest{Index: mark.Index, WaitMs: 10_000})
		if err != nil {
			t.Fatal(err)
		}
		if digest.NodeId != node.ID() {
			t.Errorf("a digest of %s, asked %s", digest.NodeId, node.ID())
		}
		digests[digest.Digest] = true
		status, err := client.Status(ctx, &v1.StatusRequest{})
		if err != nil || status.NodeId != node.ID() || len(status.Members) != 3 || status.Totals.GetEnqueued() != 1 || status.NotReady != "" {
			t.Errorf("status %v %v", status, err)
		}
	}
	if len(digests) != 1 {
		t.Errorf("digests differ: %v", digests)
	}
}
