package main

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// shape of what a verb prints on the standard output when it is not asked for JSON.
type shape int

const (
	word    shape = iota // one line that is the result, such as an id or "paused q"
	list                 // a head and one line for each thing, with as many cells as the head
	details              // whatever tells of one thing
	nothing              // the result is a file
)

// printed has every verb that asks a cluster or reads a file, in the order in which they are run. The first lists are empty.
var printed = []struct {
	args  string
	shape shape
	code  int
}{
	{"check alerts", word, 0}, // before a job can wait long enough to raise one
	{"job list", list, 0},
	{"queue list", list, 0},
	{"worker list", list, 0},
	{"schedule list", list, 0},
	{"coordinator list", list, 0},
	{"enqueue hello --key day:1", word, 0},
	{"enqueue hello --key day:1", word, 0},
	{"enqueue hello --coordinator db --in 1h", word, 0},
	{"job list", list, 0},
	{"job list --limit 1", list, 0},
	{"job get 1", details, 0},
	{"job why 1", details, 0},
	{"job wait 1 --for 1ms", details, 1},
	{"job cancel 1", word, 0},
	{"job cancel 1", word, 0},
	{"job wait 1", details, 5},
	{"job retry 1", word, 0},
	{"job repair 1", word, 0},
	{"job cancel --all-matching --user nobody --yes", word, 0},
	{"job cancel --all-matching --state pending --dry-run", word, 0},
	{"job retry --all-matching --user nobody --yes", word, 0},
	{"job attempts 1", list, 0},
	{"job list --retrying --max-scan 1", list, 0},
	{"job update 2 --priority 1", word, 0},
	{"job run-now 3", word, 0},
	{"job delete --all-matching --user nobody --yes", word, 0},
	{"enqueue zip --open --delay 1h", word, 0},
	{"enqueue draw --batch 4 --delay 1h --unique k", word, 0},
	{"enqueue draw --batch 4 --delay 1h --unique k", word, 0},
	{"job seal 4", word, 0},
	{"job results 4", list, 0},
	{"queue set q --retention 1h", details, 0},
	{"queue list", list, 0},
	{"queue get q", details, 0},
	{"queue users default --limit 1", list, 0},
	{"job failures", list, 0},
	{"queue order default", list, 0},
	{"queue order q", list, 0},
	{"queue pause q", word, 0},
	{"queue pause q", word, 0},
	{"queue resume q", word, 0},
	{"queue delete q --yes", word, 0},
	{"schedule put nightly --spec @daily --kind report", details, 0},
	{"schedule put nightly --spec @daily --kind report", details, 0},
	{"schedule set nightly --max-instances 4", details, 0},
	{"schedule list", list, 0},
	{"schedule get nightly", details, 0},
	{"schedule next nightly -n 1", word, 0},
	{"schedule pause nightly", word, 0},
	{"schedule next nightly -n 1", word, 0},
	{"schedule resume nightly", word, 0},
	{"schedule trigger nightly", word, 0},
	{"schedule backfill nightly --from 2026-11-01 --to 2026-11-01", word, 0},
	{"schedule history nightly -n 1", details, 0},
	{"schedule delete nightly --yes", word, 0},
	{"coordinator list", list, 0},
	{"coordinator get db", details, 0},
	{"log tail -n 3", details, 0},
	{"log show 1", details, 0},
	{"log level warn", word, 0},
	{"cluster status", details, 0},
	{"cluster leaders", list, 0},
	{"cluster verify", list, 0},
	{"cluster settings get", list, 0},
	{"cluster settings get max_queues", word, 0},
	{"cluster settings set max_queues=20000", list, 0},
	{"check cluster", word, 0},
	{"check queue default", word, 0},
	{"check workers", details, 2},
	{"check lag", word, 0},
	{"user set ana --max-jobs 1000", details, 0},
	{"user list", list, 0},
	{"limit list", list, 0},
	{"limit set llm --rate 10/s", details, 0},
	{"limit pause llm --for 1m", word, 0},
	{"limit list", list, 0},
	{"limit get llm", details, 0},
	{"limit resume llm", word, 0},
	{"limit delete llm --yes", word, 0},
	{"cluster usage", details, 0},
	{"snapshot save DIR/archive", details, 0},
	{"snapshot inspect DIR/archive", details, 0},
	{"trace record DIR/trace --for 0s", nothing, 0},
	{"trace verify DIR/trace", details, 0},
	{"simulate DIR/trace", details, 0},
	{"debug bundle -f DIR/bundle", word, 0},
	{"tls init --dir DIR/certs --node n1", details, 0},
	{"tls add --dir DIR/certs --role worker --name w", word, 0},
	{"key generate", word, 0},
	{"tls show DIR/certs/ca.pem", details, 0},
	{"config show", list, 0},
	{"config validate DIR/empty.toml", word, 0},
	{"version", word, 0},
}

// elsewhere are the verbs whose output is not such a result, or is tested where they are.
var elsewhere = map[string]string{
	"server": "prints where it listens", "dev": "prints where it listens", "demo": "prints what goes on", "work": "prints nothing", "gateway": "prints nothing",
	"job logs": "prints the bytes of the output", "top": "TestTop", "events": "has no end", "queue watch": "has no end", "trace events": "prints a line for each event",
	"gossip keygen": "prints a line for a file of keys", "log explain": "needs a claim", "worker drain": "needs a worker",
	"cluster remove": "needs several nodes", "cluster promote": "needs several nodes", "cluster demote": "needs several nodes",
	"cluster transfer": "needs several nodes", "cluster leave": "needs several nodes", "cluster set-clock": "needs a clock that is ahead",
	"snapshot restore": "ends the state", "offline inspect": "needs a node that is stopped", "offline recover": "needs a node that is stopped",
	"offline backup": "needs a node that is stopped",
	"trace save":     "needs a node that is stopped", "offline verify": "needs a node that is stopped", "bench enqueue": "makes load", "bench claim": "makes load", "bench cycle": "makes load",
	"bench latency": "makes load",
	"key create":    "TestKeys", "key list": "TestKeys", "key get": "TestKeys", "key set": "TestKeys", "key rotate": "TestKeys", "key revoke": "TestKeys",
	"key whoami": "TestKeys", "key apply": "TestKeys", "auth": "TestKeys", "audit": "TestKeys",
	"job signal": "TestRunResumesAScript", "job checkpoints": "TestRunResumesAScript", "run step": "needs a job", "run save": "needs a job", "run load": "needs a job",
	"run key": "needs a job", "run enqueue": "needs a job", "run wait": "needs a job", "run wait-signal": "needs a job", "run sleep": "needs a job",
}

var manySpaces = regexp.MustCompile(` {2,}`)

// TestStandardOutputIsTheResult: scripts read the standard output of every verb, so that a note, a question or a hint is on the error output, and -o
// json prints JSON and nothing else. Each verb is run twice in both ways, so that repeated calls are in it too.
func TestStandardOutputIsTheResult(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, api := server(t, filepath.Join(dir, "data"), "raft-wal")
	run := func(line string, more ...string) (int, string, string) {
		args := strings.Fields(strings.ReplaceAll(line, "DIR", dir))
		return cli{}.run(t, append(append(args, "-e", api), more...)...)
	}
	if err := os.WriteFile(filepath.Join(dir, "empty.toml"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, c := range printed {
		seen[verbOf(t, c.args)] = true
		code, out, errs := run(c.args)
		if code != c.code {
			t.Errorf("%s: exit code %d, want %d: %s%s", c.args, code, c.code, out, errs)
			continue
		}
		lines := strings.Split(strings.TrimSuffix(out, "\n"), "\n")
		switch c.shape {
		case word:
			if len(lines) != 1 || lines[0] == "" {
				t.Errorf("%s: want one line: %q", c.args, out)
			}
		case list:
			for _, line := range lines {
				if cells, want := len(manySpaces.Split(line, -1)), len(manySpaces.Split(lines[0], -1)); cells != want {
					t.Errorf("%s: %d cells, want %d: %q", c.args, cells, want, line)
				}
			}
		case details:
			if strings.TrimSpace(out) == "" {
				t.Errorf("%s: no output: %s", c.args, errs)
			}
		case nothing:
			if out != "" {
				t.Errorf("%s: printed %q", c.args, out)
			}
		}
	}
	for _, id := range []string{"enqueue hello --key day:1", "enqueue other", "job retry 1"} {
		if _, out, errs := run(id); !regexp.MustCompile(`^\d+\n$`).MatchString(out) {
			t.Errorf("%s: want an id alone: %q %q", id, out, errs)
		}
	}
	for _, c := range printed {
		if c.shape == nothing {
			continue
		}
		// Some are refused now, since the first round has done it: then there is no result.
		_, out, errs := run(c.args, "-o", "json")
		for values := json.NewDecoder(strings.NewReader(out)); ; {
			var value any
			err := values.Decode(&value)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Errorf("%s -o json: %v: %q %q", c.args, err, out, errs)
				break
			}
		}
	}
	for _, path := range leaves(newRoot(newApp(nil, io.Discard, io.Discard, nil))) {
		if _, told := elsewhere[path]; seen[path] == told {
			t.Errorf("%s is to be in one of printed and elsewhere", path)
		}
	}
}

// leaves are the verbs that do something, by their paths.
func leaves(cmd *cobra.Command) (paths []string) {
	for _, sub := range cmd.Commands() {
		switch {
		case sub.Hidden || sub.Name() == "help" || sub.Name() == "completion":
		case sub.HasSubCommands():
			paths = append(paths, leaves(sub)...)
		default:
			paths = append(paths, strings.TrimPrefix(sub.CommandPath(), "fairlane "))
		}
	}
	return paths
}

func verbOf(t *testing.T, line string) string {
	cmd, _, err := newRoot(newApp(nil, io.Discard, io.Discard, nil)).Find(strings.Fields(line))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimPrefix(cmd.CommandPath(), "fairlane ")
}

// TestEveryCallHasAVerb: what the API can do, people can do without writing a program.
func TestEveryCallHasAVerb(t *testing.T) {
	verbs := map[string]string{
		"Enqueue": "enqueue", "Get": "job get", "Wait": "job wait", "List": "job list", "Cancel": "job cancel", "Retry": "job retry",
		"CancelMany": "job cancel", "RetryMany": "job retry", "Why": "job why", "WatchJob": "job wait", "StreamOutput": "job logs", "ListFailures": "job failures",
		"ListQueues": "queue list", "GetQueue": "queue get", "SetQueue": "queue set", "PauseQueue": "queue pause", "ResumeQueue": "queue resume",
		"DeleteQueue": "queue delete", "ListQueueUsers": "queue users", "PreviewOrder": "queue order", "WatchQueue": "queue watch",
		"SetLimit": "limit set", "GetLimit": "limit get", "ListLimits": "limit list", "PauseLimit": "limit pause", "ResumeLimit": "limit resume",
		"DeleteLimit": "limit delete",
		"ListWorkers": "worker list", "Drain": "worker drain", "Work": "work",
		"Status": "cluster status", "ListNodes": "cluster status", "ListAlerts": "top", "ListLeaderChanges": "cluster leaders", "Verify": "cluster verify", "GetSettings": "cluster settings get",
		"SetSettings": "cluster settings set", "RemoveNode": "cluster remove", "PromoteNode": "cluster promote", "DemoteNode": "cluster demote",
		"TransferLeadership": "cluster transfer", "Leave": "cluster leave", "SetClock": "cluster set-clock", "SetLogLevel": "log level",
		"ReadLog": "log tail", "ExplainIndex": "log explain", "RecordTrace": "trace record", "WatchEvents": "events",
		"PutSchedule": "schedule put", "DeleteSchedule": "schedule delete", "PauseSchedule": "schedule pause", "ResumeSchedule": "schedule resume",
		"TriggerSchedule": "schedule trigger", "BackfillSchedule": "schedule backfill", "GetSchedule": "schedule get", "ListSchedules": "schedule list",
		"ListTicks": "schedule history", "PreviewSchedule": "schedule next", "ListCoordinators": "coordinator list", "GetCoordinator": "coordinator get",
	}
	forPrograms := []string{
		"OpenSession", "EnqueueMany", // of clients
		"Register", "Claim", "Heartbeat", "Finish", "Release", "AppendOutput", "WatchClaims", "Deregister", // of workers
		"Checkpoint", "Digest", "ReadIndex", "Join", "Introduce", "ConfirmBootstrap", // between nodes
	}
	known := leaves(newRoot(newApp(nil, io.Discard, io.Discard, nil)))
	for _, file := range []protoreflect.FileDescriptor{fairlanev1.File_fairlane_v1_job_proto, fairlanev1.File_fairlane_v1_queue_proto,
		fairlanev1.File_fairlane_v1_worker_proto, fairlanev1.File_fairlane_v1_cluster_proto, fairlanev1.File_fairlane_v1_event_proto,
		fairlanev1.File_fairlane_v1_schedule_proto, fairlanev1.File_fairlane_v1_limit_proto} {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				name := string(methods.Get(j).Name())
				if verb := verbs[name]; !slices.Contains(known, verb) && !slices.Contains(forPrograms, name) {
					t.Errorf("%s has no verb (%q)", name, verb)
				}
			}
		}
	}
}

func TestTables(t *testing.T) {
	endpoint := (&fakeNode{leader: "n-1", state: fairlanev1.JobState_JOB_STATE_SUCCEEDED}).start(t)
	for args, want := range map[string][]string{
		"job list":       {"ID  KIND", "7   hello  manual  ana", "2/4", "hello"},
		"job get 7":      {`progress  29 % "page 29", 2026-09-21T`, "payload   {\"n\":1}", `result    "a\tb"`, "2 (1 of 4 counted toward max_attempts)", "2026-09-21T"},
		"queue list":     {"manual  default  paused  0", "5        2        3      1m1s"},
		"queue get q":    {"q      default  open   0          5        2        3      1m1s", "live claims  4", "max_running  4  jobs"},
		"queue users q":  {"ana   41       2        1m30s        yes       1099511627790", "ben   0        0        -            no        never"},
		"queue order q":  {"1     7   hello  manual  ana   0         manual (0)  3.2s", "2     9   hello  bulk    -     4         * (1)       0s"},
		"log explain 55": {"2026-09-21T14:13:20.000Z, claim 1099511627791, attempt 1\n  job 12 of user ben to worker w1 lane 0\n"},
		"log show 42":    {"42 2026-09-21T14:13:20.000Z term 3 commands, format version 4, 120 bytes\n  cancel job 7\n  enqueue a job: mail\n"},
		"worker list":    {"fast_lane 1/1, manual>* 2/4 (3MiB of 1GiB)", "w2", "draining  ben"},
		"cluster status": {"n-1   follower  127.0.0.1:1  127.0.0.1:2  yes", "raft-wal"},
	} {
		code, out, errs := cli{}.run(t, append(strings.Fields(args), "-e", endpoint)...)
		for _, w := range want {
			if code != exitOK || !strings.Contains(out, w) {
				t.Errorf("%s: exit code %d %q, no %q in\n%s", args, code, errs, w, out)
			}
		}
		code, out, errs = cli{}.run(t, append(strings.Fields(args), "-e", endpoint, "-o", "json")...)
		if code != exitOK || !json.Valid([]byte(out)) {
			t.Errorf("%s as JSON: exit code %d %q\n%s", args, code, errs, out)
		}
	}
}

// TestJSONShowsEmptyFields: scripts find every field, and numbers of 64 bits as the API has them.
func TestJSONShowsEmptyFields(t *testing.T) {
	endpoint := (&fakeNode{state: fairlanev1.JobState_JOB_STATE_PENDING}).start(t)
	_, out, _ := cli{}.run(t, "job", "get", "7", "-o", "json", "-e", endpoint)
	for _, want := range []string{`"id": "7"`, `"error": ""`, `"state": "JOB_STATE_PENDING"`, `"fence": "0"`} {
		if !strings.Contains(out, want) {
			t.Errorf("no %s in\n%s", want, out)
		}
	}
}

func TestFlagsBecomeFields(t *testing.T) {
	f := &fakeNode{}
	endpoint := f.start(t)
	code, _, errs := cli{}.run(t, "queue", "set", "q", "--mode", "fifo", "--max-running", "0", "--lease", "5s", "--on-timeout", "fail",
		"--retention", "0s", "-e", endpoint)
	s := f.setQueue.GetSettings()
	if code != exitOK || s.GetMode() != fairlanev1.QueueMode_QUEUE_MODE_FIFO || s.GetLimits().GetLeaseMs() != 5000 ||
		s.GetLimits().GetOnTimeout() != fairlanev1.OnTimeout_ON_TIMEOUT_FAIL {
		t.Errorf("exit code %d %q, %v", code, errs, s)
	}
	if s.MaxRunning == nil || s.RetentionMs == nil || s.MaxRunningPerUser != nil || s.GetLimits().HeartbeatMs != nil {
		t.Errorf("given zeros and what was not given are mixed up: %v", s)
	}
	cli{}.run(t, "job", "list", "--state", "failed,timed_out", "--user", "ana", "-e", endpoint)
	if len(f.list.GetFilter().GetStates()) != 2 || f.list.GetFilter().GetUser() != "ana" {
		t.Errorf("list asked %v", f.list)
	}
}
