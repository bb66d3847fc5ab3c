package transport

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
)

// Each connection to the port between nodes begins with a handshake. Raft's messages name neither the node that they are meant for nor its
// cluster, and an address can belong to another node tomorrow. So the caller asks for a tunnel, as net/rpc does:
//
//	CONNECT /raft HTTP/1.1            the service: /raft, /calls or /witness
//	Fairlane-From: 5f0c...            the caller
//	Fairlane-To: 1b4e...              the node that it looks for; left out: whoever is there
//	Fairlane-Cluster: 0b0c...         the caller's cluster; left out: it knows of none yet
//
// The other node answers 200 and the tunnel is open, or 409 and says who it is. A node of a version without the handshake answers something
// else, and is asked who it is before it gets raft's messages.

const (
	ServiceRaft    = "/raft"
	ServiceCalls   = "/calls"
	serviceWitness = "/witness"

	fromHeader    = "Fairlane-From"
	toHeader      = "Fairlane-To"
	clusterHeader = "Fairlane-Cluster"
	removedHeader = "Fairlane-Removed"

	// handshakeByte begins the word CONNECT, and no other method that nodes use.
	handshakeByte = 'C'
	// maxHandshake bytes are read of either side's part.
	maxHandshake = 4 << 10
	// maxFormerAnswer bounds the answer of a node without the handshake, formerTime how long it may take, and formerPause how soon it is asked again.
	maxFormerAnswer = 1 << 20
	formerTime      = 500 * time.Millisecond
	formerPause     = 250 * time.Millisecond
	// sendersKept bounds the memory of who was looked at.
	sendersKept = 1024
)

// Hello is what the caller says: ids of nodes and of a cluster.
type Hello struct{ Service, From, To, Cluster string }

// Self is the node behind a transport.
type Self struct {
	ID string
	// ClusterID is empty until the node knows of a cluster. Fresh: it belongs to none.
	ClusterID func() string
	Fresh     func() bool
	// Receive decides whether a connection to this node may go on; nil: it may. Its caller may be anybody who reaches the port.
	Receive func(Hello) *StrangerError
}

// StrangerError says that a connection was refused, because the node at the address is not the one that was looked for, or because the two
// nodes do not belong together. Nothing was sent.
type StrangerError struct {
	Address string
	// Wanted is the id of the node that was looked for; empty: any. Found is the id of the one that answers.
	Wanted, Found string
	// Own is the cluster of the caller and Other that of the node that answers; empty: not known.
	Own, Other string
	// Removed: the caller was removed from the cluster.
	Removed bool
}

func (e *StrangerError) Error() string {
	switch {
	case e.Foreign():
		return fmt.Sprintf("node %s at %s belongs to another cluster: its cluster ID is %s, and this node's is %s", e.Found, e.Address, e.Other, e.Own)
	case e.Removed:
		return fmt.Sprintf("node %s at %s reports that this node was removed from the cluster", e.Found, e.Address)
	}
	return fmt.Sprintf("node %s is not at %s: node %s is there instead", e.Wanted, e.Address, e.Found)
}

// Foreign tells whether the two nodes belong to different clusters.
func (e *StrangerError) Foreign() bool { return AreForeign(e.Own, e.Other) }

// AreForeign compares the ids of two clusters. A node that knows of no cluster yet is no foreigner.
func AreForeign(a, b string) bool { return a != "" && b != "" && a != b }

// shake answers the handshake of a connection and gives who serves it, and the caller's ID; nil: it was refused.
func (p *port) shake(conn net.Conn) (to *handed, from string) {
	in := bufio.NewReader(io.LimitReader(conn, maxHandshake))
	request, err := http.ReadRequest(in)
	if err != nil || request.Method != http.MethodConnect || in.Buffered() > 0 {
		return nil, ""
	}
	h := Hello{request.URL.Path, request.Header.Get(fromHeader), request.Header.Get(toHeader), request.Header.Get(clusterHeader)}
	to = map[string]*handed{ServiceRaft: p.raft, ServiceCalls: p.calls, serviceWitness: p.witness}[h.Service]
	if to == nil {
		return nil, ""
	}
	select {
	case <-p.opened: // the node is just starting
	case <-p.raft.ended:
		return nil, ""
	}
	answer := http.Response{StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}, Request: request}
	refused := p.self.Receive(h)
	if refused != nil {
		p.refused.Warn(conn.RemoteAddr(), "handshake of a stranger", "rejected a connection to the Raft port", "error", p.explain(h, refused))
		answer.StatusCode = http.StatusConflict
		answer.Header.Set(fromHeader, refused.Found)
		answer.Header.Set(clusterHeader, refused.Other)
		if refused.Removed {
			answer.Header.Set(removedHeader, h.From)
		}
	}
	var out bytes.Buffer // one packet
	if err := answer.Write(&out); err != nil {
		return nil, ""
	}
	if _, err := conn.Write(out.Bytes()); err != nil || refused != nil {
		return nil, ""
	}
	if h.Service == ServiceRaft {
		p.senders.greeted(h.From)
	}
	return to, h.From
}

// explain a refusal from this node's side.
func (p *port) explain(h Hello, e *StrangerError) string {
	switch {
	case e.Foreign():
		return fmt.Sprintf("node %s belongs to cluster %s, and this one to cluster %s", Clipped(h.From), Clipped(e.Own), e.Other)
	case e.Removed:
		return fmt.Sprintf("node %s was removed from the cluster", Clipped(h.From))
	}
	return fmt.Sprintf("node %s expected node %s, but this is node %s", Clipped(h.From), Clipped(h.To), e.Found)
}

// Clipped keeps what a stranger sent from filling the log.
func Clipped(text string) string { return fmt.Sprintf("%.36q", text) }

// errNoHandshake says that the other node is of a version without the handshake, or no node at all.
var errNoHandshake = errors.New("no handshake")

// greet asks for a tunnel on a new connection.
func greet(conn net.Conn, address string, h Hello) error {
	request := http.Request{Method: http.MethodConnect, Header: http.Header{}}
	for header, value := range map[string]string{fromHeader: h.From, toHeader: h.To, clusterHeader: h.Cluster} {
		if value != "" {
			request.Header.Set(header, value)
		}
	}
	var out bytes.Buffer
	fmt.Fprintf(&out, "CONNECT %s HTTP/1.1\r\nHost: %s\r\n", h.Service, "fairlane")
	if err := request.Header.Write(&out); err != nil {
		return err
	}
	out.WriteString("\r\n")
	if _, err := conn.Write(out.Bytes()); err != nil {
		return err
	}
	// The other side sends nothing behind its answer before it is asked, so the buffer takes nothing away.
	answer, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxHandshake)), &request) //nolint:bodyclose // that of a tunnel is the connection itself
	switch {
	case err != nil:
		return fmt.Errorf("the node at %s did not respond to the handshake: %w", address, err)
	case answer.StatusCode == http.StatusOK:
		return nil
	case answer.StatusCode == http.StatusConflict && answer.Header.Get(fromHeader) != "":
		return &StrangerError{
			Address: address, Wanted: h.To, Found: answer.Header.Get(fromHeader), Own: h.Cluster, Other: answer.Header.Get(clusterHeader),
			Removed: answer.Header.Get(removedHeader) != "",
		}
	}
	return errNoHandshake
}

// dialNode makes a connection to a service of the node with this id at the address; without an id to whoever is there.
func (s *stream) dialNode(service, id, address string, limit time.Duration) (net.Conn, error) {
	end := time.Now().Add(limit)
	conn, err := s.open(address, limit)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(end)
	h := Hello{Service: service, From: s.self.ID, To: id, Cluster: s.self.ClusterID()}
	if err = greet(conn, address, h); err == nil {
		return conn, conn.SetDeadline(time.Time{})
	}
	conn.Close()
	if !errors.Is(err, errNoHandshake) {
		return nil, err
	}
	if id != "" {
		if err := s.askFormer(h, address, end); err != nil {
			return nil, err
		}
	}
	return s.open(address, time.Until(end))
}

// DialMember connects a process that runs no node to the calls of a node of the cluster.
func DialMember(bundle *certs.Bundle, clusterID, raftAddress string, limit time.Duration) (net.Conn, error) {
	s := &stream{self: &Self{ClusterID: func() string { return clusterID }}}
	if bundle != nil {
		s.tls = bundle.ClusterClient()
	}
	return s.dialNode(ServiceCalls, "", raftAddress, limit)
}

// askFormer asks a node of a version without the handshake who it is.
func (s *stream) askFormer(h Hello, address string, end time.Time) error {
	var said struct{ NodeID, ClusterID string }
	if err := s.askInside(address, "Introduce", end, &said); err != nil {
		return err
	}
	if said.NodeID != h.To || AreForeign(h.Cluster, said.ClusterID) {
		return &StrangerError{Address: address, Wanted: h.To, Found: said.NodeID, Own: h.Cluster, Other: said.ClusterID}
	}
	return nil
}

// askInside calls a method without arguments on the port between nodes of a node without the handshake. said gets its answer: the fields' names are those of JSON, in
// whatever case.
func (s *stream) askInside(address, method string, end time.Time, said any) error {
	conn, err := s.open(address, time.Until(end))
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(end)
	request, err := http.NewRequest(http.MethodPost, "http://fairlane/fairlane.v1.ClusterService/"+method, strings.NewReader("{}"))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if err := request.Write(conn); err != nil {
		return err
	}
	answer, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxFormerAnswer)), request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if err := json.NewDecoder(answer.Body).Decode(said); err != nil || answer.StatusCode != http.StatusOK {
		return fmt.Errorf("no Fairlane node responds at %s (%s)", address, answer.Status)
	}
	return nil
}

// senders of raft's messages that were looked at.
type senders struct {
	mu      sync.Mutex
	known   map[string]bool
	refused map[string]refusal // without a handshake
}

type refusal struct {
	at  time.Time
	err error
}

// greeted takes down that a node sends with a handshake.
func (s *senders) greeted(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.known) >= sendersKept || s.known == nil {
		s.known, s.refused = make(map[string]bool), make(map[string]refusal)
	}
	s.known[id] = true
	delete(s.refused, id)
}

// checkSender refuses a message of raft that came without a handshake, from a node of a former version, if it is not meant for this node: the sender does not
// have it among its members, or is of another cluster. It asks each sender once.
func (t *Transport) checkSender(message any) error {
	from, ok := message.(raft.WithRPCHeader)
	self := t.stream.self
	switch {
	case !ok || self == nil:
		return nil
	case t.raft.Load() == nil:
		return errors.New("the node is still starting")
	}
	header := from.GetRPCHeader()
	s := &t.port.senders
	s.mu.Lock()
	known, before := s.known[string(header.ID)], s.refused[string(header.ID)]
	s.mu.Unlock()
	switch {
	case known:
		return nil
	case time.Since(before.at) < formerPause:
		return before.err
	}
	var said struct {
		ClusterID string
		Members   []struct{ NodeID string }
	}
	err := t.stream.askInside(string(header.Addr), "Status", time.Now().Add(formerTime), &said)
	isMember := slices.ContainsFunc(said.Members, func(m struct{ NodeID string }) bool { return m.NodeID == self.ID })
	switch own := self.ClusterID(); {
	case err != nil && !self.Fresh():
		return nil // It cannot say it now. A member goes on, and asks with the next message.
	case err != nil:
	case AreForeign(own, said.ClusterID):
		err = &StrangerError{Address: string(header.Addr), Found: string(header.ID), Own: own, Other: said.ClusterID}
	case !isMember:
		err = fmt.Errorf("node %s is at this address, and it is not a member of the cluster of node %s", self.ID, header.ID)
	}
	if err == nil {
		s.greeted(string(header.ID))
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refused == nil || len(s.refused) >= sendersKept {
		s.refused = make(map[string]refusal)
	}
	s.refused[string(header.ID)] = refusal{time.Now(), err}
	return err
}

// idMark stands between a node's id and its address where raft's transport takes an address. So its pool keeps connections by node too.
const idMark = "@"

func withID(id raft.ServerID, at raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + idMark + at
}

// Dial is how raft's transport connects.
func (s *stream) Dial(target raft.ServerAddress, limit time.Duration) (net.Conn, error) {
	id, address, named := strings.Cut(string(target), idMark)
	dial := func() (net.Conn, error) {
		switch {
		case !named:
			return s.open(string(target), limit)
		case s.self == nil: // a transport without a node around it, in tests
			return s.open(address, limit)
		}
		return s.dialNode(ServiceRaft, id, address, limit)
	}
	conn, err := dial()
	if err != nil {
		return nil, err
	}
	return &clientConn{Conn: conn, redial: dial, answered: func() time.Time { return s.answered(raft.ServerID(id)) }}, nil
}
