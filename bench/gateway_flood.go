package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"sync"
	"time"
)

const (
	floodRequests = 200
	floodServers  = 2
	chatUsers     = 5
)

// flood is a burst of requests from one user, during which other users chat.
type flood struct {
	requests   int
	meanTokens int
	chatEvery  time.Duration // for each user
	mock       *mockModel    // nil for real servers
}

type floodResult struct {
	firstTokens     []time.Duration // of the chat requests
	took            time.Duration   // until the last answer to the flooding user
	tokensPerSecond float64         // of all users, until the last answer to any
}

func (g *gatewayBench) floodLlama(ctx context.Context) error {
	model := filepath.Join(g.dir, "tiny.gguf")
	out, err := exec.CommandContext(ctx, "python3", "../e2e/models/tiny_model.py", model).CombinedOutput()
	if err != nil {
		return fmt.Errorf("generate the model: %w: %s", err, oneLine(string(out)))
	}
	servers, err := freeAddresses(floodServers)
	if err != nil {
		return err
	}
	for _, address := range servers {
		server, err := startLlama(model, address)
		if err != nil {
			return err
		}
		defer server.stop()
		if err := server.await(ctx, newChatClient(address, "").ready); err != nil {
			return err
		}
	}
	return g.compareFlood(ctx, "llama-server processes", servers, flood{meanTokens: 50, chatEvery: time.Second})
}

func (g *gatewayBench) floodMock(ctx context.Context) error {
	mock := &mockModel{prefill: 50 * time.Millisecond, perToken: 20 * time.Millisecond}
	var servers []string
	for range floodServers {
		address, stop := mock.start(modelSlots)
		defer stop()
		servers = append(servers, address)
	}
	return g.compareFlood(ctx, "mock servers", servers, flood{meanTokens: 50, chatEvery: 3 * time.Second, mock: mock})
}

func (g *gatewayBench) compareFlood(ctx context.Context, name string, servers []string, f flood) error {
	f.requests, f.meanTokens, f.chatEvery = scaled(g, floodRequests), scaled(g, f.meanTokens), scaled(g, f.chatEvery)
	nginx, err := f.throughNginx(ctx, g.dir, servers)
	if err != nil {
		return fmt.Errorf("nginx: %w", err)
	}
	g.table(fmt.Sprintf("%d users chat during a flood of %d requests to %d %s", chatUsers, f.requests, len(servers), name),
		"Proxy", "Chat requests", "First token: median, ms", "First token: p95, ms", "Flood, s", "Tokens/s of all users")
	g.row(nginx.cells("nginx `least_conn`")...)
	stack, err := g.startStack(ctx, modelSlots, servers...)
	defer stack.stop()
	if err != nil {
		return err
	}
	gateway, err := f.run(ctx, stack.client)
	if err != nil {
		return err
	}
	g.row(gateway.cells("Gateway")...)
	ratio := func(p float64) string {
		return number(percentileMS(gateway.firstTokens, p)/percentileMS(nginx.firstTokens, p), 3)
	}
	g.row("Ratio (aim for the first token: 0.1)", "", ratio(0.5), ratio(0.95),
		number(gateway.took.Seconds()/nginx.took.Seconds(), 2), number(gateway.tokensPerSecond/nginx.tokensPerSecond, 2))
	return nil
}

func (r floodResult) cells(proxy string) []string {
	return []string{proxy, fmt.Sprint(len(r.firstTokens)),
		number(percentileMS(r.firstTokens, 0.5), 0), number(percentileMS(r.firstTokens, 0.95), 0),
		number(r.took.Seconds(), 1), number(r.tokensPerSecond, 0)}
}

func (f flood) throughNginx(ctx context.Context, dir string, servers []string) (floodResult, error) {
	addresses, err := freeAddresses(1)
	if err != nil {
		return floodResult{}, err
	}
	nginx, err := startNginx(dir, addresses[0], servers)
	if err != nil {
		return floodResult{}, err
	}
	defer nginx.stop()
	client := newChatClient(addresses[0], "")
	if err := nginx.await(ctx, client.ready); err != nil {
		return floodResult{}, err
	}
	return f.run(ctx, client)
}

// run sends chat requests on a fixed schedule until the flood's last answer. If users waited for
// their answers instead, a FIFO proxy would be sampled only when its backlog is longest.
func (f flood) run(ctx context.Context, client *chatClient) (result floodResult, err error) {
	lengths := rand.New(rand.NewPCG(1, 1)) // equal lengths would free all slots at the same time
	var seed, tokens int
	next := func(user string) chatRequest {
		length := f.meanTokens/2 + lengths.IntN(f.meanTokens+1)
		seed, tokens = seed+1, tokens+length
		return chatRequest{user: user, seed: seed, tokens: length, mock: f.mock}
	}
	c := newCrew(ctx)
	flooding, endFlood := context.WithCancel(c.ctx)
	defer endFlood()
	var mu sync.Mutex // guards result and remaining
	begin, remaining := time.Now(), f.requests
	for range f.requests {
		request := next("flood")
		c.run(func(ctx context.Context) error {
			_, err := client.chat(ctx, request)
			mu.Lock()
			defer mu.Unlock()
			remaining--
			if remaining == 0 {
				result.took = time.Since(begin)
				endFlood()
			}
			return err
		})
	}
	for i := 1; ; i++ {
		pause(flooding, time.Until(begin.Add(time.Duration(i)*f.chatEvery/chatUsers)))
		if flooding.Err() != nil {
			break
		}
		request := next(fmt.Sprint("chat-", i%chatUsers))
		c.run(func(ctx context.Context) error {
			first, err := client.chat(ctx, request)
			mu.Lock()
			defer mu.Unlock()
			result.firstTokens = append(result.firstTokens, first)
			return err
		})
	}
	c.all.Wait()
	result.tokensPerSecond = float64(tokens) / time.Since(begin).Seconds()
	return result, cmp.Or(c.end(), ctx.Err())
}
