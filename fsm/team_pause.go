package fsm

import (
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A client key with a prefix and allow_pause can pause and resume its own queues. Only format
// version 9 can store such a key, so these rules never apply to an older log entry.

// TeamPauseRules is the format version of allow_pause.
const TeamPauseRules = formatBounds

func checkAllowPause(k *logv1.ApiKey) *logv1.Refusal {
	if k.GetAllowPause() && (k.GetPrefix() == "" || !slices.Contains(k.GetRoles(), logv1.Role_ROLE_CLIENT)) {
		return invalid("allow_pause", "true", "a key with a prefix and the role client")
	}
	return nil
}

// mayPause judges a pause or resume by a key with allow_pause. It checks the name first, so that
// the refusal does not reveal whether another team's queue exists.
func (m *machine) mayPause(k *logv1.ApiKey, c *logv1.SetQueue) *logv1.Refusal {
	if !ownsQueue(k, c.GetName()) {
		return outside(k, "queue", c.GetName(), queuesOf(k))
	}
	if rec, _ := m.queue(c.GetName()); !c.GetPaused() && rec.GetPaused() && !rec.GetPausedByTeam() {
		return notYours(k, "pause")
	}
	return nil
}
