package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// options are the fields of all calls.
type options struct {
	Name      string   `json:"name"`
	Client    string   `json:"client"`
	Endpoints []string `json:"endpoints"`
	Key       string   `json:"key"`
	TimeoutMs int64    `json:"timeoutMs"`

	ID    string          `json:"id"` // of a job
	Bytes int             `json:"bytes"`
	Fresh bool            `json:"fresh"`
	Value json.RawMessage `json:"value"`

	newJob
	Jobs         []newJob `json:"jobs"`
	AllOrNothing bool     `json:"allOrNothing"`

	After string `json:"after"`
	Count int    `json:"count"`

	Spec string  `json:"spec"`
	Zone string  `json:"zone"`
	Job  *newJob `json:"job"`

	Lanes        string   `json:"lanes"`
	Kinds        []string `json:"kinds"`
	GraceMs      int64    `json:"graceMs"`
	StopWithinMs int64    `json:"stopWithinMs"`
	Warm         uint32   `json:"warm"`
	SingleCalls  bool     `json:"singleCalls"`
	RunThrough   bool     `json:"runThroughOutages"`

	ExitWhenIdleMs *int64 `json:"exitWhenIdleMs"`

	Settings    settings `json:"settings"`
	ForMs       int64    `json:"forMs"`
	ForgiveDebt bool     `json:"forgiveDebt"`
}

// newJob has the fields of the API's NewJob and of its limits.
type newJob struct {
	Kind           string            `json:"kind"`
	JSON           string            `json:"json"`
	Queue          string            `json:"queue"`
	User           string            `json:"user"`
	Priority       *int32            `json:"priority"`
	MemoryBytes    uint64            `json:"memoryBytes"`
	DelayMs        int64             `json:"delayMs"`
	RunAtMs        int64             `json:"runAtMs"`
	IdempotencyKey string            `json:"idempotencyKey"`
	Labels         map[string]string `json:"labels"`
	InsertFront    bool              `json:"insertFront"`
	Coordinator    string            `json:"coordinator"`
	LeaseMs        int64             `json:"leaseMs"`
	HeartbeatMs    int64             `json:"heartbeatMs"`
	MaxAttempts    int32             `json:"maxAttempts"`
	BackoffFirstMs *int64            `json:"backoffFirstMs"`
	MaxRunMs       int64             `json:"maxRunMs"`
	LimitedBy      entries           `json:"limitedBy"`
	Cost           *int64            `json:"cost"`
	Affinity       string            `json:"affinity"`
}

// entries is a list of strings, or a single one.
type entries []string

func (e *entries) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		data = fmt.Appendf(nil, "[%s]", data)
	}
	return json.Unmarshal(data, (*[]string)(e))
}

func ms(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// new is the job as this SDK takes it.
func (j newJob) new() fairlane.NewJob {
	out := fairlane.NewJob{Kind: j.Kind}
	if j.JSON != "" {
		out.Args = json.RawMessage(j.JSON)
	}
	add := func(set bool, o fairlane.EnqueueOption) {
		if set {
			out.Options = append(out.Options, o)
		}
	}
	add(j.Queue != "", fairlane.To(j.Queue))
	add(j.User != "", fairlane.AsUser(j.User))
	if j.Priority != nil {
		add(true, fairlane.Priority(*j.Priority))
	}
	add(j.MemoryBytes != 0, fairlane.Memory(j.MemoryBytes))
	add(j.DelayMs != 0, fairlane.Delay(ms(j.DelayMs)))
	add(j.RunAtMs != 0, fairlane.RunAt(time.UnixMilli(j.RunAtMs)))
	add(j.IdempotencyKey != "", fairlane.IdempotencyKey(j.IdempotencyKey))
	add(j.Labels != nil, fairlane.Labels(j.Labels))
	add(j.InsertFront, fairlane.InsertFront())
	add(j.Coordinator != "", fairlane.Coordinator(j.Coordinator))
	add(j.LeaseMs != 0, fairlane.Lease(ms(j.LeaseMs), ms(j.HeartbeatMs)))
	add(j.MaxAttempts != 0, fairlane.MaxAttempts(j.MaxAttempts))
	if j.BackoffFirstMs != nil {
		add(true, fairlane.Backoff(ms(*j.BackoffFirstMs), 200, 10*time.Minute))
	}
	add(j.MaxRunMs != 0, fairlane.MaxRun(ms(j.MaxRunMs)))
	add(j.LimitedBy != nil, fairlane.LimitedBy(j.LimitedBy...))
	if j.Cost != nil {
		add(true, fairlane.Cost(*j.Cost))
	}
	add(j.Affinity != "", fairlane.Affinity(j.Affinity))
	return out
}

func (o options) new() fairlane.NewJob { return o.newJob.new() }

func enqueueMany(ctx context.Context, c *client, o options) (any, error) {
	var jobs []fairlane.NewJob
	for _, job := range o.Jobs {
		jobs = append(jobs, job.new())
	}
	send := c.EnqueueMany
	if o.AllOrNothing {
		send = c.EnqueueAll
	}
	made, err := send(ctx, jobs)
	if err != nil && len(made) == 0 {
		return nil, err
	}
	var out []any
	for _, one := range made {
		if one.Err != nil {
			out = append(out, map[string]any{"error": problem(one.Err)})
		} else {
			out = append(out, map[string]any{"id": idText(one.Handle.ID)})
		}
	}
	return out, nil
}

func aboutJob(ctx context.Context, c *client, call string, o options) (any, error) {
	id, err := parseID(o.ID)
	if err != nil {
		return nil, err
	}
	switch call {
	case "wait":
		job, err := c.Wait(ctx, id)
		if err != nil {
			return nil, err
		}
		return fairlane.ResultOf[json.RawMessage](job)
	case "get":
		job, err := c.Get(ctx, id)
		if err != nil {
			return nil, err
		}
		return map[string]any{
			"id": strconv.FormatUint(job.GetId(), 10), "state": stateOf(job.GetState()), "attempt": job.GetAttempt(), "charged": job.GetCharged(),
			"error": job.GetError(), "worker": job.GetWorker(), "fence": strconv.FormatUint(job.GetFence(), 10), "result": orNull(job.GetResult()),
			"totalCost": job.GetTotalCost(), "suspended": job.GetSuspension() != nil, "parent": strconv.FormatUint(job.GetParent(), 10),
		}, nil
	case "cancel":
		did, err := c.Cancel(ctx, id)
		return map[string]any{"cancelled": did}, err
	case "retry":
		retry := c.Retry
		if o.Fresh {
			retry = c.RetryFresh
		}
		job, err := retry(ctx, id)
		if err != nil {
			return nil, err
		}
		return map[string]any{"id": idText(job.ID)}, nil
	case "signal":
		stored, err := c.Signal(ctx, id, o.Name, o.Value)
		return map[string]any{"stored": stored}, err
	case "checkpoints":
		return checkpoints(ctx, c, id)
	case "output":
		return read(ctx, c, id, o.Bytes)
	}
	return nil, fmt.Errorf("no call is named %s", call)
}

func orNull(text []byte) json.RawMessage {
	if len(text) == 0 {
		return json.RawMessage("null")
	}
	return text
}

// read the output until the job ends, or enough bytes of one attempt are there.
func read(ctx context.Context, c *client, id fairlane.JobID, enough int) (any, error) {
	data, restarted := []byte{}, false
	for chunk, err := range c.Stream(ctx, id) {
		if err != nil {
			return nil, err
		}
		if chunk.Restarted {
			data, restarted = data[:0], true
		}
		if data = append(data, chunk.Data...); enough > 0 && len(data) >= enough {
			break
		}
	}
	return map[string]any{"data": data, "restarted": restarted}, nil
}

func events(ctx context.Context, c *client, o options) (any, error) {
	out := []any{}
	for event, err := range c.Events(ctx, fairlane.EventFilter{Queue: o.Queue, User: o.User}, o.After) {
		if err != nil {
			return nil, err
		}
		out = append(out, map[string]any{"id": event.ID, "kind": event.Kind, "job": idText(event.Job), "state": stateOf(event.State)})
		if len(out) == o.Count {
			break
		}
	}
	return out, nil
}

func putSchedule(ctx context.Context, c *client, o options) (any, error) {
	if o.Job == nil {
		return nil, fmt.Errorf("put_schedule has no job")
	}
	put, err := c.PutSchedule(ctx, fairlane.Schedule{Name: o.Name, Spec: o.Spec, Zone: o.Zone}, o.Job.new())
	if err != nil {
		return nil, err
	}
	change := "unchanged"
	if put.Created {
		change = "created"
	} else if put.Updated {
		change = "updated"
	}
	return map[string]any{"change": change}, nil
}
