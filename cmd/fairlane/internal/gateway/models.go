package gateway

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	// viewLifetime is how long a view is reused. It grants nothing: the cluster checks each enqueue.
	viewLifetime = 2 * time.Second
	// registrationGap is how long a model can be missing while its worker registers again.
	registrationGap = 500 * time.Millisecond
)

// view is what the cluster has told one caller. It is immutable.
type view struct {
	asked time.Time
	key   *fairlanev1.Key
	kinds []*fairlanev1.ServedKind
}

// look returns a view that is at most that old.
func (g *Gateway) look(ctx context.Context, c *caller, age time.Duration) (*view, error) {
	since := time.Now().Add(-age)
	if v := c.view.Load(); v != nil && v.asked.After(since) {
		return v, nil
	}
	ctx, cancel := context.WithTimeout(ctx, g.Timeout)
	defer cancel()
	if err := c.refresh.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.refresh.Release(1)
	switch v := c.view.Load(); {
	case v == nil:
		return g.firstView(ctx, c)
	case v.asked.After(since):
		return v, nil
	}
	return g.readView(ctx, c)
}

// firstView gives the caller a client if its key is valid.
func (g *Gateway) firstView(ctx context.Context, c *caller) (v *view, err error) {
	if err := g.newKeys.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer g.newKeys.Release(1)
	if c.client, err = g.Connect(c.key); err != nil {
		return nil, err
	}
	if v, err = g.readView(ctx, c); err != nil {
		c.client.Close()
		c.client = nil
	}
	return v, err
}

func (g *Gateway) readView(ctx context.Context, c *caller) (*view, error) {
	v := &view{asked: time.Now()}
	who, err := c.client.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}
	v.key = who.GetKey()
	if v.key == nil && who.GetAuth() == "off" { // such a cluster ignores a key that it does not know
		return nil, errUnknownKey
	}
	if v.key == nil {
		return nil, refusal(http.StatusBadGateway, "key_ignored", "The cluster did not check the API key. "+
			"Start the gateway without a node's certificate, and let proxies forward the Authorization header.")
	}
	if v.kinds, err = c.client.Kinds(ctx, g.Queue); err != nil {
		return nil, err
	}
	c.view.Store(v)
	return v, nil
}

func (v *view) serves(kind string) bool {
	return slices.ContainsFunc(v.kinds, func(k *fairlanev1.ServedKind) bool { return k.GetName() == kind })
}

// models omits the kinds of general workers on "*", unless the queue has no workers of its own.
func (v *view) models() []string {
	byWildcard := map[bool][]string{}
	for _, kind := range v.kinds {
		byWildcard[kind.GetWildcard()] = append(byWildcard[kind.GetWildcard()], kind.GetName())
	}
	return byWildcard[len(byWildcard[false]) == 0]
}

func (v *view) isOperator() bool {
	return slices.Contains(v.key.GetRoles(), fairlanev1.Role_ROLE_OPERATOR) || slices.Contains(v.key.GetRoles(), fairlanev1.Role_ROLE_ADMIN)
}

// user returns the job's user for the one that a request names. Applications send that field whatever
// their key is, so a key with one user ignores it.
func (v *view) user(named string) string {
	if users := v.key.GetUsers(); len(users) == 1 && users[0] != "*" && !v.isOperator() {
		return ""
	}
	return inference.Name(named)
}

// allows reports whether a missing worker, rather than the key, is why the view lacks a kind.
func (v *view) allows(queue, kind string) bool {
	listed := func(names []string, name string) bool { return len(names) == 0 || slices.Contains(names, name) }
	return v.isOperator() || slices.Contains(v.key.GetRoles(), fairlanev1.Role_ROLE_CLIENT) &&
		strings.HasPrefix(queue, v.key.GetPrefix()) && listed(v.key.GetQueues(), queue) && listed(v.key.GetKinds(), kind)
}

// coldStart returns how long a job can wait for its model to be served, which is 0 if it is served now.
func (g *Gateway) coldStart(ctx context.Context, c *caller, v *view, kind string) (time.Duration, error) {
	if v.serves(kind) || !v.allows(g.Queue, kind) { // the enqueue explains the refusal
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, g.Timeout+registrationGap)
	defer cancel()
	queue, err := c.client.Queue(ctx, g.Queue)
	if err != nil && !errors.Is(err, fairlane.ErrUnknownQueue) {
		return 0, err
	}
	if millis := queue.GetSettings().GetColdStartMs(); millis > 0 {
		return time.Duration(millis) * time.Millisecond, nil
	}
	for _, pause := range []time.Duration{0, registrationGap} {
		time.Sleep(pause)
		if v, err = g.look(ctx, c, 0); err != nil || v.serves(kind) {
			return 0, err
		}
	}
	return 0, g.notServed(v, kind)
}

func (g *Gateway) notServed(v *view, kind string) *apiError {
	models := v.models()
	if len(models) == 0 { // likely to pass, so clients should retry
		return refusal(http.StatusServiceUnavailable, "model_not_found", "No worker serves the model %q, or any other for this API key. "+
			"Wait for the model server to load, or start a worker: fairlane work --lanes %s:4 --http URL", kind, g.Queue)
	}
	return refusal(http.StatusNotFound, "model_not_found", "No worker serves the model %q. Use one from GET /v1/models, such as %q.", kind, models[0])
}

func (g *Gateway) listModels(out *response, r *http.Request, c *caller) error {
	v, err := g.look(r.Context(), c, 0)
	if err != nil {
		return err
	}
	describe := func(name string) any {
		return map[string]any{"id": name, "object": "model", "created": 0, "owned_by": "fairlane"}
	}
	if name, _ := strings.CutPrefix(r.URL.Path, "/v1/models"); len(name) > 1 {
		if kind := inference.Name(name[1:]); !v.serves(kind) {
			return g.notServed(v, kind)
		}
		return out.whole(http.StatusOK, inference.Encode(describe(name[1:])))
	}
	list := []any{}
	for _, name := range v.models() {
		list = append(list, describe(name))
	}
	return out.whole(http.StatusOK, inference.Encode(map[string]any{"object": "list", "data": list}))
}
