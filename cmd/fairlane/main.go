// Command fairlane is the one binary of Fairlane: a node of the cluster, a development cluster, a worker that runs shell
// commands, a demonstration that checks its promises, and every verb of users and operators.
//
// main knows the process: its arguments, its signals, its exit code. Each verb is in a file of its name.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

func main() {
	a := newApp(os.Stdin, os.Stdout, os.Stderr, os.LookupEnv)
	a.names = func() (names []string) {
		for _, variable := range os.Environ() {
			name, _, _ := strings.Cut(variable, "=")
			names = append(names, name)
		}
		return names
	}
	ctx, stop := a.signals()
	code := a.run(ctx, os.Args[1:])
	stop()
	os.Exit(code)
}

// app is what a verb gets from its process. Tests make their own.
type app struct {
	in       io.Reader
	out, err io.Writer
	args     []string // the command line
	env      config.Lookup
	names    func() []string // of the variables
	// terminal: somebody can be asked on in.
	terminal bool
	// silence after which a stream is taken up at another node; tests change it.
	silence time.Duration
	// firstContact is how long to wait for a node to accept connections, within --timeout.
	firstContact time.Duration
	prefer       preference
	// resent counts the requests that were sent again although an earlier attempt may have been applied.
	resent atomic.Int64

	// Values of the flags that every verb has.
	output     string
	endpoints  []string
	timeout    time.Duration
	configPath string
	tls        certs.Files
	shows      credentials
	data       string            // directory of a node that is called through its socket
	given      []config.Resolved // who gave each setting
	keys       *apikey.Source    // nil: calls show no key
	httpClient *http.Client      // shows it

	mu     sync.Mutex
	atExit []*func() // last first, when a second signal ends the process at once
}

func newApp(in io.Reader, out, err io.Writer, env config.Lookup) *app {
	file, ok := in.(*os.File)
	return &app{in: in, out: out, err: err, env: env, names: func() []string { return nil }, terminal: ok && isTerminal(file), silence: streamSilence,
		firstContact: firstContact, httpClient: &http.Client{Transport: endpoint.Transport{RoundTripper: newPlainTransport()}}}
}

// run executes one command line and gives the exit code of the process.
func (a *app) run(ctx context.Context, args []string) int {
	root := newRoot(a)
	a.args = skipLeadingDashes(args)
	root.SetArgs(a.args)
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	cmd, err := root.ExecuteContextC(ctx)
	if errors.Is(err, context.Canceled) && context.Cause(ctx) == errInterrupted {
		err = errInterrupted
	}
	if cmd != nil && cmd.CommandPath() == "fairlane server" {
		err = serverError(err)
	}
	if err != nil {
		a.report(err)
	}
	return codeOf(cmd, err)
}

// echo is the time in which a second signal counts as the first one: some tools, timeout(1) among them, send theirs to the
// process and to its group.
const echo = 100 * time.Millisecond

// signals is the one place that hears SIGINT and SIGTERM: the first cancels the context, which every verb answers by
// ending in order; the second ends the process at once, after the functions given to onAbort.
func (a *app) signals() (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(context.Background())
	heard := make(chan os.Signal, 2)
	signal.Notify(heard, os.Interrupt, syscall.SIGTERM)
	done := make(chan struct{})
	go func() {
		var first time.Time
		for {
			select {
			case s := <-heard:
				switch {
				case first.IsZero():
					first = time.Now()
					cancel(errInterrupted)
				case time.Since(first) > echo:
					a.abort()
					fmt.Fprintf(a.err, "fairlane: received a second signal (%v); exiting immediately\n", s)
					os.Exit(exitSignal + int(s.(syscall.Signal)))
				}
			case <-done:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(heard)
		close(done)
		cancel(nil)
	}
}

// errInterrupted is the cause of a context that a signal ended.
var errInterrupted = errors.New("interrupted by a signal")

// onAbort registers what must be done even when the process is told to end at once. The function given back takes it out.
func (a *app) onAbort(f func()) (done func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	this := &f
	a.atExit = append(a.atExit, this)
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.atExit = slices.DeleteFunc(a.atExit, func(one *func()) bool { return one == this })
	}
}

func (a *app) abort() {
	a.mu.Lock()
	all := slices.Clone(a.atExit) // what they end may take itself out
	a.mu.Unlock()
	for _, f := range slices.Backward(all) {
		(*f)()
	}
}
