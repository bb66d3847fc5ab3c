package transport

import (
	"encoding/json"
	"io"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fairlane-scheduler/fairlane/internal/neterr"
)

// The witness service answers one question per connection: is this leader gone? The question is a
// tenure and the answer a report, both in JSON. A node of an older version closes the connection,
// which counts as no. A node that is asked about itself also describes its own state.

const (
	// questionTimeout bounds one question, including the connection.
	questionTimeout = 200 * time.Millisecond
	// describeTimeout replaces it where no timer would soon decide instead.
	describeTimeout = time.Second
	// witnessGrace is how far apart two voters may be in noticing the same death.
	witnessGrace = 20 * time.Millisecond
)

// report is what one node has observed of a leader.
type report struct {
	Gone bool
	// Log and Eligible describe the reporting node. They are set with Gone.
	Log      logEnd
	Eligible bool
	// A node that describes itself sets Log, the last term that its process has led, and whether it
	// has applied nearly all of its log.
	Led   uint64
	Ready bool

	id raft.ServerID
}

// observe checks on the leader directly. Silence proves nothing: its port must refuse the connection,
// or it must say that it no longer leads, as it does after a restart.
func (t *Transport) observe(of tenure) report {
	r, own := t.raft.Load(), report{id: t.ownID()}
	if own.id == of.Leader {
		own.Gone = r.State() == raft.Follower && r.CurrentTerm() == of.Term
		own.Led, own.Log, own.Ready = t.led.Load(), logEndOf(r), !t.Replaying()
		return own
	}
	if !t.isOrphaned(of) {
		return own
	}
	for _, server := range r.GetConfiguration().Configuration().Servers {
		if server.ID == of.Leader {
			answer, err := t.question(server, of)
			own.Gone = (answer.Gone || neterr.Refused(err)) && t.early.support(of.Term)
		}
	}
	if own.Gone {
		own.Log, own.Eligible = logEndOf(r), !t.Replaying() && (t.early.eligible == nil || t.early.eligible())
	}
	return own
}

// poll asks the other voters, and returns the reports that agree with this node's own, including
// that one. Once they are a quorum it waits only briefly for the rest, which may hold a better candidate.
func (t *Transport) poll(of tenure, own report) (agreeing []report, quorum int) {
	servers := t.raft.Load().GetConfiguration().Configuration().Servers
	answers := make(chan report, len(servers))
	voters, asked := 0, 0
	for _, server := range servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if server.ID != own.id && server.ID != of.Leader {
			asked++
			t.port.serving.Go(func() {
				answer, _ := t.question(server, of) // An error counts as no.
				answers <- answer
			})
		}
	}
	agreeing, quorum = []report{own}, voters/2+1
	var grace <-chan time.Time
	for range asked {
		select {
		case answer := <-answers:
			if answer.Gone {
				agreeing = append(agreeing, answer)
			}
			if grace == nil && len(agreeing) >= quorum {
				grace = time.After(witnessGrace)
			}
		case <-grace:
			return agreeing, quorum
		}
	}
	return agreeing, quorum
}

// describe asks a node about itself.
func (t *Transport) describe(server raft.Server) (report, error) {
	return t.questionWithin(server, tenure{Leader: server.ID}, describeTimeout)
}

func (t *Transport) question(server raft.Server, of tenure) (report, error) {
	return t.questionWithin(server, of, questionTimeout)
}

func (t *Transport) questionWithin(server raft.Server, of tenure, limit time.Duration) (report, error) {
	at, err := t.where(server.ID, server.Address)
	if err != nil {
		return report{}, err
	}
	_, address, _ := strings.Cut(string(at), idMark)
	deadline := time.Now().Add(limit)
	conn, err := t.DialNode(serviceWitness, string(server.ID), address, limit)
	if err != nil {
		return report{}, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(deadline)
	if err := json.NewEncoder(conn).Encode(of); err != nil {
		return report{}, err
	}
	answer := report{id: server.ID}
	if err := json.NewDecoder(io.LimitReader(conn, maxHandshake)).Decode(&answer); err != nil {
		return report{}, err
	}
	return answer, nil
}

// serveWitness answers questions until the port closes.
func (t *Transport) serveWitness() {
	for {
		conn, err := t.port.witness.Accept()
		if err != nil {
			return
		}
		t.port.serving.Go(func() { t.answerQuestion(conn) })
	}
}

func (t *Transport) answerQuestion(conn net.Conn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(describeTimeout))
	var of tenure
	if json.NewDecoder(io.LimitReader(conn, maxHandshake)).Decode(&of) != nil || t.raft.Load() == nil {
		return
	}
	// The caller may have noticed a moment earlier. A hasty no would hide this node's log from it,
	// and both could become candidates.
	own := t.observe(of)
	for pause := firstPollPause; !own.Gone && own.id != of.Leader && pause < witnessGrace && t.sleep(pause); pause *= 2 {
		own = t.observe(of)
	}
	_ = json.NewEncoder(conn).Encode(own) // The caller takes a missing answer for no.
}
