package harness

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// keyed sends an API key with each request that has none.
type keyed struct {
	*http.Transport
	secret atomic.Pointer[string] // of all calls, if it is set
	byRole atomic.Bool            // otherwise, send the key of each method's LeastRole
}

func (k *keyed) RoundTrip(r *http.Request) (*http.Response, error) {
	secret := k.secret.Load()
	if secret == nil && k.byRole.Load() && strings.HasPrefix(r.URL.Path, "/fairlane.") {
		role, err := LeastRole(r.URL.Path)
		if err != nil {
			return nil, connect.NewError(connect.CodeUnimplemented, err)
		}
		secret = new(Secret(role))
	}
	if secret != nil && r.Header.Get("Authorization") == "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+*secret)
	}
	return k.Transport.RoundTrip(r)
}

func (c *Cluster) keys() *keyed { return c.http.Transport.(*keyed) }

// UseKey sends this secret with all calls of the cluster's tests.
func (c *Cluster) UseKey(secret string) { c.keys().secret.Store(&secret) }

// As is the cluster for a caller with this secret and connections of its own; close gives them back. Nodes that are added later are unknown to it.
func (c *Cluster) As(secret string) (as *Cluster, close func()) {
	as = &Cluster{Nodes: c.Nodes, Dir: c.Dir, options: c.options, http: newHTTPClient(), tls: c.tls}
	as.keys().TLSClientConfig = c.tls
	as.UseKey(secret)
	return as, as.http.CloseIdleConnections
}

// At gives the services at one node, for this caller.
func (c *Cluster) At(n *Node) API { return dial(c.http, n.URL()) }

// AdminSocket of the node, in its data directory.
func (n *Node) AdminSocket() string { return filepath.Join(n.Dir, "data", "admin.sock") }

// Admin calls at the sockets of the running nodes, one after the other, until the outcome is known.
func (c *Cluster) Admin(ctx context.Context, call func(ctx context.Context, api API) error) error {
	return c.anyOf(ctx, 0, c.options.Patience, func(n *Node) (API, func()) {
		transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return endpoint.DialSocket(ctx, n.AdminSocket())
		}}
		return dial(&http.Client{Transport: transport}, "http://localhost"), transport.CloseIdleConnections
	}, call)
}

// PutKey makes an API key and gives its secret, which is made here so that the call can be repeated.
func (c *Cluster) PutKey(ctx context.Context, key *fairlanev1.Key) (secret string, err error) {
	secret = NewSecret()
	return secret, c.putKey(ctx, key, secret)
}

func (c *Cluster) putKey(ctx context.Context, key *fairlanev1.Key, secret string) error {
	hash := sha256.Sum256([]byte(secret))
	return c.Admin(ctx, func(ctx context.Context, api API) error {
		_, err := api.Keys.PutKey(ctx, &fairlanev1.PutKeyRequest{Key: key, SecretSha256: hex.EncodeToString(hash[:])})
		return err
	})
}

// NewSecret has the form of an API key.
func NewSecret() string { return "flk_" + (rand.Text() + rand.Text())[:43] }

// RevokeKey ends a key that there is.
func (c *Cluster) RevokeKey(ctx context.Context, name string) error {
	again := false
	return c.Admin(ctx, func(ctx context.Context, api API) error {
		_, err := api.Keys.RevokeKey(ctx, &fairlanev1.RevokeKeyRequest{Name: name})
		if again && Reason(err) == "UNKNOWN_KEY" {
			return nil // the first attempt took place
		}
		again = true
		return err
	})
}

// SetAuth says whether callers need a key.
func (c *Cluster) SetAuth(ctx context.Context, auth fairlanev1.Auth) error {
	return c.Admin(ctx, func(ctx context.Context, api API) error {
		_, err := api.Cluster.SetSettings(ctx, &fairlanev1.SetSettingsRequest{Settings: &fairlanev1.Settings{Auth: &auth}})
		return err
	})
}

// Lock turns authentication on, sends the admin's key with all calls, and returns its secret.
//
// Deprecated: Start turns authentication on. After Prepare, use Secure.
func (c *Cluster) Lock(ctx context.Context) (secret string, err error) {
	err = c.Secure(ctx)
	c.UseKey(Secret(RoleAdmin))
	return Secret(RoleAdmin), err
}
