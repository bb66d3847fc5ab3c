package fsm

import (
	"fmt"
	"io"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

func restoreMachine(r io.Reader, store PayloadStore) (*machine, error) {
	d, err := newDecoder(r)
	if err != nil {
		return nil, err
	}
	m, names := &machine{facts: emptyFacts(0, store)}, new(jobstore.RecentNames)
	keys := &keyLoader{owners: map[keyOwner]*keysOwned{}}
	for last := kind(0); ; {
		k, body, err := d.next()
		if err != nil {
			return nil, err
		}
		if k == kindEnd {
			break
		}
		if k < last || (k == kindHeader) != (d.frames == 1) {
			return nil, d.damaged("a record is out of order")
		}
		last = k
		if err := m.load(k, body, names, keys); err != nil {
			return nil, d.damaged(err.Error())
		}
		if m.rules != d.version || k >= kindSchedule && d.version < 5 || k >= kindAPIKey && d.version < 7 || k >= kindBypass && d.version < 8 ||
			k >= kindOvertaken && d.version < formatBounds {
			return nil, d.damaged("its format version, snapshot version and records are inconsistent")
		}
	}
	if m.settings == nil {
		return nil, d.damaged("it has no header")
	}
	keys.finish(&m.keyLog)
	if m.rules == reopenedRules {
		m.rules = 5
	}
	if err := m.rebuild(); err != nil {
		return nil, d.damaged(err.Error())
	}
	if err := m.CheckInvariants(); err != nil {
		return nil, d.damaged(err.Error())
	}
	return m, nil
}

// reopenedRules stand in the snapshot of a state of rules 2 that commit e439b8b reopened in a cluster with a name. No batch has them.
const reopenedRules = 4

func decode[T proto.Message](body []byte, msg T) (T, error) {
	return msg, proto.UnmarshalOptions{DiscardUnknown: false}.Unmarshal(body, msg)
}

// load stores one record.
func (m *machine) load(k kind, body []byte, names *jobstore.RecentNames, keys *keyLoader) error {
	switch k {
	case kindHeader:
		h, err := decode(body, &logv1.HeaderRecord{})
		m.epoch, m.index, m.wall, m.lease = h.GetEpoch(), h.GetIndex(), h.GetWallMs(), h.GetLeaseMs()
		m.leadership, m.monotonic, m.started = h.GetLeadership(), h.GetMonotonicMs(), h.GetStarted()
		m.lastJob, m.lastPlace, m.lastClaim = h.GetLastJob(), h.GetLastPlace(), h.GetLastClaim()
		m.lastSession, m.lastExcluded, m.settings = h.GetLastSession(), h.GetLastExclusion(), h.GetSettings()
		m.finished, m.rules = h.GetFinished(), max(h.GetRules(), 1)
		m.lastSchedule, m.lastTick, m.deletedRev = h.GetLastSchedule(), h.GetLastTick(), h.GetDeletedRevision()
		m.clusterID, m.clusterName, m.removed = h.GetClusterId(), h.GetClusterName(), h.GetRemovedNodes()
		m.skippedJobs, m.clockSet, m.keyOffsets = h.GetSkippedJobs(), h.GetClockSetMs(), h.GetKeyOffsets()
		if m.skippedJobs > m.lastJob || m.clockSet < 0 || m.rules < 8 && (m.skippedJobs != 0 || m.clockSet != 0) {
			return fmt.Errorf("the header has %d skipped job IDs and a clock set to %d, which is impossible", m.skippedJobs, m.clockSet)
		}
		if h.GetRules() == 1 {
			return fmt.Errorf("the header explicitly records format version 1")
		}
		return err
	case kindQueue:
		q, err := decode(body, &logv1.QueueRecord{})
		if q.Settings == nil {
			q.Settings = &logv1.QueueSettings{}
		}
		m.loadDepth(q)
		m.queues.Load(q.GetName(), q)
		return err
	case kindUser:
		u, err := decode(body, &logv1.UserRecord{})
		m.users.Load(u.GetName(), u.GetIdleSinceMs())
		if u.GetBy() != "" {
			m.introduced.Load(u.GetName(), u.GetBy())
		}
		return err
	case kindJob, kindFinal:
		return m.loadJob(body, k == kindFinal, names)
	case kindKey:
		return keys.load(&m.facts, body)
	case kindSession, kindEnded:
		r, err := decode(body, &logv1.SessionRecord{})
		s := &session{id: r.GetId(), name: r.GetName(), nonce: r.GetNonce(), worker: r.GetWorker(), user: r.GetUser(), lanes: r.GetLanes(),
			scope: scheduler.NewPrefixScope(r.GetPrefix(), r.GetKinds(), r.GetQueues(), r.GetUsers()), capacity: capacityOf(r.GetMemoryBytes(), r.GetResources()),
			draining: r.GetDraining(), ended: r.GetEnded(), replaced: r.GetReplaced(), by: r.GetBy(), warm: r.GetWarm(), resumable: r.GetResumable()}
		if k == kindEnded {
			m.ended.Load(s.id, s)
			return err
		}
		m.sessions.Load(s.id, s)
		m.pulses.Load(s.id, &pulse{heard: r.GetHeardMs(), lowest: r.GetLowest()})
		return err
	}
	return m.loadMore(k, body)
}

func (m *machine) loadMore(k kind, body []byte) error {
	switch k {
	case kindClaim:
		c, err := decode(body, &logv1.ClaimRecord{})
		m.claims.Load(c.GetFence(), claim{job: c.GetJob(), session: c.GetSession(), lane: c.GetLane(), lease: c.GetLeaseMs(), ends: c.GetEndsMs(),
			runEnds: c.GetRunEndsMs(), charges: c.GetCharges()})
		return err
	case kindAnswer:
		a, err := decode(body, &logv1.AnswerRecord{})
		if err != nil || len(a.GetHash()) != len(digest{}) || a.GetResult() == nil {
			return fmt.Errorf("a stored response cannot be read")
		}
		r := &reply{result: a.GetResult(), hash: digest(a.GetHash()), bytes: answerBytes(a.GetResult())}
		m.loadAnswer(a.GetSession(), answer{a.GetNumber(), r.short()})
		return nil
	case kindTurn:
		t, err := decode(body, &logv1.TurnRecord{})
		m.turns.Load(turnOf(t))
		return err
	case kindNode:
		n, err := decode(body, &logv1.SetNode{})
		m.nodes.Load(n.GetId(), n)
		return err
	case kindDecision:
		d, err := decode(body, &logv1.DecisionRecord{})
		m.decisions.Load(d.GetFence(), d)
		return err
	case kindChunk, kindStream:
		r, err := decode(body, &logv1.ChunkRecord{})
		tree := m.chunks
		if k == kindStream {
			tree = m.streams
		}
		tree.Load(piece{job: r.GetJob(), attempt: r.GetAttempt(), offset: r.GetOffset(), data: m.jobs.Keep(jobstore.ValueOf(r.GetData()))})
		return err
	}
	return m.loadSchedules(k, body)
}

// rebuild makes everything derived from the facts: queues, sessions, jobs, then claims, so that gates close as they did.
func (m *machine) rebuild() error {
	m.derived, m.links = m.emptyDerived(), emptyLinks()
	m.queues.Scan(func(_ string, q *logv1.QueueRecord) bool { m.enlistQueue(q); return true })
	m.users.Scan(func(name string, since int64) bool {
		if since != 0 {
			m.idleEnds.Set(nameStamp{later(since, idleLife), name})
		}
		return true
	})
	if err := m.rebuildKeys(); err != nil {
		return err
	}
	m.sessions.Scan(func(_ uint64, s *session) bool { m.enlist(s); return true })
	m.ended.Scan(func(_ uint64, s *session) bool { m.noteEnded(s); return true })
	if err := m.rebuildFlow(); err != nil {
		return err
	}
	if err := m.rebuildSchedules(); err != nil {
		return err
	}
	m.rebuildOutput()
	m.rebuildCheckpoints()
	m.rebuildFollowUps()
	if err := m.rebuildJobs(); err != nil {
		return err
	}
	m.indexAllRetention()
	if err := m.rebuildClaims(); err != nil {
		return err
	}
	for _, a := range m.answers {
		m.bytes += a.bytes
	}
	m.keys.Scan(func(id string, k *logv1.KeyRecord) bool {
		m.keyEnds.Set(nameStamp{later(k.GetMadeMs(), keyLife), id})
		m.bytes += keyBytes(id)
		return true
	})
	m.bytes += m.keyLog.bytes()
	m.rebuildStalled()
	err := m.rebuildIsolation()
	m.rankOwners()
	m.batch = current{}
	return err
}

// restoring finds what many jobs have in common with one look for each job.
type restoring struct {
	m       *machine
	claimed map[uint64]bool // jobs whose claim lives
	queue   string          // of the last job
	live    *queueLive      // of that queue
	user    *userLive       // of the last unfinished job
}

// rebuildJobs makes what is derived of the jobs. Queues, users and schedules are there.
func (m *machine) rebuildJobs() (err error) {
	r := restoring{m: m, claimed: map[uint64]bool{}}
	m.userLive = make(map[string]*userLive, m.users.Len()-m.idleEnds.Len())
	m.users.Scan(func(name string, since int64) bool {
		if since == 0 {
			m.userLive[name] = &userLive{name: name}
		}
		return true
	})
	m.claims.Scan(func(_ uint64, c claim) bool { r.claimed[c.job] = true; return true })
	m.board.Reserve(len(m.userLive))
	for _, final := range []bool{false, true} {
		m.jobs.Scan(final, false, func(_ uint64, rec *jobRec) bool { err = r.enlist(rec); return err == nil })
		if err != nil {
			return err
		}
	}
	m.reshelveLinked()
	return nil
}

// enlist makes what is derived of one job.
func (r *restoring) enlist(rec *jobRec) error {
	m, j := r.m, rec.Job
	if r.live == nil || j.Queue != r.queue {
		r.queue, r.live = j.Queue, m.queueLive[j.Queue]
	}
	q := r.live
	if q == nil {
		return fmt.Errorf("job %d has no queue", j.Id)
	}
	q.counts[j.State]++
	q.countRetried(j, 1)
	m.bytes += rec.Size()
	for f := range rec.Finished {
		m.finishes.set(f.GetFence(), j.Id)
	}
	for _, x := range rec.Exclusions {
		m.excluded.Set(lapse{x.GetWorker(), x.GetAge(), j.Id})
	}
	settled := isFinal(j.State) && !r.claimed[j.Id]
	if j.Limits != nil || j.Lineage != nil || j.Resume != nil {
		if err := m.enlistDependencies(j, settled); err != nil {
			return err
		}
	}
	if settled {
		if m.isKept(j) {
			m.countKept(rec, 1)
		} else {
			m.history.Set(stamp{j.FinishedMs, j.Id})
			q.shelfOf(j).Set(stamp{j.FinishedMs, j.Id})
			m.countHistory(rec, 1)
		}
		m.ledger.countFinished(rec, 1)
		return nil
	}
	if r.user == nil || r.user.name != j.User {
		if r.user = m.userLive[j.User]; r.user == nil {
			return fmt.Errorf("the user of job %d is not busy", j.Id)
		}
	}
	r.user.busy++
	m.countUnfinished(rec, q, r.user, 1)
	if j.ScheduleId != 0 {
		m.instanceBegins(j)
	}
	m.countCoordinated(j, 1)
	if isLimited(j) {
		if err := m.checkGatesOf(j); err != nil {
			return err
		}
		m.countLimited(j, gateUse{jobs: 1})
	}
	m.enterState(rec)
	m.indexExtras(j)
	if j.MemoryBytes != 0 {
		m.indexRounded(j, j.State)
	}
	return nil
}

func (m *machine) rebuildClaims() (err error) {
	m.claims.Scan(func(fence uint64, c claim) bool {
		rec, ok := m.jobs.Find(c.job)
		if !ok || rec.Job.Fence != fence || rec.Job.State != running && rec.Job.State != cancelled {
			err = fmt.Errorf("claim %d has no running job", fence)
			return false
		}
		if s, live := m.sessions.Get(c.session); live && int64(c.lane) >= int64(len(s.lanes)) {
			err = fmt.Errorf("claim %d refers to a lane that its session does not have", fence)
			return false
		}
		if !isPossibleMeter(c, rec.Job) {
			err = fmt.Errorf("claim %d has an impossible meter", fence)
			return false
		}
		m.enlistClaim(fence, c, rec.Job)
		return true
	})
	m.sessions.Scan(func(id uint64, _ *session) bool { m.indexSession(m.live[id]); return true })
	return err
}

// loadSchedules stores one record of the kinds since version 5.
func (m *machine) loadSchedules(k kind, body []byte) error {
	switch k {
	case kindSchedule:
		r, err := decode(body, &logv1.ScheduleRecord{})
		m.schedules.Load(r.GetSchedule().GetName(), scheduleOf(r))
		return err
	case kindWaiting:
		r, err := decode(body, &logv1.WaitingTickRecord{})
		m.waiting.Load(waitingOf(r))
		return err
	case kindTick:
		r, err := decode(body, &logv1.TickRecord{})
		m.ticks.Load(r)
		return err
	case kindAPIKey:
		r, err := decode(body, &logv1.ApiKey{})
		m.apiKeys.Load(r.GetName(), r)
		return err
	case kindRevokedKey:
		r, err := decode(body, &logv1.ApiKey{})
		m.revoked.Load(r.GetName(), r)
		return err
	case kindAudit:
		r, err := decode(body, &logv1.AuditRecord{})
		m.audit.Load(r)
		return err
	case kindBypass:
		r, err := decode(body, &logv1.BypassRecord{})
		m.passed.Load(r.GetJob(), bypass{passed: r.GetPassedMs(), session: r.GetSession(), lane: r.GetLane(), forRate: r.GetForRate()})
		return err
	case kindTrack:
		r, err := decode(body, &logv1.TrackRecord{})
		m.tracks.Load(r)
		return err
	case kindUserSettings:
		r, err := decode(body, &logv1.UserSettingsRecord{})
		if r.GetSettings() == nil {
			return fmt.Errorf("the settings of user %q are empty", r.GetName())
		}
		m.userSettings.Load(r.GetName(), r.GetSettings())
		return err
	case kindEdge, kindFollowUp:
		return m.loadDependency(k, body)
	case kindCountedRetry, kindVisit, kindRepair:
		return m.loadRepair(k, body)
	case kindCheckpoint:
		return m.loadCheckpoint(body)
	}
	return m.loadFlow(k, body)
}

// rebuildSchedules makes what is derived of schedules and their ticks. The jobs come later.
func (m *machine) rebuildSchedules() (err error) {
	m.schedules.Scan(func(name string, r *scheduleRec) bool {
		if name == "" || r.id == 0 || m.scheduleLive[r.id] != nil {
			err = fmt.Errorf("schedule %q has no name, or shares the number %d with another schedule", name, r.id)
			return false
		}
		m.enlistSchedule(r)
		return true
	})
	m.waiting.Scan(func(t waitingTick) bool {
		live := m.scheduleLive[t.schedule]
		if live == nil {
			err = fmt.Errorf("a queued tick refers to schedule %d, which does not exist", t.schedule)
			return false
		}
		live.lines[t.line()]++
		m.bytes += waitingTickBytes
		return true
	})
	m.ticks.Scan(func(t *logv1.TickRecord) bool {
		live := m.scheduleLive[t.Schedule]
		if live == nil {
			err = fmt.Errorf("a tick refers to schedule %d, which does not exist", t.Schedule)
			return false
		}
		live.ticks++
		live.newest = t
		m.bytes += tickBytes(t)
		return true
	})
	return err
}

// rebuildStalled finds the schedules that the last pump left over. Instances must be counted before.
func (m *machine) rebuildStalled() {
	for id, live := range m.scheduleLive { // a set, so the order does not show
		if live.startable() {
			m.stalled.Insert(id)
		}
	}
}

// MostEpoch is the highest epoch: a fence has 63 bits.
const MostEpoch = 1<<23 - 1

const (
	firstMinute  = 1_767_225_600_000 / 60_000 // 2026-01-01 00:00 UTC, in minutes since 1970
	sparedEpochs = 1 << 16                    // kept for when the minutes have used up the others, in 2041
)

// NextEpoch is one for a cluster that is restored or recovered: larger than the old one, and than the minutes since 2026-01-01, so that one
// backup that is restored twice never gives a number twice (up to 2041; then only larger than the old one).
func NextEpoch(old uint32, nowMs int64) uint32 {
	minutes := min(max(nowMs/minutesMillis-firstMinute, 0), MostEpoch-sparedEpochs)
	return max(old, uint32(minutes)) + 1
}

// Reopening is what a state gets of the cluster in which it goes on.
type Reopening struct {
	// Epoch: higher than that of the state, at most MostEpoch. See NextEpoch.
	Epoch uint32
	// Nodes, ClusterID, ClusterName and Removed (oldest first, at most 1,024) replace those of the state; both names or neither.
	Nodes                  []*logv1.SetNode
	ClusterID, ClusterName string
	Removed                []string

	// NowMs is the current time in Unix milliseconds. The next job ID is derived from it, so that it
	// is above the IDs of a lost future that nobody knows. With 0, the clock skips no IDs.
	NowMs int64
	// Replaces is the state that the cluster has now, or nil if it is lost. Its rules, its index and
	// its counters are lower limits for the reopened state.
	Replaces *Snapshot
	// KeepKeys takes the API keys, the auth mode and the audit records from Replaces.
	KeepKeys bool
	// Auth sets the auth mode, unless it is unspecified. It needs rules 7.
	Auth logv1.Auth
	// Note is added to the audit records, with By as its author. It is ignored before rules 7.
	Note *logv1.Note
	By   string
}

func reopen(m *machine, o Reopening) (*machine, error) {
	if o.Epoch <= m.epoch || o.Epoch > MostEpoch {
		return nil, fmt.Errorf("the state's epoch cannot change from %d to %d: it must increase, up to %d", m.epoch, o.Epoch, MostEpoch)
	}
	nodes, err := nodesOf(o.Nodes)
	if err != nil {
		return nil, err
	}
	n := &machine{facts: m.Snapshot().facts}
	if err := n.rebuild(); err != nil {
		return nil, fmt.Errorf("the state cannot be reopened: %w", err)
	}
	n.endAll()
	n.epoch, n.lastClaim, n.started = o.Epoch, 0, false
	n.lastSession = max(n.lastSession, uint64(o.Epoch)<<fenceBits)
	n.nodes, n.clusterID, n.clusterName, n.removed = nodes, o.ClusterID, o.ClusterName, slices.Clone(o.Removed)
	if n.clusterID != "" || len(n.removed) > 0 {
		n.rules = max(n.rules, 5)
	}
	if err := n.carryOver(o); err != nil {
		return nil, fmt.Errorf("the state cannot be reopened: %w", err)
	}
	if m.rules < formatFull && n.rules >= formatFull {
		n.adoptClasses()
		n.raiseKeyLimit()
	}
	if m.rules < RepairRules && n.rules >= RepairRules {
		n.adoptLinks()
	}
	if err := n.rebuild(); err != nil { // instances may have ended: what waits behind them is found
		return nil, fmt.Errorf("the state cannot be reopened: %w", err)
	}
	if m.rules < 8 && n.rules >= 8 {
		n.countExactly()
		n.batch = current{}
	}
	if err := n.CheckInvariants(); err != nil {
		return nil, fmt.Errorf("the state cannot be reopened: %w", err)
	}
	return n, nil
}

func nodesOf(list []*logv1.SetNode) (*btree.Map[string, *logv1.SetNode], error) {
	nodes := new(btree.Map[string, *logv1.SetNode])
	for _, node := range list {
		if r := checkNode(node); r != nil || has(nodes, node.GetId()) || nodes.Len() >= mostNodes {
			return nil, fmt.Errorf("node %q is a duplicate, exceeds the node limit, or has an invalid value: %v", node.GetId(), r)
		}
		nodes.Set(node.GetId(), node)
	}
	return nodes, nil
}

// endAll ends every claim, oldest first, then every session. The steps say that the jobs were given back.
func (m *machine) endAll() {
	m.batch = current{rules: m.rules}
	for _, fence := range m.claims.Keys() {
		m.giveBack(fence)
	}
	for _, s := range m.sessions.Values() {
		m.close(s, false)
	}
	m.batch = current{}
}

// loadJob stores the record of a job.
func (m *machine) loadJob(body []byte, final bool, names *jobstore.RecentNames) error {
	rec := m.newJob.Empty()
	r := &logv1.JobRecord{Job: rec.Job}
	if !jobstore.ReadJobRecord(body, r, names) {
		rec = m.newJob.Empty()
		r = &logv1.JobRecord{Job: rec.Job}
		if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(body, r); err != nil {
			return err
		}
	}
	j := rec.Job
	if j.State <= none || j.State > cancelled || j.Rounding < powerOfTwo || j.Rounding > fourBits || isFinal(j.State) != final || m.jobs.Has(j.Id) {
		return fmt.Errorf("the record of job %d is empty, is a duplicate, or has the wrong state", j.GetId())
	}
	rec.Payload, rec.Exclusions, rec.Finish, rec.Steps, rec.Earlier = len(j.Payload), r.GetExclusions(), r.GetFinish(), r.GetSteps(), jobstore.FinishesBefore(r.GetEarlier())
	rec.Errors = r.GetErrors()
	if jobstore.KeepsDecoded(rec) {
		rec = rec.Edit()
		rec.Steps = slices.Clone(rec.Steps)
	}
	m.jobs.Set(rec)
	return nil
}
