package transport

import (
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// After each failed request, Raft doubles its pause in replicating to that follower, up to 10 s, and
// heartbeats don't end the pause. A follower that returned would be useless to the majority for that
// long. So Raft doesn't see those failures: the request waits here, and is sent again as soon as the
// follower answers a heartbeat. To Raft that is a slow network.

const (
	// MaxAppendEntries is Raft's limit of entries in one request. An entry is a batch of up to 256 KiB.
	MaxAppendEntries = 16
	// A request of small entries is filled up to these limits: see fill.
	filledEntries, filledBytes = 4096, 4 << 20
	// leadingPoll is how often a waiting request checks that it is still wanted.
	leadingPoll = 100 * time.Millisecond
	// The pause after a follower failed to store entries doubles from the first value to the last.
	firstRejectPause, lastRejectPause = 10 * time.Millisecond, 640 * time.Millisecond
)

// replica is the state of replication to one follower.
type replica struct {
	behindSince time.Time          // since when it has lacked entries; zero: it has all that were sent
	term        uint64             // of behindSince
	rejectPause time.Duration      // the last one; 0: the last request was accepted
	address     raft.ServerAddress // of the last answered heartbeat
	back        chan struct{}      // closed by the next answered heartbeat; nil: nobody waits
	handling    bool               // Raft may be reading its record of the follower: see readdress.go
	held        chan struct{}      // closed when Raft may handle responses again; nil: it may
}

type replicas struct {
	mu sync.Mutex
	of map[raft.ServerID]*replica
}

func (r *replicas) update(id raft.ServerID, change func(*replica)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of[id] == nil {
		r.of[id] = &replica{}
	}
	change(r.of[id])
}

// Stalled returns how long Raft has been busy bringing a follower up to date. Leadership must not be
// transferred to a stalled follower: after two such attempts, Raft accepts no writes until the follower
// has caught up (hashicorp/raft #696).
func (t *Transport) Stalled(id raft.ServerID) (d time.Duration) {
	t.replicas.update(id, func(r *replica) {
		if !r.behindSince.IsZero() {
			d = time.Since(r.behindSince)
		}
	})
	return d
}

func (t *Transport) setBehind(id raft.ServerID, term uint64, behind bool) {
	t.replicas.update(id, func(r *replica) {
		switch {
		case term < r.term: // a late request of an earlier leadership
		case !behind:
			r.behindSince = time.Time{}
		case term > r.term || r.behindSince.IsZero():
			r.term, r.behindSince = term, time.Now()
		}
	})
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) error {
	if isHeartbeat(request) {
		return t.heartbeat(id, target, request, answer)
	}
	t.endHandling(id)
	t.setBehind(id, request.Term, true)
	more := t.fill(id, request)
	for {
		err := t.appendOnce(id, target, request, answer)
		if err == nil {
			t.setBehind(id, request.Term, !answer.Success || more)
			t.paceRejections(id, request, answer)
			if answer.Success {
				t.yieldIfReplaying(raft.Server{ID: id, Address: target}, request)
			}
			if answer.Success || answer.Term > request.Term {
				t.beginHandling(id)
			}
			return nil
		}
		var back bool
		if target, back = t.awaitReturn(id, request.Term); !back {
			t.setBehind(id, request.Term, false)
			return err
		}
	}
}

// fill adds entries to a request that has reached Raft's limit, and reports whether even more may
// follow. A follower needs one fsync for each request, so on a slow disk it would otherwise fall
// minutes behind. Raft takes the follower's new position from the request.
func (t *Transport) fill(id raft.ServerID, request *raft.AppendEntriesRequest) (more bool) {
	r, entries, size := t.raft.Load(), request.Entries, 0
	if len(entries) < MaxAppendEntries {
		return false
	}
	if r == nil || t.log == nil || t.Contact(id).LastIndex != request.PrevLogEntry { // It may be rejected.
		return true
	}
	for _, entry := range entries {
		size += len(entry.Data)
	}
	next, last := entries[len(entries)-1].Index+1, r.LastIndex()
	for ; next <= last && len(entries) < filledEntries && size < filledBytes; next++ {
		entry := new(raft.Log)
		if t.log.GetLog(next, entry) != nil || entry.Type == raft.LogConfiguration { // See awaitVoteLoss.
			break
		}
		entries, size = append(entries, entry), size+len(entry.Data)
	}
	if t.leads(request.Term) { // so no other leader has replaced any of them
		request.Entries = entries
	}
	return next <= last
}

func (t *Transport) heartbeat(id raft.ServerID, target raft.ServerAddress, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) error {
	if r := t.raft.Load(); r != nil {
		t.heartbeats.wait(id, r.ReloadableConfig().HeartbeatTimeout/heartbeatsPerTimeout, t.closing)
	}
	if err := t.appendOnce(id, target, request, answer); err != nil {
		return err
	}
	t.replicas.update(id, func(r *replica) {
		if r.address = target; r.back != nil {
			close(r.back)
			r.back = nil
		}
	})
	return nil
}

// awaitReturn waits until a follower answers a heartbeat, and returns its address, which may have
// changed. It returns false once this node no longer replicates to it in that term.
func (t *Transport) awaitReturn(id raft.ServerID, term uint64) (target raft.ServerAddress, ok bool) {
	var back <-chan struct{}
	t.replicas.update(id, func(r *replica) {
		if r.back == nil {
			r.back = make(chan struct{})
		}
		back = r.back
	})
	poll := time.NewTicker(leadingPoll)
	defer poll.Stop()
	for t.replicatesTo(id, term) {
		select {
		case <-back:
			t.replicas.update(id, func(r *replica) { target = r.address })
			return target, t.replicatesTo(id, term)
		case <-poll.C:
		case <-t.closing:
			return "", false
		}
	}
	return "", false
}

func (t *Transport) replicatesTo(id raft.ServerID, term uint64) bool {
	return t.leads(term) && slices.ContainsFunc(t.raft.Load().GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
}

func (t *Transport) leads(term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term
}

// paceRejections replaces Raft's backoff with a shorter one for a follower that responds but can't
// read or store entries.
func (t *Transport) paceRejections(id raft.ServerID, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) {
	rejected := !answer.Success && !answer.NoRetryBackoff && answer.Term <= request.Term
	var pause time.Duration
	t.replicas.update(id, func(r *replica) {
		if rejected {
			pause = min(max(2*r.rejectPause, firstRejectPause), lastRejectPause)
		}
		r.rejectPause = pause
	})
	if rejected {
		t.sleep(pause)
		answer.NoRetryBackoff = true
	}
}

// InstallSnapshot implements raft.Transport. A snapshot can be read only once, so after a failure
// Raft must start again. It is told when the follower is back.
func (t *Transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, request *raft.InstallSnapshotRequest, answer *raft.InstallSnapshotResponse, data io.Reader) error {
	t.endHandling(id)
	t.setBehind(id, request.Term, true)
	err := t.sendSnapshot(id, target, request, answer, data)
	if err != nil {
		if file, ok := data.(io.Closer); ok {
			file.Close() // An open snapshot would keep its disk space after it is deleted.
		}
		t.awaitReturn(id, request.Term)
	} else if answer.Term > request.Term {
		t.beginHandling(id)
	}
	return err
}

func (t *Transport) sendSnapshot(id raft.ServerID, target raft.ServerAddress, request *raft.InstallSnapshotRequest, answer *raft.InstallSnapshotResponse, data io.Reader) error {
	at, err := t.where(id, target)
	if err != nil {
		return err
	}
	t.Sending.Add(1)
	defer t.Sending.Add(-1)
	if t.raft.Load() != nil {
		data = whileLeading{data, t, request.Term}
	}
	if err = t.NetworkTransport.InstallSnapshot(id, at, request, answer, data); err == nil {
		t.heard(id)
	}
	return err
}

// whileLeading ends a snapshot when its sender stops leading, so that the receiver can vote again.
type whileLeading struct {
	data io.Reader
	from *Transport
	term uint64
}

func (w whileLeading) Read(p []byte) (int, error) {
	if !w.from.leads(w.term) {
		return 0, raft.ErrLeadershipLost
	}
	return w.data.Read(p)
}
