package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/beat"
)

const (
	// healthLook is how often a node judges itself. Durations are counted in looks: a process that was frozen has not looked.
	healthLook = 500 * time.Millisecond
	// heardAge is how old the word of another member may be.
	heardAge = 5 * time.Second
	// reserveLooks between two attempts to make the reserve anew.
	reserveLooks = 120
	// AskEvery is how often each member is asked for its status (see Heard and Missed). While AllWell, CalmEvery is enough.
	AskEvery  = time.Second
	CalmEvery = 3 * AskEvery
	// unreachable so long by a majority of the voters, a leader gives its leadership away.
	unreachable = 5 * time.Second
)

// Neighbour is what another member said of itself, when it was asked.
type Neighbour struct {
	ID string
	// ClockMillis is its wall clock when it answered, RoundTrip how long the answer took: a slow one tells nothing of the clock.
	ClockMillis int64
	RoundTrip   time.Duration
	// LeaderID as it knows it, and for how long it could not call that leader.
	LeaderID          string
	LeaderUnreachable time.Duration
	// NotLeading: something keeps it from leading.
	NotLeading bool
	// AppliedIndex of its state.
	AppliedIndex uint64
	// Stopping: it is shutting down.
	Stopping bool
	// WriteTime is how long a write of its log currently takes; 0: unknown.
	WriteTime time.Duration
}

// health is what this node knows of its own fitness, and what the others said. The zero value knows nothing.
type health struct {
	mu     sync.Mutex
	heard  map[string]heard // by id, of members only
	missed map[string]int   // asked in vain so often in a row

	clock clockJudgement
	disk  string // why the disk keeps this node from leading; empty: it does not

	writes raftstore.RecentWrites
	// The looks in a row at which the disk was slow, and at which a majority was also much faster.
	slow, outpaced int

	corruptSince time.Time // when retireIfCorrupt first had a cause

	shortage   string                // why this node's disk has too little space for new jobs
	shortSince time.Time             // valid during a shortage
	disks      map[string]diskReport // by ID; only a leader asks
}

type heard struct {
	Neighbour
	at    time.Time
	ahead time.Duration // of this node's clock
	timed bool          // ahead is known
}

// Heard takes down what a member said. One that is no member is forgotten at the next look.
func (n *Node) Heard(from Neighbour) {
	if from.LeaderID == from.ID {
		n.catchUp.heard(from.AppliedIndex)
	}
	h := heard{Neighbour: from, at: time.Now(), timed: from.RoundTrip <= slowAnswer}
	h.ahead = time.Duration(from.ClockMillis-n.config.Clock.WallMillis())*time.Millisecond + from.RoundTrip/2
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	if n.health.heard == nil {
		n.health.heard = make(map[string]heard)
	}
	n.health.heard[from.ID] = h
	delete(n.health.missed, from.ID)
}

// Reached takes down that a member answered, though not what it was asked.
func (n *Node) Reached(id string) {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	delete(n.health.missed, id)
}

// Missed takes down that a member was asked and could not be reached.
func (n *Node) Missed(id string) {
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	if n.health.missed == nil {
		n.health.missed = make(map[string]int)
	}
	n.health.missed[id]++
}

// LeaderUnreachable is for how long this node has asked its leader in vain; 0: it answers, there is none, or this is the leader.
func (n *Node) LeaderUnreachable() time.Duration {
	_, leader := n.raft.LeaderWithID()
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	return time.Duration(n.health.missed[string(leader)]) * AskEvery
}

// AllWell reports whether this node and all other members are healthy: every member answered the last time,
// and they agree on the leader.
func (n *Node) AllWell() bool {
	if !n.CaughtUp() || n.NotLeading() != "" {
		return false
	}
	_, leader := n.raft.LeaderWithID()
	servers := n.servers()
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	for _, server := range servers {
		h, known := n.health.heard[string(server.ID)]
		if string(server.ID) != n.id && (!known || !h.timed || h.NotLeading || h.LeaderUnreachable != 0 || h.LeaderID != string(leader)) {
			return false
		}
	}
	return len(n.health.missed) == 0
}

// NotLeading says what keeps this node from leading; empty: nothing does.
func (n *Node) NotLeading() string {
	restricted := n.wire.VoteRestriction()
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	var reasons []string
	for _, reason := range []string{n.health.clock.reason, n.health.disk, restricted} {
		if reason != "" {
			reasons = append(reasons, reason)
		}
	}
	return strings.Join(reasons, "; ")
}

// watchHealth judges this node for as long as it lives.
func (n *Node) watchHealth() {
	for looks := 1; ; looks++ {
		looked := time.Now()
		n.judge()
		n.retireIfCorrupt()
		if looks%reserveLooks == 0 {
			n.stores.Disk.KeepReserve()
		}
		select {
		case <-beat.After(healthLook):
		case <-n.life.Done():
			return
		}
		if time.Since(looked) > frozenTime { // raft may go on with the same leader as if nothing had happened
			n.catchUp.begin()
		}
	}
}

// judge this node by its disk and, as far as others answer, by its clock.
func (n *Node) judge() {
	before := n.NotLeading()
	low := cmp.Or(n.corruption(), n.stores.Disk.Look())
	servers := n.servers()
	n.health.mu.Lock()
	if n.health.disk = low; n.health.hasLastingShortage() {
		n.health.disk = n.health.shortage
	}
	n.health.keepOnly(servers)
	n.health.judgeClock(n.id, servers)
	n.health.mu.Unlock()
	n.judgeWrites(servers)
	switch now := n.NotLeading(); {
	case now != "" && before == "":
		n.log.Warn("this node is not eligible to be the leader", "reason", now)
	case now == "" && before != "":
		n.log.Warn("this node is eligible to be the leader again", "reason before", before)
	}
}

// keepOnly what members said. The caller holds mu.
func (h *health) keepOnly(servers []raft.Server) {
	members := make(map[string]bool, len(servers))
	for _, server := range servers {
		members[string(server.ID)] = true
	}
	for id := range h.heard {
		if !members[id] {
			delete(h.heard, id)
		}
	}
	for id := range h.disks {
		if !members[id] {
			delete(h.disks, id)
		}
	}
	for id := range h.missed {
		if !members[id] {
			delete(h.missed, id)
		}
	}
}

// heir is the voter to give the leadership to: one that answers and that nothing keeps from leading, of these one whose disk is not slow, with most of the log.
// For the sake of the clock alone one will do whose clock is right. During a shortage, so will one
// that is below its low-water mark but can still accept jobs.
func (n *Node) heir(forClock bool) (raft.Server, bool) {
	servers := n.servers()
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	var best raft.Server
	var found, fit bool
	var most uint64
	var fastest time.Duration
	for _, server := range servers {
		h, known := n.health.heard[string(server.ID)]
		if string(server.ID) == n.id || !isVoter(server) || !known || n.health.missed[string(server.ID)] > 0 || time.Since(h.at) > heardAge || !n.health.clockFits(h) {
			continue
		}
		if h.NotLeading && !forClock && (!n.health.hasLastingShortage() || !n.health.hasSpace(h.ID)) {
			continue
		}
		has, write := n.wire.Contact(server.ID).LastIndex, max(h.WriteTime, slowWrite/fasterBy)
		if better := !h.NotLeading && !fit; !found || better || h.NotLeading != fit && cmp.Or(cmp.Compare(fastest, write), cmp.Compare(has, most)) > 0 {
			best, found, fit, most, fastest = server, true, !h.NotLeading, has, write
		}
	}
	return best, found
}

// cutOff says that a majority of the voters cannot call this leader, though it calls them; empty: it is not so.
func (n *Node) cutOff() string {
	voters, complain := 0, 0
	servers := n.servers()
	n.health.mu.Lock()
	defer n.health.mu.Unlock()
	for _, server := range servers {
		if !isVoter(server) {
			continue
		}
		voters++
		h, known := n.health.heard[string(server.ID)]
		if known && time.Since(h.at) <= heardAge && h.LeaderID == n.id && h.LeaderUnreachable > unreachable {
			complain++
		}
	}
	if complain < voters/2+1 {
		return ""
	}
	return fmt.Sprintf("%d of %d voters have been unable to connect to this leader for more than %v, although it can reach them: check that %s is open to them",
		complain, voters, unreachable, n.wire.LocalAddr())
}

// errNoHeir says that nobody else is fit to lead.
var errNoHeir = errors.New("no other reachable voter is eligible to be the leader")
