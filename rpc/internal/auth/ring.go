package auth

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/tidwall/btree"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// proof is a valid secret of a key, or the key itself for those who are known by its name. It does
// not change once it is in the ring.
type proof struct {
	caller access.Caller
	// expiresMs of the secret or of the key, whichever ends first; 0: never.
	expiresMs int64
	session   bool // of a browser
	end       context.CancelCauseFunc
	use       *KeyUse
}

func (p *proof) over(nowMs int64) bool { return p.expiresMs != 0 && nowMs >= p.expiresMs }

// heldKey is a valid key with the proofs of its valid secrets.
type heldKey struct {
	own     *proof
	secrets map[Digest]*proof
	// nextMs is when the key or one of these secrets expires first; 0: never.
	nextMs int64
}

type expiry struct {
	atMs int64
	name string
}

// ring indexes the valid keys and secrets. It is safe for concurrent use.
type ring struct {
	doubt func() error // see Keyring.doubt

	mu   sync.RWMutex
	auth logv1.Auth
	// anonymous callers send nothing, and certificates only a client, worker or viewer certificate.
	anonymous, certificates admission

	byName   map[string]heldKey
	bySecret map[Digest]*proof
	// ended secrets, with the names of their keys.
	ended    map[Digest]string
	expiries *btree.BTreeG[expiry]
}

func newRing() *ring {
	earlier := func(a, b expiry) bool { return cmp.Or(cmp.Compare(a.atMs, b.atMs), cmp.Compare(a.name, b.name)) < 0 }
	return &ring{
		byName: make(map[string]heldKey), bySecret: make(map[Digest]*proof), ended: make(map[Digest]string),
		expiries: btree.NewBTreeGOptions(earlier, btree.Options{NoLocks: true}),
	}
}

func (r *ring) mode() logv1.Auth {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.auth
}

// require sets who needs an API key, and ends the streams of those callers with cause.
func (r *ring) require(ofAnonymous, ofCertificates bool, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.anonymous.set(!ofAnonymous, cause)
	r.certificates.set(!ofCertificates, cause)
}

func (r *ring) ofName(name string) *proof {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.byName[name].own
}

// ofSecret returns the proof of a secret, or else the name of the key whose secret it once was.
func (r *ring) ofSecret(hash Digest) (p *proof, ended string) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if p := r.bySecret[hash]; p != nil {
		return p, ""
	}
	return nil, r.ended[hash]
}

// each visits the proof of every key.
func (r *ring) each(visit func(*proof)) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, held := range r.byName {
		visit(held.own)
	}
}

// expired returns the keys of which something has expired, and the next expiry after now, or 0.
func (r *ring) expired(nowMs int64) (names []string, nextMs int64) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	r.expiries.Scan(func(e expiry) bool {
		if e.atMs > nowMs {
			nextMs = e.atMs
			return false
		}
		names = append(names, e.name)
		return true
	})
	return names, nextMs
}

// update replaces keys by name; nil removes one. What is no longer valid ends, with the streams and
// the waiting calls that began with it.
func (r *ring) update(mode logv1.Auth, keys map[string]*logv1.ApiKey, nowMs int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.auth = mode
	for name, key := range keys {
		before, now := r.byName[name], heldKey{}
		delete(r.byName, name)
		r.expiries.Delete(expiry{before.nextMs, name})
		for hash, p := range before.secrets {
			if r.bySecret[hash] == p { // else another key of this update has taken it over
				delete(r.bySecret, hash)
			}
		}
		if key != nil {
			now = r.add(key, before, nowMs)
		}
		for hash, p := range before.secrets {
			r.remember(hash, name)
			p.endUnless(now.secrets[hash], r.doubt)
		}
		if before.own != nil {
			before.own.endUnless(now.own, r.doubt)
		}
	}
}

// add indexes what is valid of a key.
func (r *ring) add(key *logv1.ApiKey, before heldKey, nowMs int64) heldKey {
	name, now := key.GetName(), heldKey{secrets: make(map[Digest]*proof), nextMs: key.GetExpiresMs()}
	own := newProof(before.own, key, key.GetExpiresMs(), nil)
	for _, secret := range key.GetSecrets() {
		hash := Digest(secret.GetHash())
		p := newProof(before.secrets[hash], key, firstExpiry(key.GetExpiresMs(), secret.GetExpiresMs()), own.use)
		if p.over(nowMs) {
			r.remember(hash, name)
			continue
		}
		p.session = secret.GetSession()
		now.secrets[hash], r.bySecret[hash] = p, p
		now.nextMs = firstExpiry(now.nextMs, p.expiresMs)
		delete(r.ended, hash)
	}
	if own.over(nowMs) {
		return heldKey{}
	}
	now.own = own
	r.byName[name] = now
	if now.nextMs != 0 {
		r.expiries.Set(expiry{now.nextMs, name})
	}
	return now
}

// firstExpiry returns the earlier of two times, where 0 means never.
func firstExpiry(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// remember a secret that has ended. Beyond maxEnded it displaces an arbitrary one, whose holder then
// gets a less precise error.
func (r *ring) remember(hash Digest, name string) {
	if r.bySecret[hash] != nil {
		return
	}
	for other := range r.ended {
		if len(r.ended) < maxEnded {
			break
		}
		delete(r.ended, other)
	}
	r.ended[hash] = name
}

// newProof of a key. What began with the former one goes on with this one, unless the key may do less now. use is that of the key; nil: this is the key
// itself.
func newProof(former *proof, key *logv1.ApiKey, expiresMs int64, use *KeyUse) *proof {
	p := &proof{caller: access.Caller{Name: key.GetName(), Key: key}, expiresMs: expiresMs, use: use}
	for _, role := range key.GetRoles() {
		p.caller.Roles |= access.Role(1) << (role - logv1.Role_ROLE_VIEWER)
	}
	if former != nil && !narrowed(former.caller.Key, key) {
		p.caller.Life, p.end = former.caller.Life, former.end
	} else {
		p.caller.Life, p.end = context.WithCancelCause(context.Background())
	}
	if use == nil {
		if former != nil {
			p.use = former.use
		} else {
			p.use = newKeyUse()
		}
		p.use.limit(key)
	}
	return p
}

// endUnless another proof goes on where this one ends.
func (p *proof) endUnless(next *proof, doubt func() error) {
	if next == nil || next.caller.Life != p.caller.Life {
		p.end(&endOfKey{p.caller.Name, doubt})
	}
}

// narrowed tells whether a key may do less than before.
func narrowed(before, now *logv1.ApiKey) bool {
	if before == now {
		return false
	}
	lost := func(before, now []string) bool { // empty: every one
		return len(now) > 0 && (len(before) == 0 || slices.ContainsFunc(before, func(one string) bool { return !slices.Contains(now, one) }))
	}
	switch {
	case before.GetCreatedMs() != now.GetCreatedMs(): // another key of the same name
		return true
	case slices.ContainsFunc(before.GetRoles(), func(one logv1.Role) bool { return !slices.Contains(now.GetRoles(), one) }):
		return true
	case !strings.HasPrefix(before.GetPrefix(), now.GetPrefix()):
		return true
	case before.GetAllUsers() && !now.GetAllUsers():
		return true
	case !now.GetAllUsers() && slices.ContainsFunc(before.GetUsers(), func(one string) bool { return !slices.Contains(now.GetUsers(), one) }):
		return true
	}
	return lost(before.GetQueues(), now.GetQueues()) || lost(before.GetKinds(), now.GetKinds())
}
