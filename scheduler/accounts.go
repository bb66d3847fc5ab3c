package scheduler

// Line names an order of users that has accounts: a queue or Any, or with a Limit the jobs of a
// queue that have this limit per cluster.
type Line struct{ Name, Limit string }

// Accounts may be implemented by the Turns of a board; else every account is 0. After a change the
// caller calls Board.Charged.
type Accounts interface {
	// Account returns what a user has used in a line. The lowest goes first.
	Account(line Line, user string) int64
}

func accountOf(turns Turns, line Line, user string) int64 {
	if accounts, ok := turns.(Accounts); ok {
		return accounts.Account(line, user)
	}
	return 0
}

// heapKind says which of its part's heaps a userHeap is.
type heapKind uint8

const (
	ownHeap heapKind = iota
	starHeap
	limitHeap
)

// limitMode is the mode of every limitHeap.
var limitMode = Share

// rank is what a group needs in heaps that go by accounts or kept turns. It lies beside the groups, so
// that a board without such heaps has none.
type rank struct {
	accounts [3]int64 // by heapKind
	at       int32    // in part.scarce
	keptAt   [2]int32 // in part.kept, plus 1
}

func (b *Board) rankOf(number uint32) *rank {
	if missing := int(number) + 1 - len(b.ranks); missing > 0 {
		b.ranks = append(b.ranks, make([]rank, missing)...)
	}
	return &b.ranks[number]
}

func (p *part) hasSharedLimit() bool { return p.line.limits[PerCluster] != nil }

// loadAccounts asks for the accounts by which the heaps of a part order a group.
func (p *part) loadAccounts(number uint32) {
	b := p.board
	load := func(kind heapKind, line Line) {
		b.rankOf(number).accounts[kind] = accountOf(b.turns, line, b.roll.users.get(b.group(number).user).name)
	}
	if p.queue.mode == Share {
		load(ownHeap, Line{Name: p.queue.name})
	}
	if b.roll.mode == Share {
		load(starHeap, Line{Name: Any})
	}
	if p.hasSharedLimit() {
		load(limitHeap, Line{p.queue.name, p.uses.Flow.Limits[PerCluster]})
	}
}

// reorder rebuilds a heap of the part after its mode changed.
func (p *part) reorder(line *userHeap) {
	if *line.order.mode == Share {
		for _, item := range line.items {
			p.loadAccounts(item.number)
		}
	}
	line.rebuild()
}

// Charged says that a user's account in a line has changed.
func (b *Board) Charged(line Line, userName string, account int64) {
	for _, v := range b.views {
		v.board.Charged(line, userName, account)
	}
	user, known := b.users[userName]
	if !known {
		return
	}
	if line.Name == Any {
		for number := b.roll.users.get(user).groups; number != none; number = b.group(number).next {
			if g := b.group(number); !g.isClosed() && b.roll.mode == Share {
				b.ranks[number].accounts[starHeap] = account
				b.part(g).star.fix(b.spots[number].star)
				b.part(g).settle()
			}
		}
		return
	}
	q := b.queues[line.Name]
	if q == nil || line.Limit == "" && q.mode != Share {
		return
	}
	for _, p := range q.parts {
		switch number := b.find(p, user); {
		case number == none || b.group(number).isClosed(): // it asks when it opens
		case line.Limit == "":
			b.ranks[number].accounts[ownHeap] = account
			p.own.fix(b.spots[number].own)
		case p.hasSharedLimit() && p.uses.Flow.Limits[PerCluster] == line.Limit:
			b.ranks[number].accounts[limitHeap] = account
			p.scarce.fix(b.ranks[number].at)
		}
	}
}

// FirstUser returns the user whose turn it is in a line, whatever their jobs need. A closed queue or
// whole limit does not hide the users of its own line: it blocks them all alike.
func (b *Board) FirstUser(line string) (name string, found bool) {
	var first candidate
	consider := func(h *userHeap) {
		if len(h.items) == 0 {
			return
		}
		if c := h.order.candidate(h.items[0]); first.best == nil || c.before(first, *h.order.mode) {
			first = c
		}
	}
	if line == Any {
		for _, of := range b.star {
			if p := of.top(); p != nil {
				consider(&p.star)
			}
		}
	} else if q := b.queues[line]; q != nil {
		for _, p := range q.parts {
			consider(&p.own)
		}
	}
	if first.best == nil {
		return "", false
	}
	return b.roll.users.get(first.user).name, true
}
