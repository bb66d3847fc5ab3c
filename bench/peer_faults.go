package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
)

// readQueue implements replicated.read by consuming the jobs.
func readQueue(ctx context.Context, q queue, found func(time.Duration)) error {
	return q.work(ctx, 1, 50, func(p []byte) { found(time.Duration(began(p).UnixNano())) }, func(int) {})
}

// perNode keeps a client for each node. It connects on first use, and again after close.
type perNode[C any] struct {
	mu      sync.Mutex
	clients map[int]C
	closers map[int]func()
}

func (p *perNode[C]) get(node int, connect func() (C, func(), error)) (C, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if client, ok := p.clients[node]; ok {
		return client, nil
	}
	client, closer, err := connect()
	if err == nil {
		if p.clients == nil {
			p.clients, p.closers = make(map[int]C), make(map[int]func())
		}
		p.clients[node], p.closers[node] = client, closer
	}
	return client, err
}

func (p *perNode[C]) close(nodes ...int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, node := range nodes {
		if closer := p.closers[node]; closer != nil {
			closer()
		}
		delete(p.clients, node)
		delete(p.closers, node)
	}
}

// natsFaults is a natsQueue as a replicated.
type natsFaults struct {
	*natsQueue
	streams perNode[jetstream.JetStream]
}

func (q *natsFaults) nodeProcesses() []*process { return q.processes }

func (q *natsFaults) start(node int) error {
	q.streams.close(node)
	return restart(q.processes, node)
}

func (q *natsFaults) via(node int) (jetstream.JetStream, error) {
	return q.streams.get(node, func() (jetstream.JetStream, func(), error) {
		conn, err := nats.Connect(q.clients[node], nats.NoReconnect())
		if err != nil {
			return nil, nil, err
		}
		js, err := jetstream.New(conn)
		return js, conn.Close, err
	})
}

func (q *natsFaults) leader(ctx context.Context) (leader int, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for node := range natsNodes {
		js, err := q.via(node)
		if err != nil {
			return 0, err
		}
		stream, err := js.Stream(ctx, q.name)
		if err != nil {
			return 0, err
		}
		cluster := stream.CachedInfo().Cluster
		if cluster == nil || len(cluster.Replicas) != natsNodes-1 {
			return 0, errors.New("the stream lacks a replica")
		}
		for _, replica := range cluster.Replicas {
			if !replica.Current || replica.Offline {
				return 0, fmt.Errorf("%s has not caught up", replica.Name)
			}
		}
		if _, err := fmt.Sscanf(cluster.Leader, "n%d", &leader); err != nil {
			return 0, errors.New("the stream has no leader")
		}
	}
	return leader - 1, nil
}

func (q *natsFaults) put(ctx context.Context, via int, id time.Duration) error {
	js, err := q.via(via)
	if err == nil {
		_, err = js.Publish(ctx, q.subject(), payload(time.Unix(0, int64(id)), payloadBytes))
	}
	return err
}

func (q *natsFaults) read(ctx context.Context, found func(time.Duration)) error {
	// The consumer has its own Raft group, which may still be without a leader.
	if err := q.create(ctx, false); err != nil {
		return err
	}
	return readQueue(ctx, q, found)
}

// rabbitFaults is a rabbitQueue as a replicated.
type rabbitFaults struct {
	*rabbitQueue
	channels perNode[*amqp.Channel]
}

func (q *rabbitFaults) nodeProcesses() []*process { return q.cluster.nodes }

func (q *rabbitFaults) start(node int) error {
	q.channels.close(node)
	return restart(q.cluster.nodes, node)
}

func (q *rabbitFaults) leader(ctx context.Context) (int, error) {
	for _, address := range q.cluster.addresses {
		if err := accepts(address)(ctx); err != nil { // the command below would slow the node's start
			return 0, err
		}
	}
	first := q.cluster.nodes[0].command
	command := exec.CommandContext(ctx, filepath.Join(filepath.Dir(first.Path), "rabbitmq-queues"), "quorum_status", q.name, "--formatter", "json")
	command.Env = append(first.Environ(), "RABBITMQ_CTL_ERL_ARGS="+rabbitLoopback)
	out, err := command.Output()
	if err != nil {
		return 0, fmt.Errorf("rabbitmq-queues: %w: %s", err, oneLine(string(out)))
	}
	var members []struct {
		Node  string `json:"Node Name"`
		State string `json:"Raft State"`
	}
	if err := json.Unmarshal(out, &members); err != nil {
		return 0, fmt.Errorf("rabbitmq-queues printed %q: %w", oneLine(string(out)), err)
	}
	leader, followers := 0, 0
	for _, m := range members {
		switch m.State {
		case "leader":
			_, _ = fmt.Sscanf(m.Node, "rabbit%d@", &leader) // checked below
		case "follower":
			followers++
		}
	}
	if leader == 0 || followers != rabbitNodes-1 {
		return 0, fmt.Errorf("the queue's members are %v", members)
	}
	return leader - 1, nil
}

func (q *rabbitFaults) put(ctx context.Context, via int, id time.Duration) error {
	channel, err := q.channels.get(via, func() (*amqp.Channel, func(), error) {
		conn, err := amqp.Dial("amqp://guest:guest@" + q.cluster.addresses[via] + "/")
		if err != nil {
			return nil, nil, err
		}
		done := func() { _ = conn.CloseDeadline(time.Now().Add(time.Second)) }
		channel, err := conn.Channel()
		if err == nil {
			err = channel.Confirm(false)
		}
		if err != nil {
			done()
		}
		return channel, done, err
	})
	if err != nil {
		return err
	}
	job := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: payload(time.Unix(0, int64(id)), payloadBytes)}
	confirm, err := channel.PublishWithDeferredConfirm("", q.name, true, false, job)
	if err != nil {
		q.channels.close(via)
		return err
	}
	if taken, err := confirm.WaitContext(ctx); !taken {
		return errors.Join(errors.New("the job was not confirmed"), err)
	}
	return nil
}

func (q *rabbitFaults) read(ctx context.Context, found func(time.Duration)) error {
	return readQueue(ctx, q, found)
}
