package scheduler

import (
	"cmp"
	"slices"
)

// The positions in Flow.Limits, by what a limit counts separately.
const (
	PerCluster = iota
	PerUser
	PerKey
)

// Flow is the part of a shape that concerns flow control.
type Flow struct {
	// Limits are names, of which some may be empty.
	Limits   [3]string
	Affinity string
}

// Gate names what a limit opens and closes: all its jobs if Whole, else those of one user or, with
// Key, those of one key of that user.
type Gate struct {
	Limit, User, Key string
	Whole            bool
}

// limit says for whom a limit is closed. A board and its views share it, so closing a whole limit
// costs the same however many users wait for it.
type limit struct {
	closed bool
	users  map[string]struct{}
}

func (l *limit) isClosedFor(user string) bool {
	if l == nil {
		return false
	}
	_, closed := l.users[user]
	return closed
}

// limitOf returns the record of a limit, made if it is new. It is kept until DropLimit.
func (b *Board) limitOf(name string) *limit {
	l := b.limits[name]
	if l == nil {
		l = &limit{users: map[string]struct{}{}}
		b.limits[name] = l
	}
	return l
}

// DropLimit forgets a limit that no waiting job names, and whose gates are all open.
func (b *Board) DropLimit(name string) { delete(b.limits, name) }

// SetGate closes or opens a gate, which may have no jobs yet. The work is constant for a whole limit,
// a step per group for a user, and logarithmic per backlog for a key.
func (b *Board) SetGate(g Gate, closed bool) {
	switch {
	case g.Key != "":
		b.setKey(g, closed)
	case g.Whole:
		if b.limitOf(g.Limit).closed = closed; closed {
			b.roll.shut.Insert(g.Limit)
		} else {
			b.roll.shut.Delete(g.Limit)
		}
	default:
		if users := b.limitOf(g.Limit).users; closed {
			users[g.User] = struct{}{}
		} else {
			delete(users, g.User)
		}
		b.refreshEverywhere(g.User)
	}
}

func (b *Board) refreshEverywhere(user string) {
	b.refreshNamed(user)
	for _, v := range b.views {
		v.board.refreshNamed(user)
	}
}

func (p *part) isLimitedFor(user string) bool {
	return p.line.limits[PerUser].isClosedFor(user) || p.board.isHeld(holder{user: user}, p.queue.name, p.uses.Flow)
}

// IsClosed reports what SetGate was last told of a gate.
func (b *Board) IsClosed(g Gate) bool {
	if g.Key != "" {
		k := b.keys[g]
		return k != nil && k.closed
	}
	l := b.limits[g.Limit]
	return l != nil && (g.Whole && l.closed || !g.Whole && l.isClosedFor(g.User))
}

// Admits reports whether a job stands and all its gates are open.
func (b *Board) Admits(id JobID) bool {
	e := b.inLines(id)
	if e == nil || len(b.limits) == 0 {
		return e != nil
	}
	g := b.group(e.group)
	return !g.limited && !b.part(g).line.isShut(nil)
}

func (b *Board) refreshNamed(name string) {
	if user, known := b.users[name]; known {
		b.refreshUser(user)
	}
}

// newStarLine returns the record of a shape.
func (b *Board) newStarLine(uses Shape) *starLine {
	line := &starLine{uses: uses}
	if uses.Flow != nil {
		for per, name := range uses.Flow.Limits {
			if name != "" {
				line.limits[per] = b.limitOf(name)
			}
		}
	}
	return line
}

// isShut reports whether a limit of the shape is closed as a whole. One may count as open.
func (l *starLine) isShut(but *limit) bool {
	return l.uses.Flow != nil && slices.ContainsFunc(l.limits[:], func(one *limit) bool { return one != nil && one != but && one.closed })
}

// Narrowing restricts an offer to some jobs.
type Narrowing struct {
	// Affinities, unless nil, are those of which a job must have one.
	Affinities []string
	// Limit, unless empty, is the limit per cluster that a job must have. Users then go by their
	// accounts under that limit, and the offer's chain must not contain Any.
	Limit string
	// Without lists limits per cluster that a job must not have.
	Without []string
}

func (n *Narrowing) has(f *Flow) bool {
	f = cmp.Or(f, &noFlow)
	limit := f.Limits[PerCluster]
	return (n.Affinities == nil || slices.Contains(n.Affinities, f.Affinity)) && (n.Limit == "" || n.Limit == limit) && !slices.Contains(n.Without, limit)
}

// takes reports whether the offer can take the jobs of a shape now.
func (s *search) takes(l *starLine) bool {
	lifted := s.lifted
	if shared := l.limits[PerCluster]; s.offer.Opens != nil && shared != nil && shared.closed && s.offer.Opens(l.uses.Flow.Limits[PerCluster]) {
		lifted = shared
	}
	return s.offer.Fits(&l.uses) && !l.isShut(lifted) && (s.offer.Only == nil || s.offer.Only.has(l.uses.Flow))
}
