package fairlane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func sameJobs(count, bytes int) []NewJob {
	return slices.Repeat([]NewJob{{Kind: "k", Args: make(Raw, bytes)}}, count)
}

// TestEnqueueManySplits by count and by bytes, and keeps the order.
func TestEnqueueManySplits(t *testing.T) {
	for want, jobs := range map[string][]NewJob{"[1000 1000 500]": sameJobs(2500, 1), "[9 9 2]": sameJobs(20, 100_000), "[1 1]": sameJobs(2, 1<<20)} {
		onStream(t, func(t *testing.T, w *world) {
			out, err := w.client.EnqueueMany(t.Context(), jobs)
			if got := fmt.Sprint(w.calls()); err != nil || got != want || len(out) != len(jobs) {
				t.Fatalf("%d outcomes from requests of %s jobs, want %s: %v", len(out), got, want, err)
			}
			for i, one := range out {
				if one.Err != nil || one.Handle.ID != JobID(i+1) {
					t.Fatalf("job %d: %+v", i, one)
				}
			}
		})
	}
}

// TestEnqueueManyTellsWhichJobsExist after a later request has failed.
func TestEnqueueManyTellsWhichJobsExist(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		jobs := sameJobs(3500, 1)
		jobs[1005].Options = []EnqueueOption{To("a b")}
		w.faults(func(s seen) fault { return fault{hang: len(w.jobs) > 2000} })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		out, err := w.client.EnqueueMany(ctx, jobs)
		if err != nil || len(out) != len(jobs) {
			t.Fatalf("%d outcomes, %v", len(out), err)
		}
		// The request that hangs is the first one after 2,000 jobs, and it is full.
		hung := slices.IndexFunc(out, func(one Enqueued) bool { return errors.Is(one.Err, ErrUnknownOutcome) })
		if hung <= 2000 || hung+maxMany >= len(jobs) {
			t.Fatalf("the first job with an unknown outcome is %d", hung)
		}
		for i, one := range out {
			var want error
			switch {
			case i == 1005:
				want = ErrInvalidArgument
			case i >= hung+maxMany:
				want = context.DeadlineExceeded
			case i >= hung:
				want = ErrUnknownOutcome
			}
			if !errors.Is(one.Err, want) || i >= hung+maxMany && errors.Is(one.Err, ErrUnknownOutcome) {
				t.Fatalf("job %d: got %v, want %v", i, one.Err, want)
			}
		}
	})
}

// TestListsThatCannotBeSent add no job, and the error names the limit that applies.
func TestListsThatCannotBeSent(t *testing.T) {
	onStream(t, func(t *testing.T, w *world) {
		_, oversized := w.client.EnqueueMany(t.Context(), append(sameJobs(1500, 1), sameJobs(1, 5<<20)...))
		_, tooMany := w.client.EnqueueAll(t.Context(), sameJobs(1001, 1))
		_, tooLarge := w.client.EnqueueAll(t.Context(), sameJobs(5, 1<<20))
		for err, want := range map[error]string{oversized: "jobs[1500]: fairlane: job.data is 5242880 bytes, and the limit is 1048576", tooMany: "is 1000", tooLarge: "limit is 1048576"} {
			if err == nil || !strings.Contains(err.Error(), want) || len(w.jobs) != 0 {
				t.Errorf("got %v and %d jobs, want %q", err, len(w.jobs), want)
			}
		}
	})
}
