package cluster

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// The faults, membership changes and repairs of TestLiveness.

// maxSimNodes limits the nodes of one run, including removed ones.
const maxSimNodes = 9

// chooseFaults returns a random subset of the faults. Runs with only a few kinds of faults reach
// states that a mixture of all kinds rarely does.
func (w *liveness) chooseFaults() []func(*simNode) {
	faults := []func(*simNode){
		w.takeAway, w.takeAway, w.breakLink, w.slowDisk, w.transfer, w.interruptSnapshot, w.replace,
		w.takeAwayMany, w.strand, w.changeMembers, w.changeMembersWithout, w.changeMembersWithout, w.interruptChange,
	}
	w.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	faults = faults[:1+w.IntN(len(faults))]
	for range 1 + len(faults)/4 {
		faults = append(faults, pick(w.Rand, w.resume, func(*simNode) { w.repair(w.present()) }))
	}
	return faults
}

// victim returns a random node, with a bias toward the leader.
func (w *liveness) victim() *simNode {
	n := w.anyNode()
	if _, leader := w.processes(); w.IntN(4) == 0 && leader != nil {
		return leader.n
	}
	return n
}

func (w *liveness) breakLink(n *simNode) {
	w.setLink(n, w.anyNode(), pick(w.Rand, linkDrops, linkBlocks, linkRejects, linkSlow))
}

func (w *liveness) takeAwayMany(*simNode) {
	for _, n := range w.present() {
		if w.IntN(4) > 0 {
			w.takeAway(n)
		}
	}
	w.pause(0, 2*time.Second)
	for _, n := range w.present() {
		if w.IntN(4) > 0 {
			w.resume(n)
		}
	}
}

func (w *liveness) strand(n *simNode) {
	if n.process != nil {
		w.note("the open connections of node %d go silent", n.id)
		n.process.socket.strand()
	}
}

func (w *liveness) slowDisk(n *simNode) {
	pace := pick(w.Rand, 20*time.Millisecond, 150*time.Millisecond, 400*time.Millisecond)
	w.note("node %d takes %v to write", n.id, pace)
	n.setFsync(pace)
}

func (w *liveness) transfer(to *simNode) {
	leader := w.awaitLeader()
	if leader == nil {
		return
	}
	if server, ok := serverOf(leader.raft.GetConfiguration().Configuration().Servers, to.serverID()); ok && isVoter(server) && to != leader.n {
		w.note("node %d transfers leadership to node %d", leader.n.id, to.id)
		node := &Node{raft: leader.raft, wire: leader.wire, config: Config{Timing: w.timing}}
		go func() { _ = node.transferTo(context.Background(), server) }()
	}
}

// present returns the nodes that still have their disk.
func (w *liveness) present() []*simNode {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return w.gone[n] })
}

func (w *liveness) anyNode() *simNode { return pick(w.Rand, w.present()...) }

func (w *liveness) node(id raft.ServerID) *simNode {
	i, _ := strconv.Atoi(string(id))
	return w.nodes[i]
}

// awaitLeader returns a leader that is not frozen, or nil if none appears within a few elections.
func (w *liveness) awaitLeader() *simProcess {
	for range 30 {
		if _, leader := w.processes(); leader != nil && !leader.socket.isFrozen() {
			return leader
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

func (w *liveness) setLink(from, to *simNode, state simLink) {
	if from != to {
		w.note("the link from %d to %d %v", from.id, to.id, state)
		w.net.setLink(w.hosts[from], w.hosts[to], state)
	}
}

// takeAway makes a node unavailable in a random way.
func (w *liveness) takeAway(n *simNode) {
	switch kind := w.IntN(6); {
	case n.process == nil:
	case kind < 2:
		w.note("node %d crashes", n.id)
		n.stop()
	case kind < 3:
		w.note("node %d loses power", n.id)
		n.process.socket.powerOff()
		n.stop()
	case kind < 4:
		w.note("node %d freezes", n.id)
		n.process.socket.freeze(true)
	default:
		state, directions := pick(w.Rand, linkDrops, linkBlocks, linkRejects), 1+w.IntN(3)
		w.note("every link %s node %d %v", [...]string{1: "from", "to", "from and to"}[directions], n.id, state)
		for _, other := range w.present() {
			if directions&1 != 0 {
				w.net.setLink(w.hosts[n], w.hosts[other], state)
			}
			if directions&2 != 0 {
				w.net.setLink(w.hosts[other], w.hosts[n], state)
			}
		}
	}
}

// resume starts or thaws a node.
func (w *liveness) resume(n *simNode) {
	if n.process == nil {
		w.note("node %d starts", n.id)
		n.start()
	} else if n.process.socket.isFrozen() {
		w.note("node %d thaws", n.id)
		n.process.socket.freeze(false)
	}
}

// repair makes these nodes, and the links between them, healthy.
func (w *liveness) repair(nodes []*simNode) {
	w.note("repairing %v", simIDs(nodes))
	for _, n := range nodes {
		for _, other := range nodes {
			w.net.setLink(w.hosts[n], w.hosts[other], linkUp)
		}
	}
	for _, n := range nodes {
		n.setPace(time.Millisecond)
		w.resume(n)
	}
}

func simIDs(nodes []*simNode) (ids []int) {
	for _, n := range nodes {
		ids = append(ids, n.id)
	}
	slices.Sort(ids)
	return ids
}

// interruptSnapshot lets a node fall behind the leader's log, and usually causes a fault while the
// node receives the snapshot.
func (w *liveness) interruptSnapshot(n *simNode) {
	leader := w.awaitLeader()
	if leader == nil || leader.n == n {
		return
	}
	w.note("node %d crashes, and node %d truncates its log", n.id, leader.n.id)
	n.stop()
	for range w.timing.TrailingLogs + 2 {
		w.propose(leader)
	}
	time.Sleep(300 * time.Millisecond)
	go leader.raft.Snapshot() // It blocks while another snapshot is in progress.
	time.Sleep(10 * time.Millisecond)
	if w.IntN(3) == 0 {
		w.setLink(leader.n, n, linkSlow)
	}
	w.resume(n)
	hosts, ok := w.net.nextBulk(3 * time.Second)
	if !ok {
		return
	}
	from, to := w.nodeAt(hosts[0]), w.nodeAt(hosts[1])
	w.note("node %d is sending a snapshot to node %d", from.id, to.id)
	switch w.IntN(5) {
	case 0, 1:
		w.takeAway(from)
	case 2:
		w.takeAway(to)
	case 3:
		w.setLink(from, to, pick(w.Rand, linkDrops, linkBlocks, linkRejects))
	}
}

func (w *liveness) nodeAt(host int) *simNode {
	nodes := w.present()
	return nodes[slices.IndexFunc(nodes, func(n *simNode) bool { return w.hosts[n] == host })]
}

func (w *liveness) committed() roster {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.members
}

func hasMajority(servers []raft.Server, counts func(raft.ServerID) bool) bool {
	balance := 0
	for _, s := range servers {
		if isVoter(s) && counts(s.ID) {
			balance++
		} else if isVoter(s) {
			balance--
		}
	}
	return balance > 0
}

// isQuorum reports whether nodes are a majority of the committed configuration, and of each change
// to it that may be in a log. Raft uses a configuration before it is committed, so it promises
// progress only to a majority of both.
func (w *liveness) isQuorum(nodes []*simNode) bool {
	counts := func(id raft.ServerID) bool { return slices.Contains(nodes, w.node(id)) }
	committed := w.committed()
	return hasMajority(committed.servers, counts) && !slices.ContainsFunc(w.pending, func(r roster) bool {
		return r.index == committed.index && !hasMajority(r.servers, counts)
	})
}

func (w *liveness) changeMembers(*simNode) {
	for range 1 + w.IntN(6) {
		w.changeMember()
	}
}

// changeMembersWithout makes changes that a node misses.
func (w *liveness) changeMembersWithout(n *simNode) {
	w.takeAway(n)
	w.changeMembers(n)
}

// interruptChange lets a change reach only some nodes before its leader is lost.
func (w *liveness) interruptChange(*simNode) {
	leader := w.awaitLeader()
	if leader == nil {
		return
	}
	for _, n := range w.present() {
		if w.IntN(2) == 0 {
			w.setLink(leader.n, n, linkBlocks)
		}
	}
	w.changeMember()
	w.pause(0, 5*w.net.latency+5*time.Millisecond)
	w.takeAway(leader.n)
}

// changeMember makes one random membership change. As in production, a leader never changes
// itself. Unlike production, it does not check that the voters are reachable.
func (w *liveness) changeMember() {
	kind, choice := w.IntN(8), w.Uint32()
	leader := w.awaitLeader()
	if leader == nil {
		return
	}
	r := w.committed()
	others := r.without(leader.n.serverID())
	learners := slices.DeleteFunc(slices.Clone(others), isVoter)
	switch {
	case kind < 5 && len(learners) > 0:
		s := learners[int(choice)%len(learners)]
		w.request(leader, r, r.with(s.ID, raft.Voter), func() { leader.raft.AddVoter(s.ID, s.Address, r.index, time.Millisecond) })
	case kind < 4 || len(others) == 0:
		if len(w.nodes) < maxSimNodes {
			w.join(leader, len(w.nodes))
		}
	case kind < 7:
		s := others[int(choice)%len(others)]
		w.request(leader, r, r.without(s.ID), func() { leader.raft.RemoveServer(s.ID, r.index, time.Millisecond) })
	default:
		s := others[int(choice)%len(others)]
		w.request(leader, r, r.with(s.ID, raft.Nonvoter), func() { leader.raft.DemoteVoter(s.ID, r.index, time.Millisecond) })
	}
}

// request asks for a change from r to after, unless lost disks make that hopeless. It usually
// waits for the commit.
func (w *liveness) request(leader *simProcess, r roster, after []raft.Server, change func()) {
	if !hasMajority(after, func(id raft.ServerID) bool { return !w.gone[w.node(id)] }) {
		return
	}
	w.note("node %d is asked to change %s to %s", leader.n.id, describeServers(r.servers), describeServers(after))
	w.pending = append(w.pending, roster{r.index, after})
	change()
	for look := pick(w.Rand, 0, 50, 50, 50); look > 0 && w.committed().index == r.index; look-- {
		time.Sleep(2*w.net.latency + 5*time.Millisecond)
	}
}

// join starts a new node on a host, and adds it as a non-voter.
func (w *liveness) join(leader *simProcess, host int) {
	n, address := w.addNode(), raft.ServerAddress(simAddress(host))
	w.hosts[n] = host
	w.resume(n)
	r := w.committed()
	if i := slices.IndexFunc(r.servers, func(s raft.Server) bool { return s.Address == address }); i >= 0 {
		id := r.servers[i].ID // See vacate.
		w.request(leader, r, r.servers, func() { leader.wire.Readdress(id, nowhereOf(id), r.index) })
		r = w.committed()
	}
	after := append(slices.Clone(r.servers), raft.Server{ID: n.serverID(), Address: address, Suffrage: raft.Nonvoter})
	w.request(leader, r, after, func() { leader.raft.AddNonvoter(n.serverID(), address, r.index, time.Millisecond) })
}

// replace wipes a node's disk, and starts a new node at its address.
func (w *liveness) replace(n *simNode) {
	leader := w.awaitLeader()
	rest := except(w.present(), n)
	if leader == nil || leader.n == n || len(w.nodes) == maxSimNodes || !w.isQuorum(rest) {
		return
	}
	w.note("node %d loses its disk", n.id)
	n.stop()
	w.gone[n] = true
	w.join(leader, w.hosts[n])
}

// repairMajority ends the faults for a random majority, usually a bare one. The other nodes stay
// as they are or get worse.
func (w *liveness) repairMajority() {
	nodes := w.present()
	w.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	// The first nodes are the most likely to be left out. The hardest majority consists of nodes
	// that are behind and nodes that they have never heard of.
	if _, leader := w.processes(); w.IntN(3) > 0 && leader != nil {
		rank := func(n *simNode) int {
			switch {
			case n == leader.n:
				return 0
			case n.id < len(w.founders.Servers) && n.process != nil && n.process.raft.LastIndex()+1 >= leader.raft.LastIndex():
				return 1
			}
			return 2
		}
		slices.SortStableFunc(nodes, func(a, b *simNode) int { return rank(a) - rank(b) })
	}
	majority := nodes
	for _, n := range nodes {
		if rest := except(majority, n); w.isQuorum(rest) && w.IntN(10) > 0 {
			majority = rest
		}
	}
	for _, n := range nodes {
		if slices.Contains(majority, n) {
			continue
		}
		switch w.IntN(5) {
		case 0:
		case 1: // half-connected
			w.resume(n)
			for range len(nodes) {
				pair := []*simNode{n, w.anyNode()}
				first := w.IntN(2)
				w.setLink(pair[first], pair[1-first], pick(w.Rand, linkDrops, linkBlocks, linkRejects))
			}
		default:
			w.takeAway(n)
		}
	}
	w.repair(majority)
	if w.IntN(10) == 0 {
		w.setLink(pick(w.Rand, majority...), pick(w.Rand, majority...), linkSlow)
	}
}

// repairMembers repairs all links and all members, but no removed node.
func (w *liveness) repairMembers() {
	w.net.mu.Lock()
	clear(w.net.links)
	w.net.mu.Unlock()
	committed := w.committed()
	w.repair(slices.DeleteFunc(w.present(), func(n *simNode) bool {
		_, member := serverOf(committed.servers, n.serverID())
		return !member
	}))
}
