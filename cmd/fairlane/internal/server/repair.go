package server

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/repair"
)

// Values of --repair.
const (
	repairAuto = "auto"
	repairOff  = "off"
)

func checkRepair(mode string) error {
	if mode != repairAuto && mode != repairOff {
		return clierr.Usagef("--repair %q: expected auto or off", mode)
	}
	return nil
}

// repairConfig describes a server to package repair.
func repairConfig(a *Host, f Flags, o nodeOptions) repair.Config {
	return repair.Config{
		Dir: o.data, Auto: f.repair == repairAuto, Rejoin: o.machine.Rejoin, JoinAddresses: o.join, Certs: o.machine.Certs, Logger: o.logger,
		Keep: []string{
			a.ConfigPath, a.TLS.CA, a.TLS.Cert, a.TLS.Key, o.machine.Gossip.KeyFile, o.machine.Backup.Dir,
			f.readyFile, f.adminKeyFile, strings.TrimPrefix(f.operatorListen, unixPrefix),
		},
		Waiting: func(why string) { notify("STATUS=Repairing: " + strings.ReplaceAll(why, "\n", " ")) },
	}
}

// startOrRepair is startNode for a server, which repairs its data directory first if it has to.
func startOrRepair(ctx context.Context, o nodeOptions, r *repair.Repairer) (*node, error) {
	bootstraps := o.bootstrap || o.machine.BootstrapExpect > 0
	// Repair refuses a second time in one process, which ends the loop.
	err := withExtendedTimeout(func() error { return r.Resume(ctx) })
	for err == nil {
		repaired := !r.MayBootstrap()
		if repaired {
			// Together with --rejoin, --bootstrap is refused with a message of its own.
			o.bootstrap, o.machine.BootstrapExpect = o.bootstrap && o.machine.Rejoin, 0
		}
		n, cause := startWatched(ctx, o, r)
		if n != nil {
			if repaired && bootstraps && n.fresh {
				o.logger.Warn("--bootstrap and --bootstrap-expect are ignored: the data directory holds a repair or a corrupt-TIME copy, so its cluster already exists")
			}
			n.repairer, n.fresh = r, n.fresh && !repaired
			r.Opened()
		}
		if cause == nil {
			return n, nil
		}
		err = withExtendedTimeout(func() error { return r.Repair(ctx, cause) })
	}
	return nil, err
}

// startWatched is startNode with the node's fatal errors passed through the repairer. A store also
// reports corruption that way while the node opens. The open then fails and its error is returned,
// so that this process can do the repair.
func startWatched(ctx context.Context, o nodeOptions, r *repair.Repairer) (*node, error) {
	var mu sync.Mutex
	var found, restart error
	exit, opening := o.onFatal, true
	o.onFatal = func(cause error) {
		mu.Lock()
		defer mu.Unlock()
		recorded, err := r.Fatal(cause)
		if !recorded || !opening {
			exit(err)
		}
		found, restart = cause, err
	}
	n, err := startNode(ctx, o)
	mu.Lock()
	defer mu.Unlock()
	opening = false
	switch {
	case found == nil:
		return n, err
	case n != nil || err == nil: // raft is running, or may still start
		exit(restart)
	}
	return nil, found
}

// withExtendedTimeout keeps systemd from timing the start out while work runs.
func withExtendedTimeout(work func() error) error {
	done := make(chan error, 1)
	go func() { done <- work() }()
	tick := time.NewTicker(progressEvery)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", progressExtends.Microseconds()))
		}
	}
}
