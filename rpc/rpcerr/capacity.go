package rpcerr

import (
	"math"
	"strconv"
	"strings"
	"time"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/shell"
)

// maxLimitKeys is the highest max_keys of a limit.
const maxLimitKeys = 1_000_000

// params are the values of a refusal by key.
type params map[string]string

// capacityWords returns the metadata that explains a refusal at a limit or a quota: what there is
// too much of, who holds it, and what makes room.
func capacityWords(reason Reason, refusal *logv1.Refusal) (words []string) {
	if reason != StateFull && reason != QuotaExceeded && reason != OutsideKey && reason != CheckpointLimit {
		return nil
	}
	p := params{}
	for _, param := range refusal.GetParams() {
		p[param.GetKey()] = param.GetValue()
	}
	if p["expires_in_ms"] != "" {
		words = append(words, "expires_in", p.expiresIn())
	}
	if p["of"] != "" {
		words = append(words, "holder", p.holder())
	}
	switch reason {
	case StateFull:
		things, todo := p.full()
		if p["reserve"] != "" {
			todo = "fairlane cluster usage shows who holds how much. " + todo
		}
		return append(words, "things", things, "todo", todo)
	case QuotaExceeded:
		things, todo := p.quota()
		return append(words, "things", things, "todo", todo)
	case CheckpointLimit:
		things, todo := p.checkpoints()
		return append(words, "things", things, "todo", todo)
	}
	return words
}

func (p params) number(key string) int64 {
	n, _ := strconv.ParseInt(p[key], 10, 64)
	return n
}

// expiresIn is rounded up, so that a retry after that time is not too early.
func (p params) expiresIn() string {
	return (time.Duration(max(1, (p.number("expires_in_ms")+999)/1000)) * time.Second).String()
}

// raised returns a limit with plenty of room. The use can be above a limit that was lowered.
func (p params) raised() string {
	return strconv.FormatInt(2*min(max(p.number("value"), p.number("most")), math.MaxInt64/2), 10)
}

func (p params) holder() string {
	switch {
	case p["of"] == "clients":
		return "the group of all clients without an API key"
	case p["of"] == "key":
		return "API key " + p["name"]
	case p["of"] == "user" && p["name"] == "":
		return "the default user"
	}
	return p["of"] + " " + shell.Word(p["name"])
}

// full explains STATE_FULL. Only the limits whose names start with max_ are settings.
func (p params) full() (things, todo string) {
	limit := p["limit"]
	things = strings.ReplaceAll(strings.TrimPrefix(limit, "max_"), "_", " ")
	raise := "raise the limit: fairlane cluster settings set " + limit + "=" + p.raised() + "."
	const fixed = "This limit is fixed. "
	const freeJobs = "Finished jobs are deleted after 10 s to free space, so a retry may succeed. " +
		"Wait for jobs to finish, or cancel some: fairlane job cancel --all-matching --queue QUEUE. Or "
	switch limit {
	case "max_queues":
		return things, "Delete unused queues: fairlane queue delete QUEUE. Or " + raise
	case "max_jobs":
		return things, freeJobs + raise
	case "max_state_bytes":
		return "bytes of state", freeJobs + raise
	case "max_schedules":
		return things, "Delete unused schedules: fairlane schedule delete SCHEDULE. Or " + raise
	case "max_users":
		return things, "A user is removed 30 days after their last job. Use fewer distinct user names, or " + raise
	case "max_sessions":
		return things, "Reuse one client for many requests, and close it afterwards: an idle session takes several minutes to expire. Or " + raise
	case "max_idempotency_keys":
		return things, "Idempotency keys are kept for idempotency_key_lifetime, by default 24 hours. Shorten that, enqueue without a key, or " + raise
	case "job_ids":
		return "job IDs", "Job IDs stay below 2^53 and this cluster has used them all. Move new work to a new cluster."
	case "nodes":
		return "registered nodes", "Remove nodes that are permanently gone: fairlane cluster remove NODE."
	case "api_keys":
		return "API keys", fixed + "Revoke unused keys: fairlane key revoke NAME. fairlane key list shows when each was last used."
	case "user_settings":
		return "users with their own quotas or weights", "Remove the settings that you do not need: fairlane user set USER --clear. " +
			"The settings max_jobs_per_user and max_bytes_per_user apply to all other users."
	case "worker_scopes":
		return "different worker restrictions", fixed + "Give workers the same kinds, and their API keys the same restrictions, " +
			"or stop workers that you do not need: see fairlane worker list."
	case "job_shapes", "job_shapes_per_user":
		things = "different combinations of memory, needs and limits"
		if limit == "job_shapes_per_user" {
			things += " for this user"
		}
		return things, fixed + "Use the same memory, needs and limits as an unfinished job, or wait for jobs to finish."
	case "limits":
		return things, fixed + "Delete unused limits: fairlane limit delete LIMIT. One limit with --per user or --per key can replace many."
	case "limit_overrides":
		return things, fixed + "Delete unused overrides: fairlane limit delete LIMIT --user USER, with --key KEY for that of a key. " +
			"fairlane limit get LIMIT lists them."
	case "limit_keys":
		return "users and keys that limits track", fixed + "A key is forgotten when it has no jobs, is not paused, and its rates have refilled. " +
			"Use fewer distinct keys, or wait for jobs to finish. fairlane limit list shows how many each limit tracks."
	case "backlogs_per_key":
		return "different combinations of queue, kind, memory, needs, limits and affinity for this limit key",
			fixed + "Use the same values as an unfinished job with this key, or wait for its jobs to finish."
	case "backlog":
		return "waiting fire times for this schedule", fixed + "Wait until some have run, or backfill a shorter range."
	}
	return things, "Retry later. docs/limits.md describes this limit."
}

// checkpoints explains CHECKPOINT_LIMIT.
func (p params) checkpoints() (things, todo string) {
	switch p["limit"] {
	case "waits":
		return "waits and errors of steps", "Wait less often, poll with Snooze, or divide the work among children."
	case "replay_bytes":
		return "bytes of waits, errors and saved output", "Use the SDK's store for large values, or divide the work among children."
	case "depth":
		return "levels of parents above its child", "Enqueue the work from a job nearer to the root, or as an independent job."
	case "bytes":
		return "bytes of checkpoints", "Save smaller values, for example references to the SDK's store for large values, or divide the work among children."
	}
	return "steps, cursors, children and signals", "Use one cursor instead of a step for each item, or divide the work among children."
}

// quota explains QUOTA_EXCEEDED.
func (p params) quota() (things, todo string) {
	quota := p["quota"]
	things, todo = strings.ReplaceAll(strings.TrimPrefix(quota, "max_"), "_", " "), "Use fewer."
	value := p.raised()
	switch quota {
	case "max_keys":
		return "keys of limit " + p["limit"], "A key is forgotten when it has no jobs, is not paused, and its rates have refilled. " +
			"Use fewer distinct keys, or wait for jobs to finish. An operator can raise the quota: fairlane limit set " +
			shell.Args(p["limit"], "--max-keys", strconv.FormatInt(min(2*p.number("value"), maxLimitKeys), 10)) + "."
	case "max_jobs":
		things, todo = "unfinished jobs", "Wait for some to finish, or cancel some."
	case "max_bytes":
		things, todo = "bytes of unfinished jobs", "Wait for jobs to finish, cancel some, or send a smaller payload."
		value = "SIZE" // the refused job can be larger than any multiple of the quota
	case "max_bytes_for_checkpoints": // an allowance beside max_bytes, and in proportion to it
		things, todo = "bytes in the checkpoints of unfinished jobs", "Wait for such jobs to finish, cancel some, or save smaller values."
		quota, value = "max_bytes", "SIZE"
	case "max_idempotency_keys":
		todo = "Idempotency keys are kept for 24 hours by default, so enqueue without one."
	case "max_queues":
		todo = "Use an existing queue, or ask an operator to delete one: fairlane queue delete QUEUE."
	case "max_schedules":
		todo = "Delete unused schedules: fairlane schedule delete SCHEDULE."
	case "max_sessions":
		todo = "Reuse one client for many requests, and close the clients and workers that you do not need."
		if p["expires_in_ms"] != "" {
			todo = "If a process with this key has stopped, the first session expires in " + p.expiresIn() + ": retry then."
		}
	case "max_users":
		todo = "Use an existing user name; a user is removed 30 days after their last job."
	case "max_new_users_per_minute":
		things, todo = "new users in this minute", "Use an existing user name, or retry in a minute."
	}
	who, flag := "An operator", "--"+strings.ReplaceAll(quota, "_", "-")+" "+value
	if p["of"] == "key" {
		who = "An admin"
	}
	return things, todo + " " + who + " can raise the quota: fairlane " + p["of"] + " set " + shell.Args(p["name"], flag) + "."
}
