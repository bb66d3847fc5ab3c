package scenarios

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// call is a step that asks a process for something, perhaps several times.
type call struct {
	run        *run
	process    *process
	name       string
	with       any
	background bool
	many       bool // the result is a list
	times      int
	together   bool // else one after the other

	save    string
	fails   bool // it has to, with one of the reasons
	reasons []string
	text    string // in the message
}

// ending reads what a step says about the outcome.
func (c *call) ending(words []any) error {
	for len(words) > 0 {
		if len(words) < 2 {
			return fmt.Errorf("%v what?", words[0])
		}
		switch words[0] {
		case bare("->"):
			name, _ := words[1].(bare)
			c.save, words = string(name), words[2:]
			continue
		case bare("may"): // may fail REASON
			if len(words) < 3 || words[1] != bare("fail") {
				return errors.New("say: may fail REASON")
			}
			words = words[1:]
		case bare("fails"):
			c.fails = true
		default:
			return fmt.Errorf("%s isn't understood here", show(words[0]))
		}
		c.reasons = strings.Split(fmt.Sprint(words[1]), "|")
		words = words[2:]
		if len(words) > 0 {
			if text, ok := words[0].(string); ok {
				c.text, words = text, words[1:]
			}
		}
	}
	return nil
}

// do makes the calls. Of several the result is a list, in which a refusal that may be stands for a result.
func (c *call) do(ctx context.Context) (any, error) {
	if !c.many {
		return c.once(ctx, 1)
	}
	values, errs := make([]any, c.times), make([]error, c.times)
	one := func(i int) {
		values[i], errs[i] = c.once(ctx, i+1)
		if refusal, ok := errors.AsType[*problem](errs[i]); ok {
			for _, reason := range c.reasons {
				if reason == refusal.Reason {
					values[i], errs[i] = refusal.value(), nil
				}
			}
		}
	}
	var all sync.WaitGroup
	for i := range c.times {
		if c.together {
			all.Go(func() { one(i) })
		} else if one(i); errs[i] != nil {
			break
		}
	}
	all.Wait()
	for i, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("number %d of %d: %w", i+1, c.times, err)
		}
	}
	return values, nil
}

func (c *call) once(ctx context.Context, i int) (any, error) {
	own := vars{"n": json.Number(strconv.Itoa(i))}
	if c.name == "client" {
		if err := c.run.addresses(ctx); err != nil {
			return nil, err
		}
	}
	filled, err := c.run.fill(c.with, own)
	if err != nil {
		return nil, err
	}
	with, _ := filled.(map[string]any)
	if c.name == "tells" {
		return c.process.take(ctx, with)
	}
	if with == nil {
		with = map[string]any{}
	}
	if err := c.authenticate(ctx, with); err != nil {
		return nil, err
	}
	if err := payloads(with); err != nil {
		return nil, err
	}
	if lanes, ok := with["lanes"].(string); ok {
		c.process.serves(lanes)
	}
	c.run.note(c.name, with)
	value, err := c.process.call(ctx, c.name, with)
	if err != nil {
		return nil, err
	}
	switch c.name {
	case "enqueue", "enqueue_many", "retry":
		c.run.noteJobs(value)
	case "output":
		return readable(value)
	}
	return value, nil
}

// authenticate gives a new client the key of its "role", and a worker a client with the worker's
// key. The default role is client; "none" sends no key. A worker that "enqueues" gets allow_children.
func (c *call) authenticate(ctx context.Context, with map[string]any) error {
	switch {
	case c.name == "client":
		role, _ := with["role"].(string)
		delete(with, "role")
		for field, value := range c.run.client("", cmp.Or(harness.Role(role), harness.RoleClient)) {
			if with[field] == nil {
				with[field] = value
			}
		}
		if role == "none" {
			delete(with, "key")
		}
	case (c.name == "worker" || c.name == "run") && with["client"] == nil:
		name := fmt.Sprint("worker ", with["name"])
		with["client"] = name
		client := c.run.client(name, harness.RoleWorker)
		if with["enqueues"] == true {
			client["key"] = c.run.via.parentKey
		}
		delete(with, "enqueues")
		_, err := c.process.call(ctx, "client", client)
		return err
	}
	return nil
}

// payloads turns "do" into the payload that tells a handler what to do, in a job and in those inside of it.
func payloads(with map[string]any) error {
	if do, ok := with["do"]; ok {
		text, err := json.Marshal(map[string]any{"do": do})
		if err != nil {
			return err
		}
		with["json"] = string(text)
		delete(with, "do")
	}
	inner, _ := with["jobs"].([]any)
	for _, job := range append(inner, with["job"]) {
		if job, ok := job.(map[string]any); ok {
			if err := payloads(job); err != nil {
				return err
			}
		}
	}
	return nil
}

// note remembers the schedules that are made, and where jobs are added.
func (r *run) note(call string, with map[string]any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if call == "put_schedule" {
		r.schedules[fmt.Sprint(with["name"])] = true
	}
	inner, _ := with["jobs"].([]any)
	for _, job := range append(inner, with, with["job"]) {
		if job, ok := job.(map[string]any); ok && job["kind"] != nil {
			queue, _ := job["queue"].(string)
			if queue == "" {
				queue = "default"
			}
			r.queues[queue] = true
		}
	}
}

// noteJobs remembers the jobs that a call has added.
func (r *run) noteJobs(value any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	list, ok := value.([]any)
	if !ok {
		list = []any{value}
	}
	for _, one := range list {
		if fields, ok := one.(map[string]any); ok {
			if id, ok := fields["id"].(string); ok {
				r.asked[id] = true
			}
		}
	}
}

// readable adds the output of a job as text.
func readable(value any) (any, error) {
	fields, _ := value.(map[string]any)
	encoded, _ := fields["data"].(string)
	data, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || fields == nil {
		return nil, fmt.Errorf("the output is %s, not data in base64", show(value))
	}
	fields["text"] = string(data)
	return fields, nil
}
