package scenarios

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// lane of a worker that a process has.
type lane struct {
	queues []string
	slots  int
}

// serves notes the lanes of a worker: "a>b:1 *:4". By lanes that can't be read no job comes.
func (p *process) serves(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, field := range strings.Fields(text) {
		chain, count, _ := strings.Cut(field, ":")
		count, _, _ = strings.Cut(count, "@")
		if slots, err := strconv.Atoi(count); err == nil {
			p.lanes = append(p.lanes, lane{strings.Split(chain, ">"), slots})
		}
	}
}

// slots of all lanes that take this queue; empty: of all lanes.
func (p *process) slots(queue string) int {
	total := 0
	for _, l := range p.lanes {
		if queue == "" || slices.Contains(l.queues, queue) || slices.Contains(l.queues, "*") {
			total += l.slots
		}
	}
	return total
}

// aboveSlots gives the starts of handlers for which the process had no slot. A process writes the end of a handler before it takes the next job, so
// the order of its lines decides, and no clock.
func (p *process) aboveSlots() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var above []string
	running := map[string]string{} // queue by fence
	for _, e := range p.events {
		fence, queue := e.text("fence"), e.text("queue")
		switch e.text("event") {
		case "started":
			running[fence] = queue
			same := 0
			for _, other := range running {
				if other == queue {
					same++
				}
			}
			if len(running) > p.slots("") || same > p.slots(queue) {
				above = append(above, fmt.Sprintf("%s runs job %s of queue %q as number %d of the queue and %d of all", p.name, e.text("job"), queue, same, len(running)))
			}
		case "ended":
			delete(running, fence)
		}
	}
	return above
}

// runs counts how often each job was begun by a handler.
func (r *run) runs() map[string]int {
	runs := map[string]int{}
	for _, p := range r.processes {
		p.mu.Lock()
		for _, e := range p.events {
			if e.text("event") == "started" {
				runs[e.text("job")]++
			}
		}
		p.mu.Unlock()
	}
	return runs
}

// stepRuns counts how often the function of a step with this name ran, in any job and process.
func (r *run) stepRuns(name string) int {
	runs := 0
	for _, p := range r.processes {
		p.mu.Lock()
		for _, e := range p.events {
			if e.text("event") == "step" && e.text("name") == name {
				runs++
			}
		}
		p.mu.Unlock()
	}
	return runs
}

// listAll is list with everything that was answered before: a node lists its own state, which may lag behind.
func (r *run) listAll(ctx context.Context, queue string) ([]map[string]any, error) {
	var now *fairlanev1.CheckpointResponse
	err := r.cluster.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
		now, err = api.Cluster.Checkpoint(ctx, &fairlanev1.CheckpointRequest{})
		return err
	})
	if err != nil {
		return nil, err
	}
	return r.list(ctx, queue, now.GetIndex())
}

// list gives the jobs of a queue by id, as a node has them that has come to this index of the log.
func (r *run) list(ctx context.Context, queue string, index uint64) ([]map[string]any, error) {
	var out []map[string]any
	for before := uint64(0); ; {
		var page *fairlanev1.ListResponse
		err := r.cluster.Any(ctx, func(ctx context.Context, api harness.API) (err error) {
			page, err = api.Jobs.List(ctx, &fairlanev1.ListRequest{Filter: &fairlanev1.JobFilter{Queue: queue}, Limit: 1000, BeforeId: before})
			return err
		})
		if err != nil {
			return nil, err
		}
		if page.GetIndex() < index {
			time.Sleep(20 * time.Millisecond)
			continue
		}
		for _, job := range page.GetJobs() {
			out = append(out, map[string]any{
				"id": strconv.FormatUint(job.GetId(), 10), "state": strings.ToLower(strings.TrimPrefix(job.GetState().String(), "JOB_STATE_")),
				"attempt": json.Number(strconv.Itoa(int(job.GetAttempt()))),
			})
		}
		if before = page.GetNextBeforeId(); before == 0 {
			slices.Reverse(out)
			return out, nil
		}
	}
}

// everyJobRanOnce waits until all jobs have ended and compares what the callers, the cluster and the handlers say of them.
func (r *run) everyJobRanOnce(ctx context.Context) error {
	r.mu.Lock()
	asked, queues := maps.Clone(r.asked), maps.Clone(r.queues)
	r.mu.Unlock()
	if len(asked) == 0 {
		return errors.New("no job was added")
	}
	states := map[string]string{}
	for ctx.Err() == nil && !allSucceeded(asked, states) {
		for queue := range queues {
			jobs, err := r.list(ctx, queue, 0)
			if err != nil && ctx.Err() == nil {
				return err
			}
			for _, job := range jobs {
				states[job["id"].(string)] = job["state"].(string)
			}
		}
		time.Sleep(20 * time.Millisecond)
	}
	var lost, doubled, above []string
	for id := range asked {
		if states[id] != "succeeded" {
			lost = append(lost, fmt.Sprintf("job %s is %q", id, states[id]))
		}
	}
	runs := r.runs()
	for id := range states {
		if !asked[id] {
			doubled = append(doubled, fmt.Sprintf("job %s, which no answer has named", id))
		} else if runs[id] > 1 || runs[id] == 0 && states[id] == "succeeded" {
			doubled = append(doubled, fmt.Sprintf("job %s ran %d times", id, runs[id]))
		}
	}
	for _, p := range r.processes {
		above = append(above, p.aboveSlots()...)
	}
	counts := fmt.Sprintf("%d jobs, %d kills of the leader: %d lost, %d doubled, %d above a slot", len(asked), r.kills, len(lost), len(doubled), len(above))
	r.t.Logf("%s: %s", r.language.name, counts)
	if all := slices.Concat(lost, doubled, above); len(all) > 0 {
		return fmt.Errorf("%s: %q", counts, all[:min(len(all), 10)])
	}
	return nil
}

func allSucceeded(asked map[string]bool, states map[string]string) bool {
	for id := range asked {
		if states[id] != "succeeded" {
			return false
		}
	}
	return true
}
