package fairlanetest_test

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"
	"testing"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestParallelNodes(t *testing.T) {
	testenv.Long(t)                                 // it may build the server
	t.Setenv("FAIRLANE_JOIN", "not an address")     // of the developer's own node
	t.Setenv("FAIRLANE_ENDPOINTS", "not a cluster") // and client
	for i := range 3 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			var node *fairlanetest.Node
			t.Cleanup(func() { // runs last
				if node == nil {
					return
				}
				if conn, err := net.Dial("tcp", strings.TrimPrefix(node.Endpoint, "http://")); err == nil {
					t.Errorf("the node is still listening (%v)", conn.Close())
				}
			})
			node = fairlanetest.Start(t)
			hanging := make(chan struct{})
			node.Work(t, func(w *fairlane.Worker) {
				greet.Handle(w, handleGreet)
				w.HandleFunc("hang", func(ctx context.Context, _ *fairlane.RawJob) ([]byte, error) {
					close(hanging)
					<-ctx.Done()
					return nil, ctx.Err()
				})
			})
			job, err := greet.Enqueue(t.Context(), node.Client, "Ana", fairlane.Unique("needs the current format"))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := job.Wait(t.Context()); err != nil || got != "Hello Ana" || job.ID != 1 {
				t.Errorf("job %d: got %q, %v", job.ID, got, err)
			}
			if _, err := node.Client.Enqueue(t.Context(), "hang", nil); err != nil {
				t.Fatal(err)
			}
			<-hanging
		})
	}
}

// fatal records why a test would have failed.
type fatal struct {
	testing.TB
	message chan string
}

func (f fatal) Fatalf(format string, args ...any) {
	f.message <- fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestABadBinaryFailsTheTest(t *testing.T) {
	for program, want := range map[string]string{"/no/such/fairlane": "set FAIRLANE_BINARY", "go": "did not start"} {
		t.Setenv("FAIRLANE_BINARY", program)
		f := fatal{t, make(chan string)}
		go fairlanetest.Start(f)
		if got := <-f.message; !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", program, got, want)
		}
	}
}
