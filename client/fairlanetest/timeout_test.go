package fairlanetest_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// Code that takes its timeout from the context's deadline must not cause a retry.
func TestDeadlineEndsAsATimeout(t *testing.T) {
	testenv.Long(t) // it may build the server
	node := fairlanetest.Start(t)
	handlers := map[string]func(context.Context, fairlane.JobID) error{
		"dial": func(ctx context.Context, _ fairlane.JobID) error {
			deadline, _ := ctx.Deadline()
			time.Sleep(time.Until(deadline))
			_, err := new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(node.Endpoint, "http://"))
			return err
		},
		"wait": func(ctx context.Context, id fairlane.JobID) error {
			for _, err := range node.Client.Events(ctx, fairlane.EventFilter{Job: id}, "") {
				if err != nil {
					return err
				}
			}
			return nil
		},
		"read": func(ctx context.Context, id fairlane.JobID) error {
			for {
				if _, err := node.Client.Job(id).Get(ctx); err != nil {
					return err
				}
			}
		},
	}
	returned := make(chan error, len(handlers))
	node.Work(t, func(w *fairlane.Worker) {
		w.HandleRest(func(ctx context.Context, job *fairlane.RawJob) ([]byte, error) {
			err := handlers[job.Kind](ctx, job.ID)
			returned <- err
			return nil, err
		})
	})
	for kind := range handlers {
		task := fairlane.Define[any, any](kind).WithDefaults(fairlane.MaxRun(500*time.Millisecond), fairlane.FailOnTimeout())
		job, err := task.Enqueue(t.Context(), node.Client, nil)
		if err != nil {
			t.Fatal(err)
		}
		info, err := job.Handle.Wait(t.Context())
		if err != nil || info.GetState() != fairlane.StateTimedOut || info.GetAttempt() != 1 {
			t.Fatalf("%s: got %v, %v", kind, info, err)
		}
		if err := <-returned; kind != "dial" && !errors.Is(err, fairlane.ErrAttemptTimedOut) {
			t.Errorf("%s: the client returned %v", kind, err)
		}
	}
}
