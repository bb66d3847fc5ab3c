package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

func stateOf(s fairlane.State) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "JOB_STATE_"))
}

// steps is the handler of all jobs: it does what their payload says.
func (a *adapter) steps(ctx context.Context, job *fairlane.RawJob) (result []byte, err error) {
	event := func(name, why, step string) {
		var fire int64
		if !job.FireTime.IsZero() {
			fire = job.FireTime.UnixMilli()
		}
		tell(map[string]any{
			"event": name, "job": idText(job.ID), "attempt": job.Attempt, "fence": strconv.FormatUint(uint64(job.Fence), 10), "queue": job.Queue,
			"why": why, "fireMs": fire, "at": float64(time.Now().UnixMicro()) / 1e6,
			"limitedBy": append([]string{}, job.LimitedBy...), "cost": job.Cost, "affinity": job.Affinity, "name": step,
		})
	}
	event("started", "", "")
	defer func() {
		why := "returned"
		if err != nil {
			why = string(fairlane.ReasonOf(err))
			if ctx.Err() != nil {
				event("stopped", why, "")
			}
			if why == "" {
				why = fmt.Sprintf("%T", err)
			}
		}
		if errors.Is(err, fairlane.ErrSuspended) {
			why = "suspended"
		}
		event("ended", why, "")
	}()
	var args struct {
		Do [][]json.RawMessage `json:"do"`
	}
	if err := json.Unmarshal(job.Payload, &args); err != nil {
		return nil, fairlane.Discard(err)
	}
	run := &attempt{adapter: a, job: job, children: map[string]fairlane.Child[fairlane.Raw]{}, event: event}
	return run.perform(ctx, args.Do)
}

// perform runs a list of steps, and returns the value of its "return".
func (r *attempt) perform(ctx context.Context, steps [][]json.RawMessage) (json.RawMessage, error) {
	values := []any{}
	for _, step := range steps {
		var word string
		if len(step) == 0 || json.Unmarshal(step[0], &word) != nil {
			return nil, fairlane.Discard(errors.New("a step is a list that begins with a word"))
		}
		if word == "return" && len(step) > 1 {
			return step[1], nil
		}
		if word == "return_text" && len(step) > 1 {
			length, err := strconv.Atoi(string(step[1]))
			return []byte(`"` + strings.Repeat("a", length) + `"`), err
		}
		if word == "return_all" {
			return json.Marshal(values)
		}
		value, err := r.resumable(ctx, word, step[1:])
		if err != nil {
			return nil, err
		}
		if value != nil {
			values = append(values, value)
		}
	}
	return []byte("null"), nil
}

func (a *adapter) do(ctx context.Context, job *fairlane.RawJob, word string, rest []json.RawMessage) error {
	var number float64
	var text string
	if len(rest) > 0 && json.Unmarshal(rest[0], &number) != nil {
		if err := json.Unmarshal(rest[0], &text); err != nil {
			return fairlane.Discard(err)
		}
	}
	wait := time.Duration(number) * time.Millisecond
	switch word {
	case "sleep":
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(wait):
			return nil
		}
	case "hold":
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-a.gate(idText(job.ID)):
			return nil
		}
	case "busy":
		<-a.gate(idText(job.ID))
		return nil
	case "until_stopped":
		<-ctx.Done()
		return context.Cause(ctx)
	case "block":
		time.Sleep(wait)
		return nil
	case "write":
		return job.Token(text)
	case "output_interval":
		return job.SetOutputInterval(wait)
	case "progress":
		var message string
		if len(rest) > 1 {
			_ = json.Unmarshal(rest[1], &message)
		}
		job.Progress(number, message)
		return nil
	case "fail":
		return errors.New(text)
	case "fail_once":
		if job.Attempt > 1 {
			return nil
		}
		return errors.New(text)
	case "retry_after":
		return fairlane.RetryAfter(wait, errors.New("again later"))
	case "discard":
		return fairlane.Discard(errors.New(text))
	case "set_cost":
		return job.SetCost(int64(number))
	case "rate_limited":
		var pause int64
		if len(rest) > 1 {
			_ = json.Unmarshal(rest[1], &pause)
		}
		return fairlane.RateLimited(text, ms(pause))
	case "snooze":
		return fairlane.Snooze(wait)
	}
	return fairlane.Discard(fmt.Errorf("no step is called %s", word))
}
