package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// TestStudioBook kills the painter of examples/studio as it requests the third page, and counts the
// model's requests.
func TestStudioBook(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	program := example{t, c, buildExample(t, "studio")}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	var mu sync.Mutex
	var requests []string
	stalled := make(chan struct{})
	model := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		mu.Lock()
		requests = append(requests, r.Header.Get("Idempotency-Key"))
		stall := len(requests) == 3
		mu.Unlock()
		if stall {
			close(stalled)
			<-r.Context().Done()
		}
		fmt.Fprintf(w, "(%s)", text)
	}))
	t.Cleanup(model.Close)
	painterKey := secretOf(ctx, t, c, &fairlanev1.Key{Name: "painter", Roles: roles(asWorker), Queues: []string{"pictures"}})
	startPainter := func() *os.Process {
		_, process, _ := example{t, c, "env"}.start(ctx, painterKey, "STUDIO_MODEL_URL="+model.URL, program.path, "print")
		return process
	}

	anaKey := secretOf(ctx, t, c, &fairlanev1.Key{Name: "ana", Roles: roles(asClient)})
	var id fairlane.JobID
	if _, err := fmt.Sscan(program.run(ctx, anaKey, "book", "moon", "sun", "star", "comet"), &id); err != nil {
		t.Fatal(err)
	}
	victim := startPainter()
	select {
	case <-stalled:
	case <-ctx.Done():
		t.Fatal("the painter did not request the third page")
	}
	if err := victim.Kill(); err != nil {
		t.Fatal(err)
	}
	startPainter()

	g := &goResume{T: t, ctx: ctx, cluster: c}
	book := g.connect(fairlane.Config{}, anaKey).Job(id)
	g.awaitSignalWait(book, "approved")
	g.signal(book, "approved", true)
	g.wantEnd(book, fairlane.StateSucceeded, "(moon) (sun) (star) (comet)")
	mu.Lock()
	defer mu.Unlock()
	// Only the request that the kill interrupted is repeated, with the same key.
	owner, _, _ := strings.Cut(requests[0], ":")
	if want := strings.Fields(fmt.Sprintf("%[1]s:page:1 %[1]s:page:2 %[1]s:page:3 %[1]s:page:3 %[1]s:page:4", owner)); !slices.Equal(requests, want) {
		t.Errorf("the model got %q, want %q", requests, want)
	}
}
