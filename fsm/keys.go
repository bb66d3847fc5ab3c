package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// API keys: who may call, and what he may do. See judge.go for what their limits mean. The keys of enqueue.go are idempotency keys.

// apiKeyLive is derived from an API key and its live sessions. It is kept while there is one of both.
type apiKeyLive struct {
	sessions []uint64 // rising
	slots    int64    // of their lanes together
	end      int64    // its entry in apiKeyEnds; 0: none
}

// ValidKeyName reports whether an API key may have this name.
func ValidKeyName(name string) bool {
	return len(name) >= 1 && len(name) <= MaxKeyNameBytes && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") == ""
}

// putKey makes a key or changes what it may do, and may give it another secret.
func (m *machine) putKey(p *logv1.PutKey, res *logv1.Result) {
	asked := p.GetKey()
	if res.Refusal = firstOf(m.checkAPIKey(asked), checkSecret(p.GetSecret()), within("former_expires_ms", &p.FormerExpiresMs, 0, mostMillis)); res.Refusal != nil {
		return
	}
	old, known := m.apiKeys.Get(asked.GetName())
	switch {
	case known && p.GetCreateOnly():
		res.Refusal = refuse(logv1.Reason_REASON_KEY_EXISTS, "key", asked.GetName())
	case !known && p.GetChangeOnly():
		res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_KEY, "key", asked.GetName())
	case !known && len(asked.GetRoles()) == 0:
		res.Refusal = invalid("roles", "none", "at least one role")
	case !known:
		res.Refusal = full("api_keys", int64(m.apiKeys.Len()), MaxAPIKeys)
	}
	if res.Refusal != nil {
		return
	}
	next := &logv1.ApiKey{Name: asked.GetName(), CreatedMs: m.wall, CreatedBy: m.batch.by}
	if known {
		next = copyKey(old)
	}
	if len(asked.GetRoles()) > 0 {
		next.Roles, next.Users, next.AllUsers, next.Queues, next.Kinds = asked.GetRoles(), sorted(asked.GetUsers()), asked.GetAllUsers(), sorted(asked.GetQueues()), sorted(asked.GetKinds())
		next.MaxSlots, next.CallsPerSecond, next.ExpiresMs = asked.GetMaxSlots(), asked.GetCallsPerSecond(), asked.GetExpiresMs()
		next.Description, next.Group, next.Prefix, next.Quota = asked.GetDescription(), asked.GetGroup(), asked.GetPrefix(), asked.GetQuota()
		next.AllowPause, next.AllowChildren = asked.GetAllowPause(), asked.GetAllowChildren()
		if grows := apiKeyBytes(next) - apiKeyBytes(old); grows > 0 && m.bytes+grows > m.settings.GetMaxStateBytes() {
			res.Refusal = refuse(logv1.Reason_REASON_STATE_FULL, "limit", "max_state_bytes", "value", decimal(m.bytes), "most", decimal(m.settings.GetMaxStateBytes()))
			return
		}
	}
	if next.Secrets, res.Refusal = m.secretsAfter(next.GetSecrets(), p); res.Refusal != nil {
		return
	}
	next.Revision = m.index<<revisionBits | uint64(m.batch.place)
	m.storeKey(old, next)
	m.recordKey(p, next)
	res.Value = &logv1.Result_Key{Key: &logv1.KeyResult{Key: next, Created: !known}}
}

// recordKey tells what a key may do now, and whether it got a secret. The session of a browser is none of an operator's acts.
func (m *machine) recordKey(p *logv1.PutKey, k *logv1.ApiKey) {
	switch {
	case p.GetSecret().GetSession():
	case len(p.GetKey().GetRoles()) == 0:
		m.record("rotate_key", "key", k.GetName())
	default:
		about := []string{"key", k.GetName(), "roles", roleNames(k.GetRoles())}
		for _, limit := range []struct {
			name string
			list []string
		}{{"users", k.GetUsers()}, {"queues", k.GetQueues()}, {"kinds", k.GetKinds()}} {
			if len(limit.list) > 0 {
				about = append(about, limit.name, someOf(limit.list))
			}
		}
		if k.GetAllUsers() {
			about = append(about, "users", "*")
		}
		if k.GetPrefix() != "" {
			about = append(about, "prefix", k.GetPrefix())
		}
		if k.GetAllowChildren() {
			about = append(about, "allow_children", "true")
		}
		if k.GetAllowPause() {
			about = append(about, "allow_pause", "true")
		}
		about = append(about, settingsOf(k.GetQuota().ProtoReflect(), "")...)
		m.record("put_key", about...)
	}
}

// secretsAfter a PutKey: those that are valid, and the new one. Of too many the oldest goes.
func (m *machine) secretsAfter(old []*logv1.Secret, p *logv1.PutKey) ([]*logv1.Secret, *logv1.Refusal) {
	var list []*logv1.Secret
	added := p.GetSecret()
	for _, s := range old {
		if isOver(s.GetExpiresMs(), m.wall) {
			continue
		}
		if added != nil && bytes.Equal(s.GetHash(), added.GetHash()) {
			added = nil // the same command again, or the same file
		} else if p.GetFormerExpiresMs() > 0 && (s.GetExpiresMs() == 0 || s.GetExpiresMs() > p.GetFormerExpiresMs()) {
			s = &logv1.Secret{Hash: s.GetHash(), Ending: s.GetEnding(), CreatedMs: s.GetCreatedMs(), ExpiresMs: p.GetFormerExpiresMs(), Session: s.GetSession()}
		}
		if !isOver(s.GetExpiresMs(), m.wall) {
			list = append(list, s)
		}
	}
	if added == nil {
		return list, nil
	}
	if owner, taken := m.secrets[digest(added.GetHash())]; taken && owner != p.GetKey().GetName() {
		return nil, invalid("secret", "..."+added.GetEnding(), "one that no other key has")
	}
	list = append(list, &logv1.Secret{Hash: added.GetHash(), Ending: added.GetEnding(), CreatedMs: m.wall, ExpiresMs: added.GetExpiresMs(), Session: added.GetSession()})
	left := mostSecrets
	if added.GetSession() {
		left = mostBrowsers
	}
	for at, s := range slices.Backward(list) {
		if s.GetSession() != added.GetSession() {
			continue
		}
		if left--; left < 0 { // at most one: the list was within the bounds
			return slices.Delete(list, at, at+1), nil
		}
	}
	return list, nil
}

// revokeKey ends a key with the sessions that it opened, or one of its secrets.
func (m *machine) revokeKey(r *logv1.RevokeKey, res *logv1.Result) {
	old, known := m.apiKeys.Get(r.GetName())
	if !known {
		res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_KEY, "key", r.GetName())
		return
	}
	var next *logv1.ApiKey
	if len(r.GetHash()) > 0 {
		next = copyKey(old)
		next.Secrets = slices.DeleteFunc(slices.Clone(old.GetSecrets()), func(s *logv1.Secret) bool { return bytes.Equal(s.GetHash(), r.GetHash()) })
	}
	m.storeKey(old, next)
	out := &logv1.KeyResult{Key: next}
	if next == nil {
		m.record("revoke_key", "key", r.GetName())
		if m.rules >= formatBounds {
			m.afterRevocation(old, out)
		}
	}
	res.Value = &logv1.Result_Key{Key: out}
}

// useKeys notes when keys were used last. It changes nothing else, and ignores keys that are gone.
func (m *machine) useKeys(u *logv1.UseKeys, res *logv1.Result) {
	if n := len(u.GetUses()); n > MaxKeyUses {
		res.Refusal = invalid("uses", decimal(int64(n)), "at most 1000")
		return
	}
	for _, use := range u.GetUses() {
		at := min(use.GetAtMs(), m.wall)
		if old, known := m.apiKeys.Get(use.GetName()); known && at > old.GetLastUsedMs() {
			next := copyKey(old)
			next.LastUsedMs = at
			m.apiKeys.Set(next.GetName(), next)
		}
	}
}

// storeKey puts a key in the place of the old one; nil: there is none. It keeps what is derived, and ends the sessions of a key that is over.
func (m *machine) storeKey(old, next *logv1.ApiKey) {
	if old != nil {
		m.bytes -= apiKeyBytes(old)
		for _, s := range old.GetSecrets() {
			delete(m.secrets, digest(s.GetHash()))
		}
	}
	m.keyChanged(cmp.Or(next, old).GetName())
	if next == nil {
		m.apiKeys.Delete(old.GetName())
		m.indexKey(old.GetName(), nil) // first: with its last session nothing is left of it
		m.endSessionsOf(old.GetName(), false)
		return
	}
	m.apiKeys.Set(next.GetName(), next)
	m.enlistKey(next)
	if over := isOver(next.GetExpiresMs(), m.wall); over || old != nil && narrows(old, next) {
		m.endSessionsOf(next.GetName(), !over)
	}
}

func (m *machine) keyChanged(name string) {
	m.batch.out.KeysChanged, m.batch.out.ChangedKeys = true, append(m.batch.out.ChangedKeys, name)
}

// enlistKey builds the derived parts of a key.
func (m *machine) enlistKey(k *logv1.ApiKey) {
	m.bytes += apiKeyBytes(k)
	for _, s := range k.GetSecrets() {
		m.secrets[digest(s.GetHash())] = k.GetName()
	}
	m.indexKey(k.GetName(), k)
}

// apiKey is what is derived of a key, made if it is new.
func (m *machine) apiKey(name string) *apiKeyLive {
	live := m.apiKeyLive[name]
	if live == nil {
		live = &apiKeyLive{}
		m.apiKeyLive[name] = live
	}
	return live
}

// indexKey sets when something of a key ends next: itself, or one of its secrets. nil: the key is gone.
func (m *machine) indexKey(name string, k *logv1.ApiKey) {
	live := m.apiKey(name)
	if end := nextEnd(k, m.wall); end != live.end {
		if live.end != 0 {
			m.apiKeyEnds.Delete(nameStamp{live.end, name})
		}
		if live.end = end; end != 0 {
			m.apiKeyEnds.Set(nameStamp{end, name})
		}
	}
	m.forgetKey(name, live)
}

func (m *machine) forgetKey(name string, live *apiKeyLive) {
	if !has(m.apiKeys, name) && len(live.sessions) == 0 {
		delete(m.apiKeyLive, name)
	}
}

// nextEnd is when something of a key ends after now; 0: nothing does.
func nextEnd(k *logv1.ApiKey, now int64) int64 {
	end := int64(0)
	note := func(at int64) {
		if at > now && (end == 0 || at < end) {
			end = at
		}
	}
	note(k.GetExpiresMs())
	for _, s := range k.GetSecrets() {
		note(s.GetExpiresMs())
	}
	return end
}

// isOver tells whether what expires at an instant has ended; 0: it never does.
func isOver(expires, now int64) bool { return expires != 0 && expires <= now }

// expireKeys ends the sessions of keys that expire. There is no bound for a batch: a key that is over must have no session after it. Secrets that
// expired stay until the key changes, so a clock that was wrong for a moment ends none for good.
func (m *machine) expireKeys() {
	for {
		first, ok := m.apiKeyEnds.Min()
		if !ok || first.at > m.wall {
			return
		}
		k, _ := m.apiKeys.Get(first.name)
		m.indexKey(first.name, k)
		if m.keyChanged(first.name); isOver(k.GetExpiresMs(), m.wall) {
			m.endSessionsOf(first.name, false)
		}
	}
}

// endSessionsOf a key at once, or its workers alone: these register anew, and are bound by what the key is now. What they run is given back, and not
// charged.
func (m *machine) endSessionsOf(key string, workers bool) {
	live := m.apiKeyLive[key]
	if live == nil {
		return
	}
	for _, id := range slices.Clone(live.sessions) {
		s, _ := m.sessions.Get(id)
		if workers && !s.worker {
			continue
		}
		for _, fence := range slices.Clone(m.live[id].fences) {
			m.giveBack(fence)
		}
		m.close(s, false)
		m.news(id)
	}
}

// ownSession counts a live session of a key.
func (m *machine) ownSession(s *session) {
	if !isKey(s.by) {
		return
	}
	live := m.apiKey(s.by)
	at, _ := slices.BinarySearch(live.sessions, s.id)
	live.sessions = slices.Insert(live.sessions, at, s.id)
	live.slots += slotsOf(s.lanes)
}

// disownSession is the opposite of ownSession.
func (m *machine) disownSession(s *session) {
	if !isKey(s.by) {
		return
	}
	live := m.apiKeyLive[s.by]
	at, _ := slices.BinarySearch(live.sessions, s.id)
	live.sessions = slices.Delete(live.sessions, at, at+1)
	live.slots -= slotsOf(s.lanes)
	m.forgetKey(s.by, live)
}

func slotsOf(lanes []*logv1.Lane) (n int64) {
	for _, l := range lanes {
		n += int64(l.GetSlots())
	}
	return n
}

// isKey tells the name of a key from "certificate:NAME", "socket:USER" and nobody.
func isKey(by string) bool { return by != "" && strings.IndexByte(by, ':') < 0 }

// keyName returns the sender if it is an API key, else "".
func keyName(by string) string {
	if isKey(by) {
		return by
	}
	return ""
}

// copyKey is a shallow copy: messages must not be copied by assignment.
func copyKey(k *logv1.ApiKey) *logv1.ApiKey {
	return &logv1.ApiKey{Name: k.Name, Roles: k.Roles, Users: k.Users, AllUsers: k.AllUsers, Queues: k.Queues, Kinds: k.Kinds, MaxSlots: k.MaxSlots,
		CallsPerSecond: k.CallsPerSecond, ExpiresMs: k.ExpiresMs, Description: k.Description, Group: k.Group, Secrets: k.Secrets, CreatedMs: k.CreatedMs,
		CreatedBy: k.CreatedBy, LastUsedMs: k.LastUsedMs, Revision: k.Revision, Prefix: k.Prefix, Quota: k.Quota, NewUsers: k.NewUsers,
		NewUsersSinceMs: k.NewUsersSinceMs, AllowPause: k.AllowPause, AllowChildren: k.AllowChildren}
}

// sorted names, each once. The list of the command stays as it is.
func sorted(names []string) []string {
	list := slices.Clone(names)
	slices.Sort(list)
	return slices.Compact(list)
}

func apiKeyBytes(k *logv1.ApiKey) int64 {
	if k == nil {
		return 0
	}
	n := apiKeyOverhead + len(k.Name) + len(k.Description) + len(k.Group) + len(k.Prefix) + len(k.CreatedBy) + apiSecretOverhead*len(k.Secrets)
	for _, list := range [][]string{k.Users, k.Queues, k.Kinds} {
		for _, name := range list {
			n += apiKeyValueOverhead + len(name)
		}
	}
	return int64(n)
}

func (m *machine) checkAPIKey(k *logv1.ApiKey) *logv1.Refusal {
	if !ValidKeyName(k.GetName()) {
		return invalid("name", k.GetName(), "1 to 64 of a-z 0-9 . _ -")
	}
	for i, r := range k.GetRoles() {
		if r < logv1.Role_ROLE_VIEWER || r > logv1.Role_ROLE_ADMIN || i > 0 && r <= k.GetRoles()[i-1] {
			return invalid("roles", decimal(int64(r)), "viewer, client, worker, operator, admin, in this order, each once")
		}
	}
	for _, one := range []struct {
		field string
		names []string
		least int
	}{{"users", k.GetUsers(), 0}, {"queues", k.GetQueues(), 1}, {"kinds", k.GetKinds(), 1}} {
		if n := len(one.names); n > MaxKeyValues {
			return invalid(one.field, decimal(int64(n)), "at most 1000")
		}
		for _, name := range one.names {
			if bad := checkText(one.field, name, one.least, mostName); bad != nil {
				return bad
			}
		}
	}
	return firstOf(within("max_slots", &k.MaxSlots, 0, mostMillis), within("calls_per_second", &k.CallsPerSecond, -1, mostMillis),
		within("expires_ms", &k.ExpiresMs, 0, mostMillis), checkText("description", k.GetDescription(), 0, MaxDescriptionBytes),
		checkText("group", k.GetGroup(), 0, mostName), m.checkPrefix(k), checkAllowPause(k), checkAllowChildren(k),
		keyQuotaBounds.check(k.GetQuota().ProtoReflect()))
}

func (m *machine) checkPrefix(k *logv1.ApiKey) *logv1.Refusal {
	switch prefix := k.GetPrefix(); {
	case prefix == "":
	case !validPrefix(m.rules, prefix):
		return invalid("prefix", prefix, "at most 32 letters, digits and underscores")
	case hasRole(k, logv1.Role_ROLE_OPERATOR):
		return invalid("prefix", prefix, "none on an operator or admin key")
	}
	return nil
}

// checkSecret: nil is none.
func checkSecret(s *logv1.Secret) *logv1.Refusal {
	if s == nil {
		return nil
	}
	if n := len(s.GetHash()); n != len(digest{}) {
		return invalid("secret", decimal(int64(n))+" bytes", "a SHA-256")
	}
	return firstOf(checkText("ending", s.GetEnding(), 0, mostEndingBytes), within("expires_ms", &s.ExpiresMs, 0, mostMillis))
}

func checkAuth(a logv1.Auth) *logv1.Refusal {
	if a < 0 || a > logv1.Auth_AUTH_ON {
		return invalid("auth", decimal(int64(a)), "off, warn or on")
	}
	return nil
}

func (m *machine) Key(name string) *logv1.ApiKey {
	k, _ := m.apiKeys.Get(name)
	return k
}

func (m *machine) KeyEnded(k *logv1.ApiKey) bool { return k == nil || isOver(k.GetExpiresMs(), m.wall) }

func (m *machine) KeyOf(hash [32]byte) (*logv1.ApiKey, *logv1.Secret) {
	name, known := m.secrets[hash]
	if !known {
		return nil, nil
	}
	k, _ := m.apiKeys.Get(name)
	for _, s := range k.GetSecrets() {
		if digest(s.GetHash()) == hash && !isOver(s.GetExpiresMs(), m.wall) && !m.KeyEnded(k) {
			return k, s
		}
	}
	return nil, nil
}

func (m *machine) Keys(after string, visit func(*logv1.ApiKey) bool) {
	m.apiKeys.Ascend(after, func(name string, k *logv1.ApiKey) bool { return name == after || visit(k) })
}

func (m *machine) KeyUsage(name string) *logv1.KeyQuota {
	if k, _ := m.apiKeys.Get(name); k == nil || hasRole(k, logv1.Role_ROLE_OPERATOR) {
		return nil
	}
	held := m.ledger.keys.get(name)
	newUsers, _ := m.newUsersOf(name)
	return &logv1.KeyQuota{
		MaxJobs: held[heldJobs], MaxBytes: held[heldJobBytes] + m.extras.bytesOf(extrasHolder{byKey, name}),
		MaxIdempotencyKeys: held[heldIdempotencyKeys], MaxQueues: held[heldQueues],
		MaxSchedules: held[heldSchedules], MaxSessions: held[heldSessions], MaxUsers: held[heldUsers], MaxNewUsersPerMinute: newUsers,
	}
}

func (m *machine) Auth() logv1.Auth {
	switch {
	case m.settings.GetAuth() != logv1.Auth_AUTH_UNSPECIFIED:
		return m.settings.GetAuth()
	case m.clusterID != "" || m.rules >= 7:
		return logv1.Auth_AUTH_OFF
	}
	return logv1.Auth_AUTH_UNSPECIFIED
}

func (m *machine) HeldBy(key string) (jobs []JobID) {
	live := m.apiKeyLive[key]
	if live == nil {
		return nil
	}
	for _, id := range live.sessions {
		for _, fence := range m.live[id].fences {
			c, _ := m.claims.Get(fence)
			jobs = append(jobs, JobID(c.job))
		}
	}
	return jobs
}

func (m *machine) SessionBy(id SessionID) string {
	s, _ := m.sessions.Get(uint64(id))
	if s == nil {
		return ""
	}
	return s.by
}
