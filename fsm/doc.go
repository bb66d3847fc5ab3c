// Package fsm is the replicated state machine: the jobs, queues, workers and schedules of a cluster,
// and what each command does to them.
//
// # Overview
//
// A batch of commands is one entry of the raft log. Every node calls Machine.Apply with the same
// batches in the same order and so comes to the same state. Apply returns an Outcome: one result for
// each command, the events, and which claims that wait for a job should look again.
//
// The machine is pure. It reads no clock, no disk and no random number, starts no goroutine and takes
// no lock: the leader writes the time into the batch. Two machines that are fed the same batches write
// the same snapshot, byte for byte, also when one of them was restored half-way.
//
// # Where to look
//
//	api*.go           the whole interface: every exported method, behind opaque handles
//	commands.go       the table of commands: format version, roles, phase, urgency and weight
//	apply.go          the order in which a batch is run, and which function runs a command
//	enqueue, claim, finish, cancel_retry, update, delete, lease, session, queue, settings, output,
//	schedule_*, keys  one file for each family of commands
//	unique, debounce  unique keys; how the newest debounced change wins
//	dependency*.go    jobs that wait for other jobs. There, "batch" is a job with members
//	visit, follow_up  how the end of a job reaches its dependents and members, in bounded steps
//	recount.go        what a job counts of a prerequisite that can be retried
//	lineage, repair*  retries that take the place of the original, and repairs
//	positions, callback  jobs that wait for others of the same request
//	kept_results.go   which finished jobs are kept beyond retention
//	checkpoints, children, suspension, resume_*  resumable jobs
//	checkpoint_record.go  a checkpoint in memory and in a snapshot
//	live_attempt, kept_steps  the running and the failed step; what a success keeps of the steps
//	rewind, retry_plan  a retry from a step; the dry run of a retry
//	attempt_costs.go  the costs that a job's attempts reported
//	job.go            the states of a job and the moves between them
//	internal/jobstore how jobs and their large values are stored; the hand-written codecs
//	finish.go         how a run ends, and how long a retry waits
//	jitter.go         how retries that are due together are spread
//	attempts.go       a job's attempts, and the errors that are kept of them
//	lease.go          when a claim ends by itself
//	clock.go          the two clocks and all timers
//	timeline.go       the ordered set that holds timers and finished jobs
//	counts.go         live claims of queues and users, and what a limit holds back
//	exclusion.go      which worker does not get a job again after it failed there
//	servers.go        which responsive workers could run a job
//	shapes, room      what a job uses, and what a worker has free
//	rounding.go       when a job whose memory was rounded up is counted exactly again
//	holds.go          how a large job gets room among small ones
//	flow_*.go         limits, their buckets and holds on them, shares of run time, affinities
//	preview.go        the next jobs of a lane, by claims that are undone
//	backoff.go        which jobs a failing worker does not get
//	ledger, quota     who holds how much of the state, and who may add more
//	output_quota.go   which output a byte quota drops
//	revoked.go        the quotas that outlive an API key
//	retention, eviction*  which finished jobs are deleted, by age or because the state is full
//	history_depth.go  how far back each queue's finished jobs are complete
//	started_work.go   the space of checkpoints, children and output in a full state
//	place.go          the place of children, and of resumed and unblocked jobs
//	quota_children.go how parents wait for room under a quota
//	idempotency*.go   idempotency keys
//	repeat*, pulse    the stored results of commands that a client sends again
//	judge.go          what the API key of a caller lets it do
//	audit.go          what operators did
//	replay_constants.go  the budgets, bounds, sizes and defaults that a log's meaning depends on
//	limits.go         checks of commands against those bounds
//	reads.go, why*.go questions about the state; an Insight answers them beside Apply
//	search.go         which jobs match a filter, at a bounded cost
//	snapshot, restore how the state is written and read, and checked while it is read
//	carryover.go      what a restored or recovered state inherits: unused job IDs, API keys
//	invariants*.go    what is always true; tests and restores check it
//
// Which waiting job a worker gets next is decided by package scheduler.
//
// # Stored and derived
//
// A snapshot holds the facts (see type facts). All else is derived from them after a restore: the order
// of waiting jobs, timers, counts, indexes.
//
// A stored record is the protobuf message of the log itself, so a snapshot, a stored result and the
// state share it, and nothing is converted. It is never changed: an edit stores a new one. Jobs are the
// exception, as there may be millions: unless they run they are encoded, see jobstore.Table.
//
// The facts lie in B-trees because these copy in O(1) and are read in the order of their keys: writing
// a snapshot does not stop the machine, and its bytes are the same on every node.
//
// # The life of a job
//
//	            enqueue                       claim
//	(none) ──┬──────────▶ pending ───────────────────────▶ running ──▶ succeeded, failed, timed_out
//	         │ delay        ▲  ▲ └──────────┐                │ │ │
//	         └─▶ scheduled ─┘  └── release ─│────────────────┘ │ └─▶ scheduled (back-off, snooze)
//	                 └──────── cancel ──────┴──▶ cancelled ◀───┘
//
// An update can also move a job between scheduled and pending, in either direction.
//
// A worker claims a job through one of its lanes. The claim's number is the fence: only who names it
// may finish the job. Lanes, memory and limits count live claims, not states: a cancelled job holds its
// slot until its worker lets go.
//
// # A batch
//
// First the clocks move; then heartbeats, output, finishes and releases run; then the timers that are
// due; then all other commands in order. Follow-ups run before and after those commands. So
// a finish that arrives in the batch in which its lease ends still counts, and a slot that it frees is
// free for every claim of the batch.
//
// # Rules
//
// A log entry is applied again by every node that starts or joins, so what it means never changes.
// Each batch says under which rules it is meant, and a change of meaning gets a new number. The
// leader proposes under the highest that every member can apply; they never fall. A node stops at
// rules that it does not know, before it changes anything.
//
//	2  jobs, queues, workers and output: of a cluster that forms, until every member has said
//	   what it can apply
//	5  schedules and coordinators, the clock set back, the cluster's name, removed nodes
//	6  the job kinds that a worker handles; jobs that have ended are kept for at least 10 s, also
//	   those of a deleted queue; the front is before what a coordinator holds back; a repeated
//	   finish is known after the job's next claims
//	7  API keys and what binds them, who sent a command, the audit record, the setting auth
//	8  finished jobs are kept for 10 s even when the state is nearly full; job IDs stay below 2^53;
//	   a snapshot records how many IDs a restore skipped; exact memory, worker budgets and counted
//	   resources; holds; back-offs; start_within; ceilings; quotas and the reserve; key prefixes;
//	   a key's queues and kinds restrict every command; limits, the mode share and affinities;
//	   updates, deletes and retries with a new payload; the errors of retried attempts; unique
//	   jobs, debouncing, dependencies and batches of jobs
//	9  bounded waits: only responsive workers count for exclusions, back-offs and holds; every
//	   back-off ends, and discards start none; overdue cold jobs; holds on limits; a concurrency
//	   limit is shared by run time in every mode; a more specific backoff or heartbeat raises its
//	   bound; updates that add a limit; cold_start; eviction by owner; output counts toward byte
//	   quotas; shapes and scopes of its own for each API key; a revoked key's quotas remain; a key's
//	   share of stored answers; certificates_need_key; who paused a limit; audit records of
//	   schedules run by hand and of deregistered workers; hyphens and dots in queue names and key
//	   prefixes; a lost attempt sets the job's error; retries in place, repairs, positions and
//	   callbacks; a batch ends with its tree; kept prerequisites; a debounced duplicate replaces the
//	   options, and a new debounced job supersedes the previous one; checkpoints, children, signals
//	   and suspension; reported costs are kept; large payloads are hashed by their checksum
//	10 the order, errors and output of steps; concurrent waits and sleeps; a new step renews the
//	   attempts; step keys differ between clusters; a debounced duplicate deletes the job's signals;
//	   eviction by class, which drops values before records; retention_jobs counts failures
//	   separately; how far back a queue's history is complete; started work goes before new jobs;
//	   children, resumed and unblocked jobs keep their place; parents wait for quotas; allow_children;
//	   costs are charged at each save, and a resumption pays no estimate; limits on steps;
//	   idempotency keys are stored as digests, and their lifetime is a setting; jobs keep turns; a
//	   queue's mode holds in the line "*"; shares count the slots that a job displaces; running and
//	   failed steps, and the cost of each step; a success keeps the checkpoints without their values;
//	   keep_step_values; retries from a step; repairs bring back what a failure cancelled before 9;
//	   a queue's settings can be unset; audit records of a client key's deletions
//
// No other number stands in data that commit e439b8b or a later one wrote. Needs says which one a
// command needs: the version in its row in commands.go, or a later one if it sets a newer field. A
// command has no default version. New code uses the names in rules.go instead of these numbers.
//
// # Failure
//
// A command that is refused leaves the state as it was. Its result has a reason and values but no
// sentence: results are stored and must be the same on every node, and two versions may word a
// sentence differently.
//
// A command that this version does not know, or a broken invariant, is a panic: the node must end.
// With an error value it would go on with another state than the other nodes have.
package fsm
