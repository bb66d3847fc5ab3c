package main

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/demo"
	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
)

func newDemoCmd(a *app) *cobra.Command {
	o := demo.Options{Out: a.out, OnAbort: a.onAbort}
	cmd := &cobra.Command{
		Use: "demo", Short: "Run a failover demo and verify Fairlane's guarantees", Args: cobra.NoArgs,
		Long: `Run a failover demo on this machine. It starts three nodes and two workers as separate processes.
Three users enqueue jobs that compute the SHA-256 of files, and one of the users floods the queue.
While the jobs run, the demo kills the leader with SIGKILL.

It then checks that no job was lost or run twice, that the results are correct, that concurrency
limits held, that users took turns, and that all nodes have the same state. It exits with status 1
if a check fails.`,
	}
	flags := cmd.Flags()
	flags.StringVar(&o.Dir, "dir", "", "`directory` of files to hash (default: the source tree of the installed Go distribution, or generated files if there is none)")
	flags.IntVar(&o.Files, "files", demo.DefaultFiles, "maximum number of files to hash; 0 means all")
	flags.IntVar(&o.Kills, "kills", 2, "number of times to kill the leader")
	flags.Int64Var(&o.Seed, "seed", 1, "random seed that chooses the files, their users and when the leader is killed")
	flags.StringVar(&o.LogStore, "log-store", serverpkg.DefaultLogStore, "storage `backend` for the Raft log: raft-wal or raft-boltdb")
	flags.BoolVar(&o.Keep, "keep", false, "keep the nodes' data directories and logs afterward")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.Files < 0 || o.Kills < 0 {
			return usagef("--files and --kills cannot be negative")
		}
		if err := serverpkg.CheckLogStore(o.LogStore); err != nil {
			return err
		}
		var err error
		if o.Dir = cmp.Or(o.Dir, goSources()); o.Dir != "" {
			if o.Dir, err = filepath.Abs(o.Dir); err != nil {
				return err
			}
		}
		if o.Binary, err = os.Executable(); err != nil {
			return err
		}
		o.Terminal = isTerminal(os.Stdout) && a.out == os.Stdout
		return demo.Run(cmd.Context(), o)
	}
	return cmd
}

// goSources returns the source tree of the installed Go distribution, or "" if there is none.
func goSources() string {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	dir := filepath.Join(strings.TrimSpace(string(root)), "src")
	if err != nil || !isFile(filepath.Join(dir, "go.mod")) {
		return ""
	}
	return dir
}

func isTerminal(f *os.File) bool {
	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 || os.Getenv("TERM") == "dumb" {
		return false
	}
	null, err := os.Stat(os.DevNull) // a character device where nobody sits
	return (err != nil || !os.SameFile(info, null)) && acceptsEscapes(f)
}

// newDemoWorkerCmd is the demonstration's worker; it is started by the verb demo and speaks to it on its standard output.
func newDemoWorkerCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "demo-worker", Hidden: true, Args: cobra.NoArgs}
	var lanes, capacity string
	laneFlags(cmd, &lanes, &capacity)
	name := cmd.Flags().String("worker-name", "", "")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		text, err := a.lanesOf(cmd, lanes, capacity)
		if err != nil {
			return err
		}
		return demo.ServeHash(cmd.Context(), a.endpoints, *name, text, demo.NewReporter(a.out))
	}
	return cmd
}
