package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// attempt is one run of the handler.
type attempt struct {
	adapter  *adapter
	job      *fairlane.RawJob
	children map[string]fairlane.Child[fairlane.Raw]
	event    func(name, why, step string)
}

// resumable performs one step, and returns its value, or nil if it has none.
func (r *attempt) resumable(ctx context.Context, word string, rest []json.RawMessage) (any, error) {
	var name string
	var nested [][]json.RawMessage
	switch word {
	case "step":
		if err := decode(rest, &name, &nested); err != nil {
			return nil, err
		}
		return fairlane.Step(ctx, r.job, name, func(ctx context.Context) (json.RawMessage, error) {
			r.event("step", "", name)
			return r.perform(ctx, nested)
		})
	case "count":
		if err := decode(rest, &name); err != nil {
			return nil, err
		}
		n, _, err := fairlane.Load[int](ctx, r.job, name)
		if err != nil {
			return nil, err
		}
		return n + 1, fairlane.Save(ctx, r.job, name, n+1)
	case "child":
		return nil, r.child(ctx, rest)
	case "wait_for", "wait_ended":
		return r.wait(ctx, word == "wait_ended", rest)
	case "signal":
		var timeout int64
		if err := decode(rest, &name, &timeout); err != nil {
			return nil, err
		}
		return fairlane.WaitForSignal[json.RawMessage](ctx, r.job, name, ms(timeout))
	case "notice_stop":
		if err := r.adapter.do(ctx, r.job, "hold", nil); err != nil {
			r.event("stopped", string(fairlane.ReasonOf(err)), "")
		}
		return nil, nil
	case "try":
		if err := decode(rest, &nested); err != nil {
			return nil, err
		}
		_, err := r.perform(ctx, nested)
		return triedAs(err), nil
	}
	return nil, r.adapter.do(ctx, r.job, word, rest)
}

func triedAs(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, fairlane.ErrSignalTimeout), errors.Is(err, fairlane.ErrChildFailed):
		return string(fairlane.ReasonOf(err))
	}
	return "error"
}

// decode reads the arguments of a step.
func decode(arguments []json.RawMessage, into ...any) error {
	if len(arguments) != len(into) {
		return fairlane.Discard(fmt.Errorf("a step has %d arguments instead of %d", len(arguments), len(into)))
	}
	for i, argument := range arguments {
		if err := json.Unmarshal(argument, into[i]); err != nil {
			return fairlane.Discard(err)
		}
	}
	return nil
}

func (r *attempt) child(ctx context.Context, rest []json.RawMessage) (err error) {
	var name string
	var given struct {
		newJob
		Do json.RawMessage `json:"do"`
	}
	if err := decode(rest, &name, &given); err != nil {
		return err
	}
	if given.Do != nil {
		given.JSON = `{"do":` + string(given.Do) + `}`
	}
	given.Kind, given.Queue = cmp.Or(given.Kind, r.job.Kind), cmp.Or(given.Queue, r.job.Queue)
	job := given.new()
	r.children[name], err = fairlane.EnqueueChild(ctx, r.job, name, job.Kind, job.Args, job.Options...)
	return err
}

func (r *attempt) wait(ctx context.Context, ended bool, rest []json.RawMessage) (any, error) {
	var names []string
	if err := decode(rest, &names); err != nil {
		return nil, err
	}
	children, values := make([]fairlane.Child[fairlane.Raw], len(names)), make([]any, len(names))
	for i, name := range names {
		children[i] = r.children[name]
	}
	if ended {
		jobs, err := fairlane.WaitForEnded(ctx, r.job, children...)
		for i, job := range jobs {
			values[i] = stateOf(job.GetState())
		}
		return values, err
	}
	results, err := fairlane.WaitFor(ctx, r.job, children...)
	for i, result := range results {
		values[i] = orNull(result)
	}
	return values, err
}

func checkpoints(ctx context.Context, c *client, id fairlane.JobID) (any, error) {
	out := []any{}
	for checkpoint, err := range c.Checkpoints(ctx, id) {
		if err != nil {
			return nil, err
		}
		kind := strings.ToLower(strings.TrimPrefix(checkpoint.GetType().String(), "CHECKPOINT_TYPE_"))
		out = append(out, map[string]any{"type": kind, "name": checkpoint.GetName()})
	}
	return out, nil
}
