package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/load"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/notices"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

type enqueueFlags struct {
	wait, raw bool
	from      *load.Flags
	callback  callbackFlags
}

func newEnqueueCmd(a *app) *cobra.Command {
	var f enqueueFlags
	cmd := &cobra.Command{
		Use: "enqueue KIND [JSON | @FILE | -]", Short: "Add a job to a queue", Args: cobra.RangeArgs(1, 2),
		Long: `Add a job to a queue. The command prints the job ID once a majority of the nodes has written the job
to disk.

The payload is the second argument, a file (@FILE) or stdin (-). It is usually JSON; other text and
binary data are sent unchanged. Input that starts like JSON but is not valid JSON is rejected unless
you pass --raw. Without the dash, stdin is never read.

Retry and timeout options that you omit come from the queue's settings, or else from the cluster's.
docs/options.md lists every default. The timeout of an attempt is --max-run, not --timeout.

With --unique, a duplicate prints the ID of the job that holds the key. With --after, the job waits for
other jobs. --open creates a batch: add its members with --batch, then run "fairlane job seal".

--on-finish adds a callback: a second job that runs after any outcome of this one. Both are enqueued
atomically, and only the first job's ID is printed. See docs/features/repair.md#callbacks.

With --wait, the command waits for the job to finish, prints it, and exits with the same status as
"fairlane job wait".

With --from, each row of a CSV, TSV or JSON Lines file, each element of a JSON array or, with
--format lines, each line becomes the payload of one job. The whole input is validated first. The
job IDs go to stdout in the order of the rows, and stderr says how to resume after an interruption.
--on-finish then gives each job a callback, and --chain enqueues up to 1,000 jobs atomically, each
after the previous one. See docs/howto/jobs-from-files.md.`,
		Example: `  fairlane enqueue hello '{"name":"world"}' --user ana
  fairlane enqueue report @parameters.json --queue manual --delay 10m --idempotency-key report:2026-11
  fairlane enqueue index '{"doc":7}' --unique doc:7 --debounce 5s --max-debounce 1m
  fairlane enqueue publish --after 11 --after 12
  fairlane enqueue book @parameters.json --on-finish report`,
		RunE: func(cmd *cobra.Command, args []string) error { return runEnqueue(cmd, a, f, args) },
	}
	flags := cmd.Flags()
	input.AddOptionFlags(flags, options.Job)
	flags.BoolVar(&f.raw, "raw", false, "send the payload as raw bytes, without checking for JSON")
	flags.BoolVar(&f.wait, "wait", false, "wait for the job to finish")
	f.callback.add(flags)
	f.from = load.AddFlags(cmd)
	groupFlags(cmd,
		flagGroup{"Basics", "queue user label raw wait"},
		flagGroup{"When the job starts", "delay at start-within priority front"},
		flagGroup{"Retries and timeouts", "max-attempts backoff backoff-factor-percent max-backoff exclusion-window max-run on-timeout lease heartbeat"},
		flagGroup{"Duplicates", "idempotency-key unique unique-until debounce max-debounce"},
		flagGroup{"Dependencies and batches", "after when open batch on-finish on-finish-payload on-finish-queue"},
		flagGroup{"Resources and limits", "memory need affinity limit cost coordinator"},
		flagGroup{"Jobs from a file", "from chain format delimiter header-line columns types dry-run resume skip"},
		flagGroup{"Options from each row of a file", "user-field idempotency-key-field unique-field after-field batch-field"})
	return cmd
}

func runEnqueue(cmd *cobra.Command, a *app, f enqueueFlags, args []string) error {
	if isPayload(args[0]) {
		return usagef("the kind %.60q looks like a payload. Put the job's kind first, as in: fairlane enqueue report %s", args[0], terminal.ShellWord(args[0]))
	}
	given := &fairlanev1.NewJob{}
	err := input.ReadOptionFlags(cmd.Flags(), options.Job, given)
	if err != nil {
		return usageError(err)
	}
	if given.GetDelayMs() != 0 && given.GetRunAtMs() != 0 {
		return usagef("--delay and --at cannot be used together")
	}
	callback, err := f.callback.job(a, cmd.Flags(), given, f.raw)
	if err != nil {
		return err
	}
	if cmd.Flags().Changed("from") {
		if len(args) > 1 {
			return usagef("unexpected argument %q: --from takes one file, and its rows are the payloads", args[1])
		}
		given.Kind = args[0]
		bar := newProgressBar(a)
		host := load.Host{
			In: a.in, Out: a.out, Err: a.err, JSON: a.output == outputJSON, Timeout: a.timeout,
			Connect: a.connect, Note: a.note, DrawBar: bar.draw, EraseBar: bar.erase,
		}
		return host.Enqueue(cmd, f.from, given, callback)
	}
	if err := f.from.CheckUnused(); err != nil {
		return err
	}
	var payload any
	if len(args) > 1 {
		if payload, err = a.payload(args[1], f.raw); err != nil {
			return err
		}
	}
	var job *fairlane.Handle
	var warning string
	err = a.change(cmd, func(ctx context.Context, c *fairlane.Client) (err error) {
		ctx = notices.With(ctx, func(text string) { warning = text })
		job, err = c.Enqueue(ctx, args[0], payload, func(j *fairlanev1.NewJob) { proto.Merge(j, given) }, load.OnFinish(callback))
		return err
	})
	if err != nil {
		return err
	}
	if len(args) == 1 {
		a.warnOfUnreadInput(args[0])
	}
	if job.Deduplicated {
		a.note("job %d %s", job.ID, duplicateText(given))
	}
	if warning != "" {
		a.note("warning: %s", warning)
	}
	if f.wait {
		return a.waitForJob(cmd, uint64(job.ID), 0)
	}
	res := &fairlanev1.EnqueueResponse{Id: uint64(job.ID), Deduplicated: job.Deduplicated, Warning: warning}
	return a.print(res, func(w io.Writer) { row(w, uint64(job.ID)) })
}

// isPayload reports whether a kind is a JSON object or array, a file or stdin. PowerShell removes
// the quotes from an object.
func isPayload(kind string) bool {
	text := strings.TrimSpace(kind)
	path, named := strings.CutPrefix(kind, "@")
	switch {
	case strings.HasPrefix(text, "{"):
		return json.Valid([]byte(text)) || strings.HasPrefix(text, `{"`) || strings.HasSuffix(text, "}") && strings.Contains(text, ":")
	case strings.HasPrefix(text, "["):
		return json.Valid([]byte(text))
	}
	return kind == "-" || kind == "@-" || named && isFile(path)
}

// duplicateText says why an enqueue returned an existing job. The response does not say which of
// two keys matched.
func duplicateText(given *fairlanev1.NewJob) string {
	switch o := given.GetOptions(); {
	case o.GetUnique() == "":
		return "already has this idempotency key; no new job was enqueued"
	case given.GetIdempotencyKey() != "":
		return "already has this idempotency key or holds this unique key; no new job was enqueued"
	case o.GetDebounceMs() > 0:
		return "holds this unique key, and gets the new payload and options unless it has already started; no new job was enqueued"
	}
	return "holds this unique key; no new job was enqueued, and its payload is unchanged"
}

// payload of a job: JSON, or bytes. What was meant to be JSON and is none is refused; raw takes everything as bytes.
func (a *app) payload(argument string, raw bool) (any, error) {
	text, err := a.contents(argument)
	if err != nil || raw {
		return fairlane.Raw(text), err
	}
	payload, isJSON, err := input.Payload(text)
	if strings.HasPrefix(argument, "@") && strings.EqualFold(filepath.Ext(argument), ".json") && err == nil && !isJSON {
		_, err = input.JSON(text)
	}
	if err != nil {
		return nil, usagef("the payload is not valid JSON: %w. Correct it, or pass --raw to send it unchanged", err)
	}
	if isJSON {
		return json.RawMessage(payload), nil
	}
	if isFile(argument) {
		_, _ = fmt.Fprintf(a.err, "fairlane: the payload is the text %q, not the file of that name. To send the file's contents, use @%s; --raw suppresses this warning\n", argument, argument)
	}
	return fairlane.Raw(payload), nil
}

// contents of an argument: the text itself, a file (@FILE), or the standard input (- or @-).
func (a *app) contents(argument string) ([]byte, error) {
	if argument == "-" || argument == "@-" {
		return input.PayloadLimit.ReadAll("stdin", a.in)
	}
	path, named := strings.CutPrefix(argument, "@")
	if !named {
		return []byte(argument), nil
	}
	text, err := input.PayloadLimit.ReadFile(path)
	switch {
	case errors.Is(err, os.ErrNotExist) && strings.HasPrefix(path, "~"):
		return nil, usagef("%w. The shell does not expand ~ after @: use the full path or \"$HOME\"", err)
	case errors.Is(err, os.ErrNotExist):
		return nil, usagef("%w. @ names a file; text that begins with @ can be given by the standard input (-)", err)
	}
	return text, err
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
