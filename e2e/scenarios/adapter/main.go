// Command adapter carries out calls with the Go SDK for the scenarios that the SDKs of all languages run.
// sdk/scenarios/README.md has the protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// request is one line of the standard input.
type request struct {
	ID   int64           `json:"id"`
	Call string          `json:"call"`
	With json.RawMessage `json:"with"`
}

// adapter holds what the calls have made. Calls run at the same time.
type adapter struct {
	mu      sync.Mutex
	first   string // client that a call without a name takes
	clients map[string]*client
	workers map[string]*worker
	gates   map[string]chan struct{} // by job: closed when its handler may go on
}

// gate at which the handler of a job holds.
func (a *adapter) gate(job string) chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.gates[job] == nil {
		a.gates[job] = make(chan struct{})
	}
	return a.gates[job]
}

type client struct {
	*fairlane.Client
	timeout time.Duration // of a call that doesn't wait for a job
}

type worker struct {
	stop  context.CancelFunc
	ended chan error
}

var output sync.Mutex

// tell writes one line.
func tell(message any) {
	line, err := json.Marshal(message)
	if err != nil {
		panic(err)
	}
	output.Lock()
	defer output.Unlock()
	_, _ = os.Stdout.Write(append(line, '\n'))
}

func main() {
	a := &adapter{clients: map[string]*client{}, workers: map[string]*worker{}, gates: map[string]chan struct{}{}}
	in := bufio.NewReader(os.Stdin)
	for {
		line, err := in.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return
		}
		var r request
		if err == nil {
			err = json.Unmarshal(line, &r)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "the request can't be read:", err)
			os.Exit(2)
		}
		go func() {
			ok, err := a.call(r)
			if err != nil {
				tell(map[string]any{"id": r.ID, "error": problem(err)})
				return
			}
			tell(map[string]any{"id": r.ID, "ok": ok})
		}()
	}
}

// problem is an error as the protocol has it.
func problem(err error) map[string]string {
	reason, code := string(fairlane.ReasonOf(err)), ""
	if refusal, ok := errors.AsType[*fairlane.Error](err); ok {
		code = refusal.Code
	}
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, fairlane.ErrUnknownOutcome) {
		reason = "NO_ANSWER" // whatever the last attempt said
	}
	return map[string]string{"reason": reason, "code": code, "message": err.Error()}
}

func (a *adapter) call(r request) (any, error) {
	var o options
	if len(r.With) > 0 {
		if err := json.Unmarshal(r.With, &o); err != nil {
			return nil, err
		}
	}
	switch r.Call {
	case "client":
		return a.connect(o)
	case "stop", "join":
		return struct{}{}, a.join(o.Name, r.Call == "stop")
	case "go_on":
		close(a.gate(o.ID))
		return struct{}{}, nil
	case "close":
		return struct{}{}, a.close()
	}
	c, err := a.client(o.Client)
	if err != nil {
		return nil, err
	}
	ctx := context.Background()
	limit := time.Duration(o.TimeoutMs) * time.Millisecond
	if limit == 0 && !waits[r.Call] {
		limit = c.timeout
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	if o.ID != "" {
		return aboutJob(ctx, c, r.Call, o)
	}
	switch r.Call {
	case "enqueue":
		job := o.new()
		made, err := c.Enqueue(ctx, job.Kind, job.Args, job.Options...)
		if err != nil {
			return nil, err
		}
		return map[string]any{"id": idText(made.ID), "deduplicated": made.Deduplicated}, nil
	case "enqueue_many":
		return enqueueMany(ctx, c, o)
	case "events":
		return events(ctx, c, o)
	case "put_schedule":
		return putSchedule(ctx, c, o)
	case "worker", "run":
		return struct{}{}, a.work(c, o, r.Call == "run")
	}
	return operate(ctx, c, r.Call, o)
}

// waits are the calls that go on for as long as a job does.
var waits = map[string]bool{"wait": true, "output": true, "events": true}

func (a *adapter) connect(o options) (any, error) {
	made, err := fairlane.Open(fairlane.Config{Endpoints: o.Endpoints, APIKey: o.Key})
	if err != nil {
		return nil, err
	}
	c := &client{made, 30 * time.Second}
	if o.TimeoutMs > 0 {
		c.timeout = time.Duration(o.TimeoutMs) * time.Millisecond
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.clients) == 0 {
		a.first = o.Name
	}
	a.clients[o.Name] = c
	return struct{}{}, nil
}

func (a *adapter) client(name string) (*client, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if name == "" {
		name = a.first
	}
	if c := a.clients[name]; c != nil {
		return c, nil
	}
	return nil, errors.New("there is no such client: call client first")
}

func (a *adapter) close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var errs []error
	for _, c := range a.clients {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// work starts a worker. As a program it drains at SIGTERM, and the process ends with it.
func (a *adapter) work(c *client, o options, program bool) error {
	registered := make(chan struct{}, 1)
	options := []fairlane.WorkerOption{fairlane.WorkerName(o.Name), fairlane.Lanes(o.Lanes), fairlane.WorkerWarm(o.Warm),
		fairlane.Grace(orElse(o.GraceMs, 30_000)), fairlane.StopWithin(orElse(o.StopWithinMs, 10_000)),
		fairlane.Observe(func(e fairlane.Event) {
			if e.Kind == fairlane.EventRegistered {
				select {
				case registered <- struct{}{}:
				default:
				}
			}
		})}
	if o.ExitWhenIdleMs != nil {
		options = append(options, fairlane.ExitWhenIdle(ms(*o.ExitWhenIdleMs)))
	}
	options = appendIf(options, o.RunThrough, fairlane.RunThroughOutages())
	made := fairlane.NewWorker(c.Client, appendIf(options, o.SingleCalls, fairlane.SingleCalls())...)
	for _, kind := range o.Kinds {
		made.HandleFunc(kind, a.steps)
	}
	life, stop := context.WithCancel(context.Background())
	if program {
		life, stop = signal.NotifyContext(life, syscall.SIGTERM)
	}
	w := &worker{stop, make(chan error, 1)}
	go func() {
		err := made.Run(life)
		w.ended <- err
		if !program {
			return
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}()
	select {
	case <-registered:
	case err := <-w.ended:
		if err != nil {
			return err
		}
		w.ended <- nil // It was idle, and join still needs the result.
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.workers[o.Name] = w
	return nil
}

// join waits until a worker has shut down, and tells it to if stop is true.
func (a *adapter) join(name string, stop bool) error {
	a.mu.Lock()
	w := a.workers[name]
	delete(a.workers, name)
	a.mu.Unlock()
	if w == nil {
		return fmt.Errorf("there is no worker %s", name)
	}
	if stop {
		w.stop()
	}
	return <-w.ended
}

func orElse(ms, otherwise int64) time.Duration {
	if ms == 0 {
		ms = otherwise
	}
	return time.Duration(ms) * time.Millisecond
}

func parseID(text string) (fairlane.JobID, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	return fairlane.JobID(id), err
}

func idText(id fairlane.JobID) string { return strconv.FormatUint(uint64(id), 10) }
