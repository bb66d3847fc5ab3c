package scheduler

import "slices"

// When the line "*" serves several queues and one has its own mode, a user's turn can start another
// user's job, and no formula gives a job's position. The claims are then replayed on a small board.

// Beyond these limits, the position is an estimate.
const (
	maxReplayedJobs = 20_000  // in the line
	maxReplaySteps  = 500_000 // a claim can take a step for each part
)

// replay has the turns and accounts of such a board.
type replay struct {
	laterTurns
	board    *Board
	as       *Assumption
	accounts map[lineUser]int64
	shares   bool // an account has decided something
}

// Account implements Accounts.
func (r *replay) Account(line Line, user string) int64 {
	account, charged := r.accounts[lineUser{line.Name, user}]
	if r.shares = true; !charged && r.as.Share != nil {
		account, _, _ = r.as.Share(line.Name, user)
	}
	return account
}

// spend is what a claim does to a user's turn and account in a line.
func (r *replay) spend(offer *Offer, line, user string, mode Mode, job *Job) {
	if mode == FIFO {
		return
	}
	r.board.SetKept(line, user, r.board.KeptAfter(offer, line, user, job))
	r.serve(line, user)
	r.board.Served(line, user)
	if mode == Share && r.as.Share != nil {
		_, floor, step := r.as.Share(line, user)
		uses := job.Uses()
		account := min(max(r.Account(Line{Name: line}, user), floor)+r.as.sized(step, &uses), mostAccount)
		r.accounts[lineUser{line, user}] = account
		r.board.Charged(Line{Name: line}, user, account)
	}
}

// newReplay returns a board with the job and the groups that sumUp found in the line.
func (l *line) newReplay() *replay {
	t := l.tally
	r := &replay{laterTurns: laterTurns{Turns: l.as.Turns, later: map[lineUser]Fence{}}, as: &l.as, accounts: map[lineUser]int64{}}
	r.board = NewBoard(r, t.roll.mode)
	r.board.HonorQueueModes()
	prepare := func(queue, user string) {
		if q, _ := t.roll.queues.Get(queue); q.hasMode {
			r.board.SetMode(queue, q.mode)
		}
		for _, line := range [...]string{queue, Any} {
			if list := l.as.keptIn(line, user); len(list) > 0 {
				r.board.kept[lineUser{line, user}] = list
			}
		}
	}
	job := t.job
	job.Coordinator, job.Key = "", ""
	prepare(job.Queue, job.User)
	r.board.Add(job)
	t.roll.jobs.each(func(s *standing) {
		if s.group != none && !isGroup(s.group) { // as in findGroup
			s.group = t.roll.keyed.get(s.group - heldByKey).group
		}
		_, inLine := slices.BinarySearch(l.groups, s.group)
		if inLine && s.id != job.ID && s.id != t.head && !slices.Contains(l.offer.Excluded, s.id) {
			p, user := t.groups[s.group].part, t.nameOf(t.groups[s.group].group.user)
			prepare(p.queue.name, user)
			r.board.Add(Job{ID: s.id, Queue: p.queue.name, User: user, Priority: s.priority, Place: s.place, Size: p.size, Shape: p.shape})
		}
	})
	return r
}

// standByReplay replaces what stand found to go first, unless that takes too many steps.
func (l *line) standByReplay(s *Standing) bool {
	r, offer, ahead := l.newReplay(), Offer{Chain: []string{Any}}, map[string]uint64{}
	for steps := 0; ; steps += r.board.roll.parts.len() {
		if steps > maxReplaySteps {
			return false
		}
		pick, _ := r.board.Next(offer)
		if pick.Job.ID == l.tally.job.ID {
			break
		}
		ahead[pick.Job.User]++
		r.spend(&offer, Any, pick.TurnOf(), r.board.roll.mode, &pick.Job)
		if pick.Delegated {
			r.spend(&offer, pick.Job.Queue, pick.Job.User, r.board.queues[pick.Job.Queue].mode, &pick.Job)
		}
		r.board.Remove(pick.Job.ID)
	}
	s.Claims, s.Users, s.UsersAhead, s.UserPosition = 0, nil, uint64(len(ahead)), ahead[l.tally.job.User]+1
	s.Estimated = s.Estimated || r.shares
	for user, jobs := range ahead { // name sorts them, so the order does not show
		s.Claims += jobs
		s.name(UserAhead{User: user, Jobs: jobs})
	}
	return true
}
