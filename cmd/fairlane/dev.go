package main

import (
	"errors"
	"os/exec"

	"github.com/spf13/cobra"

	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
)

func newDevCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a development cluster on this machine", Args: cobra.NoArgs,
		Long: `Run a development cluster on this machine. Each node is a separate process that uses real Raft over
loopback sockets, but all nodes share one disk, so do not use it in production. A node that you kill,
manually or from the dashboard, restarts after a few seconds.`,
	}
	run := serverpkg.AddDevFlags(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		err := run(a.serverHost())
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			return &exitError{code: exit.ExitCode()} // the node has printed the cause
		}
		return err
	}
	return cmd
}
