package rpc

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cluster"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// openBy starts a request that stays open until ctx ends. It returns once the node has admitted or
// refused it, with the response's text in the second case.
type openBy func(ctx context.Context, of *things) (refusal string)

// TestOneKeyCannotHoldEveryStream fills a table of 10 with each method that stays open.
func TestOneKeyCannotHoldEveryStream(t *testing.T) {
	t.Parallel()
	const limit = 10
	for _, name := range streamNames() {
		if name == "ClusterService/RecordTrace" { // only operators record, and only two at a time
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, func(c *cluster.Config, r *Config) { c.MaxWatches, r.workerStreams = limit, limit })
			ana, ben, open := w.user(t, "uana"), w.user(t, "uben"), w.opener(t, name)
			ctx, leave := context.WithCancel(limited(t))
			defer leave()
			for i := range limit - 1 {
				if refusal := open(ctx, ana); refusal != "" {
					t.Fatalf("stream %d: %s", i+1, refusal)
				}
			}
			if refusal := open(ctx, ana); !strings.Contains(refusal, "uana holds most of its") {
				t.Errorf("the stream that would fill the table: %q", refusal)
			}
			if refusal := open(limited(t), ben); refusal != "" {
				t.Errorf("another key: %s", refusal)
			}
			leave()
			waitUntil(t, limited(t), "closed streams no longer count", func() bool { return open(limited(t), ana) == "" })
		})
	}
}

func (w *world) opener(t *testing.T, name string) openBy {
	transport := h2c(t).Transport
	return func(ctx context.Context, of *things) string {
		secret := of.client
		if strings.HasPrefix(name, "WorkerService/") {
			secret = of.workerKey
		}
		response := w.openStream(ctx, t, overHTTP2{bearer(secret), transport}, name, of)
		const endOfStream = 2 // the flag of Connect's envelope
		var first [1]byte
		if _, err := io.ReadFull(response.Body, first[:]); err != nil {
			t.Fatal(err)
		}
		if response.StatusCode == http.StatusOK && first[0] != endOfStream {
			return ""
		}
		text, _ := io.ReadAll(response.Body)
		return string(text)
	}
}

func TestOneKeyCannotHoldEveryLongPoll(t *testing.T) {
	t.Parallel()
	const limit = 10
	nodes := startThree(t, func(c *cluster.Config, r *Config) { c.MaxWatches, r.leaderWaits = limit, limit })
	ana, ben := withKey(nodes[0].makeKey(t, clientKey("ana"))), withKey(nodes[0].makeKey(t, clientKey("ben")))
	made, err := nodes[0].jobs().Enqueue(limited(t), &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
	if err != nil {
		t.Fatal(err)
	}
	url, term := nodes[1].url, nodes[0].Term()
	for name, poll := range map[string]func(context.Context, *http.Client, int64) error{
		"Wait": func(ctx context.Context, as *http.Client, ms int64) error {
			_, err := fairlanev1connect.NewJobServiceClient(as, url).Wait(ctx, &v1.WaitRequest{Id: made.GetId(), WaitMs: ms})
			return err
		},
		"WaitLeader": func(ctx context.Context, as *http.Client, ms int64) error {
			_, err := fairlanev1connect.NewLeaderServiceClient(as, url).WaitLeader(ctx, &v1.WaitLeaderRequest{Term: term, WaitMs: ms})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, ended := limited(t), make(chan error, limit)
			for range limit {
				go func() { ended <- poll(ctx, ana, maxWaitMs) }()
			}
			if about := wantReason(t, <-ended, rpcerr.Busy); about["key"] != "ana" {
				t.Errorf("the refusal does not name the key: %v", about)
			}
			if err := poll(ctx, ben, 1); err != nil {
				t.Errorf("another key: %v", err)
			}
			if len(ended) > 0 {
				t.Errorf("more than one poll was refused: %v", <-ended)
			}
		})
	}
}

func TestOneKeyCannotHoldEveryConnection(t *testing.T) {
	t.Parallel()
	const limit = 20
	node := startNode(t)
	secrets := map[string]string{}
	for name, prefix := range map[string]string{"shop": "shop_", "shop-eu": "shop_", "wiki": "wiki_"} {
		secrets[name] = node.makeKey(t, &logv1.ApiKey{Name: name, Prefix: prefix, AllUsers: true, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}})
	}
	handler, release := NewHandler(node.Node, Config{})
	t.Cleanup(release)
	for name, lower := range map[string]func(*connections){
		"of the port": func(c *connections) { c.most = limit },
		"of one host": func(c *connections) { c.mostFromHost = limit },
	} {
		t.Run(name, func(t *testing.T) {
			open := newConnections()
			lower(open)
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			server := newServer(handler, open)
			go func() { _ = server.Serve(listener) }()
			defer server.Close()
			var idle []*http.Transport
			connect := func(key string) error {
				idle = append(idle, new(http.Transport))
				client := &http.Client{Transport: overHTTP2{bearer(secrets[key]), idle[len(idle)-1]}}
				_, err := fairlanev1connect.NewKeyServiceClient(client, fmt.Sprint("http://", listener.Addr())).WhoAmI(limited(t), &v1.WhoAmIRequest{})
				return err
			}
			await := func(want int) {
				waitUntil(t, limited(t), fmt.Sprint(want, " connections are open"), func() bool {
					open.mu.Lock()
					defer open.mu.Unlock()
					return len(open.open) == want && len(open.holders.byConn) == want && (want > 0 || len(open.holders.atPort)+len(open.holders.atHost) == 0)
				})
			}
			for i := range limit * 9 / 10 {
				if err := connect("shop"); err != nil {
					t.Fatalf("connection %d: %v", i+1, err)
				}
			}
			for _, key := range []string{"shop", "shop-eu"} {
				wantReason(t, connect(key), rpcerr.Busy)
				await(limit * 9 / 10)
			}
			if err := connect("wiki"); err != nil {
				t.Errorf("another team: %v", err)
			}
			for _, transport := range idle {
				transport.CloseIdleConnections()
			}
			await(0)
		})
	}
}
