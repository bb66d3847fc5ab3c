package auth

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// machineState is a state machine that tells its keyring of changes as a node does.
type machineState struct {
	*fsm.Machine
	keys *Keyring
}

func (s *machineState) View(read func(*fsm.Machine))          { read(s.Machine) }
func (*machineState) CertificatesNeedKey(m *fsm.Machine) bool { return m.CertificatesNeedKey() }
func (*machineState) Auth(m *fsm.Machine) logv1.Auth          { return m.Auth() }
func (*machineState) KeysAreCurrent() bool                    { return true }
func (*machineState) CaughtUp() bool                          { return true }

func (s *machineState) put(t *testing.T, name string) {
	t.Helper()
	put := &logv1.PutKey{Key: testKey(name, 0), Secret: testKey(name, 0).GetSecrets()[0]}
	outcome := s.Apply(s.AppliedIndex()+1, &logv1.Batch{Rules: fsm.Rules, Commands: []*logv1.Command{{Op: &logv1.Command_PutKey{PutKey: put}}}})
	if refusal := outcome.Results[0].GetRefusal(); refusal != nil {
		t.Fatal(refusal)
	}
	s.keys.Change(outcome.ChangedKeys, false)
}

// testKey has its name as its secret.
func testKey(name string, expiresMs int64) *logv1.ApiKey {
	hash := sha256.Sum256([]byte(name))
	return &logv1.ApiKey{Name: name, Roles: []logv1.Role{logv1.Role_ROLE_CLIENT}, ExpiresMs: expiresMs, Secrets: []*logv1.Secret{{Hash: hash[:]}}}
}

func TestCostOfAKeyIsConstant(t *testing.T) {
	state := &machineState{Machine: fsm.New()}
	state.keys = NewKeyring(t.Context(), "n", state, nil)
	count := 0
	create := func() {
		count++
		state.put(t, fmt.Sprint("key", count))
	}
	first := testing.AllocsPerRun(20, create)
	for count < 2000 {
		create()
	}
	if later := testing.AllocsPerRun(20, create); later > first+5 {
		t.Errorf("a key costs %v allocations at first, and %v after %d keys", first, later, count)
	}
	for _, name := range []string{"key1", fmt.Sprint("key", count)} {
		if p, err := state.keys.known(sha256.Sum256([]byte(name))); p == nil || p.caller.Name != name {
			t.Errorf("%s: %v, %v", name, p, err)
		}
	}

	// A snapshot without these keys replaces the state.
	life := state.keys.ring.ofName("key1").caller.Life
	state.Machine = fsm.New()
	state.keys.Change(nil, true)
	if p, _ := state.keys.known(sha256.Sum256([]byte("key1"))); p != nil || life.Err() == nil {
		t.Error("a key outlives the state that held it")
	}
}

func TestRingExpires(t *testing.T) {
	r := newRing()
	keys := map[string]*logv1.ApiKey{"soon": testKey("soon", 100), "late": testKey("late", 200), "never": testKey("never", 0)}
	r.update(logv1.Auth_AUTH_ON, keys, 1)
	life := r.ofName("soon").caller.Life
	if due, next := r.expired(100); !slices.Equal(due, []string{"soon"}) || next != 200 {
		t.Fatalf("due %v, next %d", due, next)
	}
	r.update(logv1.Auth_AUTH_ON, map[string]*logv1.ApiKey{"soon": keys["soon"]}, 100)
	if p, ended := r.ofSecret(sha256.Sum256([]byte("soon"))); p != nil || ended != "soon" || life.Err() == nil {
		t.Errorf("an expired key: %v, %q, %v", p, ended, life.Err())
	}
	if due, _ := r.expired(100); len(due) != 0 || r.ofName("late").caller.Life.Err() != nil {
		t.Errorf("still due: %v", due)
	}
}

// TestPrefixNarrows: streams end when a key loses names, so that none keeps sending with the old prefix.
func TestPrefixNarrows(t *testing.T) {
	for _, c := range []struct {
		before, now string
		want        bool
	}{{"", "a_", true}, {"a_", "b_", true}, {"a_", "a_b", true}, {"a_b", "a_", false}, {"a_", "", false}, {"a_", "a_", false}} {
		if got := narrowed(&logv1.ApiKey{Prefix: c.before}, &logv1.ApiKey{Prefix: c.now}); got != c.want {
			t.Errorf("from %q to %q: %v", c.before, c.now, got)
		}
	}
}
