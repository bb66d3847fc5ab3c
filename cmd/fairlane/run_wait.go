package main

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/resume"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// notForChildren are the flags of "fairlane enqueue" that a child cannot have, or has in another form.
var notForChildren = strings.Fields("user idempotency-key unique unique-until debounce max-debounce batch open after")

func newRunEnqueueCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "enqueue NAME KIND [JSON | @FILE | -]", Short: "Add a child to the job, once", Args: cobra.RangeArgs(2, 3),
		Long: `Enqueue a child of the job, unless an earlier attempt has enqueued one with this NAME. The payload and
the options are those of "fairlane enqueue", and the child belongs to the job's user. Nothing is
printed. Every attempt must run this command, and then "fairlane run wait NAME" before it succeeds.

If the worker uses an API key, it needs --pass-api-key, and the key needs --allow-children.`,
		Example: `  fairlane run enqueue cover draw '{"prompt":"a fox"}' --queue gpu
  fairlane run enqueue upload publish --after cover`,
	}
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	input.AddOptionFlags(all, options.Job)
	all.VisitAll(func(flag *pflag.Flag) {
		if !slices.Contains(notForChildren, flag.Name) {
			cmd.Flags().AddFlag(flag)
		}
	})
	after := cmd.Flags().StringArray("after", nil, "`name` of another child that must finish before this one can run; can be repeated")
	raw := cmd.Flags().Bool("raw", false, "send the payload as raw bytes, without checking for JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if isPayload(args[1]) {
			return usagef("the kind %.60q looks like a payload; usage: %s", args[1], cmd.UseLine())
		}
		job := &fairlanev1.NewJob{Kind: args[1]}
		if err := input.ReadOptionFlags(all, options.Job, job); err != nil {
			return usageError(err)
		}
		if len(args) > 2 {
			payload, err := a.payload(args[2], *raw)
			if err != nil {
				return err
			}
			setPayload(job, payload)
		}
		encoded, err := proto.Marshal(job)
		if err != nil {
			return usagef("the child's kind or one of its options is not valid UTF-8")
		}
		_, err = a.askWorker(cmd, resume.Request{Op: resume.Enqueue, Name: []byte(args[0]), Value: encoded, Children: *after,
			HasPriority: cmd.Flags().Changed("priority")}, nil)
		return err
	}
	return cmd
}

// setPayload sets what app.payload returned.
func setPayload(job *fairlanev1.NewJob, payload any) {
	switch payload := payload.(type) {
	case json.RawMessage:
		job.Payload = &fairlanev1.NewJob_Json{Json: string(compacted(payload))}
	case fairlane.Raw:
		job.Payload = &fairlanev1.NewJob_Data{Data: payload}
	}
}

func newRunWaitCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "wait [NAME]...", Short: "Wait for children without a slot, and print their results", Args: cobra.ArbitraryArgs,
		Long: `Print the results of children in the order of their names. One result is printed unchanged; with
several, each ends with a newline.

If one of the children is unfinished, the job is suspended and the exit status is 75. The job's command
runs again from the top when all of its children have ended. If one of them did not succeed, the exit
status is 100, unless you pass --when ended.`,
		Example: `  picture=$(fairlane run wait cover)
  fairlane run wait --when ended cover upload > outcomes.jsonl`,
	}
	when := cmd.Flags().String("when", "succeeded", "succeeded, or ended to accept any outcome and print each child as a line of job list --export jsonl")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *when == "succeeded" {
			return a.printValues(a.askWorker(cmd, resume.Request{Op: resume.Wait, Children: args}, nil))
		}
		if *when != "ended" {
			return usagef("--when %q: expected succeeded or ended", *when)
		}
		children, err := a.askWorker(cmd, resume.Request{Op: resume.WaitEnded, Children: args}, nil)
		for _, encoded := range children {
			child := &fairlanev1.Job{}
			if err := proto.Unmarshal(encoded, child); err != nil {
				return err
			}
			if err := exportJSON(a.out, exportValues(child)); err != nil {
				return err
			}
		}
		return err
	}
	return cmd
}

func newRunWaitSignalCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "wait-signal NAME --within DURATION", Short: "Wait for a signal without a slot, and print its value", Args: cobra.ExactArgs(1),
		Long: `Print the value of a signal that "fairlane job signal" or an SDK has sent to the job, or nothing if it
has no value.

If the signal has not arrived, the job is suspended and the exit status is 75. The job's command runs
again from the top when it arrives or the time is up. After a timeout, the exit status is 100.`,
		Example: `  approved=$(fairlane run wait-signal approved --within 48h)`,
	}
	within := cmd.Flags().Duration("within", 0, "how long to wait for the signal, at most 30d (required)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("within") {
			return usagef("%s: --within is required, for example --within 48h", cmd.CommandPath())
		}
		return a.printValues(a.askWorker(cmd, resume.Request{Op: resume.WaitSignal, Name: []byte(args[0]), Timeout: *within}, nil))
	}
	return cmd
}

func newRunSleepCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "sleep NAME DURATION", Short: "Wait for a time without a slot", Args: cobra.ExactArgs(2),
		Long: `Wait until DURATION, at most 30d, has passed since the job first ran this sleep. A duration of 0 or
less returns immediately. Each sleep of a script needs its own NAME.

If the time is not up, the job is suspended and the exit status is 75. The job's command runs again
from the top when it is, and does not sleep again.`,
		Example: `  fairlane run sleep before-reminder 2d`,
		RunE: func(cmd *cobra.Command, args []string) error {
			length, negative := strings.CutPrefix(args[1], "-")
			duration, err := input.Duration(length)
			if err != nil {
				return usagef("the duration %q: %w", args[1], err)
			}
			if negative {
				duration = 0
			}
			_, err = a.askWorker(cmd, resume.Request{Op: resume.Sleep, Name: []byte(args[0]), Timeout: duration}, nil)
			return err
		},
	}
	cmd.Flags().SetInterspersed(false) // a computed duration can be negative
	return cmd
}
