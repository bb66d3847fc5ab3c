package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// This file decides when the leader refuses commands for lack of disk space. space.go decides
// whether one node has a shortage.

const (
	// shortageRetry is how long a refused caller is told to wait.
	shortageRetry = 500 * time.Millisecond
	// askDiskBytes of log make the leader ask the other voters about their disks.
	askDiskBytes = 4 << 20
)

// diskReport is what a voter last said about its disk.
type diskReport struct {
	shortage string // empty if it has enough space
	at       time.Time
}

// WatchDisks asks the other voters about their disks while this node is the leader, until ctx ends.
// ask returns the Status.Disk.Shortage of a member, and is called concurrently for different ones.
func (n *Node) WatchDisks(ctx context.Context, ask func(context.Context, Member) (string, error)) {
	var asking sync.WaitGroup
	defer asking.Wait()
	var open sync.Map // IDs of the voters that are being asked; a slow one must not delay the others
	for {
		grown := false
		select {
		case <-ctx.Done():
			return
		case <-beat.After(healthLook):
		case <-n.machine.askDisks.due:
			grown = true
		}
		// A node with a shortage says that it does not lead, so an idle, healthy cluster is not asked.
		if n.raft.State() != raft.Leader || !grown && n.refusal.Load() == nil && n.AllWell() {
			continue
		}
		for _, member := range n.Status().Members {
			if !member.Voter || member.ID == n.id {
				continue
			}
			if _, busy := open.LoadOrStore(member.ID, true); busy {
				continue
			}
			asking.Go(func() {
				defer open.Delete(member.ID)
				limit, cancel := context.WithTimeout(ctx, AskEvery)
				defer cancel()
				if shortage, err := ask(limit, member); err == nil {
					n.heardDisk(member.ID, shortage)
				}
			})
		}
	}
}

func (n *Node) heardDisk(id, shortage string) {
	n.health.mu.Lock()
	if n.health.disks == nil {
		n.health.disks = make(map[string]diskReport)
	}
	n.health.disks[id] = diskReport{shortage, time.Now()}
	n.health.mu.Unlock()
	n.judgeDisks()
}

// judgeDisks updates whether this node, as the leader, refuses new jobs.
func (n *Node) judgeDisks() {
	servers := n.servers()
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	refusal := n.health.refusal(n.id, servers)
	switch before := n.refusal.Swap(refusal); {
	case n.raft.State() != raft.Leader:
	case refusal != nil && before == nil:
		n.log.Warn("new jobs are refused until there is disk space", "node", refusal.NodeID, "reason", refusal.Shortage)
	case refusal == nil && before != nil:
		n.log.Info("new jobs are accepted again")
	}
}

// refusal returns the error for new jobs, or nil if the leader and a majority of the voters can
// store them. The caller holds mu.
func (h *health) refusal(leader string, servers []raft.Server) *BusyError {
	if h.shortage != "" {
		return &BusyError{RetryAfter: shortageRetry, NodeID: leader, Shortage: h.shortage}
	}
	var refusal *BusyError
	voters, able := 0, 0
	for _, server := range servers {
		if !isVoter(server) {
			continue
		}
		voters++
		id := string(server.ID)
		switch report := h.disks[id]; {
		case report.shortage != "" && time.Since(report.at) <= heardAge:
			refusal = &BusyError{RetryAfter: shortageRetry, NodeID: id, Shortage: report.shortage}
		case h.missed[id] == 0:
			able++
		}
	}
	if able > voters/2 {
		return nil
	}
	return refusal
}

// hasSpace reports whether a voter has recently said that it has no shortage. The caller holds mu.
func (h *health) hasSpace(id string) bool {
	report, known := h.disks[id]
	return known && report.shortage == "" && time.Since(report.at) <= heardAge
}

// refuses reports whether a shortage keeps a command out of the log. A repeat passes, so that its
// caller learns the outcome of the original.
func refuses(m *fsm.Machine, p *pending) bool { return p.addsJobs && !m.IsRepeat(p.command) }

// checkSpace returns the error for a command that arrives during a shortage, or nil. Packing checks
// again, but it does not run while a batch waits for full disks. The caller holds mu.
func (l *leadership) checkSpace(p *pending) (err error) {
	refusal := l.node.refusal.Load()
	if refusal == nil || !p.addsJobs || slices.ContainsFunc(l.flying, p.mayRepeat) {
		return nil
	}
	l.node.View(func(m *fsm.Machine) {
		if refuses(m, p) {
			l.node.refused.Add(1)
			err = refusal
		}
	})
	return err
}

// mayRepeat reports whether p has the number or the first idempotency key of another command.
func (p *pending) mayRepeat(other *pending) bool {
	if a, b := p.command.GetRepeat(), other.command.GetRepeat(); a != nil && a.GetSession() == b.GetSession() && a.GetNumber() == b.GetNumber() {
		return true
	}
	jobs := p.command.GetEnqueue().GetJobs()
	return len(jobs) > 0 && jobs[0].GetIdempotencyKey() != "" && slices.ContainsFunc(other.command.GetEnqueue().GetJobs(), func(job *logv1.NewJob) bool {
		return job.GetIdempotencyKey() == jobs[0].GetIdempotencyKey()
	})
}

// checkLog returns the error for a batch that the leader's own log has no space for, or nil.
func (l *leadership) checkLog(b *batch) error {
	if l.node.space == nil {
		return nil
	}
	if err := l.node.space.CanPropose(b.bytes); err != nil {
		return &BusyError{RetryAfter: shortageRetry, NodeID: l.node.id, Shortage: err.Error()}
	}
	return nil
}

// refuseUnlogged answers a batch that checkLog rejected. The caller of a repeat must not conclude
// that its command did nothing.
func (l *leadership) refuseUnlogged(b *batch, err error) {
	l.mu.Lock()
	l.node.View(func(m *fsm.Machine) {
		for _, p := range b.pending {
			if p.addsJobs && !refuses(m, p) {
				l.answer(p, answer{err: fmt.Errorf("%w: %w", ErrUnknownOutcome, err)})
			}
		}
	})
	l.node.refused.Add(uint64(len(b.pending)))
	for _, r := range b.readers {
		r <- read{err: err}
	}
	b.readers = nil
	l.unlock()
	l.refuse(b, err)
}
