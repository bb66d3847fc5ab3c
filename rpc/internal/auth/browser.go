package auth

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"connectrpc.com/connect"
	connectcors "connectrpc.com/cors"
	"github.com/rs/cors"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// privateSuffixes of host names that the public DNS does not have. So no stranger can give such a name to a page of his.
var privateSuffixes = []string{".localhost", ".local", ".internal", ".svc", ".test", ".home.arpa", ".cluster.local"}

// Pages decides what web pages may do here.
type Pages struct {
	hosts  []string // in lower case; besides those that hasPrivateName knows
	cross  http.CrossOriginProtection
	shared *cors.Cors // nil: no page of another origin may read anything
}

// CheckOrigin tells what is wrong with an allowed origin of web pages; nil: nothing.
func CheckOrigin(origin string) error {
	if err := new(http.CrossOriginProtection).AddTrustedOrigin(origin); err != nil {
		return fmt.Errorf("%w: expected an origin such as https://app.example.com", err)
	}
	return nil
}

// NewPages for a node with these names of its own. origins are those of pages that may call it from elsewhere.
// They may send requestHeader and read responseHeader, besides the headers of the protocols.
func NewPages(own, hosts, origins []string, requestHeader, responseHeader string) *Pages {
	p := &Pages{}
	if name, err := os.Hostname(); err == nil {
		own = append(own, name)
	}
	for _, host := range slices.Concat(own, hosts) {
		if host = hostOf(host); host != "" {
			p.hosts = append(p.hosts, host)
		}
	}
	for _, origin := range origins {
		_ = p.cross.AddTrustedOrigin(origin) // a wrong one allows nothing: see CheckOrigin
	}
	if len(origins) > 0 {
		p.shared = cors.New(cors.Options{
			AllowedOrigins: origins, AllowedMethods: connectcors.AllowedMethods(), AllowedHeaders: append(connectcors.AllowedHeaders(), "Authorization", "Last-Event-ID", requestHeader),
			ExposedHeaders: append(connectcors.ExposedHeaders(), responseHeader, rpcerr.ReasonHeader, rpcerr.CodeHeader, "Retry-After"), MaxAge: 7200,
		})
	}
	return p
}

// hostOf an address or a Host header, in lower case and without port and last dot.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.TrimSuffix(strings.ToLower(strings.Trim(address, "[]")), ".")
}

// isPage reports whether a web page may have sent a request. Over plain HTTP, the only sign of a
// same-origin GET is Accept-Language, which a page can change but not remove. Node's fetch sends it
// too, so a request with no other sign is exempt if it cannot be a DNS rebinding attack.
func (g *Guard) isPage(r *http.Request, from *origin, need Right) bool {
	switch h := r.Header; {
	case h["Origin"] != nil || h["Sec-Fetch-Site"] != nil || h["Referer"] != nil:
		return true
	case h["Accept-Language"] == nil:
		return false
	case from.inside:
		return true
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return false // the Fetch standard requires Origin with every other method
	case !hasBearer(h):
		return true
	case need.Roles != access.Everybody && g.Keys.ring.mode() == logv1.Auth_AUTH_ON:
		return false // an invalid key is refused later, with a more useful error
	}
	p, err := g.prove(r, from)
	return p == nil || err != nil
}

// hasBearer reports a bearer token. Unlike cookies and Basic credentials, browsers never add one.
func hasBearer(h http.Header) bool {
	scheme, _, _ := strings.Cut(h.Get("Authorization"), " ")
	return strings.EqualFold(scheme, "Bearer")
}

// check a request of a page: that it came to a name of this node and not to one that somebody has pointed at its address (DNS rebinding: to the browser the
// node then belongs to his page), and that it changes nothing from elsewhere. connect: the path is one of the protos, whose content types no page sends elsewhere
// without being allowed to.
// No page has anything to do inside, at the port between nodes.
func (p *Pages) check(r *http.Request, connect, inside bool) *connect.Error {
	if inside {
		return rpcerr.New(rpcerr.ForeignPage, "why", "this port is only for traffic between nodes", "todo", "Use the API port.")
	}
	if host := hostOf(r.Host); !hasPrivateName(host) && !slices.Contains(p.hosts, host) {
		return rpcerr.New(rpcerr.ForeignPage, "why", fmt.Sprintf("the host name %q is not one of this node's names", rpcerr.Shorten(host)),
			"todo", "If you control that name, start the node with --allowed-host "+rpcerr.Shorten(host)+". You can also use the node's IP address, which needs no flag.")
	}
	if connect && r.Header["Sec-Fetch-Site"] == nil {
		return nil // a proxy may have changed Host
	}
	return p.sameOrigin(r)
}

// sameOrigin refuses changes by pages of other origins than this node's, unless they are allowed.
func (p *Pages) sameOrigin(r *http.Request) *connect.Error {
	if p.cross.Check(r) == nil || passedPreflight(r) {
		return nil
	}
	origin := rpcerr.Shorten(r.Header.Get("Origin"))
	return rpcerr.New(rpcerr.ForeignPage, "why", fmt.Sprintf("its origin %q is not allowed (CORS)", origin),
		"todo", "If you trust that origin, start the node with --allowed-origin "+origin+".")
}

// ownPage refuses a change by a browser's session unless a page of this node asks for it. Cookies come along by themselves.
func (p *Pages) ownPage(r *http.Request) *connect.Error {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Header.Get("Sec-Fetch-Site") == "same-origin" || passedPreflight(r) {
		return nil
	}
	origin := r.Header.Get("Origin")
	if at, err := url.Parse(origin); err == nil && at.Host != "" && at.Host == r.Host && r.Header["Sec-Fetch-Site"] == nil {
		return nil
	}
	return rpcerr.New(rpcerr.ForeignPage, "why", fmt.Sprintf("its origin is %q, and the session cookie is valid only for this node's dashboard", rpcerr.Shorten(origin)),
		"todo", "Send an API key instead of the cookie. If this is the dashboard behind a proxy, make the proxy preserve the Host header.")
}

// hasPrivateName tells whether no public name can be this one: an IP address, a single word, or one with a suffix of its own.
func hasPrivateName(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil || !strings.Contains(host, ".") {
		return true
	}
	return slices.ContainsFunc(privateSuffixes, func(suffix string) bool { return strings.HasSuffix(host, suffix) })
}

// Share answers with the pages of allowed origins.
func (p *Pages) Share(next http.Handler) http.Handler {
	if p.shared == nil {
		return next
	}
	return p.shared.Handler(next)
}
