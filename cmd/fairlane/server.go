package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/process"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/repair"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc"
)

type serverFlags struct {
	options       nodeOptions
	listen, raft  string
	advertise     string
	raftAdvertise string
	insecure      bool
	logLevel      string
	readyFile     string
	repair        string

	diskLowWater, diskReserve string
	operatorListen            string
}

func newServerCmd(a *app) *cobra.Command { return serverCmd(a, &serverFlags{}) }

// serverCmd puts the values of its flags into f.
func serverCmd(a *app, f *serverFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "server", Short: "Run a node of the cluster", Args: cobra.NoArgs,
		Long: `Run a node of the cluster. Three nodes that are started together take --bootstrap-expect 3 and --join; or the first one takes
--bootstrap, and each further one --join. All of it may stay in place for later starts. With --tls-ca, --tls-cert and --tls-key both
ports speak TLS only. SIGHUP reads certificates and gossip keys again. SIGTERM hands leadership over, answers what waits, closes the stores and ends; a second one ends
at once.

With --repair auto, a node that finds its data corrupt asks the leader to remove it. Once the other voters have committed that, it moves its data
to corrupt-TIME in the data directory and joins as a new member. It waits while the others have no majority, and it never bootstraps. It exits
with status 70 instead if the cluster has fewer than three voters, if its node ID is in doubt, or if two such copies already exist. A node that
finds corruption while it runs exits with status 75 and repairs itself at the next start.

Exit codes tell a supervisor what to do. 70: this node must not go on, since it was removed or its data are damaged or of a newer version. 78: the
configuration is wrong, or names what this user can't read or write. Both need an operator; after any other code start the node again.`,
		Example: `  fairlane server --data /var/lib/fairlane --bootstrap
  fairlane server --data /var/lib/fairlane --listen 10.0.0.12:7171 --raft 10.0.0.12:7172 --join 10.0.0.11:7171 --insecure-listen`,
		RunE: func(cmd *cobra.Command, _ []string) error { return runServer(cmd, a, *f) },
	}
	flags := cmd.Flags()
	flags.StringVar(&f.options.data, "data", "", "`directory` of the node's state; required")
	flags.StringVar(&f.listen, "listen", "127.0.0.1:7171", "`address` of the API; port 0 takes a free one")
	flags.StringVar(&f.advertise, "advertise", "", "`address` at which others reach the API; default: where it listens")
	flags.StringVar(&f.raft, "raft", "127.0.0.1:7172", "`address` for the other nodes, for raft and calls; port 0 takes a free one")
	flags.StringVar(&f.raftAdvertise, "raft-advertise", "", "`address` at which others reach raft; default: where it listens")
	flags.BoolVar(&f.options.bootstrap, "bootstrap", false, "begin a new cluster of which this is the first node")
	flags.StringArrayVar(&f.options.join, "join", nil, "API `addresses` of nodes of the cluster to join")
	flags.StringVar(&f.options.logStore, "log-store", defaultLogStore, "where the log lies: raft-wal or raft-boltdb")
	flags.BoolVar(&f.insecure, "insecure-listen", false, "listen on other than loopback addresses without TLS")
	pageFlags(cmd, &f.options)
	flags.StringVar(&f.logLevel, "log-level", "warn", "trace, debug, info, warn or error")
	m := &f.options.machine
	flags.StringVar(&m.ClusterName, "cluster-name", "fairlane", "`name` that keeps clusters on one network apart; it never changes")
	flags.IntVar(&m.BootstrapExpect, "bootstrap-expect", 0, "begin a new cluster together with others, `N` fresh nodes in all")
	flags.DurationVar(&m.Timing.PromoteAfter, "promote-after", m.Timing.PromoteAfter, "how long a node that joins must be healthy before it votes; 0: 10s")
	flags.DurationVar(&m.Timing.DeadAfter, "dead-after", m.Timing.DeadAfter, "without a sign of life so long a voter is dead, and is removed when a successor votes; 0: 1m")
	flags.BoolVar(&m.Rejoin, "rejoin", false, "this node was removed: set its data aside and begin anew")
	flags.StringVar(&f.repair, "repair", repairOff, "`mode` for corrupt data: auto sets it aside and joins as a new member; off exits with status 70")
	flags.StringVar(&m.Gossip.Listen, "gossip", "", "`address` for gossip, UDP and TCP; off: none; default: the host of --raft, and the port after its port")
	flags.StringVar(&m.Gossip.Advertise, "gossip-advertise", "", "`address` at which others reach gossip; default: where it listens")
	flags.StringVar(&m.Gossip.KeyFile, "gossip-keys", "", "`file` of keys for gossip, one on a line, the first one encrypts")
	flags.StringVar(&m.Backup.Dir, "backup-dir", "", "`directory` for archives that this node writes by itself; none: it writes none")
	flags.DurationVar(&m.Backup.Every, "backup-every", 0, "how often; 0: 1h")
	flags.IntVar(&m.Backup.Keep, "backup-keep", 0, "how many of them are kept; 0: 24")
	flags.StringVar(&f.diskLowWater, "disk-low-water", "256MiB", "free `room` below which this node does not lead")
	flags.StringVar(&f.diskReserve, "disk-reserve", "64MiB", "`size` of a file that is given up when the disk is full")
	flags.StringVar(&f.operatorListen, "operator-listen", "", "loopback `address` or unix:PATH for profiles and the log level; none: off")
	flags.StringVar(&f.readyFile, "ready-file", "", "`file` to write the listening line to")
	return cmd
}

// pageFlags say which web pages may call a node.
func pageFlags(cmd *cobra.Command, o *nodeOptions) {
	cmd.Flags().StringSliceVar(&o.allowedOrigins, "allowed-origin", nil, "`origins` of web pages that may call the API, such as https://app.example.com; default: the node's own pages")
	cmd.Flags().StringSliceVar(&o.allowedHosts, "allowed-host", nil, "more `names` under which web pages reach this node, behind a proxy for example")
}

func (o nodeOptions) checkPages() error {
	var problems []error
	for _, origin := range o.allowedOrigins {
		if err := rpc.CheckOrigin(origin); err != nil {
			problems = append(problems, usagef("--allowed-origin %q: %w", origin, err))
		}
	}
	return errors.Join(problems...)
}

// defaultLogStore is the faster one; docs/operations.md#stored-formats compares them.
const defaultLogStore = "raft-wal"

// complete checks the flags together and makes the node's options of them.
func (f serverFlags) complete(a *app) (nodeOptions, error) {
	o := f.options
	o.api = address{"listen", f.listen, "advertise", f.advertise}
	o.raft = address{"raft", f.raft, "raft-advertise", f.raftAdvertise}
	var problems []error
	if o.data == "" {
		problems = append(problems, usagef("--data is not set: name the directory of this node's state"))
	}
	bundle, err := a.loadCerts(o.machine.ClusterName)
	o.machine.Certs = bundle
	open := f.insecure || bundle != nil
	problems = append(problems, err, o.api.check(open), o.raft.check(open), checkLogStore(o.logStore), checkRepair(f.repair))
	for flag, field := range map[string]*uint64{"disk-low-water": &o.machine.Disk.LowWater, "disk-reserve": &o.machine.Disk.Reserve} {
		text := f.diskLowWater
		if flag == "disk-reserve" {
			text = f.diskReserve
		}
		size, err := parseSize(flag, text)
		*field = size
		problems = append(problems, err)
	}
	level := hclog.LevelFromString(f.logLevel)
	if level == hclog.NoLevel {
		problems = append(problems, usagef("--log-level %q: want trace, debug, info, warn or error", f.logLevel))
	}
	problems = append(problems, o.checkPages())
	o.machine.Auth = firstAuth(f.listen, bundle != nil)
	problems = append(problems, checkOperatorListen(f.operatorListen), completeGossip(&o.machine, o.raft, f.insecure), checkForming(o))
	o.logger = hclog.New(&hclog.LoggerOptions{Name: "fairlane", Level: level, Output: a.err})
	o.onFatal = a.fatal
	return o, errors.Join(problems...)
}

// firstAuth is whether callers of a new cluster need a key: where others can reach it they do, unless it was opened to them without TLS.
func firstAuth(listen string, tls bool) logv1.Auth {
	host, _, _ := endpoint.HostPort(listen)
	switch {
	case isLoopback(host):
		return logv1.Auth_AUTH_OFF
	case tls:
		return logv1.Auth_AUTH_ON
	}
	return logv1.Auth_AUTH_WARN
}

func checkLogStore(name string) error {
	if name != "raft-wal" && name != "raft-boltdb" {
		return usagef("--log-store %q: want raft-wal or raft-boltdb", name)
	}
	return nil
}

// completeGossip makes an address of what was left out. Keys protect gossip as TLS does the other ports.
func completeGossip(c *cluster.Config, raft address, insecure bool) error {
	if c.Gossip.Listen == "off" {
		c.Gossip.Listen = ""
		if c.Gossip.KeyFile != "" {
			return usagef("--gossip-keys is set and --gossip is off: without gossip there is nothing to encrypt")
		}
		return nil
	}
	if c.Gossip.Listen == "" {
		host, port, err := net.SplitHostPort(raft.listen)
		number, portErr := strconv.ParseUint(port, 10, 16)
		if err != nil || portErr != nil {
			return nil // said of --raft
		}
		if number != 0 {
			number = number%65535 + 1
		}
		c.Gossip.Listen = net.JoinHostPort(host, strconv.FormatUint(number, 10))
		if host, _, err := net.SplitHostPort(raft.advertise); err == nil && c.Gossip.Advertise == "" && number != 0 {
			c.Gossip.Advertise = net.JoinHostPort(host, strconv.FormatUint(number, 10))
		}
	}
	return address{"gossip", c.Gossip.Listen, "gossip-advertise", c.Gossip.Advertise}.check(insecure || c.Gossip.KeyFile != "")
}

// mostExpected is an odd number of voters beyond which every one costs more than it gives.
const mostExpected = 15

func checkForming(o nodeOptions) error {
	expect := o.machine.BootstrapExpect
	var problems []error
	if expect < 0 || expect > mostExpected {
		problems = append(problems, usagef("--bootstrap-expect %d: want 1 to %d nodes, best 3 or 5", expect, mostExpected))
	}
	if expect > 0 && o.bootstrap {
		problems = append(problems, usagef("--bootstrap and --bootstrap-expect are both set: the first begins a cluster of this node alone, the second one of several; say one"))
	}
	if expect > 1 && o.machine.Gossip.Listen == "" {
		problems = append(problems, usagef("--bootstrap-expect %d needs gossip, which is off: the nodes find each other by it", expect))
	}
	return errors.Join(problems...)
}

func runServer(cmd *cobra.Command, a *app, f serverFlags) error {
	process.KeepOnHangup() // also before the node reads files again for it, and after
	o, err := f.complete(a)
	if err != nil {
		return err
	}
	operator, err := openOperator(f.operatorListen, o.logger)
	if err != nil {
		return err
	}
	defer operator.close()
	keepHeap()
	repairer, err := repair.Open(cmd.Context(), repairConfig(a, f, o))
	if err != nil {
		return unlessStopped(err)
	}
	defer repairer.Close()
	n, err := startOrRepair(cmd.Context(), o, repairer)
	if n == nil {
		return unlessStopped(err)
	}
	line := fmt.Sprintf("listening api=%s raft=%s\n", n.api, n.raft)
	if f.readyFile != "" {
		if err := writeReadyFile(f.readyFile, line); err != nil {
			n.listener.Close()
			return errors.Join(err, n.cluster.Shutdown(cmd.Context()))
		}
	}
	fmt.Fprint(a.out, line)
	// This doesn't wait for a leader: the other nodes may be started after this one.
	notify(daemon.SdNotifyReady, "STATUS="+strings.TrimSpace(line))
	defer context.AfterFunc(cmd.Context(), func() { notify(daemon.SdNotifyStopping, "STATUS=Stopping") })()
	ctx, stop := context.WithCancel(cmd.Context())
	var telling sync.WaitGroup
	telling.Go(func() { n.firstKey(ctx, a.err) })
	defer telling.Wait()
	defer stop()
	return n.run(ctx)
}

// unlessStopped drops the error of a start that a signal interrupted, which is a normal exit.
func unlessStopped(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// fatal ends the process of a node that must not run any longer. It does not return: whoever calls it relies on that.
func (a *app) fatal(err error) {
	fmt.Fprintf(a.err, "fairlane: this node cannot go on: %v\n", err)
	os.Exit(fault.ExitCode(err))
}

// address is a place to listen at and the name under which others reach it.
type address struct {
	flag, listen             string // the flag that says where to listen, and what it says
	advertiseFlag, advertise string // empty advertise: others reach it where it listens
}

// check refuses, before anything is opened, what could not work or what would open the node to a network by mistake. Without
// TLS a node listens on loopback only, unless told otherwise in so many words; and an address that no other node can reach
// is never guessed around.
func (d address) check(insecure bool) error {
	host, _, err := endpoint.HostPort(d.listen)
	if err != nil {
		return usagef("--%s %q: %w", d.flag, d.listen, err)
	}
	var problems []error
	if !insecure && !isLoopback(host) {
		problems = append(problems, usagef("--%s %s is not a loopback address, and there is no TLS: whoever reaches it "+
			"controls the cluster. Give certificates (--tls-ca, --tls-cert, --tls-key; fairlane tls init makes them), or say --insecure-listen if "+
			"that is meant", d.flag, d.listen))
	}
	if d.advertise == "" && isUnspecified(host) {
		problems = append(problems, usagef("--%s is %s and --%s is not set: other nodes could not reach this one. Set --%s%s",
			d.flag, d.listen, d.advertiseFlag, d.advertiseFlag, examples()))
	}
	if d.advertise != "" {
		if host, _, err := endpoint.HostPort(d.advertise); err != nil {
			problems = append(problems, usagef("--%s %q: %w", d.advertiseFlag, d.advertise, err))
		} else if isUnspecified(host) {
			problems = append(problems, usagef("--%s %s: others cannot reach that; name an address of this machine%s",
				d.advertiseFlag, d.advertise, examples()))
		}
	}
	return errors.Join(problems...)
}

// public is the address to tell others, once it is known where the listener really is: a port 0 becomes the real one.
func (d address) public(real string) string {
	if d.advertise == "" {
		return real
	}
	host, port, err := net.SplitHostPort(d.advertise)
	if err != nil || port != "0" {
		return d.advertise
	}
	_, port, _ = net.SplitHostPort(real)
	return net.JoinHostPort(host, port)
}

func isUnspecified(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// isLoopback is sure of literal addresses and of localhost; any other name may lead anywhere.
func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// examples of what could be advertised, from this machine's own addresses.
func examples() string {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	var found []string
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			found = append(found, n.IP.String())
		}
	}
	if len(found) == 0 {
		return ""
	}
	return fmt.Sprintf(" (addresses of this machine: %s)", strings.Join(found, ", "))
}
