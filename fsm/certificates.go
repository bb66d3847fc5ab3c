package fsm

// CertificatePrefix starts the name of a caller that is known only by its certificate.
const CertificatePrefix = "certificate:"

func (m *machine) CertificatesNeedKey() bool { return m.settings.GetCertificatesNeedKey() }
