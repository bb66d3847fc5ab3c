package rpc

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestKeyAtAnEmptyNode sends a valid key to a node that joins only after the guard has judged the
// request. The node must not forward that request as one without a key.
func TestKeyAtAnEmptyNode(t *testing.T) {
	t.Parallel()
	ctx := limited(t)
	leader := startNode(t)
	secret := leader.makeKey(t, clientKey("ana"))
	leader.setAuth(t, logv1.Auth_AUTH_ON)
	empty := openNode(t, false, func(_ *cluster.Config, c *Config) { c.LeaderWait = 100 * time.Millisecond })

	if _, err := fairlanev1connect.NewClusterServiceClient(withKey(secret), empty.url).Status(ctx, &v1.StatusRequest{}); err != nil {
		t.Errorf("the status of a node that has not joined: %v", err)
	}

	// With Expect, the transport reads the body only after the guard has made its decision.
	body, send := io.Pipe()
	defer body.Close()
	const job = `{"job":{"kind":"k"}}`
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, empty.url+enqueuePath, body)
	if err != nil {
		t.Fatal(err)
	}
	request.ContentLength = int64(len(job))
	request.Header = http.Header{"Authorization": {"Bearer " + secret}, "Content-Type": {asJSON}, "Expect": {"100-continue"}}
	joined := make(chan error, 1)
	go func() {
		_, _ = send.Write(nil) // returns when the transport reads or closes the body
		err := Join(ctx, empty.Node, nil, []string{leader.url})
		if err == nil {
			err = empty.WaitCaughtUp(ctx)
		}
		_, _ = io.Copy(send, strings.NewReader(job))
		send.Close()
		joined <- err
	}()
	transport := &http.Transport{ExpectContinueTimeout: time.Hour, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if got := response.Header.Get(rpcerr.ReasonHeader); got != string(rpcerr.NoLeader) {
		t.Errorf("got %s with reason %q, want %s", response.Status, got, rpcerr.NoLeader)
	}
	body.Close()
	if err := <-joined; err != nil {
		t.Fatal(err)
	}
	if got := reasonAt(t, empty.url+enqueuePath, "Authorization", "Bearer "+secret); got != "MALFORMED" {
		t.Errorf("the key after the node has caught up: %s", got)
	}
}
