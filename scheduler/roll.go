package scheduler

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"
)

// Roll is who waits, in pages and trees that copy in O(1). The board works on one; a copy may be
// read on another goroutine while the board goes on, by one caller at a time.
//
// Queues (by part) are records of the board: a copy reads their names alone, which never change.
// Numbers of users, groups and parts are used again, so they say nothing.
//
// Jobs of coordinators, those that are held back too, lie in sequence besides. So questions about
// the lines (Tally, Ahead) know only what stands in them now; UsersIn, Sequence and Before know
// all.
//
// Invariant: groups are exactly those that jobs name; queues are exactly those that the board
// knows.
type Roll struct {
	mode   Mode // of the line "*", and of queues without a mode of their own
	queues btree.Map[string, queueState]
	parts  records[*part]
	users  records[user]
	groups records[group]
	jobs   jobs

	sequence *btree.BTreeG[*sequenced] // waiting jobs of coordinators, by coordinator, due time and id
	busy     btree.Set[string]         // closed coordinators

	keyed records[keyed]
	shut  btree.Set[string] // limits that are closed as a whole

	honorsModes bool // see Board.HonorQueueModes

	hasKept bool              // only in copies: some job has kept a turn
	views   map[ScopeID]*Roll // only in copies: of the jobs that workers with these scopes get
}

// queueState is what binds all jobs of a queue.
type queueState struct {
	mode    Mode
	hasMode bool
	closed  bool
}

func newRoll(mode Mode) Roll {
	return Roll{mode: mode, jobs: newJobs(), sequence: btree.NewBTreeGOptions(sequencedLess, btree.Options{NoLocks: true})}
}

// Roll returns a copy of the users and jobs that wait, in O(1). Don't call it while the board changes or another Roll runs.
func (b *Board) Roll() *Roll {
	r := &Roll{mode: b.roll.mode, queues: *b.roll.queues.Copy(), parts: b.roll.parts.copy(), users: b.roll.users.copy(),
		groups: b.roll.groups.copy(), jobs: b.roll.jobs.copy(), sequence: b.roll.sequence.Copy(), busy: *b.roll.busy.Copy(),
		keyed: b.roll.keyed.copy(), shut: *b.roll.shut.Copy(), honorsModes: b.roll.honorsModes, hasKept: len(b.kept) > 0}
	if len(b.views) > 0 {
		r.views = make(map[ScopeID]*Roll, len(b.views))
	}
	for _, v := range b.views {
		of := v.board.Roll()
		of.sequence, of.busy = r.sequence, r.busy // a coordinator looks at all jobs
		of.keyed, of.shut = r.keyed, r.shut
		r.views[v.scope.id] = of
	}
	return r
}

// Of returns who waits in a scope, as the board knew them when the roll was copied.
func (r *Roll) Of(scope *Scope) *Roll {
	if scope == nil {
		return r
	}
	return r.views[scope.id]
}

func (b *Board) noteQueue(q *queue) {
	b.roll.queues.Set(q.name, queueState{mode: q.mode, hasMode: q.hasMode, closed: q.closed})
}

// WaitingUser is a user who waits in a queue.
type WaitingUser struct {
	User   string
	Jobs   uint64
	Oldest JobID // its job that has waited longest

	oldest standing
}

// UsersIn returns the users who wait in a queue with names above after (empty: all), by name, at
// most limit; jobs that are held back count. It looks once at every waiting job.
func (r *Roll) UsersIn(queueName, after string, limit int) []WaitingUser {
	if limit <= 0 {
		return nil
	}
	type found struct {
		user   string
		holder uint32
		held   *sequenced // a job that is in no group; else nil
	}
	var all []found
	r.holders(queueName, func(name string, holder uint32) {
		if after == "" || name > after {
			all = append(all, found{user: name, holder: holder})
		}
	})
	r.heldBack(func(s *sequenced) {
		if s.job.Queue == queueName && (after == "" || s.job.User > after) {
			all = append(all, found{user: s.job.User, held: s})
		}
	})
	slices.SortFunc(all, func(a, b found) int { return cmp.Compare(a.user, b.user) })
	var users []WaitingUser
	asked := make([]int32, r.groups.next+r.keyed.next) // by holder: index of its user plus 1
	for _, f := range all {
		if n := len(users); n == 0 || users[n-1].User != f.user {
			if n == limit {
				break
			}
			users = append(users, WaitingUser{User: f.user})
		}
		if f.held != nil {
			users[len(users)-1].count(r.jobs.atArrival(standing{place: f.held.job.Place, id: f.held.job.ID}))
		} else {
			asked[f.holder] = int32(len(users))
		}
	}
	r.count(users, asked)
	return users
}

// holders visits the groups and the backlogs of keys in a queue, under one numbering.
func (r *Roll) holders(queueName string, visit func(user string, holder uint32)) {
	r.groups.each(func(number uint32, g *group) bool {
		if r.queueOf(g).name == queueName {
			visit(r.users.get(g.user).name, number)
		}
		return true
	})
	r.keyed.each(func(number uint32, k *keyed) bool {
		if k.job.Queue == queueName {
			visit(k.job.User, r.groups.next+number)
		}
		return true
	})
}

// count adds each job to the user that asked has for its holder, if any.
func (r *Roll) count(users []WaitingUser, asked []int32) {
	r.jobs.each(func(s *standing) {
		holder := s.group
		if holder == none {
			return
		}
		if !isGroup(holder) {
			holder = holder - heldByKey + r.groups.next
		}
		if asked[holder] > 0 {
			users[asked[holder]-1].count(r.jobs.atArrival(*s))
		}
	})
}

// OldestIn visits the job that has waited longest of each group of each of these users in a queue,
// and each of their jobs that is held back. It looks once at every waiting job.
func (r *Roll) OldestIn(queueName string, of func(user string) bool, visit func(user string, id JobID)) {
	var users []WaitingUser
	asked := make([]int32, r.groups.next+r.keyed.next) // by holder: index of its user plus 1
	r.holders(queueName, func(name string, holder uint32) {
		if of(name) {
			users = append(users, WaitingUser{User: name})
			asked[holder] = int32(len(users))
		}
	})
	r.count(users, asked)
	for _, u := range users {
		if u.Jobs > 0 { // the only job of an open key is in a group
			visit(u.User, u.Oldest)
		}
	}
	r.heldBack(func(s *sequenced) {
		if s.job.Queue == queueName && of(s.job.User) {
			visit(s.job.User, s.job.ID)
		}
	})
}

func (r *Roll) queueOf(g *group) *queue { return (*r.parts.get(g.part)).queue }

func (u *WaitingUser) count(s standing) {
	if u.Jobs == 0 || s.older(&u.oldest) {
		u.oldest, u.Oldest = s, s.id
	}
	u.Jobs++
}
