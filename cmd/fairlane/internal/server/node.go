package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/owner"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/repair"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/buildinfo"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc"
)

// ShutdownLimit bounds the orderly end of a node: parked claims answered, leadership handed over, stores closed.
const ShutdownLimit = 10 * time.Second

// AdminSocket is the name of the socket in a data directory. Whoever can open it is an admin.
const AdminSocket = "admin.sock"

// nodeOptions say how a node runs; server takes them from its flags, dev makes them up.
type nodeOptions struct {
	data      string
	api, raft address
	bootstrap bool
	join      []string
	logStore  string
	version   string
	// machine has what is not named here, as the flags give it.
	machine cluster.Config
	logger  hclog.Logger
	onFatal func(error)
	// Web pages that may call the API: see rpc.Config.
	allowedHosts, allowedOrigins []string
	// dev serves what only a development cluster has; nil: this is none.
	dev http.Handler
}

// node is a server of the cluster inside this process: the replicated machine and the port that serves it.
type node struct {
	cluster  *cluster.Node
	listener net.Listener
	api      string // where the API really listens
	raft     string // where raft really listens
	join     []string
	expect   int // fresh nodes that form a cluster; 0: none
	logger   hclog.Logger
	certs    *certs.Bundle // nil: no TLS
	options  nodeOptions
	fresh    bool              // the node was in no cluster before
	admins   *net.UnixListener // nil: there is none
	repairer *repair.Repairer  // nil: a development node
}

// openNode opens the listener first: with port 0 the address that other nodes are told is not known before.
func openNode(o nodeOptions) (*node, error) {
	listener, err := net.Listen("tcp", o.api.listen)
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", o.api.flag, err)
	}
	real := listener.Addr().String()
	settings := o.machine
	settings.DataDir, settings.LogStore, settings.Backup.Version = o.data, o.logStore, o.version
	settings.RaftListen, settings.RaftAdvertise, settings.APIAdvertise = o.raft.listen, o.raft.advertise, o.api.public(real)
	settings.Bootstrap, settings.Logger, settings.OnFatal = o.bootstrap, o.logger, o.onFatal
	_, known := os.Stat(filepath.Join(o.data, "cluster")) // every node of a cluster has this file
	machine, err := cluster.Open(settings)
	if err != nil {
		listener.Close()
		return nil, err
	}
	n := &node{cluster: machine, listener: listener, api: real, raft: machine.Status().RaftAddress, join: o.join, expect: settings.BootstrapExpect, logger: o.logger, certs: settings.Certs, options: o, fresh: errors.Is(known, fs.ErrNotExist)}
	n.openAdmins()
	return n, nil
}

// errLeft ends a node that left its cluster, without a failure.
var errLeft = errors.New("the node left its cluster")

// run serves until the context ends, then ends in order: the machine answers its parked claims, hands leadership over and
// closes its stores; then the port closes. It returns when nothing of the node runs any longer.
func (n *node) run(ctx context.Context) error {
	handler, release := rpc.NewHandler(n.cluster, rpc.Config{Version: n.options.version, Revision: buildinfo.Revision(), Logger: n.logger, Certs: n.certs,
		AllowedHosts: n.options.allowedHosts, AllowedOrigins: n.options.allowedOrigins, Dev: n.options.dev})
	defer release()
	serving, stopServing := context.WithCancel(context.Background())
	defer stopServing()
	life, ended := errgroup.WithContext(ctx)
	life.Go(func() error {
		if n.certs != nil {
			return rpc.ServeTLS(serving, n.listener, handler, n.certs, n.logger)
		}
		return rpc.Serve(serving, n.listener, handler)
	})
	life.Go(func() error {
		n.watchCerts(ended)
		return nil
	})
	life.Go(func() error { return rpc.Serve(serving, n.cluster.Calls(), handler) })
	life.Go(func() error { return n.serveAdmins(ended, handler) })
	life.Go(func() error { return n.enter(ended) })
	life.Go(func() error { n.findOthers(ended); return nil })
	if n.repairer != nil {
		life.Go(func() error { n.repairer.RecordMembers(ended, n.cluster); return nil })
	}
	life.Go(func() error {
		select {
		case <-n.cluster.Left():
			n.logger.Warn("this node left the cluster as requested and is shutting down")
			return errLeft
		case <-ended.Done():
			return nil
		}
	})
	life.Go(func() error {
		<-ended.Done()
		if ctx.Err() != nil {
			n.releaseVote()
		}
		limit, cancel := context.WithTimeout(context.Background(), ShutdownLimit)
		defer cancel()
		err := n.cluster.Shutdown(limit)
		stopServing()
		return err
	})
	err := life.Wait()
	if errors.Is(err, context.Canceled) || errors.Is(err, errLeft) {
		return nil
	}
	return err
}

// releaseVote keeps the node running until the cluster no longer counts on it, for --auto-shrink.
func (n *node) releaseVote() {
	ctx, cancel := context.WithTimeout(context.Background(), ShutdownLimit)
	defer cancel()
	if err := rpc.ReleaseVote(ctx, n.cluster); err != nil {
		n.logger.Warn("this node is shutting down, but may still count toward the quorum", "error", err)
	}
}

// openAdmins listens at the socket in the data directory. A node whose disk has no sockets does without.
func (n *node) openAdmins() {
	var err error
	if n.admins, err = endpoint.ListenSocket(filepath.Join(n.options.data, AdminSocket)); err != nil {
		n.logger.Warn("cannot open the admin socket; creating API keys on this node requires an existing admin key", "error", err)
	}
}

// serveAdmins until the context ends.
func (n *node) serveAdmins(ctx context.Context, handler http.Handler) error {
	if n.admins == nil {
		return nil
	}
	// At once: when the node has ended, the directory may be another process's.
	defer context.AfterFunc(ctx, func() { _ = os.Remove(filepath.Join(n.options.data, AdminSocket)) })()
	return rpc.ServeSocket(ctx, n.admins, handler)
}

// firstKey says, once in the life of a cluster that begins with keys, how the first one is made.
func (n *node) firstKey(ctx context.Context, out io.Writer) {
	if !n.fresh || n.options.machine.InitialAdminKey != nil || n.options.machine.AwaitRestore || n.options.machine.Auth != logv1.Auth_AUTH_ON || n.cluster.WaitLeader(ctx) != nil {
		return
	}
	keys := false
	n.cluster.View(func(m *fsm.Machine) { m.Keys("", func(*logv1.ApiKey) bool { keys = true; return false }) })
	if !keys {
		fmt.Fprintf(out, "This cluster requires an API key, but none exists yet. Create the first one on this machine:\n  fairlane key create admin --role admin --data %s\n", terminal.ShellWord(n.options.data))
	}
}

// enter the cluster, unless this node was there already: it forms one with others, or asks one to add it.
func (n *node) enter(ctx context.Context) error {
	if n.repairer != nil {
		if err := n.repairer.Join(ctx, n.cluster); err != nil {
			return unlessStopped(err)
		}
	}
	var err error
	switch {
	case n.expect > 0 && n.cluster.Fresh():
		err = rpc.FormCluster(ctx, n.cluster, n.certs, n.expect)
	case len(n.join) > 0:
		err = rpc.Join(ctx, n.cluster, n.certs, n.join)
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("join %v: %w", n.join, err)
	}
	return nil
}

// findOthers by the addresses to join, and read the keys of gossip again when that is asked for, until ctx ends.
func (n *node) findOthers(ctx context.Context) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	var finding sync.WaitGroup
	defer finding.Wait()
	if len(n.join) > 0 && n.cluster.GossipAddress() != "" {
		finding.Go(func() { rpc.Discover(ctx, n.cluster, n.certs, n.join) })
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-hangups:
			_ = n.cluster.ReloadGossipKeys() // the node's log says so
		}
	}
}

// watchCerts takes up new certificates on SIGHUP and when their files change, until the context ends.
func (n *node) watchCerts(ctx context.Context) {
	if n.certs == nil {
		return
	}
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	n.certs.Watch(ctx, hangup, func(info certs.Info, err error) {
		if err != nil {
			n.logger.Error("cannot load the new certificate; the previous one is still in use", "ends", info.NotAfter, "error", err)
			return
		}
		n.logger.Info("certificate reloaded", "ends", info.NotAfter)
	})
}

// writeReadyFile tells where the node listens, whole or not at all: a reader never sees half a line.
func writeReadyFile(path, line string) error {
	temporary := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
	file, err := os.OpenFile(temporary, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("--ready-file: %w", err)
	}
	_, err = file.WriteString(line)
	if err = errors.Join(err, owner.Keep(file), file.Close()); err == nil {
		err = os.Rename(temporary, path)
	}
	if err != nil {
		return fmt.Errorf("--ready-file: %w", err)
	}
	return nil
}

const (
	// progressEvery is how often the service manager hears how a start goes on.
	progressEvery = 2 * time.Second
	// progressExtends the time that the service manager gives the start, from each message on.
	progressExtends = time.Minute
	// abandonAfter is how long a start that is no longer wanted may take to end by itself.
	abandonAfter = 5 * time.Second
)

// notify tells systemd what this process does, if systemd started it with Type=notify. The node serves
// whether or not systemd hears it, so errors are ignored.
func notify(state ...string) { _, _ = daemon.SdNotify(false, strings.Join(state, "\n")) }

// startNode opens a node and keeps the service manager patient meanwhile. A large snapshot takes
// minutes to read, and a start that is ended for it would only read it again. When ctx ends first,
// startNode may return neither a node nor an error. The end of the process then closes what is open,
// as a power failure would.
func startNode(ctx context.Context, o nodeOptions) (*node, error) {
	type opened struct {
		node *node
		err  error
	}
	o.machine.Progress = &cluster.Progress{}
	done := make(chan opened, 1)
	go func() {
		n, err := openNode(o)
		done <- opened{n, err}
	}()
	look := time.NewTicker(progressEvery)
	defer look.Stop()
	for {
		select {
		case got := <-done:
			return got.node, got.err
		case <-look.C:
			notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", progressExtends.Microseconds()), "STATUS=Starting: "+o.machine.Progress.String())
		case <-ctx.Done():
			notify(daemon.SdNotifyStopping, "STATUS=Stopping before startup completed")
			select {
			case got := <-done:
				return got.node, got.err
			case <-time.After(abandonAfter):
				o.logger.Warn("stopped before startup completed", "while", o.machine.Progress)
				return nil, nil
			}
		}
	}
}
