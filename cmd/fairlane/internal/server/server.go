// Package server runs nodes in this process, for "fairlane server" and "fairlane dev". It has their
// flags, the lifecycle of a node, the operator socket, heap control and the development cluster.
package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/process"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/repair"
	"github.com/fairlane-scheduler/fairlane/internal/apikey"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// Host is what a node needs from the process that runs it.
type Host struct {
	In         io.Reader
	Out, Err   io.Writer
	Version    string
	ConfigPath string // empty if there is no configuration file
	TLS        certs.Files
	// OnAbort registers a function that runs if the process must exit immediately.
	OnAbort func(func()) (unregister func())
}

// Flags are the flags of "fairlane server".
type Flags struct {
	options       nodeOptions
	listen, raft  string
	advertise     string
	raftAdvertise string
	insecure      bool
	logLevel      string
	readyFile     string
	repair        string
	adminKeyFile  string

	diskLowWater, diskReserve string
	operatorListen            string
}

// Add defines the flags on cmd, which puts their values into f.
func (f *Flags) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.options.data, "data", "", "data `directory` of the node (required)")
	flags.StringVar(&f.listen, "listen", "127.0.0.1:7171", "`address` to listen on for the API and dashboard; port 0 picks a free port")
	flags.StringVar(&f.advertise, "advertise", "", "API `address` to advertise to other nodes and clients (default: the --listen address)")
	flags.StringVar(&f.raft, "raft", "127.0.0.1:7172", "`address` to listen on for Raft and other node-to-node traffic; port 0 picks a free port")
	flags.StringVar(&f.raftAdvertise, "raft-advertise", "", "Raft `address` to advertise to other nodes (default: the --raft address)")
	flags.BoolVar(&f.options.bootstrap, "bootstrap", false, "create a new cluster with this node as its first member")
	flags.StringArrayVar(&f.options.join, "join", nil, "API `addresses` of nodes in the cluster to join")
	flags.StringVar(&f.options.logStore, "log-store", DefaultLogStore, "storage `backend` for the Raft log: raft-wal or raft-boltdb")
	flags.BoolVar(&f.insecure, "insecure-listen", false, "allow listening on non-loopback addresses without TLS or gossip keys")
	pageFlags(cmd, &f.options)
	flags.StringVar(&f.logLevel, "log-level", "warn", "log `level`: trace, debug, info, warn or error")
	m := &f.options.machine
	flags.StringVar(&m.ClusterName, "cluster-name", "fairlane", "`name` that distinguishes this cluster from others on the network; it cannot be changed later")
	flags.IntVar(&m.BootstrapExpect, "bootstrap-expect", 0, "create a new cluster once `N` new nodes, including this one, have found each other")
	flags.DurationVar(&m.Timing.PromoteAfter, "promote-after", m.Timing.PromoteAfter, "how long a new node must be healthy before it is promoted to voter (default 10s)")
	flags.DurationVar(&m.Timing.DeadAfter, "dead-after", m.Timing.DeadAfter, "how long a voter can be unreachable before it is considered dead; it is removed once a replacement is promoted (default 1m)")
	flags.BoolVar(&m.AutoShrink, "auto-shrink", false, "demote nodes that stop or are unreachable, and remove them after --dead-after, as long as three voters remain")
	flags.BoolVar(&m.CertificatesNeedKey, "initial-certificates-need-key", false, "start a new cluster with the setting certificates_need_key; it has no effect on an existing cluster, or with --await-restore")
	flags.StringVar(&f.adminKeyFile, "initial-admin-key-file", "", "`file` with the secret for the API key admin, which is created if the cluster has never had a key")
	flags.BoolVar(&m.AwaitRestore, "await-restore", false, "make a new cluster refuse clients with a retryable error until a backup is restored; set it on every node. An existing cluster ignores it")
	flags.BoolVar(&m.Rejoin, "rejoin", false, "if this node was removed from the cluster, move its data aside and join as a new member")
	flags.StringVar(&f.repair, "repair", repairOff, "`mode` for corrupt data: auto moves it aside and joins as a new member; off exits with status 70")
	flags.StringVar(&m.Gossip.Listen, "gossip", "", "`address` to listen on for gossip (UDP and TCP), or off to disable gossip (default: the --raft address with the port plus 1)")
	flags.StringVar(&m.Gossip.Advertise, "gossip-advertise", "", "gossip `address` to advertise to other nodes (default: the --gossip address, or the host of --raft-advertise if --gossip is not set)")
	flags.StringVar(&m.Gossip.KeyFile, "gossip-keys", "", "`file` of gossip encryption keys, one per line; the first key encrypts")
	flags.StringVar(&m.Backup.Dir, "backup-dir", "", "`directory` for automatic backups (default: no automatic backups)")
	flags.DurationVar(&m.Backup.Every, "backup-every", 0, "interval between automatic backups (default 1h)")
	flags.IntVar(&m.Backup.Keep, "backup-keep", 0, "number of automatic backups to keep (default 24)")
	flags.StringVar(&f.diskLowWater, "disk-low-water", "256MiB", "when free disk space falls below this `size`, the node transfers leadership to a voter with more space, if there is one")
	flags.StringVar(&f.diskReserve, "disk-reserve", "64MiB", "`size` of a reserve file that the node deletes to free space when the disk is full")
	flags.StringVar(&f.operatorListen, "operator-listen", "", "loopback `address` or unix:PATH on which to serve pprof profiles and the log level (default: disabled)")
	flags.StringVar(&f.readyFile, "ready-file", "", "`file` to which the node writes its API and Raft addresses once it is listening")
}

// pageFlags say which web pages may call a node.
func pageFlags(cmd *cobra.Command, o *nodeOptions) {
	cmd.Flags().StringSliceVar(&o.allowedOrigins, "allowed-origin", nil, "`origins` that may call the API from a browser (CORS), such as https://app.example.com (default: only the node's own dashboard)")
	cmd.Flags().StringSliceVar(&o.allowedHosts, "allowed-host", nil, "additional host `names` under which browsers may reach this node, for example through a proxy")
}

func (o nodeOptions) checkPages() error {
	var problems []error
	for _, origin := range o.allowedOrigins {
		if err := rpc.CheckOrigin(origin); err != nil {
			problems = append(problems, clierr.Usagef("--allowed-origin %q: %w", origin, err))
		}
	}
	return errors.Join(problems...)
}

// DefaultLogStore is the faster one; docs/storage.md#the-data-directory compares them.
const DefaultLogStore = "raft-wal"

// complete checks the flags together and makes the node's options of them.
func (f Flags) complete(a *Host) (nodeOptions, error) {
	o := f.options
	o.api = address{"listen", f.listen, "advertise", f.advertise}
	o.raft = address{"raft", f.raft, "raft-advertise", f.raftAdvertise}
	var problems []error
	if o.data == "" {
		problems = append(problems, clierr.Usagef("--data is not set: specify the node's data directory"))
	}
	bundle, err := a.loadCerts(o.machine.ClusterName)
	o.machine.Certs = bundle
	open := f.insecure || bundle != nil
	problems = append(problems, err, o.api.check(open), o.raft.check(open), CheckLogStore(o.logStore), checkRepair(f.repair))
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
		problems = append(problems, clierr.Usagef("--log-level %q: expected trace, debug, info, warn or error", f.logLevel))
	}
	o.machine.InitialAdminKey, err = readInitialKey(f.adminKeyFile)
	problems = append(problems, err, o.checkPages())
	o.machine.Auth = firstAuth(f.listen, bundle != nil)
	problems = append(problems, CheckOperatorListen(f.operatorListen), completeGossip(&o.machine, o.raft, f.insecure), checkForming(o))
	o.logger = hclog.New(&hclog.LoggerOptions{Name: "fairlane", Level: level, Output: a.Err})
	o.onFatal, o.version = a.fatal, a.Version
	return o, errors.Join(problems...)
}

// Validate checks the flags without reading the files that they name, and may clear a.TLS. Unless
// isNode is set, it checks only that gossip is protected where TLS is configured.
func (f Flags) Validate(a *Host, isNode bool) error {
	var problems []error
	if a.TLS.CA != "" && a.TLS.Cert != "" && a.TLS.Key != "" {
		// There will be TLS. The files may be elsewhere: they are not what is looked at here. It does not protect gossip.
		machine := f.options.machine
		problems = append(problems, completeGossip(&machine, address{"raft", f.raft, "raft-advertise", f.raftAdvertise}, f.insecure))
		a.TLS, f.insecure = certs.Files{}, true
	}
	if _, err := apikey.Parse(f.adminKeyFile); err != nil {
		f.adminKeyFile = "" // the file is not read here, but a key in place of its path is reported
	}
	if isNode && errors.Join(problems...) == nil {
		_, err := f.complete(a)
		problems = append(problems, err)
	}
	return errors.Join(problems...)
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

// readInitialKey returns the hashed secret in a file, or nil for an empty path.
func readInitialKey(path string) (*logv1.Secret, error) {
	if path == "" {
		return nil, nil
	}
	if _, err := apikey.Parse(path); err == nil {
		return nil, fault.Settingsf("--initial-admin-key-file: the value is an API key instead of a path; save the key in a file")
	}
	text, err := textfile.ReadASCII(path)
	if err != nil {
		return nil, fault.Settingsf("--initial-admin-key-file: %w", err)
	}
	secret, err := apikey.Parse(string(text))
	if err != nil {
		return nil, fault.Settingsf("--initial-admin-key-file: %s must contain one secret, flk_ followed by 43 letters and digits; fairlane key generate prints one", path)
	}
	hash := access.Hash(secret)
	return &logv1.Secret{Hash: hash[:], Ending: access.Ending(secret)}, nil
}

// CheckLogStore returns a usage error for an unknown value of --log-store.
func CheckLogStore(name string) error {
	if name != "raft-wal" && name != "raft-boltdb" {
		return clierr.Usagef("--log-store %q: expected raft-wal or raft-boltdb", name)
	}
	return nil
}

// completeGossip makes an address of what was left out. Keys protect gossip as TLS does the other ports.
func completeGossip(c *cluster.Config, raft address, insecure bool) error {
	if c.Gossip.Listen == "off" {
		c.Gossip.Listen = ""
		if c.Gossip.KeyFile != "" {
			return clierr.Usagef("--gossip-keys cannot be used with --gossip off")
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
		problems = append(problems, clierr.Usagef("--bootstrap-expect %d: expected 1 to %d nodes; 3 or 5 is recommended", expect, mostExpected))
	}
	if expect > 0 && o.bootstrap {
		problems = append(problems, clierr.Usagef("--bootstrap and --bootstrap-expect cannot be used together: use --bootstrap to start with one node, or --bootstrap-expect to start with several"))
	}
	if expect > 1 && o.machine.Gossip.Listen == "" {
		problems = append(problems, clierr.Usagef("--bootstrap-expect %d requires gossip to discover the other nodes, but --gossip is off", expect))
	}
	return errors.Join(problems...)
}

// Run runs a node until the command's context ends or the node leaves its cluster.
func Run(cmd *cobra.Command, a *Host, f Flags) error {
	process.KeepOnHangup() // also before the node reads files again for it, and after
	o, err := f.complete(a)
	if err != nil {
		return err
	}
	if runtime.GOOS == "windows" {
		o.logger.Warn("on Windows, a node is only for development and tests, and a power loss can corrupt its data; run production nodes on Linux or macOS")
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
	fmt.Fprint(a.Out, line)
	// This doesn't wait for a leader: the other nodes may be started after this one.
	notify(daemon.SdNotifyReady, "STATUS="+strings.TrimSpace(line))
	defer context.AfterFunc(cmd.Context(), func() { notify(daemon.SdNotifyStopping, "STATUS=Stopping") })()
	ctx, stop := context.WithCancel(cmd.Context())
	var telling sync.WaitGroup
	telling.Go(func() { n.firstKey(ctx, a.Err) })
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
func (a *Host) fatal(err error) {
	fmt.Fprintf(a.Err, "fairlane: this node cannot continue: %v\n", err)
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
		return clierr.Usagef("--%s %q: %w", d.flag, d.listen, err)
	}
	var problems []error
	if !insecure && !isLoopback(host) {
		problems = append(problems, d.unprotected())
	}
	if d.advertise == "" && isUnspecified(host) {
		problems = append(problems, clierr.Usagef("--%s is %s and --%s is not set: other nodes would not be able to reach this one. Set --%s%s",
			d.flag, d.listen, d.advertiseFlag, d.advertiseFlag, examples()))
	}
	if d.advertise != "" {
		if host, _, err := endpoint.HostPort(d.advertise); err != nil {
			problems = append(problems, clierr.Usagef("--%s %q: %w", d.advertiseFlag, d.advertise, err))
		} else if isUnspecified(host) {
			problems = append(problems, clierr.Usagef("--%s %s: other nodes cannot connect to this address; specify an address of this machine%s",
				d.advertiseFlag, d.advertise, examples()))
		}
	}
	return errors.Join(problems...)
}

// unprotected is the refusal of an address beyond loopback, with the remedy for its port: TLS does not cover gossip.
func (d address) unprotected() error {
	if d.flag == "gossip" {
		return clierr.Usagef("--gossip %s is not a loopback address and gossip is not encrypted, so anyone who can reach it can mislead nodes about addresses. "+
			"Set --gossip-keys (fairlane gossip keygen generates a key), or pass --insecure-listen to accept the risk", d.listen)
	}
	return clierr.Usagef("--%s %s is not a loopback address and TLS is off, so anyone who can reach it controls the cluster. "+
		"Set --tls-ca, --tls-cert and --tls-key (fairlane tls init creates the files), or pass --insecure-listen to accept the risk", d.flag, d.listen)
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

// loadCerts of this node; nil without TLS.
func (a *Host) loadCerts(clusterName string) (*certs.Bundle, error) {
	if a.TLS == (certs.Files{}) {
		return nil, nil
	}
	if a.TLS.CA == "" || a.TLS.Cert == "" || a.TLS.Key == "" {
		return nil, clierr.Usagef("--tls-ca %q, --tls-cert %q, --tls-key %q: a node needs all three, or none", a.TLS.CA, a.TLS.Cert, a.TLS.Key)
	}
	bundle, err := certs.Load(a.TLS, clusterName)
	if err != nil {
		return nil, &fault.SettingsError{Err: fmt.Errorf("TLS: %w", err)}
	}
	return bundle, nil
}

// parseSize reads the size that a flag gives; empty: 0.
func parseSize(flag, text string) (uint64, error) {
	if text == "" {
		return 0, nil
	}
	size, err := input.Size(text)
	if err != nil {
		return 0, clierr.Usagef("--%s %q: %w", flag, text, err)
	}
	return size, nil
}
