package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	sdk "github.com/fairlane-scheduler/fairlane/client"
)

// sdkQueue is a queue of a Fairlane cluster, used through this checkout's Go SDK.
type sdkQueue struct {
	name            string // of the queue, of its jobs' kind and of their user
	leader, readers string // API addresses
	pids            []int
}

// newSDKQueue returns an unused queue, whose output is read from the leader or from a follower.
func newSDKQueue(ctx context.Context, nodes *fairlaneNodes, follower bool) (*sdkQueue, error) {
	leader, err := nodes.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	q := &sdkQueue{name: fmt.Sprintf("sdk_%08x", rand.Uint32()), leader: nodes.addresses[leader], pids: nodes.servers()}
	q.readers = q.leader
	if follower {
		q.readers = nodes.addresses[(leader+1)%nodes.count]
	}
	client, err := sdk.Connect(q.leader)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	_, err = client.SetQueue(ctx, q.name)
	return q, err
}

func (q *sdkQueue) servers() []int { return q.pids }

// produce uses a client of its own, so that its jobs never wait for a batch.
func (q *sdkQueue) produce(context.Context) (func(context.Context, [][]byte) error, func(), error) {
	client, err := sdk.Connect(q.leader)
	if err != nil {
		return nil, nil, err
	}
	put := func(ctx context.Context, payloads [][]byte) error {
		for _, p := range payloads {
			if _, err := client.Enqueue(ctx, q.name, sdk.Raw(p), sdk.To(q.name), sdk.AsUser(q.name)); err != nil {
				return err
			}
		}
		return nil
	}
	return put, func() { client.Close() }, nil
}

// work reports only starts, because the SDK sends a job's finish after its handler has returned.
func (q *sdkQueue) work(ctx context.Context, workers, _ int, started func([]byte), _ func(int)) error {
	return q.runWorker(ctx, workers, func(_ context.Context, job *sdk.RawJob) ([]byte, error) {
		started(job.Payload)
		return nil, nil
	})
}

// runWorker runs one worker until ctx is done.
func (q *sdkQueue) runWorker(ctx context.Context, slots int, handler sdk.RawHandler) error {
	client, err := sdk.Connect(q.leader)
	if err != nil {
		return err
	}
	defer client.Close()
	worker := sdk.NewWorker(client, sdk.Lanes(fmt.Sprintf("%s:%d", q.name, slots)), sdk.Grace(time.Second))
	worker.HandleFunc(q.name, handler)
	return worker.Run(ctx)
}

// stream runs each answer as a job, all in one worker, and follows each job's output.
func (q *sdkQueue) stream(ctx context.Context, answers []*answer) error {
	client, err := sdk.Connect(q.readers)
	if err != nil {
		return err
	}
	defer client.Close()
	jobs := make([]sdk.NewJob, len(answers))
	for i := range jobs {
		jobs[i] = sdk.NewJob{Kind: q.name, Args: sdk.Raw(fmt.Sprint(i)), Options: []sdk.EnqueueOption{sdk.To(q.name), sdk.MaxAttempts(1)}}
	}
	enqueued, err := client.EnqueueMany(ctx, jobs)
	if err != nil {
		return err
	}
	c := newCrew(ctx)
	c.run(func(ctx context.Context) error {
		return q.runWorker(ctx, len(answers), func(_ context.Context, job *sdk.RawJob) ([]byte, error) {
			var number int
			if _, err := fmt.Sscan(string(job.Payload), &number); err != nil {
				return nil, err
			}
			if err := job.SetOutputInterval(0); err != nil {
				return nil, err
			}
			output := job.Output()
			err := answers[number].write(ctx, func(token []byte) error {
				_, err := output.Write(token)
				return err
			})
			if err == nil {
				<-ctx.Done() // otherwise the last tokens would be sent with the finish
			}
			return nil, err
		})
	})
	for i, job := range enqueued {
		c.run(func(ctx context.Context) error {
			if job.Err != nil {
				return job.Err
			}
			for chunk, err := range job.Handle.StreamAll(ctx) {
				if err == nil {
					err = answers[i].read(chunk.Data)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	c.all.Wait()
	return c.end()
}
