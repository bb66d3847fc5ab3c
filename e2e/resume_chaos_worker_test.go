package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// The workers of TestStepsUnderChaos are copies of the test binary, so that they can be killed and frozen.

const (
	paidAPIVariable = "FAIRLANE_E2E_PAID_API"
	paidSteps       = 10
	paidLease       = 3 * time.Second
)

var (
	payingOptions = []fairlane.EnqueueOption{fairlane.Lease(paidLease, paidLease/3), fairlane.MaxAttempts(100)}

	steppedTask  = fairlane.Define[int, []int]("stepped").WithDefaults(payingOptions...)
	steplessTask = fairlane.Define[int, []int]("stepless").WithDefaults(payingOptions...)
	doubleTask   = fairlane.Define[int, int]("double").WithDefaults(payingOptions...)
)

// paidCall is a request to the mock API, which responds with Input plus 1.
type paidCall struct {
	Job     fairlane.JobID
	Stepped bool
	Step    string
	Attempt int
	Worker  int // its process ID
	Input   int
}

func (c paidCall) send(ctx context.Context, api string) (output int, err error) {
	c.Worker = os.Getpid()
	body, _ := json.Marshal(c)
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, api, bytes.NewReader(body))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer func() { _ = response.Body.Close() }()
	return output, json.NewDecoder(response.Body).Decode(&output)
}

// payTenTimes passes the output of each call to the next. With steps, two children double the outputs of the fourth and fifth.
func payTenTimes(ctx context.Context, job *fairlane.Job[int], api string, stepped bool) (outputs []int, err error) {
	var children []fairlane.Child[int]
	for i, value := 0, job.Args; i < paidSteps; i++ {
		call := paidCall{Job: job.ID, Stepped: stepped, Step: fmt.Sprint("call ", i), Attempt: job.Attempt, Input: value}
		pay := func(ctx context.Context) (int, error) { return call.send(ctx, api) }
		if stepped {
			value, err = fairlane.Step(ctx, job, call.Step, pay)
		} else {
			value, err = pay(ctx)
		}
		if outputs = append(outputs, value); err == nil && stepped && (i == 3 || i == 4) {
			var child fairlane.Child[int]
			child, err = doubleTask.Child(ctx, job, call.Step, value)
			children = append(children, child)
		}
		if err != nil {
			return nil, err
		}
	}
	doubled, err := fairlane.WaitFor(ctx, job, children...)
	return append(outputs, doubled...), err
}

func runPayingWorker(api string) (exitCode int) {
	client, err := fairlane.Open(fairlane.Config{Endpoints: strings.Split(os.Getenv("FAIRLANE_ENDPOINTS"), ","), APIKey: os.Getenv("FAIRLANE_API_KEY"),
		Logger: slog.New(slog.DiscardHandler)})
	if err == nil {
		w := fairlane.NewWorker(client, fairlane.WorkerName(fmt.Sprint("w", os.Getpid())), fairlane.Lanes("*:8"))
		steppedTask.Handle(w, func(ctx context.Context, job *fairlane.Job[int]) ([]int, error) {
			return payTenTimes(ctx, job, api, true)
		})
		steplessTask.Handle(w, func(ctx context.Context, job *fairlane.Job[int]) ([]int, error) {
			return payTenTimes(ctx, job, api, false)
		})
		doubleTask.Handle(w, func(_ context.Context, job *fairlane.Job[int]) (int, error) { return 2 * job.Args, nil })
		err = w.Run(context.Background())
	}
	fmt.Fprintln(os.Stderr, "a paying worker stopped:", err)
	return 1
}

func startPayingWorker(t *testing.T, cluster *harness.Cluster, api, secret string) *exec.Cmd {
	worker := exec.CommandContext(t.Context(), checked(os.Executable())(t))
	worker.Env = append(os.Environ(), paidAPIVariable+"="+api, "FAIRLANE_ENDPOINTS="+strings.Join(cluster.Addresses(), ","), "FAIRLANE_API_KEY="+secret)
	worker.Stderr = os.Stderr
	harness.KillWithParent(worker)
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = worker.Wait() })
	return worker
}
