package e2e

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// applyBug makes every process panic when it applies the enqueue of a job of the kind "poison".
const applyBug = "FAIRLANE_FAILPOINT=in_apply:poison"

var panicLine = regexp.MustCompile(`cannot continue: applying log entry (\d+) \(commands: [^)]* enqueue.*docs/howto/apply-panic.md.* run: (fairlane .*)\n`)

// TestApplyPanicGuide follows docs/howto/apply-panic.md with authentication and automatic repair
// on. The request is then resent, so that the restored cluster needs the page too.
func TestApplyPanicGuide(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl", "install curl")
	testenv.Linux(t, "mv -T")
	t.Parallel()
	page, err := os.ReadFile("../docs/howto/apply-panic.md")
	if err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(t.TempDir(), "node.toml")
	if err := os.WriteFile(config, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	o := operate(t, harness.Options{Env: []string{applyBug, "FAIRLANE_REPAIR=auto", "FAIRLANE_CONFIG=" + config}})
	o.key = harness.Secret(harness.RoleOperator)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	g := &panicGuide{operated: o, page: string(page), config: config}
	worker, fence := heldClaim(ctx, t, o.Cluster)

	acknowledged := map[uint64]string{}
	for round := range 2 {
		for i, size := range []int{1, 100, 300 << 10} {
			job := &fairlanev1.NewJob{Kind: "k", Queue: "bulk", IdempotencyKey: fmt.Sprint(round, i)}
			job.Payload = &fairlanev1.NewJob_Data{Data: []byte(strings.Repeat("x", size))}
			o.must(o.Any(ctx, func(ctx context.Context, api harness.API) error {
				response, err := api.Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: job})
				if err == nil {
					acknowledged[response.GetId()] = string(job.GetData())
				}
				return err
			}))
		}
		g.poison(ctx)
		if round == 0 {
			g.restartInVain(ctx)
		}
		g.follow(ctx)
		for id, payload := range acknowledged {
			if job, err := o.Get(ctx, id); err != nil || string(job.GetData()) != payload {
				t.Fatalf("round %d: job %d is missing or has another payload: %v", round, id, err)
			}
		}
	}
	if len(acknowledged) != 6 {
		t.Errorf("an ID was reused: %v", slices.Sorted(maps.Keys(acknowledged)))
	}
	refusedClaim(ctx, t, o.Cluster, worker, fence)
	g.sh(ctx, "fairlane job list > jobs && ! grep poison jobs")
	g.sh(ctx, "FAIRLANE_API_KEY= fairlane job list 2>&1 | grep 'API key'")
}

// panicGuide is a cluster that has the bug, and its operator.
type panicGuide struct {
	*operated
	page, config string

	// The first node that exited, and the index and the command in its message.
	first         *harness.Node
	entry, remedy string
}

func (g *panicGuide) sh(ctx context.Context, command string) {
	g.t.Helper()
	if g.run(ctx, "test", pageCommand{text: command}); g.t.Failed() {
		g.t.FailNow()
	}
}

// poison sends the request that triggers the bug until a node exits.
func (g *panicGuide) poison(ctx context.Context) {
	g.first = nil
	await(ctx, g.t, "a node exits", func() bool {
		attempt, cancel := context.WithTimeout(ctx, harness.DefaultPatience)
		defer cancel()
		job := &fairlanev1.NewJob{Kind: "poison", Queue: "bulk", Payload: &fairlanev1.NewJob_Data{Data: []byte("private")}}
		if _, err := g.Nodes[0].Dial().Jobs.Enqueue(attempt, &fairlanev1.EnqueueRequest{Job: job}); err == nil {
			g.t.Fatal("the request was acknowledged")
		}
		return slices.ContainsFunc(g.Nodes, func(node *harness.Node) bool { return !node.Running() })
	})
	g.awaitExits(ctx)
}

// awaitExits waits until a majority has exited, checks their messages and returns those nodes. The
// last node may never learn that the entry is committed.
func (g *panicGuide) awaitExits(ctx context.Context) (exited []*harness.Node) {
	await(ctx, g.t, "a majority exits", func() bool {
		exited = slices.DeleteFunc(slices.Clone(g.Nodes), (*harness.Node).Running)
		return len(exited) >= 2
	})
	for _, node := range exited {
		status, err := node.WaitExit(ctx)
		g.must(err)
		log := node.Log()
		log = log[strings.LastIndex(log, "--- start"):]
		match := panicLine.FindStringSubmatch(log)
		if status != 70 || match == nil || !strings.Contains(log, "logentry.Failpoint") || strings.Contains(log, "private") {
			g.t.Fatalf("node %d exited with status %d:\n%s", node.Number, status, log)
		}
		if g.first == nil {
			g.first, g.entry, g.remedy = node, match[1], match[2]
		}
		if match[1] != g.entry {
			g.t.Fatalf("the nodes stopped at entries %s and %s", g.entry, match[1])
		}
	}
	return exited
}

// restartInVain restarts nodes until each has exited at the entry, and one has done so twice.
func (g *panicGuide) restartInVain(ctx context.Context) {
	exits := map[*harness.Node]bool{}
	for restarts := 0; ; restarts++ {
		exited := g.awaitExits(ctx)
		for _, node := range exited {
			exits[node] = true
		}
		if restarts > 0 && len(exits) == len(g.Nodes) {
			return
		}
		for _, node := range exited {
			g.must(node.Start())
		}
	}
}

// follow runs the page's commands.
func (g *panicGuide) follow(ctx context.Context) {
	g.env = []string{applyBug, "ENTRY=" + g.entry}
	books := runbooks(g.page)
	section := func(title string, nodes ...*harness.Node) {
		if books[0].title != title || len(books[0].commands) == 0 {
			g.t.Fatalf("the next section is %v, want commands under %q", books[0], title)
		}
		for _, node := range nodes {
			g.mu.Lock()
			g.unit = node
			g.mu.Unlock()
			for _, command := range books[0].commands {
				g.sh(ctx, command.text)
			}
		}
		books = books[1:]
	}
	section("Save the state before the entry", g.first)
	// The command in the node's message works too, and the other offline commands suggest it.
	g.sh(ctx, `cd "$(mktemp -d -p .)" && `+g.remedy+` > out && grep "^entry $ENTRY .*poison" out && ! grep private out`)
	for _, command := range []string{`inspect "$DATA"`, `recover "$DATA" --yes x`} {
		g.sh(ctx, "! fairlane offline "+command+" 2> out && grep logentry.Failpoint out && grep -F '"+g.remedy+"' out")
	}
	var saved archiveHeader
	told(ctx, g.t, &saved, "snapshot", "inspect", filepath.Join(g.dir, "before-"+g.entry+".backup"))
	g.env = append(g.env, "CLUSTER="+saved.ClusterID)

	section("Set the old data aside", g.Nodes...)
	_, setting, _ := strings.Cut(g.page, "```toml\n")
	setting, _, _ = strings.Cut(setting, "```")
	g.must(os.WriteFile(g.config, []byte(setting), 0o600))
	section("Start a new cluster", g.Nodes...)
	g.sh(ctx, `until fairlane cluster status --endpoints "unix:$DATA/admin.sock" | grep '3 voting'; do sleep 0.2; done`)
	section("Restore the backup", g.first)
	for _, book := range books {
		if len(book.commands) > 0 {
			g.t.Errorf("the test does not follow the section %q", book.title)
		}
	}
}
