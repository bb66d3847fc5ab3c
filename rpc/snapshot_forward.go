package rpc

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// restoreLeader returns the node to forward a restore to, or nil if this node leads. Like any other
// write, the request is held while there is no leader, and is forwarded only once.
func (s *server) restoreLeader(r *http.Request) (*peer, error) {
	for began := time.Now(); ; {
		changed := s.lead.NextLeaderChange()
		if s.lead.IsLeader() {
			return nil, nil
		}
		if r.Header.Get(forwardedHeader) != "" && !s.isElected() {
			return nil, s.notLeader()
		}
		if leader := s.leaderPeer(); leader != nil {
			return leader, nil
		}
		if err := s.awaitLeader(r.Context(), changed, began, nil); err != nil {
			return nil, err
		}
	}
}

// forwardRestore streams a restore to the leader, which checks the caller's permissions again. It
// writes the leader's response, or else returns an error. This node keeps no copy of the backup, so
// only the client can resend it.
func (s *server) forwardRestore(w http.ResponseWriter, r *http.Request, body *pacedReader, leader *peer, dryRun bool) error {
	began, caller := time.Now(), access.From(r.Context())
	// The restore may remove the caller's key, which cancels the request's context.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(leader.gone, cancel)()

	// The transport can read its body after Do has returned, which r.Body does not allow.
	upload, feed := io.Pipe()
	fed := make(chan error, 1)
	go func() {
		_, err := io.Copy(whileAllowed{feed, caller}, body)
		feed.CloseWithError(err)
		fed <- err
	}()
	response, err := leader.restore(ctx, r, upload)
	var text []byte
	if err == nil {
		text, err = io.ReadAll(response.Body)
		_ = response.Body.Close()
	}
	_ = upload.Close()
	incomplete := <-fed != nil // the leader restores nothing without the checksum at the end
	if incomplete {
		_ = body.drain()
	}
	switch {
	case incomplete && auth.HasEnded(caller):
		return auth.Ended(caller)
	case err == nil && isDeposed(response):
		// The leader's own error would send the client to an address that it may be unable to reach.
		return s.noLeader(time.Since(began), errLeaderChanged)
	case err == nil:
	case body.err != nil:
		return s.restoreFailure(body, err)
	case incomplete || dryRun:
		return s.noLeader(time.Since(began), errLeaderLost)
	default:
		return unknownRestore("the connection to the leader was lost before it responded")
	}
	for _, name := range []string{"Content-Type", "Retry-After", rpcerr.ReasonHeader, rpcerr.CodeHeader} {
		w.Header()[name] = response.Header[name]
	}
	w.WriteHeader(response.StatusCode)
	_, _ = w.Write(text) // an error means that the caller has gone
	return nil
}

var (
	errLeaderChanged = errors.New("the leader changed while it received the backup")
	errLeaderLost    = errors.New("the connection to the leader failed while the backup was being forwarded")
)

// isDeposed reports whether a response says that its node no longer leads, and changed nothing.
func isDeposed(response *http.Response) bool {
	reason := rpcerr.Reason(response.Header.Get(rpcerr.ReasonHeader))
	return reason == rpcerr.NotLeader || reason == rpcerr.ShuttingDown
}

// whileAllowed stops an upload when the caller's credential is revoked. The leader knows only the
// key's name, so it would miss the end of one secret or session.
type whileAllowed struct {
	w      io.Writer
	caller *access.Caller
}

func (a whileAllowed) Write(b []byte) (int, error) {
	if auth.HasEnded(a.caller) {
		return 0, context.Canceled
	}
	return a.w.Write(b)
}

func (p *peer) restore(ctx context.Context, original *http.Request, body io.Reader) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.base+"/v1/snapshot", body)
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = original.URL.RawQuery
	request.Header.Set("Content-Type", original.Header.Get("Content-Type"))
	request.Header.Set(forwardedHeader, "1")
	auth.TellCaller(ctx, request.Header)
	return p.http.Do(request)
}
