package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
)

func TestManualRetryRenewsStoredObjects(t *testing.T) {
	t.Parallel()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, api := server(t, t.TempDir(), "raft-wal")
	store, log := fairlane.DirectoryStore(t.TempDir()), &lockedBuffer{}
	c, err := fairlane.Open(fairlane.Config{Endpoints: []string{api}, Store: store, Logger: slog.New(slog.NewTextHandler(log, nil))})
	ok(err)
	defer c.Close()
	broken, worker := fairlane.Define[string, string]("broken"), fairlane.NewWorker(c)
	broken.Handle(worker, func(ctx context.Context, job *fairlane.Job[string]) (string, error) {
		_, err := fairlane.Step(ctx, job, "upper", func(context.Context) (string, error) { return strings.ToUpper(job.Args), nil })
		return "", errors.Join(err, errors.New("broken"))
	})
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- worker.Run(ctx) }()
	defer func() { stop(); <-stopped }()

	job, err := broken.Enqueue(ctx, c, strings.Repeat("a", 300<<10), fairlane.MaxAttempts(1))
	ok(err)
	expect(t, exitJobFailed, "job", "wait", fmt.Sprint(job.ID), "-e", api)
	files, _ := filepath.Glob(filepath.Join(string(store), "*"))
	if len(files) != 2 {
		t.Fatalf("want the arguments and the step: %v", files)
	}
	for _, name := range files {
		ok(os.Chtimes(name, time.Unix(1, 0), time.Unix(1, 0)))
	}
	retry, err := c.Retry(ctx, job.ID)
	ok(err)
	if n, err := store.Prune(ctx, 24*time.Hour); n != 0 || err != nil {
		t.Fatalf("pruned %d objects that the retry needs: %v", n, err)
	}

	expect(t, exitJobFailed, "job", "wait", fmt.Sprint(retry.ID), "-e", api)
	ok(os.Remove(files[0]))
	_, err = retry.Retry(ctx)
	ok(err)
	_, err = retry.Repair(ctx)
	ok(err)
	other, err := broken.Enqueue(ctx, c, strings.Repeat("b", 300<<10), fairlane.MaxAttempts(1))
	ok(err)
	expect(t, exitJobFailed, "job", "wait", fmt.Sprint(other.ID), "-e", api)
	if _, errs := expect(t, exitOK, "job", "retry", fmt.Sprint(other.ID), "-e", api); !strings.Contains(errs, "this retry does not renew it") {
		t.Errorf("the CLI did not warn: %s", errs)
	}
	for _, want := range []string{"was retried, but its stored objects were not renewed", "a repair or a bulk retry does not renew"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("no warning %q:\n%s", want, log)
		}
	}
}
