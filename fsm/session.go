package fsm

import (
	"slices"
	"sort"
	"strconv"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// session is what does not change with every call. Immutable once stored.
type session struct {
	id     uint64
	name   string
	nonce  uint64
	worker bool
	user   string // the worker serves this user alone; "": all
	lanes  []*logv1.Lane
	scope  *scheduler.Scope // which jobs the worker gets; its lanes and user narrow it further
	capacity
	draining        bool
	ended, replaced bool   // replaced => ended
	by              string // who opened it, as Command.by
	warm            uint32 // affinities that it keeps; 0: one
	resumable       bool   // it gets jobs that have checkpoints
}

// sessionLive is derived from a live session and its claims.
type sessionLive struct {
	session    *session // as in sessions
	pulse      *pulse   // as in pulses
	ownedUntil uint64   // the first snapshot that shares the pulse, counted from 1

	fences []uint64 // rising
	workerUse
	leases   []int64   // the lengths of those of its claims, sorted
	end      int64     // its entry in sessionEnds
	capacity *capacity // of the session
	hold     *hold     // nil: none
	tracks   []*track  // by queue and kind
	suspect  bool      // one of them has a pause
	holding  *holding  // of its API key; nil: none
	warmth   *warmth
}

// laneUse: 0 <= slots <= the lane's slots, memory <= the lane's memory if it has a limit.
type laneUse struct {
	slots  uint32
	memory uint64
}

type clientKey struct {
	name  string
	nonce uint64
}

// touch is hear for a caller that needs only the session.
func (m *machine) touch(id uint64) (*session, *logv1.Refusal) {
	live, refusal := m.hear(id)
	if refusal != nil {
		return nil, refusal
	}
	return live.session, nil
}

// hear records a request of a live session, or returns why the session is not live.
func (m *machine) hear(id uint64) (*sessionLive, *logv1.Refusal) {
	live := m.live[id]
	if live == nil {
		if old, known := m.ended.Get(id); known && old.replaced {
			return nil, refuse(logv1.Reason_REASON_SESSION_REPLACED)
		}
		return nil, refuse(logv1.Reason_REASON_SESSION_ENDED)
	}
	if live.pulse.heard != m.lease {
		m.ownPulse(live).heard = m.lease
		m.indexSession(live)
	}
	return live, nil
}

// replaceSession stores a changed copy of a live session.
func (m *machine) replaceSession(changed *session) {
	m.sessions.Set(changed.id, changed)
	m.live[changed.id].session = changed
}

// indexSession sets when the session ends: three times the longest lease of the cluster and of its claims after its last sign of life.
func (m *machine) indexSession(live *sessionLive) {
	longest := m.settings.GetLimits().GetLeaseMs()
	if n := len(live.leases); n > 0 {
		longest = max(longest, live.leases[n-1])
	}
	end := later(live.pulse.heard, leasesInSession*longest)
	if end == live.end {
		return
	}
	m.sessionEnds.Delete(stamp{live.end, live.session.id})
	m.sessionEnds.Set(stamp{end, live.session.id})
	live.end = end
}

// leasesUpTo counts the claims whose lease is at most this long.
func (live *sessionLive) leasesUpTo(lease int64) int {
	n := len(live.leases)
	if n == 0 || live.leases[n-1] <= lease {
		return n
	}
	return sort.Search(n, func(i int) bool { return live.leases[i] > lease })
}

func (m *machine) register(r *logv1.Register, res *logv1.Result) {
	if res.Refusal = m.checkRegister(r); res.Refusal != nil {
		return
	}
	k := m.batch.key
	if res.Refusal = outsidePrefix(k, "worker", r.GetName()); res.Refusal != nil {
		return
	}
	old, hasOld := m.byName[r.GetName()]
	var former *session
	if hasOld {
		former, _ = m.sessions.Get(old)
		if res.Refusal = mayTakeName(k, former); res.Refusal != nil {
			return
		}
		if former.nonce == r.GetNonce() && (k == nil || former.by == k.GetName()) {
			if m.existing(former, res); r.GetResumable() {
				m.markResumable(former)
			}
			return
		}
	}
	for _, id := range m.endedName[r.GetName()] {
		if s, _ := m.ended.Get(id); s.replaced && s.nonce == r.GetNonce() {
			res.Refusal = refuse(logv1.Reason_REASON_SESSION_REPLACED)
			return
		}
	}
	if !hasOld {
		if res.Refusal = m.roomForSession(true); res.Refusal != nil {
			if res.Refusal.GetReason() == logv1.Reason_REASON_QUOTA_EXCEEDED {
				m.addExpiry(res.Refusal, k, false)
			}
			return
		}
	}
	next := &session{name: r.GetName(), nonce: r.GetNonce(), worker: true, user: r.GetUser(), lanes: r.GetLanes(),
		capacity: capacityOf(r.GetMemoryBytes(), r.GetResources()), warm: r.GetWarm(), resumable: r.GetResumable()}
	if k != nil {
		if next.user, next.scope, res.Refusal = m.bind(k, r); res.Refusal != nil {
			return
		}
		if res.Refusal = m.roomForSlots(k, r.GetLanes(), former); res.Refusal != nil {
			return
		}
	}
	var fences []uint64
	if hasOld {
		fences = slices.Clone(m.live[old].fences)
	}
	m.replaceName(r.GetName(), r.GetNonce())
	if r.GetFormerGone() {
		for _, fence := range fences {
			m.lose(fence, byGone)
		}
	}
	if k == nil {
		next.scope = m.handled(r.GetKinds())
	}
	m.open(next, res)
}

// handled is the scope of a new worker by the kinds that it names; nil: it gets every kind. So it is before rules 6, and for a worker with one more
// scope than the board keeps: it gives back what it cannot run.
func (m *machine) handled(names []string) *scheduler.Scope {
	if m.batch.rules < 6 {
		return nil
	}
	scope := scheduler.NewScope(names, nil, nil)
	if !m.board.HasWorker(scope) && m.roomForScope() != nil {
		return nil
	}
	return scope
}

// kindOf a job that is not final.
func (m *machine) kindOf(id JobID) string {
	return m.jobs.Kind(uint64(id))
}

func (m *machine) openSession(o *logv1.OpenSession, res *logv1.Result) {
	if res.Refusal = checkText("name", o.GetName(), 0, mostName); res.Refusal != nil {
		return
	}
	if id, ok := m.byClient[clientKey{o.GetName(), o.GetNonce()}]; ok {
		s, _ := m.sessions.Get(id)
		if k := m.batch.key; k != nil && s.by != k.GetName() {
			res.Refusal = notYours(k, "session")
			return
		}
		m.existing(s, res)
		return
	}
	if res.Refusal = m.roomForSession(false); res.Refusal != nil {
		return
	}
	m.open(&session{name: o.GetName(), nonce: o.GetNonce()}, res)
}

func (m *machine) existing(s *session, res *logv1.Result) {
	if _, refusal := m.touch(s.id); refusal != nil {
		panic("broken invariant: a session in the index by name is not live")
	}
	res.Value = &logv1.Result_Session{Session: &logv1.SessionResult{Session: s.id, Fences: slices.Clone(m.live[s.id].fences), Existing: true,
		MemoryBytes: s.memory, Resources: s.declared, Lanes: s.lanes, ByKind: len(s.scope.Kinds()) > 0, HeartbeatMs: m.sessionHeartbeat()}}
}

func (m *machine) open(s *session, res *logv1.Result) {
	m.lastSession++
	s.id, s.by = m.lastSession, m.batch.by
	m.sessions.Set(s.id, s)
	m.pulses.Set(s.id, &pulse{heard: m.lease})
	m.enlist(s)
	m.ledger.countSession(s, 1)
	m.linkHolding(s, m.live[s.id])
	m.event(Event{Kind: SessionOpened, Session: SessionID(s.id), Worker: s.name, User: s.user})
	res.Value = &logv1.Result_Session{Session: &logv1.SessionResult{Session: s.id, Lanes: s.lanes, ByKind: len(s.scope.Kinds()) > 0,
		MemoryBytes: s.memory, Resources: s.declared,
		HeartbeatMs: m.sessionHeartbeat()}}
}

// enlist builds the derived parts of a live session.
func (m *machine) enlist(s *session) {
	p, _ := m.pulses.Get(s.id)
	m.live[s.id] = &sessionLive{session: s, pulse: p, workerUse: *idleWorker.clone(s), capacity: &s.capacity, end: -1}
	if s.isShared() {
		m.sharing++
	}
	m.indexSession(m.live[s.id])
	m.ownSession(s)
	if s.worker {
		m.byName[s.name] = s.id
		m.board.AddWorker(s.scope, m.kindOf)
		m.covers(s, 1)
	} else {
		m.byClient[clientKey{s.name, s.nonce}] = s.id
	}
}

// close ends a session; its claims live until their own end. Stored answers go.
func (m *machine) close(s *session, replaced bool) {
	m.dropPulse(m.live[s.id])
	m.sessionEnds.Delete(stamp{m.live[s.id].end, s.id})
	if s.worker {
		m.covers(s, -1)
		m.board.RemoveWorker(s.scope)
		delete(m.byName, s.name)
		m.batch.out.Rescan = true
	} else {
		delete(m.byClient, clientKey{s.name, s.nonce})
	}
	if s.isShared() {
		m.sharing--
	}
	m.endHold(s.id)
	m.dropTracks(s.id)
	m.setWarmth(s.id, nil)
	m.ledger.countSession(s, -1)
	m.disownSession(s)
	delete(m.live, s.id)
	m.sessions.Delete(s.id)
	stone := *s
	stone.ended, stone.replaced, stone.lanes, stone.scope, stone.capacity = true, replaced, nil, nil, capacity{}
	m.bury(&stone)
	kind := SessionEnded
	if replaced {
		kind = SessionReplaced
	}
	m.event(Event{Kind: kind, Session: SessionID(s.id), Worker: s.name, User: s.user})
}

func (m *machine) bury(s *session) {
	m.ended.Set(s.id, s)
	m.noteEnded(s)
	if m.ended.Len() <= mostEnded {
		return
	}
	_, first, _ := m.ended.PopMin()
	if !first.worker {
		return
	}
	list := m.endedName[first.name]
	if i := slices.Index(list, first.id); i >= 0 {
		list = slices.Delete(list, i, i+1)
	}
	if m.endedName[first.name] = list; len(list) == 0 {
		delete(m.endedName, first.name)
	}
}

func (m *machine) noteEnded(s *session) {
	if s.worker {
		list := m.endedName[s.name]
		at, _ := slices.BinarySearch(list, s.id)
		m.endedName[s.name] = slices.Insert(list, at, s.id)
	}
}

// replaceName ends the live worker of this name and marks all former ones: their name is taken. Former sessions of the same process
// (nonce) are not: it only came back, and may come back again.
func (m *machine) replaceName(name string, nonce uint64) {
	for _, id := range m.endedName[name] {
		if s, _ := m.ended.Get(id); !s.replaced && s.nonce != nonce && mayTakeName(m.batch.key, s) == nil {
			stone := *s
			stone.replaced = true
			m.ended.Set(id, &stone)
		}
	}
	if id, ok := m.byName[name]; ok {
		s, _ := m.sessions.Get(id)
		m.close(s, s.nonce != nonce) // else the process has another key now
		m.news(id)
	}
}

func (m *machine) drain(d *logv1.Drain, res *logv1.Result) {
	id, byName := d.GetSession(), d.GetSession() == 0
	if byName {
		var ok bool
		if id, ok = m.byName[d.GetName()]; !ok {
			res.Refusal = refuse(logv1.Reason_REASON_UNKNOWN_WORKER, "worker", d.GetName())
			return
		}
	}
	s, _ := m.sessions.Get(id)
	if !byName {
		if s, res.Refusal = m.touch(id); res.Refusal != nil {
			return
		}
	}
	if !s.worker {
		res.Refusal = refuse(logv1.Reason_REASON_NOT_A_WORKER)
		return
	}
	if s.draining == d.GetUndo() {
		m.covers(s, -1)
		changed := *s
		changed.draining = !d.GetUndo()
		m.replaceSession(&changed)
		m.covers(&changed, 1)
		m.batch.out.Rescan = true
		m.event(Event{Kind: WorkerDraining, Session: SessionID(id), Worker: s.name})
		if m.byOperator() && s.by != m.batch.by {
			m.record("drain", "worker", s.name, "undo", strconv.FormatBool(d.GetUndo()))
		}
		m.news(id)
	}
	res.Value = &logv1.Result_Drain{Drain: &logv1.DrainResult{Running: uint32(len(m.live[id].fences))}}
}

// deregister releases the claims of the session and ends it.
func (m *machine) deregister(id uint64, res *logv1.Result) {
	s, refusal := m.touch(id)
	if res.Refusal = refusal; refusal != nil {
		return
	}
	var statuses []logv1.ClaimStatus
	for _, fence := range slices.Clone(m.live[id].fences) {
		statuses = append(statuses, m.giveBack(fence))
	}
	m.close(s, false)
	m.recordDeregister(s)
	res.Value = &logv1.Result_Release{Release: &logv1.ReleaseResult{Statuses: statuses}}
}

type coverKey struct {
	queue, user string
	scope       scheduler.ScopeID
}

// covers counts what a worker serves, each queue once; a draining worker serves nothing.
func (m *machine) covers(s *session, by int) {
	if s.draining {
		return
	}
	for _, queue := range served(s) {
		key := coverKey{queue, s.user, s.scope.ID()}
		if m.cover[key] += by; m.cover[key] == 0 {
			delete(m.cover, key)
		}
		if by > 0 {
			m.servers.Set(server{key, s})
		} else {
			m.servers.Delete(server{key, s})
		}
	}
}

// served lists the queues of all lanes once; "*" stands for all.
func served(s *session) []string {
	var out []string
	for _, lane := range s.lanes {
		for _, name := range lane.GetChain() {
			if name == scheduler.Any {
				return []string{scheduler.Any}
			}
			if !slices.Contains(out, name) {
				out = append(out, name)
			}
		}
	}
	return out
}
