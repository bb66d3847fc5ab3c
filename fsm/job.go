package fsm

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const (
	none      = logv1.State_STATE_UNSPECIFIED
	scheduled = logv1.State_STATE_SCHEDULED
	pending   = logv1.State_STATE_PENDING
	running   = logv1.State_STATE_RUNNING
	succeeded = logv1.State_STATE_SUCCEEDED
	failed    = logv1.State_STATE_FAILED
	timedOut  = logv1.State_STATE_TIMED_OUT
	cancelled = logv1.State_STATE_CANCELLED
)

// moves lists every legal move of a job, from the state in the index. From a final state there is none.
var moves = [...][]logv1.State{
	none:      {scheduled, pending},
	scheduled: {pending, timedOut, cancelled},
	pending:   {scheduled, running, timedOut, cancelled},
	running:   {scheduled, pending, succeeded, failed, timedOut, cancelled},
	succeeded: {},
	failed:    {},
	timedOut:  {},
	cancelled: {},
}

func isFinal(s logv1.State) bool { return jobstore.IsFinal(s) }

// checkMove panics for a move that is not in the table: an error value would let a corrupt replica go on.
func checkMove(j *logv1.Job, from, to logv1.State) {
	if from == to {
		return
	}
	for _, legal := range moves[from] {
		if legal == to {
			return
		}
	}
	panic(fmt.Sprintf("broken invariant: job %d moves from %v to %v", j.GetId(), from, to))
}

type jobRec = jobstore.Record

// put stores the new record in place of the old one (nil: a new job), and keeps the counts, the bytes, the board and the due times.
func (m *machine) put(old, rec *jobRec) {
	j, from := rec.Job, none
	q := m.liveQueue(j.Queue)
	m.recentQueue = q
	if m.observer != nil {
		m.observe(q, old, j)
	}
	if old != nil {
		from = old.Job.State
		q.counts[from]--
		q.countRetried(old.Job, -1)
		m.bytes -= old.Size()
		if rec.Finish != nil && rec.Finish != old.Finish { // a finish that is repeated gets the state to which it led
			rec.Finish.State = j.State
		}
	}
	checkMove(j, from, j.State)
	q.counts[j.State]++
	q.countRetried(j, 1)
	m.bytes += rec.Size()
	if from != j.State {
		m.leaveState(from, old)
		if j.State == pending {
			m.startsWaiting(q, j)
		}
		m.enterState(rec)
	}
	m.indexExtras(j)
	if j.MemoryBytes != 0 {
		m.indexRounded(j, from)
	}
	m.jobs.Set(rec)
}

func (m *machine) leaveState(from logv1.State, old *jobRec) {
	if (from == pending || from == scheduled) && old.Job.StartByMs != 0 {
		m.deadlines.Delete(stamp{old.Job.StartByMs, old.Job.Id})
	}
	switch from {
	case pending:
		m.forgetBypass(old.Job.Id)
		m.leaveBoard(old.Job)
		if old.Job.Arrival != 0 {
			m.board.SetArrival(JobID(old.Job.Id), 0)
		}
		if m.overtaken.Len()+m.limitHolds.Len() > 0 {
			m.forgetOvertaken(old.Job)
			m.handOnLimitHolds(old.Job)
		}
		m.countWaiting(old.Job, -1)
		m.unstampExclusions(old)
	case scheduled:
		if timers, at := m.timerOf(old.Job); timers != nil {
			timers.Delete(at)
		}
		m.liveQueue(old.Job.Queue).delay(old.Job, -1)
		if awaitedQuota(old.Job) != nil {
			m.quotaWaiters.Delete(quotaWaiterOf(old.Job))
		}
	}
}

func (m *machine) enterState(rec *jobRec) {
	j := rec.Job
	if j.StartByMs != 0 && (j.State == pending || j.State == scheduled) {
		m.deadlines.Set(stamp{j.StartByMs, j.Id})
	}
	switch j.State {
	case pending:
		if j.Arrival != 0 {
			m.board.SetArrival(JobID(j.Id), scheduler.Place(j.Arrival))
		}
		m.board.Add(boardJob(j))
		m.countWaiting(j, 1)
		m.stampExclusions(rec)
	case scheduled:
		if timers, at := m.timerOf(j); timers != nil {
			timers.Set(at)
		}
		m.liveQueue(j.Queue).delay(j, 1)
		if awaitedQuota(j) != nil {
			m.quotaWaiters.Set(quotaWaiterOf(j))
		}
	}
}

// timerOf returns the timer of a scheduled job and its timeline; nil: the job waits only for other jobs.
func (m *machine) timerOf(j *logv1.Job) (*timeline, stamp) {
	if isDelayed(j) {
		return &m.dues, stamp{j.DueMs, j.Id}
	}
	if at := SealBy(j); at != 0 {
		return &m.sealEnds, stamp{at, j.Id}
	}
	return nil, stamp{}
}

// isDelayed reports whether a job becomes pending at its due time.
func isDelayed(j *logv1.Job) bool {
	return j.State == scheduled && !mustWait(j) && (!awaitsChildren(j) || j.DueMs != 0)
}

func boardJob(j *logv1.Job) scheduler.Job {
	job := scheduler.Job{ID: JobID(j.Id), Queue: j.Queue, User: j.User, Priority: j.Priority, Place: scheduler.Place(j.Place),
		Size: scheduler.SizeOf(j.MemoryBytes), Coordinator: j.Coordinator, Due: j.FirstDueMs, Kind: j.Kind}
	if j.MemoryBytes == 0 && j.Limits == nil && j.Resume == nil {
		return job
	}
	if s := shapeOf(j); !s.isPlain() || j.Resume.GetResumes() {
		uses := s.uses()
		uses.Resumes = j.Resume.GetResumes()
		if s.limits != "" || s.affinity != "" {
			n := namedIn(j)
			uses.Flow, job.Key = &scheduler.Flow{Limits: n.limits, Affinity: s.affinity}, n.key
		}
		job.Shape = &uses
	}
	return job
}

// pend makes a job pending. rec is an edit of old that is not stored yet.
func (m *machine) pend(old, rec *jobRec, newPlace bool) {
	if isSuperseded(rec.Job) {
		m.cancelSuperseded(old, rec)
		return
	}
	if newPlace {
		m.lastPlace++
		rec.Job.Place, rec.Job.PlacedMs, rec.Job.Arrival = m.lastPlace, m.wall, 0
	}
	rec.Job.State = pending
	m.setDeadline(rec.Job)
	letGo(rec.Job)
	m.renewExclusions(rec)
	m.put(old, rec)
	m.noteReady(rec.Job.Id, rec.Job)
	m.jobEvent(JobReady, rec.Job)
}

// schedule makes a job wait for an instant.
func (m *machine) schedule(old, rec *jobRec, due int64) {
	if isSuperseded(rec.Job) {
		m.cancelSuperseded(old, rec)
		return
	}
	rec.Job.State, rec.Job.DueMs = scheduled, due
	letGo(rec.Job)
	m.put(old, rec)
}

// end makes a job final. What excluded workers from it is dropped. With no claim alive it settles at once.
func (m *machine) end(old, rec *jobRec, s logv1.State, claimLives bool) {
	rec.Job.State, rec.Job.FinishedMs = s, m.wall
	if rec.Job.Resume != nil {
		m.endResume(rec.Job)
	}
	m.stopRepairing(rec.Job)
	m.countFailedMember(rec.Job, 1)
	m.dropExclusions(rec)
	m.put(old, rec)
	if !claimLives {
		m.settle(rec)
	}
}

// settle is the moment when a job is final and its claim has ended: from now on it is history.
func (m *machine) settle(rec *jobRec) {
	j := rec.Job
	if m.isKept(j) {
		m.countKept(rec, 1)
	} else {
		m.addToHistory(rec)
	}
	q, u := m.liveQueue(j.Queue), m.userLive[j.User]
	m.countUnfinished(rec, q, u, -1)
	m.noteFreedQuotas(j)
	m.ledger.countFinished(rec, 1)
	m.userRests(u)
	if j.ScheduleId != 0 {
		m.instanceEnds(j)
	}
	m.countCoordinated(j, -1)
	if isLimited(j) {
		m.leaveLimits(j)
	}
	if holdsKey(j) {
		delete(m.uniques, uniqueOf(j))
	}
	m.startFollowUps(j)
}

// addToHistory hands a settled job over to retention.
func (m *machine) addToHistory(rec *jobRec) {
	j := rec.Job
	m.countHistory(rec, 1)
	m.history.Set(stamp{j.FinishedMs, j.Id})
	q := m.liveQueue(j.Queue)
	q.shelfOf(j).Set(stamp{j.FinishedMs, j.Id})
	m.indexRetention(j.Queue, q)
}

// takeFromHistory is the inverse of addToHistory.
func (m *machine) takeFromHistory(rec *jobRec) {
	j, q := rec.Job, m.liveQueue(rec.Job.Queue)
	m.countHistory(rec, -1)
	m.history.Delete(stamp{j.FinishedMs, j.Id})
	q.shelfOf(j).Delete(stamp{j.FinishedMs, j.Id})
	m.indexRetention(j.Queue, q)
}

// letGo clears what belongs to a run: the job waits again.
func letGo(j *logv1.Job) {
	j.Fence, j.Worker, j.Lane, j.StartedMs = 0, "", 0, 0
	if j.Resume.GetLive() != nil {
		editResume(j).Live = nil
	}
}
