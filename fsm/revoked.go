package fsm

import (
	"fmt"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The schedules and jobs of an API key outlive it. Since format version 9, so do its quotas: they
// apply until a key of the same name replaces them.

// keepQuota remembers what limits the schedules and jobs of a key that no longer exists.
func (f *facts) keepQuota(k *logv1.ApiKey) {
	if f.revoked.Delete(k.GetName()); !hasRole(k, logv1.Role_ROLE_OPERATOR) {
		f.revoked.Set(k.GetName(), &logv1.ApiKey{Name: k.GetName(), Roles: k.GetRoles(), Prefix: k.GetPrefix(), Quota: k.GetQuota()})
	}
}

// afterRevocation keeps the key's quota, forgets those that no longer limit anything, and lists the
// key's schedules.
func (m *machine) afterRevocation(k *logv1.ApiKey, out *logv1.KeyResult) {
	m.keepQuota(k)
	for _, name := range m.revoked.Keys() {
		if held := m.ledger.keys.get(name); held[heldJobs] == 0 && held[heldSchedules] == 0 {
			m.revoked.Delete(name)
		}
	}
	out.ScheduleCount = m.ledger.keys.get(k.GetName())[heldSchedules]
	listed := int(min(out.ScheduleCount, maxRemainingSchedules))
	m.schedules.Scan(func(name string, r *scheduleRec) bool {
		if r.by == k.GetName() {
			out.Schedules = append(out.Schedules, name)
		}
		return len(out.Schedules) < listed
	})
}

func (c *check) checkRevoked() (err error) {
	c.m.revoked.Scan(func(name string, k *logv1.ApiKey) bool {
		if c.m.rules < formatBounds || c.m.checkAPIKey(k) != nil || len(k.GetSecrets()) > 0 {
			err = fmt.Errorf("the revoked API key %q has an impossible record", name)
		}
		return err == nil
	})
	return err
}
