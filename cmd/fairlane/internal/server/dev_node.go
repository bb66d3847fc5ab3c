package server

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/cluster"
)

// runDevNode is one node of a development cluster. It ends when its standard input does: with the process that started it.
func runDevNode(ctx context.Context, a *Host, o devOptions) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	say := &devLine{out: a.Out}
	settings := o.nodeOptions(a)
	settings.dev = say
	go say.listen(a.In, cancel)
	n, err := openNode(settings)
	if err != nil {
		return fmt.Errorf("node n%d: %w", o.node, err)
	}
	say.node = n.cluster
	say.tell(devIs, n.cluster.ID())
	life, ctx := errgroup.WithContext(ctx)
	life.Go(func() error { return n.run(ctx) })
	if o.node == 1 {
		life.Go(func() error {
			if waitWhole(ctx, n.cluster, o.nodes) == nil { // else the node says why
				leader, _, _ := n.cluster.Leader()
				say.tell(devWhole, leader)
			}
			return nil
		})
	}
	if err := life.Wait(); err != nil {
		return fmt.Errorf("node n%d: %w", o.node, err)
	}
	return nil
}

// waitWhole waits until there is a leader and every node is a voter.
func waitWhole(ctx context.Context, node *cluster.Node, nodes int) error {
	if err := node.WaitLeader(ctx); err != nil {
		return err
	}
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		voters := 0
		for _, m := range node.Status().Members {
			if m.Voter {
				voters++
			}
		}
		if voters == nodes {
			return nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (o devOptions) nodeOptions(a *Host) nodeOptions {
	name := "n" + strconv.Itoa(o.node)
	n := nodeOptions{
		data:      filepath.Join(o.data, name),
		api:       address{flag: "port", listen: o.api(o.node)},
		raft:      address{flag: "port", listen: local(o.port + DevRaftOffset + o.node - 1)},
		bootstrap: o.node == 1,
		logStore:  o.logStore,
		version:   a.Version,

		allowedHosts: o.pages.allowedHosts, allowedOrigins: o.pages.allowedOrigins,
		logger:  hclog.New(&hclog.LoggerOptions{Name: name, Level: hclog.Error, Output: a.Err}),
		onFatal: a.fatal,
	}
	n.machine.Timing.PromoteAfter = 300 * time.Millisecond // one machine and one disk: nothing to wait and see
	if o.node > 1 {
		n.join = []string{o.api(1)}
	}
	return n
}

// devLine leads to the process that keeps the cluster. It serves the routes below /v1/dev, which no other node has.
type devLine struct {
	node    *cluster.Node // set before anything is served
	example atomic.Bool   // it runs

	mu  sync.Mutex
	out io.Writer
}

// tell the process a word and an id. If it has ended, so does this one.
func (l *devLine) tell(word, id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, _ = fmt.Fprintln(l.out, word, id)
}

func (l *devLine) listen(in io.Reader, end func()) {
	defer end()
	for lines := bufio.NewScanner(in); lines.Scan(); {
		if lines.Text() == devExample {
			l.example.Store(true)
		}
	}
}

// ServeHTTP answers what the web page asks of a development cluster: GET /v1/dev, POST /v1/dev/example, POST /v1/dev/kill.
func (l *devLine) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer := map[string]any{"example": l.example.Load()}
	switch r.Method + " " + r.URL.Path {
	case "GET /v1/dev":
	case "POST /v1/dev/example":
		l.tell(devExample, "")
		answer["example"] = true
	case "POST /v1/dev/kill":
		leader, _, known := l.node.Leader()
		if !known {
			http.Error(w, "there is no leader: wait for the election to finish", http.StatusConflict)
			return
		}
		answer["killed"], answer["back_ms"] = leader, devPause.Milliseconds()
		defer l.tell(devKill, leader) // it may be this node
	default:
		http.Error(w, "expected GET /v1/dev, POST /v1/dev/example or POST /v1/dev/kill", http.StatusMethodNotAllowed)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	body, _ := json.Marshal(answer) // it has only words and numbers
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = w.Write(body)
	_ = http.NewResponseController(w).Flush()
}
