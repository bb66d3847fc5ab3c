package rpc

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/codec"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestEveryErrorIsLabelled: each error of the table has its reason and code in the headers, in gRPC and at the end of a stream in the trailing metadata. An
// error of another node has them too, when this one passes it on.
func TestEveryErrorIsLabelled(t *testing.T) {
	options := []connect.HandlerOption{connect.WithInterceptors(checks{}), connect.WithCodec(codec.JSON{Subtype: "json"})}
	serve := func(refuse func(context.Context, rpcerr.Reason) error) *httptest.Server {
		mux := http.NewServeMux()
		mux.Handle("/once", connect.NewUnaryHandlerSimple("/once", func(ctx context.Context, r *v1.GetRequest) (*v1.GetResponse, error) {
			return nil, refuse(ctx, rpcerr.Table[r.GetId()].Reason)
		}, options...))
		mux.Handle("/stream", connect.NewServerStreamHandlerSimple("/stream", func(ctx context.Context, r *v1.GetRequest, _ *connect.ServerStream[v1.GetResponse]) error {
			return refuse(ctx, rpcerr.Table[r.GetId()].Reason)
		}, options...))
		server := httptest.NewUnstartedServer(mux)
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
		t.Cleanup(server.Close)
		return server
	}
	own := serve(func(_ context.Context, reason rpcerr.Reason) error { return rpcerr.New(reason) })
	passing := connect.NewClient[v1.GetRequest, v1.GetResponse](http.DefaultClient, own.URL+"/once")
	other := serve(func(ctx context.Context, reason rpcerr.Reason) error {
		for i := range rpcerr.Table {
			if rpcerr.Table[i].Reason == reason {
				_, err := passing.CallUnary(ctx, connect.NewRequest(&v1.GetRequest{Id: uint64(i)}))
				return err
			}
		}
		return nil
	})
	for _, server := range []*httptest.Server{own, other} {
		for name, protocol := range map[string]connect.ClientOption{
			"Connect": connect.WithProtoJSON(), "gRPC": connect.WithGRPC(), "gRPC-Web": connect.WithGRPCWeb(),
		} {
			client := http.DefaultClient
			if name == "gRPC" {
				client = h2c(t)
			}
			once := connect.NewClient[v1.GetRequest, v1.GetResponse](client, server.URL+"/once", protocol)
			stream := connect.NewClient[v1.GetRequest, v1.GetResponse](client, server.URL+"/stream", protocol)
			for i, entry := range rpcerr.Table {
				_, err := once.CallUnary(t.Context(), connect.NewRequest(&v1.GetRequest{Id: uint64(i)}))
				streaming, _ := stream.CallServerStream(t.Context(), connect.NewRequest(&v1.GetRequest{Id: uint64(i)}))
				streaming.Receive()
				for _, err := range []error{err, streaming.Err()} {
					var refused *connect.Error
					if !errors.As(err, &refused) {
						t.Fatalf("%s %s: %v", name, entry.Reason, err)
					}
					reason, code := refused.Meta().Values(rpcerr.ReasonHeader), refused.Meta().Values(rpcerr.CodeHeader)
					if len(reason) != 1 || reason[0] != string(entry.Reason) || len(code) != 1 || code[0] != entry.Code || refused.Code() != entry.Connect {
						t.Errorf("%s %s: reason %q, code %q, %s", name, entry.Reason, reason, code, refused.Code())
					}
				}
				streaming.Close()
			}
		}
	}
}

// TestLostClaimFailsCurl: a shell script that asks for it notices a lost claim and a cancelled job by the exit code of curl, through any node.
func TestLostClaimFailsCurl(t *testing.T) {
	t.Parallel()
	testenv.Program(t, "curl", "install curl")
	if out, _ := exec.Command("curl", "-s", "-w", "%header{x}", "file:///dev/null").CombinedOutput(); len(out) > 0 {
		testenv.Missing(t, "curl 7.84 or newer", "upgrade curl")
	}
	nodes := startThree(t)
	lost := claimOne(t, nodes[0], "w")
	lost.end(t, nodes[0], &v1.FinishRequest{Outcome: &v1.FinishRequest_Snooze{Snooze: &v1.Snooze{DelayMs: 3_600_000}}})
	cancelled, finished, live := claimOne(t, nodes[0], "c"), claimOne(t, nodes[0], "f"), claimOne(t, nodes[0], "l")
	for _, r := range []run{cancelled, finished} {
		if _, err := nodes[0].jobs().Cancel(t.Context(), &v1.CancelRequest{Id: r.job}); err != nil {
			t.Fatal(err)
		}
	}
	// call gives what curl wrote, and whether it failed.
	call := func(node int, strict, method string, r run, rest string) (string, bool) {
		t.Helper()
		body := strings.NewReplacer("SESSION", number(r.session), "FENCE", number(r.fence)).Replace(`{"session":"SESSION",` + rest + `}`)
		args := []string{"-s", "--fail", "-m", "20", "-w", "%{http_code} %header{fairlane-reason}", "-H", "content-type: application/json", "-d", body, nodes[node].url + "/fairlane.v1.WorkerService/" + method}
		if strict != "" {
			args = append(args, "-H", strict)
		}
		out, err := exec.CommandContext(limited(t), "curl", args...).Output()
		return string(out), err != nil
	}
	const strict = "Fairlane-Strict: 1"
	for _, c := range []struct {
		r                  run
		method, rest, want string
	}{
		{lost, "Heartbeat", `"fences":["FENCE"]`, "409 LOST_CLAIM"},
		{lost, "AppendOutput", `"parts":[{"fence":"FENCE","data":"eA=="}]`, "409 LOST_CLAIM"},
		{lost, "Finish", `"fence":"FENCE","number":"9","success":{}`, "409 LOST_CLAIM"},
		{lost, "Release", `"fences":["FENCE"]`, "409 LOST_CLAIM"},
		{cancelled, "Heartbeat", `"fences":["FENCE"]`, "409 JOB_CANCELLED"},
		{cancelled, "AppendOutput", `"parts":[{"fence":"FENCE","data":"eA=="}]`, "409 JOB_CANCELLED"},
		{cancelled, "Release", `"fences":["FENCE"]`, ""},
		{finished, "Finish", `"fence":"FENCE","success":{}`, "409 JOB_CANCELLED"},
		{live, "AppendOutput", `"parts":[{"fence":"FENCE","offset":"7","data":"eA=="}]`, "400 OUTPUT_GAP"},
		{live, "Heartbeat", `"fences":["FENCE"]`, ""},
		{live, "Heartbeat", `"fences":[]`, ""},
		{live, "Heartbeat", `"fences":["FENCE","1"]`, "400 INVALID_ARGUMENT"},
		{live, "Finish", `"fence":"FENCE","success":{},"next":{}`, "400 INVALID_ARGUMENT"},
		{live, "Finish", `"fence":"FENCE","success":{}`, ""},
	} {
		for node := range nodes {
			if c.r != lost && node > 0 { // the others change something
				break
			}
			if got, failed := call(node, strict, c.method, c.r, c.rest); failed != (c.want != "") || failed && got != c.want {
				t.Errorf("node %d, %s %s: %s, want %s", node, c.method, c.rest, got, c.want)
			}
		}
	}
	// Who doesn't ask for it gets what he always got, for the same call too.
	if got, failed := call(1, "", "Finish", lost, `"fence":"FENCE","number":"9","success":{}`); failed || !strings.Contains(got, `"reason":"LOST_CLAIM"`) {
		t.Errorf("as before: %s", got)
	}
	if got, failed := call(1, "", "Heartbeat", lost, `"fences":["FENCE"]`); failed || !strings.Contains(got, "CLAIM_STATUS_LOST") {
		t.Errorf("as before: %s", got)
	}
	if got, _ := call(1, "Fairlane-Strict: yes", "Heartbeat", lost, `"fences":["FENCE"]`); got != "400 INVALID_ARGUMENT" {
		t.Errorf("a wrong value: %s", got)
	}
}
