package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
)

const (
	jobHeader     = "Fairlane-Job"
	watchInterval = 2 * time.Second
)

// relay delivers the response of one job.
type relay struct {
	gateway   *Gateway
	caller    *caller
	out       *response
	job       *fairlane.Handle
	kind      string
	coldStart time.Duration // 0 once the model is served

	// attempt is the attempt whose output the client has begun to get, or 0.
	attempt atomic.Int64
	// active is true if output has arrived since the last check, and writing while the client takes it.
	active, writing atomic.Bool
}

func (g *Gateway) infer(out *response, request *http.Request, c *caller) error {
	r, err := g.enqueue(out, request, c)
	if err != nil {
		return err
	}
	id := strconv.FormatUint(uint64(r.job.ID), 10)
	out.Header().Set(jobHeader, id)
	out.Header().Set("X-Request-Id", id) // OpenAI's clients show this one

	ctx, stop := context.WithCancelCause(request.Context())
	defer stop(nil)
	go func() { stop(r.watch(ctx)) }()
	err = r.follow(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if ended, ok := errors.AsType[*fairlane.JobError](err); ok {
		err = r.explain(ctx, ended)
	} else if err != nil {
		g.callers.background(c, r.cancel)
	}
	return out.finish(err)
}

// follow relays the job's output, or else its result.
func (r *relay) follow(ctx context.Context) error {
	acknowledged := 0
	for chunk, err := range r.job.StreamAll(ctx) {
		if err != nil {
			return err
		}
		if chunk.Restarted {
			if r.out.started {
				return errInterrupted
			}
			r.out.reset()
			acknowledged = 0
		}
		r.writing.Store(true)
		if err := r.out.relay(chunk.Data); err != nil {
			return err
		}
		r.writing.Store(false)
		if r.out.started {
			r.attempt.Store(int64(chunk.Attempt))
			r.active.Store(true)
		}
		for acknowledged < (int(chunk.Offset)+len(chunk.Data))/inference.SegmentBytes {
			acknowledged++
			_, err := r.job.Signal(ctx, inference.AckName(chunk.Attempt, acknowledged), nil)
			if err != nil && !errors.Is(err, fairlane.ErrWrongState) { // a finished job needs none
				return err
			}
		}
	}
	if r.out.contentType != "" {
		return nil
	}
	result, err := (&fairlane.TaskHandle[fairlane.Raw]{Handle: r.job}).Wait(ctx)
	if err != nil {
		return err
	}
	if !json.Valid(result) {
		return errForeignWorker
	}
	return r.out.whole(http.StatusOK, result)
}

// watch returns when ctx is done, or with a reason to give up that the job's output would not show.
func (r *relay) watch(ctx context.Context) error {
	began := time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchInterval):
		}
		if r.active.Swap(false) || r.writing.Load() {
			continue
		}
		err := r.check(ctx, time.Since(began))
		if errors.Is(err, context.DeadlineExceeded) && (r.active.Load() || r.gateway.ClusterReady(ctx)) {
			continue // the cluster is only slow, or the key has used up its request rate
		}
		if err != nil {
			return err
		}
	}
}

// check also fails if the cluster is unreachable.
func (r *relay) check(ctx context.Context, waited time.Duration) error {
	if relayed := r.attempt.Load(); relayed != 0 {
		// If no other worker is free, a lost attempt has no successor that would end the stream.
		attempts, err := r.attempts(ctx)
		for _, a := range attempts {
			if int64(a.GetNumber()) == relayed && (a.GetOutcome() == "lost" || a.GetOutcome() == "released" || a.GetOutcome() == "timed_out") {
				return errInterrupted
			}
		}
		return err
	}
	v, err := r.gateway.look(ctx, r.caller, viewLifetime/2)
	switch {
	case err != nil:
		return err
	case v.serves(r.kind):
		r.coldStart = 0
	case r.coldStart > 0 && waited > r.coldStart:
		return r.gateway.notServed(v, r.kind)
	}
	return nil
}

func (r *relay) attempts(ctx context.Context) ([]*fairlane.AttemptInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, r.gateway.Timeout)
	defer cancel()
	return r.caller.client.Attempts(ctx, r.job.ID)
}

// explain returns the error for a job that has ended without success.
func (r *relay) explain(ctx context.Context, ended *fairlane.JobError) *apiError {
	if ended.State == fairlane.StateCancelled {
		return refusal(http.StatusGone, "cancelled", "Job %d was cancelled.", ended.ID) // clients do not retry this status
	}
	if failure := inference.ParseError(ended.Message); failure != nil {
		return fromServer(failure)
	}
	if ended.State == fairlane.StateFailed {
		return refusal(http.StatusBadGateway, "worker_failed", "Job %d failed: %s", ended.ID, ended.Message)
	}
	outcome := ""
	if attempts, _ := r.attempts(ctx); len(attempts) > 0 {
		outcome = attempts[len(attempts)-1].GetOutcome()
	}
	switch outcome {
	case "lost":
		return errInterrupted
	case "timed_out":
		return refusal(http.StatusGatewayTimeout, "timeout", "Job %d ran for too long. Ask for fewer tokens, or raise the gateway's --max-run.", ended.ID)
	case "snoozed":
		return refusal(http.StatusTooManyRequests, "rate_limit_exceeded", "The model server kept refusing job %d for %v.", ended.ID, r.gateway.StartWithin)
	}
	return refusal(http.StatusServiceUnavailable, "queue_timeout", "Job %d did not start within %v, because the model servers were busy or down, or a limit was reached. "+
		"Try again, or raise the gateway's --start-within.", ended.ID, r.gateway.StartWithin)
}

// cancel keeps trying through an outage, for as long as the job could still start.
func (r *relay) cancel() {
	ctx, cancel := context.WithTimeout(context.Background(), r.gateway.StartWithin+r.gateway.Timeout)
	defer cancel()
	if _, err := r.job.Cancel(ctx); err != nil && !errors.Is(err, fairlane.ErrWrongState) {
		r.gateway.Log.Warn("cannot cancel a job that nobody waits for; its deadlines still apply", "job", r.job.ID, "err", err)
	}
}
