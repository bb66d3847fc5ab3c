package scheduler

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
)

// Scope says which jobs a worker gets: of the kinds that it handles, and of the queues and users to
// which it is bound. It never changes. nil stands for every job.
type Scope struct {
	kinds, queues, users []string // each sorted, each name once; none: every one
	prefix               string   // of the names of its queues and users
	id                   ScopeID
}

// ScopeID is equal for equal scopes, on every node and after a restore. The zero value is that of
// nil.
type ScopeID [sha256.Size]byte

// NewScope returns the scope of these names, which may repeat; an empty list stands for every one,
// and nil is returned if all are empty.
func NewScope(kinds, queues, users []string) *Scope { return NewPrefixScope("", kinds, queues, users) }

// NewPrefixScope is NewScope for only those queues and users whose names have a prefix.
func NewPrefixScope(prefix string, kinds, queues, users []string) *Scope {
	if len(prefix)+len(kinds)+len(queues)+len(users) == 0 {
		return nil
	}
	s := &Scope{kinds: sortedSet(kinds), queues: sortedSet(queues), users: sortedSet(users), prefix: prefix}
	var text []byte
	for _, list := range [][]string{s.kinds, s.queues, s.users} {
		text = binary.AppendUvarint(text, uint64(len(list)))
		for _, name := range list {
			text = binary.AppendUvarint(text, uint64(len(name)))
			text = append(text, name...)
		}
	}
	s.id = sha256.Sum256(append(text, prefix...))
	return s
}

func sortedSet(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// ID of the scope.
func (s *Scope) ID() ScopeID {
	if s == nil {
		return ScopeID{}
	}
	return s.id
}

// Has reports whether a job of this queue, user and kind is for the worker.
func (s *Scope) Has(queue, user, kind string) bool { return s.HasPlace(queue, user) && s.HasKind(kind) }

// HasPlace reports whether a job of this queue and user is, if the worker handles its kind.
func (s *Scope) HasPlace(queue, user string) bool {
	return s == nil || strings.HasPrefix(queue, s.prefix) && strings.HasPrefix(user, s.prefix) &&
		among(s.queues, queue) && among(s.users, user)
}

// HasKind reports whether the worker handles this kind.
func (s *Scope) HasKind(kind string) bool { return s == nil || among(s.kinds, kind) }

func among(list []string, name string) bool {
	if len(list) == 0 {
		return true
	}
	_, found := slices.BinarySearchFunc(list, name, strings.Compare)
	return found
}

// Kinds lists the kinds in order; none for every kind. The list must not be changed.
func (s *Scope) Kinds() []string {
	if s == nil {
		return nil
	}
	return s.kinds
}

// Queues lists the queues in order; none for every queue. The list must not be changed.
func (s *Scope) Queues() []string {
	if s == nil {
		return nil
	}
	return s.queues
}

// Users lists the users in order; none for every user. The list must not be changed.
func (s *Scope) Users() []string {
	if s == nil {
		return nil
	}
	return s.users
}

// Prefix returns what the names of the scope's queues and users start with.
func (s *Scope) Prefix() string {
	if s == nil {
		return ""
	}
	return s.prefix
}

// view is a second board, with only those jobs in the lines that are in one scope. Workers with the
// same scope share it. So they get the next job as if the others did not wait, at the same cost.
type view struct {
	scope   *Scope
	board   *Board
	workers int // 0: it is kept for a worker that comes back
}

// viewKey is one name of what most narrows a scope: users, else queues, else kinds. So few views
// are looked at for a job. Scopes with only a prefix share one key.
type viewKey struct {
	of   byte
	name string
}

const (
	ofUser = iota
	ofQueue
	ofKind
	ofPrefix
)

var onlyPrefix = []string{""}

// narrowest names of a scope: its view stands under each of them.
func (s *Scope) narrowest() (of byte, names []string) {
	switch {
	case len(s.users) > 0:
		return ofUser, s.users
	case len(s.queues) > 0:
		return ofQueue, s.queues
	case len(s.kinds) == 0:
		return ofPrefix, onlyPrefix
	}
	return ofKind, s.kinds
}

// viewsFor are the lists with all views that have jobs like this in their lines, and others.
func (b *Board) viewsFor(queue, user, kind string) [4][]*view {
	if len(b.views) <= 2 { // cheaper than four lookups
		return [4][]*view{b.views}
	}
	return [4][]*view{b.viewsOf[viewKey{ofUser, user}], b.viewsOf[viewKey{ofQueue, queue}], b.viewsOf[viewKey{ofKind, kind}],
		b.viewsOf[viewKey{of: ofPrefix}]}
}

// maxIdleViews are kept without a worker, so that one that restarts often does not have its view
// built each time.
const maxIdleViews = 4

// everyJob is what ScopesFor and FindersOf return while no worker has a scope.
var everyJob = []*Scope{nil}

// AddWorker lets Next answer offers with this scope, until RemoveWorker was called as often. The
// first worker with it costs a step for each job in the lines of its queues and users; kindOf gives
// the kind of a job that waits.
func (b *Board) AddWorker(scope *Scope, kindOf func(JobID) string) {
	if scope == nil {
		return
	}
	b.kindOf = kindOf
	if v := b.viewOf(scope); v != nil {
		v.workers++
		return
	}
	v := &view{scope: scope, board: NewBoard(turnsOfBoard{b}, b.roll.mode), workers: 1}
	v.board.limits, v.board.holds, v.board.kept, v.board.roll.honorsModes = b.limits, b.holds, b.kept, b.roll.honorsModes
	for name, q := range b.queues { // in any order: a board does not depend on it
		if q.hasMode {
			v.board.SetMode(name, q.mode)
		}
		if q.closed {
			v.board.CloseQueue(name)
		}
		for user := range q.closedUsers {
			v.board.CloseUserIn(name, user)
		}
	}
	for name, number := range b.users {
		if b.roll.users.get(number).closed {
			v.board.CloseUser(name)
		}
	}
	b.roll.groups.each(func(_ uint32, g *group) bool {
		if scope.HasPlace(b.part(g).queue.name, b.roll.users.get(g.user).name) {
			g.jobs.each(&b.roll.jobs, byRank, func(s standing) {
				if len(scope.kinds) == 0 || scope.HasKind(kindOf(s.id)) {
					v.board.Add(b.inView(&s))
				}
			})
		}
		return true
	})
	b.views = append(b.views, v)
	of, names := scope.narrowest()
	for _, name := range names {
		key := viewKey{of, name}
		b.viewsOf[key] = append(b.viewsOf[key], v)
	}
}

// RemoveWorker is the opposite of AddWorker.
func (b *Board) RemoveWorker(scope *Scope) {
	if scope == nil {
		return
	}
	v := b.viewOf(scope)
	v.workers--
	if v.workers > 0 {
		return
	}
	// The one that became idle last stands last.
	b.views = append(slices.DeleteFunc(b.views, func(other *view) bool { return other == v }), v)
	idle := 0
	for _, v := range b.views {
		if v.workers == 0 {
			idle++
		}
	}
	if idle > maxIdleViews {
		b.dropView(slices.IndexFunc(b.views, func(v *view) bool { return v.workers == 0 }))
	}
}

func (b *Board) dropView(at int) {
	v := b.views[at]
	b.views = slices.Delete(b.views, at, at+1)
	of, names := v.scope.narrowest()
	for _, name := range names {
		key := viewKey{of, name}
		left := slices.DeleteFunc(b.viewsOf[key], func(other *view) bool { return other == v })
		if b.viewsOf[key] = left; len(left) == 0 {
			delete(b.viewsOf, key)
		}
	}
}

func (b *Board) viewOf(scope *Scope) *view {
	of, names := scope.narrowest()
	for _, v := range b.viewsOf[viewKey{of, names[0]}] {
		if v.scope.id == scope.id {
			return v
		}
	}
	return nil
}

// Scopes returns how many different scopes workers have, nil aside.
func (b *Board) Scopes() (n int) {
	for _, v := range b.views {
		if v.workers > 0 {
			n++
		}
	}
	return n
}

// HasWorker reports whether a worker has this scope.
func (b *Board) HasWorker(scope *Scope) bool {
	if scope == nil {
		return true
	}
	v := b.viewOf(scope)
	return v != nil && v.workers > 0
}

// ScopesFor lists the scopes of workers that such a job is for: nil, which stands for every job,
// first. The list must not be changed.
func (b *Board) ScopesFor(queue, user, kind string) []*Scope {
	if len(b.views) == 0 {
		return everyJob
	}
	list := everyJob
	for _, views := range b.viewsFor(queue, user, kind) {
		for _, v := range views {
			if v.workers > 0 && v.scope.Has(queue, user, kind) {
				list = append(list, v.scope) // everyJob has no room, so the first makes a copy
			}
		}
	}
	return list
}

// FindersOf is ScopesFor without the scopes whose workers would find nothing in this queue: of the
// user and size, or if any is set of every user, size and kind. It says nothing about lanes and
// exclusions.
func (b *Board) FindersOf(queue, user string, size Size, kind string, any bool) (list []*Scope) {
	finds := func(b *Board) bool {
		if any {
			return b.StandsIn(queue)
		}
		return b.StandsFor(queue, user, size)
	}
	if !finds(b) {
		return nil
	}
	if len(b.views) == 0 {
		return everyJob
	}
	lists := [4][]*view{b.views}
	if !any {
		lists = b.viewsFor(queue, user, kind)
	}
	list = []*Scope{nil}
	for _, views := range lists {
		for _, v := range views {
			if v.workers > 0 && finds(v.board) && (any || v.scope.Has(queue, user, kind)) {
				list = append(list, v.scope)
			}
		}
	}
	return list
}

// nextIn is Next for an offer with a scope.
func (b *Board) nextIn(offer Offer) (Pick, bool) {
	v := b.viewOf(offer.Scope)
	if v == nil {
		panic("scheduler: an offer has a scope that no worker has")
	}
	offer.Scope = nil
	pick, found := v.board.Next(offer)
	if found {
		s := b.inLines(pick.Job.ID).standing(pick.Job.ID)
		pick.Job = b.jobOf(&s)
	}
	return pick, found
}

// inView is a job of the lines as views know it: without its kind, coordinator and key.
func (b *Board) inView(s *standing) Job {
	g := b.group(s.group)
	p := b.part(g)
	return Job{ID: s.id, Queue: p.queue.name, User: b.roll.users.get(g.user).name, Priority: s.priority, Place: s.place, Size: p.size,
		Shape: p.shape}
}

// turnsOfBoard are the turns that a board knows at the time, those of a Preview too.
type turnsOfBoard struct{ b *Board }

func (t turnsOfBoard) Turn(line, user string) Fence { return t.b.turns.Turn(line, user) }

func (t turnsOfBoard) Account(line Line, user string) int64 { return accountOf(t.b.turns, line, user) }
