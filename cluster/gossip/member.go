package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/google/uuid"
	"github.com/hashicorp/memberlist"
)

const (
	metaVersion = 1
	// metaHead is what comes before the addresses at most: version, two UUIDs, the process, flags, and two small numbers.
	metaHead = 1 + 16 + 16 + 8 + 1 + 2*binary.MaxVarintLen32
	// maxAddressBytes is the space that memberlist leaves for both addresses.
	maxAddressBytes = memberlist.MetaMaxSize - metaHead - 2*binary.MaxVarintLen16

	metaFresh = 1
	// metaSharedHost means that the API address is empty, and that its port follows it. Its host is
	// that of the Raft address. Older nodes ignore the port, so this is only for addresses that would
	// not fit otherwise.
	metaSharedHost = 2
)

// Member is a node as it says itself in gossip.
type Member struct {
	ID, ClusterID           string // UUIDs; no cluster: none known
	Process                 uint64 // a random number
	Fresh                   bool   // it belongs to no cluster
	Expect                  uint32 // so many fresh nodes form a cluster together
	Rules                   uint32
	RaftAddress, APIAddress string
	GossipAddress           string // where the others see it; it does not say that itself
}

// encode fails when the addresses are too long for a packet.
func (m Member) encode() ([]byte, error) {
	id, err := uuid.Parse(m.ID)
	if err != nil {
		return nil, fmt.Errorf("cluster: node ID: %w", err)
	}
	var cluster uuid.UUID
	if m.ClusterID != "" {
		if cluster, err = uuid.Parse(m.ClusterID); err != nil {
			return nil, fmt.Errorf("cluster: cluster ID: %w", err)
		}
	}
	var flags byte
	texts := []string{m.RaftAddress, m.APIAddress}
	raftHost, _, _ := net.SplitHostPort(m.RaftAddress)
	apiHost, apiPort, _ := net.SplitHostPort(m.APIAddress)
	if len(m.RaftAddress)+len(m.APIAddress) > maxAddressBytes && apiHost != "" && apiHost == raftHost {
		flags, texts = metaSharedHost, []string{m.RaftAddress, "", apiPort}
	}
	if len(strings.Join(texts, "")) > maxAddressBytes {
		return nil, fmt.Errorf("cluster: the Raft address (%d bytes) and the API address (%d bytes) are too long for gossip: "+
			"the combined limit is %d; advertise shorter names, IP addresses, or the same host name in both",
			len(m.RaftAddress), len(m.APIAddress), maxAddressBytes)
	}
	out := append([]byte{metaVersion}, id[:]...)
	out = append(out, cluster[:]...)
	out = binary.BigEndian.AppendUint64(out, m.Process)
	if m.Fresh {
		flags |= metaFresh
	}
	out = append(out, flags)
	out = binary.AppendUvarint(out, uint64(m.Expect))
	out = binary.AppendUvarint(out, uint64(m.Rules))
	for _, text := range texts {
		out = binary.AppendUvarint(out, uint64(len(text)))
		out = append(out, text...)
	}
	return out, nil
}

var errMeta = errors.New("cannot parse the node's gossip metadata")

// decodeMeta of another node. Bytes that follow are of a later version.
func decodeMeta(in []byte) (Member, error) {
	if len(in) < 1+16+16+8+1 || in[0] < metaVersion {
		return Member{}, errMeta
	}
	var m Member
	m.ID = uuid.UUID(in[1:17]).String()
	if cluster := uuid.UUID(in[17:33]); cluster != uuid.Nil {
		m.ClusterID = cluster.String()
	}
	m.Process = binary.BigEndian.Uint64(in[33:41])
	m.Fresh = in[41]&metaFresh != 0
	sharedHost := in[41]&metaSharedHost != 0
	in = in[42:]
	number := func() (uint64, bool) {
		value, n := binary.Uvarint(in)
		if n <= 0 || value > 1<<31 {
			return 0, false
		}
		in = in[n:]
		return value, true
	}
	expect, ok1 := number()
	rules, ok2 := number()
	if !ok1 || !ok2 {
		return Member{}, errMeta
	}
	m.Expect, m.Rules = uint32(expect), uint32(rules)
	var apiPort string
	texts := []*string{&m.RaftAddress, &m.APIAddress}
	if sharedHost {
		texts = append(texts, &apiPort)
	}
	for _, text := range texts {
		size, ok := number()
		if !ok || size > uint64(len(in)) {
			return Member{}, errMeta
		}
		*text, in = string(in[:size]), in[size:]
	}
	if sharedHost {
		host, _, err := net.SplitHostPort(m.RaftAddress)
		if err != nil {
			return Member{}, errMeta
		}
		m.APIAddress = net.JoinHostPort(host, apiPort)
	}
	return m, nil
}

// delegate says what this node is. Messages of its own gossip has none: what others send as such is dropped.
type delegate struct{ *Gossip }

func (d delegate) NodeMeta(int) []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.own
}

func (delegate) NotifyMsg([]byte)                {}
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (delegate) LocalState(bool) []byte          { return nil }
func (delegate) MergeRemoteState([]byte, bool)   {}

// events keeps the list of those that live. memberlist calls it while it holds its own lock, so nothing here may call memberlist.
type events struct{ *Gossip }

func (e events) NotifyJoin(n *memberlist.Node)   { e.saw(n) }
func (e events) NotifyUpdate(n *memberlist.Node) { e.saw(n) }

func (e events) saw(n *memberlist.Node) {
	m, err := decodeMeta(n.Meta)
	if n.Name == e.id || err != nil {
		return
	}
	m.GossipAddress = n.Address()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.alive[n.Name] = m
	delete(e.moved, n.Name)
	e.nudge()
}

func (e events) NotifyLeave(n *memberlist.Node) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.alive, n.Name)
	delete(e.moved, n.Name)
	e.nudge()
}

// NotifyAlive refuses nodes that do not belong here. The label keeps other names out; this keeps out another cluster with the same name.
func (e events) NotifyAlive(n *memberlist.Node) error {
	m, err := decodeMeta(n.Meta)
	if err == nil && m.ID != n.Name {
		err = fmt.Errorf("node %s identifies itself as %s", n.Name, m.ID)
	}
	if err == nil {
		e.mu.Lock()
		if own := e.cluster; own != "" && m.ClusterID != "" && own != m.ClusterID {
			err = fmt.Errorf("it belongs to cluster %s, and this node to %s: give one of the clusters a different --cluster-name", m.ClusterID, own)
		}
		e.mu.Unlock()
	}
	if err != nil {
		e.refused.Warn(source(n.Address()), "gossip node", "rejected a node", "error", err)
	}
	return err
}

// NotifyConflict is told of an id at two addresses: a node that came back elsewhere before it was found dead, or a copy of a data directory.
func (e events) NotifyConflict(existing, other *memberlist.Node) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if existing.Name != e.id {
		e.moved[existing.Name] = true
		return
	}
	at := net.JoinHostPort(other.Addr.String(), fmt.Sprint(other.Port))
	if _, known := e.rivals[at]; !known && len(e.rivals) < peersKept {
		e.rivals[at] = 0
	}
}
