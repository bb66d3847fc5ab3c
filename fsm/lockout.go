package fsm

import (
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// CertificatePrefix starts the name of a caller that is known only by its certificate.
const CertificatePrefix = "certificate:"

// CertificatesNeedKey returns the cluster setting certificates_need_key. It has an effect only
// while auth is on.
func (m *Machine) CertificatesNeedKey() bool { return m.settings.GetCertificatesNeedKey() }

// locksOut reports whether settings can refuse a caller for its lack of an API key. A name does not
// tell a certificate's role, so that includes operators' certificates.
func locksOut(s *logv1.Settings, by string) bool {
	return s.GetAuth() == logv1.Auth_AUTH_ON && (by == "" || s.GetCertificatesNeedKey() && strings.HasPrefix(by, CertificatePrefix))
}

// endLockedOutWorkers treats the workers that a change of settings locks out like those of a revoked
// key. They could not finish their jobs, which would lose an attempt when their leases expire.
// A worker that is still permitted registers again.
func (m *Machine) endLockedOutWorkers(before *logv1.Settings) {
	if m.batch.rules < formatBounds {
		return
	}
	for _, s := range m.sessions.Values() {
		if !s.worker || !locksOut(m.settings, s.by) || locksOut(before, s.by) {
			continue
		}
		for _, fence := range slices.Clone(m.live[s.id].fences) {
			m.giveBack(fence)
		}
		m.close(s, false)
		m.news(s.id)
	}
}
