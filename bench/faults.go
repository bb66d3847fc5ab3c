package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"
)

const (
	// faultsApart keeps the kills below Fairlane's rate limit for early elections.
	faultsApart = 1100 * time.Millisecond
	// peerFaults is the number of faults in one measurement of the comparison.
	peerFaults = 5
)

// replicated is a running cluster with one queue that survives the loss of a node.
type replicated interface {
	nodeProcesses() []*process
	// start starts a node again that has exited.
	start(node int) error
	// leader returns the queue's leader, or an error unless every other node is its follower.
	leader(ctx context.Context) (int, error)
	// put enqueues one job through a node, and returns nil once it is acknowledged.
	put(ctx context.Context, via int, id time.Duration) error
	// read reports the IDs of the stored jobs, until it has seen all or ctx ends.
	read(ctx context.Context, found func(id time.Duration)) error
}

// subject is a cluster with a probe, whose leader is killed or frozen repeatedly.
type subject struct {
	cluster replicated
	probe   *probe
	// others are the records of further clients, which must recover from each fault too.
	others []func() ([]oneStart, error)
	// elected waits until a node other than the given one leads. It is nil if that is not measured.
	elected func(ctx context.Context, previous int) error

	leader    int
	outages   []window // from each fault until the clients recovered
	returns   []window // from then until the node was a follower again
	elections []time.Duration
}

// awaitHealthy waits until the cluster is complete and the probe's enqueues get through a follower.
func (s *subject) awaitHealthy(ctx context.Context) error {
	nodes := s.cluster.nodeProcesses()
	err := nodes[s.leader].await(ctx, func(ctx context.Context) (err error) {
		s.leader, err = s.cluster.leader(ctx)
		return err
	})
	if err != nil {
		return err
	}
	s.probe.via.Store(int64((s.leader + 1 + rand.IntN(len(nodes)-1)) % len(nodes)))
	return s.probe.awaitSteady(ctx, now())
}

// awaitClients waits until every client has made progress since the given time.
func (s *subject) awaitClients(ctx context.Context, since time.Duration) error {
	err := s.probe.awaitSteady(ctx, since)
	for _, records := range s.others {
		if err == nil {
			err = awaitSteady(ctx, records, since)
		}
	}
	return err
}

// strike sends SIGKILL or SIGSTOP to the leader, and waits until the clients have recovered.
func (s *subject) strike(ctx context.Context, signal syscall.Signal) error {
	if n := len(s.outages); n > 0 {
		pause(ctx, s.outages[n-1].from+faultsApart-now())
	}
	pause(ctx, rand.N(100*time.Millisecond)) // so that faults are not in phase with heartbeats
	if leader, err := s.cluster.leader(ctx); err != nil || leader != s.leader {
		if err := s.awaitHealthy(ctx); err != nil {
			return err
		}
	}
	from := now()
	s.cluster.nodeProcesses()[s.leader].signal(signal)
	if s.elected != nil {
		if err := s.elected(ctx, s.leader); err != nil {
			return err
		}
		s.elections = append(s.elections, now()-from)
	}
	err := s.awaitClients(ctx, from)
	s.outages = append(s.outages, window{from, now()})
	return err
}

// restore undoes strike.
func (s *subject) restore(ctx context.Context, signal syscall.Signal) error {
	from, node := now(), s.cluster.nodeProcesses()[s.leader]
	if signal == syscall.SIGSTOP {
		node.signal(syscall.SIGCONT)
	} else {
		<-node.ended
		if err := s.cluster.start(s.leader); err != nil {
			return err
		}
	}
	if err := s.awaitHealthy(ctx); err != nil {
		return err
	}
	acks := s.probe.acks() // The gap after the last one may belong to the next fault.
	s.returns = append(s.returns, window{from, acks[len(acks)-1].at})
	return nil
}

// gaps returns the longest gap between the probe's acknowledgements in each window.
func (s *subject) gaps(windows []window) []time.Duration {
	acks := s.probe.acks()
	gaps := make([]time.Duration, len(windows))
	for i, w := range windows {
		gaps[i] = longestGap(acks, w)
	}
	return gaps
}

// strikeAll strikes each subject count times, and calls done after each round. The subjects take
// turns, and no node starts during an outage, so they do not disturb each other's figures.
func strikeAll(ctx context.Context, subjects []*subject, signal syscall.Signal, count int, done func(round int)) error {
	err := together(subjects, func(s *subject) error {
		if err := s.awaitHealthy(ctx); err != nil {
			return err
		}
		return s.awaitClients(ctx, now())
	})
	if err != nil {
		return err
	}
	for round := range count {
		for _, s := range subjects {
			if err := s.strike(ctx, signal); err != nil {
				return fmt.Errorf("fault %d: %w", round+1, err)
			}
		}
		if err := together(subjects, func(s *subject) error { return s.restore(ctx, signal) }); err != nil {
			return fmt.Errorf("after fault %d: %w", round+1, err)
		}
		done(round + 1)
	}
	return nil
}

// together calls f for all items concurrently, and waits.
func together[T any](items []T, f func(T) error) (err error) {
	errs := make(chan error)
	for _, item := range items {
		go func() { errs <- f(item) }()
	}
	for range items {
		err = errors.Join(err, <-errs)
	}
	return err
}

// measureFailover measures the failover rows of the comparison.
func measureFailover(ctx context.Context, c replicated, signal syscall.Signal) (outcome, error) {
	s := &subject{cluster: c, probe: startProbe(ctx, c, false)}
	defer s.probe.stop()
	if err := strikeAll(ctx, []*subject{s}, signal, peerFaults, func(int) {}); err != nil {
		return outcome{}, err
	}
	gaps := s.gaps(s.outages)
	_, err := s.probe.verify(ctx, c)
	return outcome{p50MS: percentileMS(gaps, 0.5), p99MS: percentileMS(gaps, 1)}, err
}
