package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// refuseRestore responds as a node does that cannot take a restore now.
func refuseRestore(w http.ResponseWriter, r *http.Request, reason, leader string) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprintf(w, `{"message":"refused.","details":[{"debug":{"reason":%q,"metadata":{"node_id":"n2","leader_url":%q}}}]}`, reason, leader)
}

func TestRestoreFromStdin(t *testing.T) {
	t.Parallel()
	k := startWithKeys(t)
	path, _ := k.saveBackup()
	backup, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	serve := func(handler http.HandlerFunc) string {
		server := httptest.NewServer(handler)
		t.Cleanup(server.Close)
		return server.URL
	}
	var requests atomic.Int32
	electing := serve(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 1 {
			refuseRestore(w, r, "NO_LEADER", "")
			return
		}
		httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: k.api}).ServeHTTP(w, r)
	})
	oldFollower := func(leader string) string {
		return serve(func(w http.ResponseWriter, r *http.Request) { refuseRestore(w, r, "NOT_LEADER", "http://"+leader) })
	}
	closed := testenv.ReservedAddress(t)
	huge := string(backup) + strings.Repeat("x", maxReplayBytes)
	for _, c := range []struct {
		name, endpoints, stdin, flag string
		code                         int
		want                         string
	}{
		{"the second endpoint", closed + "," + k.api, string(backup), "--yes", exitOK, "compared at index"},
		{"a leader change", electing, string(backup), "--yes", exitOK, "compared at index"},
		{"an old follower", oldFollower(k.api), string(backup), "--yes", exitOK, "compared at index"},
		{"an unreachable leader", oldFollower(closed), string(backup), "--yes", exitUnreachable, "cluster transfer n2"},
		{"too large to resend", oldFollower(k.api), huge, "--yes", exitUnreachable, "run the command again"},
		{"no confirmation", k.api, string(backup), "--yes=false", exitUsage, "pass --yes"},
		{"empty", k.api, "", "--yes", exitFailed, "invalid backup"},
		{"truncated", k.api, string(backup[:len(backup)-1]), "--yes", exitFailed, "BAD_ARCHIVE"},
	} {
		code, out, errs := cli{in: c.stdin}.run(t, "snapshot", "restore", "-", c.flag, "--endpoints", c.endpoints, "--timeout", "10ms")
		if code != c.code || !strings.Contains(out+errs, c.want) || strings.Contains(errs, "no node is reachable") {
			t.Errorf("%s: exit status %d, want %d and %q: %s%s", c.name, code, c.code, c.want, out, errs)
		}
	}
}

func TestReplayKeepsLimitedBytes(t *testing.T) {
	t.Parallel()
	data := bytes.Repeat([]byte("0123456"), maxReplayBytes/6)
	backup := &backupSource{pipe: &replay{in: bytes.NewReader(data)}}
	if _, err := io.CopyN(io.Discard, backup.reader(), 1000); err != nil || !backup.canResend() {
		t.Fatalf("the first attempt: %v", err)
	}
	if got, err := io.ReadAll(backup.reader()); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("the second attempt read %d of %d bytes: %v", len(got), len(data), err)
	}
	if _, err := io.Copy(io.Discard, backup.reader()); err == nil || backup.canResend() || len(backup.pipe.kept) > maxReplayBytes {
		t.Errorf("the third attempt: %v, with %d bytes kept", err, len(backup.pipe.kept))
	}
}
