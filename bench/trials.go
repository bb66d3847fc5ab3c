package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"time"
)

// strike kills or freezes the leaders.
func (f *failover) strike(ctx context.Context, t trial, all []*contender) error {
	subjects := make([]*subject, len(all))
	for i, c := range all {
		if subjects[i] = &c.subject; t.serial {
			c.elected = c.nodes.elected
		}
	}
	count := max(1, f.kills*t.share/100)
	terms := make([]uint64, len(all))
	for i, c := range all {
		before, err := c.nodes.status(ctx, 0)
		if err != nil {
			return err
		}
		terms[i] = before.Term
	}
	err := strikeAll(ctx, subjects, t.signal, count, func(round int) {
		line := ""
		for _, c := range all {
			line += fmt.Sprintf(", %s %v", c.name, c.gaps(c.outages[round-1:])[0].Round(time.Millisecond))
		}
		f.say("%s %d/%d%s", t.name, round, count, line)
	})
	if err != nil {
		return err
	}
	for i, c := range all {
		after, err := c.nodes.status(ctx, c.leader)
		if err != nil {
			return err
		}
		f.note("%s, %s: %d faults took %d elections.", t.name, c.name, count, after.Term-terms[i])
		gaps := c.gaps(c.outages)
		beyond := make([]time.Duration, len(c.elections))
		for i, election := range c.elections {
			beyond[i] = gaps[i] - election
		}
		f.row(t, "longest gap", c, gaps)
		if t.serial {
			f.row(t, "election", c, c.elections)
			f.row(t, "longest gap minus election", c, beyond)
		}
		f.row(t, "longest gap while the node returns", c, c.gaps(c.returns))
	}
	return nil
}

// peakLoad is the load with the highest throughput of single jobs.
var peakLoad = step{producers: 128, workers: 128, batch: 1, sdk: true}

func (f *failover) measurePeak(ctx context.Context) error {
	if f.rate > 0 {
		return nil
	}
	out, err := fairlane{server: f.fairlane, load: f.fairlane, store: storeWAL}.measure(ctx, peakLoad, f.dir, 3*time.Second)
	if err != nil {
		return err
	}
	f.rate = int(out.perSecond / 2)
	f.note("The peak throughput of this build is %s jobs/s.", number(out.perSecond, 0))
	return nil
}

// underLoad calls during while `fairlane bench` puts a load on each cluster, and notes the throughput.
// during must return within limit. underLoad returns by how much each cluster's term grew.
func (f *failover) underLoad(ctx context.Context, t trial, all []*contender, load step, limit time.Duration, during func() error) (terms []uint64, err error) {
	if err := together(all, func(c *contender) error { return c.awaitHealthy(ctx) }); err != nil {
		return nil, err
	}
	loads, before := make([]*process, len(all)), make([]fairlaneStatus, len(all))
	for i, c := range all {
		if before[i], err = c.nodes.status(ctx, c.leader); err != nil {
			return nil, err
		}
		args := append([]string{"bench", fairlaneMode(load), "--endpoints", c.nodes.api(",")}, fairlaneArgs(load, limit)...)
		if loads[i], err = startGroup(filepath.Join(c.nodes.dir, "load"), exec.Command(f.fairlane, args...)); err != nil {
			return nil, err
		}
		defer loads[i].killGroup()
	}
	begin := time.Now()
	if err := during(); err != nil {
		return nil, err
	}
	for i, c := range all {
		select {
		case <-loads[i].ended:
			return nil, fmt.Errorf("%s: the load generator exited: %s", c.name, tail(loads[i].log))
		default:
		}
		after, err := c.nodes.status(ctx, c.leader)
		if err != nil {
			return nil, err
		}
		rate := float64(after.Totals.Finished-before[i].Totals.Finished) / time.Since(begin).Seconds()
		f.note("%s, %s: the load was %s jobs/s.", t.name, c.name, number(rate, 0))
		terms = append(terms, after.Term-before[i].Term)
	}
	return terms, nil
}

func (f *failover) strikeUnderLoad(ctx context.Context, t trial, all []*contender) error {
	load := peakLoad
	load.rate = f.rate
	_, err := f.underLoad(ctx, t, all, load, time.Minute+time.Duration(f.kills)*2*time.Second, func() error {
		pause(ctx, 4*warmUp)
		return f.strike(ctx, t, all)
	})
	return err
}

// countElections runs all clusters at full load, beside two busy loops for each CPU.
func (f *failover) countElections(ctx context.Context, t trial, all []*contender) error {
	var during window
	terms, err := f.underLoad(ctx, t, all, peakLoad, f.busy+time.Minute, func() error {
		for range 2 * runtime.NumCPU() {
			loop, err := startGroup(os.DevNull, exec.Command("sh", "-c", "while :; do :; done"))
			if err != nil {
				return err
			}
			defer loop.killGroup()
		}
		during = window{now(), now() + f.busy}
		for ; now() < during.to && ctx.Err() == nil; pause(ctx, min(30*time.Second, during.to-now())) {
			f.say("%s: %v left", t.name, (during.to - now()).Round(time.Second))
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	for i, c := range all {
		if err := c.awaitClients(ctx, during.to); err != nil {
			return err
		}
		f.row(t, "longest gap", c, c.gaps([]window{during}))
		f.note("%s, %s: %d elections in %v.", t.name, c.name, terms[i], f.busy)
	}
	return nil
}

// roll restarts every node in turn, and stops the next one a second after it listens. Waiting for
// /readyz instead would hide a leader that is slow to resume replication.
func (f *failover) roll(ctx context.Context, t trial, all []*contender) error {
	err := together(all, func(c *contender) error {
		if err := c.awaitHealthy(ctx); err != nil {
			return err
		}
		// The leader is last, so that it has to replicate to each follower that returns.
		for turn := range t.nodes {
			i, from := (c.leader+1+turn)%t.nodes, now()
			c.probe.via.Store(int64((i + 1) % t.nodes))
			c.nodes.processes[i].stop()
			pause(ctx, f.away)
			if err := c.nodes.start(i); err != nil {
				return err
			}
			if err := c.nodes.processes[i].await(ctx, accepts(c.nodes.addresses[i])); err != nil {
				return err
			}
			pause(ctx, time.Second)
			c.outages = append(c.outages, window{from, now()})
			f.say("%s %d/%d, %s", t.name, turn+1, t.nodes, c.name)
		}
		return c.awaitHealthy(ctx)
	})
	if err != nil {
		return err
	}
	for _, c := range all {
		f.row(t, "longest gap", c, c.gaps(c.outages))
	}
	return nil
}

// strikeWithSDKs adds a producer and a worker in each language, with a queue for each.
func (f *failover) strikeWithSDKs(ctx context.Context, t trial, all []*contender) error {
	c, python := all[0], pythonSDK
	python.command = []string{f.python, python.command[1]}
	golang, err := goSDK.built(ctx, f.dir)
	if err != nil {
		return err
	}
	programs := []program{golang, python, typeScriptSDK}
	var running []*process
	for i, p := range programs {
		if out, err := p.run(ctx, "", "", "version").CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s; README.md says what to install", p.name, err, errorLine(string(out)))
		}
		queue := fmt.Sprintf("sdk_%d", i)
		starts := filepath.Join(c.nodes.dir, queue)
		if err := os.WriteFile(starts, nil, 0o600); err != nil {
			return err
		}
		for _, args := range [][]string{{"work", "16"}, {"produce", fmt.Sprint(int(time.Second / probeEvery))}} {
			command := p.run(ctx, c.nodes.api(" "), starts, args...)
			command.Env = append(command.Env, "LOAD_QUEUE="+queue)
			started, err := startGroup(starts+"-"+args[0], command)
			if err != nil {
				return err
			}
			defer started.killGroup()
			running = append(running, started)
		}
		c.others = append(c.others, func() ([]oneStart, error) { return readStarts(starts) })
	}
	if err := f.strike(ctx, t, all); err != nil {
		for _, p := range running {
			if text := tail(p.log); text != "" {
				err = errors.Join(err, fmt.Errorf("%v: %s", p.command.Args, text))
			}
		}
		return err
	}
	for i, p := range programs {
		starts, err := c.others[i]()
		if err != nil {
			return err
		}
		slowest := make([]time.Duration, len(c.outages))
		for j, w := range c.outages {
			slowest[j] = slowestStart(starts, w)
		}
		f.row(t, "slowest enqueue to start, "+p.name[len("Fairlane, "):], c, slowest)
	}
	return nil
}
