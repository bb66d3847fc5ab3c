package rpc

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
)

// restoreAs posts a backup with an API key, and returns the response's body. The node reads the
// backup only after it has admitted the request.
func (n *testNode) restoreAs(t *testing.T, secret, query string, backup io.Reader) string {
	t.Helper()
	request, err := http.NewRequestWithContext(limited(t), http.MethodPost, n.url+"/v1/snapshot"+query, backup)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", archive.ContentType)
	request.Header.Set("Expect", "100-continue")
	request.Header.Set(auth.CallerHeader, auth.WriteCaller(&access.Caller{Name: "socket:root", Roles: access.Admin})) // only a node is believed
	request.TransferEncoding = []string{"chunked"}
	if secret != "" {
		request.Header.Set("Authorization", "Bearer "+secret)
	}
	transport := &http.Transport{ExpectContinueTimeout: time.Hour}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (n *testNode) epoch() (epoch uint32) {
	n.View(func(m *fsm.Machine) { epoch = m.Epoch() })
	return epoch
}

func roleKey(name string, role logv1.Role) *logv1.ApiKey {
	return &logv1.ApiKey{Name: name, Roles: []logv1.Role{role}}
}

// TestRestoreThroughFollower: a follower forwards a restore with the caller's own rights.
func TestRestoreThroughFollower(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	leader, follower := nodes[0], nodes[1]
	client := leader.makeKey(t, clientKey("ana"))
	operator := leader.makeKey(t, roleKey("ops", logv1.Role_ROLE_OPERATOR))
	_, backup := follower.fetch(t, http.MethodGet, "/v1/snapshot", nil)
	admin := leader.makeKey(t, roleKey("root", logv1.Role_ROLE_ADMIN))
	leader.setAuth(t, logv1.Auth_AUTH_ON)
	for _, c := range []struct {
		secret, query, want string
		body                io.Reader
	}{
		{"", "", "NO_KEY", bytes.NewReader(backup)},
		{client, "", "NOT_PERMITTED", bytes.NewReader(backup)},
		{operator, "?keys_from=backup", "NOT_PERMITTED", bytes.NewReader(backup)},
		{operator, "", "BAD_ARCHIVE", bytes.NewReader(backup[:len(backup)-1])},
		{operator, "", "BAD_ARCHIVE", bytes.NewReader(make([]byte, 8<<20))},
		{operator, "?dry_run=true", `"dry_run":true`, bytes.NewReader(backup)},
	} {
		if text := follower.restoreAs(t, c.secret, c.query, c.body); !strings.Contains(text, c.want) || leader.epoch() != 1 {
			t.Fatalf("want %s in epoch 1, got %s in epoch %d", c.want, text, leader.epoch())
		}
	}
	if text := follower.restoreAs(t, operator, "", bytes.NewReader(backup)); !strings.Contains(text, `"equal":true`) {
		t.Errorf("as an operator: %s", text)
	}
	leader.View(func(m *fsm.Machine) {
		m.Audit(0, 0, func(record *logv1.AuditRecord) bool {
			if record.GetAction() != "restore_snapshot" || record.GetBy() != "ops" {
				t.Errorf("the newest audit record is %v", record)
			}
			return false
		})
	})
	if text := follower.restoreAs(t, admin, "?keys_from=backup", bytes.NewReader(backup)); !strings.Contains(text, `"equal":true`) {
		t.Errorf("as an admin whose key the restore removes: %s", text)
	}
	epoch := leader.epoch()
	text := follower.restoreAs(t, operator, "", &lateReader{bytes.NewReader(backup), func() { leader.revokeKey(t, "ops") }})
	if !strings.Contains(text, "KEY_ENDED") || leader.epoch() != epoch {
		t.Errorf("with a key that is revoked during the upload: %s", text)
	}
}

// TestLeaderChangesDuringUpload: the client is told to retry, and is sent to no other address.
func TestLeaderChangesDuringUpload(t *testing.T) {
	t.Parallel()
	nodes, ctx := startThree(t), limited(t)
	follower := nodes[1]
	_, backup := follower.fetch(t, http.MethodGet, "/v1/snapshot", nil)
	// Without dry_run, the outcome is unknown if the follower gives up on the old leader first.
	text := follower.restoreAs(t, "", "?dry_run=true", &lateReader{bytes.NewReader(backup), func() {
		if err := nodes[0].Shutdown(ctx); err != nil {
			t.Error(err)
		}
	}})
	if !strings.Contains(text, `"NO_LEADER"`) || strings.Contains(text, "leader_url") || follower.epoch() != 1 {
		t.Errorf("in epoch %d: %s", follower.epoch(), text)
	}
}

// TestRestoreAfterElection: a new leader does not call the voters unreachable.
func TestRestoreAfterElection(t *testing.T) {
	t.Parallel()
	nodes := startThree(t)
	_, backup := nodes[2].fetch(t, http.MethodGet, "/v1/snapshot", nil)
	if _, err := nodes[0].cluster().TransferLeadership(limited(t), &v1.TransferLeadershipRequest{NodeId: nodes[1].ID()}); err != nil {
		t.Fatal(err)
	}
	if text := nodes[0].restoreAs(t, "", "", bytes.NewReader(backup)); !strings.Contains(text, `"equal":true`) {
		t.Error(text)
	}
}

// TestLeaderFailsDuringForward: the outcome is unknown only if the leader may have the whole backup.
func TestLeaderFailsDuringForward(t *testing.T) {
	t.Parallel()
	const size = 48 << 20 // more than sockets buffer
	node := startNode(t)
	s := &server{node: node.Node, lead: node.Node}
	for received, want := range map[int64]string{1000: "had no effect", size + 1: "the outcome of this restore is unknown"} {
		leader := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.CopyN(io.Discard, r.Body, received)
			panic(http.ErrAbortHandler)
		}))
		to := dial(leader.Client(), leader.URL)
		to.gone = t.Context()
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/snapshot", bytes.NewReader(make([]byte, size)))
		err := s.forwardRestore(w, r, &pacedReader{r: r.Body, control: http.NewResponseController(w)}, to, false)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "idempotency") {
			t.Errorf("after %d bytes: %v, want %q", received, err, want)
		}
		leader.Close()
	}
}

// TestFailedComparisonIsNoError: the restore has happened, so nothing may suggest to retry it.
func TestFailedComparisonIsNoError(t *testing.T) {
	t.Parallel()
	node := startNode(t)
	if err := node.Shutdown(limited(t)); err != nil {
		t.Fatal(err)
	}
	s := &server{node: node.Node, lead: node.Node}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	answer := s.compareRestored(ctx, cluster.Restored{Epoch: 7})
	if answer.Equal || answer.Epoch != 7 || len(answer.Nodes) != 1 || !strings.Contains(answer.Nodes[0].Problem, "could not be compared") ||
		strings.Contains(answer.Nodes[0].Problem, "Retry") {
		t.Errorf("%+v", answer)
	}
}
