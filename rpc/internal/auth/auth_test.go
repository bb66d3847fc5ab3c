package auth

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/go-hclog"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

func TestCallerBetweenNodes(t *testing.T) {
	for _, c := range []*access.Caller{
		stranger, {Name: "ci.main", Roles: access.Client | access.Worker}, {Name: "certificate:Ana; x=1\r\nÄ", Roles: access.Operator}, {Name: "socket:root", Roles: access.Admin},
	} {
		text := WriteCaller(c)
		if got := ReadCaller(text); *got != *c {
			t.Errorf("%q: got %+v, want %+v", text, got, c)
		}
		for _, b := range []byte(text) {
			if b < ' ' || b > '~' {
				t.Errorf("%q cannot stand in a header", text)
			}
		}
	}
	for _, text := range []string{"", "node", "32", "32;0", "256;0;x", "-1;0;x", "32;2;x", "1;0;%zz"} {
		if got := ReadCaller(text); *got != (access.Caller{}) {
			t.Errorf("%q: got %+v", text, got)
		}
	}
}

// TestKeylessCallers: who still calls without a key is listed, by program.
func TestKeylessCallers(t *testing.T) {
	k := &Keyless{Log: hclog.NewNullLogger()}
	request, _ := http.NewRequestWithContext(context.Background(), http.MethodPost, "/fairlane.v1.JobService/List", nil)
	request.RemoteAddr = "10.0.0.7:1234"
	for i := range maxKeyless + 5 {
		request.Header.Set("User-Agent", fmt.Sprintf("program/%d", i))
		k.note(request)
	}
	callers, more := k.List()
	if len(callers) != maxKeyless || !more || callers[0].GetHost() != "10.0.0.7" || callers[0].GetMethod() != "JobService/List" || callers[0].GetCalls() != 1 {
		t.Errorf("%d callers, more %v, the first %v", len(callers), more, callers[0])
	}
}

func TestHashOfASecret(t *testing.T) {
	secret := access.NewSecret()
	if hash, why := HashOf(secret); why != "" || hash != sha256.Sum256([]byte(secret)) {
		t.Error(hash, why)
	}
	if allocs := testing.AllocsPerRun(100, func() { HashOf(secret) }); allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}

// TestTurnsOfAKey: however many calls a key makes at once, few are worked on.
func TestTurnsOfAKey(t *testing.T) {
	u := newKeyUse()
	u.limit(&logv1.ApiKey{Name: "ana", Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}})
	for range maxAtOnce {
		if _, err := u.enter(t.Context(), "n", "ana"); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := u.enter(ctx, "n", "ana"); err == nil {
		t.Error("one more has its turn at once")
	}
	next := make(chan *connect.Error)
	go func() {
		_, err := u.enter(t.Context(), "n", "ana")
		next <- err
	}()
	u.leave()
	if err := <-next; err != nil {
		t.Error(err)
	}
}
