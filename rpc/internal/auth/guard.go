package auth

import (
	"net/http"
	"strings"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
	"github.com/fairlane-scheduler/fairlane/ui"
)

// introducePath is where nodes ask each other who they are.
const introducePath = fairlanev1connect.ClusterServiceIntroduceProcedure

// Gate is what the guard needs from the protocol layer behind it.
type Gate interface {
	// Procedure reports whether path is a Connect procedure, and whether it may wait for more than
	// the log.
	Procedure(path string) (waits, known bool)
	// TurnAway responds with err and reads little of the body, since the caller may be untrusted.
	TurnAway(w http.ResponseWriter, r *http.Request, err *connect.Error)
	// Refuse responds with err after draining the body, so that the caller can read the response.
	Refuse(w http.ResponseWriter, r *http.Request, err *connect.Error)
}

// Guard finds out who calls, and refuses who may not, before anything of a request is decoded.
type Guard struct {
	Next    http.Handler
	Gate    Gate
	Node    string        // ID
	Certs   *certs.Bundle // nil: no TLS
	Rights  map[string]Right
	Keys    *Keyring
	Keyless *Keyless
	// Certificates tracks those that are used without an API key.
	Certificates *CertificateUse
	Pages        *Pages
	Cookie       func() string // its name
	Site         *ui.Site
	// AwaitsRestore reports whether the cluster refuses clients until it is restored; nil: never.
	AwaitsRestore func() bool
	// PathOf gives the path of a request's route, as in /v1/jobs/{id}.
	PathOf func(*http.Request) string
}

func (g *Guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	need, known := g.Rights[r.URL.Path]
	if !known {
		need, known = g.Rights[g.PathOf(r)]
	}
	if !known {
		need = g.Rights[strings.TrimSuffix(r.URL.Path, "/")]
	}
	from := originOf(r)
	if from.socket == nil && g.isPage(r, from, need) {
		_, connect := g.Gate.Procedure(r.URL.Path)
		if err := g.Pages.check(r, connect, from.inside); err != nil {
			g.Gate.TurnAway(w, r, err)
			return
		}
	}
	if known && need.Roles == access.Everybody {
		g.Next.ServeHTTP(w, r)
		return
	}
	if !known && !from.inside {
		if page := g.Site.Handler(r); page != nil { // it holds no data: those it asks for by itself
			page.ServeHTTP(w, r)
			return
		}
	}
	caller, use, err := g.admit(r, from, need)
	if err != nil {
		g.Gate.TurnAway(w, r, err)
		return
	}
	if !g.permits(caller, need) {
		g.forbid(w, r, caller, need)
		return
	}
	if known && use == nil && IsProxied(r) {
		g.Keyless.warnOfProxy(r, caller)
	}
	if use != nil {
		if r.Header.Get(CallerHeader) == "" { // else the node that passed it on has counted it
			if err := use.take(r.Context(), g.Node, caller.Name, r.ContentLength); err != nil {
				g.Gate.TurnAway(w, r, err)
				return
			}
		}
		if waits, known := g.Gate.Procedure(r.URL.Path); known && !waits {
			leave, err := use.enter(r.Context(), g.Node, caller.Name)
			if err != nil {
				g.Gate.TurnAway(w, r, err)
				return
			}
			defer leave()
		}
	}
	if caller != nil {
		if isBareCertificate(caller) {
			defer g.Certificates.enter(caller.Name)()
		}
		r = r.WithContext(access.With(r.Context(), caller))
	}
	g.Next.ServeHTTP(w, r)
}

// identify the caller; nil: another node of this cluster, for itself. use is that of its key, if it has one.
func (g *Guard) identify(r *http.Request, from *origin, need Right) (*access.Caller, *KeyUse, *connect.Error) {
	if err := g.awaitKeys(r, from, need); err != nil {
		return nil, nil, err
	}
	shown, key := certified(g.Certs, from.tlsOf(r))
	if from.inside || shown != nil && shown.Roles == access.Node {
		told := r.Header.Get(CallerHeader)
		if told == "" || need.Roles == access.Node {
			return nil, nil, nil
		}
		return g.forwarded(r, told, need)
	}
	r.Header.Del(CallerHeader) // whoever claims to be a node
	if g.Certs != nil {
		r.Header.Del(ForwardedHeader)
	}
	p, err := g.prove(r, from)
	switch {
	case err != nil:
		return nil, nil, err
	case p != nil:
		return &p.caller, p.use, nil
	case from.socket != nil:
		return from.socket, nil, nil
	case key != "":
		if p, err = g.Keys.named(r.Context(), key); err != nil {
			return nil, nil, err
		}
		return &p.caller, p.use, nil
	case shown == nil:
		shown = stranger
	}
	if g.Certs == nil && r.URL.Path == introducePath { // a node that joins has nothing to show
		return stranger, nil, nil
	}
	// Nodes that look for each other are not applications.
	if shown == stranger && need.Roles != access.Node && g.Keys.ring.mode() == logv1.Auth_AUTH_WARN {
		g.Keyless.note(r)
	}
	caller, err := g.Keys.awaitMode(r.Context(), shown, need)
	return caller, nil, err
}

// forwarded call of a caller that another node names. What a key may do is looked up again.
func (g *Guard) forwarded(r *http.Request, told string, need Right) (*access.Caller, *KeyUse, *connect.Error) {
	c := ReadCaller(told)
	if !isKeyName(c.Name) {
		caller, err := g.Keys.awaitMode(r.Context(), c, need)
		return caller, nil, err
	}
	p, err := g.Keys.named(r.Context(), c.Name)
	if err != nil {
		return nil, nil, err
	}
	return &p.caller, p.use, nil
}

// prove by a secret who calls; nil without an error: none was shown, or one that does not matter here.
func (g *Guard) prove(r *http.Request, from *origin) (*proof, *connect.Error) {
	secret, shown := shownSecret(r.Header)
	inSession := false
	if !shown {
		if secret, inSession = g.sessionOf(r); !inSession {
			return nil, nil
		}
	}
	auth := g.Keys.ring.mode()
	strict := auth != logv1.Auth_AUTH_OFF && from.socket == nil
	hash, why := HashOf(secret)
	if why == "" {
		p, err := g.Keys.find(r.Context(), hash, strict)
		switch {
		case err != nil && (strict || isReason(err, rpcerr.KeyEnded) && from.socket == nil):
			return nil, err
		case p != nil && p.session == inSession:
			if inSession {
				err = g.Pages.ownPage(r)
			}
			return p, err
		}
		why = "this cluster has no key with that secret"
	}
	if !strict || auth != logv1.Auth_AUTH_ON && !inSession && !strings.HasPrefix(secret, access.SecretPrefix) {
		return nil, nil
	}
	return nil, rpcerr.New(rpcerr.BadKey, "why", why)
}

// permits tells whether the caller may call a method.
func (g *Guard) permits(c *access.Caller, need Right) bool {
	switch {
	case c == nil, need.Roles == access.Everybody:
		return true
	case !c.Trusted:
		return c.Roles&need.Roles != 0 || need.Pause && c.Key.GetAllowPause()
	case need.Known:
		return false
	}
	return need.Needs == "" || g.Certs == nil // without certificates everybody may do what needs one
}

// forbid a call by its roles.
func (g *Guard) forbid(w http.ResponseWriter, r *http.Request, c *access.Caller, need Right) {
	role := need.Roles
	if role != access.Node {
		role &^= access.Node // nobody can give himself that
	}
	if c.Trusted && need.Needs == certs.RoleOperator { // it is the certificate that is missing
		role = access.Operator
	}
	values := []string{"method", r.URL.Path, "role", role.String()}
	if c.Roles != 0 {
		values = append(values, "roles", c.Roles.String())
	}
	if need.Pause && c.Prefix() != "" && c.Roles&access.Client != 0 {
		values = append(values, "team_key", c.Key.GetName())
	}
	err := rpcerr.New(rpcerr.NotPermitted, values...)
	g.Gate.Refuse(w, r, err)
}

func isReason(err error, want rpcerr.Reason) bool {
	reason, _, _ := rpcerr.ReasonOf(err)
	return reason == want
}

// sessionOf a browser by its cookie.
func (g *Guard) sessionOf(r *http.Request) (secret string, found bool) {
	if r.Header["Cookie"] == nil {
		return "", false
	}
	cookie, err := r.Cookie(g.Cookie())
	return CookieValue(cookie), err == nil
}

// CookieValue returns the value of a cookie, or "" for nil.
func CookieValue(cookie *http.Cookie) string {
	if cookie == nil {
		return ""
	}
	return cookie.Value
}

// Right to call a method.
type Right struct {
	Roles access.Role
	Needs string // certificate role of a trusted caller; empty: none
	// Known: it takes who has shown who he is, in each mode: it is about keys.
	Known bool
	// Pause methods are also open to a key with allow_pause.
	Pause bool
	// Diagnostic methods describe the node itself, and must work while it cannot catch up.
	Diagnostic bool
	// BeforeRestore methods work while the cluster waits for a restore.
	BeforeRestore bool
}
