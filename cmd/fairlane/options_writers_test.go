package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

var optionSDKs = flag.String("sdks", "", "SDKs besides Go that TestEveryOption uses, separated by commas: python, js. make sdk builds them")

// optionWriters are the layers through which TestEveryOption sets options.
var optionWriters = map[string]func(*testing.T, optionWorld, optionCase){
	"api": writeByAPI, "flags": writeByFlags, "file": writeByFile, "go": writeByGo,
	"python": func(t *testing.T, w optionWorld, c optionCase) {
		writeBySDK(t, w, c, "python", "python3", "-B", "../../sdk/python/tests/every_option.py")
	},
	"js": func(t *testing.T, w optionWorld, c optionCase) {
		writeBySDK(t, w, c, "js", "node", "../../sdk/js/build/test/every-option.js")
	},
}

func writeByAPI(t *testing.T, w optionWorld, c optionCase) {
	for _, job := range c.jobs {
		callOK(t, w.jobs.Enqueue, &v1.EnqueueRequest{Job: job})
	}
	callOK(t, w.schedules.PutSchedule, &v1.PutScheduleRequest{Schedule: c.schedule})
	callOK(t, w.queues.SetQueue, &v1.SetQueueRequest{Name: c.queue, Settings: c.settings})
}

func flagsOf(scope options.Scope, m proto.Message) (flags []string) {
	for _, o := range options.In(scope) {
		switch value := input.OptionValue(o, m); {
		case value == nil:
		case o.Unit == options.Time:
			flags = append(flags, "--"+o.Flag+"="+time.UnixMilli(value.(int64)).UTC().Format(time.RFC3339))
		case o.Unit == options.Labels:
			flags = append(flags, "--"+o.Flag+"=team=voice")
		case o.Unit == options.List:
			for _, entry := range value.(input.List) {
				flags = append(flags, "--"+o.Flag+"="+entry)
			}
		default:
			flags = append(flags, fmt.Sprintf("--%s=%v", o.Flag, value))
		}
	}
	return flags
}

func writeByFlags(_ *testing.T, w optionWorld, c optionCase) {
	for _, job := range c.jobs {
		w.as("web", exitOK, append([]string{"enqueue", "kind"}, flagsOf(options.Job, job)...)...)
	}
	w.as("ops", exitOK, append([]string{"schedule", "put", c.schedule.GetName(), "--spec=@daily", "--kind=kind"}, flagsOf(options.Schedule, c.schedule)...)...)
	w.as("ops", exitOK, append([]string{"queue", "set", c.queue}, flagsOf(options.Queue, c.settings)...)...)
}

// writeByFile exports the schedule, deletes it, and puts the exported file.
func writeByFile(t *testing.T, w optionWorld, c optionCase) {
	writeByAPI(t, w, c)
	exported, _ := w.as("ops", exitOK, "schedule", "get", c.schedule.GetName(), "-o", "toml")
	callOK(t, w.schedules.DeleteSchedule, &v1.DeleteScheduleRequest{Name: c.schedule.GetName()})
	w.as("ops", exitOK, "schedule", "put", "-f", file(t, "schedules.toml", exported), "--yes")
}

// goValue converts an option's value to the type that the Go SDK takes it in.
func goValue(o options.Option, m proto.Message, as reflect.Type) reflect.Value {
	raw, _ := o.Get(m)
	value := input.OptionValue(o, m)
	switch {
	case o.Unit == options.Duration:
		value = time.Duration(raw.Int()) * time.Millisecond
	case o.Unit == options.Time:
		value = time.UnixMilli(raw.Int())
	case o.Unit == options.Size, o.Unit == options.Word && as.Kind() != reflect.String:
		value = options.Int(raw)
	}
	return reflect.ValueOf(value).Convert(as)
}

// goOptions calls the SDK's function for each option that is set.
func goOptions[T any](scope options.Scope, m proto.Message) (out []T) {
	// A function that takes several options is listed under all of them, in the order of its parameters.
	functions := map[string]any{
		"queue": fairlane.To, "user": fairlane.AsUser, "priority": fairlane.Priority, "delay": fairlane.Delay, "run_at": fairlane.RunAt,
		"idempotency_key": fairlane.IdempotencyKey, "insert_front": fairlane.InsertFront, "memory": fairlane.Memory, "labels": fairlane.Labels,
		"coordinator": fairlane.Coordinator, "max_attempts": fairlane.MaxAttempts, "lease heartbeat": fairlane.Lease, "max_run": fairlane.MaxRun,
		"backoff backoff_factor_percent max_backoff": fairlane.Backoff, "on_timeout": fairlane.FailOnTimeout, "exclusion_window": fairlane.ExclusionWindow,
	}
	for _, functions := range []map[string]any{functions, generatedGoOptions} {
		for names, function := range functions {
			call := reflect.ValueOf(function)
			var args []reflect.Value
			set := false
			for i, name := range strings.Fields(names) {
				o, applies := options.Find(scope, func(o options.Option) bool { return o.Name == name })
				if set = applies && input.OptionValue(o, m) != nil; set && i < call.Type().NumIn() {
					args = append(args, goValue(o, m, call.Type().In(i)))
				}
			}
			if set && call.Type().IsVariadic() {
				out = append(out, call.CallSlice(args)[0].Interface().(T))
			} else if set {
				out = append(out, call.Call(args)[0].Interface().(T))
			}
		}
	}
	return out
}

func writeByGo(t *testing.T, w optionWorld, c optionCase) {
	connect := func(key string) *fairlane.Client {
		client, err := fairlane.Open(fairlane.Config{Endpoints: []string{w.api}, APIKey: w.keys[key]})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		return client
	}
	web, ops := connect("web"), connect("ops")
	for _, job := range c.jobs {
		if _, err := web.Enqueue(t.Context(), "kind", nil, goOptions[fairlane.EnqueueOption](options.Job, job)...); err != nil {
			t.Fatal(err)
		}
	}
	schedule := fairlane.Schedule{Name: c.schedule.GetName(), Spec: "@daily"}
	for _, o := range options.In(options.Schedule) {
		field := reflect.ValueOf(&schedule).Elem().FieldByNameFunc(func(name string) bool { return strings.EqualFold(name, strings.ReplaceAll(o.Name, "_", "")) })
		if field.IsValid() {
			field.Set(goValue(o, c.schedule, field.Type()))
		}
	}
	job := fairlane.NewJob{Kind: "kind", Options: goOptions[fairlane.EnqueueOption](options.Schedule, c.schedule)}
	if _, err := ops.PutSchedule(t.Context(), schedule, job); err != nil {
		t.Fatal(err)
	}
	if _, err := ops.SetQueue(t.Context(), c.queue, goOptions[fairlane.QueueOption](options.Queue, c.settings)...); err != nil {
		t.Fatal(err)
	}
	queue, err := ops.Queue(t.Context(), c.queue)
	if err != nil {
		t.Fatal(err)
	}
	sameMessage(t, "Client.Queue", queue.GetSettings(), c.settings)

	if _, err := ops.SetQueue(t.Context(), c.queue, fairlane.Priority(1)); !errors.Is(err, fairlane.ErrInvalidArgument) {
		t.Errorf("a priority as the setting of a queue: %v", err)
	}
}

// sdkOption is an option for the programs that drive the Python and TypeScript SDKs. They set it,
// and check that the SDK reads it back.
type sdkOption struct {
	Name   string `json:"name"`
	JSON   string `json:"json"`
	Parent string `json:"parent"`
	Unit   string `json:"unit"`
	Value  any    `json:"value"`
}

func sdkOptions(scope options.Scope, m proto.Message) (out []sdkOption) {
	for _, o := range options.In(scope) {
		value := input.OptionValue(o, m)
		if value == nil {
			continue
		}
		if raw, _ := o.Get(m); o.Unit == options.Duration || o.Unit == options.Size {
			value = options.Int(raw)
		}
		unit := map[options.Unit]string{options.Duration: "duration", options.Time: "time"}[o.Unit]
		out = append(out, sdkOption{o.Name, o.Descriptor().JSONName(), o.Parent(), unit, value})
	}
	return out
}

// quoteIDs turns job IDs into strings, as the TypeScript SDK returns them.
func quoteIDs(list []sdkOption) {
	for i, o := range list {
		switch value := o.Value.(type) {
		case uint64:
			list[i].Value = fmt.Sprint(value)
		case input.IDs:
			list[i].Value = strings.Split(value.String(), ",")
		}
	}
}

func writeBySDK(t *testing.T, w optionWorld, c optionCase, sdk, program string, args ...string) {
	if !slices.Contains(strings.Split(*optionSDKs, ","), sdk) {
		testenv.Manual(t, "make sdk")
	}
	var jobs [][]sdkOption
	for _, job := range c.jobs {
		jobs = append(jobs, sdkOptions(options.Job, job))
		if sdk == "js" {
			quoteIDs(jobs[len(jobs)-1])
		}
	}
	text, err := json.Marshal(map[string]any{
		"endpoint": "http://" + w.api, "keys": w.keys, "name": c.queue,
		"jobs": jobs, "schedule": sdkOptions(options.Schedule, c.schedule), "queue": sdkOptions(options.Queue, c.settings),
	})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, program, "install it"), args...)
	cmd.Env, cmd.Stdin = append(os.Environ(), "PYTHONPATH=../../sdk/python"), bytes.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
