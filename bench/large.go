package main

import (
	"context"
	"time"
)

// largeLoad is the load that small jobs are measured beside, and that of the 256 KiB rows.
var largeLoad = step{producers: 16, workers: 16, batch: 1, payload: 256 << 10, users: 1}

// load runs a step against a system that is already running.
type load func(ctx context.Context, s step, length time.Duration) (outcome, error)

// loadOn returns the load generator for a peer's queue.
func loadOn(q queue) load {
	return func(ctx context.Context, s step, length time.Duration) (outcome, error) {
		return measureQueue(ctx, q, s, length)
	}
}

// measureBehind measures enqueue to start of the jobs in small: first alone, then while largeLoad
// runs in another queue of the same servers.
func measureBehind(ctx context.Context, small queue, large load, s step, length time.Duration) (outcome, error) {
	alone, err := measureLatency(ctx, small, s, length)
	if err != nil {
		return outcome{}, err
	}
	c := newCrew(ctx)
	var beside, background outcome
	c.run(func(ctx context.Context) (err error) {
		background, err = large(ctx, largeLoad, length+2*warmUp) // outlasts the small jobs
		return err
	})
	c.run(func(ctx context.Context) (err error) {
		beside, err = measureLatency(ctx, small, s, length)
		return err
	})
	c.all.Wait()
	return outcome{aloneMS: alone.p90MS, p90MS: beside.p90MS, perSecond: background.perSecond}, c.end()
}

// withPeak runs measure, and adds the highest resident memory of the servers during it.
func withPeak(ctx context.Context, pids []int, measure func() (outcome, error)) (outcome, error) {
	stop := watchPeak(ctx, pids)
	out, err := measure()
	out.peakMB = stop()
	return out, err
}

// watchPeak samples the total RSS of some processes until stop, which returns the maximum in MB.
func watchPeak(ctx context.Context, pids []int) (stop func() float64) {
	c := newCrew(ctx)
	var peak float64
	c.run(func(ctx context.Context) error {
		for ; ctx.Err() == nil; pause(ctx, 50*time.Millisecond) {
			if now, err := sumOf(pids, rssMB); err == nil { // otherwise the row stays empty
				peak = max(peak, now)
			}
		}
		return nil
	})
	return func() float64 {
		_ = c.end() // the sampler never fails
		return peak
	}
}
