package main

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
)

// natsPlaced is the number of answers whose consumers are placed on the stream's leader, which
// sees each message first. Placing more takes longer than the measurement.
const natsPlaced = 100

// stream publishes each answer to a subject of its own, and reads it with an ordered push consumer.
// Writers share one connection to the stream's leader, and readers another.
func (q *natsQueue) stream(ctx context.Context, answers []*answer) error {
	var sides [2]nats.JetStreamContext
	for i := range sides {
		conn, err := nats.Connect(q.streamLeader)
		if err != nil {
			return err
		}
		defer conn.Close()
		if sides[i], err = conn.JetStream(nats.MaxWait(maxSilence)); err != nil {
			return err
		}
	}
	writers, readers := sides[0], sides[1]
	c := newCrew(ctx)
	subscribing := make(chan struct{}, 32) // the servers drop API requests if too many are queued
	for _, a := range answers {
		subject, failed := fmt.Sprintf("%s.%d", q.subject(), a.number), make(chan error, 1)
		c.run(func(ctx context.Context) error {
			subscribing <- struct{}{}
			err := q.subscribe(ctx, readers, subject, a.number < natsPlaced, func(m *nats.Msg) {
				if err := a.read(m.Data); err != nil {
					select {
					case failed <- err:
					default:
					}
				}
			})
			<-subscribing
			if err != nil {
				return err
			}
			return a.write(ctx, func(token []byte) error {
				_, err := writers.Publish(subject, token)
				return err
			})
		})
		c.run(func(ctx context.Context) error {
			select {
			case err := <-failed:
				return err
			case <-ctx.Done():
				return nil
			}
		})
	}
	c.all.Wait()
	return c.end()
}

// subscribe creates a consumer. NATS places it on a random replica, so onLeader takes three tries on average.
// Soon after their start, the servers may never choose the leader. The last try is then kept.
func (q *natsQueue) subscribe(ctx context.Context, js nats.JetStreamContext, subject string, onLeader bool, read nats.MsgHandler) error {
	for tries := 1; ctx.Err() == nil; tries++ {
		subscription, err := js.Subscribe(subject, read, nats.OrderedConsumer(), nats.BindStream(q.name))
		if err != nil || !onLeader || tries == 30 {
			return err
		}
		info, err := subscription.ConsumerInfo()
		if err != nil || q.address(info.Cluster.Leader) == q.streamLeader {
			return err
		}
		if err := subscription.Unsubscribe(); err != nil {
			return err
		}
	}
	return ctx.Err()
}
