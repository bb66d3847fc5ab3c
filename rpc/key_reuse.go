package rpc

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// reuseWarnings warns if a new key has the name of a revoked one, whose bound certificates it
// revives. They cannot be rejected: a certificate holds only the name, it may be issued before its
// key exists, and recreating a key is also how a mistaken revocation is undone.
func (s *server) reuseWarnings(name string, created bool) (warnings []string) {
	if !created || s.certs == nil {
		return nil
	}
	s.node.View(func(m *fsm.Machine) {
		m.Audit(0, 0, func(r *logv1.AuditRecord) bool {
			if r.GetAction() == "revoke_key" && len(r.GetAbout()) > 0 && r.GetAbout()[0].GetValue() == name {
				warnings = []string{fmt.Sprintf("a key named %[1]s was revoked earlier. Any unexpired certificate that was bound to it works again, "+
					"with the new key's permissions. To prevent that, use another name, and revoke this key: fairlane key revoke %[1]s", name)}
			}
			return warnings == nil
		})
	})
	return warnings
}
