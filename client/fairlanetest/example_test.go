package fairlanetest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/fairlanetest"
)

var greet = fairlane.Define[string, string]("greet")

func handleGreet(_ context.Context, job *fairlane.Job[string]) (string, error) {
	if job.Attempt == 1 {
		return "", fairlane.RetryAfter(10*time.Millisecond, errors.New("the dictionary is busy"))
	}
	fmt.Fprint(job.Output(), "found the words")
	job.Progress(1, "done")
	return "Hello " + job.Args, job.SetCost(7)
}

func ExampleRun() {
	job := fairlane.Job[string]{Args: "Ana"}
	first := fairlanetest.Run(context.Background(), handleGreet, job)
	fmt.Println(first.Outcome, first.Delay, first.Err)

	job.Attempt = 2
	second := fairlanetest.Run(context.Background(), handleGreet, job)
	fmt.Println(second.Outcome, second.Result, second.Output, second.Progress, second.Cost)
	// Output:
	// retry_after 10ms the dictionary is busy
	// succeeded Hello Ana found the words [{1 done}] 7
}

func ExampleStart() {
	_ = func(t *testing.T) { // func TestGreet(t *testing.T)
		node := fairlanetest.Start(t)
		node.Work(t, func(w *fairlane.Worker) { greet.Handle(w, handleGreet) })
		job, err := greet.Enqueue(t.Context(), node.Client, "Ana")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := job.Wait(t.Context()); err != nil || got != "Hello Ana" {
			t.Fatalf("got %q, %v", got, err)
		}
	}
}
