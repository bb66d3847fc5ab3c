package fsm

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"sort"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// keyLog holds idempotency keys, oldest first, in about 60 bytes each. All have the same lifetime, so
// they leave in that order too. Keys are numbered consecutively, and a key is never changed in place.
type keyLog struct {
	pages       []*[pageKeys]loggedKey
	first, next uint64 // the numbers of the oldest key, which is in pages[0], and of the next one
	// isCopy: the original may append to pages, and to the last page.
	isCopy bool

	index  *btree.Set[uint64]            // 32 bits of each key's digest, above the low 32 of its number
	owners *btree.Map[string, keysOwned] // by user, NUL, API key
}

const pageKeys = 512

type (
	// keyDigest stands for a user and a key. Nobody can find a collision with another user's key.
	keyDigest [16]byte
	// requestSum only reveals a client that reuses a key by mistake.
	requestSum [8]byte
)

type loggedKey struct {
	digest keyDigest
	hash   requestSum
	job    uint64
	madeMs int64
	owner  *keyOwner
}

// keyOwner is the user and the API key, if any, against which an idempotency key counts.
type keyOwner struct{ user, by string }

func (o keyOwner) id() string { return o.user + "\x00" + o.by }

func (o keyOwner) keyBytes() int64 { return keyDigestBytes + int64(len(o.user)) }

type keysOwned struct {
	*keyOwner // shared by all of them
	keys      int64
}

func newKeyLog() keyLog {
	return keyLog{index: new(btree.Set[uint64]), owners: new(btree.Map[string, keysOwned])}
}

func (l *keyLog) copy() keyLog {
	return keyLog{l.pages, l.first, l.next, true, l.index.Copy(), l.owners.Copy()}
}

func digestOfKey(id string) keyDigest {
	sum := sha256.Sum256([]byte(id))
	return keyDigest(sum[:])
}

func (d *keyDigest) entry(number uint64) uint64 {
	return uint64(binary.BigEndian.Uint32(d[:]))<<32 | uint64(uint32(number))
}

func (l *keyLog) len() int { return int(l.next - l.first) }

// at returns the key with this many older ones.
func (l *keyLog) at(i int) *loggedKey {
	i += int(l.first % pageKeys)
	return &l.pages[i/pageKeys][i%pageKeys]
}

// find returns nil if there is no key with this name.
func (l *keyLog) find(id string) (found *loggedKey) {
	if l.len() == 0 {
		return nil
	}
	digest := digestOfKey(id)
	from := digest.entry(0)
	l.index.Ascend(from, func(entry uint64) bool {
		if entry>>32 != from>>32 {
			return false
		}
		if k := l.at(int(uint32(entry) - uint32(l.first))); k.digest == digest {
			found = k
		}
		return found == nil
	})
	return found
}

// madeAfter counts the keys that were made after a time.
func (l *keyLog) madeAfter(ms int64) int {
	return l.len() - sort.Search(l.len(), func(i int) bool { return l.at(i).madeMs > ms })
}

// ownFrom replaces the pages from this one on with copies that nothing else reads.
func (l *keyLog) ownFrom(page int) {
	l.pages, l.isCopy = slices.Clone(l.pages), false
	for ; page < len(l.pages); page++ {
		own := *l.pages[page]
		l.pages[page] = &own
	}
}

func (l *keyLog) add(owner keyOwner, k loggedKey) {
	if l.isCopy {
		l.ownFrom(max(len(l.pages)-1, 0))
	}
	k.owner = l.countOwner(owner, 1)
	l.index.Insert(k.digest.entry(l.next))
	l.push(k)
}

// push appends a key without updating the trees.
func (l *keyLog) push(k loggedKey) {
	if l.next%pageKeys == 0 {
		l.pages = append(l.pages, new([pageKeys]loggedKey))
	}
	l.next++
	*l.at(l.len() - 1) = k
}

func (l *keyLog) dropOldest() keyOwner {
	k := l.at(0)
	l.index.Delete(k.digest.entry(l.first))
	if l.first++; l.first%pageKeys == 0 {
		l.pages = slices.Clone(l.pages[1:]) // or the array would keep the page alive
	}
	return *l.countOwner(*k.owner, -1)
}

func (l *keyLog) countOwner(owner keyOwner, by int64) *keyOwner {
	id := owner.id()
	owned, known := l.owners.Get(id)
	if !known {
		owned.keyOwner = &keyOwner{owner.user, owner.by}
	}
	if owned.keys += by; owned.keys == 0 {
		l.owners.Delete(id)
	} else {
		l.owners.Set(id, owned)
	}
	return owned.keyOwner
}

// setClock keeps the keys in order when the clock is set back: none was made after now.
func (l *keyLog) setClock(nowMs int64) {
	from := l.len() - l.madeAfter(nowMs)
	l.ownFrom((int(l.first%pageKeys) + from) / pageKeys)
	for i := from; i < l.len(); i++ {
		l.at(i).madeMs = nowMs
	}
}

func (l *keyLog) write(e *encoder) {
	r := &logv1.KeyRecord{}
	for i, more := 0, true; more && i < l.len(); i++ {
		k := l.at(i)
		r.User, r.By, r.Digest, r.Hash, r.Job, r.MadeMs = k.owner.user, k.owner.by, k.digest[:], k.hash[:], k.job, k.madeMs
		more = e.frame(kindKey, r)
	}
}

// keyLoader reads the keys of a snapshot. It builds the trees of the log once, at the end, which is
// several times faster than millions of insertions in random order.
type keyLoader struct {
	record logv1.KeyRecord
	owners map[keyOwner]*keysOwned
}

// load stores a record of kindKey.
func (d *keyLoader) load(f *facts, body []byte) error {
	r, err := decode(body, &d.record)
	l := &f.keyLog
	switch {
	case err != nil:
		return err
	case len(r.Digest) == 0:
		f.keys.Load(r.GetUser()+"\x00"+r.GetKey(), proto.CloneOf(r))
		return nil
	case f.rules < formatFull || len(r.Digest) != len(keyDigest{}) || len(r.Hash) != len(requestSum{}) || l.len() > 0 && l.at(l.len()-1).madeMs > r.MadeMs:
		return errors.New("the record of an idempotency key is invalid or out of order")
	}
	owned := d.owners[keyOwner{r.User, r.By}]
	if owned == nil {
		owned = &keysOwned{keyOwner: &keyOwner{r.User, r.By}}
		d.owners[*owned.keyOwner] = owned
	}
	owned.keys++
	l.push(loggedKey{keyDigest(r.Digest), requestSum(r.Hash), r.Job, r.MadeMs, owned.keyOwner})
	return nil
}

// finish must follow the last call of load.
func (d *keyLoader) finish(l *keyLog) {
	for owner, owned := range d.owners { // each alone, so the order does not show
		l.owners.Set(owner.id(), *owned)
	}
	entries := make([]uint64, l.len())
	for i := range entries {
		entries[i] = l.at(i).digest.entry(uint64(i))
	}
	slices.Sort(entries)
	for _, entry := range entries {
		l.index.Load(entry)
	}
}

// bytes is what the keys count in the bytes of the state.
func (l *keyLog) bytes() (n int64) {
	l.owners.Scan(func(_ string, o keysOwned) bool {
		n += o.keys * o.keyBytes()
		return true
	})
	return n
}
