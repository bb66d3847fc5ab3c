package auth

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/time/rate"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// maxEnded secrets are remembered after their end, and maxUnknown that never were any.
	maxEnded, maxUnknown = 4096, 4096
	// maxSeekers wait for news of keys.
	maxSeekers = 1000
	// looksPerSecond at the leader for keys that this node does not know, and how many may come at once.
	looksPerSecond, mostLooks = 2, 10
	seekTime                  = 10 * time.Second
	// repeatUseAfter is how long a node waits before it reports the use of the same key again.
	repeatUseAfter = 10 * time.Minute
)

// Digest of a secret, as the state has it.
type Digest [sha256.Size]byte

// keyState is where keys lie. *cluster.Node has it.
type keyState interface {
	View(func(*fsm.Machine))
	Auth(*fsm.Machine) logv1.Auth
	CertificatesNeedKey(*fsm.Machine) bool
	CaughtUp() bool
	KeysAreCurrent() bool
}

// Keyring knows the keys of this node's own state. It is safe for concurrent use.
type Keyring struct {
	life  context.Context
	node  string // id
	state keyState
	// catchUp returns once the state holds everything that was decided before.
	catchUp func(context.Context) error

	ring    *ring
	changed chan struct{} // tells Watch that the next expiry may be another one

	mu      sync.Mutex // orders refreshes, so that an older state never replaces a newer one
	seeking struct {
		sync.Mutex
		unknown map[Digest]struct{} // since the last change; nil: none yet
		next    *look
		waiting int
		running sync.WaitGroup
	}
	pace *rate.Limiter
}

// look at what the leader knows, for all who wait for it.
type look struct {
	done chan struct{}
	err  *connect.Error
}

// NewKeyring returns an empty keyring. Call Change to fill it.
func NewKeyring(life context.Context, node string, state keyState, catchUp func(context.Context) error) *Keyring {
	k := &Keyring{
		life: life, node: node, state: state, catchUp: catchUp, ring: newRing(), changed: make(chan struct{}, 1),
		pace: rate.NewLimiter(looksPerSecond, mostLooks),
	}
	k.ring.doubt = k.doubt
	return k
}

// Change reads the auth mode and the named keys from the state again, or all keys. It is called
// before anybody hears of the change, so what ends with a key ends first, and is not told that its
// session has. Its cost does not depend on the number of other keys.
func (k *Keyring) Change(names []string, all bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	keys := make(map[string]*logv1.ApiKey, len(names)) // nil: the key is gone
	if all {
		k.ring.each(func(p *proof) { keys[p.caller.Name] = nil })
	}
	var mode logv1.Auth
	var certificates bool
	k.state.View(func(m *fsm.Machine) {
		mode, certificates = k.state.Auth(m), k.state.CertificatesNeedKey(m)
		for _, name := range names {
			keys[name] = m.Key(name)
		}
		if all {
			m.Keys("", func(key *logv1.ApiKey) bool {
				keys[key.GetName()] = key
				return true
			})
		}
	})
	on := mode == logv1.Auth_AUTH_ON
	k.ring.require(on, on && certificates, lockout{k})
	k.ring.update(mode, keys, time.Now().UnixMilli())
	k.seeking.Lock()
	k.seeking.unknown = nil
	k.seeking.Unlock()
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// Watch for keys and secrets that expire, so that streams end with them.
func (k *Keyring) Watch() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	defer k.seeking.running.Wait()
	for {
		due, nextMs := k.ring.expired(time.Now().UnixMilli())
		if len(due) > 0 {
			k.Change(due, false)
		} else if nextMs != 0 {
			timer.Reset(min(time.Hour, max(time.Millisecond, time.Until(time.UnixMilli(nextMs)))))
		}
		select {
		case <-k.changed:
		case <-timer.C:
		case <-k.life.Done():
			return
		}
	}
}

func KeyEnded(name string) *connect.Error { return rpcerr.New(rpcerr.KeyEnded, "key", name) }

// find the proof of a secret; nil without an error: there is none. A key that this node does not know may have been made a moment ago at another node: then
// the leader is asked, rarely, for all who wait. patient: wait for that; else the answer may be that there is no such key.
func (k *Keyring) find(ctx context.Context, hash Digest, patient bool) (*proof, *connect.Error) {
	p, err := k.known(hash)
	if p != nil || err != nil {
		return p, err
	}
	if !k.isUnknown(hash) {
		if err := k.seek(ctx, patient); err != nil {
			return nil, err
		}
		if p, err := k.known(hash); p != nil || err != nil {
			return p, err
		}
		k.noteUnknown(hash)
	}
	return nil, nil
}

// known proof of a secret, or the error for one that has ended.
func (k *Keyring) known(hash Digest) (*proof, *connect.Error) {
	p, ended := k.ring.ofSecret(hash)
	if p != nil {
		if p.over(time.Now().UnixMilli()) {
			return nil, KeyEnded(p.caller.Name)
		}
		return p, nil
	}
	if ended != "" {
		return nil, KeyEnded(ended)
	}
	return nil, nil
}

// named key that another node names, which may know it a moment earlier.
func (k *Keyring) named(ctx context.Context, name string) (*proof, *connect.Error) {
	p := k.ring.ofName(name)
	if p == nil {
		if err := k.seek(ctx, true); err != nil {
			return nil, err
		}
		p = k.ring.ofName(name)
	}
	if p == nil || p.over(time.Now().UnixMilli()) {
		return nil, KeyEnded(name)
	}
	return p, nil
}

func (k *Keyring) isUnknown(hash Digest) bool {
	k.seeking.Lock()
	defer k.seeking.Unlock()
	_, unknown := k.seeking.unknown[hash]
	return unknown
}

func (k *Keyring) noteUnknown(hash Digest) {
	k.seeking.Lock()
	defer k.seeking.Unlock()
	if k.seeking.unknown == nil || len(k.seeking.unknown) >= maxUnknown {
		k.seeking.unknown = make(map[Digest]struct{})
	}
	k.seeking.unknown[hash] = struct{}{}
}

// seek returns once the state holds every key that was made before.
func (k *Keyring) seek(ctx context.Context, patient bool) *connect.Error {
	s := &k.seeking
	s.Lock()
	switch {
	case !patient && k.pace.Tokens() < 1:
		s.Unlock()
		return nil
	case s.waiting >= maxSeekers:
		s.Unlock()
		return rpcerr.After(rpcerr.Busy, time.Second, "node_id", k.node, "retry_ms", "1000")
	case s.next == nil:
		s.next = &look{done: make(chan struct{})}
		mine := s.next
		s.running.Go(func() { k.look(mine) })
	}
	mine := s.next
	s.waiting++
	s.Unlock()
	defer func() {
		s.Lock()
		s.waiting--
		s.Unlock()
	}()
	select {
	case <-mine.done:
		return mine.err
	case <-ctx.Done():
		return connect.NewError(connect.CodeCanceled, ctx.Err())
	}
}

// look at the leader once the pace allows it. Who comes from then on waits for another look.
func (k *Keyring) look(l *look) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(k.life, seekTime)
	defer cancel()
	_ = k.pace.Wait(ctx)
	k.seeking.Lock()
	k.seeking.next = nil
	k.seeking.Unlock()
	if err := k.catchUp(ctx); err != nil && !errors.As(err, &l.err) {
		l.err = rpcerr.New(rpcerr.TimedOut, "node_id", k.node, "doing", "looking up the API key")
	}
}

// UseOf a caller's key; nil: he has none.
func (k *Keyring) UseOf(c *access.Caller) *KeyUse {
	if c == nil || c.Key == nil {
		return nil
	}
	if p := k.ring.ofName(c.Name); p != nil {
		return p.use
	}
	return nil
}

// News are uses of keys that the leader does not know. told notes that it does.
func (k *Keyring) News() (uses []*v1.KeyUse, told func()) {
	var of []*KeyUse
	k.ring.each(func(p *proof) {
		last, before := p.use.lastMs.Load(), p.use.toldMs.Load()
		if last != 0 && last-before >= repeatUseAfter.Milliseconds() && len(uses) < fsm.MaxKeyUses {
			uses, of = append(uses, &v1.KeyUse{Name: p.caller.Name, AtMs: last}), append(of, p.use)
		}
	})
	return uses, func() {
		for i, use := range of {
			use.toldMs.Store(uses[i].GetAtMs())
		}
	}
}
