// Package full_test runs a model service on a cluster whose state is permanently full.
package full_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var stateMiB = flag.Int64("full.state", 0, "max_state_bytes in MiB, to scale the test down; 0 keeps the default of 1024")

// The test's progress is the bytes of finished jobs' prompts and results, in multiples of the state.
const (
	killAt, restartAt, endAt = 1.25, 1.75, 5
	// leastSteady is the progress after the rolling restart over which memory and disk must level off.
	leastSteady = 2
	// hangLimit only ends a hang.
	hangLimit = 10 * time.Minute
)

func TestMain(m *testing.M) {
	if err := os.Chdir(".."); err != nil { // where the harness expects to be
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	harness.RemoveBinary()
	os.Exit(code)
}

// soak is the cluster under test. Only the test's own goroutine uses it.
type soak struct {
	*testing.T
	ctx     context.Context
	cluster *harness.Cluster
	state   int64 // max_state_bytes
	backups string
	service *service
	meter   *meter
}

// TestFullCluster passes five times the state's size through three nodes as fast as they take it, with
// a leader kill and a rolling restart. service_test.go checks the jobs, and meter_test.go the nodes.
func TestFullCluster(t *testing.T) {
	testenv.Long(t)
	testenv.WithoutRace(t)
	testenv.Linux(t, "/proc")
	s := startSoak(t)
	s.service = startService(s.ctx, t, s.cluster, s.state)
	s.meter = startMeter(t, s.cluster.Nodes, s.backupDir, s.service)

	s.runUntil(killAt)
	s.killLeader()
	s.runUntil(restartAt)
	s.rollingRestart()
	steady := s.service.progress()
	s.runUntil(max(endAt, steady+leastSteady))
	s.service.drain()
	s.meter.stop()

	s.service.checkLongPipelines()
	s.service.checkFailures()
	s.meter.report()
	s.meter.checkLevel(steady)
	s.awaitChecks("at the end", "alerts", "cluster", "lag")
	s.checkBackups()
	t.Logf("cluster usage:\n%s", s.mustRun("cluster", "usage"))
	s.mustRun("cluster", "verify")
}

func startSoak(t *testing.T) *soak {
	t.Helper()
	s := &soak{T: t, ctx: t.Context(), state: 1 << 30, backups: t.TempDir()}
	// Hourly backups would never happen, and 24 of them would need 72 GiB.
	s.cluster = harness.Start(t, harness.Options{Plain: true, NodeEnv: func(node int) []string {
		return []string{"FAIRLANE_BACKUP_DIR=" + s.backupDir(node), "FAIRLANE_BACKUP_EVERY=1m", "FAIRLANE_BACKUP_KEEP=2"}
	}})
	if *stateMiB > 0 {
		s.state = *stateMiB << 20
		s.mustRun("cluster", "settings", "set", "--max-state-bytes", strconv.FormatInt(s.state, 10))
	}
	return s
}

func (s *soak) backupDir(node int) string { return filepath.Join(s.backups, strconv.Itoa(node)) }

func (s *soak) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// run runs a command of the CLI as an operator.
func (s *soak) run(args ...string) (output string, err error) {
	binary, err := harness.PlainBinary()
	if err != nil {
		return "", err
	}
	command := exec.CommandContext(s.ctx, binary, append(args, "--timeout", hangLimit.String())...)
	command.Env = append(os.Environ(), "FAIRLANE_API_KEY="+harness.Secret(harness.RoleOperator),
		"FAIRLANE_ENDPOINTS="+strings.Join(s.cluster.Addresses(), ","))
	out, err := command.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("fairlane %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

func (s *soak) mustRun(args ...string) string {
	s.Helper()
	out, err := s.run(args...)
	s.must(err)
	return out
}

// await fails the test unless check succeeds within hangLimit. The test continues in either case, so
// that one run reports everything, but a failed test waits only briefly.
func (s *soak) await(what string, check func() error) {
	s.Helper()
	for began := time.Now(); ; time.Sleep(time.Second) {
		err := check()
		if err == nil {
			return
		}
		if waited := time.Since(began); waited > hangLimit || s.Failed() && waited > hangLimit/10 {
			s.Errorf("%s: %v", what, err)
			return
		}
	}
}

// awaitChecks is the guide's loop: until fairlane check A && fairlane check B; do sleep 1; done.
func (s *soak) awaitChecks(when string, checks ...string) {
	s.Helper()
	s.await(when, func() error {
		for _, check := range checks {
			if _, err := s.run("check", check); err != nil {
				return err
			}
		}
		return nil
	})
}

func (s *soak) runUntil(progress float64) {
	s.Helper()
	for last, moved := 0.0, time.Now(); last < progress; time.Sleep(100 * time.Millisecond) {
		for _, n := range s.cluster.Nodes {
			if !n.Running() {
				s.Fatalf("node %d has exited; see %s", n.Number, n.LogPath())
			}
		}
		if now := s.service.progress(); now > last {
			last, moved = now, time.Now()
		} else if time.Since(moved) > hangLimit {
			s.Fatalf("no job has finished for %v", hangLimit)
		}
	}
}

func (s *soak) leader() *harness.Node {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, hangLimit)
	defer cancel()
	leader, _, err := s.cluster.Leader(ctx)
	s.must(err)
	return leader
}

func (s *soak) killLeader() {
	leader := s.leader()
	s.restart(leader, "SIGKILL", leader.Kill)
}

// rollingRestart follows docs/howto/rolling-upgrade.md.
func (s *soak) rollingRestart() {
	s.awaitChecks("before the rolling restart", "cluster")
	s.mustRun("snapshot", "save", filepath.Join(s.TempDir(), "upgrade.backup"))
	leader := s.leader()
	stop := func(n *harness.Node) { s.restart(n, "SIGTERM", func() { s.must(n.Stop(hangLimit)) }) }
	for _, n := range s.cluster.Nodes {
		if n != leader {
			stop(n)
		}
	}
	stop(leader)
}

func (s *soak) restart(n *harness.Node, signal string, stop func()) {
	var began time.Time
	s.meter.across(n, func() {
		stop()
		began = time.Now()
		s.must(n.Start())
	})
	ctx, cancel := context.WithTimeout(s.ctx, hangLimit)
	defer cancel()
	s.must(n.WaitReady(ctx))
	ready := time.Since(began)
	s.awaitChecks(fmt.Sprintf("after the restart of node %d", n.Number), "cluster", "lag")
	s.Logf("restart of node %d after %s: ready in %.1f s, checks ended after %.1f s", n.Number, signal, ready.Seconds(), time.Since(began).Seconds())
}

// checkBackups requires a valid automatic backup from every node.
func (s *soak) checkBackups() {
	for _, n := range s.cluster.Nodes {
		s.await(fmt.Sprintf("the backups of node %d", n.Number), func() error {
			files, err := filepath.Glob(filepath.Join(s.backupDir(n.Number), "fairlane-*"))
			if len(files) == 0 {
				return os.ErrNotExist
			}
			if err == nil {
				_, err = s.run("snapshot", "inspect", files[len(files)-1])
			}
			return err
		})
	}
}
