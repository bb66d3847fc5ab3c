package fsm

// This file has the numbers that decide what a log entry does. A node that replays a log with
// another value reaches another state or returns other results, so never change one. New behavior
// needs a new format version and a constant of its own: see docs/extending.md#change-stored-data.
//
// Packages scheduler and jobstore have a file of the same name. Constants that affect only reads,
// the API or memory layout are declared where they are used. Lengths are bytes, and times
// milliseconds.

// Work budgets of one log entry. Later entries do the rest.
const (
	// mostTimers is how many timers of one kind an entry runs. One entry creates far fewer.
	mostTimers = 4096
	// mostPumped is how many waiting ticks an entry starts or drops. One entry creates fewer: its
	// 256 KiB hold at most 29,000 times for catching up or backfilling.
	mostPumped = 65_536
	// maxRoundedLooks is how many jobs with rounded memory an entry checks because they became
	// pending, and how many more because a second has passed.
	maxRoundedLooks = 256
	// maxExtrasDrops bounds the work for one holder of one job whose output or error grew.
	maxExtrasDrops = 4096

	// maxFollowUpWork is how many dependents and members an entry visits. A visit can cancel a job,
	// so this is about the work of the largest enqueue.
	maxFollowUpWork = 1024
	// followUpTurn is how many of them one follow-up visits before it goes to the end of the list,
	// so that a large batch does not hold up the dependencies of others.
	followUpTurn = 128
	// An automatic retry counts as retryWork visits, and one more for each retryBytesPerWork of its
	// payload.
	retryWork         = 4
	retryBytesPerWork = 4 << 10
	// itemsPerWeight is how many prerequisites, output parts or fire times cost as much as one
	// visit or one simple command. checkpointsPerWeight is the same for saving or deleting
	// checkpoints.
	itemsPerWeight       = 16
	checkpointsPerWeight = 4
	// maxInlineReleases is how many prerequisites a job releases without a follow-up.
	maxInlineReleases = 4
	// maxInlineDrops is how many checkpoints are deleted without a follow-up.
	maxInlineDrops = 16
	// maxToldBatches is how many levels of nested batches a retry reopens without a follow-up.
	maxToldBatches = 8
)

// Work budgets of one command or one decision.
const (
	// maxDeleteWork is the number of jobs and pieces of output after which a command stops
	// deleting.
	maxDeleteWork = 4096
	// maxExpiredInClaim is how many overdue picks a claim expires when the timers have fallen
	// behind. It then returns no job, and the next entry continues.
	maxExpiredInClaim = 16
	// maxOverdueLooks is how many jobs a claim looks at that are overdue after affinity_wait.
	maxOverdueLooks = 64
	// maxScarceLimits is how many scarce limits a claim looks at.
	maxScarceLimits = 8
	// maxServerLooks bounds a search among the workers that serve the same queue, user and scope.
	maxServerLooks = 256
	// maxWitnesses is how many healthy workers a back-off looks at.
	maxWitnesses = 64
	// maxOwnerLooks is how many of the largest keys, and of the largest users of each, an eviction
	// considers before it takes from the one with the oldest job.
	maxOwnerLooks = 16
	// maxSeparateRetries is how many separate retries a repair follows from the job that it names.
	maxSeparateRetries = 16
	// backoffStepsBound is the attempt after which a job's retry delay stops growing.
	backoffStepsBound = 1024
)

// Limits of what callers send, for the API and the machine alike.
const (
	MaxPayloadBytes   = 1 << 20 // of a payload or a result
	MaxErrorBytes     = 16 << 10
	MaxKeyBytes       = 256  // of an idempotency key
	MaxJobsAtOnce     = 1000 // that one command enqueues, cancels or retries
	MaxFences         = 4096 // in one heartbeat or release
	MaxKinds          = 1000 // that a worker names
	MaxMemoryBytes    = 1 << 62
	MinLeaseMs        = 3000
	MinHeartbeatMs    = 1000
	MaxAppendParts    = 1024    // in one call that appends output
	MaxAppendBytes    = 1 << 20 // in one call that appends output, or with a finish
	MaxProgressBytes  = 1 << 10 // of the message
	MaxNeeds          = 4       // counted resources that a job names
	MaxResources      = 16      // counted resources that a worker declares
	MaxPrefixBytes    = 32      // of an API key's prefix
	MaxReservePercent = 50
	MaxTraceBytes     = 512 // of a traceparent, and of a tracestate
	MaxLimits         = 1000
	MaxJobLimits      = 3                 // that a job or a queue names: one per cluster, user and key
	MaxLimitKeyBytes  = 256               // a key has no control characters; a limit's name is like a coordinator's
	MaxLimitQueues    = 64                // to which a limit is restricted
	MaxAmount         = 1_000_000_000_000 // of a cost, a rate, a burst and max_running
	MaxPeriodMs       = 366 * 24 * 3600 * 1000
	MaxLimitKeys      = 1_000_000 // users and keys that all limits track together
	MaxWeight         = 1000
	MaxWarm           = 8
	MostOutputBytes   = 64 << 20 // the highest max_output_bytes
)

// The machine's side of limits that the API draws tighter. The API's side is in limits.go.
const (
	mostName          = 256  // of a kind, a user, a worker, the key of a label
	mostText          = 4096 // of the value of a label
	mostAddress       = 4096 // of a node
	mostLabels        = 64
	mostAttempts      = 1<<31 - 1
	mostFactorPercent = 1_000_000 // of a back-off
	mostMillis        = int64(1) << 53
)

// Limits of dependencies, checkpoints, children and signals.
const (
	// MaxAfter is how many jobs one job can name in its option after.
	MaxAfter = 100
	// SealWithinMs is how long after its enqueue an unsealed batch expires.
	SealWithinMs = 24 * 60 * 60 * 1000

	MaxCheckpointNameBytes  = 128
	MaxCheckpointValueBytes = 256 << 10
	// MaxCheckpoints and MaxCheckpointBytes bound one job. The latter includes names and
	// CheckpointOverhead.
	MaxCheckpoints     = 10_000
	MaxCheckpointBytes = 2 << 20
	CheckpointOverhead = 64
	// MaxChildDepth is how many ancestors a job can have.
	MaxChildDepth = 32
	// MaxSignalTimeoutMs is the longest wait for a signal.
	MaxSignalTimeoutMs = 30 * 24 * 60 * 60 * 1000
)

// How much of max_state_bytes, or of a byte quota, started work can take, in percent.
const (
	beginPercent    = 100 // for a job's first step or child, and for output
	continuePercent = 125 // for another step or attempt of every job; beyond it, of only a few
	savePercent     = 175 // for a checkpoint or a child
	finishPercent   = 200 // for those of the few, so that the others cannot take the space to finish
	// Those few are one for each bytesPerFinisher of the limit, so their checkpoints take at most an eighth.
	bytesPerFinisher = 8 * MaxCheckpointBytes
)

// Limits of what a handler's replay needs.
const (
	// MaxReplayRecords and MaxReplayBytes bound the errors, waits and saved output of one job. Output
	// and errors can fill only these percentages, and freeReplayBytes are accepted beyond any quota.
	MaxReplayRecords = 30_000
	MaxReplayBytes   = 8 << 20
	outputPercent    = 50
	errorsPercent    = 75
	freeReplayBytes  = 16 << 10
	// MaxReplayNameBytes has room for the name of a step or a signal after a prefix.
	MaxReplayNameBytes = 160
	// MaxRunningSteps is how many steps a job shows as running.
	MaxRunningSteps = 8
	// A pack of a succeeded job's checkpoints ends once it has packBytes. Packing packedPerWeight of them
	// is one unit of work.
	packBytes       = 32 << 10
	packedPerWeight = 16
	// A wait counts awaitedChildBytes for each child, which bounds the work of a poll.
	awaitedChildBytes = 32
	// A job with more concurrent waits for children than maxWatchedChildren waits for all children.
	maxWatchedChildren = 100
	maxOtherSignals    = 7
	// If a handler was busy after its waits had raised, their hold grows by minHoldMs and holdFactor
	// times that long, up to maxHoldMs. It ends holdMarginMs before max_run.
	minHoldMs    = 1000
	holdFactor   = 10
	maxHoldMs    = 24 * 60 * 60 * 1000
	holdMarginMs = 3000
	// MaxLateBusyMs limits how long after a suspension a branch that has outlived its handler counts.
	// One that is later is probably a timer, which would occupy a slot for hours.
	MaxLateBusyMs = 60_000
	// A job's attempts are renewed baseRenewals times, and once more for each checkpointsPerRenewal.
	baseRenewals          = 100
	checkpointsPerRenewal = 10
	// keyOffsetRange keeps the number in a step's key exact as a double.
	keyOffsetRange = 1 << 52
)

// Limits of schedules.
const (
	// MaxScheduleNameBytes holds for the names of groups and coordinators too.
	MaxScheduleNameBytes = 128
	MaxSpecBytes         = 256
	MaxZoneBytes         = 64
	MaxDescriptionBytes  = 1 << 10
	MaxInstances         = 1000
	MaxCatchUp           = 1000 // ticks of a schedule that are caught up or backfilled at a time
	MaxQueuedTicks       = 100  // of a schedule that wait with overlap queue

	mostDues = 1024 // in one Fire
)

// Limits of API keys.
const (
	MaxAPIKeys      = 10_000
	MaxKeyNameBytes = 64
	MaxKeyValues    = 1000 // users, queues or kinds that a key names
	MaxKeyUses      = 1000 // in one command
	mostSecrets     = 2    // that last; two while the key is rotated
	mostBrowsers    = 32   // secrets that are sessions of browsers
	mostEndingBytes = 16
	mostNoteParams  = 64
)

// Limits of the machine alone.
const (
	mostLanes    = 64
	mostChain    = 64
	mostNodes    = 1000
	mostProgress = 1_000_000 // parts per million
	// mostOpen is how many numbers of a session may be unanswered.
	mostOpen = 1024
	// maxSessionAnswerBytes is more than mostOpen answers of single enqueues take.
	maxSessionAnswerBytes = 512 << 10
	// mostExclusions is how many jobs a worker, by name, can be excluded from.
	mostExclusions = 100
	// maxKeyBacklogs is in how many combinations of queue, kind and shape one key of a limit can
	// have unfinished jobs: opening or closing the key costs a step for each.
	maxKeyBacklogs = 64
	// maxOverrides is how many overrides all limits have together.
	maxOverrides = 100_000
	// maxUserSettings is how many users can have their own settings.
	maxUserSettings = 100_000

	// mostScopes is how many different scopes live workers may have: a job stands in the lines once
	// more for each that it is in. Since format version 9, each API key can have ownScopes even if
	// other keys have used those up, up to maxScopesOfAllKeys in the cluster.
	mostScopes         = 256
	ownScopes          = 16
	maxScopesOfAllKeys = 4 * mostScopes
)

// A claim costs one step for each shape among the pending jobs, and callers choose the shapes. So
// beyond the first two bounds new amounts of memory are rounded and new affinities ignored, and at
// shapeSlack times these bounds a new shape is refused. Powers of two without needs are few, and
// are not counted.
const (
	exactUserShapes    = 32
	exactClusterShapes = 256
	shapeSlack         = 4
	maxShapes          = shapeSlack * exactClusterShapes
	// Since format version 9, an API key can have as many shapes as a user even if other keys have
	// used up the cluster's. Together, such keys can take this many exact ones, and keyShapeSlack
	// times as many in all.
	maxExactShapesOfAllKeys = 2 * maxShapes
	keyShapeSlack           = 2
	// roundedBits is how many significant bits of its memory a job keeps with ROUNDING_FOUR_BITS.
	roundedBits = 4
)

// How much is kept. The rest is dropped or truncated.
const (
	// MaxAttemptErrorBytes is what a job keeps of the error of one retried attempt.
	MaxAttemptErrorBytes = 1 << 10
	// MaxJobErrorBytes is the same for all attempts together, including 64 bytes for each.
	MaxJobErrorBytes = 8 << 10
	// MaxAttemptCosts is how many of its latest attempts' costs a job keeps, beside the total of
	// all.
	MaxAttemptCosts = 32
	// MaxAudit is how many audit records are kept: the newest.
	MaxAudit = 10_000
	// MaxRemovedNodes is how many removed nodes are remembered: the latest.
	MaxRemovedNodes = 1024

	// maxTotalCost is the highest number that every JSON parser represents exactly.
	maxTotalCost = 1<<53 - 1
	// maxPauseRecords is how many audit records of its pauses and resumes a key with allow_pause
	// keeps. Without it, a team could push every operator action out of the audit trail.
	maxPauseRecords = 100
	// maxDeletionRecords is the same for the deletions of a key that is not an operator's.
	maxDeletionRecords = 100
	// maxRepairReports is how many of the newest repairs have a report.
	maxRepairReports = 1024
	// mostEarlier is how many finishes of previous claims a job keeps.
	mostEarlier = 8
	// mostSteps of a job are kept: the first, and the newest of the others.
	mostSteps = 64
	// mostDecisions is how many of the latest claims have a record of why they got their job.
	mostDecisions = 16_384
	// mostEnded is how many ended sessions are remembered. Beyond it the lowest number is
	// forgotten, and is refused with session_ended.
	mostEnded = 10_000
	// mostTicks is how many tick records of a schedule are kept, and fewTicks how many while the
	// state is nearly full.
	mostTicks = 64
	fewTicks  = 8

	// maxRemainingSchedules is how many schedules the result of a revocation names.
	maxRemainingSchedules = 100
	// A refusal quotes a value of up to quotedValueBytes, and lists up to listedNames of a key's
	// names.
	quotedValueBytes = 64
	listedNames      = 5
)

// How output is stored and dropped.
const (
	leastChunk  = 4 << 10 // a last piece is shorter; also what an append may copy at most
	mostChunk   = 64 << 10
	mostStreams = 64 // of one job: those of its last attempts with output
	// chunkDivisor: output is dropped in steps of an eighth of what may be kept.
	chunkDivisor = 8
	// leastExtrasShare: the extras can always take a quarter of the quota, so that jobs can stream
	// beside a backlog that fills it.
	leastExtrasShare = 4
	// runningOutputDivisor: one drop for a quota leaves a running job at least half of its output.
	runningOutputDivisor = 2
)

// Fractions of max_state_bytes and max_jobs.
const (
	// Eviction starts when less than an eighth is free, or less than the reserve and a sixteenth.
	evictionDivisor      = 8
	reserveMarginDivisor = 16
	// catchUpDivisor: without a reserve, ticks that are caught up leave the last eighth to others.
	catchUpDivisor = 8
	// A holder can use the reserve while it has at most a tenth of that, or at most leastLittle.
	littleDivisor = 10
	leastLittle   = 2
	// Since format version 10, eviction protects these parts: records without values up to an eighth;
	// failures up to an eighth, or together with needed results up to a third; needed results up to half.
	recordsDivisor      = 8
	failuresDivisor     = 8
	withNeededDivisor   = 3
	neededResultDivisor = 2
	// Among users who each have at most a tenth of a key's successes, or a hundredth of its failures,
	// age decides.
	lightSuccessesDivisor = 10
	lightFailuresDivisor  = 100
	// Started work always has an eighth in which to begin.
	startedDivisor = 8
	// keyAnswersShare: a key's stored answers can take a sixteenth.
	keyAnswersShare = 16
)

// What records count in the bytes of the state, beyond their own text. Jobs are in package
// jobstore.
const (
	answerOverhead         = 256
	enqueueOutcomeBytes    = 16  // in a stored answer
	manyOutcomeBytes       = 128 // in a stored answer
	apiKeyOverhead         = 512
	apiKeyValueOverhead    = 16
	apiSecretOverhead      = 128
	auditOverhead          = 128
	auditParamOverhead     = 64
	checkpointRecordBytes  = 128
	chunkOverhead          = 96
	streamOverhead         = 128
	followUpBytes          = 128
	gateOverhead           = 512
	idempotencyKeyOverhead = 256
	keyDigestBytes         = 80
	scheduleOverhead       = 768
	waitingTickBytes       = 96
	tickOverhead           = 256
	tickParamOverhead      = 32
	userSettingsOverhead   = 192

	// plannedStepBytes is what the plan of an enqueue counts for a job's first step. Since format
	// version 9 it adds plannedPriorityBytes: see requestedPriority.
	plannedStepBytes     = 48
	plannedPriorityBytes = 24
)

// Defaults of settings and options.
const (
	DefaultAffinityWaitMs  = 30_000
	DefaultHoldAfterMs     = 30_000
	DefaultKeyLifetimeMs   = keyLife // of an idempotency key
	DefaultMaxKeys         = 100_000 // of a limit
	DefaultMaxPauseMs      = 3_600_000
	DefaultOutputBytes     = 1 << 20 // that are kept of one job
	DefaultSchedules       = 100_000
	DefaultWorkerBackoffMs = 10_000

	defaultLeaseMs              = 60_000
	defaultHeartbeatMs          = 20_000
	defaultMaxAttempts          = 4
	defaultFirstBackoffMs       = 1000
	defaultBackoffFactorPercent = 200
	defaultMaxBackoffMs         = 600_000
	defaultExclusionWindowMs    = 60_000
	defaultRetentionMs          = 24 * 60 * 60 * 1000
	defaultRetentionJobs        = 100_000
	defaultMaxStateBytes        = 1 << 30
	defaultMaxJobs              = 2_000_000
	defaultMaxSessions          = 100_000
	defaultMaxQueues            = 10_000
	defaultMaxUsers             = 1_000_000
	defaultMaxIdempotencyKeys   = 1_000_000
	// raisedMaxIdempotencyKeys replaces that default with format version 10.
	raisedMaxIdempotencyKeys = 4_000_000

	// defaultMisfireGraceMs applies unless the schedule's period is longer.
	defaultMisfireGraceMs = 60_000
	// defaultPauseMs is the pause of a limit for which a worker names no length.
	defaultPauseMs = 1000
	// defaultBurstDivisor makes the default burst a sixth of the amount.
	defaultBurstDivisor = 6
	// debounceFactor times debounce is the default of max_debounce.
	debounceFactor = 10
)

// Clocks and lifetimes.
const (
	// mostLeaseStep is the most by which one entry moves the lease clock.
	mostLeaseStep = 1000
	// far is later than every instant that a clock reaches, and leaves room to add two of it.
	far = int64(1) << 61
	// heartbeatsInLease is how many heartbeats a lease is at least long.
	heartbeatsInLease = 3
	// leasesInSession is how many leases a session lasts after it was last heard from.
	leasesInSession = 3
	// graceMs is how late a worker's heartbeat or claim can be before it counts as unresponsive.
	graceMs = 2_000
	// leastKept is how long a finished job is kept at least, whatever the settings say. A caller
	// that waits for it learns its outcome, also when its node fails and it asks another.
	leastKept = 10_000
	// keyLife is how long an idempotency key is kept. It outlives its job. Since format version 10
	// this is a default.
	keyLife = 24 * 60 * 60 * 1000
	// A job whose checkpoints would have no space waits postponeMs, and postponeEachMs for each
	// scheduled job of its queue, up to maxPostponeMs. So a large backlog returns at a steady rate.
	postponeMs     = 10_000
	postponeEachMs = 20
	maxPostponeMs  = 300_000

	// childQuotaDivisor gives the part of a quota that the children at each depth can use even if it is full.
	childQuotaDivisor = 10
	// idleLife is how long an idle user is remembered: 30 days.
	idleLife = 30 * 24 * 60 * 60 * 1000
)

// Back-offs of failing workers.
const (
	// suspectFailures in a row back a worker off: from one user's jobs if they are that user's, and
	// from all if there are this many without counting the user who has most.
	suspectFailures = 3
	// witnessFailures in a row end a witness. One is not enough, since healthy workers fail jobs
	// too.
	witnessFailures = 2
	pauseGrowth     = 2 // after each failed probe
	maxPauseFactor  = 32
	expiryFactor    = 2 * maxPauseFactor // of worker_backoff, after a probe is due
	maxOwnTracks    = 64
	maxTracks       = 1 << 18
	// reviewMillis is how often the lanes of backed-off workers are looked at. Probes are due at
	// multiples of it.
	reviewMillis = 1000
)

// Named limits and shares of run time.
const (
	// ShareWindowMs is the period that UserShare.RunMs covers.
	ShareWindowMs = 300_000
	// unitsPerCharge keeps a charge divided by the largest weight above zero.
	unitsPerCharge = 1024
	// milliPerSlot is the unit of the slots that a job displaces.
	milliPerSlot = 1000
	// A user's estimated run time starts at firstEstimateMs, and each run contributes a quarter.
	firstEstimateMs = 1000
	estimateDivisor = 4
	// scarceMs is how long a limit counts as scarce after it opened.
	scarceMs = 60_000
	// maxCharge keeps accounts far from overflowing.
	maxCharge = int64(1) << 50
	// maxReportedDebtMs is how long the reports of running jobs can close a limit, beyond one step each.
	maxReportedDebtMs = 3_600_000
	// A bucket that is too small for a step and a start stays open for the start, for this fraction of
	// the time in which it regains the step, up to maxStartGraceMs.
	startGraceDivisor = 20
	maxStartGraceMs   = 500
	// maxGateTimerMs bounds how far ahead a timer is set, however large a debt is.
	maxGateTimerMs = MaxPeriodMs
	// maxHoldDoublings is how often the length of a hold on a limit can double.
	maxHoldDoublings = 5
	// maxRefusedJobs is how many rate-limited jobs a gate remembers.
	maxRefusedJobs = 1000
	// trustedRefusals is how many refusals in a row of one job always pause its limit.
	trustedRefusals = 2
	// standAsideMs is how long a refused job leaves an open limit to other jobs.
	standAsideMs = 10_000
)

// IDs and hashes.
const (
	// maxJobID is the highest ID that a float64, and so every JSON parser, represents exactly.
	maxJobID = 1<<53 - 1
	// fenceBits of a fence count the claims. The bits above them are the epoch.
	fenceBits = 40
	// revisionBits of a key's revision are its command's place in the entry. So no revision is used
	// twice, even if a key is created again under its previous name.
	revisionBits = 16
	// From format version 9, a payload of minSummarized bytes enters the hash of its request as a
	// length and a CRC-32C. From 10, any request, outcome or keyed job of that size has checksums as
	// its hash. See repeat_large.go.
	minSummarized = 8 << 10
	// minutesMillis is the period of max_new_users_per_minute.
	minutesMillis = 60_000
)

// Texts that are stored, or that decide what is valid. The errors name no worker or duration, so
// that equal causes are grouped together.
const (
	// DefaultQueue is the queue of a job that names none.
	DefaultQueue = "default"
	// ScheduleNameChars are allowed in the names of schedules, groups and coordinators.
	ScheduleNameChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-./"
	// CertificatePrefix starts the name of a caller that is known only by its certificate.
	CertificatePrefix = "certificate:"

	// expiredError is the error of an expired job, unless a handler has left one.
	expiredError     = "expired: no attempt started before the deadline of start_within"
	neverSealedError = "expired: the batch was not sealed within 24 hours"
	signalLimitError = "the job cannot wait for a signal, because it has reached the limit of its checkpoints"
	postponedError   = "postponed until other jobs finish: their checkpoints have used up "
	shortenedMark    = "\n[truncated]"

	// The errors of lost attempts, since format version 9.
	leaseError    = "the worker was lost: it sent no heartbeat before the lease expired"
	runLimitError = "the attempt exceeded max_run and timed out"
	goneError     = "the worker was lost: another process took over its name"
)
