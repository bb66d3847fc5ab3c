package fsm

import (
	"strings"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Idempotency keys from before format version 10 stay in facts.keys until they expire. Newer ones are
// in facts.keyLog, which takes a sixth of the memory.

// keyOf is the name of the key in the table: a key belongs to its user. Neither holds a NUL.
func keyOf(n *logv1.NewJob) string {
	if n.GetIdempotencyKey() == "" {
		return ""
	}
	return n.GetUser() + "\x00" + n.GetIdempotencyKey()
}

// keyBytes is the size of a key in facts.keys.
func keyBytes(id string) int64 { return idempotencyKeyOverhead + 2*int64(len(id)) }

// newKeyBytes is what the key with this name adds to the state.
func (m *machine) newKeyBytes(id string) int64 {
	if m.rules < formatFull {
		return keyBytes(id)
	}
	return keyOwner{user: id[:strings.IndexByte(id, 0)]}.keyBytes()
}

func keyReused(n *logv1.NewJob) *logv1.Refusal {
	return refuse(logv1.Reason_REASON_KEY_REUSED, "key", n.GetIdempotencyKey(), "user", n.GetUser())
}

func (f *facts) idempotencyKeys() int64 { return int64(f.keys.Len() + f.keyLog.len()) }

// findKey returns the job of a key, or 0, and the start of the hash of the job's request.
func (f *facts) findKey(id string) (job uint64, hash []byte) {
	if k := f.keyLog.find(id); k != nil {
		return k.job, k.hash[:]
	}
	k, _ := f.keys.Get(id)
	return k.GetJob(), k.GetHash()
}

func (m *machine) addKey(n *logv1.NewJob, hash []byte, job uint64) {
	id := keyOf(n)
	if m.rules >= formatFull {
		owner := keyOwner{n.GetUser(), keyName(m.batch.by)}
		m.keyLog.add(owner, loggedKey{digest: digestOfKey(id), hash: requestSum(hash), job: job, madeMs: m.wall})
		m.bytes += m.ledger.countLoggedKeys(owner, 1)
		return
	}
	k := &logv1.KeyRecord{User: n.GetUser(), Key: n.GetIdempotencyKey(), Hash: hash, Job: job, MadeMs: m.wall}
	if m.rules >= 8 {
		k.By = keyName(m.batch.by)
	}
	m.keys.Set(id, k)
	m.ledger.countIdempotencyKey(id, k, 1)
	m.keyEnds.Set(nameStamp{later(m.wall, keyLife), id})
	m.bytes += keyBytes(id)
}

func (m *machine) dropKey(end nameStamp) {
	m.keyEnds.Delete(end)
	k, _ := m.keys.Delete(end.name)
	m.ledger.countIdempotencyKey(end.name, k, -1)
	m.bytes -= keyBytes(end.name)
}

func (f *facts) keyLifetime() int64 {
	return inherited(DefaultKeyLifetimeMs, f.settings.IdempotencyKeyLifetimeMs)
}

// nextKeyExpiry returns when the oldest key of the log expires.
func (f *facts) nextKeyExpiry() (atMs int64, ok bool) {
	if f.keyLog.len() == 0 {
		return 0, false
	}
	return later(f.keyLog.at(0).madeMs, f.keyLifetime()), true
}

func (m *machine) expireIdempotencyKeys() {
	runDue(m, m.keyEnds, m.wall, func(s nameStamp) int64 { return s.at }, m.dropKey)
	for done := 0; ; done++ {
		if at, ok := m.nextKeyExpiry(); !ok || at > m.wall {
			return
		}
		if done == mostTimers {
			m.batch.out.More = true
			return
		}
		m.bytes += m.ledger.countLoggedKeys(m.keyLog.dropOldest(), -1)
	}
}

// expectedKeys is how many keys there will be if the rate of the last hour continues.
func (f *facts) expectedKeys() int64 {
	period := min(keyRateMs, f.keyLifetime())
	return int64(f.keyLog.madeAfter(f.wall-period)) * (f.keyLifetime() / minutesMillis) / max(period/minutesMillis, 1)
}

// keyRateMs affects only alerts.
const keyRateMs = 3_600_000

// raiseKeyLimit replaces the default of the earlier formats, which every cluster stores.
func (f *facts) raiseKeyLimit() {
	if f.settings.GetMaxIdempotencyKeys() == defaultMaxIdempotencyKeys {
		f.settings = proto.CloneOf(f.settings)
		f.settings.MaxIdempotencyKeys = proto.Int64(raisedMaxIdempotencyKeys)
	}
}
