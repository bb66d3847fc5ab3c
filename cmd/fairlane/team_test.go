package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func TestTeamSeesItsOwnHealth(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	k.keys["ops"] = k.keys["root"]
	k.make("root", "pool", "--role", "worker")
	k.make("root", "wiki", "--role", "client", "--prefix", "wiki_", "--max-jobs", "5")
	k.says("root", exitOK, words("enqueue k --queue mail_out"))
	k.says("root", exitOK, words("queue pause mail_out"))
	k.says("wiki", exitOK, words("enqueue k --queue wiki_pages"))
	k.says("root", exitOK, words("queue pause wiki_pages"))

	k.work("pool", "--worker-name", "for-mail", "--lanes", "mail_out:4", "--", "true")
	k.await("for-mail", "worker", "list")
	k.says("wiki", 2, words("check workers"), "which no worker serves")
	k.work("pool", "--worker-name", "for-all", "--lanes", "*:2", "--", "true")
	k.await("for-all", "worker", "list")
	k.says("wiki", exitOK, words("check workers"), "1 active worker; 0 of 2 slots")
	k.says("wiki", exitOK, words("top"), "1 waiting, 0 running, 0 retrying, 0 failed; 1 workers", somebodyElse+" * 0/2")
	k.says("wiki", exitOK, words("key whoami"), "usage max_jobs 1 of 5")
}

func TestAllowPause(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	k.make("root", "wiki", "--role", "client", "--prefix", "wiki_")
	k.says("wiki", exitOK, words("enqueue k --queue wiki_pages"))
	k.says("wiki", exitFailed, words("queue pause wiki_pages"), "fairlane key set wiki --allow-pause")
	k.says("root", exitOK, words("key set wiki --allow-pause"))
	k.says("root", exitOK, words("key set wiki --max-jobs 5"), "allow_pause true")
	k.says("wiki", exitOK, words("queue pause wiki_pages"))
	k.says("root", exitOK, words("audit"), "wiki pause_queue pause queue (queue wiki_pages)")

	k.says("root", exitOK, words("key set wiki --allow-pause=false"))
	k.says("wiki", exitFailed, words("queue resume wiki_pages"), "NOT_PERMITTED")
	declared := file(t, "keys.toml", "[[key]]\nname = 'wiki'\nroles = ['client']\nprefix = 'wiki_'\nallow_pause = true\n")
	k.says("root", exitOK, []string{"key", "apply", declared, "--yes"}, "allow_pause:")
	k.says("wiki", exitOK, words("queue resume wiki_pages"))
}

// keyServiceOfFormat8 knows a prefix, but drops allow_pause.
type keyServiceOfFormat8 struct{ oldKeyService }

func (s *keyServiceOfFormat8) PutKey(ctx context.Context, r *fairlanev1.PutKeyRequest) (*fairlanev1.PutKeyResponse, error) {
	res, err := s.oldKeyService.PutKey(ctx, r)
	res.Key.Prefix = r.GetKey().GetPrefix()
	return res, err
}

func TestAllowPauseAtAnOldNode(t *testing.T) {
	t.Parallel()
	old, mux := &keyServiceOfFormat8{}, http.NewServeMux()
	mux.Handle(fairlanev1connect.NewKeyServiceHandler(old))
	node := httptest.NewUnstartedServer(mux)
	node.Config.Protocols = &http.Protocols{}
	node.Config.Protocols.SetHTTP1(true)
	node.Config.Protocols.SetUnencryptedHTTP2(true)
	node.Start()
	defer node.Close()
	k := keyring{t, node.Listener.Addr().String(), nil}
	k.says("", exitFailed, words("key create b --role client --prefix b_ --allow-pause"), "requires format version 9")
	k.says("", exitFailed, words("key set a --allow-pause"), "requires format version 9")
	if old.stored.Load() != 0 {
		t.Error("a key was stored without its permission")
	}
}
