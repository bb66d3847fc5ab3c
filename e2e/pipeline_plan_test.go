package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// stepRef is the payload of a step, and of its pipeline's callback.
type stepRef struct{ Pipeline, Step int }

var (
	pipelineStepTask     = fairlane.Define[stepRef, int]("step").WithDefaults(fairlane.Lease(time.Hour, time.Second), fairlane.ExclusionWindow(0))
	pipelineCallbackTask = fairlane.Define[stepRef, int]("callback").WithDefaults(fairlane.Lease(time.Hour, time.Second))
)

// pipelineStep is the plan of one job, and what the workers saw of it and of its retries.
type pipelineStep struct {
	origin fairlane.JobID
	needs  []int // prerequisites and members
	fails  bool  // its first run fails permanently

	runs, successes int
}

// pipeline is a random graph of chains and nested batches. Its last step needs all the others,
// directly or not, and has the callback.
type pipeline struct {
	number int
	user   string
	random *rand.Rand
	built  chan struct{} // closed once every batch is sealed

	mu        sync.Mutex
	steps     []*pipelineStep
	last      int
	failed    []fairlane.JobID    // that nobody has repaired by name
	callbacks []*fairlane.JobInfo // the outcome that each run of the callback read
}

// plan adds a step. An error in its first run is permanent, although it has attempts left.
func (p *pipeline) plan(needs []int, options ...fairlane.EnqueueOption) (int, fairlane.NewJob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.steps = append(p.steps, &pipelineStep{needs: needs, fails: p.random.IntN(5) == 0})
	step := len(p.steps) - 1
	return step, pipelineStepTask.New(stepRef{p.number, step}, append(options, fairlane.Labels(p.labels()))...)
}

func (p *pipeline) labels() map[string]string {
	return map[string]string{"pipeline": fmt.Sprint(p.number)}
}

func (p *pipeline) enqueued(step int, job *fairlane.Handle, members ...int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.steps[step].origin, p.steps[step].needs = job.ID, append(p.steps[step].needs, members...)
}

type chainer interface {
	Chain(context.Context, ...fairlane.NewJob) ([]*fairlane.Handle, error)
}

// chain adds a chain whose first step has the needs, and returns its steps.
func (p *pipeline) chain(ctx context.Context, to chainer, needs []int, first, last fairlane.EnqueueOption) (steps []int, err error) {
	jobs := make([]fairlane.NewJob, 1+p.random.IntN(4))
	for i := range jobs {
		var options []fairlane.EnqueueOption
		if i == 0 {
			options = append(options, first, fairlane.AsUser(p.user), p.after(needs))
		}
		if i == len(jobs)-1 {
			options = append(options, last)
		}
		var step int
		step, jobs[i] = p.plan(needs, options...)
		steps, needs = append(steps, step), []int{step}
	}
	handles, err := to.Chain(ctx, jobs...)
	for i, job := range handles {
		p.enqueued(steps[i], job)
	}
	return steps, err
}

func (p *pipeline) after(steps []int) fairlane.EnqueueOption {
	if len(steps) == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return fairlane.AfterJobs(p.steps[steps[0]].origin)
}

// batch adds a batch with two chains, and with more batches down to the depth.
func (p *pipeline) batch(ctx context.Context, client *fairlane.Client, depth int, needs []int, option fairlane.EnqueueOption) (int, error) {
	step, completion := p.plan(needs, option, fairlane.AsUser(p.user), p.after(needs))
	var members []int
	job, err := client.Batch(ctx, completion, func(b *fairlane.Batch) error {
		for range 2 {
			steps, err := p.chain(ctx, b, nil, fairlane.To("members"), nil)
			if members = append(members, steps...); err != nil {
				return err
			}
		}
		if depth == 0 {
			return nil
		}
		nested, err := p.batch(ctx, client, depth-1, nil, b.Member())
		members = append(members, nested)
		return err
	})
	if err == nil {
		p.enqueued(step, job, members...)
	}
	return step, err
}

// build enqueues a chain, a tree of batches, or a tree between two chains.
func (p *pipeline) build(ctx context.Context, client *fairlane.Client) (err error) {
	defer close(p.built)
	callback := fairlane.OnFinish(pipelineCallbackTask.New(stepRef{Pipeline: p.number}))
	var needs []int
	switch p.number % 3 {
	case 1:
		p.last, err = p.batch(ctx, client, p.random.IntN(3), nil, callback)
		return err
	case 2:
		head, err := p.chain(ctx, client, nil, nil, nil)
		if err != nil {
			return err
		}
		tree, err := p.batch(ctx, client, p.random.IntN(2), head[len(head)-1:], nil)
		if err != nil {
			return err
		}
		needs = []int{tree}
	}
	tail, err := p.chain(ctx, client, needs, nil, callback)
	p.last = tail[len(tail)-1]
	return err
}
