package fsm

import (
	"github.com/tidwall/btree"

	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// JobID is a job's number, from the machine's own counter.
type JobID = scheduler.JobID

// Fence is a claim's number: the epoch above, a counter of 40 bits below. It only rises.
type Fence = scheduler.Fence

// SessionID is a session's number; never reused.
type SessionID uint64

// machine is the implementation of [Machine].
type machine struct {
	observer func(Transition) // see Observe
	// formerTurns is set only by tests, whose reference model takes turns as format version 9 does.
	formerTurns bool

	facts
	derived
	batch   current
	scratch []byte      // room for encoding; it says nothing
	parts   []claimPart // room of Apply: empty between two batches
	// room for the record of a new job and for one that is looked at: they say nothing.
	newJob, looked   jobstore.OwnRecord
	ending, deleting jobstore.FinishedRecord
	steps            []byte // of one of them
	// room for the next records of decisions, and for the events of the next batch.
	newDecisions []logv1.DecisionRecord
	events       []Event
	// streamHint is where the last search of streams ended. A search changes it, so reads must not use it.
	streamHint btree.PathHint
	snapshots  uint64 // how many were taken
}

// facts is what a snapshot holds. Values in the trees are immutable, and every tree copies in O(1).
type facts struct {
	epoch        uint32
	index        uint64
	wall, lease  int64 // milliseconds; both only rise, but for SetClock
	leadership   uint64
	monotonic    int64
	started      bool // a batch was applied, so leadership and monotonic mean something
	lastJob      uint64
	skippedJobs  uint64 // IDs up to lastJob that no job of this state ever had; 0 before rules 8
	clockSet     int64  // the time to which wall was last set back; 0 before rules 8
	lastPlace    uint64
	lastClaim    uint64 // counter below the epoch in a fence
	lastSession  uint64
	lastExcluded uint64
	finished     uint64             // finishes that were accepted, ever
	rules        uint32             // the highest of all batches; 1: there was none
	keyOffsets   []*logv1.KeyOffset // one for each epoch since ReplayRules; never changed in place
	settings     *logv1.Settings    // every field of defaultSettings is set

	queues   *btree.Map[string, *logv1.QueueRecord]
	jobs     *jobstore.Table
	claims   *btree.Map[uint64, claim] // by fence: the live ones
	sessions *btree.Map[uint64, *session]
	pulses   *btree.Map[uint64, *pulse] // of every live session; see also dropPulse
	ended    *btree.Map[uint64, *session]
	keys     *btree.Map[string, *logv1.KeyRecord] // by user, NUL, key; see idempotency.go
	keyLog   keyLog
	turns    *btree.BTreeG[turn]
	users    *btree.Map[string, int64] // idle since; 0: busy
	nodes    *btree.Map[string, *logv1.SetNode]
	depths   *btree.Map[string, HistoryDepth] // by queue; none is zero

	decisions *btree.Map[uint64, *logv1.DecisionRecord] // by fence, so by epoch and index too: the last ones
	chunks    *btree.BTreeG[piece]                      // (job, attempt, offset): output before the last piece of its stream
	streams   *btree.BTreeG[piece]                      // (job, attempt): the last piece, perhaps empty, of each attempt with output

	lastSchedule uint64
	lastTick     uint64                           // of waiting ticks and tick records together
	deletedRev   uint64                           // highest revision of all schedules that were deleted
	schedules    *btree.Map[string, *scheduleRec] // by name
	waiting      *btree.BTreeG[waitingTick]       // (schedule, line, number)
	ticks        *btree.BTreeG[*logv1.TickRecord] // (schedule, number): the newest of each schedule

	apiKeys *btree.Map[string, *logv1.ApiKey] // by name
	revoked *btree.Map[string, *logv1.ApiKey] // by name: only their quotas
	audit   *btree.BTreeG[*logv1.AuditRecord] // (index, place): the newest

	passed       *btree.Map[uint64, bypass]              // by job: pending ones that did not fit
	tracks       *btree.BTreeG[*track]                   // of live workers
	userSettings *btree.Map[string, *logv1.UserSettings] // by user; none is empty
	introduced   *btree.Map[string, string]              // the API key that chose the name, by user

	checkpoints *btree.BTreeG[*checkpoint] // (owner, type, name)

	flowFacts
	dependencyFacts

	clusterID, clusterName string   // empty until it is named; then they never change
	removed                []string // node ids, oldest first; the slice is never changed
}

// derived is rebuilt from facts on restore. No result depends on the order of its maps.
type derived struct {
	board     *scheduler.Board
	queueLive map[string]*queueLive
	// recentQueue is that of the last job that changed, or nil. See liveQueue.
	recentQueue *queueLive
	// deletedQueues of those in queueLive.
	deletedQueues int
	userLive      map[string]*userLive
	live          map[uint64]*sessionLive // keys = those of sessions
	byName        map[string]uint64       // live workers
	byClient      map[clientKey]uint64    // live sessions of other clients
	endedName     map[string][]uint64     // ended workers, rising
	cover         map[coverKey]int        // live, not draining workers by what they serve
	servers       *btree.BTreeG[server]   // the same workers, one by one
	excluded      *btree.BTreeG[lapse]
	finishes      fences           // of claims that ended by a finish
	kept          map[uint64]int64 // bytes of output that are kept, of jobs with a stream
	bytes         int64            // = sum of the sizes of jobs, answers, keys, output, schedules, ticks, API keys and audit records

	scheduleLive    map[uint64]*scheduleLive // keys = ids of the schedules
	pausedSchedules int
	schedulesOf     map[string]int           // schedules by the queue of their template
	fires           *btree.BTreeG[nameStamp] // (next fire, name) of schedules that are not paused
	stalled         *btree.Set[uint64]       // schedules whose waiting ticks could start: the bound of the last batch was reached

	leaseEnds   timeline // (end, fence)
	sessionEnds timeline // (end, session)
	dues        timeline // (due, job) of scheduled jobs that are not blocked
	exclEnds    timeline // (end, job) of pending jobs
	history     timeline // (finished, job) of final jobs without a live claim that no batch keeps
	keyEnds     *btree.BTreeG[nameStamp]
	idleEnds    *btree.BTreeG[nameStamp]
	retainEnds  *btree.BTreeG[nameStamp] // (when its oldest goes, queue)

	secrets    map[digest]string // key by the hash of its secret
	apiKeyLive map[string]*apiKeyLive
	apiKeyEnds *btree.BTreeG[nameStamp] // (when something of it ends next, key); all later than the wall clock after a batch

	coordinators *btree.Map[string, coordination]
	members      *btree.BTreeG[membership]

	owners    *owners  // of the history, before format version 10
	classes   *classes // of all settled jobs, since then
	evictions Evictions
	extras    *extrasIndex
	rounded   *btree.Set[uint64] // pending jobs that reserve more memory than they ask for

	ledger    *ledger
	deadlines timeline           // (start by, job) of scheduled and pending jobs
	holders   *btree.Set[uint64] // sessions with a hold
	suspects  *btree.Set[uint64] // sessions with a track that has a pause
	shutGates int                // closed queues, users, users in queues, and gates of limits
	sharing   int                // live workers whose lanes share memory or resources

	flowDerived
	dependencyDerived
}

// nameStamp orders by time, then by a unique name.
type nameStamp struct {
	at   int64
	name string
}

func nameStampLess(a, b nameStamp) bool { return a.at < b.at || a.at == b.at && a.name < b.name }

func newTree[T any](less func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})
}

func newMachine(store PayloadStore) *machine {
	m := &machine{facts: emptyFacts(1, store)}
	m.settings = defaultSettings()
	m.derived = m.emptyDerived()
	return m
}

func emptyFacts(epoch uint32, store PayloadStore) facts {
	return facts{
		epoch: epoch, rules: 1,
		queues: new(btree.Map[string, *logv1.QueueRecord]), jobs: newJobTable(store),
		claims: new(btree.Map[uint64, claim]), sessions: new(btree.Map[uint64, *session]), pulses: new(btree.Map[uint64, *pulse]),
		ended: new(btree.Map[uint64, *session]), keys: new(btree.Map[string, *logv1.KeyRecord]),
		turns: newTree(turnLess), users: new(btree.Map[string, int64]), nodes: new(btree.Map[string, *logv1.SetNode]),
		decisions: new(btree.Map[uint64, *logv1.DecisionRecord]), chunks: newTree(chunkLess), streams: newTree(streamLess),
		schedules: new(btree.Map[string, *scheduleRec]), waiting: newTree(waitingLess), ticks: newTree(tickLess),
		apiKeys: new(btree.Map[string, *logv1.ApiKey]), revoked: new(btree.Map[string, *logv1.ApiKey]), audit: newTree(auditLess),
		passed: new(btree.Map[uint64, bypass]), tracks: newTree(trackLess), userSettings: new(btree.Map[string, *logv1.UserSettings]),
		introduced: new(btree.Map[string, string]), flowFacts: emptyFlowFacts(), dependencyFacts: emptyDependencyFacts(),
		checkpoints: newTree(checkpointLess), keyLog: newKeyLog(), depths: new(btree.Map[string, HistoryDepth]),
	}
}

func (m *machine) emptyDerived() derived {
	board := scheduler.NewBoard(turnsOf{m}, m.defaultMode())
	if m.keepsTurns() {
		board.HonorQueueModes()
	}
	board.OnStand(func(id JobID) { m.noteReady(uint64(id), nil) })
	return derived{
		board: board, flowDerived: emptyFlowDerived(), dependencyDerived: emptyDependencyDerived(),
		queueLive: map[string]*queueLive{}, userLive: map[string]*userLive{}, live: map[uint64]*sessionLive{}, byName: map[string]uint64{},
		byClient: map[clientKey]uint64{}, endedName: map[string][]uint64{}, cover: map[coverKey]int{}, servers: newTree(serverLess),
		excluded: newTree(lapseLess), finishes: newFences(), kept: map[uint64]int64{},

		keyEnds: newTree(nameStampLess), idleEnds: newTree(nameStampLess), retainEnds: newTree(nameStampLess),
		scheduleLive: map[uint64]*scheduleLive{}, schedulesOf: map[string]int{}, fires: newTree(nameStampLess), stalled: new(btree.Set[uint64]),
		secrets: map[digest]string{}, apiKeyLive: map[string]*apiKeyLive{}, apiKeyEnds: newTree(nameStampLess),
		coordinators: new(btree.Map[string, coordination]), members: newTree(membershipLess),
		owners: newOwners(), classes: newClasses(), extras: newExtrasIndex(), rounded: new(btree.Set[uint64]),
		ledger: newLedger(), holders: new(btree.Set[uint64]), suspects: new(btree.Set[uint64]),
	}
}

func (m *machine) Epoch() uint32 { return m.epoch }

func (m *machine) AppliedIndex() uint64 { return m.index }

func (m *machine) Clocks() (wallMs, leaseMs int64) { return m.wall, m.lease }
