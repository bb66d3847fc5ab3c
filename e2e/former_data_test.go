package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// formerProgram is the command line of the former version against one cluster.
type formerProgram struct {
	t         *testing.T
	binary    string
	endpoints string
}

func (p formerProgram) command(ctx context.Context, arguments ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, p.binary, arguments...)
	command.Env = append(os.Environ(), "FAIRLANE_ENDPOINTS="+p.endpoints)
	return command
}

// run gives what the command printed on its standard output. It must succeed.
func (p formerProgram) run(ctx context.Context, arguments ...string) string {
	p.t.Helper()
	var stderr strings.Builder
	command := p.command(ctx, arguments...)
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		p.t.Fatalf("fairlane %s: %v\n%s%s", strings.Join(arguments, " "), err, out, stderr.String())
	}
	return strings.TrimSpace(string(out))
}

// first is the arguments of the first job, which has a key.
var first = []string{"enqueue", "report", `{"day":1}`, "--user", "ana", "--queue", "work", "--key", "day:1", "--label", "team=a"}

// fill makes a state that has something of everything that is stored.
func (p formerProgram) fill(ctx context.Context) {
	file := filepath.Join(p.t.TempDir(), "picture")
	if err := os.WriteFile(file, []byte("\x89PNG\x00\xff"), 0o600); err != nil {
		p.t.Fatal(err)
	}
	for _, arguments := range [][]string{
		{"queue", "set", "bulk", "--mode", "fifo", "--max-running", "3", "--retention", "48h"},
		{"queue", "set", "night", "--max-running-per-user", "1", "--lease", "30s"},
		first, // 1, succeeds
		{"enqueue", "broken", "--queue", "work", "--max-attempts", "1"},                                              // 2, fails
		{"enqueue", "picture", "@" + file, "--user", "bo", "--queue", "bulk", "--priority", "7", "--memory", "1GiB"}, // 3
		{"enqueue", "later", "--in", "1000h", "--coordinator", "books"},                                              // 4
		{"enqueue", "report", "--queue", "night", "--user", "ana"},                                                   // 5
		{"enqueue", "report", "--queue", "night", "--user", "ana", "--front"},                                        // 6
		{"enqueue", "unwanted", "--queue", "bulk"},                                                                   // 7
		{"job", "cancel", "7"},
		{"schedule", "put", "yearly", "--spec", "0 3 1 1 *", "--zone", "Europe/Berlin", "--kind", "report", "--json", `{"all":true}`, "--queue", "night"},
		{"schedule", "put", "books", "--spec", "@every 8000h", "--kind", "close", "--coordinator", "books", "--overlap", "queue"},
		{"schedule", "pause", "yearly"},
		{"schedule", "trigger", "books"}, // 8
		{"queue", "pause", "night"},
	} {
		p.run(ctx, arguments...)
	}
	worker := p.work(ctx, "work:1", "--stream", "--", "sh", "-c", `echo "made by $FAIRLANE_KIND"; [ $FAIRLANE_KIND = report ]`)
	p.run(ctx, "job", "wait", "1")
	if err := p.command(ctx, "job", "wait", "2").Run(); err == nil {
		p.t.Error("a job whose command failed succeeded")
	}
	worker()
}

// work runs a worker in the background; the function given back drains it and waits for its end.
func (p formerProgram) work(ctx context.Context, lanes string, more ...string) (stop func()) {
	p.t.Helper()
	command := p.command(ctx, append([]string{"work", "--lanes", lanes}, more...)...)
	log, err := os.Create(filepath.Join(p.t.TempDir(), "worker.log"))
	if err != nil {
		p.t.Fatal(err)
	}
	command.Stderr = log
	if err := command.Start(); err != nil {
		p.t.Fatal(err)
	}
	return func() {
		_ = command.Process.Signal(os.Interrupt)
		if err := command.Wait(); err != nil {
			text, _ := os.ReadFile(log.Name())
			p.t.Errorf("the worker of the former version ended with %v:\n%s", err, text)
		}
	}
}

// passing are values that change with time or with any entry of the log: waits, and the index that a response was read at.
var passing = regexp.MustCompile(`(?m)^(  "index"|\s+"(oldestWaitMs|waitMs)"): .*$`)

// look gives everything that the state shows and time doesn't change.
func (p formerProgram) look(ctx context.Context) map[string]string {
	seen := make(map[string]string)
	for _, command := range []string{
		"job list --user ana -o json", "job list --state failed -o json", "queue get bulk -o json", "queue get night -o json", "queue users night -o json",
		"schedule list -o json", "schedule get yearly -o json", "schedule get books -o json", "schedule history books -o json",
		"coordinator get books -o json", "queue order bulk -o json", "job logs 1", "job logs 2",
	} {
		seen[command] = passing.ReplaceAllString(p.run(ctx, strings.Fields(command)...), "")
	}
	for id := 1; id <= 8; id++ {
		command := fmt.Sprintf("job get %d -o json", id)
		seen[command] = passing.ReplaceAllString(p.run(ctx, strings.Fields(command)...), "")
	}
	return seen
}

// TestFormerDataOpen: what the former version stored, from its log alone or with a snapshot, opens whole in this version, and programs of
// the former version see it as they did and go on working: a job that ran meanwhile ends in its first attempt.
func TestFormerDataOpen(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for commit := range releases {
		for _, store := range harness.LogStores {
			for _, batches := range []int{100_000, 5} {
				t.Run(fmt.Sprintf("%s/%s/snapshot every %d", commit, store, batches), func(t *testing.T) {
					t.Parallel()
					former := buildFormer(t, commit)
					openFormer(t, former, harness.Options{Keyless: "the first release has no API keys", Nodes: 1, Binary: former, LogStore: store, Env: []string{harness.SnapshotEvery(batches)}})
				})
			}
		}
	}
}

func openFormer(t *testing.T, former string, options harness.Options) {
	cluster := harness.Start(t, options)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	t.Cleanup(cancel)
	node := cluster.Nodes[0]
	program := formerProgram{t: t, binary: former, endpoints: node.API}
	program.fill(ctx)
	before := program.look(ctx)

	release := filepath.Join(t.TempDir(), "release")
	stop := program.work(ctx, "slow:1", "--", "sh", "-c", `touch "$0.runs"; until [ -e "$0" ]; do sleep 0.05; done`, release)
	slow := program.run(ctx, "enqueue", "slow", "--queue", "slow")
	for {
		if _, err := os.Stat(release + ".runs"); err == nil {
			break
		}
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			t.Fatal("the job does not start")
		}
	}
	node.Kill()
	node.Binary = ""
	if err := cluster.Restart(ctx, node); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(release, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	program.run(ctx, "job", "wait", slow)
	if job, err := cluster.Get(ctx, 9); err != nil || job.GetAttempt() != 1 || slow != "9" {
		t.Errorf("the job %s that ran through the upgrade: attempt %d, %v", slow, job.GetAttempt(), err)
	}
	stop()

	after := program.look(ctx)
	for command, was := range before {
		if is := after[command]; is != was {
			t.Errorf("fairlane %s: before the upgrade\n%s\nand after it\n%s", command, was, is)
		}
	}
	// What was stored can be worked on.
	program.run(ctx, "queue", "resume", "night")
	defer program.work(ctx, "*:2", "--", "true")()
	for _, id := range []string{"3", "5", "6", "8"} {
		program.run(ctx, "job", "wait", id)
	}
	if again := program.run(ctx, first...); strings.Fields(again)[0] != "1" {
		t.Errorf("the key of job 1 gave %s", again)
	}
}
