package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestDev: the cluster says where its page is. The page's button ends the leader, which comes back, and the example survives it.
func TestDev(t *testing.T) {
	t.Parallel()
	const raft = serverpkg.DevRaftOffset
	port := strconv.Itoa(testenv.ReservedPort(t, 1, 2, raft, raft+1, raft+2))
	dev := start(t, "dev", "--port", port, "--example")
	banner := ""
	for !strings.HasSuffix(banner, "job list\n") {
		banner += dev.line(t)
	}
	t.Cleanup(func() {
		if code := dev.stop(t, syscall.SIGTERM); code != exitOK {
			t.Errorf("dev ended with %d", code)
		}
	})
	first := "http://127.0.0.1:" + port
	if !strings.Contains(banner, "Dashboard   "+first+"/\n") {
		t.Errorf("the banner names no page: %s", banner)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	// A page of another origin must not end a node.
	if status, body := devCall(t, ctx, first+"/v1/dev/kill", "Origin", "http://evil.example.com", "Sec-Fetch-Site", "cross-site"); status != http.StatusForbidden {
		t.Errorf("a foreign page: %d %s", status, body)
	}
	// A stalled machine causes elections of its own, and one may come just before the kill.
	var change *fairlanev1.LeaderChange
	for change == nil {
		change = killDevLeader(t, ctx, first)
	}
	if change.GetIndex() <= change.GetFormerIndex() || change.GetAtMs() < change.GetFormerMs() || change.GetKept() != change.GetClaims() {
		t.Errorf("the change was %v, want every claim kept", change)
	}
	for {
		code, text, errs := cli{}.runIn(ctx, "top", "-e", first)
		if code != exitOK {
			t.Fatalf("top: %d %s", code, errs)
		}
		if strings.Contains(text, "pictures") && strings.Contains(text, "studio") {
			break
		}
		if pause(ctx, 50*time.Millisecond) != nil {
			t.Fatalf("the example does not run: %s", text)
		}
	}
}

// killDevLeader kills the leader and returns the leader change that this caused, or nil.
func killDevLeader(t *testing.T, ctx context.Context, first string) *fairlanev1.LeaderChange {
	t.Helper()
	api := clusterOf(http.DefaultClient, first)
	before, err := api.Status(ctx, &fairlanev1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	status, body := devCall(t, ctx, first+"/v1/dev/kill")
	if status == http.StatusConflict && pause(ctx, 50*time.Millisecond) == nil { // no node leads just now
		return nil
	}
	var killed struct{ Killed string }
	if err := json.Unmarshal([]byte(body), &killed); err != nil || status != http.StatusOK || killed.Killed == "" {
		t.Fatalf("kill: %d %s %v", status, body, err)
	}
	// There was an election, all nodes answer again, and the leader knows what the change cost.
	for {
		changes, _ := api.ListLeaderChanges(ctx, &fairlanev1.ListLeaderChangesRequest{})
		code, text, _ := cli{}.runIn(ctx, "cluster", "status", "-o", "json", "-e", first)
		var now struct{ Nodes []struct{ Status *struct{} } }
		if list := changes.GetChanges(); len(list) > 0 && list[0].GetTerm() > before.GetTerm() &&
			code == exitOK && json.Unmarshal([]byte(text), &now) == nil && len(now.Nodes) == 3 &&
			now.Nodes[0].Status != nil && now.Nodes[1].Status != nil && now.Nodes[2].Status != nil {
			for _, c := range list {
				if c.GetFormerId() == killed.Killed && c.GetCause() == fairlanev1.LeaderChangeCause_LEADER_CHANGE_CAUSE_LOST {
					return c
				}
			}
			t.Logf("killed %s; the last change was from %s: %v", killed.Killed, list[0].GetFormerId(), list[0].GetCause())
			return nil
		}
		if pause(ctx, 50*time.Millisecond) != nil {
			t.Fatalf("the leader did not come back: %s", text)
		}
	}
}

// TestTop shows what needs somebody, and as JSON all of it.
func TestTop(t *testing.T) {
	t.Parallel()
	_, api := server(t, t.TempDir(), "raft-wal")
	if code, _, errs := (cli{}).run(t, "enqueue", "hello", "-e", api, "--queue", "letters"); code != exitOK {
		t.Fatal(errs)
	}
	code, text, errs := cli{}.run(t, "top", "-e", api)
	if code != exitOK || !strings.Contains(text, "1 waiting, 0 running") || !strings.Contains(text, "no worker serves it") {
		t.Errorf("%d %s%s", code, text, errs)
	}
	code, text, errs = cli{}.run(t, "top", "-e", api, "-o", "json")
	var all map[string]map[string]any
	if err := json.Unmarshal([]byte(text), &all); code != exitOK || err != nil || len(all) != 5 || all["queues"]["queues"] == nil {
		t.Errorf("%d %s%s %v", code, text, errs, err)
	}
}

func devCall(t *testing.T, ctx context.Context, url string, header ...string) (status int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}
