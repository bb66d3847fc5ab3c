package auth

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// CallerHeader of a call that a node passes on says who made it. It is believed from another node alone.
const CallerHeader = "Fairlane-Caller"

// ForwardedHeader marks a forwarded request. With TLS, the guard removes it unless a node sent it.
const ForwardedHeader = "Fairlane-Forwarded"

// stranger has shown nothing, where that is allowed.
var stranger = &access.Caller{Trusted: true}

// origin is what is known of a connection before its first request.
type origin struct {
	inside bool                 // it came to the port between nodes
	tls    *tls.ConnectionState // of the port between nodes; nil: none
	socket *access.Caller       // who called at the socket in the data directory; nil: another port
}

// tlsOf returns the TLS state of the connection that carries r, or nil.
func (o *origin) tlsOf(r *http.Request) *tls.ConnectionState {
	if o.inside {
		return o.tls
	}
	return r.TLS
}

// fromNode is a connection of the port between nodes.
type fromNode interface{ TLS() *tls.ConnectionState }

type originKey struct{}

// RememberOrigin of a connection for originOf.
func RememberOrigin(ctx context.Context, conn net.Conn) context.Context {
	if s, ok := conn.(fromNode); ok {
		return context.WithValue(ctx, originKey{}, &origin{inside: true, tls: s.TLS()})
	}
	return ctx
}

// atAPI is the origin of connections of which nothing was remembered.
var atAPI = &origin{}

func originOf(r *http.Request) *origin {
	if o, ok := r.Context().Value(originKey{}).(*origin); ok {
		return o
	}
	return atAPI
}

// certified is the caller with a certificate that says what he may do in this cluster, and the key as which he is to be judged; nil and empty: he shows none.
func certified(bundle *certs.Bundle, state *tls.ConnectionState) (c *access.Caller, key string) {
	if bundle == nil || state == nil || len(state.PeerCertificates) == 0 {
		return nil, ""
	}
	roles := bundle.RolesOf(state)
	if len(roles) == 0 {
		return nil, ""
	}
	c = &access.Caller{Name: fsm.CertificatePrefix + state.PeerCertificates[0].Subject.CommonName}
	for _, role := range roles {
		switch role {
		case certs.RoleNode:
			return &access.Caller{Roles: access.Node}, ""
		case certs.RoleOperator, certs.RoleAdmin:
			c.Roles |= access.Operator | access.Admin // the first admin key may be made with it
		case certs.RoleViewer:
			c.Roles |= access.Viewer
		case certs.RoleWorker, certs.RoleClient:
			c.Trusted = true
		default:
			key = strings.TrimPrefix(role, certs.RoleKey)
		}
	}
	if c.Roles&access.Operator != 0 {
		c.Trusted = false
	}
	return c, key
}

// TellCaller adds the caller of a call to the header with which this node passes it on. The node's own calls have none.
func TellCaller(ctx context.Context, header http.Header) {
	if c := access.From(ctx); c != nil {
		header.Set(CallerHeader, WriteCaller(c))
	}
}

// WriteCaller gives roles, trust and name.
func WriteCaller(c *access.Caller) string {
	trusted := ";0;"
	if c.Trusted {
		trusted = ";1;"
	}
	return strconv.Itoa(int(c.Roles)) + trusted + url.QueryEscape(c.Name)
}

// ReadCaller is the opposite of writeCaller. What no node would write is a caller who may do nothing.
func ReadCaller(text string) *access.Caller {
	part := strings.SplitN(text, ";", 3)
	if len(part) != 3 || part[1] != "0" && part[1] != "1" {
		return &access.Caller{}
	}
	roles, err := strconv.ParseUint(part[0], 10, 8)
	name, bad := url.QueryUnescape(part[2])
	if err != nil || bad != nil {
		return &access.Caller{}
	}
	return &access.Caller{Name: name, Roles: access.Role(roles), Trusted: part[1] == "1"}
}

// isKeyName tells whether a caller's name is that of a key: those of all others have a colon.
func isKeyName(name string) bool { return name != "" && !strings.Contains(name, ":") }

// shownSecret in the header Authorization: that of a bearer, or a password or user name, which programs take in the URL of an endpoint. shown: there is something,
// though it may be none of ours.
func shownSecret(h http.Header) (secret string, shown bool) {
	values := h["Authorization"]
	if len(values) == 0 || values[0] == "" {
		return "", false
	}
	scheme, rest, _ := strings.Cut(values[0], " ")
	if !strings.EqualFold(scheme, "Basic") {
		return strings.TrimSpace(rest), true
	}
	both, err := base64.StdEncoding.DecodeString(strings.TrimSpace(rest))
	if err != nil {
		return "", true
	}
	user, password, _ := strings.Cut(string(both), ":")
	if strings.HasPrefix(user, access.SecretPrefix) && !strings.HasPrefix(password, access.SecretPrefix) {
		return user, true
	}
	return password, true
}

// HashOf a secret, or why it can't be one.
func HashOf(secret string) (hash Digest, why string) {
	switch {
	case !strings.HasPrefix(secret, access.SecretPrefix):
		return hash, "it does not start with " + access.SecretPrefix
	case !access.IsSecret(secret):
		return hash, "it has " + strconv.Itoa(len(secret)) + " characters and is not in the format of an API key; check that it was copied completely"
	}
	return access.Hash(secret), ""
}
