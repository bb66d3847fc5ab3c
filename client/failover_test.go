package fairlane

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// election is a fake cluster whose leader is n1 until elected is closed.
type election struct {
	*fake
	elected   chan struct{}
	leader    string // the advertised address before that
	successor string // and after it
	old       bool   // the cluster has no LeaderService
	isolated  string // a node that knows no leader
	polls     atomic.Int32
	polled    sync.Map // by host
}

func (e *election) RoundTrip(req *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(req.URL.Path, "/WaitLeader") {
		return e.fake.RoundTrip(req)
	}
	e.polls.Add(1)
	e.polled.Store(req.URL.Host, true)
	if e.old {
		return e.fake.RoundTrip(req)
	}
	if req.URL.Host == "n1:1" {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	_, handler := fairlanev1connect.NewLeaderServiceHandler(e)
	if req.URL.Host == e.isolated {
		_, handler = fairlanev1connect.NewLeaderServiceHandler(isolatedNode{})
	}
	rec := httptest.NewRecorder()
	handler.ServeHTTP(rec, req)
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	return rec.Result(), nil
}

func (e *election) WaitLeader(ctx context.Context, r *fairlanev1.WaitLeaderRequest) (*fairlanev1.WaitLeaderResponse, error) {
	elected := e.elected
	if r.GetTerm() == 2 {
		elected = nil
	}
	select {
	case <-elected:
		return &fairlanev1.WaitLeaderResponse{Term: 2, LeaderUrl: e.successor, Failover: true}, nil
	case <-time.After(time.Duration(r.GetWaitMs()) * time.Millisecond):
	case <-ctx.Done():
	}
	return &fairlanev1.WaitLeaderResponse{Term: max(1, r.GetTerm()), LeaderUrl: e.leader}, nil
}

type isolatedNode struct{}

func (isolatedNode) WaitLeader(ctx context.Context, r *fairlanev1.WaitLeaderRequest) (*fairlanev1.WaitLeaderResponse, error) {
	sleep(ctx, time.Duration(r.GetWaitMs())*time.Millisecond)
	return &fairlanev1.WaitLeaderResponse{Term: r.GetTerm()}, nil
}

func inElection(t *testing.T, endpoints string, body func(*testing.T, *world, *election)) {
	t.Helper()
	inWorld(t, func(t *testing.T, w *world) {
		e := &election{fake: w.fake, elected: make(chan struct{}), leader: "http://n1:1", successor: "http://n3:1"}
		c, err := Open(Config{Endpoints: []string{endpoints}, HTTPClient: &http.Client{Transport: e}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.streams.off.Store(w.single)
		w.client = c
		body(t, w, e)
	})
}

// freeze makes n1 unresponsive, and returns when its successor will be elected.
func (e *election) freeze(w *world) time.Time {
	const electionTime = 700 * time.Millisecond
	w.faults(func(s seen) fault { return fault{hang: s.node == "n1:1"} })
	time.AfterFunc(electionTime, func() { close(e.elected) })
	return time.Now().Add(electionTime)
}

func TestCallLeavesAFrozenLeader(t *testing.T) {
	for _, successor := range []string{"http://n3:1", "http://behind-nat:1"} {
		inElection(t, "n1:1,n2:1,n3:1", func(t *testing.T, w *world, e *election) {
			e.successor = successor
			w.enqueue("a")
			elected := e.freeze(w)
			node := w.askedFor()
			if late := time.Since(elected); late != 0 {
				t.Errorf("enqueued %v after the election", late)
			}
			if successor == "http://n3:1" && node != "n3:1" {
				t.Errorf("retried at %s", node)
			}
		})
	}
}

func TestWorkerAndStreamLeaveAFrozenLeader(t *testing.T) {
	inElection(t, "n1:1,n2:1,n3:1", func(t *testing.T, w *world, e *election) {
		id := w.enqueue("other")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w.listen(ctx, id)
		stop := w.start("a:1", func(context.Context, *RawJob) ([]byte, error) { return nil, nil })
		synctest.Wait()
		time.Sleep(time.Until(e.freeze(w)))
		synctest.Wait()
		for _, method := range []string{"Claim", "StreamOutput"} {
			if all := w.requests(method); all[0].node != "n1:1" || all[len(all)-1].node == "n1:1" {
				t.Errorf("%s went to %s, and last to %s", method, all[0].node, all[len(all)-1].node)
			}
		}
		if err := stop(); err != nil {
			t.Error(err)
		}
	})
}

// mostPolls is what two nodes of an older cluster get in ten minutes if every pause is the shortest.
const mostPolls = 50

func TestWitnessBackoffOutlastsTheWatch(t *testing.T) {
	inElection(t, "n1:1,n2:1", func(t *testing.T, w *world, e *election) {
		e.old = true
		id := w.enqueue("a")
		for range 200 {
			ctx, cancel := context.WithTimeout(t.Context(), 2*slowAfter)
			w.listen(ctx, id)
			time.Sleep(3 * time.Second)
			cancel()
		}
		if polls := e.polls.Load(); polls < 2 || polls > mostPolls {
			t.Errorf("%d requests, want 2 to %d", polls, mostPolls)
		}
	})
}

func TestLeaderWatchIsCheap(t *testing.T) {
	for _, c := range []struct {
		name, endpoints string
		old, slow       bool
		min, max        int32 // requests in ten minutes
	}{
		{name: "fast calls", endpoints: "n1:1,n2:1"},
		{name: "one endpoint", endpoints: "n1:1", slow: true},
		{name: "an open stream", endpoints: "n1:1,n2:1", slow: true, min: 20, max: 22},
		{name: "an older cluster", endpoints: "n1:1,n2:1", slow: true, old: true, min: 2, max: mostPolls},
	} {
		t.Run(c.name, func(t *testing.T) {
			inElection(t, c.endpoints, func(t *testing.T, w *world, e *election) {
				e.old = c.old
				ctx, cancel := context.WithCancel(t.Context())
				if id := w.enqueue("a"); c.slow {
					w.listen(ctx, id)
				}
				time.Sleep(10 * time.Minute)
				cancel()
				polls := e.polls.Load()
				if polls < c.min || polls > c.max {
					t.Errorf("%d requests, want %d to %d", polls, c.min, c.max)
				}
				time.Sleep(10 * time.Minute)
				if more := e.polls.Load() - polls; more != 0 {
					t.Errorf("%d more requests with nothing pending", more)
				}
			})
		})
	}
}

func TestIsolatedWitnessIsLeft(t *testing.T) {
	for _, isolated := range []string{"n2:1", "n3:1"} {
		for range 8 { // the first witness is random
			inElection(t, "n1:1,n2:1,n3:1", func(t *testing.T, w *world, e *election) {
				e.isolated = isolated
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				w.listen(ctx, w.enqueue("a"))
				time.Sleep(witnessWait + 10*time.Second)
				elected := e.freeze(w)
				if w.askedFor(); time.Since(elected) != 0 {
					t.Errorf("enqueued %v after the election", time.Since(elected))
				}
			})
		}
	}
}

// The address of a former leader may belong to another cluster by now.
func TestLearntAddressIsNotTrustedInAFailover(t *testing.T) {
	inElection(t, "n1:1,n2:1", func(t *testing.T, w *world, e *election) {
		w.client.nodes.add(e.successor)
		w.enqueue("a")
		e.freeze(w)
		if node := w.askedFor(); node != "n2:1" {
			t.Errorf("retried at %s", node)
		}
		if _, asked := e.polled.Load("n3:1"); asked {
			t.Error("it was asked for the leader")
		}
	})
}

// The cluster reports no failover for a machine that is not a member, or for a follower that stops later.
func TestStreamLeavesAUselessNode(t *testing.T) {
	for _, first := range []string{"n1:1", "n3:1"} {
		inElection(t, first+",n2:1", func(t *testing.T, w *world, e *election) {
			e.leader, e.isolated = "http://n2:1", "n3:1"
			id := w.enqueue("a")
			w.faults(func(s seen) fault { return fault{hang: s.node == first} })
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			w.listen(ctx, id)
			advance(slowAfter + witnessLimit)
			if all := w.requests("StreamOutput"); len(all) != 2 || all[1].node != "n2:1" {
				t.Errorf("with %s first, the stream went to %v", first, all)
			}
		})
	}
}

func TestWriteAfterALongPause(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for _, pause := range []time.Duration{0, 20 * time.Second, 20 * time.Second, time.Minute} {
			time.Sleep(pause)
			w.enqueue("a")
		}
		if opened := len(w.requests("OpenSession")); opened != 2 || len(w.sessions) != 1 || len(w.jobs) != 4 {
			t.Errorf("%d openings, %d sessions and %d jobs, want 2, 1 and 4", opened, len(w.sessions), len(w.jobs))
		}
		time.Sleep(time.Hour)
		w.sessions[1].ended, w.sessions[1].nonce = ErrSessionEnded, 0
		w.faults(func(s seen) fault { return fault{hang: s.node == "n1:1"} })
		w.enqueue("a")
	})
}
