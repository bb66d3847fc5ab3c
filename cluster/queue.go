package cluster

import (
	"cmp"
	"iter"
)

const (
	// weightBytes is the cost of one simple command, so that many small jobs count like a large one.
	weightBytes = 256
	// A command that costs at most maxDirectCommand needs no turn while all such commands of its class
	// cost at most maxDirect.
	maxDirectCommand, maxDirect = 8 << 10, 64 << 10
)

// class decides a command's admission limits and its position in a batch, but not its turn.
type class uint8

const (
	normalClass class = iota
	urgentClass       // heartbeats, finishes, releases and cancels
	outputClass
	classes = iota
)

// queue holds commands until they are proposed. It shares the log between callers by bytes, whatever
// the class of their commands, and keeps each caller's order.
//
// Small commands of callers without a backlog are direct: all of them join the next batch, in order
// of arrival. The others wait for their turn. API keys take turns, and so do the callers of a key.
type queue struct {
	loads  [classes]load
	direct []*pending
	keys   turns[string, *keyBacklog]
}

// load is what the queue holds of one class, abandoned commands included.
type load struct {
	count, bytes int
	directCost   int
	holders      *queueHolders // nil unless the class has been crowded since it was last empty
}

// caller is the unit within which commands keep their order: those of one class from a session, or
// else the jobs of one user in one queue.
type caller struct {
	session     uint64
	queue, user string
	class       class
	// large separates large results, so that they delay no heartbeat or small finish of their session.
	large bool
}

// keyBacklog is the commands of one API key that wait for their turn.
type keyBacklog struct {
	callers turns[caller, *callerBacklog]
}

func (b *keyBacklog) head() *pending { return b.callers.head() }
func (b *keyBacklog) pop() bool      { return b.callers.pop() }

// callerBacklog is the commands of one caller that wait for their turn.
type callerBacklog struct{ commands []*pending }

func (b *callerBacklog) head() *pending { return b.commands[0] }

func (b *callerBacklog) pop() bool {
	b.commands[0] = nil
	b.commands = b.commands[1:]
	return len(b.commands) > 0
}

func (p *pending) caller() caller {
	c := p.command
	who := caller{class: p.class, large: p.class == urgentClass && p.cost() > maxDirectCommand}
	who.session = cmp.Or(c.GetRepeat().GetSession(), c.GetClaim().GetSession(), c.GetFinish().GetSession(),
		c.GetHeartbeat().GetSession(), c.GetRelease().GetSession(), c.GetOutput().GetSession(),
		c.GetSaveCheckpoints().GetSession(), c.GetEnqueueChildren().GetSession())
	if jobs := c.GetEnqueue().GetJobs(); who.session == 0 && len(jobs) > 0 {
		who.queue, who.user = jobs[0].GetQueue(), jobs[0].GetUser()
	}
	return who
}

func (p *pending) cost() int { return max(p.bytes, p.weight*weightBytes) }

func (q *queue) push(p *pending) {
	key := q.keys.find(p.command.GetBy())
	var own *callerBacklog
	if key != nil {
		own = key.callers.find(p.caller())
	}
	p.direct = own == nil && p.cost() <= maxDirectCommand && q.loads[p.class].directCost+p.cost() <= maxDirect
	q.account(p, 1)
	switch {
	case p.direct:
		q.direct = append(q.direct, p)
	case own != nil:
		own.commands = append(own.commands, p)
	default:
		if key == nil {
			key = new(keyBacklog)
		}
		key.callers.set(p.caller(), &callerBacklog{commands: []*pending{p}})
		q.keys.set(p.command.GetBy(), key)
	}
}

// first returns the command whose turn it is, or nil. It drops those that were abandoned.
func (q *queue) first() *pending {
	p := q.head()
	for ; p != nil && p.where == isAnswered; p = q.head() {
		q.pop()
	}
	return p
}

func (q *queue) head() *pending {
	if len(q.direct) > 0 {
		return q.direct[0]
	}
	return q.keys.head()
}

// pop removes the command that first has returned.
func (q *queue) pop() {
	p := q.head()
	q.account(p, -1)
	if !p.direct {
		q.keys.pop()
		return
	}
	q.direct[0] = nil
	q.direct = q.direct[1:]
}

func (q *queue) account(p *pending, n int) {
	l := &q.loads[p.class]
	l.count += n
	l.bytes += n * p.bytes
	if p.direct {
		l.directCost += n * p.cost()
	}
	if l.count == 0 {
		l.holders = nil
	}
	if l.holders != nil {
		l.holders.add(p, n)
	}
}

// all visits the commands, abandoned ones included.
func (q *queue) all() iter.Seq[*pending] {
	return func(visit func(*pending) bool) {
		lists := [][]*pending{q.direct}
		for _, key := range q.keys.order {
			for _, own := range key.backlog.callers.order {
				lists = append(lists, own.backlog.commands)
			}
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
