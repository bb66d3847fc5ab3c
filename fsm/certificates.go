package fsm

func (m *machine) CertificatesNeedKey() bool { return m.settings.GetCertificatesNeedKey() }
