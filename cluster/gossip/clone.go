package gossip

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

const (
	// rivalLook is how often an address at which this node's id was seen is asked again.
	rivalLook = time.Second
	// rivalSilence is after how many asks without an answer it is forgotten.
	rivalSilence = 3
)

// CloneError says that a live process elsewhere has this node's id: the data directory was copied.
type CloneError struct{ ID, Address, Dir string }

func (e *CloneError) Error() string {
	return fmt.Sprintf("cluster: node ID %s is in use by a running process with gossip address %s: %s is a copy of its data directory. "+
		"Two nodes with the same ID would corrupt each other. Start this node with an empty directory, or stop the other one first", e.ID, e.Address, e.Dir)
}

// refuseClone looks for another process with this node's id at the seeds, for a short while: raft has not begun yet.
func (g *Gossip) refuseClone(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cloneTime)
	defer cancel()
	g.mu.Lock()
	seeds := append([]string(nil), g.seeds...)
	g.mu.Unlock()
	if len(seeds) == 0 {
		return nil
	}
	done := make(chan struct{})
	g.running.Go(func() { // a seed that does not answer ends by itself, soon after
		defer close(done)
		g.join(ctx, seeds)
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
	if at := g.askRivals(); at != "" {
		return &CloneError{ID: g.id, Address: at, Dir: g.dir}
	}
	return nil
}

// askRivals pings this node's id at the other addresses where it was seen, and gives one that answers. A node that has moved is seen at its former
// address for a while, but nobody answers there for it.
func (g *Gossip) askRivals() (answers string) {
	list := g.list.Load()
	if list == nil {
		return ""
	}
	g.mu.Lock()
	var asked []string
	for at := range g.rivals {
		if at == g.address {
			delete(g.rivals, at)
			continue
		}
		asked = append(asked, at)
	}
	g.mu.Unlock()
	for _, at := range asked {
		address, err := net.ResolveUDPAddr("udp", at)
		if err == nil {
			_, err = list.Ping(g.id, address)
		}
		g.mu.Lock()
		if err == nil {
			g.rivals[at], answers = 0, at
		} else if g.rivals[at]++; g.rivals[at] >= rivalSilence {
			delete(g.rivals, at)
		}
		g.mu.Unlock()
	}
	return answers
}

// watchRivals notices a copy of this node that was started later.
func (g *Gossip) watchRivals(ctx context.Context) {
	last := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.After(rivalLook):
		}
		at := g.askRivals()
		if at != last { // a copy that is refused while it starts answers once
			last, at = at, ""
		}
		g.mu.Lock()
		former := g.rival
		g.rival = at
		g.mu.Unlock()
		if at != "" && former == "" {
			g.log.Error("another running process has this node's ID: its data directory is a copy", "gossip", at, "id", g.id)
		}
	}
}

// NotReady says that a copy of this node runs; empty: none is known.
func (g *Gossip) NotReady() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.rival == "" {
		return ""
	}
	return "another running process, with gossip address " + g.rival + ", has this node's ID: stop the one whose data directory is a copy"
}
