package fsm

// CertificatePrefix starts the name of a caller that is known only by its certificate.
const CertificatePrefix = "certificate:"

// CertificatesNeedKey returns the cluster setting certificates_need_key. It has an effect only
// while auth is on.
func (m *Machine) CertificatesNeedKey() bool { return m.settings.GetCertificatesNeedKey() }
