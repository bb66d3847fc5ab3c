package gateway

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
	"github.com/fairlane-scheduler/fairlane/fsm"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// maxBodyBytes leaves room for the rest of the payload.
const maxBodyBytes = fsm.MaxPayloadBytes - 64

// enqueue reads a request and enqueues its job. The result does not keep the body in memory.
func (g *Gateway) enqueue(out *response, r *http.Request, c *caller) (*relay, error) {
	ctx := r.Context()
	v, err := g.look(ctx, c, viewLifetime) // before the body, so that only a valid key can use memory
	if err != nil {
		return nil, err
	}
	size := r.ContentLength
	if size < 0 || size > maxBodyBytes {
		size = maxBodyBytes
	}
	if err := c.uploads.Acquire(ctx, size); err != nil {
		return nil, err
	}
	defer c.uploads.Release(size)
	request, err := readRequest(out, r)
	if err != nil {
		return nil, err
	}
	kind := inference.Name(inference.Field[string](request.Body, "model"))
	if kind == "" {
		return nil, refusal(http.StatusBadRequest, "missing_model", `The request has no "model". Name one from GET /v1/models.`)
	}
	coldStart, err := g.coldStart(ctx, c, v, kind)
	if err != nil {
		return nil, err
	}
	// A disconnect must not interrupt the enqueue, because only a job with a known ID can be cancelled.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.Timeout)
	defer cancel()
	job, err := c.client.Enqueue(ctx, kind, nil,
		func(j *fairlanev1.NewJob) { j.Payload = &fairlanev1.NewJob_Json{Json: string(request.Payload())} },
		fairlane.To(g.Queue), fairlane.AsUser(v.user(inference.Field[string](request.Body, "user"))), fairlane.Cost(request.Estimate()),
		fairlane.StartWithin(coldStart+g.StartWithin), fairlane.MaxRun(g.MaxRun), fairlane.Lease(g.Lease, max(g.Lease/5, time.Second)),
		fairlane.Priority(1), // ahead of the same user's bulk work
		// Somebody is waiting, and llama.cpp responds with status 500 to some invalid requests.
		fairlane.MaxAttempts(3), fairlane.Backoff(50*time.Millisecond, 200, time.Second), fairlane.ExclusionWindow(2*time.Second))
	return &relay{gateway: g, caller: c, out: out, job: job, kind: kind, coldStart: coldStart}, err
}

func readRequest(out *response, r *http.Request) (inference.Request, error) {
	request := inference.Request{Path: r.URL.Path, Relayed: true}
	_ = out.control.SetReadDeadline(time.Now().Add(clientTimeout)) // the wait so far was not the client's
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes+1))
	if err != nil {
		return request, refusal(http.StatusRequestTimeout, "incomplete_request", "The request's body did not arrive completely within %v.", clientTimeout)
	}
	if len(body) > maxBodyBytes {
		// Most clients read no response until they have sent everything.
		_, _ = io.CopyN(io.Discard, r.Body, 64*maxBodyBytes)
		return request, errTooLarge
	}
	if request.Body, err = inference.ParseObject(body); err != nil {
		return request, refusal(http.StatusBadRequest, "invalid_json", "The request's body %v.", err)
	}
	return request, nil
}
