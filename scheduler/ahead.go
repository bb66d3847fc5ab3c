package scheduler

import (
	"cmp"
	"maps"
	"slices"
)

// mostUsersAhead is how many users Standing names.
const mostUsersAhead = 10

// Assumption opens, for a question, what is closed on the board. The zero value opens nothing. A
// function is asked only for what is closed; nil answers no.
type Assumption struct {
	OpenQueue  func(queue string) bool
	OpenUser   func(user string) bool // in all queues, unless it is closed in one
	OpenUserIn func(queue, user string) bool
	// OpenGate is asked for whole limits and for users of a limit. The job itself always counts as
	// admitted by its limits.
	OpenGate func(Gate) bool
	// Share returns, for a line in the mode Share, a user's account, the least that it is after their
	// next claim, and what each claim adds. nil: such a line is counted like round robin.
	Share func(line, user string) (account, floor, step int64)
	// Turns are asked for the turn of the job's user when the job is not on the roll; else they may
	// be nil. After Board.HonorQueueModes they are required.
	Turns Turns
	// Kept returns what Board.SetKept was told. nil: no job has kept a turn.
	Kept func(line, user string) []Kept
	// Sized returns what a step of Share becomes for a job of a shape. nil: it stays.
	Sized func(step int64, uses *Shape) int64
}

func (as *Assumption) keptIn(line, user string) []Kept {
	if as.Kept == nil {
		return nil
	}
	return as.Kept(line, user)
}

func (as *Assumption) sized(step int64, uses *Shape) int64 {
	if as.Sized == nil {
		return step
	}
	return as.Sized(step, uses)
}

// UserAhead is a user with jobs that go first.
type UserAhead struct {
	User string
	Jobs uint64
}

// Standing is where a job stands for an offer.
type Standing struct {
	Line     string
	Position int // of the line in the offer's chain
	Mode     Mode
	// Claims by this offer come first, if the job of each ends before the next claim and nothing
	// else happens: no coordinator puts its next job into the lines, either.
	Claims uint64
	// UserPosition among the jobs of the user in this line that the offer may take, from 1;
	// UserWaiting is how many they are.
	UserPosition, UserWaiting uint64
	// Waiting jobs stand in the line that the offer may take, this one included.
	Waiting uint64
	// UsersAhead have jobs that go first in this line, perhaps the job's own; Users are the ten
	// with most of them, then by name.
	UsersAhead uint64
	Users      []UserAhead
	// Estimated: the line goes by run times, or a job in it or in an earlier one has a limit or an
	// affinity.
	Estimated bool
}

// Ahead returns how many claims by the offer come before the job. False: it never gets the job, as
// the chain does not name it, it does not fit, it is excluded, or it is closed. Whether a job that
// is not on the roll is closed for its user is for the caller to know. The offer's
// Filter is ignored.
func (t *Tally) Ahead(offer Offer, as Assumption) (Standing, bool) {
	if !offer.TakesJob(t.job) || slices.Contains(offer.Excluded, t.job.ID) {
		return Standing{}, false
	}
	position := slices.IndexFunc(offer.Chain, func(name string) bool { return name == t.job.Queue || name == Any })
	l := line{tally: t, offer: offer, as: as, name: offer.Chain[position], earlier: offer.Chain[:position]}
	if !l.jobIsOpen() {
		return Standing{}, false
	}
	s := l.standing()
	if q, _ := t.roll.queues.Get(t.job.Queue); l.name == Any && t.roll.honorsModes && !offer.OnlyUser && (q.hasMode || l.otherModes) {
		own := l
		own.name = t.job.Queue
		switch {
		case !l.otherQueues:
			s = own.standing()
		case s.Waiting > maxReplayedJobs || !l.standByReplay(&s):
			if inQueue := own.standing(); q.hasMode && inQueue.Claims > s.Claims {
				s = inQueue
			}
			s.Estimated = true
		}
	}
	s.Line, s.Position, s.Claims = l.name, position, s.Claims+l.first
	return s, true
}

// standing is where the job stands by the mode of the line, without the jobs of earlier lines.
func (l *line) standing() Standing {
	l.mode = l.tally.roll.mode
	if q, known := l.tally.roll.queues.Get(l.name); known {
		l.mode = q.mode
	}
	l.first = l.sumUp()
	s := Standing{Mode: l.mode, Estimated: l.flows || l.mode == Share && !l.offer.OnlyUser}
	l.stand(&s)
	return s
}

// line is the one line of an offer in which the job is found.
type line struct {
	tally   *Tally
	offer   Offer
	as      Assumption
	name    string
	earlier []string // lines that are tried before: their jobs all go first
	mode    Mode

	// What sumUp found:
	flows                   bool      // a job with a limit or an affinity
	first                   uint64    // jobs of earlier lines
	groups                  []uint32  // those in the line, up to maxReplayedJobs
	otherQueues, otherModes bool      // a queue besides the job's; one with its own mode
	ownFirst, ownKept       *standing // the best job of the job's user, and the best that has kept a turn
}

// place of a queue in the chain.
type place uint8

const (
	outside place = iota
	before        // in an earlier line
	inside        // in the line
)

// where says whether the jobs of a queue count, and how.
func (l *line) where(q *queue) place {
	if l.tally.stateOf(q).closed && (l.as.OpenQueue == nil || !l.as.OpenQueue(q.name)) {
		return outside
	}
	switch {
	case slices.Contains(l.earlier, q.name):
		return before
	case l.name == Any || l.name == q.name:
		return inside
	}
	return outside
}

// isOpen: the jobs of this group stand in the lines of their queue.
func (l *line) isOpen(g *group) bool {
	return (!g.closed || l.as.OpenUser != nil && l.as.OpenUser(l.tally.nameOf(g.user))) &&
		(!g.closedIn || l.as.OpenUserIn != nil && l.as.OpenUserIn(l.tally.roll.queueOf(g).name, l.tally.nameOf(g.user)))
}

// isAdmitted: the limits of this group are open.
func (l *line) isAdmitted(of *tallied) bool {
	flow := of.part.uses.Flow
	if flow == nil {
		return true
	}
	l.flows = true
	opens := func(g Gate) bool { return l.as.OpenGate != nil && l.as.OpenGate(g) }
	for _, name := range flow.Limits {
		if name != "" && l.tally.roll.shut.Contains(name) && !opens(Gate{Limit: name, Whole: true}) {
			return false
		}
	}
	return !of.group.limited || opens(Gate{Limit: flow.Limits[PerUser], User: l.tally.nameOf(of.group.user)})
}

func (l *line) jobIsOpen() bool {
	t := l.tally
	if q, known := t.roll.queues.Get(t.job.Queue); known && q.closed && (l.as.OpenQueue == nil || !l.as.OpenQueue(t.job.Queue)) {
		return false
	}
	for i := range t.groups {
		if g := t.groups[i].group; g != nil && g.user == t.own && t.roll.queueOf(g).name == t.job.Queue && !l.isOpen(g) {
			return false
		}
	}
	return true
}

// sumUp fills the sums of the users with the line, and counts the jobs of earlier lines.
func (l *line) sumUp() (first uint64) {
	t := l.tally
	clear(t.users)
	l.groups, l.ownFirst, l.ownKept = nil, &t.self, nil
	var last *queue
	var at place
	counted, uses := false, t.job.Uses() // of the job itself
	l.flows = uses.Flow != nil || slices.ContainsFunc(t.keyed, l.offer.names)
	for i := range t.groups {
		of := &t.groups[i]
		g := of.group
		if g == nil {
			continue
		}
		if of.part.queue != last {
			last, at = of.part.queue, l.where(of.part.queue)
		}
		if at == outside || !l.offer.Fits(&of.part.uses) || l.offer.OnlyUser && g.user != t.own || !l.isOpen(g) || !l.isAdmitted(of) {
			continue
		}
		if len(t.excluded) > 0 {
			of = t.without(of, t.excluded[uint32(i)], l.offer.Excluded)
		}
		if at == before {
			first += uint64(of.waiting)
			continue
		}
		turn := g.own
		if l.name == Any {
			turn = g.star
		}
		if g.user == t.own && of.part.uses.compare(&uses) == 0 && last.name == t.job.Queue {
			whole := *of
			whole.add(&t.self, &t.self)
			of, counted = &whole, true
		}
		l.merge(g.user, of, turn, &of.part.uses)
		l.note(uint32(i), of)
	}
	if !counted {
		alone := tallied{waiting: 1, best: t.self}
		l.merge(t.own, &alone, l.as.Turns.Turn(l.name, t.job.User), &uses)
	}
	l.merge(t.own, &t.sameKey, t.users[t.own].turn, &uses)
	return first
}

// note keeps what a replay needs to know of a group in the line.
func (l *line) note(number uint32, of *tallied) {
	if l.name != Any || of.waiting == 0 {
		return
	}
	if len(l.groups) < maxReplayedJobs {
		l.groups = append(l.groups, number)
	}
	if q := of.part.queue; q.name != l.tally.job.Queue {
		l.otherQueues, l.otherModes = true, l.otherModes || l.tally.stateOf(q).hasMode
	}
}

// merge adds a group to the sum of its user.
func (l *line) merge(user uint32, of *tallied, turn Fence, uses *Shape) {
	if of.waiting == 0 {
		return
	}
	s, due := &l.tally.users[user], due{turn: turn, oldest: of.best}
	if l.mode != FIFO && !l.offer.OnlyUser && l.tally.roll.hasKept {
		if turn, kept := keptBy(l.as.keptIn(l.name, l.tally.nameOf(user)), &of.best); kept {
			due.turn, due.kept = turn, true
		}
	}
	if s.waiting == 0 || due.before(&s.due) {
		s.due, s.uses = due, uses
	}
	s.waiting += of.waiting
	s.ahead += of.ahead
	if user != l.tally.own {
		return
	}
	if of.best.ahead(l.ownFirst) {
		l.ownFirst = &of.best
	}
	if due.kept && (l.ownKept == nil || of.best.ahead(l.ownKept)) {
		l.ownKept = &of.best
	}
}

// due is what decides a user's position in the first round.
type due struct {
	turn   Fence
	kept   bool
	oldest standing // of the best jobs of the groups with this turn
}

func (d *due) before(other *due) bool {
	if d.turn != other.turn {
		return d.turn < other.turn
	}
	if d.kept != other.kept {
		return other.kept
	}
	return d.oldest.older(&other.oldest)
}

// stand works out what goes first in the line. By rank, in fifo and for a worker of one user:
// whatever is ahead of the job. In round robin a user is served again only after all others that
// wait. So by the time the job's user is served for the (r+1)th time, r being its jobs that are
// ahead, each other user was served r times, and once more if it stands ahead now, or has no jobs
// left:
//
//	claims ahead = r + sum over the other users v of min(jobs of v, r + [v stands ahead now])
//
// A kept turn changes only who stands ahead now, and which job its user starts first.
func (l *line) stand(s *Standing) {
	t := l.tally
	own := &t.users[t.own]
	if kept := l.ownKept; kept != nil && kept.priority == l.ownFirst.priority {
		if kept.id == t.self.id {
			own.ahead = 0
		} else if t.self.ahead(kept) {
			own.ahead++
		}
	}
	s.UserPosition, s.UserWaiting = uint64(own.ahead)+1, uint64(own.waiting)
	for i := range t.users {
		u := &t.users[i]
		s.Waiting += uint64(u.waiting)
		jobs := u.ahead
		switch {
		case l.mode == FIFO || l.offer.OnlyUser || i == int(t.own) || u.waiting == 0:
		case l.mode == Share && l.as.Share != nil && (!own.kept || own.ahead > 0):
			jobs = l.sharedAhead(uint32(i))
		default:
			rounds := own.ahead
			if u.before(&own.due) {
				rounds++
			}
			jobs = min(u.waiting, rounds)
		}
		if jobs == 0 {
			continue
		}
		s.Claims += uint64(jobs)
		s.UsersAhead++
		if n := len(s.Users); n < mostUsersAhead || s.Users[n-1].Jobs <= uint64(jobs) {
			s.name(UserAhead{User: t.nameOf(uint32(i)), Jobs: uint64(jobs)})
		}
	}
}

// sharedAhead estimates how many jobs of another user start before the job: as many as it takes to
// bring that user's account up to what the job's user will have by then.
func (l *line) sharedAhead(user uint32) uint32 {
	t := l.tally
	own, other := &t.users[t.own], &t.users[user]
	account, floor, step := l.as.Share(l.name, t.job.User)
	goal := account
	if own.ahead > 0 {
		goal = floor + min(l.as.sized(step, own.uses), mostAccount/int64(own.ahead))*int64(own.ahead)
	}
	account, floor, step = l.as.Share(l.name, t.nameOf(user))
	if winsTies := other.before(&own.due); !winsTies {
		goal--
	}
	if account > goal {
		return 0
	}
	return uint32(min(1+max(goal-floor, 0)/max(l.as.sized(step, other.uses), 1), int64(other.waiting)))
}

// mostAccount keeps an estimate from overflowing.
const mostAccount = 1 << 61

// name keeps the users with most jobs ahead.
func (s *Standing) name(u UserAhead) {
	if n := len(s.Users); n == mostUsersAhead && compareAhead(s.Users[n-1], u) < 0 {
		return
	}
	at, _ := slices.BinarySearchFunc(s.Users, u, compareAhead)
	s.Users = slices.Insert(s.Users, at, u)
	s.Users = s.Users[:min(len(s.Users), mostUsersAhead)]
}

func compareAhead(a, b UserAhead) int {
	return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), cmp.Compare(a.User, b.User))
}

// Tally is a roll summed up for one job: per group how many jobs stand in the lines, how many of
// them are ahead of the job, and which is best. It is made in one pass over all of them; each
// question then costs a step per group.
//
// The job is taken to stand: the head of its coordinator, if that is another, is left out. What
// other coordinators hold back counts nothing.
//
// One caller at a time.
type Tally struct {
	roll     *Roll
	job      Job
	self     standing              // of the job; its group counts nothing
	head     JobID                 // of the job's coordinator, if it is another job that waits; 0: none
	groups   []tallied             // by number
	excluded map[uint32][]standing // by group: jobs that an offer may exclude; groups leaves them out
	users    []sum                 // scratch of a question, by number
	own      uint32                // number of the job's user in users
	queues   map[*queue]queueState
	sameKey  tallied  // the jobs of the job's queue that wait with it for a closed key
	keyed    []string // the queues in which jobs have keys
}

// tallied is a group without the job itself.
type tallied struct {
	group          *group // nil: there is none of this number
	part           *part
	waiting, ahead uint32   // ahead of the job, by priority, place and id
	best           standing // read only if waiting > 0
}

// sum is what a user has in a line.
type sum struct {
	due
	waiting, ahead uint32
	uses           *Shape // of due.oldest
}

// Tally sums up. The job need not be on the roll; if it is, under its id, it is left out. Jobs that
// an offer excludes must be named here already.
func (r *Roll) Tally(job Job, mayExclude []JobID) *Tally {
	t := &Tally{roll: r, job: job, self: standing{place: job.Place, id: job.ID, priority: job.Priority}, queues: map[*queue]queueState{},
		excluded: map[uint32][]standing{}, own: r.users.next}
	if job.Coordinator != "" {
		if ids := r.Sequence(job.Coordinator, 1); len(ids) > 0 && ids[0] != job.ID {
			t.head = ids[0]
		}
	}
	t.groups = make([]tallied, r.groups.next)
	r.groups.each(func(number uint32, g *group) bool {
		t.groups[number] = tallied{group: g, part: *r.parts.get(g.part)}
		if r.users.get(g.user).name == job.User {
			t.own = g.user
		}
		return true
	})
	keyed := map[string]bool{}
	for _, k := range r.keyed.each {
		keyed[k.job.Queue] = true
	}
	t.keyed = slices.Collect(maps.Keys(keyed)) // only searched
	t.count(newFilter(mayExclude))
	t.users = make([]sum, r.users.next+1) // one more, for a user who does not wait yet
	return t
}

// count looks at all jobs that stand.
func (t *Tally) count(may *filter) {
	t.roll.jobs.each(func(s *standing) {
		if s.group != none && !isGroup(s.group) && s.id != t.self.id {
			t.findGroup(s)
		}
		switch {
		case !isGroup(s.group) || s.id == t.self.id || s.id == t.head:
		case may.has(s.id):
			t.excluded[s.group] = append(t.excluded[s.group], *s)
		default:
			t.groups[s.group].add(s, &t.self)
		}
	})
}

// findGroup lets a job that its key holds back count in the group of the first one, if that stands.
func (t *Tally) findGroup(s *standing) {
	k := t.roll.keyed.get(s.group - heldByKey)
	s.group = k.group
	if k.group == none && t.job.Key != "" && k.job.gate() == t.job.gate() && k.job.Queue == t.job.Queue {
		t.sameKey.add(s, &t.self)
	}
}

func (t *Tally) nameOf(user uint32) string {
	if user == t.own {
		return t.job.User
	}
	return t.roll.users.get(user).name
}

func (of *tallied) add(s, self *standing) {
	if of.waiting == 0 || s.ahead(&of.best) {
		of.best = *s
	}
	of.waiting++
	if s.ahead(self) {
		of.ahead++
	}
}

// without is the group for an offer that excludes some of the jobs that it may.
func (t *Tally) without(of *tallied, may []standing, excluded []JobID) *tallied {
	if len(may) == 0 {
		return of
	}
	left := *of
	for i := range may {
		if !slices.Contains(excluded, may[i].id) {
			left.add(&may[i], &t.self)
		}
	}
	return &left
}

// stateOf returns what binds a queue.
func (t *Tally) stateOf(q *queue) queueState {
	s, known := t.queues[q]
	if !known {
		s, _ = t.roll.queues.Get(q.name)
		t.queues[q] = s
	}
	return s
}

// filter answers quickly that most jobs are not in a short list.
type filter struct {
	bits [64]uint64
	ids  []JobID
}

func newFilter(ids []JobID) *filter {
	f := &filter{ids: slices.Clone(ids)}
	slices.Sort(f.ids)
	for _, id := range ids {
		f.bits[id>>6&63] |= 1 << (id & 63)
	}
	return f
}

func (f *filter) has(id JobID) bool {
	if f.bits[id>>6&63]&(1<<(id&63)) == 0 {
		return false
	}
	_, found := slices.BinarySearch(f.ids, id)
	return found
}
