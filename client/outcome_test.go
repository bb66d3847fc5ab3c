package fairlane

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"testing"
	"time"
)

func TestOutcomesCanBeMatched(t *testing.T) {
	for _, test := range []struct {
		err, as error
		is      []error
	}{
		{Discard(io.EOF), &DiscardError{io.EOF}, []error{ErrDiscarded, io.EOF}},
		{RetryAfter(time.Second, io.EOF), &RetryAfterError{time.Second, io.EOF}, []error{ErrRetryAfter, io.EOF}},
		{GiveBack(time.Second, io.EOF), &GiveBackError{time.Second, io.EOF}, []error{ErrGivenBack, io.EOF}},
		{Snooze(time.Second), &SnoozeError{time.Second, ""}, []error{ErrSnoozed}},
		{RateLimited("llm", time.Second), &SnoozeError{time.Second, "llm"}, []error{ErrSnoozed, ErrRateLimited}},
	} {
		wrapped := fmt.Errorf("middleware: %w", test.err)
		for _, target := range []error{ErrDiscarded, ErrRetryAfter, ErrGivenBack, ErrSnoozed, ErrRateLimited, ErrFailed, io.EOF} {
			if got := errors.Is(wrapped, target); got != slices.Contains(test.is, target) {
				t.Errorf("%T matches %v: %v", test.err, target, got)
			}
		}
		found := reflect.New(reflect.TypeOf(test.as))
		if !errors.As(wrapped, found.Interface()) || !reflect.DeepEqual(found.Elem().Interface(), test.as) {
			t.Errorf("got %#v, want %#v", found.Elem(), test.as)
		}
	}
}
