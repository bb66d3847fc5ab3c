package fairlane

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestDefaultLogHasFailuresAndPanics(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		out := defaultLog(t)
		stop := w.start("*:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			switch job.Queue {
			case "panics":
				panic("out of range")
			case "fails":
				return nil, errors.New("no\ninput")
			case "discards":
				return nil, Discard(errors.New("bad prompt"))
			case "snoozes":
				return nil, Snooze(time.Hour)
			}
			job.Progress(1.001, "")
			job.Progress(42, "")
			return nil, nil
		})
		for _, queue := range []string{"panics", "fails", "discards", "snoozes", "percent", "percent"} {
			w.enqueue(queue)
		}
		advance(time.Millisecond)
		if err := stop(); err != nil {
			t.Fatal(err)
		}
		text := out.String()
		for _, want := range []string{
			`ERROR handler panicked worker=w job=1 kind=k attempt=1 err="panic: out of range`, "log_test.go",
			`WARN attempt failed worker=w job=2 kind=k attempt=1 err="no\ninput"`, "ERROR job failed permanently worker=w job=3", "job=5 kind=k value=42",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("%s is missing:\n%s", want, text)
			}
		}
		for _, unwanted := range []string{"job=4", "job=6", "INFO"} {
			if strings.Contains(text, unwanted) {
				t.Errorf("%s is logged:\n%s", unwanted, text)
			}
		}
	})
}

func TestPermanentFailuresAreLoggedAsErrors(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var out lockedBuffer
		tracker := func(_ []string, a slog.Attr) slog.Attr {
			if err, ok := a.Value.Any().(error); ok && errors.Is(err, io.EOF) {
				return slog.Int("tracked", len(err.Error()))
			}
			return a
		}
		w.start("*:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			if job.Queue == "large" {
				return make([]byte, 2<<20), nil
			}
			return nil, errors.Join(io.EOF, errors.New(strings.Repeat("x", 2*maxErrorBytes)))
		}, WorkerLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: tracker}))))
		w.enqueueWith(MaxAttempts(2))
		w.enqueueWith(MaxAttempts(1))
		w.enqueueWith(To("large"))
		advance(time.Millisecond)
		for _, want := range []string{
			`level=WARN msg="attempt failed" worker=w job=1 kind=k attempt=1 tracked=16384`,
			`level=ERROR msg="attempt failed" worker=w job=2 kind=k attempt=1 tracked=16384`,
			`level=ERROR msg="job outcome rejected" worker=w job=3`,
		} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s is missing:\n%.2000s", want, &out)
			}
		}
	})
}

func TestClientWarnsWithoutACluster(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		out := defaultLog(t)
		w.faults(func(seen) fault { return fault{dial: true} })
		time.AfterFunc(40*time.Second, func() { w.faults(func(seen) fault { return fault{} }) })
		ctx, cancel := context.WithTimeout(t.Context(), 39*time.Second) // its warnings are not added to the request's
		defer cancel()
		go func() { _, _ = w.client.Wait(ctx, 1) }()
		w.enqueue("a")
		text := out.String()
		if strings.Count(text, "WARN cannot reach the cluster") != 2 || !strings.Contains(text, "n3:1") || strings.Count(text, "WARN connected to") != 1 {
			t.Errorf("want a warning after 2 s and 32 s, and one recovery:\n%s", text)
		}
		w.faults(func(seen) fault { return fault{refuse: ErrNoLeader} })
		time.AfterFunc(3*time.Second, func() { w.faults(func(seen) fault { return fault{} }) })
		if w.enqueue("a"); out.String() != text {
			t.Errorf("a failover is logged:\n%s", out)
		}
	})
}

// A handler that cuts a text in the middle of a character has still done its work.
func TestResultWithInvalidTextSucceeds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		out := defaultLog(t)
		task := Define[int, any]("cut")
		ctx, cancel := context.WithCancel(t.Context())
		worker := NewWorker(w.client)
		task.Handle(worker, func(_ context.Context, job *Job[int]) (any, error) {
			return []any{"café"[:4], json.RawMessage("\"caf\xc3\"")}[job.Args], nil
		})
		done := make(chan error)
		go func() { done <- worker.Run(ctx) }()
		for i := range 2 {
			job, err := task.Enqueue(ctx, w.client, i)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := job.Wait(ctx); err != nil || got != "caf\uFFFD" {
				t.Errorf("got %q, %v", got, err)
			}
		}
		cancel()
		if err := <-done; err != nil || strings.Count(out.String(), "not valid UTF-8") != 1 {
			t.Errorf("%v; want one warning:\n%s", err, out)
		}
	})
}
