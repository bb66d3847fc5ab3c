package fsm

import (
	"fmt"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file says how the state of resumable jobs is restored and checked.

func (m *machine) rebuildCheckpoints() {
	m.checkpoints.Scan(func(c *checkpoint) bool {
		m.bytes += sizeOf(c) + checkpointRecordBytes
		return true
	})
}

// enlistChild indexes a restored current job, if it is a child.
func (m *machine) enlistChild(j *logv1.Job) {
	if parent := j.Resume.GetParent(); parent != 0 {
		if m.childIndex.Set(edge{parent, originOf(j)}); j.Resume.Attached {
			m.attached[originOf(j)] = attachment{parent, m.placeStatus(j).outcome}
		}
	}
}

// resumeCheck is what the jobs say about checkpoints and children.
type resumeCheck struct {
	children, attached, quotaWaiters int
	// By owner, and by the origin of a parent: what the jobs count, less what has been found.
	checkpoints, bytes, records, replayBytes, unfinished map[uint64]int64
}

func newResumeCheck() resumeCheck {
	return resumeCheck{checkpoints: map[uint64]int64{}, bytes: map[uint64]int64{}, unfinished: map[uint64]int64{},
		records: map[uint64]int64{}, replayBytes: map[uint64]int64{}}
}

// resumableJob checks one job, and counts it for checkResume.
func (c *check) resumableJob(j *logv1.Job) error {
	m, r, d := c.m, j.Resume, &c.resume
	if r == nil {
		return nil
	}
	replaced := j.Lineage.GetReplaced()
	if m.rules < ResumeRules || r.Owner > j.Id || r.Parent >= originOf(j) || r.Depth > MaxChildDepth || (r.Depth == 0) != (r.Parent == 0) ||
		r.Attached && (r.Parent == 0 || replaced) || len(r.Costs) > MaxAttemptCosts || r.Bytes < 0 ||
		(r.Checkpoints > 0 || r.Bytes > 0) && (!r.Resumes || replaced || j.State == succeeded && m.rules < ReplayRules) ||
		r.RewoundBy > j.Id || r.Packed > 0 && (j.State != succeeded || r.Checkpoints > 0) || len(r.Live.GetRunning()) > MaxRunningSteps ||
		r.Live != nil && j.State != running && j.State != cancelled ||
		r.Suspension != nil && (!r.Resumes || j.State != scheduled || IsBlocked(j) || j.Attempt == 0 || j.StartByMs != 0) {
		return fmt.Errorf("job %d is %v, and has impossible checkpoints, children or costs", j.Id, j.State)
	}
	if r.Suspension != nil && m.missedWakeUp(j) {
		return fmt.Errorf("job %d is suspended, and has what it waits for", j.Id)
	}
	if awaitedQuota(j) != nil {
		d.quotaWaiters++
		if _, indexed := m.quotaWaiters.Get(quotaWaiterOf(j)); !indexed || j.DueMs == 0 {
			return fmt.Errorf("job %d waits for a quota, and nothing would resume it", j.Id)
		}
	}
	if replaced {
		return nil
	}
	tally(d.checkpoints, ownerOf(j), int64(r.Checkpoints))
	if r.Packed > 0 {
		tally(d.bytes, j.Id+packOwner, r.Bytes)
	} else {
		tally(d.bytes, ownerOf(j), r.Bytes)
	}
	tally(d.records, ownerOf(j), int64(r.Replay.GetRecords()))
	tally(d.replayBytes, ownerOf(j), r.Replay.GetBytes())
	tally(d.unfinished, originOf(j), int64(r.Children.GetUnfinished()))
	if r.Parent == 0 {
		return nil
	}
	return c.childJob(j)
}

func (m *machine) missedWakeUp(j *logv1.Job) bool {
	for signal := range m.checkpointsOf(j, signalCheckpoint) {
		if isSet(signal, j) && m.awaitsSignal(j, signal.Name) {
			return true
		}
	}
	return awaitsChildren(j) && !hasUnfinishedChildren(j) ||
		slices.ContainsFunc(j.Resume.Suspension.Watched, func(id uint64) bool { return m.attached[id].outcome != none })
}

func (c *check) childJob(j *logv1.Job) error {
	m, r, d, origin := c.m, j.Resume, &c.resume, originOf(j)
	want, outcome := attachment{}, m.placeStatus(j).outcome
	if d.children++; r.Attached {
		d.attached++
		want = attachment{r.Parent, outcome}
	}
	_, counted := m.parentOf(j)
	if counted && outcome == none {
		tally(d.unfinished, r.Parent, -1)
	}
	if m.attached[origin] != want || !contained(m.childIndex, edge{r.Parent, origin}) {
		return fmt.Errorf("child %d of job %d is indexed as %v", j.Id, r.Parent, m.attached[origin])
	}
	if v, reviewed := m.queuedVisit(r.Parent, reviewsChildren); counted != r.Attached && (counted || !reviewed || v.from > origin) {
		return fmt.Errorf("child %d of job %d is attached: %v", j.Id, r.Parent, r.Attached)
	}
	return nil
}

// checkResume proves that no checkpoint is left behind, and that every suspension can end.
func (c *check) checkResume() (err error) {
	m, d := c.m, &c.resume
	m.checkpoints.Scan(func(one *checkpoint) bool {
		c.bytes += sizeOf(one) + checkpointRecordBytes
		if one.Type < stepCheckpoint || one.Type > waitCheckpoint || checkCheckpoint(one.Type, one.Name, one.Value.Len()) != nil || one.Child > m.lastJob {
			err = fmt.Errorf("job %d has an impossible checkpoint", one.Owner)
		}
		if isPack(one) {
			tally(d.bytes, one.Owner, -sizeOf(one))
		} else if !m.isQueued(one.Owner, dropsCheckpoints) {
			tally(d.checkpoints, one.Owner, -1)
			tally(d.bytes, one.Owner, -sizeOf(one))
			g := growthOfSave{}.with(one, nil)
			tally(d.records, one.Owner, -int64(g.records))
			tally(d.replayBytes, one.Owner, -g.replay)
		}
		return err == nil
	})
	switch {
	case err != nil:
	case len(d.checkpoints)+len(d.bytes) > 0:
		err = fmt.Errorf("%d jobs count other checkpoints than are stored", max(len(d.checkpoints), len(d.bytes)))
	case len(d.records)+len(d.replayBytes) > 0:
		err = fmt.Errorf("%d jobs count other replay data than is stored", max(len(d.records), len(d.replayBytes)))
	case len(d.unfinished) > 0:
		err = fmt.Errorf("%d jobs count other unfinished children than they have", len(d.unfinished))
	case d.quotaWaiters != m.quotaWaiters.Len():
		err = fmt.Errorf("%d jobs wait for a quota, %d indexed", d.quotaWaiters, m.quotaWaiters.Len())
	case d.children != m.childIndex.Len() || d.attached != len(m.attached):
		err = fmt.Errorf("%d children, %d indexed; %d attached, %d indexed", d.children, m.childIndex.Len(), d.attached, len(m.attached))
	}
	return err
}
