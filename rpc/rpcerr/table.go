// Package rpcerr is every error that a call can get: its reason and code for machines, its sentence for people, and whether
// to send the call again. They stand in one table; docs/errors.md is written from it.
//
// Every error carries google.rpc.ErrorInfo with the reason, the code and the values in the sentence.
package rpcerr

import "connectrpc.com/connect"

// Reason names an error for machines; stable.
type Reason string

// The reasons. Their codes, Connect codes and sentences are in Table.
const (
	NotLeader          Reason = "NOT_LEADER"
	NoLeader           Reason = "NO_LEADER"
	UnknownOutcome     Reason = "UNKNOWN_OUTCOME"
	Busy               Reason = "BUSY"
	ShuttingDown       Reason = "SHUTTING_DOWN"
	TimedOut           Reason = "TIMED_OUT"
	SlowWatcher        Reason = "SLOW_WATCHER"
	TraceEnded         Reason = "TRACE_ENDED"
	ClusterTooOld      Reason = "CLUSTER_TOO_OLD"
	ClusterForming     Reason = "CLUSTER_FORMING"
	LostClaim          Reason = "LOST_CLAIM"
	UnknownJob         Reason = "UNKNOWN_JOB"
	WrongState         Reason = "WRONG_STATE"
	OutputGap          Reason = "OUTPUT_GAP"
	JobCancelled       Reason = "JOB_CANCELLED"
	BatchClosed        Reason = "BATCH_CLOSED"
	CheckpointLimit    Reason = "CHECKPOINT_LIMIT"
	PathChanged        Reason = "PATH_CHANGED"
	SessionEnded       Reason = "SESSION_ENDED"
	SessionReplaced    Reason = "SESSION_REPLACED"
	TooOld             Reason = "TOO_OLD"
	TooManyOpen        Reason = "TOO_MANY_OPEN"
	NumberReused       Reason = "NUMBER_REUSED"
	KeyReused          Reason = "KEY_REUSED"
	UniqueConflict     Reason = "UNIQUE_CONFLICT"
	UnknownQueue       Reason = "UNKNOWN_QUEUE"
	BadLanes           Reason = "BAD_LANES"
	QueueNotEmpty      Reason = "QUEUE_NOT_EMPTY"
	UnknownWorker      Reason = "UNKNOWN_WORKER"
	UnknownLane        Reason = "UNKNOWN_LANE"
	NotAWorker         Reason = "NOT_A_WORKER"
	UnknownSchedule    Reason = "UNKNOWN_SCHEDULE"
	StaleRevision      Reason = "STALE_REVISION"
	MaxInstances       Reason = "MAX_INSTANCES"
	BadSpec            Reason = "BAD_SPEC"
	NeverFires         Reason = "NEVER_FIRES"
	TooManyTicks       Reason = "TOO_MANY_TICKS"
	BacklogFull        Reason = "BACKLOG_FULL"
	UnknownCoordinator Reason = "UNKNOWN_COORDINATOR"
	UnknownLimit       Reason = "UNKNOWN_LIMIT"
	LimitInUse         Reason = "LIMIT_IN_USE"
	NodeRemoved        Reason = "NODE_REMOVED"
	NodeIDInUse        Reason = "NODE_ID_IN_USE"
	WrongCluster       Reason = "WRONG_CLUSTER"
	UnknownNode        Reason = "UNKNOWN_NODE"
	StaleConfiguration Reason = "STALE_CONFIGURATION"
	UnsafeChange       Reason = "UNSAFE_CHANGE"
	TransferFailed     Reason = "TRANSFER_FAILED"
	ClockNotAhead      Reason = "CLOCK_NOT_AHEAD"
	BadArchive         Reason = "BAD_ARCHIVE"
	ForeignArchive     Reason = "FOREIGN_ARCHIVE"
	RestoreRefused     Reason = "RESTORE_REFUSED"
	StateFull          Reason = "STATE_FULL"
	QuotaExceeded      Reason = "QUOTA_EXCEEDED"
	NotAll             Reason = "NOT_ALL"
	NoDigest           Reason = "NO_DIGEST"
	NoDecision         Reason = "NO_DECISION"
	LogCompacted       Reason = "LOG_COMPACTED"
	InvalidArgument    Reason = "INVALID_ARGUMENT"
	TooLarge           Reason = "TOO_LARGE"
	Malformed          Reason = "MALFORMED"
	UnknownMethod      Reason = "UNKNOWN_METHOD"
	NotPermitted       Reason = "NOT_PERMITTED"
	NoKey              Reason = "NO_KEY"
	BadKey             Reason = "BAD_KEY"
	KeyEnded           Reason = "KEY_ENDED"
	NotYours           Reason = "NOT_YOURS"
	OutsideKey         Reason = "OUTSIDE_KEY"
	TooManyCalls       Reason = "TOO_MANY_CALLS"
	ForeignPage        Reason = "FOREIGN_PAGE"
	UnknownKey         Reason = "UNKNOWN_KEY"
	KeyExists          Reason = "KEY_EXISTS"
	Internal           Reason = "INTERNAL"
)

// Entry of the table of errors.
type Entry struct {
	Reason Reason
	// Code for people to look up; stable.
	Code    string
	Connect connect.Code
	// Retry: the error carries RetryInfo, and the attempt that got it did nothing (except UNKNOWN_OUTCOME, which does not know).
	Retry bool
	// Template of the sentence. {key} is a value of the metadata; a part in [ ] is left out when one of its values is missing.
	Template string
}

// diskTemplate is the sentence of Busy when the cause is disk space. That has no reason of its own,
// because released clients do not retry a reason that they do not know.
const diskTemplate = "node {node_id} is low on disk space: {disk}. The request had no effect. Retry in {retry_ms} ms. " +
	"If the error persists, free space on that disk, or reduce the cluster state: finished jobs take up space until their retention expires."

// awaitTemplate is the sentence of NoLeader while a new cluster waits for a restore. Every released
// client retries that reason.
const awaitTemplate = "this new cluster is waiting for a restore (--await-restore), and serves no clients until then. The request had no effect. " +
	"An operator must run fairlane snapshot restore, or restart every node without --await-restore. The backup's API keys are not valid yet: " +
	"use a node's admin socket, an operator certificate or the initial admin key."

// restoreTemplate is the sentence of UnknownOutcome for a restore, which has no session or
// idempotency key.
const restoreTemplate = "the outcome of this restore is unknown: {why}. Check fairlane cluster status, and look for restore_snapshot in fairlane audit. " +
	"Restoring the backup again is safe, but discards any changes since the first restore."

// referenceTemplate is the sentence of UnknownJob for a job that an option names. It is the same
// whether the job does not exist or the caller may not see it.
const referenceTemplate = "job {job}, which the option {option} names, was not found among the jobs of this job's user that you can access. " +
	"Nothing was enqueued. Check the ID, and enqueue both jobs for the same user. A finished job can be named only until its retention expires."

// droppedTemplate is the sentence of UnknownJob for a job of which only the record is left.
const droppedTemplate = "job {job} has finished ({dropped}), but its payload, result and output were dropped because the cluster is nearly full. " +
	"fairlane job get {job} shows its record. Read results sooner, put large ones into a store, or raise max_state_bytes."

// AfterLists is the field of TooLarge when the jobs of one request name too many prerequisites.
const AfterLists = "the total length of options.after"

const afterListsTemplate = "{field} is {value} job IDs, and the limit for one request is {most}. Nothing was changed. Send fewer jobs in each request, or use a batch."

// checkpointValueTemplate is the sentence of TooLarge for the value of a checkpoint.
const checkpointValueTemplate = "{field} is {value} bytes, and the limit for a step, cursor or signal is {most}. Nothing was changed. " +
	"Store larger data elsewhere, such as in the SDK's store for large values, and save a reference to it."

// Table is every error that a call can get, ordered by code.
var Table = []Entry{
	{NotLeader, "FL1101", connect.CodeUnavailable, true,
		"node {node_id} is not the leader[ and is still catching up: {missing} log entries are missing][; the leader is {leader_id} at {leader_url}]. The request had no effect. The SDKs and the CLI retry automatically; with curl, send the request to another node."},
	{NoLeader, "FL1102", connect.CodeUnavailable, true,
		"node {node_id} has found no leader for {waited_ms} ms[: {why}]. The request had no effect. Retry. If the error persists, start the missing nodes (a majority must be running) and check /readyz on each node."},
	{UnknownOutcome, "FL1103", connect.CodeUnknown, true,
		"the outcome of this request is unknown[: {why}]. It may have been applied. Retry it with the same session and number, or the same idempotency key, so that it is applied only once and returns its actual result."},
	{Busy, "FL1104", connect.CodeResourceExhausted, true,
		"node {node_id} is overloaded: it has too many queued commands or open watches[; API key {key} holds most of its {table}, and the rest is kept for other callers]. The request had no effect. Retry in {retry_ms} ms with fewer concurrent requests."},
	{ShuttingDown, "FL1105", connect.CodeUnavailable, true,
		"node {node_id} is shutting down. The request had no effect. Retry on another node."},
	{TimedOut, "FL1106", connect.CodeDeadlineExceeded, false,
		"the request timed out while node {node_id} was {doing}. The request had no effect. Retry it, with a longer timeout if you set one."},
	{SlowWatcher, "FL1107", connect.CodeResourceExhausted, true,
		"node {node_id} closed this watch: {why}. Resume after the last event ID that you received, {event_id}, and read faster or use a narrower filter."},
	{TraceEnded, "FL1108", connect.CodeResourceExhausted, true,
		"node {node_id} stopped recording: {why}. The trace is incomplete. Record again for a shorter time, or on another node."},
	{ClusterTooOld, "FL1109", connect.CodeFailedPrecondition, false,
		"this request needs format version {needs}, but the cluster is at format version {rules}[ because node {lowest} runs an older release]. Nothing was changed. Upgrade every node, and remove any node that is permanently gone. fairlane cluster status shows the format version of each node."},
	{ClusterForming, "FL1110", connect.CodeUnavailable, true,
		"the cluster is still forming, and this request needs format version {needs}[: node {lowest} has not yet reported which version it supports]. Nothing was changed. Retry. If the error persists, start the missing nodes or remove those that are permanently gone."},
	{LostClaim, "FL1201", connect.CodeAborted, false,
		"claim {fence} is not a live claim of this session[: {why}]. Nothing was stored. Stop the handler: the job has finished, or it has been or will be dispatched again."},
	{UnknownJob, "FL1202", connect.CodeNotFound, false,
		"job {job} was not found: either the ID is wrong, or the job finished and has been deleted. The queue's retention setting determines how long finished jobs are kept. To list jobs, run fairlane job list."},
	{WrongState, "FL1203", connect.CodeFailedPrecondition, false,
		"job {job} {is}[; this operation requires it to be {want}]. Nothing was changed. See fairlane job get {job}."},
	{OutputGap, "FL1204", connect.CodeFailedPrecondition, false,
		"output at offset {offset} would leave a gap: the cluster has {end} bytes for this attempt. The output was not stored. Resend it from offset {end}."},
	{JobCancelled, "FL1205", connect.CodeAborted, false,
		"the job of claim {fence} was cancelled, so its result is discarded. Stop the handler, and release the claim unless this request finished it."},
	{BatchClosed, "FL1206", connect.CodeFailedPrecondition, false,
		"batch {job} takes no more members, because it {is}[ after its prerequisite job {cause} did not succeed]. Nothing was enqueued. Members can join until a batch is sealed and all of its members have finished. Open a new batch."},
	{CheckpointLimit, "FL1207", connect.CodeFailedPrecondition, false,
		"job {job} would have {value} {things}, and the limit is {most}. Nothing was stored, and the job keeps its other checkpoints. {todo}"},
	{PathChanged, "FL1208", connect.CodeFailedPrecondition, false,
		"job {job} cannot use the signal \"{signal}\", because the handler has left the path that asked for it: \"{retried}\" had another outcome in a retry, and \"{skipped}\" was then skipped. Check what the job has done, and start over with fairlane job retry {job} --fresh. To prevent this, put the step and its fallback into one enclosing step."},
	{SessionEnded, "FL1211", connect.CodeFailedPrecondition, false,
		"session[ {session}] has expired after a period of inactivity, was closed, or never existed. Nothing was changed. Register again (workers) or open a new session (clients)."},
	{SessionReplaced, "FL1212", connect.CodeFailedPrecondition, false,
		"session[ {session}] was replaced because another process registered with the same worker name. Nothing was changed. Stop this process, or give each worker a unique name."},
	{TooOld, "FL1213", connect.CodeFailedPrecondition, false,
		"request number {number} of session {session} is below the lowest outstanding number[ {lowest}] that the session has reported. Its response is no longer stored, and the request was not run again. Use a new number."},
	{TooManyOpen, "FL1214", connect.CodeResourceExhausted, false,
		"session {session} has too many outstanding requests[: number {number} is more than {most} above the lowest outstanding number, {lowest}]. Nothing was changed. Set \"lowest\" to the lowest number that has not received a response, or wait for responses."},
	{NumberReused, "FL1215", connect.CodeAlreadyExists, false,
		"request number {number} of session {session} was already used for a different request. Nothing was changed. Give every request a new number, and reuse a number only to retry the same request."},
	{KeyReused, "FL1216", connect.CodeAlreadyExists, false,
		"idempotency key {key} was already used for a different job of the same user. Nothing was enqueued. Use a new key, or send exactly the same job. A key can be reused once it has expired, by default after 24 hours."},
	{UniqueConflict, "FL1217", connect.CodeAlreadyExists, false,
		"unique key {unique} is held by another job[ (job {job})] that does not satisfy this job's option {option}, so it cannot stand in for this job. Nothing was enqueued. Use a different key, or enqueue the job again once the key is free."},
	{UnknownQueue, "FL1301", connect.CodeNotFound, false,
		"queue {queue} does not exist. Nothing was changed. See fairlane queue list, or create the queue with fairlane queue set {queue}. Enqueueing a job also creates its queue, unless the create_queues setting is false."},
	{BadLanes, "FL1302", connect.CodeInvalidArgument, false,
		"invalid lanes {value}: {lane_code} at byte {offset}[, in {token}]: {why}. A valid example is fast_lane:1 manual>*:4; see docs/features/workers-and-lanes.md."},
	{QueueNotEmpty, "FL1303", connect.CodeFailedPrecondition, false,
		"queue {queue} is in use[: it has unfinished jobs ({jobs})][: schedules enqueue into it ({schedules})]. Nothing was deleted.[ Wait for the jobs ({jobs}) to finish, or cancel them: fairlane job cancel --all-matching --queue {queue}.][ Move the schedules ({schedules}) to another queue, or delete them: fairlane schedule list -o toml shows the queue of each.]"},
	{UnknownWorker, "FL1304", connect.CodeNotFound, false,
		"worker[ {name}][ with session {session}] was not found. Nothing was changed. See fairlane worker list."},
	{UnknownLane, "FL1305", connect.CodeInvalidArgument, false,
		"session {session} has no lane {lane}[; it registered {lanes}]. Nothing was changed. Lanes are numbered from 0 in the order in which they were registered."},
	{NotAWorker, "FL1306", connect.CodeFailedPrecondition, false,
		"session {session} is not a worker session, so it cannot claim jobs. Nothing was changed. Register a worker and use its session."},
	{UnknownSchedule, "FL1311", connect.CodeNotFound, false,
		"schedule {schedule} does not exist. Nothing was changed. See fairlane schedule list, or create it with fairlane schedule put."},
	{StaleRevision, "FL1312", connect.CodeAborted, false,
		"schedule {schedule} is at revision {revision}[, not {expected}]: it was modified concurrently. Nothing was changed. Review the schedule, and retry if you still want the change."},
	{MaxInstances, "FL1313", connect.CodeFailedPrecondition, false,
		"schedule {schedule} already has {instances} of at most {most} unfinished jobs (max_instances). Nothing was changed. To list them, run fairlane schedule get {schedule}. Wait for one to finish, cancel one, or raise the limit: fairlane schedule set {schedule} --max-instances N."},
	{BadSpec, "FL1314", connect.CodeInvalidArgument, false,
		"{field} is {value}; {want}. Nothing was changed. See docs/schedule-specs.md, and preview a spec with fairlane schedule next."},
	{NeverFires, "FL1315", connect.CodeInvalidArgument, false,
		"the schedule would never fire: {why}. Nothing was changed. Correct its spec, start_ms or end_ms."},
	{TooManyTicks, "FL1316", connect.CodeInvalidArgument, false,
		"the range contains {ticks} fire times of schedule {schedule}, and the limit for one backfill is {most}. Nothing was changed. The first {most} end at {until}: set to_ms to {until_ms}, and backfill the rest in another request."},
	{BacklogFull, "FL1317", connect.CodeResourceExhausted, true,
		"schedule {schedule} has {value} fire times waiting to catch up, and the limit is {most}. Nothing was changed. Wait until some have run, or use a shorter range."},
	{UnknownCoordinator, "FL1321", connect.CodeNotFound, false,
		"coordinator {coordinator} does not exist: no unfinished job or schedule uses it. Nothing was changed. See fairlane coordinator list."},
	{UnknownLimit, "FL1322", connect.CodeNotFound, false,
		"limit {limit} does not exist. Nothing was changed. See fairlane limit list. An operator can create it, for example with fairlane limit set {limit} --max-running 10."},
	{LimitInUse, "FL1323", connect.CodeFailedPrecondition, false,
		"limit {limit} cannot be deleted, and its per setting cannot change, while it is in use[: unfinished jobs name it ({jobs})][: queue {queue} names it][: schedule {schedule} names it]. Nothing was changed.[ Wait for the jobs ({jobs}) to finish, or cancel them: fairlane limit get {limit} shows whose they are.][ Remove the queue's limits: fairlane queue set {queue} --limit \"\".][ Put the schedule again without the limit, or delete it: fairlane schedule delete {schedule}.]"},
	{NodeRemoved, "FL1331", connect.CodeFailedPrecondition, false,
		"node {node_id} was removed from the cluster. Nothing was changed. To rejoin as a new node, start it with fairlane server --rejoin, which moves its old data aside."},
	{NodeIDInUse, "FL1332", connect.CodeAlreadyExists, false,
		"node ID {node_id} is in use by a running process[ at {address}]. Nothing was changed. Do not copy a data directory: start this node with an empty one."},
	{WrongCluster, "FL1333", connect.CodeFailedPrecondition, false,
		"this is cluster {cluster}, not {expected}. Nothing was changed. Check --join and --cluster-name on the node that sent the request."},
	{UnknownNode, "FL1334", connect.CodeNotFound, false,
		"node {node_id} is not a member of the cluster. Nothing was changed. See fairlane cluster status."},
	{StaleConfiguration, "FL1335", connect.CodeAborted, false,
		"the cluster's membership changed concurrently: the configuration index is {now}, not {expected}. Nothing was changed. Check fairlane cluster status, and retry if you still want the change."},
	{UnsafeChange, "FL1336", connect.CodeFailedPrecondition, false,
		"{change} of node {node_id} was refused: {why}. Nothing was changed. {todo}"},
	{TransferFailed, "FL1337", connect.CodeFailedPrecondition, false,
		"leadership was not transferred[ to {node_id}]: {why}. Check fairlane cluster status and retry."},
	{ClockNotAhead, "FL1338", connect.CodeFailedPrecondition, false,
		"the cluster clock ({cluster}) is not ahead of the leader's clock ({leader}), so it does not need to be set back. Nothing was changed."},
	{BadArchive, "FL1341", connect.CodeInvalidArgument, false,
		"the backup cannot be restored: {why}. Nothing was changed. Use another backup, and check it first with fairlane snapshot inspect."},
	{ForeignArchive, "FL1342", connect.CodeFailedPrecondition, false,
		"the backup is from cluster {archive}, but this is cluster {cluster}. Nothing was changed. To restore it anyway, run fairlane snapshot restore with --from-cluster {archive}."},
	{RestoreRefused, "FL1343", connect.CodeFailedPrecondition, false,
		"the restore was refused: {why}. Nothing was changed. {todo}"},
	{StateFull, "FL1401", connect.CodeResourceExhausted, true,
		"the cluster is full: it has {value} of at most {most} {things} ({limit}).[ The last {reserve} are reserved for those who hold at most {little}, and {holder} holds {held}.] Nothing was changed. {todo}"},
	{NotAll, "FL1402", connect.CodeAborted, false,
		"this job was not enqueued because the request is all-or-nothing and another job in it was rejected[ (position {job_position}, counting from 0)]. Correct that job and resend all of them."},
	{NoDigest, "FL1403", connect.CodeNotFound, false,
		"node {node_id} has no digest for index {index}: that entry is not a checkpoint, or the checkpoint is too old. Create one with ClusterService.Checkpoint and use the index that it returns."},
	{NoDecision, "FL1404", connect.CodeNotFound, false,
		"no dispatch decision is recorded for the log entry at index {index}[: decisions are kept from index {oldest} to {newest}]. Use an index at which a job was claimed; fairlane job why lists them for a job."},
	{LogCompacted, "FL1405", connect.CodeNotFound, false,
		"log entry {index} is not in the log of node {node_id}, which holds entries {first} to {last}. Earlier entries were compacted into a snapshot, although another node may still have them. Later entries have not been written yet."},
	{QuotaExceeded, "FL1406", connect.CodeResourceExhausted, false,
		"this request would exceed a quota: {holder} has {value} of at most {most} {things} ({quota}). Nothing was changed. {todo}"},
	{InvalidArgument, "FL1501", connect.CodeInvalidArgument, false,
		"{field} is {value}; {want}. Nothing was changed."},
	{TooLarge, "FL1502", connect.CodeInvalidArgument, false,
		"{field} is {value} bytes, and the limit is {most}. Nothing was changed. Send less data. A payload or result is limited to 1 MiB: store larger data elsewhere, such as in object storage, and send a reference to it."},
	{Malformed, "FL1503", connect.CodeInvalidArgument, false,
		"the request is malformed: {why}. Nothing was changed. Send {want}."},
	{UnknownMethod, "FL1504", connect.CodeUnimplemented, false,
		"{method} {path} is not an API endpoint. Call a method with POST and a JSON object as the body, for example POST /fairlane.v1.JobService/Enqueue."},
	{NotPermitted, "FL1511", connect.CodePermissionDenied, false,
		"{method} requires the role {role}[; this caller has {roles}]. Nothing was changed. Use an API key or a certificate that has the role: see --role of fairlane key create and fairlane tls add."},
	{NoKey, "FL1512", connect.CodeUnauthenticated, false,
		"this cluster requires authentication, and the request has no API key[; the certificate {certificate} is not sufficient, because the cluster setting certificates_need_key is on]. Nothing was changed. Set FAIRLANE_API_KEY, or send the header Authorization: Bearer KEY. An admin can create a key with fairlane key create."},
	{BadKey, "FL1513", connect.CodeUnauthenticated, false,
		"the API key is not valid: {why}. Nothing was changed. Check FAIRLANE_API_KEY. An admin can list the keys with fairlane key list."},
	{KeyEnded, "FL1514", connect.CodeUnauthenticated, false,
		"API key {key} has expired, was revoked or rotated, or has lost permissions. Nothing was changed. Retry once. If that fails too, ask an admin to create a new key with fairlane key create."},
	{NotYours, "FL1515", connect.CodePermissionDenied, false,
		"API key {key} is not allowed to access this {what}, which belongs to someone else. Nothing was changed. fairlane key whoami shows which users the key can act for."},
	{OutsideKey, "FL1516", connect.CodePermissionDenied, false,
		"{field} is {value}, but API key {key} is limited to {want}. Nothing was changed.[ Other sessions of this key hold the slots. If their process has stopped, the first one expires in {expires_in}: retry then.] Stay within that limit, or ask an admin to change the key with the flags of fairlane key set."},
	{TooManyCalls, "FL1517", connect.CodeResourceExhausted, true,
		"API key {key} exceeded its rate limit of {most} calls per second on node {node_id}. The request had no effect. Retry in {retry_ms} ms. An admin can raise the limit: fairlane key set {key} --calls-per-second N."},
	{ForeignPage, "FL1518", connect.CodePermissionDenied, false,
		"the request from a web page was refused: {why}. Nothing was changed. {todo}"},
	{UnknownKey, "FL1521", connect.CodeNotFound, false,
		"API key {key} does not exist. Nothing was changed. See fairlane key list."},
	{KeyExists, "FL1522", connect.CodeAlreadyExists, false,
		"API key {key} already exists. Nothing was changed. Change its permissions with fairlane key set, or replace its secret with fairlane key rotate."},
	{Internal, "FL1901", connect.CodeInternal, false,
		"internal error on node {node_id}; search its log for {incident}. This is a bug in Fairlane. The request may have been applied: retry it with the same session and number, or check its effect first."},
}

// entryOf finds entries by reason.
var entryOf = func() map[Reason]*Entry {
	m := make(map[Reason]*Entry, len(Table))
	for i := range Table {
		m[Table[i].Reason] = &Table[i]
	}
	return m
}()
