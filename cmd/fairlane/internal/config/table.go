package config

import (
	"reflect"
	"slices"

	"github.com/fairlane-scheduler/fairlane/internal/apikey"
)

// The types of a key in the file, other than a string.
var boolean, integer, list = reflect.TypeFor[bool](), reflect.TypeFor[int64](), reflect.TypeFor[[]string]()

// Settings are the flags whose values may also come from a variable or from the file. Variables that a job's command
// finds in its environment (FAIRLANE_USER, FAIRLANE_QUEUE and their like, see docs/command-workers.md) are never settings: a command
// that enqueues more jobs would inherit them unseen.
var Settings = []Setting{
	{Flag: "output", Env: "FAIRLANE_OUTPUT", Key: "client.output", Reason: "Tables are for people; scripts ask for JSON."},
	{Flag: "endpoints", Env: "FAIRLANE_ENDPOINTS", Other: "FAIRLANE_ENDPOINT", Key: "client.endpoints", Type: list, Reason: "It is where a local `fairlane dev` or `fairlane server` listens."},
	{Flag: "timeout", Env: "FAIRLANE_TIMEOUT", Key: "client.timeout", Reason: "It outlasts a leader election, but a command does not hang on a cluster that is down."},
	{Flag: "api-key-file", Env: apikey.FileVariable, Key: "client.api_key_file", Reason: "A local cluster needs no key."},
	{Flag: "data", Env: "FAIRLANE_DATA", Key: "node.data", Reason: "The node never guesses where to keep durable state."},
	{Flag: "listen", Env: "FAIRLANE_LISTEN", Key: "node.listen", Reason: "A node is not exposed to the network until you choose an address."},
	{Flag: "advertise", Env: "FAIRLANE_ADVERTISE", Key: "node.advertise", Reason: "It is correct unless the node listens on all interfaces or is behind NAT."},
	{Flag: "raft", Env: "FAIRLANE_RAFT", Other: "FAIRLANE_RAFT_LISTEN", Key: "node.raft", Reason: "Without TLS, anyone who can reach this port can act as a node."},
	{Flag: "raft-advertise", Env: "FAIRLANE_RAFT_ADVERTISE", Key: "node.raft_advertise", Reason: "It is correct unless the node listens on all interfaces or is behind NAT."},
	{Flag: "bootstrap", Env: "FAIRLANE_BOOTSTRAP", Key: "node.bootstrap", Type: boolean, Reason: "A node that lost its data must not start a second cluster by accident."},
	{Flag: "join", Env: "FAIRLANE_JOIN", Key: "node.join", Type: list, Reason: "Only you know the other nodes' addresses."},
	{Flag: "log-store", Env: "FAIRLANE_LOG_STORE", Key: "node.log_store", Reason: "It is the faster store, and its files shrink."},
	{Flag: "insecure-listen", Env: "FAIRLANE_INSECURE_LISTEN", Key: "node.insecure_listen", Type: boolean, Reason: "Exposing an unencrypted port must be a deliberate choice."},
	{Flag: "allowed-origin", Env: "FAIRLANE_ALLOWED_ORIGIN", Key: "node.allowed_origin", Type: list, Reason: "Other websites must not be able to call the API through a user's browser."},
	{Flag: "allowed-host", Env: "FAIRLANE_ALLOWED_HOST", Key: "node.allowed_host", Type: list, Reason: "Accepting any public host name would allow DNS rebinding attacks."},
	{Flag: "cluster-name", Env: "FAIRLANE_CLUSTER_NAME", Key: "node.cluster_name", Reason: "One cluster on a network needs no distinct name."},
	{Flag: "bootstrap-expect", Env: "FAIRLANE_BOOTSTRAP_EXPECT", Key: "node.bootstrap_expect", Type: integer, Reason: "Only you know how many nodes the cluster starts with."},
	{Flag: "promote-after", Env: "FAIRLANE_PROMOTE_AFTER", Key: "node.promote_after", Reason: "A node that keeps failing should not count toward the quorum."},
	{Flag: "dead-after", Env: "FAIRLANE_DEAD_AFTER", Key: "node.dead_after", Reason: "A voter that is only restarting should not be replaced."},
	{Flag: "auto-shrink", Env: "FAIRLANE_AUTO_SHRINK", Key: "node.auto_shrink", Type: boolean, Reason: "Outside an orchestrator, a stopped node is expected to return."},
	{Flag: "initial-admin-key-file", Env: "FAIRLANE_INITIAL_ADMIN_KEY_FILE", Key: "node.initial_admin_key_file", Reason: "The admin socket creates the first key without a secret on disk."},
	{Flag: "initial-certificates-need-key", Env: "FAIRLANE_INITIAL_CERTIFICATES_NEED_KEY", Key: "node.initial_certificates_need_key", Type: boolean, Reason: "The certificates that `fairlane tls init` writes work without further setup."},
	{Flag: "await-restore", Env: "FAIRLANE_AWAIT_RESTORE", Key: "node.await_restore", Type: boolean, Reason: "Most new clusters do not replace a lost one."},
	{Flag: "repair", Env: "FAIRLANE_REPAIR", Key: "node.repair", Reason: "Repair changes the cluster's membership, so it is opt-in."},
	{Flag: "disk-low-water", Env: "FAIRLANE_DISK_LOW_WATER", Key: "node.disk_low_water", Reason: "Leadership moves before the disk is full, while the node can still write."},
	{Flag: "disk-reserve", Env: "FAIRLANE_DISK_RESERVE", Key: "node.disk_reserve", Reason: "It gives a node with a full disk enough space to start again."},
	{Flag: "operator-listen", Env: "FAIRLANE_OPERATOR_LISTEN", Key: "node.operator_listen", Reason: "Profiles expose process internals and use CPU time."},
	{Flag: "tls-ca", Env: "FAIRLANE_TLS_CA", Key: "tls.ca", Reason: "Loopback connections need no TLS."},
	{Flag: "tls-cert", Env: "FAIRLANE_TLS_CERT", Key: "tls.cert", Reason: "Loopback connections need no TLS, and a client can use an API key instead."},
	{Flag: "tls-key", Env: "FAIRLANE_TLS_KEY", Key: "tls.key", Reason: "It is needed only with a certificate."},
	{Flag: "gossip", Env: "FAIRLANE_GOSSIP", Key: "gossip.listen", Reason: "Gossip then needs no address configuration of its own."},
	{Flag: "gossip-advertise", Env: "FAIRLANE_GOSSIP_ADVERTISE", Key: "gossip.advertise", Reason: "Other nodes reach gossip on the same host as Raft."},
	{Flag: "gossip-keys", Env: "FAIRLANE_GOSSIP_KEYS", Key: "gossip.keys", Reason: "Loopback gossip needs no encryption."},
	{Flag: "backup-dir", Env: "FAIRLANE_BACKUP_DIR", Key: "backup.dir", Reason: "Backups contain unencrypted payloads, so you choose where they go."},
	{Flag: "backup-every", Env: "FAIRLANE_BACKUP_EVERY", Key: "backup.every", Reason: "Each backup is a full copy, and restoring the newest loses about an hour at most."},
	{Flag: "backup-keep", Env: "FAIRLANE_BACKUP_KEEP", Key: "backup.keep", Type: integer, Reason: "With hourly backups, it covers one day."},
	{Flag: "log-level", Env: "FAIRLANE_LOG_LEVEL", Key: "log.level", Reason: "The log shows only what may need attention."},
	{Flag: "ready-file", Env: "FAIRLANE_READY_FILE", Key: "node.ready_file", Reason: "Only scripts need it; the same line is printed to stdout."},
}

// WorkSettings are those of work alone: other verbs have flags of the same name that mean something else.
var WorkSettings = []Setting{
	{Flag: "worker-name", Env: "FAIRLANE_WORKER_NAME", Key: "worker.name", Reason: "Several workers on one host get distinct names."},
	{Flag: "only-user", Env: "FAIRLANE_ONLY_USER", Key: "worker.only_user", Reason: "Workers are normally shared by all users."},
	{Flag: "kind", Env: "FAIRLANE_WORKER_KINDS", Key: "worker.kinds", Type: list, Reason: "The command can read each job's kind from its environment."},
	{Flag: "memory", Env: "FAIRLANE_MEMORY", Key: "worker.memory", Reason: "Only you know how much of the machine's memory the jobs may use."},
	{Flag: "resource", Env: "FAIRLANE_RESOURCE", Key: "worker.resource", Type: list, Reason: "Fairlane does not detect hardware, and a resource can be anything that you count."},
	{Flag: "isolate-gpus", Env: "FAIRLANE_ISOLATE_GPUS", Key: "worker.isolate_gpus", Type: boolean, Reason: "A command may choose its GPU itself, or use one without declaring it."},
	{Flag: "enforce-memory", Env: "FAIRLANE_ENFORCE_MEMORY", Key: "worker.enforce_memory", Type: boolean, Reason: "A job's memory may be an estimate, or stand for GPU memory."},
	{Flag: "warm", Env: "FAIRLANE_WARM", Key: "worker.warm", Type: integer, Reason: "Most workers have room for one model, and a higher number than fits causes reloads."},
	{Flag: "snooze", Env: "FAIRLANE_SNOOZE", Key: "worker.snooze", Reason: "A job that is not ready does not retry in a tight loop."},
	{Flag: "grace", Env: "FAIRLANE_GRACE", Key: "worker.grace", Reason: "It matches the Go SDK, and lets short jobs finish without holding up a deploy."},
	{Flag: "kill-after", Env: "FAIRLANE_KILL_AFTER", Key: "worker.kill_after", Reason: "The command can clean up, but cannot hold its slot for long."},
	{Flag: "run-through-outages", Env: "FAIRLANE_RUN_THROUGH_OUTAGES", Key: "worker.run_through_outages", Type: boolean, Reason: "A worker cannot tell an outage from a network partition, in which its jobs move to other workers."},
	{Flag: "release-after", Env: "FAIRLANE_RELEASE_AFTER", Key: "worker.release_after", Reason: "A release frees the job's coordinator and repeats commands outside steps, which not every script allows."},
	{Flag: "exit-when-idle", Env: "FAIRLANE_EXIT_WHEN_IDLE", Key: "worker.exit_when_idle", Reason: "A worker should exit only if something starts another one when jobs arrive."},
	{Flag: "stream", Env: "FAIRLANE_STREAM", Key: "worker.stream", Type: boolean, Reason: "Streamed output is replicated through the log, which adds writes."},
	{Flag: "output-interval", Env: "FAIRLANE_OUTPUT_INTERVAL", Key: "worker.output_interval", Reason: "It matches the SDKs, and text appears promptly without a write to the log for every token."},
	{Flag: "http", Env: "FAIRLANE_HTTP", Key: "worker.http", Reason: "The worker runs a command."},
	{Flag: "http-api-key-file", Env: "FAIRLANE_HTTP_API_KEY_FILE", Key: "worker.http_api_key_file", Reason: "A model server on loopback usually needs no key."},
	{Flag: "pass-api-key", Env: "FAIRLANE_PASS_API_KEY", Key: "worker.pass_api_key", Type: boolean, Reason: "The command may run untrusted code."},
}

// laneSettings have a rule of their own when they are used: lanes and capacity exclude each other.
var laneSettings = []Setting{
	{Flag: "lanes", Env: "FAIRLANE_LANES", Other: "FAIRLANE_WORKLOOPS", Key: "worker.lanes", Reason: "The worker serves every queue without configuration, `manual` first."},
	{Flag: "capacity", Env: "FAIRLANE_CAPACITY", Key: "worker.capacity", Type: integer, Reason: "The default of `--lanes` applies, which has 5 slots."},
}

// All returns every setting.
func All() []Setting { return slices.Concat(Settings, WorkSettings, laneSettings) }
