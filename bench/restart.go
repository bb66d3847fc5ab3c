package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"
)

// measureRestarts measures how long a full cluster takes to write an archive, and how long a killed follower takes to serve
// again: first with all jobs in its log, then with all of them in a snapshot. Restoring the archive gives every server that
// snapshot.
func (n *fairlaneNodes) measureRestarts(ctx context.Context, dir string, out *outcome) (err error) {
	if out.restartS, err = n.killFollower(ctx); err != nil {
		return err
	}
	archive := filepath.Join(dir, "archive")
	begin := time.Now()
	if err := n.command(ctx, "snapshot", "save", archive); err != nil {
		return err
	}
	out.archiveS = time.Since(begin).Seconds()
	if err := n.command(ctx, "snapshot", "restore", archive, "--yes"); err != nil {
		return err
	}
	out.reloadS, err = n.killFollower(ctx)
	return err
}

// command of the binary, at this cluster.
func (n *fairlaneNodes) command(ctx context.Context, args ...string) error {
	command := exec.CommandContext(ctx, n.binary, append(args, "--endpoints", n.addresses[0])...)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("fairlane %s: %w: %s", args[0], err, oneLine(string(out)))
	}
	return nil
}

// killFollower and start it again. It gives the seconds until it serves.
func (n *fairlaneNodes) killFollower(ctx context.Context) (seconds float64, err error) {
	for i, node := range n.processes {
		if err := node.await(ctx, n.ready(i)); err != nil {
			return 0, err
		}
	}
	for i, node := range n.processes {
		health, err := n.health(ctx, i)
		if err != nil {
			return 0, err
		}
		if health.Role == "leader" {
			continue
		}
		_ = node.command.Process.Kill()
		<-node.ended
		begin := time.Now()
		if err := n.start(i); err != nil {
			return 0, err
		}
		err = n.processes[i].await(ctx, n.ready(i))
		return time.Since(begin).Seconds(), err
	}
	return 0, errors.New("no server follows another one")
}
