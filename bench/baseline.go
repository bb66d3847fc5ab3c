package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// baselineName of a former version in the table.
func baselineName(baseline string) string { return "Fairlane " + filepath.Base(baseline) }

// isFairlane tells it from its peers, in whatever version and with whatever store.
func isFairlane(system string) bool { return strings.HasPrefix(system, "Fairlane ") }

// fairlaneOf a former version, with the default store: a binary as it is, or a commit, which is built.
func fairlaneOf(baseline string) func(context.Context, options, string) (system, error) {
	return func(ctx context.Context, o options, dir string) (system, error) {
		server, err := baselineBinary(ctx, baseline, dir)
		if err != nil {
			return system{}, err
		}
		return findFairlane(ctx, o, server, storeWAL)
	}
}

// baselineBinary returns the path of a baseline's binary. A commit is built in dir.
func baselineBinary(ctx context.Context, baseline, dir string) (string, error) {
	if _, err := os.Stat(baseline); err == nil {
		return filepath.Abs(baseline)
	}
	return buildCommit(ctx, baseline, filepath.Join(dir, "baseline-"+filepath.Base(baseline)))
}

// buildCommit of this repository in dir, and give the path of the binary. The first time takes minutes.
func buildCommit(ctx context.Context, commit, dir string) (binary string, err error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	binary = filepath.Join(dir, "fairlane")
	sources, archive := filepath.Join(dir, "sources"), filepath.Join(dir, "sources.tar")
	if err := os.Mkdir(sources, 0o700); err != nil {
		return "", err
	}
	for _, command := range []*exec.Cmd{
		exec.CommandContext(ctx, "git", "-C", "..", "archive", "--output", archive, commit),
		exec.CommandContext(ctx, "tar", "-xf", archive, "-C", sources),
		exec.CommandContext(ctx, "go", "-C", sources, "build", "-trimpath", "-buildvcs=false", "-o", binary, "./cmd/fairlane"),
	} {
		if out, err := command.CombinedOutput(); err != nil {
			return "", fmt.Errorf("commit %s can't be built: %w: %s", commit, err, oneLine(string(out)))
		}
	}
	return binary, os.RemoveAll(sources)
}
