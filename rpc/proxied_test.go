package rpc

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/gate"
)

// awaitFillers reads a stream until three messages in a row are fillers.
func awaitFillers[Req, M any](t *testing.T, open func(context.Context, *Req) (*connect.ServerStreamForClient[M], error), r *Req, isFiller func(*M) bool) {
	t.Helper()
	ctx, cancel := context.WithCancel(limited(t))
	defer cancel()
	stream, err := open(ctx, r)
	if err != nil {
		t.Fatal(err)
	}
	for count := 0; count < 3; {
		if !stream.Receive() {
			t.Fatalf("%T: no keepalives: %v", r, stream.Err())
		}
		if count++; !isFiller(stream.Msg()) {
			count = 0
		}
	}
}

func TestIdleStreamsSendKeepalives(t *testing.T) {
	node := startNode(t, func(_ *cluster.Config, c *Config) { c.keepalive, c.idleTick = 5*time.Millisecond, time.Hour })
	run := claimOne(t, node, "w")
	run.append(t, node, 0, "text", nil)
	var position, queue string
	sameJob := func(m *v1.WatchJobResponse) bool {
		position, queue = m.GetEventId(), m.GetJob().GetQueue()
		return m.GetJob().GetState() == v1.JobState_JOB_STATE_RUNNING && m.GetJob().GetPayload() == nil
	}
	awaitFillers(t, node.jobs().WatchJob, &v1.WatchJobRequest{Id: run.job}, sameJob)
	awaitFillers(t, node.jobs().WatchJob, &v1.WatchJobRequest{Id: run.job, After: position}, sameJob)
	awaitFillers(t, node.jobs().StreamOutput, &v1.StreamOutputRequest{Id: run.job, Follow: true}, func(m *v1.StreamOutputResponse) bool {
		return proto.Equal(m, &v1.StreamOutputResponse{Attempt: 1, Offset: 4})
	})
	awaitFillers(t, node.queues().WatchQueue, &v1.WatchQueueRequest{Name: queue}, func(m *v1.WatchQueueResponse) bool {
		return m.GetQueue().GetCounts().GetRunning() == 1
	})
	awaitFillers(t, node.events().WatchEvents, &v1.WatchEventsRequest{After: fromOldest}, func(m *v1.WatchEventsResponse) bool {
		return len(m.GetEvents()) == 0 && m.GetEventId() != ""
	})
	awaitFillers(t, node.cluster().RecordTrace, &v1.RecordTraceRequest{ForMs: maxTraceMs}, func(m *v1.RecordTraceResponse) bool { return m.GetPart() == nil })
	work := openAt(t, node, node.worker(t, "idle", 1))
	for range 3 {
		if _, err := work.Receive(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNoKeepaliveWithoutALeader(t *testing.T) {
	sent := 0
	s := &server{lead: openNode(t, false).Node, keepalive: time.Hour}
	out := keepAlive(s, func(*int) error { sent++; return nil }, func(last *int) *int { return last })
	defer out.stop()
	_ = out.send(new(int))
	if out.fill(); sent != 1 {
		t.Errorf("sent %d messages, want 1", sent)
	}
}

func TestOnlyProxiedLongPollsAreShortened(t *testing.T) {
	for header, want := range map[string]int64{"X-Forwarded-For": 50_000, "X-Other": maxWaitMs} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
		r.Header.Set(header, "127.0.0.1")
		echo := here(nil, func(_ *server, _ context.Context, m *v1.WaitRequest) (*v1.WaitRequest, error) { return m, nil })
		got, err := echo.serve(gate.MarkProxied(r).Context(), &server{}, &v1.WaitRequest{WaitMs: maxWaitMs})
		if err != nil || got.GetWaitMs() != want {
			t.Errorf("%s: got %v, %v; want %d ms", header, got, err, want)
		}
	}
}

func TestAGetUnderAPublicNameNeedsAValidKey(t *testing.T) {
	node := startNode(t)
	secret := node.makeKey(t, clientKey("app"))
	check := func(path, language, key, want string) {
		t.Helper()
		r, _ := http.NewRequestWithContext(limited(t), http.MethodGet, node.url+path, nil)
		r.Host, r.Header = "jobs.example.com", http.Header{"Accept-Language": {language}, "Authorization": {key}}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if got := response.Header.Get("Fairlane-Reason"); got != want {
			t.Errorf("%s with language %q and key %.10q: got %q, want %q", path, language, key, got, want)
		}
	}
	for _, language := range []string{"*", "", "en"} {
		check("/v1/events", language, "", "FOREIGN_PAGE")
		check("/v1/events", language, "Bearer invalid", "FOREIGN_PAGE")
		check("/v1/events", language, "Bearer "+secret, "")
	}
	node.setAuth(t, logv1.Auth_AUTH_ON)
	check("/v1/events", "*", "Bearer "+secret, "")
	check("/v1/events", "*", "Bearer invalid", "BAD_KEY")
	check("/readyz", "*", "Bearer invalid", "FOREIGN_PAGE")
}
