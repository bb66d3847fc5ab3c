package rpc

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// TestSnapshotOverHTTP: a follower gives an archive of the state at a checkpoint, the leader takes one, and says what it made of it. A call
// that waited on the leader is answered.
func TestSnapshotOverHTTP(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	ctx := t.Context()
	waitUntil(t, ctx, "the cluster has an id", func() bool { return nodes[0].clusterID() != "" }) // archives of before are of none
	if _, err := nodes[1].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k", Queue: "q"}}); err != nil {
		t.Fatal(err)
	}
	status, whole := nodes[2].fetch(t, http.MethodGet, "/v1/snapshot", nil)
	header, state, err := archive.Read(bytes.NewReader(whole))
	if status != http.StatusOK || err != nil || header.NodeID != nodes[2].ID() || len(state.Queues()) != 1 {
		t.Fatalf("%d, %v, %+v", status, err, header)
	}
	digest, err := nodes[0].Digest(ctx, header.Index)
	if err != nil || !strings.HasPrefix(header.StateDigest, hexByte(digest[0])+hexByte(digest[1])) {
		t.Errorf("the archive has %s, the leader %x, %v", header.StateDigest, digest, err)
	}
	for query, want := range map[string]string{"?force=1": "INVALID_ARGUMENT", "?from_cluster=x": "FOREIGN_ARCHIVE",
		"?keys_from=x": "INVALID_ARGUMENT", "?dry_run=1": "INVALID_ARGUMENT", "?dry_run=false&dry_run=true": "INVALID_ARGUMENT", "?dry_run=true;": "INVALID_ARGUMENT"} {
		if _, text := nodes[0].fetch(t, http.MethodPost, "/v1/snapshot"+query, bytes.NewReader(whole)); !strings.Contains(string(text), want) {
			t.Errorf("%s: %s", query, text)
		}
	}
	for _, kind := range []string{"text/plain", "application/x-www-form-urlencoded", "multipart/form-data"} { // what a page may send unasked
		response, err := http.Post(nodes[0].url+"/v1/snapshot", kind, bytes.NewReader(whole))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusBadRequest {
			t.Errorf("an archive sent as %s: %s", kind, response.Status)
		}
	}
	if _, text := nodes[0].fetch(t, http.MethodPost, "/v1/snapshot", strings.NewReader("no archive")); !strings.Contains(string(text), "BAD_ARCHIVE") {
		t.Errorf("no archive: %s", text)
	}

	worker, err := nodes[1].workers().Register(ctx, &v1.RegisterRequest{Name: "w", Nonce: 2, Lanes: "other:1"})
	if err != nil {
		t.Fatal(err)
	}
	parked := make(chan error, 1)
	go func() {
		_, err := nodes[1].workers().Claim(ctx, &v1.ClaimRequest{Session: worker.Session, Number: 1, Lowest: 1, WaitMs: 30_000})
		parked <- err
	}()
	waitUntil(t, ctx, "the claim is parked", func() bool { return nodes[0].Status().Parked == 1 })
	var answer restoreAnswer
	status, text := nodes[0].fetch(t, http.MethodPost, "/v1/snapshot", bytes.NewReader(whole))
	if err := json.Unmarshal(text, &answer); status != http.StatusOK || err != nil {
		t.Fatalf("%d %s", status, text)
	}
	if !answer.Equal || len(answer.Nodes) != 3 || answer.Digest == "" || answer.Epoch <= header.Epoch || answer.Index <= header.Index {
		t.Errorf("%s", text)
	}
	select {
	case err := <-parked:
		if reason, _, _ := rpcerr.ReasonOf(err); reason != rpcerr.SessionEnded {
			t.Errorf("the parked claim: %v", err)
		}
	case <-time.After(10 * time.Second):
		t.Error("the parked claim of a state that is gone is never answered")
	}
}

// TestWaitAcrossRestore: an open wait for a job that the restore drops fails, on every node, without
// waiting for its timeout.
func TestWaitAcrossRestore(t *testing.T) {
	t.Parallel()
	nodes, ctx := startThree(t), limited(t)
	waitUntil(t, ctx, "the cluster has an id", func() bool { return nodes[0].clusterID() != "" })
	_, backup := nodes[0].fetch(t, http.MethodGet, "/v1/snapshot", nil)
	job, err := nodes[0].jobs().Enqueue(ctx, &v1.EnqueueRequest{Job: &v1.NewJob{Kind: "k"}})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, len(nodes))
	for _, node := range nodes {
		waitUntil(t, ctx, "the node has caught up", node.CaughtUp)
		go func() {
			_, err := node.jobs().Wait(ctx, &v1.WaitRequest{Id: job.GetId(), WaitMs: 30_000})
			ended <- err
		}()
	}
	stacks := make([]byte, 8<<20)
	waitUntil(t, ctx, "the waits are open", func() bool {
		return bytes.Count(stacks[:runtime.Stack(stacks, true)], []byte("events.(*Watch).Wait(")) >= len(nodes)
	})
	if status, text := nodes[0].fetch(t, http.MethodPost, "/v1/snapshot", bytes.NewReader(backup)); status != http.StatusOK {
		t.Fatalf("%d %s", status, text)
	}
	for range nodes {
		if err := <-ended; reasonOf(err) != rpcerr.UnknownJob {
			t.Errorf("the wait ended with %v", err)
		}
	}
}

// lateReader runs before on its first Read.
type lateReader struct {
	io.Reader
	before func()
}

func (r *lateReader) Read(p []byte) (int, error) {
	if r.before != nil {
		r.before()
		r.before = nil
	}
	return r.Reader.Read(p)
}

// TestKeysChangeDuringUpload: a restore is judged by the keys and the auth mode at its end, not by
// those with which the request was admitted.
func TestKeysChangeDuringUpload(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		auth   logv1.Auth
		query  string
		revoke string // empty: auth is turned on, and the caller has no key
		want   string
	}{
		"another key is revoked":      {logv1.Auth_AUTH_ON, "", "ana", `"equal":true`},
		"the backup would revive it":  {logv1.Auth_AUTH_ON, "?keys_from=backup", "ana", "NOT_PERMITTED"},
		"the caller's key is revoked": {logv1.Auth_AUTH_ON, "", "ops", "KEY_ENDED"},
		"auth is turned on":           {logv1.Auth_AUTH_OFF, "", "", "NO_KEY"},
	} {
		t.Run(name, func(t *testing.T) {
			node, ctx := startNode(t), limited(t)
			node.makeKey(t, clientKey("ana"))
			secret := node.makeKey(t, &logv1.ApiKey{Name: "ops", Roles: []logv1.Role{logv1.Role_ROLE_OPERATOR}})
			node.setAuth(t, c.auth)
			client := &http.Client{Transport: bearer(secret)}
			if c.revoke == "" {
				client.Transport = bearer("")
			}
			saved, err := client.Get(node.url + "/v1/snapshot")
			if err != nil {
				t.Fatal(err)
			}
			defer saved.Body.Close()
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, node.url+"/v1/snapshot"+c.query, &lateReader{saved.Body, func() {
				if c.revoke == "" {
					node.setAuth(t, logv1.Auth_AUTH_ON)
				} else {
					node.revokeKey(t, c.revoke)
				}
			}})
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Content-Type", archive.ContentType)
			request.Header.Set("Expect", "100-continue") // the body is read once the request is admitted
			request.TransferEncoding = []string{"chunked"}
			response, err := client.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			if err != nil || !strings.Contains(string(text), c.want) {
				t.Errorf("%s, %v; want %s", text, err, c.want)
			}
			node.View(func(m *fsm.Machine) {
				if m.Key(c.revoke) != nil || m.Auth() != logv1.Auth_AUTH_ON || (m.Epoch() > 1) != (response.StatusCode == http.StatusOK) {
					t.Errorf("after %s: key %v, auth %v, epoch %d", response.Status, m.Key(c.revoke), m.Auth(), m.Epoch())
				}
			})
		})
	}
}

func (n *testNode) clusterID() string {
	id, _ := n.Cluster()
	return id
}

func hexByte(b byte) string {
	const digits = "0123456789abcdef"
	return string([]byte{digits[b>>4], digits[b&15]})
}

// TestBackupMetrics: they are there when the node writes archives, and say when it last did.
func TestBackupMetrics(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "backups")
	node := startNode(t, func(c *cluster.Config, _ *Config) {
		c.Backup = cluster.BackupConfig{Dir: dir, Every: 20 * time.Millisecond}
	})
	waitUntil(t, t.Context(), "an archive", func() bool {
		list, err := os.ReadDir(dir)
		return err == nil && len(list) > 1
	})
	_, text := node.fetch(t, http.MethodGet, "/metrics", nil)
	for _, want := range []string{"fairlane_backup_last_success_timestamp_seconds 1.", "fairlane_backup_failures_total 0"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("no %s in the metrics", want)
		}
	}
}
