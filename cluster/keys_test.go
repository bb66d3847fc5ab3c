package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func (n *Node) authNow() (auth logv1.Auth) {
	n.View(func(m *fsm.Machine) { auth = n.Auth(m) })
	return auth
}

// TestAuthOfANewCluster: it begins with what its first node was told, and a node that starts again asks for keys before it has read its log.
func TestAuthOfANewCluster(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.Auth = logv1.Auth_AUTH_ON })
	n := w.leader()
	w.until("the cluster has a name", func() bool { id, _ := n.Cluster(); return id != "" })
	if got := n.authNow(); got != logv1.Auth_AUTH_ON || !n.HasKeys() {
		t.Errorf("auth %v, keys %v", got, n.HasKeys())
	}
	told := make(chan struct{}, 10)
	stop := n.WatchKeys(func() { told <- struct{}{} })
	off := logv1.Auth_AUTH_OFF
	set := func(auth *logv1.Auth) {
		t.Helper()
		command := &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{Auth: auth}}}}
		if result, err := n.Propose(w.limit(hangLimit), command); err != nil || result.GetRefusal() != nil {
			t.Fatal(err, result.GetRefusal())
		}
	}
	w.until("the mode is written down", func() bool { return strictIn(n) })
	set(&off)
	select {
	case <-told: // before the answer came
	default:
		t.Error("who watches keys was not told of the mode before its caller was")
	}
	stop()
	before := len(told)
	w.until("the mode is taken back", func() bool { return !strictIn(n) })
	on := logv1.Auth_AUTH_ON
	set(&on)
	if len(told) != before {
		t.Error("told after the end")
	}
	w.until("the mode is written down again", func() bool { return strictIn(n) })

	w.edit = func(c *Config) { c.Timing.Heartbeat, c.Timing.Election = time.Hour, time.Hour } // it does not lead
	dir := n.config.DataDir
	w.close(n)
	w.nodes[0] = w.open(dir, false)
	if got := w.nodes[0].authNow(); got != logv1.Auth_AUTH_ON {
		t.Errorf("a node that has not caught up says %v", got)
	}
}

// strictIn tells what a node has written down.
func strictIn(n *Node) bool {
	fresh := &Node{config: n.config}
	fresh.readStrict()
	return fresh.strict.Load()
}

// TestNoKeysBesideAFormerVersion: as long as a member knows no keys, callers need none and no command names its caller.
func TestNoKeysBesideAFormerVersion(t *testing.T) {
	w := newWorld(t, raftstore.WAL, 1, func(c *Config) { c.rules, c.Auth = KeyRules-1, logv1.Auth_AUTH_ON })
	n := w.leader()
	w.until("the cluster has a name", func() bool { id, _ := n.Cluster(); return id != "" })
	if got := n.authNow(); got != logv1.Auth_AUTH_OFF || n.HasKeys() {
		t.Errorf("auth %v, keys %v", got, n.HasKeys())
	}
}

// TestAuthBeforeTheClusterHasAnID: a script can turn auth on between the first election and the
// entry that names the cluster, after which nothing tells the API of the mode again.
func TestAuthBeforeTheClusterHasAnID(t *testing.T) {
	off, warn, on := logv1.Auth_AUTH_OFF, logv1.Auth_AUTH_WARN, logv1.Auth_AUTH_ON
	for _, c := range []struct{ configured, set, want logv1.Auth }{{0, on, on}, {off, warn, warn}, {on, warn, on}, {0, off, 0}} {
		n, m := &Node{config: Config{Auth: c.configured}}, fsm.New()
		set := &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{Auth: &c.set}}}}
		m.Apply(1, &logv1.Batch{Rules: fsm.Rules, NowMs: 1, MonotonicMs: 1, Leadership: 1, Commands: []*logv1.Command{set}})
		if got := n.Auth(m); got != c.want {
			t.Errorf("configured %v and set to %v: got %v, want %v", c.configured, c.set, got, c.want)
		}
	}
}

func TestCertificatesNeedKeyOnlyInANewCluster(t *testing.T) {
	flagged := func(c *Config) { c.Auth, c.CertificatesNeedKey = logv1.Auth_AUTH_ON, true }
	needKey := func(n *Node) (need bool) {
		n.View(func(m *fsm.Machine) { need = n.CertificatesNeedKey(m) })
		return need
	}
	named := func(t *testing.T, edit func(*Config)) (*world, *Node) {
		w := newWorld(t, raftstore.WAL, 1, edit)
		n := w.leader()
		w.until("the cluster has a name", func() bool { id, _ := n.Cluster(); return id != "" })
		return w, n
	}
	restart := func(w *world, edit func(*Config)) {
		dir := w.nodes[0].config.DataDir
		w.close(w.nodes[0])
		w.edit = edit
		w.nodes[0] = w.open(dir, false)
	}
	t.Run("new", func(t *testing.T) {
		w, n := named(t, flagged)
		w.until("the setting is written down", func() bool {
			fresh := &Node{config: n.config}
			fresh.readStrict()
			return fresh.strictCertificates.Load()
		})
		restart(w, func(c *Config) { c.Timing.Heartbeat, c.Timing.Election = time.Hour, time.Hour }) // it does not lead
		if !needKey(w.nodes[0]) {
			t.Error("a node that has not read its log admits certificates")
		}
	})
	t.Run("upgraded", func(t *testing.T) {
		w, n := named(t, func(c *Config) { c.Auth, c.rules = logv1.Auth_AUTH_ON, certificateRules-1 })
		set := &logv1.SetSettings{Settings: &logv1.Settings{CertificatesNeedKey: new(true)}}
		_, err := n.Propose(w.limit(hangLimit), &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: set}})
		if _, tooOld := errors.AsType[*RulesError](err); !tooOld {
			t.Errorf("setting it beside an older node: %v", err)
		}
		restart(w, flagged)
		n = w.leader()
		w.until("the format version is raised", func() bool { return n.rulesInForce() >= certificateRules })
		if w.propose(n, checkpoint()); needKey(n) {
			t.Error("the upgrade turned the setting on")
		}
	})
	t.Run("awaiting a restore", func(t *testing.T) {
		if _, n := named(t, func(c *Config) { flagged(c); c.AwaitRestore = true }); needKey(n) {
			t.Error("the setting is on, although the backup may not have it")
		}
	})
}

// noteStrict notices a new leader only at its next poll. Until then, a revoked key would get NOT_LEADER from it.
func TestOnlyAStoredAuthModeIsInDoubt(t *testing.T) {
	n := &Node{config: Config{DataDir: t.TempDir()}}
	if n.readStrict(); !n.authKnown.Load() {
		t.Error("a node without a stored auth mode doubts its state")
	}
	if err := os.WriteFile(filepath.Join(n.config.DataDir, strictFile), []byte(strictLine), 0o600); err != nil {
		t.Fatal(err)
	}
	if n.readStrict(); n.authKnown.Load() {
		t.Error("a node trusts a stored auth mode that may be outdated")
	}
}
