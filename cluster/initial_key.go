package cluster

import (
	"context"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// createInitialKey stores Config.InitialAdminKey, unless the cluster has ever had an API key.
func (l *leadership) createInitialKey() {
	n := l.node
	retry := time.NewTicker(namingPause)
	defer retry.Stop()
	for n.lacksInitialKey() {
		if l.awaitRules(l.ctx, KeyRules) == nil {
			key := &logv1.ApiKey{Name: "admin", Roles: []logv1.Role{logv1.Role_ROLE_ADMIN}, Description: "from --initial-admin-key-file"}
			put := &logv1.PutKey{Key: key, Secret: n.config.InitialAdminKey, CreateOnly: true}
			result, err := n.Propose(l.ctx, &logv1.Command{Op: &logv1.Command_PutKey{PutKey: put}})
			if result.GetRefusal() != nil {
				n.log.Error("the initial admin key was rejected", "refusal", result.GetRefusal())
			}
			if err == nil {
				return
			}
		}
		select {
		case <-retry.C:
		case <-l.ctx.Done():
			return
		}
	}
}

// hasHadKeys also consults the audit trail, so that a restart does not bring a revoked key back.
// A full trail may have dropped the revocation.
func hasHadKeys(m *fsm.Machine) (had bool) {
	m.Keys("", func(*logv1.ApiKey) bool { had = true; return false })
	records := 0
	m.Audit(0, 0, func(record *logv1.AuditRecord) bool {
		records++
		had = had || strings.HasSuffix(record.GetAction(), "_key") || records == fsm.MaxAudit
		return !had
	})
	return had
}

// WaitInitialKey waits a few seconds for Config.InitialAdminKey to be stored, so that a new cluster
// does not reject it just after its first election.
func (n *Node) WaitInitialKey(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, formingWait)
	defer cancel()
	for n.lacksInitialKey() {
		select {
		case <-time.After(memberLook):
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) lacksInitialKey() (lacks bool) {
	if n.config.InitialAdminKey != nil {
		n.View(func(m *fsm.Machine) { lacks = !hasHadKeys(m) })
	}
	return lacks
}
