package upstream

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/claimgate"
)

const (
	probeInterval = time.Second
	// forgetAfter is how long the models of an unavailable server stay declared, so that requests wait
	// through a restart. After that, they are refused, and the cluster alerts about a missing worker.
	forgetAfter = 5 * time.Minute
)

var (
	errNotReady = errors.New("the model server is not ready")
	errAborted  = errors.New("the worker was told to exit immediately")
)

// Worker keeps an SDK worker registered with the server's current models as its kinds.
type Worker struct {
	Server  *Server
	Client  *fairlane.Client
	Options []fairlane.WorkerOption
	// Models replaces the server's list if it is not empty.
	Models []string
	Log    *slog.Logger

	aborted context.Context
	// gate is open only while the server is ready and the declared kinds are its models.
	gate claimgate.Gate

	mu       sync.Mutex
	models   map[string]model
	declared []string
	running  int
	problem  string // why the server is not ready, as last logged
	readyAt  time.Time
	// reregister ends the current registration, and is nil until there has been one.
	reregister context.CancelFunc
}

// Run is like the SDK worker's Run. When aborted is done too, it releases its jobs without waiting
// for the rest of the grace period.
func (w *Worker) Run(ctx, aborted context.Context) error {
	w.aborted = aborted
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(claimgate.With(ctx, &w.gate))
	defer cancel()
	w.models, w.readyAt, w.problem = byKind(w.Models, false), time.Now(), errNotReady.Error()
	probes.Go(func() {
		for ctx.Err() == nil {
			w.probe(ctx)
			sleep(ctx, probeInterval)
		}
	})
	for ctx.Err() == nil {
		if again, err := w.serve(ctx); !again || err != nil {
			return err
		}
	}
	return nil
}

// serve runs one registration, whose kinds cannot change. again is false if it ended because it was idle.
func (w *Worker) serve(ctx context.Context) (again bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.mu.Lock()
	kinds := slices.Sorted(maps.Keys(w.models))
	w.declared, w.reregister = kinds, cancel
	w.reconcile()
	w.mu.Unlock()
	if len(kinds) == 0 { // such a worker would get every kind
		<-ctx.Done()
		return true, nil
	}
	w.Log.Info("serving models", "models", kinds)
	worker := fairlane.NewWorker(w.Client, w.Options...)
	for _, kind := range kinds {
		worker.HandleFunc(kind, w.handle)
	}
	err = worker.Run(ctx)
	return ctx.Err() != nil, err
}

// probe asks the server for its models, and reports whether it is ready.
func (w *Worker) probe(ctx context.Context) bool {
	models, err := w.Server.models(ctx, w.Models)
	if ctx.Err() != nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.reconcile()
	if err == nil {
		if w.problem != "" {
			w.Log.Info("the model server is ready")
		}
		w.models, w.readyAt, w.problem = models, time.Now(), ""
		return true
	}
	if cause := withoutAddresses(err); cause != w.problem {
		w.problem = cause
		w.Log.Warn("the model server is not ready; claiming no jobs until it is", "err", err)
	}
	if time.Since(w.readyAt) > forgetAfter {
		w.models = nil
	}
	return false
}

// reconcile sets the gate, and registers again for other models once that interrupts no job. w.mu is held.
func (w *Worker) reconcile() {
	current := slices.Equal(w.declared, slices.Sorted(maps.Keys(w.models)))
	w.gate.Set(current && w.problem == "")
	if !current && w.running == 0 && w.reregister != nil {
		w.reregister()
	}
}

func (w *Worker) handle(ctx context.Context, job *fairlane.RawJob) ([]byte, error) {
	w.mu.Lock()
	model, open := w.models[job.Kind], w.gate.IsOpen()
	w.running++
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.running--
	}()
	_ = job.SetCost(0) // until the server has the request
	if !open {
		return nil, fairlane.GiveBack(0, errNotReady)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(w.aborted, func() { cancel(fairlane.GiveBack(0, errAborted)) })()
	return w.forward(ctx, job, model)
}

// sleep reports whether ctx is still live afterwards.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
