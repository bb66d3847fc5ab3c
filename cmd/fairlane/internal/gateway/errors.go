package gateway

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
)

// apiError is an error response in OpenAI's form.
type apiError struct {
	status     int
	code       string
	body       []byte // JSON on one line
	retryAfter time.Duration
}

// Error omits the body, in which a model server can quote the prompt.
func (e *apiError) Error() string { return e.code }

const howToCreateAKey = "To create one, run this on a node's machine: fairlane key create NAME --role client --data DIRECTORY"

var (
	errNoKey = refusal(http.StatusUnauthorized, "invalid_api_key",
		"Send a Fairlane API key as the bearer token, for example in OPENAI_API_KEY. "+howToCreateAKey)
	errUnknownKey = refusal(http.StatusUnauthorized, "invalid_api_key", "The cluster has no API key with that secret. "+howToCreateAKey)
	errTooLarge   = refusal(http.StatusRequestEntityTooLarge, "request_too_large",
		"The request exceeds the limit of 1 MiB. Shorten the conversation, send fewer inputs at a time, or scale images down or pass them by URL.")
	errUnavailable = refusal(http.StatusServiceUnavailable, "cluster_unavailable", "The gateway cannot reach the Fairlane cluster, or got no response in time. Try again.")
	errShutdown    = refusal(http.StatusServiceUnavailable, "shutting_down", "The gateway is shutting down. Send the request again.")
	errInterrupted = refusal(http.StatusBadGateway, "answer_interrupted",
		"The answer is incomplete, because its worker was lost or stopped, or it exceeded the gateway's --max-run. Send the request again.")
	errForeignWorker = refusal(http.StatusBadGateway, "invalid_response",
		"The job's worker did not return a model's response. Restrict workers without --http to their own kinds or queues.")
)

func refusal(status int, code, format string, args ...any) *apiError {
	kind := "invalid_request_error"
	if status == http.StatusTooManyRequests {
		kind = "rate_limit_error"
	} else if status >= 500 {
		kind = "server_error"
	}
	fields := map[string]any{"message": fmt.Sprintf(format, args...), "type": kind, "param": nil, "code": code}
	return &apiError{status: status, code: code, body: inference.Encode(map[string]any{"error": fields})}
}

// fromServer keeps a model server's error if it has OpenAI's form, and otherwise makes it the message.
func fromServer(e *inference.StatusError) *apiError {
	const code = "model_server_error"
	var form struct{ Error map[string]json.RawMessage }
	if json.Unmarshal([]byte(e.Body), &form) == nil && len(form.Error) > 0 {
		return &apiError{status: e.Status, code: code, body: inference.Encode(json.RawMessage(e.Body))}
	}
	return refusal(e.Status, code, "%s", cmp.Or(e.Body, http.StatusText(e.Status)))
}

func toAPIError(err error) *apiError {
	if known, ok := errors.AsType[*apiError](err); ok {
		return known
	}
	e, ok := errors.AsType[*fairlane.Error](err)
	if !ok {
		return errUnavailable
	}
	status, code := http.StatusBadGateway, strings.ToLower(string(e.Reason))
	switch e.Reason {
	case fairlane.ErrNoKey, fairlane.ErrBadKey, fairlane.ErrKeyEnded:
		status, code = http.StatusUnauthorized, "invalid_api_key"
	case fairlane.ErrNotPermitted, fairlane.ErrOutsideKey, fairlane.ErrNotYours:
		status = http.StatusForbidden
	case fairlane.ErrQuotaExceeded, fairlane.ErrTooManyCalls:
		status, code = http.StatusTooManyRequests, "rate_limit_exceeded"
	case fairlane.ErrInvalidArgument:
		status = http.StatusBadRequest
	case fairlane.ErrTooLarge:
		status = http.StatusRequestEntityTooLarge
	case fairlane.ErrStateFull, fairlane.ErrBusy:
		status = http.StatusServiceUnavailable
	case fairlane.ErrUnknownJob:
	case fairlane.ErrOutputDropped:
		return refusal(status, code, "The cluster dropped a part of the answer. Set max_output_bytes to at least 1 MiB, and raise any byte quota of the user, key or queue.")
	case fairlane.ErrClusterTooOld, "UNKNOWN_METHOD":
		return refusal(http.StatusServiceUnavailable, "cluster_too_old", "The cluster is older than the gateway. Upgrade all of its nodes.")
	default: // the message can have internal addresses, so it is only logged
		return errUnavailable
	}
	out := refusal(status, code, "%s", e.Message)
	out.retryAfter = e.RetryAfter
	return out
}
