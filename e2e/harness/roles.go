package harness

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Role is the name of a role, and of the key that Secure creates for it.
type Role string

// The roles of docs/roles.md.
const (
	RoleViewer   Role = "viewer"
	RoleClient   Role = "client"
	RoleWorker   Role = "worker"
	RoleOperator Role = "operator"
	RoleAdmin    Role = "admin"
)

// roles are in the order of the columns of docs/roles.md, the least privileged first.
var roles = []Role{RoleViewer, RoleClient, RoleWorker, RoleOperator, RoleAdmin}

var secrets = sync.OnceValue(func() map[Role]string {
	all := make(map[Role]string)
	for _, role := range roles {
		all[role] = NewSecret()
	}
	return all
})

// Secret returns the secret of the key that has only this role and acts for every user. All
// clusters of a test process share it, so it stays valid when one restores another's backup.
func Secret(role Role) string { return secrets()[role] }

// leastRoles maps the path of each method to the first role that docs/roles.md permits. A test
// generates that page from the server's responses, so a new method needs no entry here.
var leastRoles = sync.OnceValues(func() (map[string]Role, error) {
	page, err := os.ReadFile("../docs/roles.md")
	least := make(map[string]Role)
	for line := range strings.Lines(string(page)) {
		cells := strings.Fields(strings.NewReplacer("|", " ", "`", "").Replace(line))
		if len(cells) == 1+len(roles) && strings.Contains(cells[0], "Service/") {
			if at := slices.IndexFunc(cells[1:], func(cell string) bool { return cell != "no" }); at >= 0 {
				least["/fairlane.v1."+cells[0]] = roles[at]
			}
		}
	}
	return least, err
})

// LeastRole returns the least privileged role that may call the method at this path, such as
// "/fairlane.v1.JobService/Enqueue".
func LeastRole(path string) (Role, error) {
	least, err := leastRoles()
	if err == nil && least[path] == "" {
		err = fmt.Errorf("docs/roles.md permits no role to call %s", path)
	}
	return least[path], err
}

// Secure creates a key for each role, turns authentication on, and waits until every running node
// refuses a call without a key. Start does this itself; call it after Prepare, once a node leads.
func (c *Cluster) Secure(ctx context.Context) error {
	for _, role := range roles {
		key := &fairlanev1.Key{Name: string(role), CallsPerSecond: -1,
			Roles: []fairlanev1.Role{fairlanev1.Role(fairlanev1.Role_value["ROLE_"+strings.ToUpper(string(role))])}}
		if role == RoleViewer || role == RoleClient {
			key.Users = []string{"*"}
		}
		if err := c.putKey(ctx, key, Secret(role)); err != nil {
			return fmt.Errorf("create the key %s: %w", role, err)
		}
	}
	c.keys().byRole.Store(true)
	if err := c.SetAuth(ctx, fairlanev1.Auth_AUTH_ON); err != nil {
		return fmt.Errorf("turn authentication on: %w", err)
	}
	return c.waitEnforced(ctx)
}

// waitEnforced waits until every running node refuses a call without a key or a certificate.
func (c *Cluster) waitEnforced(ctx context.Context) error {
	transport := &http.Transport{DisableKeepAlives: true}
	if c.tls != nil {
		transport.TLSClientConfig = c.tls.Clone()
		transport.TLSClientConfig.Certificates = nil
	}
	for _, n := range c.Nodes {
		for n.Running() {
			_, err := dial(&http.Client{Transport: transport}, n.URL()).Queues.ListQueues(ctx, &fairlanev1.ListQueuesRequest{})
			if Reason(err) == "NO_KEY" {
				break
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("node %d does not refuse a call without a key: %w", n.Number, errors.Join(err, ctx.Err()))
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
	return nil
}
