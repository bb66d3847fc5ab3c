package rpc

import (
	"bytes"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestAwaitRestore: in every auth mode, clients get only a retryable error until the restore.
func TestAwaitRestore(t *testing.T) {
	t.Parallel()
	lost := startNode(t)
	client := lost.makeKey(t, clientKey("ana"))
	_, backup := lost.fetch(t, http.MethodGet, "/v1/snapshot", nil)
	for _, mode := range []logv1.Auth{logv1.Auth_AUTH_OFF, logv1.Auth_AUTH_WARN, logv1.Auth_AUTH_ON} {
		t.Run(mode.String(), func(t *testing.T) {
			node, ctx := startNode(t, func(c *cluster.Config, _ *Config) { c.AwaitRestore, c.Auth = true, mode }), limited(t)
			admin := node.makeKey(t, roleKey("root", logv1.Role_ROLE_ADMIN))
			as := func(secret string) *http.Client { return &http.Client{Transport: bearer(secret)} }
			enqueue := func(secret string) error {
				_, err := fairlanev1connect.NewJobServiceClient(as(secret), node.url).Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k", User: "ana"}})
				return err
			}
			if text := node.restoreAs(t, admin, "", bytes.NewReader(backup)); !strings.Contains(text, "FOREIGN_ARCHIVE") {
				t.Errorf("without from_cluster: %s", text)
			}
			for _, secret := range []string{"", client, admin} {
				err := enqueue(secret)
				if reasonOf(err) != rpcerr.NoLeader || connect.CodeOf(err) != connect.CodeUnavailable || !strings.Contains(err.Error(), "waiting for a restore") {
					t.Errorf("an enqueue before the restore: %v", err)
				}
			}
			if _, err := fairlanev1connect.NewClusterServiceClient(as(client), node.url).Status(ctx, &v1.StatusRequest{}); err != nil && reasonOf(err) != rpcerr.NoLeader {
				t.Errorf("the status, with a key of the backup: %v", err)
			}
			status, err := fairlanev1connect.NewClusterServiceClient(as(admin), node.url).Status(ctx, &v1.StatusRequest{})
			if !status.GetAwaitingRestore() {
				t.Errorf("the status: %v, %v", status, err)
			}
			if code, text := node.fetch(t, http.MethodGet, "/readyz?voter", nil); code != http.StatusOK || !bytes.Contains(text, []byte(`"awaiting_restore":true`)) {
				t.Errorf("/readyz: %d %s", code, text)
			}
			saved, err := as(admin).Get(node.url + "/v1/snapshot")
			if err != nil {
				t.Fatal(err)
			}
			if saved.Body.Close(); saved.StatusCode != http.StatusServiceUnavailable {
				t.Errorf("a backup of the empty cluster: %s", saved.Status)
			}

			if text := node.restoreAs(t, admin, "?from_cluster="+lost.clusterID(), bytes.NewReader(backup)); !strings.Contains(text, `"equal":true`) {
				t.Fatalf("the restore: %s", text)
			}
			if err := enqueue(client); err != nil {
				t.Errorf("an enqueue after the restore: %v", err)
			}
			if err := enqueue(access.NewSecret()); mode != logv1.Auth_AUTH_OFF && reasonOf(err) != rpcerr.BadKey {
				t.Errorf("an unknown key after the restore: %v", err)
			}
		})
	}
}
