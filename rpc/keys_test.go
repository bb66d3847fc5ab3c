package rpc

import (
	"encoding/hex"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// bearer sends an API key with each request; empty: none.
type bearer string

func (b bearer) RoundTrip(r *http.Request) (*http.Response, error) {
	if b != "" {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+string(b))
	}
	return http.DefaultClient.Transport.RoundTrip(r)
}

// makeKey writes a key into the log, as the socket of the data directory would.
func (n *testNode) makeKey(t testing.TB, key *logv1.ApiKey) (secret string) {
	t.Helper()
	secret = access.NewSecret()
	put := &logv1.PutKey{Key: key, Secret: newSecret(secret)}
	result, _, err := n.Claim(t.Context(), &logv1.Command{Op: &logv1.Command_PutKey{PutKey: put}}, 0)
	if err != nil || result.GetRefusal() != nil {
		t.Fatalf("make key %s: %v %v", key.GetName(), result.GetRefusal(), err)
	}
	return secret
}

func (n *testNode) admin(t testing.TB) *http.Client {
	return &http.Client{Transport: bearer(n.makeKey(t, &logv1.ApiKey{Name: "root", Roles: []logv1.Role{logv1.Role_ROLE_ADMIN}}))}
}

// TestKeyLife: a key is made, changed, rotated, listed and revoked; its secret is told once, and only its hash is kept.
func TestKeyLife(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	keys := fairlanev1connect.NewKeyServiceClient(node.admin(t), node.url)
	ana := &v1.Key{Name: "ana", Roles: []v1.Role{v1.Role_ROLE_CLIENT}}

	dry, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: ana, DryRun: true})
	if err != nil || !dry.GetCreated() || dry.GetSecret() != "" || !slices.Equal(dry.GetKey().GetUsers(), []string{"ana"}) {
		t.Fatalf("dry run: %v %v", dry, err)
	}
	made, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: ana})
	if err != nil || !made.GetCreated() || !access.IsSecret(made.GetSecret()) {
		t.Fatalf("make: %v %v", made, err)
	}
	if secrets := made.GetKey().GetSecrets(); len(secrets) != 1 || secrets[0].GetEnding() != access.Ending(made.GetSecret()) || secrets[0].GetCreatedMs() == 0 {
		t.Errorf("secrets of the new key: %v", secrets)
	}
	if _, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: ana, CreateOnly: true}); reasonOf(err) != rpcerr.KeyExists {
		t.Errorf("make it again: %v", err)
	}
	if _, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: ana, CreateOnly: true, DryRun: true}); reasonOf(err) != rpcerr.KeyExists {
		t.Errorf("make it again in a dry run: %v", err)
	}
	changed, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: &v1.Key{Name: "ana", Roles: []v1.Role{v1.Role_ROLE_WORKER, v1.Role_ROLE_CLIENT}, Users: []string{"*"}, MaxSlots: 3}})
	if err != nil || changed.GetCreated() || changed.GetSecret() != "" || changed.GetKey().GetMaxSlots() != 3 || !slices.Equal(changed.GetKey().GetUsers(), []string{"*"}) ||
		len(changed.GetKey().GetSecrets()) != 1 || changed.GetKey().GetSecrets()[0].GetExpiresMs() != 0 {
		t.Fatalf("change: %v %v", changed, err)
	}

	rotated, err := keys.RotateKey(ctx, &v1.RotateKeyRequest{Name: "ana"})
	if err != nil || !access.IsSecret(rotated.GetSecret()) || rotated.GetSecret() == made.GetSecret() || len(rotated.GetKey().GetSecrets()) != 2 || rotated.GetKey().GetMaxSlots() != 3 {
		t.Fatalf("rotate: %v %v", rotated, err)
	}
	if left := time.Until(time.UnixMilli(rotated.GetKey().GetSecrets()[0].GetExpiresMs())); left < 23*time.Hour || left > 25*time.Hour {
		t.Errorf("the former secret ends in %s", left)
	}
	atOnce, err := keys.RotateKey(ctx, &v1.RotateKeyRequest{Name: "ana", FormerMs: new(int64)})
	if err != nil || len(atOnce.GetKey().GetSecrets()) != 1 || atOnce.GetKey().GetSecrets()[0].GetEnding() != access.Ending(atOnce.GetSecret()) {
		t.Errorf("rotate at once: %v %v", atOnce, err)
	}

	list, err := keys.ListKeys(ctx, &v1.ListKeysRequest{Limit: 1})
	if err != nil || len(list.GetKeys()) != 1 || list.GetKeys()[0].GetName() != "ana" || list.GetNextAfterName() != "ana" {
		t.Errorf("first page: %v %v", list, err)
	}
	if list, err = keys.ListKeys(ctx, &v1.ListKeysRequest{Limit: 1, AfterName: "ana"}); err != nil || list.GetKeys()[0].GetName() != "root" || list.GetNextAfterName() != "" {
		t.Errorf("second page: %v %v", list, err)
	}
	if _, err := keys.RevokeKey(ctx, &v1.RevokeKeyRequest{Name: "ana"}); err != nil {
		t.Fatal(err)
	}
	if _, err := keys.RevokeKey(ctx, &v1.RevokeKeyRequest{Name: "ana"}); reasonOf(err) != rpcerr.UnknownKey {
		t.Errorf("revoke it again: %v", err)
	}
	if _, err := keys.RotateKey(ctx, &v1.RotateKeyRequest{Name: "ana"}); reasonOf(err) != rpcerr.UnknownKey {
		t.Errorf("rotate a revoked key: %v", err)
	}
}

// TestOwnSecret: a caller who makes the secret sends its hash alone. The same hash again changes nothing, another one begins a rotation.
func TestOwnSecret(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	keys := fairlanev1connect.NewKeyServiceClient(node.admin(t), node.url)
	hashOf := func(secret string) string { hash := access.Hash(secret); return hex.EncodeToString(hash[:]) }
	first, second := access.NewSecret(), access.NewSecret()
	put := &v1.PutKeyRequest{Key: &v1.Key{Name: "site", Roles: []v1.Role{v1.Role_ROLE_VIEWER}}, SecretSha256: hashOf(first)}
	for i := range 2 {
		got, err := keys.PutKey(ctx, put)
		if err != nil || got.GetCreated() != (i == 0) || got.GetSecret() != "" || len(got.GetKey().GetSecrets()) != 1 || got.GetKey().GetSecrets()[0].GetExpiresMs() != 0 {
			t.Fatalf("put %d: %v %v", i, got, err)
		}
	}
	put.SecretSha256, put.DryRun = hashOf(second), true
	if dry, err := keys.PutKey(ctx, put); err != nil || len(dry.GetKey().GetSecrets()) != 2 {
		t.Errorf("try another secret: %v %v", dry, err)
	}
	put.DryRun = false
	got, err := keys.PutKey(ctx, put)
	if err != nil || len(got.GetKey().GetSecrets()) != 2 || got.GetKey().GetSecrets()[0].GetExpiresMs() == 0 || got.GetKey().GetSecrets()[1].GetExpiresMs() != 0 {
		t.Errorf("another secret: %v %v", got, err)
	}
	put.SecretSha256 = first // the secret itself, by mistake
	if _, err := keys.PutKey(ctx, put); reasonOf(err) != rpcerr.InvalidArgument || strings.Contains(err.Error(), first[8:20]) {
		t.Errorf("the secret instead of its hash: %v", err)
	}
}

func TestBadKeys(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	keys := fairlanev1connect.NewKeyServiceClient(node.admin(t), node.url)
	client, worker := v1.Role_ROLE_CLIENT, v1.Role_ROLE_WORKER
	for field, key := range map[string]*v1.Key{
		"key":                  nil,
		"key.name":             {Name: "socket:me", Roles: []v1.Role{client}},
		"key.roles":            {Name: "a"},
		"key.users":            {Name: "a", Roles: []v1.Role{client, worker}},
		"key.queues":           {Name: "a", Roles: []v1.Role{client}, Queues: []string{"no queue"}},
		"key.kinds":            {Name: "a", Roles: []v1.Role{client}, Kinds: []string{""}},
		"key.max_slots":        {Name: "a", Roles: []v1.Role{client}, MaxSlots: -1},
		"key.calls_per_second": {Name: "a", Roles: []v1.Role{client}, CallsPerSecond: -2},
		"key.expires_ms":       {Name: "a", Roles: []v1.Role{client}, ExpiresMs: -1},
		"key.description":      {Name: "a", Roles: []v1.Role{client}, Description: strings.Repeat("x", fsm.MaxDescriptionBytes+1)},
		"key.group":            {Name: "a", Roles: []v1.Role{client}, Group: "a b"},
	} {
		_, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: key})
		if _, metadata, _ := rpcerr.ReasonOf(err); metadata["field"] != field || connect.CodeOf(err) != connect.CodeInvalidArgument {
			t.Errorf("%s: %v", field, err)
		}
	}
	if _, err := keys.PutKey(ctx, &v1.PutKeyRequest{Key: &v1.Key{Name: "a", Roles: []v1.Role{client, client}}}); reasonOf(err) != rpcerr.InvalidArgument {
		t.Errorf("a role twice: %v", err)
	}
}

// note something for the audit record.
func (n *testNode) note(t *testing.T, action, name string) {
	n.command(t, &logv1.Command{Op: &logv1.Command_Note{Note: &logv1.Note{Action: action, About: []*logv1.Param{{Key: "name", Value: name}}}}})
}

// TestAuditIsListed by pages, the newest first.
func TestAuditIsListed(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	keys := fairlanev1connect.NewKeyServiceClient(node.admin(t), node.url)
	for _, name := range []string{"one", "two", "three"} {
		node.note(t, "save_snapshot", name)
	}
	var texts []string
	request := &v1.ListAuditRequest{Limit: 2}
	for more := true; more; {
		page, err := keys.ListAudit(ctx, request)
		if err != nil || len(page.GetEntries()) == 0 || len(page.GetEntries()) > 2 {
			t.Fatalf("%v %v", page, err)
		}
		for _, entry := range page.GetEntries() {
			texts = append(texts, entry.GetText())
			request.BeforeIndex, request.BeforePlace = entry.GetPosition().GetIndex(), entry.GetPosition().GetPlace()
		}
		more = page.GetMore()
	}
	all := strings.Join(texts, "\n")
	if three, one := strings.Index(all, "three"), strings.Index(all, "one"); three < 0 || one < three || !strings.Contains(all, "save snapshot (name two)") {
		t.Errorf("audit:\n%s", all)
	}
}

// TestAuthSetting: it is shown as it is set, and turning it on without an admin key warns.
func TestAuthSetting(t *testing.T) {
	t.Parallel()
	node, ctx := startNode(t), limited(t)
	set := func(secret string, auth v1.Auth) (*v1.SetSettingsResponse, error) {
		client := fairlanev1connect.NewClusterServiceClient(&http.Client{Transport: bearer(secret)}, node.url)
		return client.SetSettings(ctx, &v1.SetSettingsRequest{Settings: &v1.Settings{Auth: auth.Enum()}})
	}
	operator := node.makeKey(t, &logv1.ApiKey{Name: "op", Roles: []logv1.Role{logv1.Role_ROLE_OPERATOR}})
	for who, secret := range map[string]string{"an operator": operator, "nobody": ""} {
		if _, err := set(secret, v1.Auth_AUTH_OFF); reasonOf(err) != rpcerr.NotPermitted {
			t.Errorf("%s sets auth: %v", who, err)
		}
	}
	root := node.makeKey(t, &logv1.ApiKey{Name: "root", Roles: []logv1.Role{logv1.Role_ROLE_ADMIN}})
	got, err := set(root, v1.Auth_AUTH_ON)
	if err != nil || got.GetSettings().GetAuth() != v1.Auth_AUTH_ON || len(got.GetWarnings()) != 0 {
		t.Errorf("with an admin key: %v %v", got, err)
	}
	node.revokeKey(t, "root")
	inside := &http.Transport{DialContext: node.DialInside}
	defer inside.CloseIdleConnections()
	client := fairlanev1connect.NewClusterServiceClient(&http.Client{Transport: inside}, "http://"+node.Status().RaftAddress)
	if got, err = client.SetSettings(ctx, &v1.SetSettingsRequest{Settings: &v1.Settings{Auth: v1.Auth_AUTH_ON.Enum()}}); err != nil || len(got.GetWarnings()) != 1 {
		t.Errorf("without one: %v %v", got, err)
	}
}
