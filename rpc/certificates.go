package rpc

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// bypassingCertificates returns the sorted names of the certificates that call any node without an
// API key, if that lets them bypass the restrictions of some key.
func bypassingCertificates(m *fsm.Machine, nodes []*v1.NodeReport) (names []string) {
	for _, node := range nodes {
		names = append(names, node.GetStatus().GetKeylessCertificates()...)
	}
	if len(names) == 0 || m.Auth() == logv1.Auth_AUTH_ON && m.CertificatesNeedKey() {
		return nil
	}
	restricted := false
	m.Keys("", func(key *logv1.ApiKey) bool {
		restricted = isRestricted(key) && !m.KeyEnded(key)
		return !restricted
	})
	if !restricted {
		return nil
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// isRestricted reports whether more than its roles limit a key.
func isRestricted(key *logv1.ApiKey) bool {
	if slices.Contains(key.GetRoles(), logv1.Role_ROLE_OPERATOR) || slices.Contains(key.GetRoles(), logv1.Role_ROLE_ADMIN) {
		return false
	}
	return !key.GetAllUsers() || key.GetPrefix() != "" || len(key.GetQueues())+len(key.GetKinds()) > 0 ||
		key.GetMaxSlots() > 0 || proto.Size(key.GetQuota()) > 0
}
