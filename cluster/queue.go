package cluster

import (
	"cmp"
	"container/heap"
	"iter"

	"github.com/fairlane-scheduler/fairlane/internal/headroom"
)

const (
	// weightBytes is the cost of one simple command, so that many small jobs count like a large one.
	weightBytes = 256
	// A command that costs at most maxDirectCommand needs no turn while all such commands cost at most maxDirect.
	maxDirectCommand, maxDirect = 8 << 10, 64 << 10
)

// queue holds commands until they are proposed. It shares the log between callers by bytes, and keeps
// each caller's order.
//
// Small commands of callers without a backlog are direct: all of them join the next batch, in order of
// arrival. The others wait for their caller's turn, by weighted fair queueing. Every API key has the same
// weight, which its callers divide.
type queue struct {
	count, bytes int
	holders      *queueHolders // nil unless the queue has been crowded since it was last empty

	direct     []*pending
	directCost int

	backlogs map[caller]*backlog
	callers  headroom.Counts[string] // backlogs by API key
	turns    turns
	// served is the cost that a key would have been served by now if it had always been waiting.
	served int64
}

// caller is the unit within which commands keep their order: a session, or else the jobs of one user in
// one queue.
type caller struct {
	key         string
	session     uint64
	queue, user string
}

// backlog is the commands of one caller, never none.
type backlog struct {
	caller   caller
	commands []*pending
	due      int64 // the value of queue.served at which the first command has its turn
}

func (p *pending) caller() caller {
	c := p.command
	who := caller{key: c.GetBy(), session: cmp.Or(c.GetRepeat().GetSession(), c.GetClaim().GetSession(), c.GetFinish().GetSession(),
		c.GetHeartbeat().GetSession(), c.GetRelease().GetSession(), c.GetOutput().GetSession(),
		c.GetSaveCheckpoints().GetSession(), c.GetEnqueueChildren().GetSession())}
	if jobs := c.GetEnqueue().GetJobs(); who.session == 0 && len(jobs) > 0 {
		who.queue, who.user = jobs[0].GetQueue(), jobs[0].GetUser()
	}
	return who
}

func (p *pending) cost() int { return max(p.bytes, p.weight*weightBytes) }

func (q *queue) push(p *pending) {
	q.account(p, 1)
	small := p.cost() <= maxDirectCommand && q.directCost+p.cost() <= maxDirect
	if p.direct = small && (len(q.turns) == 0 || q.backlogs[p.caller()] == nil); p.direct {
		q.direct, q.directCost = append(q.direct, p), q.directCost+p.cost()
		return
	}
	who := p.caller()
	if b := q.backlogs[who]; b != nil {
		b.commands = append(b.commands, p)
		return
	}
	if q.backlogs == nil {
		q.backlogs = make(map[caller]*backlog)
	}
	b := &backlog{caller: who, commands: []*pending{p}, due: q.served}
	q.backlogs[who] = b
	q.callers.Add(who.key, 1)
	q.awaitTurn(b)
	heap.Push(&q.turns, b)
}

// awaitTurn charges a backlog for its first command.
func (q *queue) awaitTurn(b *backlog) {
	b.due += int64(b.commands[0].cost()) * int64(q.callers[b.caller.key])
}

// first returns the command whose turn it is, or nil. It drops those that were abandoned.
func (q *queue) first() *pending {
	for ; q.count > 0; q.pop() {
		if p := q.head(); p.where != isAnswered {
			return p
		}
	}
	return nil
}

func (q *queue) head() *pending {
	if len(q.direct) > 0 {
		return q.direct[0]
	}
	return q.turns[0].commands[0]
}

// pop removes the command that first has returned.
func (q *queue) pop() {
	p := q.head()
	if q.account(p, -1); q.count == 0 {
		*q = queue{}
		return
	}
	if p.direct {
		q.direct[0] = nil
		q.direct, q.directCost = q.direct[1:], q.directCost-p.cost()
		return
	}
	b := q.turns[0]
	q.served = min(q.served+int64(p.cost()/len(q.callers))+1, b.due)
	b.commands[0] = nil
	if b.commands = b.commands[1:]; len(b.commands) > 0 {
		q.awaitTurn(b)
		heap.Fix(&q.turns, 0)
		return
	}
	heap.Pop(&q.turns)
	delete(q.backlogs, b.caller)
	q.callers.Add(b.caller.key, -1)
}

func (q *queue) account(p *pending, n int) {
	q.count += n
	q.bytes += n * p.bytes
	if q.holders != nil {
		q.holders.add(p, n)
	}
}

// all visits the commands, abandoned ones included.
func (q *queue) all() iter.Seq[*pending] {
	return func(visit func(*pending) bool) {
		lists := [][]*pending{q.direct}
		for _, b := range q.turns {
			lists = append(lists, b.commands)
		}
		for _, list := range lists {
			for _, p := range list {
				if !visit(p) {
					return
				}
			}
		}
	}
}

// turns is a heap of backlogs, the earliest due first.
type turns []*backlog

func (t turns) Len() int           { return len(t) }
func (t turns) Less(i, j int) bool { return t[i].due < t[j].due }
func (t turns) Swap(i, j int)      { t[i], t[j] = t[j], t[i] }
func (t *turns) Push(b any)        { *t = append(*t, b.(*backlog)) }

func (t *turns) Pop() any {
	last := len(*t) - 1
	b := (*t)[last]
	(*t)[last], *t = nil, (*t)[:last]
	return b
}
