package fsm

import (
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// rebuildKeys makes what is derived of API keys and audit records. The sessions come later.
func (m *machine) rebuildKeys() (err error) {
	m.apiKeys.Scan(func(name string, k *logv1.ApiKey) bool {
		if err = m.checkStoredKey(k); err == nil {
			m.enlistKey(k)
		}
		return err == nil
	})
	m.audit.Scan(func(a *logv1.AuditRecord) bool { m.bytes += auditBytes(a); return true })
	return err
}

// checkStoredKey before its secrets are in the index.
func (m *machine) checkStoredKey(k *logv1.ApiKey) error {
	if r := m.checkAPIKey(k); r != nil || len(k.GetRoles()) == 0 {
		return fmt.Errorf("the API key %q has a value that none can have: %v", k.GetName(), r)
	}
	lasting := 0
	for _, s := range k.GetSecrets() {
		if r := checkSecret(s); r != nil {
			return fmt.Errorf("a secret of the API key %s has a value that none can have: %v", k.GetName(), r)
		}
		if _, taken := m.secrets[digest(s.GetHash())]; taken {
			return fmt.Errorf("two API keys have one secret; the other is %s", k.GetName())
		}
		if !s.GetSession() {
			lasting++
		}
	}
	if lasting > mostSecrets || len(k.GetSecrets())-lasting > mostBrowsers {
		return fmt.Errorf("the API key %s has %d secrets, %d of them lasting", k.GetName(), len(k.GetSecrets()), lasting)
	}
	return nil
}

// checkKeys compares what is derived of API keys with the keys and their sessions.
func (c *check) checkKeys() (err error) {
	m := c.m
	if m.rules < 7 && m.apiKeys.Len()+m.audit.Len() > 0 {
		return fmt.Errorf("rules %d know no API keys and no audit records", m.rules)
	}
	live := map[string]*apiKeyLive{}
	m.sessions.Scan(func(id uint64, s *session) bool {
		if !isKey(s.by) {
			return true
		}
		k, _ := m.apiKeys.Get(s.by)
		if m.KeyEnded(k) {
			err = fmt.Errorf("session %d lives, and its API key %s has ended", id, s.by)
		}
		if live[s.by] == nil {
			live[s.by] = &apiKeyLive{}
		}
		live[s.by].sessions = append(live[s.by].sessions, id)
		live[s.by].slots += slotsOf(s.lanes)
		return err == nil
	})
	secrets, ends := 0, 0
	m.apiKeys.Scan(func(name string, k *logv1.ApiKey) bool {
		want, have := live[name], m.apiKeyLive[name]
		if want == nil {
			want = &apiKeyLive{}
		}
		want.end = nextEnd(k, m.wall)
		if have == nil || !slices.Equal(have.sessions, want.sessions) || have.slots != want.slots || have.end != want.end {
			err = fmt.Errorf("the API key %s has %+v, should have %+v", name, have, want)
			return false
		}
		if want.end != 0 {
			ends++
		}
		secrets += len(k.GetSecrets())
		c.bytes += apiKeyBytes(k)
		return true
	})
	m.audit.Scan(func(a *logv1.AuditRecord) bool { c.bytes += auditBytes(a); return true })
	switch {
	case err != nil:
	case secrets != len(m.secrets) || ends != m.apiKeyEnds.Len() || len(m.apiKeyLive) != m.apiKeys.Len():
		err = fmt.Errorf("%d API keys, %d derived; %d secrets, %d indexed; %d timers, should be %d", m.apiKeys.Len(), len(m.apiKeyLive), secrets,
			len(m.secrets), m.apiKeyEnds.Len(), ends)
	case m.audit.Len() > MaxAudit || m.apiKeys.Len() > MaxAPIKeys:
		err = fmt.Errorf("%d audit records, %d API keys", m.audit.Len(), m.apiKeys.Len())
	}
	return err
}
