package main

import (
	"context"
	"errors"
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

// checkoutOf returns the checkout whose bin directory contains the binary.
func checkoutOf(binary string) (string, error) {
	checkout := filepath.Dir(filepath.Dir(binary))
	if _, err := os.Stat(filepath.Join(checkout, "sdk/python/fairlane")); err != nil {
		return "", errors.New("its SDKs were not found; give --baseline a commit, or a binary in the bin directory of its checkout")
	}
	return checkout, nil
}

// buildCommit extracts a commit of this repository into sources and builds it, unless it has done
// so before. It returns the path of the binary. The first build takes minutes.
func buildCommit(ctx context.Context, commit, sources string) (binary string, err error) {
	if sources, err = filepath.Abs(sources); err != nil {
		return "", err
	}
	binary, archive := filepath.Join(sources, "bin", "fairlane"), sources+".tar"
	if _, err := os.Stat(binary); err == nil {
		return binary, nil
	}
	if err := os.MkdirAll(sources, 0o700); err != nil {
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
	return binary, os.Remove(archive)
}
