package rpc

import (
	"context"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"
	"google.golang.org/protobuf/types/known/wrapperspb"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
)

func grpcClient(t *testing.T) *http.Client {
	transport := streamTransport(nil, false)
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// healthMethod uses wrappers with the same wire format as the health service's messages.
func healthMethod(t *testing.T, node *testNode, name string) *connect.Client[wrapperspb.StringValue, wrapperspb.Int32Value] {
	return connect.NewClient[wrapperspb.StringValue, wrapperspb.Int32Value](grpcClient(t), node.url+"/grpc.health.v1.Health/"+name, connect.WithGRPC())
}

func TestGRPCHealthNeedsNoKey(t *testing.T) {
	ready := startNode(t)
	ready.setAuth(t, logv1.Auth_AUTH_ON)
	ctx, cancel := context.WithCancel(limited(t))
	defer cancel()
	for node, want := range map[*testNode]grpchealth.Status{ready: grpchealth.StatusServing, openNode(t, false): grpchealth.StatusNotServing} {
		got, err := healthMethod(t, node, "Check").CallUnary(ctx, connect.NewRequest(wrapperspb.String("")))
		if err != nil || got.Msg.GetValue() != int32(want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
	if _, err := healthMethod(t, ready, "Check").CallUnary(ctx, connect.NewRequest(wrapperspb.String("other"))); connect.CodeOf(err) != connect.CodeNotFound {
		t.Errorf("an unknown service: %v", err)
	}
	watch := healthMethod(t, ready, "Watch")
	for i := range maxStandardStreams + 1 {
		stream, err := watch.CallServerStream(ctx, connect.NewRequest(wrapperspb.String("fairlane.v1.JobService")))
		if err != nil {
			t.Fatal(err)
		}
		if stream.Receive() != (i < maxStandardStreams) {
			t.Fatalf("watch %d: %v", i, stream.Err())
		}
	}
}

func TestGRPCWatchOfAnUnknownServiceStaysOpen(t *testing.T) {
	ctx, cancel := context.WithCancel(limited(t))
	defer cancel()
	stream, err := healthMethod(t, startNode(t), "Watch").CallServerStream(ctx, connect.NewRequest(wrapperspb.String("other")))
	if err != nil {
		t.Fatal(err)
	}
	if !stream.Receive() || stream.Msg().GetValue() != 3 {
		t.Fatalf("got %v, %v; want SERVICE_UNKNOWN", stream.Msg(), stream.Err())
	}
	time.AfterFunc(1200*time.Millisecond, cancel) // after the node has checked again
	if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeCanceled {
		t.Errorf("the stream continued with %v, %v", stream.Msg(), stream.Err())
	}
}

func TestGRPCReflectionNeedsAKey(t *testing.T) {
	node := startNode(t)
	secret := node.makeKey(t, clientKey("app"))
	node.setAuth(t, logv1.Auth_AUTH_ON)
	client := grpcreflect.NewClient(grpcClient(t), node.url, connect.WithGRPC())
	keyless := client.NewStream(limited(t))
	defer keyless.Close()
	if _, err := keyless.ListServices(); connect.CodeOf(err) != connect.CodeUnauthenticated {
		t.Errorf("without a key: %v", err)
	}
	stream := client.NewStream(limited(t), grpcreflect.WithRequestHeaders(http.Header{"Authorization": {"Bearer " + secret}}))
	defer stream.Close()
	services, err := stream.ListServices()
	if !slices.Contains(services, "fairlane.v1.JobService") {
		t.Fatal(services, err)
	}
	for _, name := range services {
		if _, err := stream.FileContainingSymbol(name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAnUnknownGRPCStreamIsRefusedWhileOpen(t *testing.T) {
	node := startNode(t)
	body, open := io.Pipe()
	defer open.Close()
	ctx, cancel := context.WithTimeout(t.Context(), gate.MaxBodyTime*9/10)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodPost, node.url+"/other.Service/Stream", body)
	r.Header.Set("Content-Type", "application/grpc")
	response, err := grpcClient(t).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	if got := response.Header.Get("Grpc-Status") + response.Trailer.Get("Grpc-Status"); got != "12" {
		t.Errorf("got status %q, want UNIMPLEMENTED", got)
	}
}
