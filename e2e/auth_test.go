package e2e

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// TestAuthenticationIsTheDefault guards what all other tests rely on: a cluster with default
// options refuses a call without a key, and each of the harness's keys has only its own role.
func TestAuthenticationIsTheDefault(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	node := c.Nodes[0]
	keyless := fairlanev1connect.NewJobServiceClient(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, node.URL())
	enqueue := &fairlanev1.EnqueueRequest{Job: &fairlanev1.NewJob{Kind: "k"}}
	if _, err := keyless.Enqueue(ctx, enqueue); harness.Reason(err) != "NO_KEY" {
		t.Errorf("an enqueue without a key: %v", err)
	}
	for _, role := range []harness.Role{harness.RoleViewer, harness.RoleWorker} {
		as, hangUp := c.As(harness.Secret(role))
		defer hangUp()
		if _, err := as.At(node).Jobs.Enqueue(ctx, enqueue); harness.Reason(err) != "NOT_PERMITTED" {
			t.Errorf("an enqueue with the key of the %s: %v", role, err)
		}
	}
	if job, err := c.Get(ctx, enqueueOnce(ctx, t, c, "first")); err != nil || job.GetBy() != string(harness.RoleClient) {
		t.Errorf("the harness enqueued with the key %q: %v", job.GetBy(), err)
	}
}
