package main

import (
	"github.com/spf13/cobra"

	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
)

func newServerCmd(a *app) *cobra.Command { return serverCmd(a, &serverpkg.Flags{}) }

// serverCmd puts the values of its flags into f.
func serverCmd(a *app, f *serverpkg.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "server", Short: "Run a cluster node", Args: cobra.NoArgs,
		Long: `Run a cluster node. To form a cluster of three, start all three nodes with --bootstrap-expect 3 and
--join. Alternatively, start the first node with --bootstrap and the others with --join. You can
leave these flags in place for later restarts. Run production nodes on Linux or macOS; on Windows, a
node is only for development and tests.

With --tls-ca, --tls-cert and --tls-key, the API and Raft ports accept only TLS. SIGHUP reloads the
certificates and gossip keys. SIGTERM starts a graceful shutdown: the node transfers leadership,
responds to waiting requests, closes its stores and exits. A second signal makes it exit
immediately.

With --repair auto, a node that finds its data corrupt asks the leader to remove it. Once the other
voters have committed the removal, the node moves its data to corrupt-TIME in the data directory and
joins as a new member. It waits while the others have no majority, and it never bootstraps. It exits
with status 70 instead if the cluster has fewer than three voters, if its node ID is in doubt, or if
two such copies already exist. A running node that has to exit because of corruption uses status 75,
and repairs itself at the next start.

The exit status tells a supervisor whether to restart the node. Status 70 means that the node was
removed, that its data is corrupt or was written by a newer version, or that applying a log entry
panicked. Status 78 means that the configuration is invalid or refers to a file that this user cannot
read or write. Both need an operator. After any other status, restart the node.`,
		Example: `  fairlane server --data /var/lib/fairlane --bootstrap
  fairlane server --data /var/lib/fairlane --listen 10.0.0.12:7171 --raft 10.0.0.12:7172 --join 10.0.0.11:7171 --insecure-listen`,
		RunE: func(cmd *cobra.Command, _ []string) error { return serverpkg.Run(cmd, a.serverHost(), *f) },
	}
	f.Add(cmd)
	return cmd
}

func (a *app) serverHost() *serverpkg.Host {
	return &serverpkg.Host{In: a.in, Out: a.out, Err: a.err, Version: version, ConfigPath: a.configFile(), TLS: a.tls, OnAbort: a.onAbort}
}
