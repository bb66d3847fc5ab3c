package cluster

import (
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// awaitAction is the audit record of a cluster that was created with Config.AwaitRestore. Unlike a
// file, it reaches every member, and unlike a new setting, it needs no new format version.
const awaitAction = "await_restore"

// AwaitsRestore reports whether this node must refuse clients because of Config.AwaitRestore. That
// is so while its cluster was created with the option, and has been neither restored nor used. A
// state without a cluster ID does not say yet how the cluster was created, so it counts as waiting.
func (n *Node) AwaitsRestore() (waits bool) {
	if !n.config.AwaitRestore {
		return false
	}
	n.View(func(m *fsm.Machine) {
		id, _ := m.ClusterID()
		unused := m.Epoch() == 1 && m.Totals().Enqueued == 0 && !m.HasSessions()
		waits = unused && (id == "" || hasAwaitRecord(m))
	})
	return waits
}

func hasAwaitRecord(m *fsm.Machine) (found bool) {
	m.Audit(0, 0, func(record *logv1.AuditRecord) bool {
		found = record.GetAction() == awaitAction
		return !found
	})
	return found
}

// recordAwait marks a new cluster as waiting for a restore, if this node is configured so. It must
// succeed before the cluster gets its ID.
func (l *leadership) recordAwait() error {
	n, recorded := l.node, false
	n.View(func(m *fsm.Machine) { recorded = hasAwaitRecord(m) })
	if recorded || !n.AwaitsRestore() || l.rules.Load() < KeyRules {
		return nil
	}
	_, err := n.Propose(l.ctx, &logv1.Command{Op: &logv1.Command_Note{Note: &logv1.Note{Action: awaitAction}}})
	return err
}
