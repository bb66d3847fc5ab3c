package savederror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/client/internal/savederror"
)

var errBusy = errors.New("busy")

type details struct{ Code string }

type apiError struct {
	details
	StatusCode int `json:"-"`
	Body       string
	Request    *http.Request
	Response   *http.Response
	text       string
}

func (e *apiError) Error() string        { return e.text }
func (e *apiError) Is(target error) bool { return target == errBusy && e.StatusCode == 429 }
func (e *apiError) Retryable() bool      { return e.StatusCode >= 429 }

type listError []string

func (e listError) Error() string        { return strings.Join(e, ",") }
func (e listError) Is(target error) bool { return target == errBusy && len(e) > 1 }

// facts returns what a handler or a worker could base a decision on.
func facts(err error) string {
	list := []any{err.Error(), fairlane.ReasonOf(err), os.IsTimeout(err)}
	for _, target := range []error{
		errBusy, io.EOF, context.DeadlineExceeded, context.Canceled, fs.ErrNotExist, syscall.ENOENT, fairlane.ErrDiscarded, fairlane.ErrSnoozed,
		fairlane.ErrRateLimited, fairlane.ErrRetryAfter, fairlane.ErrGivenBack, fairlane.ErrQuotaExceeded, fairlane.ErrChildFailed, fairlane.ErrFailed,
	} {
		list = append(list, errors.Is(err, target))
	}
	if e, ok := errors.AsType[*apiError](err); ok {
		list = append(list, e.StatusCode, e.Code)
	}
	if e, ok := errors.AsType[net.Error](err); ok {
		list = append(list, e.Timeout())
	}
	if e, ok := errors.AsType[*fairlane.RetryAfterError](err); ok {
		list = append(list, e.Delay, errors.Is(e.Err, errBusy))
	}
	var retryable interface{ Retryable() bool }
	snooze, _ := errors.AsType[*fairlane.SnoozeError](err)
	discard, _ := errors.AsType[*fairlane.DiscardError](err)
	child, _ := errors.AsType[*fairlane.ChildError](err)
	path, _ := errors.AsType[*fs.PathError](err)
	return fmt.Sprintln(list, snooze, discard, child, path, errors.As(err, &retryable) && retryable.Retryable())
}

// Encode keeps no state, so decoding here is the same as in another process.
func TestACopyMatchesLikeTheOriginal(t *testing.T) {
	_, missing := os.Stat(t.TempDir() + "/missing")
	for _, original := range []error{
		errBusy, io.EOF, missing, listError{"a"}, listError{"a", "b"}, errors.Join(io.EOF, context.Canceled),
		&url.Error{Op: "Get", URL: "/", Err: context.DeadlineExceeded},
		&apiError{StatusCode: 400, text: "bad"},
		&apiError{details: details{"slow_down"}, StatusCode: 429, text: "limit", Body: strings.Repeat("x", 1<<20)},
		fairlane.Discard(errBusy), fairlane.Snooze(0), fairlane.RateLimited("llm", time.Minute), fairlane.RetryAfter(time.Hour, errBusy),
		fairlane.GiveBack(0, nil), fairlane.ErrQuotaExceeded, &fairlane.Error{Reason: fairlane.ErrQuotaExceeded},
		&fairlane.ChildError{Name: "page", ID: 1<<63 + 1}, &fairlane.JobError{State: fairlane.StateFailed},
	} {
		err := original
		for range 2 { // an enclosing step wraps the copy, and saves it again
			if err = savederror.Decode(savederror.Encode(err)); facts(err) != facts(original) {
				t.Errorf("%T:\n got %swant %s", original, facts(err), facts(original))
			}
			err, original = fmt.Errorf("outer: %w", err), fmt.Errorf("outer: %w", original)
		}
	}
}

func TestALargeErrorIsCutAndHasNoCredentials(t *testing.T) {
	header := http.Header{"Authorization": {"secret"}}
	parts := []error{&apiError{Request: &http.Request{Header: header}, Response: &http.Response{StatusCode: 503, Header: header}}}
	for range 500 {
		parts = append(parts, errors.New(strings.Repeat("é", 100)))
	}
	data := savederror.Encode(errors.Join(parts...))
	e, ok := errors.AsType[*apiError](savederror.Decode(data))
	if len(data) > 16<<10 || bytes.Contains(data, []byte("secret")) || !ok || e.Response.StatusCode != 503 {
		t.Errorf("%d bytes: %.500s", len(data), data)
	}
}
