package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// withAdmin starts a node with auth on, and creates the admin key root.
func withAdmin(t *testing.T) keyring {
	t.Helper()
	data := filepath.Join(t.TempDir(), "data")
	_, api := server(t, data, "raft-wal")
	k := keyring{t, api, map[string]string{}}
	k.make("", "root", "--role", "admin", "--data", data)
	k.as("root", exitOK, "auth", "on", "--yes")
	return k
}

func TestKeyPrefixAndQuotas(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	args := []string{"--role", "client", "--prefix", "shop_"}
	declared := "[[key]]\nname = 'shop'\nroles = ['client']\nprefix = 'shop_'\n"
	rows := [][]string{{"prefix", "shop_"}, {"users", "*"}}
	for i, q := range keyQuotas {
		value, inFile := string(rune('2'+i)), string(rune('2'+i))
		if q.isSize() {
			value, inFile = "3MiB", "'3MiB'"
		}
		args, rows = append(args, "--"+q.flag(), value), append(rows, []string{q.name, value})
		declared += q.name + " = " + inFile + "\n"
	}
	if n := (&fairlanev1.KeyQuota{}).ProtoReflect().Descriptor().Fields().Len(); n != len(keyQuotas) {
		t.Errorf("KeyQuota has %d fields, and the CLI %d", n, len(keyQuotas))
	}
	k.make("root", "shop", args...)
	k.as("root", exitOK, "key", "set", "shop", "--calls-per-second", "0") // keeps the rest
	out, _ := k.as("shop", exitOK, "key", "whoami")
	for _, row := range rows {
		if !hasRow(out, row) {
			t.Errorf("whoami lacks %v:\n%s", row, out)
		}
	}
	if out, _ := k.as("root", exitOK, "key", "list"); !strings.Contains(out, "shop_") || !strings.Contains(out, "max_jobs=2, max_bytes=3MiB") {
		t.Errorf("list:\n%s", out)
	}
	k.as("root", exitOK, "key", "apply", file(t, "keys.toml", declared), "--dry-run", "--exit-code")

	k.as("shop", exitFailed, "enqueue", "k", "--queue", "wiki_q")
	k.as("shop", exitOK, "enqueue", "k", "--queue", "shop_q")
	k.as("shop", exitOK, "enqueue", "k", "--queue", "shop_q", "--user", "shop_ana")
	if _, errs := k.as("shop", exitFailed, "enqueue", "k", "--queue", "shop_q"); !strings.Contains(errs, "QUOTA_EXCEEDED") {
		t.Error(errs)
	}
	k.as("root", exitOK, "key", "set", "shop", "--max-jobs", "0")
	k.as("shop", exitOK, "enqueue", "k", "--queue", "shop_q")

	// The stored schedule has the user that the prefix implies, so the same definition changes nothing.
	for _, want := range []string{"1 to add", "1 unchanged"} {
		if out, errs := k.as("shop", exitOK, "schedule", "put", "shop_daily", "--spec", "@daily", "--kind", "k", "--queue", "shop_q"); !strings.Contains(out+errs, want) {
			t.Errorf("want %s: %s%s", want, out, errs)
		}
	}
}

func TestKeyRefusesWhatWidens(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	for _, flag := range []string{"--queue=", "--queue=a,", "--kind=", "--prefix=", "--user=", "--expires="} {
		if _, errs := k.as("root", exitUsage, "key", "create", "a", "--role", "worker", flag); !strings.Contains(errs, "has an empty value") {
			t.Errorf("%s: %s", flag, errs)
		}
	}
	for _, flag := range []string{"--max-jobs=", "--max-jobs=-1", "--max-bytes=", "--max-bytes=5MB"} {
		k.as("root", exitUsage, "key", "create", "a", "--role", "worker", flag)
	}
	for line, want := range map[string]string{
		"queues = []": "queues is empty", "kinds = []": "kinds is empty", "users = []": "users is empty", "prefix = ''": "prefix is empty",
		"expires = ''": "expires is empty", "max_bytes = ''": "max_bytes", "max_bytes = 1.5": "max_bytes", "max_jobs = -1": "max_jobs",
	} {
		if _, errs := k.as("root", exitUsage, "key", "apply", file(t, "keys.toml", "[[key]]\nname = 'a'\nroles = ['worker']\n"+line), "--yes"); !strings.Contains(errs, want) {
			t.Errorf("%s: %s", line, errs)
		}
	}
	for args, want := range map[string]string{
		"--role operator --prefix a_":            "omit the prefix",
		"--role client --prefix .a":              "characters from",
		"--role client --prefix a_ --queue b":    "start with the key's prefix",
		"--role client --prefix a_ --user a_b,c": "start with the key's prefix",
	} {
		if _, errs := k.as("root", exitFailed, append([]string{"key", "create", "a"}, strings.Fields(args)...)...); !strings.Contains(errs, want) {
			t.Errorf("%s: %s", args, errs)
		}
	}
	k.as("root", exitFailed, "key", "get", "a")
}

func TestKeyWarnings(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	const ignored = "(queues, quotas) have no effect"
	if _, errs := k.as("root", exitOK, "key", "create", "ops", "--role", "operator", "--queue", "a", "--max-jobs", "1"); !strings.Contains(errs, ignored) {
		t.Error(errs)
	}
	k.make("root", "a", "--role", "worker", "--prefix", "a_", "--queue", "a_q", "--kind", "k")
	declared := "[[key]]\nname = 'ops'\nroles = ['operator']\nqueues = ['a']\nmax_jobs = 1\n[[key]]\nname = 'a'\nroles = ['worker']\n"
	out, _ := k.as("root", exitOK, "key", "apply", file(t, "keys.toml", declared), "--dry-run")
	for _, want := range []string{ignored, "queues: a_q -> (all)", "the plan lifts the prefix restriction of key a"} {
		if !strings.Contains(out, want) {
			t.Errorf("the plan lacks %q:\n%s", want, out)
		}
	}
	for _, c := range [][2]string{{"--queue", "every queue with the prefix a_"}, {"--kind", "lifted the kinds"}, {"--prefix", "lifted the prefix"}} {
		if _, errs := k.as("root", exitOK, "key", "set", "a", c[0], "", "-o", "json"); !strings.Contains(errs, c[1]) || strings.Count(errs, "lifted") != 1 {
			t.Errorf("%s: %s", c[0], errs)
		}
	}
}

// oldKeyService drops the fields that older releases do not know.
type oldKeyService struct {
	fairlanev1connect.UnimplementedKeyServiceHandler
	stored atomic.Int32
}

func (s *oldKeyService) PutKey(_ context.Context, r *fairlanev1.PutKeyRequest) (*fairlanev1.PutKeyResponse, error) {
	if !r.GetDryRun() {
		s.stored.Add(1)
	}
	return &fairlanev1.PutKeyResponse{Key: &fairlanev1.Key{Name: r.GetKey().GetName(), Roles: r.GetKey().GetRoles()}}, nil
}

func (*oldKeyService) ListKeys(context.Context, *fairlanev1.ListKeysRequest) (*fairlanev1.ListKeysResponse, error) {
	return &fairlanev1.ListKeysResponse{Keys: []*fairlanev1.Key{{Name: "a", Roles: []fairlanev1.Role{fairlanev1.Role_ROLE_CLIENT}}}}, nil
}

func TestKeyLimitsAtAnOldCluster(t *testing.T) {
	t.Parallel()
	old, mux := &oldKeyService{}, http.NewServeMux()
	mux.Handle(fairlanev1connect.NewKeyServiceHandler(old))
	node := httptest.NewUnstartedServer(mux)
	node.Config.Protocols = &http.Protocols{}
	node.Config.Protocols.SetHTTP1(true)
	node.Config.Protocols.SetUnencryptedHTTP2(true)
	node.Start()
	defer node.Close()
	k := keyring{t, node.Listener.Addr().String(), nil}
	for _, args := range [][]string{
		{"create", "b", "--role", "client", "--prefix", "b_"}, {"create", "b", "--role", "client", "--max-jobs", "1"}, {"set", "a", "--max-queues", "1"},
		{"apply", file(t, "keys.toml", "[[key]]\nname = 'b'\nroles = ['client']\nprefix = 'b_'"), "--yes"},
	} {
		if _, errs := k.as("", exitFailed, append([]string{"key"}, args...)...); !strings.Contains(errs, "older release") || old.stored.Load() != 0 {
			t.Errorf("%v stored %d keys: %s", args, old.stored.Load(), errs)
		}
	}
}

func TestFindKeyAmongNeighbours(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	names := []string{"-", ".", "a", "a-", "a.", "a0", "a9", "a_", "aa", "az", "azz", "b", "a" + strings.Repeat("z", 63)}
	declared := ""
	for _, name := range names {
		declared += "[[key]]\nname = '" + name + "'\nroles = ['viewer']\n"
	}
	path := file(t, "keys.toml", declared)
	k.as("root", exitOK, "key", "apply", path, "--yes")
	k.as("root", exitOK, "key", "apply", path, "--dry-run", "--exit-code")
}
