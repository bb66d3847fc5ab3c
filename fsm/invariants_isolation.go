package fsm

import (
	"errors"
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// rebuildIsolation makes what is derived of bypasses, tracks and users' settings, and completes the
// ledger. Sessions, jobs and claims are there.
func (m *machine) rebuildIsolation() (err error) {
	m.passed.Scan(func(id uint64, b bypass) bool {
		rec, ok := m.jobs.FindActive(id)
		s, live := m.sessions.Get(b.session)
		switch {
		case !ok || rec.Job.State != pending:
			err = fmt.Errorf("job %d was passed, but is not pending", id)
		case b.session == 0:
		case !live || int64(b.lane) >= int64(len(s.lanes)) || m.live[s.id].hold != nil || lineFor(s.lanes[b.lane].GetChain(), rec.Job.Queue) < 0:
			err = fmt.Errorf("job %d is held by a lane that cannot hold it", id)
		default:
			m.enlistHold(id, b)
		}
		return err == nil
	})
	m.tracks.Scan(func(t *track) bool {
		live := m.live[t.Session]
		if live == nil || live.trackOf(&logv1.Job{Queue: t.Queue, Kind: t.Kind}) != nil {
			err = fmt.Errorf("a track of session %d is a duplicate, or has no live session", t.Session)
			return false
		}
		m.enlistTrack(live, t)
		return true
	})
	m.userSettings.Scan(func(name string, _ *logv1.UserSettings) bool { m.bytes += userSettingsBytes(name); return true })
	m.ledger.countRest(&m.facts)
	m.sessions.Scan(func(id uint64, s *session) bool { m.linkHolding(s, m.live[id]); return true })
	return err
}

// checkShape checks what format version 8 added to a job.
func (c *check) checkShape(j *logv1.Job) error {
	if j.Trace != nil && (c.m.rules < TraceRules || checkTrace(j.Trace) != nil) {
		return fmt.Errorf("job %d has an impossible trace context", j.Id)
	}
	if l := j.Limits; l != nil && (l.LimitedBy != nil || l.Cost != nil || l.Affinity != nil) && (c.m.rules < FlowRules || l.GetCost() < 0 || l.GetCost() > MaxAmount) {
		return fmt.Errorf("job %d has impossible limits, cost or affinity", j.Id)
	}
	if j.Rounding == powerOfTwo && j.StartByMs == 0 && j.GetLimits().GetNeeds() == "" {
		return nil
	}
	if c.m.rules < 8 || j.Rounding < powerOfTwo || j.Rounding > fourBits || j.StartByMs < 0 ||
		checkAmounts("needs", j.GetLimits().GetNeeds(), MaxNeeds) != nil {
		return fmt.Errorf("job %d has an impossible rounding, deadline or needs", j.Id)
	}
	if j.StartByMs != 0 && (j.State == pending || j.State == scheduled) {
		c.deadlines++
		if !c.m.deadlines.Has(stamp{j.StartByMs, j.Id}) {
			return fmt.Errorf("the deadline of job %d has no timer", j.Id)
		}
	}
	return nil
}

// checkUse compares what a worker's claims take with what is counted, and with what it has.
func checkUse(s *session, want, have *workerUse) error {
	if checkCapacity(s.lanes, s.memory, s.declared) != nil || !slices.Equal(want.resources, have.resources) {
		return fmt.Errorf("session %d uses %v of %q, counted %v", s.id, want.resources, s.declared, have.resources)
	}
	for i, r := range s.resources {
		if want.resources[i] > r.Count {
			return fmt.Errorf("session %d uses %d of its %d %s", s.id, want.resources[i], r.Count, r.Name)
		}
	}
	left := s.memory
	for i, l := range s.lanes {
		use := want.lanes[i]
		taken := max(use.memory, l.GetReservedBytes())
		if use != have.lanes[i] || use.slots > l.GetSlots() || l.GetMemoryBytes() > 0 && use.memory > l.GetMemoryBytes() || s.memory > 0 && taken > left {
			return fmt.Errorf("session %d lane %d: %+v, counted %+v, has %v", s.id, i, use, have.lanes[i], l)
		}
		left -= taken
	}
	return nil
}

func (c *check) checkHolds() (err error) {
	m, holds := c.m, 0
	m.passed.Scan(func(id uint64, b bypass) bool {
		if !m.board.Has(JobID(id)) || b.passed > m.lease || b.passed < 0 || b.forRate && b.session == 0 {
			err = fmt.Errorf("job %d was passed at %d, and is not pending or that is in the future", id, b.passed)
		} else if b.session != 0 {
			holds++
			err = c.checkHold(id, b)
		}
		return err == nil
	})
	if err == nil && (holds != m.holders.Len() || m.deadlines.Len() != c.deadlines) {
		err = fmt.Errorf("%d holds, %d indexed; %d deadlines, %d timers", holds, m.holders.Len(), c.deadlines, m.deadlines.Len())
	}
	return err
}

func (c *check) checkHold(id uint64, b bypass) error {
	m := c.m
	s, ok := m.sessions.Get(b.session)
	if !ok || !m.holders.Contains(s.id) {
		return fmt.Errorf("job %d is held by session %d, which is not a holder", id, b.session)
	}
	live := m.live[s.id]
	h := m.holdOf(s, live)
	if h == nil || uint64(h.job.ID) != id || h.lane != b.lane || !s.hasSlot(&live.workerUse, b.lane) {
		return fmt.Errorf("the hold of session %d for job %d should have ended, or has no slot", s.id, id)
	}
	if uses := h.job.Uses(); !s.couldRun(h.job.Queue, h.job.User, h.job.Kind, &uses) {
		return fmt.Errorf("session %d holds room for job %d, which it could never run", s.id, id)
	}
	return nil
}

func (c *check) checkTracks() (err error) {
	m, own, suspect := c.m, 0, map[uint64]bool{}
	m.tracks.Scan(func(t *track) bool {
		live := m.live[t.Session]
		_, _, some := suspects(t.Users[:min(len(t.Users), 2*suspectFailures)])
		if live == nil || !slices.Contains(live.tracks, t) || len(live.tracks) > maxOwnTracks || len(t.Users) > 2*suspectFailures ||
			t.PauseMs < 0 || t.PauseMs > maxPauseFactor*mostMillis || t.PauseMs > 0 && (!some || !live.suspect) || !t.Succeeded && t.Failures == 0 {
			err = fmt.Errorf("session %d has the track %v", t.Session, t)
		}
		if t.PauseMs > 0 {
			suspect[t.Session] = true
		}
		return err == nil
	})
	for _, live := range m.live { // a sum, so the order does not show
		own += len(live.tracks)
	}
	if err == nil && (own != m.tracks.Len() || len(suspect) != m.suspects.Len()) {
		err = fmt.Errorf("%d tracks, %d in sessions; %d backed-off workers, %d indexed", m.tracks.Len(), own, len(suspect), m.suspects.Len())
	}
	return err
}

func (c *check) checkLedger() (err error) {
	m := c.m
	m.userSettings.Scan(func(name string, s *logv1.UserSettings) bool {
		if c.bytes += userSettingsBytes(name); checkUser(name, s) != nil {
			err = fmt.Errorf("user %q has impossible settings", name)
		}
		return err == nil
	})
	m.introduced.Scan(func(user, key string) bool {
		if !has(m.users, user) || !isKey(key) {
			err = fmt.Errorf("user %q was introduced by %q, but is not known", user, key)
		}
		return err == nil
	})
	if c.ledger.countRest(&m.facts); err == nil && !c.ledger.equal(m.ledger) {
		err = errors.New("users or API keys hold other amounts than are counted")
	}
	if err == nil && m.rules < 8 && m.passed.Len()+m.tracks.Len()+m.userSettings.Len()+m.introduced.Len() > 0 {
		err = fmt.Errorf("format version %d has no holds, tracks or quotas", m.rules)
	}
	return err
}
