package cluster

import "container/heap"

// backlog is a sequence of commands that is not empty.
type backlog interface {
	head() *pending
	// pop removes the head, and reports whether commands remain.
	pop() bool
}

// turns serves named backlogs with equal bytes, by weighted fair queueing. The zero value is empty.
type turns[K comparable, B backlog] struct {
	byName map[K]*turn[K, B]
	order  turnHeap[K, B]
	// served is the cost that a backlog would have been served by now if it had always been waiting.
	served int64
}

// turn is a backlog's place. start and due are values of turns.served: when the backlog began to wait
// for its head, and when that has its turn.
type turn[K comparable, B backlog] struct {
	name       K
	backlog    B
	start, due int64
	index      int // in turns.order
}

// find returns the named backlog, or the zero value.
func (t *turns[K, B]) find(name K) (b B) {
	if x := t.byName[name]; x != nil {
		b = x.backlog
	}
	return b
}

// set adds a backlog, or updates the turn of one whose head may have changed.
func (t *turns[K, B]) set(name K, b B) {
	x := t.byName[name]
	if x == nil {
		if t.byName == nil {
			t.byName = make(map[K]*turn[K, B])
		}
		x = &turn[K, B]{name: name, backlog: b, start: t.served}
		t.byName[name] = x
		heap.Push(&t.order, x)
	}
	t.charge(x)
}

func (t *turns[K, B]) charge(x *turn[K, B]) {
	x.due = x.start + int64(x.backlog.head().cost())
	heap.Fix(&t.order, x.index)
}

// head returns the command whose turn it is, or nil.
func (t *turns[K, B]) head() *pending {
	if len(t.order) == 0 {
		return nil
	}
	return t.order[0].backlog.head()
}

// pop removes the head, and reports whether commands remain.
func (t *turns[K, B]) pop() bool {
	x := t.order[0]
	t.served = max(t.served, min(t.served+(x.due-x.start)/int64(len(t.order))+1, x.due))
	switch {
	case x.backlog.pop():
		x.start = x.due
		t.charge(x)
	case len(t.order) > 1:
		heap.Pop(&t.order)
		delete(t.byName, x.name)
	default:
		*t = turns[K, B]{}
	}
	return len(t.order) > 0
}

// turnHeap has the earliest due first.
type turnHeap[K comparable, B backlog] []*turn[K, B]

func (h turnHeap[K, B]) Len() int           { return len(h) }
func (h turnHeap[K, B]) Less(i, j int) bool { return h[i].due < h[j].due }

func (h turnHeap[K, B]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *turnHeap[K, B]) Push(value any) {
	x := value.(*turn[K, B])
	x.index = len(*h)
	*h = append(*h, x)
}

func (h *turnHeap[K, B]) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return x
}
