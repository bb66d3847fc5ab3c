package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// TestSlowDisk: a program that syncs a file waits for the delay of that moment, and others don't.
func TestSlowDisk(t *testing.T) {
	disk, err := newSlowDisk()
	if err != nil {
		// This module cannot import package testenv, so it follows the same rule and prints the same line.
		if os.Getenv("CI") != "" && os.Getenv("CI_UNPRIVILEGED") == "" {
			t.Fatalf("%v; set CI_UNPRIVILEGED=1 to skip this test", err)
		}
		t.Skipf("skipped: %v; to run it: use Linux 5.19 or newer, outside a restricted container", err)
	}
	defer disk.close()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, delay := range []time.Duration{50 * time.Millisecond, 100 * time.Millisecond} {
		disk.run(delay, func() {
			for _, command := range []*exec.Cmd{exec.Command("sync", path), exec.Command("sync", "--data", path)} {
				begin := time.Now()
				out, err := command.CombinedOutput()
				if took := time.Since(begin); err != nil || took < delay {
					t.Errorf("%v took %v, want %v at least: %v: %s", command.Args, took, delay, err, out)
				}
			}
		})
	}
}
