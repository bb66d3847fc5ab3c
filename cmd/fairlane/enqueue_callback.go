package main

import (
	"cmp"

	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/fsm"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// callbackFlags are the flags of "enqueue --on-finish".
type callbackFlags struct{ kind, payload, queue string }

func (f *callbackFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.kind, "on-finish", "", "also enqueue a callback of this `kind`, which runs after any outcome of the job and has the same user")
	flags.StringVar(&f.payload, "on-finish-payload", "", "payload of the callback: `JSON` or @FILE (default: none)")
	flags.StringVar(&f.queue, "on-finish-queue", "", "`queue` of the callback (default: the job's queue)")
}

// job returns the callback of a job, or nil without --on-finish.
func (f *callbackFlags) job(a *app, flags *pflag.FlagSet, of *fairlanev1.NewJob, raw bool) (*fairlanev1.NewJob, error) {
	given := flags.Changed("on-finish")
	switch {
	case !given && (flags.Changed("on-finish-payload") || flags.Changed("on-finish-queue")):
		return nil, usagef("--on-finish-payload and --on-finish-queue require --on-finish")
	case !given:
		return nil, nil
	case f.kind == "" || len(f.kind) > fsm.MaxTextBytes || isPayload(f.kind):
		return nil, usagef("--on-finish %.60q: expected the callback's kind, 1 to %d bytes. Pass its payload with --on-finish-payload", f.kind, fsm.MaxTextBytes)
	case of.GetOptions().GetDebounceMs() > 0:
		return nil, usagef("--on-finish and --debounce cannot be used together, because each duplicate would add a callback")
	case f.payload == "-" || f.payload == "@-":
		return nil, usagef("--on-finish-payload cannot be read from stdin: pass JSON or @FILE")
	}
	callback := &fairlanev1.NewJob{Kind: f.kind, Queue: cmp.Or(f.queue, of.GetQueue())}
	if f.payload == "" {
		return callback, nil
	}
	payload, err := a.payload(f.payload, raw)
	setPayload(callback, payload)
	return callback, err
}
