package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	concurrentStreams = 500
	streamTokenBytes  = 2000
	clientStall       = 15 * time.Second // the gateway disconnects a client after 30 s
)

// streams measures whether memory grows with the length of answers, or with unread output.
func (g *gatewayBench) streams(ctx context.Context) error {
	g.streamsTable()
	return errors.Join(g.streamsRow(ctx, 40, 0), g.streamsRow(ctx, 200, 0), g.streamsRow(ctx, 200, clientStall))
}

// longStreams has answers that exceed the output which the cluster retains for a job.
func (g *gatewayBench) longStreams(ctx context.Context) error {
	g.streamsTable()
	return g.streamsRow(ctx, 800, clientStall)
}

func (g *gatewayBench) streamsTable() {
	g.table(fmt.Sprintf("Peak RSS with %d concurrent streams", scaled(g, concurrentStreams)),
		"Answer", "Clients stall, s", "Correct answers", "Time, s", "Gateway, MB", "Two workers, MB", "Three nodes, MB")
}

func (g *gatewayBench) streamsRow(ctx context.Context, tokens int, stall time.Duration) error {
	streams, tokens, stall := scaled(g, concurrentStreams), scaled(g, tokens), scaled(g, stall)
	allStarted := make(chan struct{})
	mock := &mockModel{perToken: 100 * time.Millisecond, tokenBytes: streamTokenBytes, resume: allStarted}
	server, stop := mock.start(streams)
	defer stop()
	stack, err := g.startStack(ctx, streams/2, server, server)
	defer stack.stop()
	if err != nil {
		return err
	}
	stack.client.transport.CloseIdleConnections()
	stack.client.transport = &http.Transport{DialContext: (&net.Dialer{Control: limitBuffers}).DialContext}

	gatewayMB := watchPeak(ctx, []int{stack.gateway.pid()})
	workersMB, nodesMB := watchPeak(ctx, pids(stack.workers)), watchPeak(ctx, stack.nodes.servers())
	c, begin := newCrew(ctx), time.Now()
	var started, correct atomic.Int64
	onFirstToken := func() {
		if started.Add(1) == int64(streams) {
			close(allStarted)
		}
		pause(c.ctx, stall)
	}
	for i := range streams {
		c.run(func(ctx context.Context) error {
			request := chatRequest{user: fmt.Sprint("user-", i), seed: i, tokens: tokens, mock: mock, onFirstToken: onFirstToken}
			_, err := stack.client.chat(ctx, request)
			if err == nil {
				correct.Add(1)
			}
			return err
		})
	}
	c.all.Wait()
	g.row(fmt.Sprint(tokens*streamTokenBytes/1000, " kB"), number(stall.Seconds(), 0), fmt.Sprint(correct.Load()),
		number(time.Since(begin).Seconds(), 1), number(gatewayMB(), 0), number(workersMB(), 0), number(nodesMB(), 0))
	return cmp.Or(c.end(), ctx.Err())
}

// limitBuffers sets a small receive buffer and Ethernet's segment size, from which Linux sizes the
// peer's send buffer. With loopback's defaults, the kernel would hold a stalled client's whole answer.
func limitBuffers(_, _ string, conn syscall.RawConn) error {
	var optionErr error
	err := conn.Control(func(fd uintptr) {
		optionErr = errors.Join(
			syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 32<<10),
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460))
	})
	return errors.Join(err, optionErr)
}
