package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

// A machine that is off or frozen neither responds nor refuses, and a node without a leader holds
// requests. So a command asks its endpoints for /readyz before its first request, and again while a
// request is pending, and moves to one that is ready.
const (
	// firstContact is how long a command waits for a node to accept connections, as the SDKs do.
	firstContact = 1500 * time.Millisecond
	// headStart is how long an endpoint has before the next one is asked too.
	headStart = 250 * time.Millisecond
	// probeLimit is how long the last endpoint has.
	probeLimit = time.Second
	// recheckEvery is the pause between checks of a pending request's node, and that node's head start.
	recheckEvery = 2 * time.Second
)

// errMoved ends an attempt whose node is no longer ready, while another one is.
var errMoved = errors.New("the node stopped responding or lost its leader")

// preference is the endpoint that a command uses first. Safe for concurrent use.
type preference struct {
	first sync.Once

	mu      sync.Mutex
	address string
}

func (p *preference) get() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.address
}

func (p *preference) set(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.address = address
}

// liveFirst returns the endpoints in the order in which to try them.
func (a *app) liveFirst(ctx context.Context) []string {
	a.prefer.first.Do(func() {
		// The command's own request needs the rest of the time, to fail with the cause.
		began, limit := time.Now(), min(a.firstContact, a.timeout*9/10)
		tell := sync.OnceFunc(func() { a.note("waiting up to %v for a node at %s", a.timeout, shownAddresses(a.endpoints, ", ")) })
		for {
			address, state := a.probe(ctx, a.endpoints, headStart)
			a.prefer.set(address)
			if state != endpointClosed || time.Since(began)+pauseBeforeReconnect > limit || pause(ctx, pauseBeforeReconnect) != nil {
				return
			}
			if time.Since(began) > 2*firstContact {
				tell()
			}
		}
	})
	return a.startingAt(a.prefer.get())
}

func (a *app) startingAt(address string) []string {
	i := max(slices.Index(a.endpoints, address), 0)
	return slices.Concat(a.endpoints[i:], a.endpoints[:i])
}

// watching returns a context for an attempt that is safe to repeat. It ends with errMoved when
// another endpoint is better than this one. The caller must call stop.
func (a *app) watching(ctx context.Context, address string) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	if order := a.startingAt(address); len(order) > 1 {
		go func() {
			for pause(ctx, recheckEvery) == nil {
				if best, state := a.probe(ctx, order, recheckEvery); best != address && state == endpointReady {
					a.prefer.set(best)
					cancel(errMoved)
				}
			}
		}()
	}
	return ctx, func() { cancel(nil) }
}

// endpointState is what a probe found, from worst to best.
type endpointState int

const (
	endpointClosed    endpointState = iota // no connection could be made
	endpointSilent                         // or the connection is unusable, as with a TLS mismatch
	endpointResponded                      // such as a node without a leader, or a proxy that hides /readyz
	endpointReady
)

// probe returns the first endpoint that is ready, or else the first of the best ones. It asks them
// in order, and gives each a head start over the next.
func (a *app) probe(ctx context.Context, order []string, start time.Duration) (string, endpointState) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		place int
		state endpointState
	}
	results := make(chan result, len(order))
	states := slices.Repeat([]endpointState{endpointSilent}, len(order))
	next := time.NewTimer(0)
	defer next.Stop()
	for asked, done := 0, 0; done < len(order); {
		select {
		case r := <-results:
			if states[r.place] = r.state; r.state == endpointReady {
				return order[r.place], r.state
			}
			if done++; asked < len(order) {
				next.Reset(0)
			}
		case <-next.C:
			if asked == len(order) {
				done = asked
				continue
			}
			go func(place int) { results <- result{place, a.stateOf(ctx, order[place])} }(asked)
			if asked++; asked == len(order) {
				start = max(start, probeLimit)
			}
			next.Reset(start)
		}
	}
	best := slices.Max(states)
	return order[slices.Index(states, best)], best
}

func (a *app) stateOf(ctx context.Context, address string) endpointState {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, a.baseURL(address)+"/readyz", nil)
	if err != nil {
		return endpointSilent // the command's own request reports it
	}
	response, err := a.httpClient.Do(request)
	if isDialError(err) && !errors.Is(err, fs.ErrPermission) {
		return endpointClosed
	}
	if err != nil {
		return endpointSilent
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, maxProblem) // so that the connection is reused
	if response.StatusCode == http.StatusOK && strings.HasPrefix(response.Header.Get("Content-Type"), "application/json") {
		return endpointReady
	}
	return endpointResponded
}

func isDialError(err error) bool {
	dial, ok := errors.AsType[*net.OpError](err)
	return ok && dial.Op == "dial"
}

// isRefused reports that nothing listens at the address, that there is no such host, or that what answers there is no node that can be
// talked to in this way.
func isRefused(err error) bool {
	var mismatch *endpoint.MismatchError
	return isDialError(err) || errors.As(err, &mismatch)
}

func unreachable(endpoints []string, err error) error {
	if mismatch, ok := errors.AsType[*endpoint.MismatchError](err); ok {
		return &exitError{exitUnreachable, mismatch}
	}
	if errors.Is(err, fs.ErrPermission) && slices.ContainsFunc(endpoints, endpoint.IsSocket) {
		return &exitError{exitUnreachable, fmt.Errorf("permission denied for %s: run the command as the user that runs the node, or as root", shownAddresses(endpoints, ", "))}
	}
	return &exitError{exitUnreachable, fmt.Errorf(
		"no node is reachable at %s: %w. Start one (fairlane dev, fairlane server) or specify other nodes with --endpoints",
		shownAddresses(endpoints, ", "), err)}
}

// shownAddresses are those of nodes without passwords, for people.
func shownAddresses(endpoints []string, between string) string {
	shown := make([]string, len(endpoints))
	for i, address := range endpoints {
		shown[i] = endpoint.Shown(address)
	}
	return strings.Join(shown, between)
}
