package upstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/report"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// trustedClaims is the number of a job's first claims in which a failure is blamed on the server when
	// either could be the cause. Without it, a request that crashes the server would do so forever.
	trustedClaims = 2
	// longestSnooze ends the growth of the delay for a job that a ready server keeps turning away.
	longestSnooze = 10 * time.Second
)

// forward runs one attempt, and decides its outcome.
func (w *Worker) forward(ctx context.Context, job *fairlane.RawJob, m model) ([]byte, error) {
	a, err := w.newAnswer(job, m)
	if err != nil {
		return nil, fairlane.Discard(&inference.StatusError{Status: http.StatusBadRequest, Body: err.Error()})
	}
	var connected atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	response, err := w.Server.send(traced, http.MethodPost, a.request.Path, a.request.Body.Text)
	if err != nil && !connected.Load() {
		w.probe(ctx)
		return nil, fairlane.GiveBack(probeInterval, err)
	}
	var result []byte
	if err == nil {
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return nil, w.refused(ctx, a, response)
		}
		result, err = a.read(ctx, response.Body)
	}
	if response != nil || ctx.Err() != nil {
		_ = job.SetCost(a.cost()) // it is in range
	}
	if err != nil {
		return nil, w.interrupted(ctx, a, err)
	}
	return result, nil
}

func (w *Worker) newAnswer(job *fairlane.RawJob, m model) (*answer, error) {
	request, err := inference.ParsePayload(job.Payload)
	if err != nil {
		return nil, err
	}
	// The kind has chosen this worker, and is what API keys restrict.
	named := inference.Field[string](request.Body, "model")
	if named != "" && inference.Name(named) != job.Kind {
		return nil, fmt.Errorf("the request is for the model %.200q, but the job's kind is %q; use the model as the kind", named, job.Kind)
	}
	if named != m.name {
		request.Body.Set("model", m.name)
	}
	a := &answer{worker: w, job: job, request: request, streamed: inference.Field[bool](request.Body, "stream")}
	if a.streamed && !m.hasTimings && (request.Path == inference.Chat || request.Path == inference.Completions) {
		options := inference.Field[map[string]json.RawMessage](request.Body, "stream_options")
		if options == nil {
			options = map[string]json.RawMessage{}
		}
		if string(options["include_usage"]) != "true" {
			options["include_usage"], a.hidesUsage = json.RawMessage("true"), true
			a.request.Body.Set("stream_options", options)
		}
	}
	return a, nil
}

// refused returns the outcome of a response whose status is not 200.
func (w *Worker) refused(ctx context.Context, a *answer, response *http.Response) error {
	status, failure := response.StatusCode, w.Server.failure(response)
	delay, _ := report.RetryAfter(response.Header.Get("Retry-After"), time.Now()) // an invalid one counts as none
	switch {
	case status == http.StatusTooManyRequests:
		if limit := w.sharedLimit(ctx, a.job); limit != "" {
			return fairlane.RateLimited(limit, delay)
		}
	case !isUnavailable(status):
		return byStatus(failure)
	case !w.probe(ctx) || a.job.Attempt <= trustedClaims:
		return fairlane.GiveBack(probeInterval, failure)
	case status == http.StatusUnauthorized && a.request.Relayed: // its caller cannot wait for an operator
		return failure
	}
	// The job steps aside, in case it is the cause. The slot rests, in case it is not.
	w.Log.Warn("the model server refused a job; it runs again later", "job", a.job.ID, "err", failure)
	sleep(ctx, probeInterval)
	return fairlane.Snooze(min(max(delay, min(time.Duration(a.job.Attempt)*time.Second, longestSnooze)), time.Hour) - probeInterval)
}

// sharedLimit returns the job's cluster-wide limit, or else another one, or "".
func (w *Worker) sharedLimit(ctx context.Context, job *fairlane.RawJob) (limit string) {
	for _, limit = range job.LimitedBy {
		if len(job.LimitedBy) == 1 || strings.Contains(limit, ":") {
			continue
		}
		found, err := w.Client.Limit(ctx, limit, fairlane.WholeLimit())
		if err == nil && found.GetLimit().GetSettings().GetPer() != fairlanev1.LimitPer_LIMIT_PER_USER {
			break
		}
	}
	return limit
}

// interrupted returns the outcome of a request that got no complete answer.
func (w *Worker) interrupted(ctx context.Context, a *answer, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	failure, reported := errors.AsType[*inference.StatusError](err)
	if !reported {
		failure = badGateway("the model server's response broke off: " + withoutAddresses(err))
	}
	switch {
	case a.request.Relayed && a.written > 0, errors.Is(err, errTooLarge):
		return fairlane.Discard(failure)
	case !reported && !w.probe(ctx) && a.job.Attempt <= trustedClaims:
		return fairlane.GiveBack(0, failure)
	}
	return byStatus(failure)
}

// byStatus makes a failure permanent if the request is at fault.
func byStatus(failure *inference.StatusError) error {
	status := failure.Status
	if status == http.StatusNotImplemented || status < 500 && status != http.StatusRequestTimeout && status != http.StatusTooManyRequests {
		return fairlane.Discard(failure)
	}
	return failure
}

// withoutAddresses describes a network error in words that are the same for each connection.
func withoutAddresses(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	return err.Error()
}
