package scheduler

import "math"

// Cohort is waiting jobs of one queue to which the same caps and gates apply.
type Cohort struct {
	// Limits are as in Flow.
	Limits [3]string
	// User is theirs, unless ManyUsers is set.
	User      string
	ManyUsers bool
	// Key is theirs, or empty if they have none or many.
	Key string
	// Jobs is their number, and First is one of them.
	Jobs  int
	First JobID
}

// Cohorts lists the jobs of a queue that no coordinator holds back, whether or not they are closed.
// Users are told apart if byUser is set, or if the jobs have a limit per user or key.
//
// It looks at about maxLooks open users and keys, and at as many closed ones, and returns the number
// of looks. Beyond that, each open user or key counts as one job, and closed ones are left out. The
// order, and which ones are looked at, depend on the board's history. It changes nothing.
func (b *Board) Cohorts(queueName string, byUser bool, maxLooks int) (list []Cohort, looks int) {
	q := b.queues[queueName]
	if q == nil {
		return nil, 0
	}
	open, closed := census{board: b, left: maxLooks}, census{board: b, left: maxLooks}
	for _, p := range q.parts {
		limits := limitsOf(p)
		if !byUser && limits[PerUser] == "" && limits[PerKey] == "" && len(p.away.items) == 0 {
			if p.jobs > 0 {
				open.list = append(open.list, Cohort{Limits: limits, ManyUsers: true, Jobs: p.jobs, First: b.group(p.own.items[0].number).best.id})
			}
			continue
		}
		for i, item := range p.own.items {
			if open.left <= 0 {
				open.list = append(open.list, Cohort{Limits: limits, ManyUsers: true, Jobs: len(p.own.items) - i, First: b.group(item.number).best.id})
				break
			}
			open.addGroup(item.number, limits)
		}
		for i := 0; i < len(p.away.items) && closed.left > 0; i++ {
			closed.addGroup(p.away.items[i], limits)
		}
	}
	b.fronts.Ascend(front{queue: queueName, ofAll: true, priority: math.MaxInt32}, func(f front) bool {
		if !f.ofAll || f.queue != queueName || closed.left <= 0 {
			return false
		}
		closed.addKey(f.id)
		return true
	})
	return append(open.list, closed.list...), 2*maxLooks - open.left - closed.left
}

func limitsOf(p *part) (limits [3]string) {
	if p.uses.Flow != nil {
		limits = p.uses.Flow.Limits
	}
	return limits
}

// census collects cohorts within a number of looks.
type census struct {
	board *Board
	left  int
	list  []Cohort
}

func (c *census) addGroup(number uint32, limits [3]string) {
	jobs, g := &c.board.roll.jobs, c.board.group(number)
	rest := Cohort{Limits: limits, User: c.board.roll.users.get(g.user).name, Jobs: g.jobs.len(jobs), First: g.best.id}
	if limits[PerKey] != "" { // each job of the group is the first of a key
		id := g.jobs.first
		for i := 0; i < int(g.jobs.listed) && c.left > 0; i++ {
			c.addKey(id)
			id += JobID(jobs.get(id).at[byRank].after)
			rest.Jobs--
		}
		for late := g.jobs.heap(jobs); len(late) > 0 && c.left > 0; late = late[1:] {
			c.addKey(late[0])
			rest.Jobs--
		}
	}
	if rest.Jobs > 0 {
		c.left--
		c.list = append(c.list, rest)
	}
}

// addKey adds the backlog of a key by its first job.
func (c *census) addKey(first JobID) {
	number, _ := c.board.backlogOf(first)
	k := c.board.roll.keyed.get(number)
	c.left--
	c.list = append(c.list, Cohort{Limits: k.job.Shape.Flow.Limits, User: k.job.User, Key: k.job.Key, Jobs: 1 + k.rest.len(&c.board.roll.jobs), First: first})
}
