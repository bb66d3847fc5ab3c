package cluster

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/archive"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Where a restore takes the API keys, the auth mode and the audit trail from.
const (
	KeysFromCluster = "cluster"
	KeysFromBackup  = "backup"
)

// RestoredKeys says what a restore does to the API keys, the auth mode and the audit trail.
type RestoredKeys struct {
	// From is KeysFromCluster or KeysFromBackup.
	From string `json:"from"`
	// The auth mode (off, warn or on) before and after the restore, and in the backup.
	AuthBefore string `json:"auth_before"`
	AuthAfter  string `json:"auth_after"`
	AuthBackup string `json:"auth_backup"`
	// CertificatesNeedKey is true if the restore turns that setting on. No restore turns it off.
	CertificatesNeedKey bool `json:"certificates_need_key,omitempty"`
	// Names of keys, sorted. Added keys are only in the backup: they may have been revoked since.
	// Changed keys get other secrets, roles or limits.
	Added   []string `json:"added,omitempty"`
	Removed []string `json:"removed,omitempty"`
	Changed []string `json:"changed,omitempty"`
	// NoAdmin warns that the restore changes the keys or the mode, and leaves auth on with no valid
	// admin key.
	NoAdmin bool `json:"no_admin,omitempty"`
}

// Changes reports whether the restore changes a key, the auth mode or certificates_need_key.
func (k *RestoredKeys) Changes() bool {
	return k.AuthBefore != k.AuthAfter || k.CertificatesNeedKey || len(k.Added)+len(k.Removed)+len(k.Changed) > 0
}

// keySet holds the API keys and the auth mode of one state.
type keySet struct {
	auth logv1.Auth
	keys map[string]*logv1.ApiKey

	certificatesNeedKey bool
}

func keysOf(m *fsm.Machine) keySet {
	set := keySet{auth: max(m.Auth(), logv1.Auth_AUTH_OFF), keys: map[string]*logv1.ApiKey{}, certificatesNeedKey: m.CertificatesNeedKey()}
	m.Keys("", func(key *logv1.ApiKey) bool {
		set.keys[key.GetName()] = key
		return true
	})
	return set
}

func (s keySet) hasAdmin(nowMillis int64) bool {
	valid := func(expires int64) bool { return expires == 0 || expires > nowMillis }
	usable := func(secret *logv1.Secret) bool { return !secret.GetSession() && valid(secret.GetExpiresMs()) }
	for _, key := range s.keys {
		if slices.Contains(key.GetRoles(), logv1.Role_ROLE_ADMIN) && valid(key.GetExpiresMs()) && slices.ContainsFunc(key.GetSecrets(), usable) {
			return true
		}
	}
	return false
}

// chooseKeys sets in o whose keys and auth mode the restored state gets, and reports the changes.
// from is RestoreOptions.KeysFrom.
func chooseKeys(o *fsm.Reopening, current, backup keySet, from string, sameCluster bool) *RestoredKeys {
	k := &RestoredKeys{From: KeysFromBackup, AuthBefore: authName(current.auth), AuthBackup: authName(backup.auth)}
	if from == KeysFromCluster || from == "" && sameCluster {
		o.KeepKeys = true
		k.From, k.AuthAfter = KeysFromCluster, k.AuthBefore
		return k
	}
	after := backup.auth
	if from == "" && current.auth > after { // the modes are ordered: off, warn, on
		after, o.Auth = current.auth, current.auth
	}
	k.AuthAfter, k.CertificatesNeedKey = authName(after), backup.certificatesNeedKey && !current.certificatesNeedKey
	for _, name := range slices.Sorted(maps.Keys(backup.keys)) {
		if was := current.keys[name]; was == nil {
			k.Added = append(k.Added, name)
		} else if !sameKey(was, backup.keys[name]) {
			k.Changed = append(k.Changed, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(current.keys)) {
		if backup.keys[name] == nil {
			k.Removed = append(k.Removed, name)
		}
	}
	k.NoAdmin = k.Changes() && after == logv1.Auth_AUTH_ON && !backup.hasAdmin(o.NowMs)
	return k
}

// sameKey ignores what changes when a key is used or stored again.
func sameKey(a, b *logv1.ApiKey) bool {
	a = proto.CloneOf(a)
	a.LastUsedMs, a.Revision = b.GetLastUsedMs(), b.GetRevision()
	return proto.Equal(a, b)
}

func authName(a logv1.Auth) string { return strings.ToLower(strings.TrimPrefix(a.String(), "AUTH_")) }

// restoreNote is the audit record of a restore.
func restoreNote(h archive.Header, k *RestoredKeys) *logv1.Note {
	note := &logv1.Note{Action: "restore_snapshot"}
	about := func(key, value string) { note.About = append(note.About, &logv1.Param{Key: key, Value: value}) }
	about("keys_from", k.From)
	if k.AuthAfter != k.AuthBefore {
		about("auth", k.AuthBefore+" to "+k.AuthAfter)
	}
	if k.CertificatesNeedKey {
		about("certificates_need_key", "true")
	}
	count := func(key string, names []string) {
		if len(names) > 0 {
			about(key, strconv.Itoa(len(names)))
		}
	}
	count("keys_added", k.Added)
	count("keys_removed", k.Removed)
	count("keys_changed", k.Changed)
	about("index", strconv.FormatUint(h.Index, 10))
	about("cluster", named(h.ClusterID))
	return note
}
