package fsm

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A restore or a recovery discards a future in which job IDs were issued, and often nobody knows
// the highest of them. So the IDs continue from a floor that rises with the clock, faster than any
// cluster enqueues. The IDs of every discarded future are then below it.
const (
	// jobIDsPerMilli is how fast the floor rises: two million IDs per second.
	jobIDsPerMilli = 2000
	// maxJobIDFloor is reached in 2150. It leaves 2^50 IDs even if the clock is far ahead.
	maxJobIDFloor = 1<<53 - 1<<50
	// jobIDGap is skipped instead when a state's IDs are ahead of the floor. A clock is or was
	// wrong then, and the floor says nothing about the discarded IDs.
	jobIDGap = 1 << 36
)

// jobIDFloor is above every job ID that was issued before nowMillis.
func jobIDFloor(nowMillis int64) uint64 {
	const origin = firstMinute * minutesMillis
	return uint64(min(max(nowMillis, origin)-origin, maxJobIDFloor/jobIDsPerMilli)) * jobIDsPerMilli
}

// carryOver gives a reopened state what must survive a restore or a recovery. It changes only
// facts: the caller rebuilds what is derived.
func (m *machine) carryOver(o Reopening) error {
	lastJob := m.lastJob
	if lastJob > maxJobID {
		return fmt.Errorf("its last job ID is %d, and IDs must stay below 2^53", lastJob)
	}
	if floor := jobIDFloor(o.NowMs); floor > lastJob {
		lastJob = floor
	} else if o.NowMs != 0 {
		lastJob += jobIDGap
	}
	if old := replacedBy(o); old != nil {
		lastJob = max(lastJob, old.lastJob)
		m.succeed(old)
	}
	if lastJob >= maxJobID {
		return errors.New("no job ID below 2^53 is left")
	}
	// Older versions drop the field, so their digests would differ from ours.
	if m.rules >= 8 {
		m.skippedJobs += lastJob - m.lastJob
	}
	m.lastJob = lastJob
	if err := m.carryKeys(o); err != nil {
		return err
	}
	if o.Note != nil && m.rules >= 7 {
		m.noteReopening(o)
	}
	return nil
}

// succeed raises the rules, the index and the schedule counters above those of the replaced state.
func (m *machine) succeed(old *snapshot) {
	m.rules = max(m.rules, old.rules)
	// Readers ignore a state with a lower index than they have seen, as that of a lagging node.
	m.index = max(m.index, old.index) + 1
	m.lastSchedule, m.lastTick = max(m.lastSchedule, old.lastSchedule), max(m.lastTick, old.lastTick)

	// A revision that a client read before the restore must not match another definition after it.
	for _, rec := range m.schedules.Values() {
		seen := old.deletedRev
		if was, ok := old.schedules.Get(rec.name()); ok {
			if was.revision == rec.revision && was.paused == rec.paused && proto.Equal(was.def, rec.def) {
				continue
			}
			seen = was.revision
		}
		if seen >= rec.revision {
			next := *rec
			next.revision = seen + 1
			m.schedules.Set(rec.name(), &next)
		}
	}
	m.deletedRev = max(m.deletedRev, old.deletedRev)
	old.schedules.Scan(func(name string, was *scheduleRec) bool {
		if !has(m.schedules, name) {
			m.deletedRev = max(m.deletedRev, was.revision)
		}
		return true
	})
}

// carryKeys applies KeepKeys and Auth, and decides certificates_need_key.
func (m *machine) carryKeys(o Reopening) error {
	m.settings = proto.CloneOf(m.settings)
	old := replacedBy(o)
	if o.KeepKeys {
		if old == nil {
			return errors.New("there is no current state whose API keys could be kept")
		}
		for _, k := range m.apiKeys.Values() { // the backup's schedules and jobs stay
			if m.rules >= formatBounds && !has(old.apiKeys, k.GetName()) {
				m.keepQuota(k)
			}
		}
		m.apiKeys, m.audit = old.apiKeys.Copy(), old.audit.Copy()
		m.settings.Auth = old.settings.Auth
	}
	// No restore turns it off, because the CLI of an older release would not show that in its prompt.
	if o.KeepKeys || old != nil && old.settings.GetCertificatesNeedKey() {
		m.settings.CertificatesNeedKey = old.settings.CertificatesNeedKey
	}
	if o.Auth != logv1.Auth_AUTH_UNSPECIFIED {
		if m.rules < 7 || checkAuth(o.Auth) != nil {
			return fmt.Errorf("format version %d does not support auth mode %v", m.rules, o.Auth)
		}
		m.settings.Auth = o.Auth.Enum()
	}
	return nil
}

// noteReopening appends the audit record of a restore or a recovery. No command has its position:
// it follows the last record, at an index that the log has passed.
func (m *machine) noteReopening(o Reopening) {
	a := &logv1.AuditRecord{Index: m.index, AtMs: o.NowMs, By: o.By, Action: o.Note.GetAction(), About: o.Note.GetAbout()}
	if last, ok := m.audit.Max(); ok && !auditLess(last, a) {
		a.Index, a.Place = last.Index, last.Place+1
	}
	m.audit.Set(a)
	if m.audit.Len() > MaxAudit {
		m.audit.PopMin()
	}
}

// replacedBy returns the implementation of o.Replaces, or nil.
func replacedBy(o Reopening) *snapshot {
	if o.Replaces == nil {
		return nil
	}
	return o.Replaces.impl.(*snapshot)
}
