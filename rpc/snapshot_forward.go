package rpc

import (
	"context"
	"io"
	"net/http"

	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// forwardRestore streams a restore to the leader, for a client behind a proxy that cannot choose
// its node. The leader checks the caller's permissions again. The request is never resent.
func (s *server) forwardRestore(w http.ResponseWriter, r *http.Request, body io.Reader, leader *peer) {
	// The restore may remove the caller's key, which cancels the request's context.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(leader.gone, cancel)()

	// The transport can read its body after Do has returned, which r.Body does not allow.
	upload, feed := io.Pipe()
	fed := make(chan struct{})
	go func() {
		defer close(fed)
		_, err := io.Copy(feed, body)
		feed.CloseWithError(err)
	}()
	response, err := leader.restore(ctx, r, upload)
	var text []byte
	if err == nil {
		text, err = io.ReadAll(response.Body)
		_ = response.Body.Close()
	}
	_ = upload.Close()
	<-fed
	if err != nil {
		s.plainError(w, r, lostResponse())
		return
	}
	for _, name := range []string{"Content-Type", "Retry-After", rpcerr.ReasonHeader, rpcerr.CodeHeader} {
		w.Header()[name] = response.Header[name]
	}
	w.WriteHeader(response.StatusCode)
	_, _ = w.Write(text) // an error means that the caller has gone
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
