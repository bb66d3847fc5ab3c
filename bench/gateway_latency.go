package main

import (
	"context"
	"fmt"
	"time"
)

const (
	latencyPairs  = 60
	latencyWarmUp = 3
)

// latency measures the time that the gateway adds to the first token on an idle cluster.
func (g *gatewayBench) latency(ctx context.Context) error {
	g.table(fmt.Sprintf("Time to the first token on an idle cluster, as medians of %d pairs", scaled(g, latencyPairs)),
		"Fsync delay", "Direct, ms", "Gateway, ms", "Added, ms", "Added: p95, ms", "One commit, ms", "Added, commits (aim: 4)")
	if err := g.latencyRow(ctx, nil, 0); err != nil {
		return err
	}
	disk, err := newSlowDisk()
	if err != nil {
		fmt.Fprintf(g.out, "\nSlow disks were left out: %v.\n", err)
		return nil
	}
	defer disk.close()
	for _, delay := range []time.Duration{2 * time.Millisecond, 10 * time.Millisecond} {
		if err := g.latencyRow(ctx, disk, delay); err != nil {
			return err
		}
	}
	return nil
}

func (g *gatewayBench) latencyRow(ctx context.Context, disk *slowDisk, delay time.Duration) (err error) {
	// The second token is late enough that the end of the answer does not flush the first.
	settle := 10*time.Millisecond + 3*delay
	mock := &mockModel{perToken: 20*time.Millisecond + settle}
	server, stop := mock.start(modelSlots)
	defer stop()
	var stack *gatewayStack
	start := func() { stack, err = g.startStack(ctx, modelSlots, server) }
	if disk == nil {
		start()
	} else {
		disk.run(delay, start)
	}
	defer stack.stop()
	if err != nil {
		return err
	}
	leader, err := stack.nodes.awaitLeader(ctx)
	if err != nil {
		return err
	}
	directClient := newChatClient(server, "")
	var directTimes, proxiedTimes, added, commits []time.Duration
	for i := range latencyWarmUp + scaled(g, latencyPairs) {
		request := chatRequest{user: "chat", seed: i, tokens: 2, mock: mock}
		pause(ctx, settle)
		direct, err := directClient.chat(ctx, request)
		if err != nil {
			return err
		}
		pause(ctx, settle)
		proxied, err := stack.client.chat(ctx, request)
		if err != nil {
			return err
		}
		pause(ctx, settle)
		begin := time.Now()
		if err := stack.nodes.put(ctx, leader, time.Duration(i)); err != nil {
			return err
		}
		if i >= latencyWarmUp {
			commits = append(commits, time.Since(begin))
			directTimes, proxiedTimes, added = append(directTimes, direct), append(proxiedTimes, proxied), append(added, proxied-direct)
		}
	}
	addedMS, commitMS := percentileMS(added, 0.5), percentileMS(commits, 0.5)
	g.row(fmt.Sprint(delay.Milliseconds(), " ms"), number(percentileMS(directTimes, 0.5), 2), number(percentileMS(proxiedTimes, 0.5), 2),
		number(addedMS, 2), number(percentileMS(added, 0.95), 2), number(commitMS, 2), number(addedMS/commitMS, 1))
	return nil
}
