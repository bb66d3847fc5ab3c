package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/logentry"
)

// TestPanicInApply: the node stops with status 70 before anybody can read the half-applied state.
// If OnFatal returns, no waiter gets a result, and no snapshot or backup is taken.
func TestPanicInApply(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			var log lines
			c := Config{DataDir: t.TempDir(), Logger: log.logger(), Backup: BackupConfig{Dir: t.TempDir()}}
			n := &Node{config: c, log: c.Logger}
			n.config.OnFatal = func(error) {
				if n.machine.mu.TryRLock() {
					n.machine.mu.RUnlock()
					t.Error("the state can be read while the node stops")
				}
			}
			m := newMachine(c, nil, n.fatal)
			n.machine, m.history = m, nil // Apply now panics after it has changed the state.
			batch := enqueueBatch(nil)
			data, err := proto.Marshal(batch)
			if err != nil {
				t.Fatal(err)
			}
			waiter := &flight{first: &data[0], batch: batch, done: make(chan fsm.Outcome, 1)}
			if role == "leader" {
				m.flight.Store(waiter)
			}
			err, _ = m.Apply(&raft.Log{Index: 1, Type: raft.LogCommand, Data: data}).(error)
			if !errors.As(err, new(*logentry.PanicError)) || n.fault.Load() == nil || fault.ExitCode(*n.fault.Load()) != fault.ExitFatal {
				t.Fatalf("the node does not stop with status 70: %v", err)
			}
			if text := strings.Join(log.all(), "\n"); !strings.Contains(text, "history.(*Store).") {
				t.Errorf("the log lacks the stack trace:\n%s", text)
			}
			if len(waiter.done) > 0 || m.applied() != 0 {
				t.Error("the entry counts as applied")
			}
			if _, err := m.Snapshot(); !errors.Is(err, errBroken) {
				t.Errorf("a snapshot: %v", err)
			}
			if _, err := n.backUp(); !errors.Is(err, errBroken) {
				t.Errorf("a backup: %v", err)
			}
		})
	}
}
