package rpc

import (
	"context"
	"encoding/hex"
	"net/http"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/auth"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// A browser shows a key once, at POST /v1/session, and then has a cookie which no script can read. The cookie holds a secret of its own, stored with the key: it
// ends with the key, by itself, or by DELETE /v1/session.

// sessionTime of a browser.
const sessionTime = 12 * time.Hour

// cookieName is one for each cluster: cookies belong to a host, whatever the port.
func (s *server) cookieName() string {
	id, _ := s.node.Cluster()
	return "fairlane-" + strings.SplitN(id, "-", 2)[0]
}

// beginSession serves POST /v1/session.
func (s *server) beginSession(w http.ResponseWriter, r *http.Request) {
	c := access.From(r.Context())
	if c == nil || c.Key == nil {
		s.plainError(w, r, rpcerr.New(rpcerr.NoKey))
		return
	}
	secret := access.NewSecret()
	hash := access.Hash(secret)
	ends := time.Now().Add(sessionTime)
	ask := &v1.KeepSessionRequest{Name: c.Name, SecretSha256: hex.EncodeToString(hash[:]), ExpiresMs: ends.UnixMilli()}
	if _, err := keepSession.serve(access.With(r.Context(), nil), s, ask); err != nil {
		s.plainError(w, r, err)
		return
	}
	s.setCookie(w, r, secret, int(sessionTime.Seconds()))
	writeJSON(w, http.StatusOK, map[string]any{"key": c.Name, "expires_ms": ends.UnixMilli()})
}

// endSession serves DELETE /v1/session.
func (s *server) endSession(w http.ResponseWriter, r *http.Request) {
	cookie, _ := r.Cookie(s.cookieName())
	c := access.From(r.Context())
	if hash, why := auth.HashOf(auth.CookieValue(cookie)); why == "" && c != nil && c.Key != nil {
		ctx := access.With(context.WithoutCancel(r.Context()), nil) // the call ends its own right to go on
		if _, err := keepSession.serve(ctx, s, &v1.KeepSessionRequest{Name: c.Name, SecretSha256: hex.EncodeToString(hash[:])}); err != nil {
			s.plainError(w, r, err)
			return
		}
	}
	s.setCookie(w, r, "", -1)
	writeJSON(w, http.StatusOK, map[string]any{})
}

func (s *server) setCookie(w http.ResponseWriter, r *http.Request, value string, seconds int) {
	http.SetCookie(w, &http.Cookie{
		Name: s.cookieName(), Value: value, Path: "/", MaxAge: seconds, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: auth.UsesHTTPS(r),
	})
}

// keepSession is for nodes. The leader adds the secret to the key, or takes it away.
var keepSession = logged(checkKeepSession, keepSessionCommand, nil, func(*v1.KeepSessionRequest, *logv1.Result) (*v1.KeepSessionResponse, error) {
	return &v1.KeepSessionResponse{}, nil
}, (*peer).KeepSession)

func checkKeepSession(r *v1.KeepSessionRequest) error {
	var f fields
	f.keyName("name", r.GetName())
	f.check(r.GetSecretSha256() != "", "secret_sha256", "missing", "specify the SHA-256 of the session's secret")
	f.secretHash(r.GetSecretSha256())
	f.between("expires_ms", r.GetExpiresMs(), 0, fsm.MaxInstantMs, "ms since 1970 (0 means now)")
	return f.result()
}

func keepSessionCommand(r *v1.KeepSessionRequest) *logv1.Command {
	hash, _ := hex.DecodeString(r.GetSecretSha256())
	if r.GetExpiresMs() == 0 {
		return &logv1.Command{Op: &logv1.Command_RevokeKey{RevokeKey: &logv1.RevokeKey{Name: r.GetName(), Hash: hash}}}
	}
	return &logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{
		Key: &logv1.ApiKey{Name: r.GetName()}, ChangeOnly: true, Secret: &logv1.Secret{Hash: hash, ExpiresMs: r.GetExpiresMs(), Session: true},
	}}}
}
