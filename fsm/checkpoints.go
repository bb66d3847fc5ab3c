package fsm

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// A checkpoint is a step, a cursor, a child or a signal. Checkpoints are stored apart from their job,
// under an owner: the job's origin, or its latest fresh retry. A retry in place therefore inherits them
// without a copy, and only the current job of the place counts them.

// ResumeRules is the first format version with checkpoints, children, signals and recorded costs.
const ResumeRules = formatBounds

const (
	stepCheckpoint   = logv1.CheckpointType_CHECKPOINT_TYPE_STEP
	cursorCheckpoint = logv1.CheckpointType_CHECKPOINT_TYPE_CURSOR
	childCheckpoint  = logv1.CheckpointType_CHECKPOINT_TYPE_CHILD
	signalCheckpoint = logv1.CheckpointType_CHECKPOINT_TYPE_SIGNAL
)

func checkpointLess(a, b *checkpoint) bool {
	if a.Owner != b.Owner {
		return a.Owner < b.Owner
	}
	return a.Type < b.Type || a.Type == b.Type && strings.Compare(a.Name, b.Name) < 0
}

// sizeOf is what a checkpoint counts toward the limit of its job and toward quotas. It is 0 for nil.
func sizeOf(c *checkpoint) int64 {
	if c == nil {
		return 0
	}
	return int64(CheckpointOverhead + len(c.Name) + c.Value.Len() + len(c.Parent) + c.Output.Len() + awaitedChildBytes*len(c.Children))
}

func ownerOf(j *logv1.Job) uint64 { return cmp.Or(j.Resume.GetOwner(), originOf(j)) }

// editResume gives an edit its own copy of the field, which may then be changed. The messages that
// the copy refers to are still shared.
func editResume(j *logv1.Job) *logv1.Resume {
	r := j.Resume
	j.Resume = &logv1.Resume{Owner: r.GetOwner(), Checkpoints: r.GetCheckpoints(), Bytes: r.GetBytes(), Resumes: r.GetResumes(),
		Children: r.GetChildren(), Suspension: r.GetSuspension(), FailedChild: r.GetFailedChild(), Parent: r.GetParent(), Name: r.GetName(),
		Depth: r.GetDepth(), Attached: r.GetAttached(), Costs: r.GetCosts(), TotalCost: r.GetTotalCost(), Replay: r.GetReplay(),
		Finishing: r.GetFinishing(), FullQuota: r.GetFullQuota(), Live: r.GetLive(), FailedStep: r.GetFailedStep(), RewoundBy: r.GetRewoundBy(),
		Packed: r.GetPacked()}
	return j.Resume
}

// checkpointOf returns nil if the job has no such checkpoint.
func (f *facts) checkpointOf(j *logv1.Job, of logv1.CheckpointType, name string) *checkpoint {
	c, _ := f.checkpoints.Get(&checkpoint{Owner: ownerOf(j), Type: of, Name: name})
	return c
}

func checkCheckpoint(of logv1.CheckpointType, name string, size int) *logv1.Refusal {
	if size > MaxCheckpointValueBytes {
		return invalid("value", strconv.Itoa(size), "at most 262144 bytes")
	}
	if of >= errorCheckpoint {
		return checkText("name", name, 1, MaxReplayNameBytes)
	}
	return checkText("name", name, 1, MaxCheckpointNameBytes)
}

func (m *machine) checkSave(s *logv1.SaveCheckpoints) *logv1.Refusal {
	if n := len(s.GetCheckpoints()); n > MaxJobsAtOnce {
		return invalid("checkpoints", strconv.Itoa(n), "at most 1000")
	}
	type key struct {
		of   logv1.CheckpointType
		name string
	}
	seen := map[key]bool{}
	for _, c := range s.GetCheckpoints() {
		k := key{c.GetType(), c.GetName()}
		switch {
		case k.of != stepCheckpoint && k.of != cursorCheckpoint && (k.of != errorCheckpoint || m.rules < ReplayRules):
			return invalid("type", k.of.String(), "a step or a cursor")
		case seen[k]:
			return invalid("name", k.name, "each name once in a request")
		}
		duration := c.GetDurationMs()
		refusal := firstOf(checkCheckpoint(k.of, k.name, len(c.GetValue())), within("duration_ms", &duration, 0, mostMillis),
			checkCount("output", len(c.GetOutput()), MaxCheckpointValueBytes), checkCall(c.GetParent(), c.GetIdleMs()))
		if refusal != nil {
			return refusal
		}
		seen[k] = true
	}
	return firstOf(within("cost", s.Cost, 0, MaxAmount), checkReplay(s), checkRunning(s.GetRunning()))
}

// resumingClaim finds a live claim of a session, which has thereby shown that it can resume jobs.
func (m *machine) resumingClaim(session, fence uint64) (claim, *jobRec, *logv1.Refusal) {
	s, refusal := m.touch(session)
	if refusal != nil {
		return claim{}, nil, refusal
	}
	c, rec, ok := m.held(s.id, fence)
	if !ok {
		return claim{}, nil, refuse(logv1.Reason_REASON_LOST_CLAIM, "fence", number(fence))
	}
	m.markResumable(s)
	return c, rec, nil
}

// markResumable lets a live worker get jobs that have checkpoints.
func (m *machine) markResumable(s *session) {
	if s.resumable || !s.worker {
		return
	}
	changed := *s
	changed.resumable = true
	m.covers(s, -1)
	m.replaceSession(&changed)
	m.covers(&changed, 1)
	m.batch.out.Rescan = true
}

// DropResumable removes a worker's declaration from a command, for a log before ResumeRules. The
// worker repeats it in each heartbeat, so it need not restart after an upgrade.
func DropResumable(c *logv1.Command) {
	if r := c.GetRegister(); r.GetResumable() {
		r.Resumable = false
	} else if h := c.GetHeartbeat(); h.GetResumable() {
		h.Resumable = false
	}
}

func (m *machine) saveCheckpoints(s *logv1.SaveCheckpoints, res *logv1.Result) {
	if res.Refusal = m.checkSave(s); res.Refusal != nil {
		return
	}
	if s.GetBusyMs() != 0 {
		m.reportBusy(s, res)
		return
	}
	c, old, refusal := m.resumingClaim(s.GetSession(), s.GetFence())
	if res.Refusal = refusal; refusal != nil {
		return
	}
	if s.GetStartsStep() && len(s.GetCheckpoints()) == 0 {
		if old, res.Refusal = m.postponeFirstStep(s.GetFence(), c, old); res.Refusal != nil {
			return
		}
	}
	m.renew(s.GetFence(), c, old)
	m.noteProgress(s, old.Job)
	if cost, reported := costOf(old.Job, old.Job.Attempt); s.Cost != nil && (!reported || s.GetCost() > cost) {
		rec := old.Edit()
		recordCost(rec.Job, s.GetCost())
		m.put(old, rec)
		old = rec
	}
	old = m.noteRunning(old, s)
	out := &logv1.SaveResult{Cancelled: old.Job.State == cancelled, Replay: m.rules >= ReplayRules}
	if out.Replay {
		out.Grant = m.meterSave(s, old.Job)
		out.Orders = make([]uint64, len(s.GetCheckpoints()))
	}
	if m.rules >= formatFull && !out.Cancelled && old.Job.Resume.GetResumes() && (s.GetStartsStep() || len(s.GetCheckpoints()) > 0) {
		// The worker releases the job. Ending its claim here would lose the steps that are running.
		_, out.UsedUp = m.admitAttempt(old)
	}
	// A cancelled attempt can outlive its job's place, and then saves for the retry that waits for it.
	if heir, ok := m.current(c.job); ok && (heir.Job.Id == c.job || !isFinal(heir.Job.State) && keyOwnerOf(heir.Job) == keyOwnerOf(old.Job)) {
		if out.Replay {
			res.Refusal = m.saveInOrder(heir, old.Job, s, out)
		} else {
			res.Refusal = m.saveFor(heir, old.Job, s)
		}
	}
	if res.Refusal == nil {
		res.Value = &logv1.Result_Save{Save: out}
	}
}

// saveFor stores all checkpoints of a command for a current job, or none. saver is the job of the claim.
func (m *machine) saveFor(old *jobRec, saver *logv1.Job, s *logv1.SaveCheckpoints) *logv1.Refusal {
	var list []*checkpoint
	var added uint32
	var grown int64
	for _, n := range s.GetCheckpoints() {
		was := m.checkpointOf(old.Job, n.GetType(), n.GetName())
		if was == nil {
			added++
		} else if was.Job == saver.Id && was.Attempt == saver.Attempt && was.Sequence > s.GetSequence() {
			continue
		}
		c := &checkpoint{Type: n.GetType(), Name: n.GetName(), Value: jobstore.ValueOf(n.GetValue()), Job: saver.Id, Attempt: saver.Attempt,
			Sequence: s.GetSequence(), DurationMs: n.GetDurationMs()}
		list, grown = append(list, c), grown+sizeOf(c)-sizeOf(was)
	}
	firstStep := s.GetStartsStep() && !old.Job.Resume.GetResumes()
	if refusal := m.roomForCheckpoints(old.Job, added, grown); refusal != nil || len(list) == 0 && !firstStep {
		return refusal
	}
	rec := old.Edit()
	m.storeCheckpoints(rec.Job, list...)
	m.put(old, rec)
	return nil
}

// withinCheckpointLimits checks more checkpoints against the limits of one job.
func withinCheckpointLimits(j *logv1.Job, added uint32, grown int64) *logv1.Refusal {
	r := j.Resume
	switch count, bytes := r.GetCheckpoints()-r.GetReplay().GetRecords(), r.GetBytes()-r.GetReplay().GetBytes(); {
	case added > 0 && count+added > MaxCheckpoints:
		return checkpointLimit(j, "count", int64(count+added), MaxCheckpoints)
	case grown > 0 && bytes+grown > MaxCheckpointBytes:
		return checkpointLimit(j, "bytes", bytes+grown, MaxCheckpointBytes)
	}
	return nil
}

func checkpointLimit(j *logv1.Job, limit string, value, most int64) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_CHECKPOINT_LIMIT, "job", number(j.Id), "limit", limit, "value", decimal(value), "most", decimal(most))
}

// roomForCheckpoints checks more checkpoints against every limit.
func (m *machine) roomForCheckpoints(j *logv1.Job, added uint32, grown int64) *logv1.Refusal {
	if refusal := withinCheckpointLimits(j, added, grown); refusal != nil {
		return refusal
	}
	return m.quotaForCheckpoints(j, added, grown)
}

// quotaForCheckpoints counts only other checkpoints against quotas and the reserve, so that a backlog
// cannot block the jobs that would drain it.
func (m *machine) quotaForCheckpoints(j *logv1.Job, added uint32, grown int64) *logv1.Refusal {
	if grown <= 0 {
		return nil
	}
	who, size := m.partyOf(nil, j.By, j.User), grown+int64(added)*checkpointRecordBytes
	if m.rules >= formatFull {
		percent := int64(savePercent)
		if j.Resume.GetFinishing() {
			percent = finishPercent
		}
		return firstOf(m.withinAllowances(j, who.key, grown, percent), m.roomForStarted(who, size, percent))
	}
	ofUser, ofKey := m.ledger.checkpoints[extrasHolder{byUser, j.User}], m.ledger.checkpoints[extrasHolder{byKey, keyName(j.By)}]
	refusal := firstOf(m.withinAllowances(j, who.key, grown, beginPercent), m.roomForBytes(who, size))
	used, most := m.usedFor(who, inBytes), m.settings.GetMaxStateBytes()
	if refusal != nil || !m.reachesReserve(used, size, most) {
		return refusal
	}
	if refusal = m.keepReserve(limitBytes, used, most, "user", j.User, ofUser, grown); refusal != nil || who.key == nil {
		return refusal
	}
	return m.keepReserve(limitBytes, used, most, "key", who.key.GetName(), ofKey, grown)
}

// storeCheckpoints completes and stores checkpoints for the edit of a current job that has not settled.
func (m *machine) storeCheckpoints(j *logv1.Job, list ...*checkpoint) {
	var g growthOfSave
	for _, c := range list {
		c.Owner, c.SavedMs = ownerOf(j), cmp.Or(c.SavedMs, m.wall)
		was, _ := m.checkpoints.Set(c)
		m.keepValues(c, was)
		g = g.with(c, was)
	}
	m.countSaved(j, g, 1)
}

// changeCheckpoint replaces a stored checkpoint of an edit with a changed copy.
func (m *machine) changeCheckpoint(j *logv1.Job, c *checkpoint, change func(*checkpoint)) {
	c = c.clone()
	change(c)
	m.storeCheckpoints(j, c)
}

func (m *machine) removeCheckpoint(j *logv1.Job, c *checkpoint) {
	m.deleteCheckpoint(c)
	m.countSaved(j, growthOfSave{}.with(c, nil), -1)
}

// countSaved counts checkpoints that were stored or, with a sign of -1, removed.
func (m *machine) countSaved(j *logv1.Job, g growthOfSave, sign int64) {
	if g.records != 0 || g.replay != 0 {
		r := editReplay(j)
		r.Records, r.Bytes = uint32(int64(r.Records)+sign*int64(g.records)), r.Bytes+sign*g.replay
	}
	r := editResume(j)
	r.Resumes, r.Checkpoints, r.Bytes = true, uint32(int64(r.Checkpoints)+sign*int64(g.count)), r.Bytes+sign*g.bytes
	m.bytes += sign * (g.bytes + int64(g.count)*checkpointRecordBytes)
	m.ledger.countCheckpoints(j, sign*g.bytes)
	m.noteCounts(j.Id)
}

// dropCheckpoints deletes the checkpoints that a job counts, or starts to.
func (m *machine) dropCheckpoints(j *logv1.Job) (work int) {
	switch n := int(j.Resume.GetCheckpoints()); {
	case j.Resume.GetPacked() > 0:
		work, _ = m.deleteCheckpoints(j.Id+packOwner, int(j.Resume.Packed))
	case n > maxInlineDrops:
		m.pushVisit(visit{kind: dropsCheckpoints, status: status{origin: ownerOf(j)}})
	case n > 0:
		work, _ = m.deleteCheckpoints(ownerOf(j), n)
	}
	return work
}

// deleteCheckpoints deletes up to most checkpoints of an owner, and reports whether none is left.
func (m *machine) deleteCheckpoints(owner uint64, most int) (deleted int, done bool) {
	for from := (&checkpoint{Owner: owner}); ; deleted++ {
		var first *checkpoint
		m.checkpoints.Ascend(from, func(c *checkpoint) bool {
			first = c
			return false
		})
		if done = first == nil || first.Owner != owner; done || deleted == most {
			return deleted, done
		}
		m.deleteCheckpoint(first)
		m.bytes -= sizeOf(first) + checkpointRecordBytes
	}
}

// endResume is for the edit of a job that becomes final.
func (m *machine) endResume(j *logv1.Job) {
	if r := j.Resume.GetReplay(); j.State == failed && r.GetSpared() { // or a manual retry would only repeat the failure
		editReplay(j).Spared = false
		m.forgetErrors(j, anyCheckpoint)
	}
	r := editResume(j)
	if r.Suspension = nil; j.State != cancelled { // a cancelled attempt can still save steps
		r.Live = nil
	}
	switch {
	case j.State != succeeded:
	case m.rules >= ReplayRules:
		if r.FailedStep = ""; r.Checkpoints > 0 && !m.liveQueue(j.Queue).rec.GetSettings().GetKeepStepValues() {
			m.packCheckpoints(j)
			m.ledger.countCheckpoints(j, j.Resume.Bytes-r.Bytes)
		}
	default:
		m.dropCheckpoints(j)
		m.ledger.countCheckpoints(j, -r.Bytes)
		r.Checkpoints, r.Bytes, r.Replay = 0, 0, nil
	}
}

// inheritedResume returns what the retry with this ID takes over from the job that it replaces, or nil.
func inheritedResume(was *logv1.Job, id uint64, fresh bool) *logv1.Resume {
	r := was.Resume
	next := &logv1.Resume{Parent: r.GetParent(), Name: r.GetName(), Depth: r.GetDepth(), Attached: r.GetAttached()}
	switch {
	case fresh:
		next.Owner = id
	case r.GetOwner() != 0 || r.GetResumes() || r.GetParent() != 0:
		next.Owner, next.Checkpoints, next.Bytes, next.Resumes, next.Children = r.Owner, r.Checkpoints, r.Bytes, r.Resumes, r.Children
		next.Replay, next.RewoundBy = inheritedReplay(r.Replay), r.RewoundBy
	default:
		return nil
	}
	return next
}

// putReplaced stores the edit of a job that a retry has replaced. It no longer counts its checkpoints.
func (m *machine) putReplaced(old, rec *jobRec) {
	j, bytes := rec.Job, old.Job.Resume.GetBytes()
	if j.Resume != nil {
		r := editResume(j)
		r.Checkpoints, r.Bytes, r.Replay, r.Attached = 0, 0, nil, false
	}
	m.put(old, rec)
	switch {
	case bytes == 0:
	case !m.isSettled(j):
		m.ledger.countCheckpoints(j, -bytes)
	case m.keptByTime.Has(stamp{j.FinishedMs, j.Id}):
		m.ledger.countOutput(j, -bytes)
		m.countKept(old, -1)
		m.countKept(rec, 1)
	default:
		m.ledger.countOutput(j, -bytes)
		m.takeFromHistory(old)
		m.addToHistory(rec)
	}
}
