package fairlanetest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Checkpoints holds one job's steps, cursors, children and signals between calls of [Resume]. Unlike a
// cluster, it keeps them after a success, so that a test can inspect them.
//
// It also replays the errors and the output of steps. An attempt that returns an error forgets all
// saved errors, and no attempt gets [fairlane.ErrPathChanged].
//
// The zero value is empty and ready to use, and it is safe for concurrent use. Values are encoded as
// JSON unless they are a [fairlane.Raw]. The methods panic if a value cannot be encoded or decoded.
type Checkpoints struct {
	mu       sync.Mutex
	list     []*fairlane.Checkpoint // in the order of their first save
	index    map[key]int
	bytes    int
	children []*fairlane.JobInfo
	outcomes map[string]*fairlane.JobInfo // by the child's name

	stepErrors []*fairlane.Checkpoint
	waits      []*wait
	lastOrder  uint64
	clock      time.Duration // only sleeps advance it

	attempts, failures int
}

type key struct {
	kind fairlanev1.CheckpointType
	name string
}

// Steps returns the names of the saved steps, in the order in which they were saved.
func (c *Checkpoints) Steps() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var names []string
	for _, checkpoint := range c.list {
		if checkpoint.GetType() == fairlane.CheckpointStep {
			names = append(names, checkpoint.GetName())
		}
	}
	return names
}

// Step decodes a step's value into the pointer into, and reports whether the step has been saved.
func (c *Checkpoints) Step(name string, into any) bool {
	return c.decode(key{fairlane.CheckpointStep, name}, into)
}

// Cursor decodes a cursor's value into the pointer into, and reports whether it has been saved.
func (c *Checkpoints) Cursor(name string, into any) bool {
	return c.decode(key{fairlane.CheckpointCursor, name}, into)
}

// SetStep saves a step, so that the handler gets this value without running it.
func (c *Checkpoints) SetStep(name string, value any) {
	c.mu.Lock()
	c.stepErrors = slices.DeleteFunc(c.stepErrors, func(failed *fairlane.Checkpoint) bool {
		_, step, _ := strings.Cut(failed.GetName(), ":")
		return step == name
	})
	c.mu.Unlock()
	c.set(&fairlane.Checkpoint{Type: fairlane.CheckpointStep, Name: name, Value: encode(value)})
}

// SetCursor saves a cursor.
func (c *Checkpoints) SetCursor(name string, value any) {
	c.set(&fairlane.Checkpoint{Type: fairlane.CheckpointCursor, Name: name, Value: encode(value)})
}

// Signal sends a signal. It has no effect if the signal has been sent or has timed out.
func (c *Checkpoints) Signal(name string, value any) {
	c.set(&fairlane.Checkpoint{Type: fairlane.CheckpointSignal, Name: name, Value: encode(value)})
}

// TimeOutSignal lets the wait for a signal time out. It has no effect if the signal has been sent.
func (c *Checkpoints) TimeOutSignal(name string) {
	c.set(&fairlane.Checkpoint{Type: fairlane.CheckpointSignal, Name: name, TimedOut: true})
}

// Children returns the children that the handler has enqueued, in order, with their names, kinds,
// queues, payloads and options. They do not run: each is pending until the test gives its outcome.
func (c *Checkpoints) Children() []*fairlane.JobInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	children := make([]*fairlane.JobInfo, len(c.children))
	for i := range children {
		children[i] = c.child(i)
	}
	return children
}

// FinishChild lets a child succeed with this result. The handler need not have enqueued it yet.
func (c *Checkpoints) FinishChild(name string, result any) {
	c.end(name, &fairlane.JobInfo{State: fairlane.StateSucceeded, Result: encode(result)})
}

// FailChild lets a child fail with this error. The handler need not have enqueued it yet.
func (c *Checkpoints) FailChild(name, message string) {
	c.end(name, &fairlane.JobInfo{State: fairlane.StateFailed, Error: message})
}

func (c *Checkpoints) end(name string, outcome *fairlane.JobInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.outcomes == nil {
		c.outcomes = map[string]*fairlane.JobInfo{}
	}
	c.outcomes[name] = outcome
}

// child returns a copy of a child with its outcome. c.mu is held.
func (c *Checkpoints) child(i int) *fairlane.JobInfo {
	job := proto.CloneOf(c.children[i])
	if outcome := c.outcomes[job.GetChildName()]; outcome != nil {
		proto.Merge(job, outcome)
	}
	return job
}

// find returns nil if there is no such checkpoint. c.mu is held.
func (c *Checkpoints) find(k key) *fairlane.Checkpoint {
	if i, found := c.index[k]; found {
		return c.list[i]
	}
	return nil
}

func (c *Checkpoints) set(checkpoint *fairlane.Checkpoint) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.put(checkpoint); err != nil {
		panic(err)
	}
}

// The limits of one job's checkpoints in a cluster.
const (
	maxCheckpoints     = 10_000
	maxCheckpointBytes = 2 << 20
	checkpointOverhead = 64
)

// put stores a checkpoint. c.mu is held.
func (c *Checkpoints) put(checkpoint *fairlane.Checkpoint) error {
	k := key{checkpoint.GetType(), checkpoint.GetName()}
	old, bytes := c.find(k), c.bytes+len(checkpoint.GetValue())
	switch {
	case old == nil:
		bytes += len(k.name) + checkpointOverhead
	case k.kind == fairlane.CheckpointSignal:
		return nil
	default:
		bytes -= len(old.GetValue())
	}
	if bytes > maxCheckpointBytes || old == nil && len(c.list) == maxCheckpoints {
		return &fairlane.Error{Reason: fairlane.ErrCheckpointLimit, Code: "FL1207",
			Message: "a job can have 10,000 checkpoints with 2 MiB in total; save less data, or split the work among children"}
	}
	if c.bytes = bytes; old != nil {
		c.list[c.index[k]] = checkpoint
		return nil
	}
	if c.index == nil {
		c.index = map[key]int{}
	}
	c.index[k], c.list = len(c.list), append(c.list, checkpoint)
	return nil
}

func (c *Checkpoints) decode(k key, into any) bool {
	c.mu.Lock()
	checkpoint := c.find(k)
	c.mu.Unlock()
	if checkpoint == nil {
		return false
	}
	if raw, ok := into.(*fairlane.Raw); ok {
		*raw = slices.Clone(checkpoint.GetValue())
	} else if err := json.Unmarshal(checkpoint.GetValue(), into); err != nil {
		panic(fmt.Errorf("fairlanetest: cannot decode the checkpoint %q: %w", k.name, err))
	}
	return true
}

func encode(value any) []byte {
	if raw, ok := value.(fairlane.Raw); ok || value == nil {
		return slices.Clone(raw)
	}
	data, err := json.Marshal(value)
	if err != nil {
		panic(fmt.Errorf("fairlanetest: cannot encode the value: %w", err))
	}
	return data
}

// nextAttempt completes the job for its next attempt.
func (c *Checkpoints) nextAttempt(m fairlane.JobMeta) fairlane.JobMeta {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passTime()
	if m.Attempt != 0 || m.Charged != 0 || m.LastAttempt {
		return withDefaults(m)
	}
	if m.Fence == 0 {
		m.Fence = fairlane.Fence(c.attempts + 1)
	}
	m.Charged = c.failures
	m = withDefaults(m)
	m.Attempt = c.attempts + 1
	return m
}

func (c *Checkpoints) endAttempt(failed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.attempts++; failed {
		c.failures++
	}
}
