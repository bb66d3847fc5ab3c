package rpc

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
)

// BenchmarkUnary is the path of one call through the handler, the log of a single node and back, without a socket: what matters here are the
// allocations. Enqueue carries 256 bytes; finish carries the claim of the next job.
func BenchmarkUnary(b *testing.B) {
	node := startNode(b)
	handler, release := NewHandler(node.Node, Config{Version: "test"})
	b.Cleanup(release)
	call := func(b *testing.B, method string, request, answer proto.Message) {
		body, err := proto.Marshal(request)
		if err != nil {
			b.Fatal(err)
		}
		r := httptest.NewRequest(http.MethodPost, "/fairlane.v1."+method, bytes.NewReader(body))
		r.Header.Set("Content-Type", "application/proto")
		r.Header.Set("Connect-Protocol-Version", "1")
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		if w.Code != http.StatusOK {
			b.Fatalf("%s: %d %s", method, w.Code, w.Body)
		}
		if err := proto.Unmarshal(w.Body.Bytes(), answer); err != nil {
			b.Fatal(err)
		}
	}
	enqueue := func(b *testing.B) {
		job := &v1.NewJob{Kind: "k", Queue: "q", User: "ana", Payload: &v1.NewJob_Data{Data: make([]byte, 256)}}
		call(b, "JobService/Enqueue", &v1.EnqueueRequest{Job: job}, &v1.EnqueueResponse{})
	}
	b.Run("enqueue", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			enqueue(b)
		}
	})
	b.Run("finish", func(b *testing.B) {
		worker := &v1.RegisterResponse{}
		call(b, "WorkerService/Register", &v1.RegisterRequest{Name: "w" + strconv.Itoa(b.N), Nonce: uint64(b.N), Lanes: "q:1", FormerGone: true}, worker)
		for range b.N + 1 {
			enqueue(b)
		}
		claim := &v1.ClaimResponse{}
		call(b, "WorkerService/Claim", &v1.ClaimRequest{Session: worker.Session, Number: 1, Lowest: 1}, claim)
		fence := claim.GetClaim().GetFence()
		b.ReportAllocs()
		b.ResetTimer()
		for i := range uint64(b.N) {
			answer := &v1.FinishResponse{}
			call(b, "WorkerService/Finish", &v1.FinishRequest{
				Session: worker.Session, Fence: fence, Number: i + 2, Lowest: i + 2,
				Outcome: &v1.FinishRequest_Success{Success: &v1.Success{}}, Next: &v1.NextClaim{},
			}, answer)
			fence = answer.GetNext().GetClaim().GetFence()
		}
	})
}

// BenchmarkWork runs jobs over one stream with 128 slots: three nodes of this process, fsync on, jobs of no work, batches of 1,000 enqueued ahead.
// An operation is a job from its claim to the answer of its finish; entries are those of the log.
func BenchmarkWork(b *testing.B) {
	for _, at := range []string{"leader", "follower"} {
		b.Run(at, func(b *testing.B) { benchmarkWork(b, at == "leader") })
	}
}

func benchmarkWork(b *testing.B, atLeader bool) {
	const slots, ahead = 128, 20_000
	nodes := startThree(b)
	var leader, entry *testNode
	for _, node := range nodes {
		if node.IsLeader() {
			leader = node
		}
		if node.IsLeader() == atLeader {
			entry = node
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	session := leader.worker(b, "w", slots)
	left := b.N
	fill := func(count int) {
		for left > 0 && count > 0 {
			n := min(left, 1000)
			leader.enqueueMany(b, n)
			left, count = left-n, count-n
		}
	}
	fill(ahead)
	s, err := fairlanev1connect.NewWorkerServiceClient(h2c(b), entry.url, connect.WithCodec(codec.Binary{})).Work(ctx)
	if err != nil {
		b.Fatal(err)
	}
	defer func() {
		cancel()
		_ = s.CloseRequest()
		_ = s.CloseResponse()
	}()
	number, done, messages := uint64(0), 0, 0
	open := make(map[uint64]bool)
	message := &v1.WorkRequest{Session: session}
	next := func() uint64 {
		number++
		open[number] = true
		return number
	}
	for range slots {
		id := next()
		message.Calls = append(message.Calls, claimCall(id, 1))
	}
	lowest := uint64(1)
	before, began := leader.fingerprint(b).index, time.Now()
	b.ReportAllocs()
	b.ResetTimer()
	for done < b.N {
		for !open[lowest] && lowest <= number {
			lowest++
		}
		message.Lowest = lowest
		if len(message.Calls) > 0 {
			if err := s.Send(message); err != nil {
				b.Fatal(err)
			}
		}
		message = &v1.WorkRequest{}
		answers, err := s.Receive()
		if err != nil {
			b.Fatal(err)
		}
		messages++
		for _, a := range answers.GetAnswers() {
			delete(open, a.GetId())
			claim := a.GetClaim().GetClaim()
			if finish := a.GetFinish(); finish != nil {
				done++
				if claim = finish.GetNext().GetClaim(); claim == nil && done+slots <= b.N {
					message.Calls = append(message.Calls, claimCall(next(), 1))
				}
			}
			if claim != nil {
				message.Calls = append(message.Calls, finishCall(next(), claim.GetFence()))
			}
		}
		if done%ahead > ahead/2 {
			fill(ahead / 4)
		}
	}
	b.StopTimer()
	seconds := time.Since(began).Seconds()
	entries := float64(leader.fingerprint(b).index - before)
	b.ReportMetric(float64(b.N)/seconds, "jobs/s")
	b.ReportMetric(entries/float64(b.N), "entries/job")
	b.ReportMetric(float64(b.N)/float64(messages), "jobs/message")
}
