package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/process"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
)

const (
	// DevRaftOffset is the distance between the API port of a development node and its raft port. Both are fixed, so that a
	// cluster with --data finds itself again.
	DevRaftOffset = 100
	// devPause is how long a node stays away that was killed: long enough to see that the others go on without it.
	devPause = 4 * time.Second
)

// AddDevFlags defines the flags of "fairlane dev" on cmd, and returns the function that runs it. If
// a node exits with a failure status, that function returns the node's *exec.ExitError.
func AddDevFlags(cmd *cobra.Command) (run func(*Host) error) {
	var o devOptions
	flags := cmd.Flags()
	flags.IntVar(&o.nodes, "nodes", 3, "number of nodes, 1 to 7")
	flags.StringVar(&o.data, "data", "", "`directory` in which to keep the cluster state (default: a temporary directory that is deleted on exit)")
	flags.IntVar(&o.port, "port", 7171, "API port of the first node; the other nodes use the next ports, and each Raft port is 100 above the API port")
	flags.StringVar(&o.logStore, "log-store", DefaultLogStore, "storage `backend` for the Raft log: raft-wal or raft-boltdb")
	flags.BoolVar(&o.example, "example", false, "run an example workload with two workers and three users")
	flags.IntVar(&o.node, "node", 0, "")
	_ = flags.MarkHidden("node") // this process is only that node
	pageFlags(cmd, &o.pages)
	return func(a *Host) error {
		if o.nodes < 1 || o.nodes > 7 {
			return clierr.Usagef("--nodes %d: expected 1 to 7", o.nodes)
		}
		if o.port < 1 || o.port+DevRaftOffset+o.nodes > 65535 {
			return clierr.Usagef("--port %d: expected a port from 1 to %d", o.port, 65535-DevRaftOffset-o.nodes)
		}
		if err := errors.Join(CheckLogStore(o.logStore), o.pages.checkPages()); err != nil {
			return err
		}
		if o.node > 0 {
			return runDevNode(cmd.Context(), a, o)
		}
		return runDev(cmd, a, o)
	}
}

type devOptions struct {
	nodes    int
	data     string
	port     int
	logStore string
	example  bool
	node     int         // from 1: this process is that node; 0: it starts all of them
	pages    nodeOptions // which web pages may call it
}

// local address of a port.
func local(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

func (o devOptions) api(node int) string { return local(o.port + node - 1) }

// devCluster is a process for each node, and this one, which keeps them.
type devCluster struct {
	app     *Host
	options devOptions
	kept    bool // the state stays
	binary  string
	life    *errgroup.Group

	mu      sync.Mutex
	nodes   []*devProcess
	whole   bool
	example bool // it runs, or has run
	// exampleEnded is closed when the example has.
	exampleEnded chan struct{}
}

// devProcess is the present process of a node.
type devProcess struct {
	cmd *exec.Cmd
	in  io.WriteCloser // the node shuts down when this is closed, as it is when this process dies
	id  string
}

func runDev(cmd *cobra.Command, a *Host, o devOptions) error {
	d := &devCluster{app: a, options: o, kept: o.data != "", nodes: make([]*devProcess, o.nodes), exampleEnded: make(chan struct{})}
	if !d.kept {
		dir, err := os.MkdirTemp("", "fairlane-dev-")
		if err != nil {
			return err
		}
		remove := func() { os.RemoveAll(dir) }
		defer remove()
		defer a.OnAbort(remove)()
		d.options.data = dir
	}
	var err error
	if d.binary, err = os.Executable(); err != nil {
		return err
	}
	defer a.OnAbort(func() { d.each(killNode) })()
	life, ctx := errgroup.WithContext(cmd.Context())
	d.life = life
	defer context.AfterFunc(ctx, func() {
		d.mu.Lock()
		running := d.example
		d.mu.Unlock()
		if running { // its workers say goodbye to the cluster
			<-d.exampleEnded
		}
		d.each(func(p *devProcess) { p.in.Close() })
	})()
	listens := make(chan struct{})
	life.Go(func() error { return d.keep(ctx, 1, sync.OnceFunc(func() { close(listens) })) })
	for node := 2; node <= o.nodes; node++ {
		life.Go(func() error {
			select {
			case <-listens: // whom this one joins
				return d.keep(ctx, node, func() {})
			case <-ctx.Done():
				return nil
			}
		})
	}
	return life.Wait()
}

func killNode(p *devProcess) { _ = process.Signal(p.cmd, syscall.SIGKILL) } // it may have ended

// each calls f for all nodes that run.
func (d *devCluster) each(f func(*devProcess)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.nodes {
		if p != nil {
			f(p)
		}
	}
}

// keep runs a node until the context ends. If the node was killed, keep starts it again. If it ended by itself, the whole cluster ends.
func (d *devCluster) keep(ctx context.Context, node int, listens func()) error {
	for {
		p, out, err := d.start(ctx, node)
		if p == nil {
			return err
		}
		for lines := bufio.NewScanner(out); lines.Scan(); {
			d.hear(ctx, p, lines.Text())
			listens()
		}
		err = p.cmd.Wait()
		d.mu.Lock()
		d.nodes[node-1] = nil
		d.mu.Unlock()
		var exit *exec.ExitError
		switch {
		case ctx.Err() != nil:
			return nil
		case !errors.As(err, &exit):
			return fmt.Errorf("node n%d exited: %w", node, errors.Join(err, io.ErrUnexpectedEOF))
		case !process.Killed(exit.ProcessState), p.id == "" && exit.Exited(): // on Windows, a failed start looks like a kill
			return exit
		}
		select {
		case <-time.After(devPause):
		case <-ctx.Done():
			return nil
		}
	}
}

// start the process of a node; nil without an error: the context has ended.
func (d *devCluster) start(ctx context.Context, node int) (*devProcess, io.Reader, error) {
	o := d.options
	args := []string{
		"dev", "--node", strconv.Itoa(node), "--nodes", strconv.Itoa(o.nodes), "--data", o.data, "--port", strconv.Itoa(o.port), "--log-store", o.logStore,
	}
	for _, origin := range o.pages.allowedOrigins {
		args = append(args, "--allowed-origin", origin)
	}
	for _, host := range o.pages.allowedHosts {
		args = append(args, "--allowed-host", host)
	}
	p := &devProcess{cmd: exec.Command(d.binary, args...)}
	p.cmd.Stderr = d.app.Err
	process.Own(p.cmd)
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, nil, err
	}
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return nil, nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if ctx.Err() != nil { // nobody would end it
		return nil, nil, nil
	}
	if err := p.cmd.Start(); err != nil {
		return nil, nil, err
	}
	d.nodes[node-1] = p
	if d.example {
		_, _ = fmt.Fprintln(p.in, devExample) // it may have ended
	}
	return p, out, nil
}

// Words between the command and its nodes: a node writes them to its standard output, and reads devExample from its standard input.
const (
	devIs      = "is"      // the node's own id
	devWhole   = "whole"   // all nodes vote; the id is the leader's
	devKill    = "kill"    // end this node
	devExample = "example" // run the example
)

// hear what a node says.
func (d *devCluster) hear(ctx context.Context, p *devProcess, line string) {
	word, id, _ := strings.Cut(line, " ")
	d.mu.Lock()
	defer d.mu.Unlock()
	switch word {
	case devIs:
		p.id = id
	case devWhole:
		if !d.whole {
			d.whole = true
			fmt.Fprint(d.app.Out, d.banner(id))
			if d.options.example {
				d.startExample(ctx)
			}
		}
	case devKill:
		for _, one := range d.nodes {
			if one != nil && one.id == id {
				killNode(one)
			}
		}
	case devExample:
		d.startExample(ctx)
	}
}

// startExample, once. The caller holds mu.
func (d *devCluster) startExample(ctx context.Context) {
	if d.example {
		return
	}
	d.example = true
	var addresses []string
	for node := range d.options.nodes {
		addresses = append(addresses, d.options.api(node+1))
	}
	for _, p := range d.nodes {
		if p != nil {
			_, _ = fmt.Fprintln(p.in, devExample)
		}
	}
	d.life.Go(func() error {
		defer close(d.exampleEnded)
		if err := runExample(ctx, addresses); err != nil && ctx.Err() == nil {
			fmt.Fprintf(d.app.Err, "fairlane: the example workload stopped: %v\n", err)
		}
		return nil
	})
}

// banner says what runs and what to do with it; every line of it is true of this version.
func (d *devCluster) banner(leader string) string {
	o, state := d.options, "in "+d.options.data
	if !d.kept {
		state = "in a temporary directory that is deleted on exit; use --data DIR to keep it"
	}
	var list []string
	for i, p := range d.nodes {
		text := fmt.Sprintf("n%d %s", i+1, o.api(i+1))
		if p != nil && p.id == leader {
			text += " leader"
		}
		list = append(list, text)
	}
	payload, command := `'{"name":"world"}'`, `sh -c 'cat; sleep 1'`
	if runtime.GOOS == "windows" { // cmd.exe and PowerShell quote differently
		payload, command = "42", "findstr ."
	}
	return fmt.Sprintf(`Fairlane dev cluster: %d nodes on one machine, not for production
State is %s

  Dashboard   http://%s/
  API         http://%s            Connect, gRPC, JSON
  Health      http://%s/readyz
  Nodes       %s
  API keys    %s

  Next:       fairlane enqueue hello %s --user ana
              fairlane work -- %s
              fairlane job list
`, o.nodes, state, o.api(1), o.api(1), o.api(1), strings.Join(list, ", "), "fairlane key create NAME --role client --data "+terminal.ShellWord(filepath.Clean(o.data)), payload, command)
}
