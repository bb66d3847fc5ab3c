package cluster

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// KeyRules are the lowest that have API keys.
const KeyRules = 7

// keyWatches are told when keys change.
type keyWatches struct {
	mu   sync.Mutex
	list []*func(names []string, all bool)
}

func (k *keyWatches) tell(names []string, all bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, changed := range k.list {
		(*changed)(names, all)
	}
}

// WatchKeys calls changed whenever a key or the setting auth has changed in this node's own state, before anybody hears of it. The log waits meanwhile, so
// changed must be quick. It may look at the state. stop ends it.
func (n *Node) WatchKeys(changed func()) (stop func()) {
	return n.WatchKeyNames(func([]string, bool) { changed() })
}

// WatchKeyNames is WatchKeys with the names of the keys that changed, which are valid only during
// the call. If all is true, any key may have changed, as after a snapshot.
func (n *Node) WatchKeyNames(changed func(names []string, all bool)) (stop func()) {
	k, entry := &n.machine.keyWatches, &changed
	k.mu.Lock()
	defer k.mu.Unlock()
	k.list = append(k.list, entry)
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.list = slices.DeleteFunc(k.list, func(one *func([]string, bool)) bool { return one == entry })
	}
}

// Auth says whether callers need a key, as m has it, or as this node was told while its cluster has no id yet. m is this node's own state. A node that reads its
// log may have an old one: until it has caught up, callers need a key if they did when it ended.
func (n *Node) Auth(m *fsm.Machine) logv1.Auth {
	if n.strict.Load() {
		return logv1.Auth_AUTH_ON
	}
	if id, _ := m.ClusterID(); id == "" {
		if set := m.Auth(); set > logv1.Auth_AUTH_OFF { // an operator was faster than the naming of the cluster
			return max(set, n.config.Auth)
		}
		return n.config.Auth
	}
	return m.Auth()
}

// CertificatesNeedKey is Auth for the cluster setting certificates_need_key. It ignores the node's
// own configuration, which says nothing about a cluster that the node is joining.
func (n *Node) CertificatesNeedKey(m *fsm.Machine) bool {
	return n.strictCertificates.Load() || m.CertificatesNeedKey()
}

// KeysAreCurrent reports whether this node's keys and auth mode are recent enough for a final refusal.
// Without a leader, it may be cut off from a majority that has changed them.
func (n *Node) KeysAreCurrent() bool { return n.authKnown.Load() && n.CaughtUp() && n.leaderID() != "" }

// strictFile is in the data directory while callers need a key. It has strictCertificatesLine
// while callers with a certificate do too.
const (
	strictFile             = "auth-on"
	strictLine             = "callers need a key\n"
	strictCertificatesLine = "certificates need a key\n"
)

func (n *Node) readStrict() {
	text, err := os.ReadFile(filepath.Join(n.config.DataDir, strictFile))
	n.strict.Store(!errors.Is(err, fs.ErrNotExist))
	n.strictCertificates.Store(strings.Contains(string(text), strictCertificatesLine))
	n.authKnown.Store(!n.strict.Load()) // nothing overrides the state, so there is no need to wait for noteStrict
}

// strictText returns the content of strictFile, or "" if there is to be no such file.
func strictText(authOn, certificates bool) string {
	switch {
	case !authOn:
		return ""
	case certificates:
		return strictLine + strictCertificatesLine
	}
	return strictLine
}

// noteStrict writes down whether callers need a key, each time that it changes.
func (n *Node) noteStrict() {
	if n.WaitCaughtUp(n.life) != nil {
		return
	}
	changed := make(chan struct{}, 1)
	defer n.WatchKeys(func() { poke(changed) })()
	noted := strictText(n.strict.Swap(false), n.strictCertificates.Swap(false))
	n.machine.keyWatches.tell(nil, false)
	n.authKnown.Store(true)
	for {
		select {
		case <-changed:
		case <-n.life.Done():
			return
		}
		var text string
		n.View(func(m *fsm.Machine) { text = strictText(n.Auth(m) == logv1.Auth_AUTH_ON, n.CertificatesNeedKey(m)) })
		if text == noted {
			continue
		}
		path := filepath.Join(n.config.DataDir, strictFile)
		var err error
		if text != "" {
			err = durable.WriteFile(path, text)
		} else {
			err = durable.Remove(path)
		}
		if err != nil {
			n.log.Warn("could not save the auth mode to the data directory", "error", err)
			continue
		}
		noted = text
	}
}

// HasKeys tells whether the cluster, which this node leads, takes commands that say who sent them.
func (n *Node) HasKeys() bool {
	l := n.leading.Load()
	return l != nil && l.rules.Load() >= KeyRules
}

// AwaitKeyRules returns the error that storing this key would get because of the cluster's format
// version: a *RulesError, or ErrNotLeader.
func (n *Node) AwaitKeyRules(ctx context.Context, key *logv1.ApiKey) error {
	return n.AwaitRules(ctx, fsm.Needs(&logv1.Command{Op: &logv1.Command_PutKey{PutKey: &logv1.PutKey{Key: key}}}))
}

// youngIndex is above what the log of a cluster has when it gets its id, and below that of one that lived before clusters had ids.
const youngIndex = 1000

// young: this cluster is being made now, and no program relies on it yet.
func (n *Node) young() bool { return n.machine.applied() < youngIndex }
