package placement

import (
	"cmp"
	"slices"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// summaryNames is how many resource names a summary tracks. With more, such as one for each host, it
// keeps only the largest count of all, and searches skip smaller subtrees instead.
const summaryNames = 16

// tree is a treap of lanes: a search tree by an order, and a heap by the lanes' priorities.
type tree struct {
	root *node
	// sized counts lanes with a memory budget or resources. Without any, all summaries are equal.
	sized int
}

type node struct {
	lane                *lane
	parent, left, right *node
	most                summary
}

// summary has the largest free amounts in a subtree, so that a search can skip lanes that are too full.
type summary struct {
	bytes      uint64
	resources  []scheduler.Amount
	unlisted   int64 // the largest count, if there are too many names
	unbudgeted bool  // some lane has no memory budget
}

func (s *summary) addResources(list []scheduler.Amount) {
	for _, free := range list {
		at := slices.IndexFunc(s.resources, func(a scheduler.Amount) bool { return a.Name == free.Name })
		switch {
		case at >= 0:
			s.resources[at].Count = max(s.resources[at].Count, free.Count)
		default:
			s.resources = append(s.resources, free)
		}
	}
}

// atMost returns an upper limit for the free count of a resource.
func (s *summary) atMost(name string) int64 {
	return max(scheduler.CountOf(s.resources, name), s.unlisted)
}

// summarize updates the summary after a child has changed.
func (n *node) summarize() {
	s := &n.most
	s.bytes, s.unbudgeted, s.unlisted = n.lane.FreeBytes, !n.lane.Limited, 0
	s.resources = append(s.resources[:0], n.lane.Resources...)
	for _, child := range [...]*node{n.left, n.right} {
		if child != nil {
			s.bytes, s.unlisted = max(s.bytes, child.most.bytes), max(s.unlisted, child.most.unlisted)
			s.unbudgeted = s.unbudgeted || child.most.unbudgeted
			s.addResources(child.most.resources)
		}
	}
	if s.unlisted > 0 || len(s.resources) > summaryNames {
		for _, free := range s.resources {
			s.unlisted = max(s.unlisted, free.Count)
		}
		s.resources = s.resources[:0]
	}
}

func (x *lane) isSized() bool { return x.Limited || len(x.Resources) > 0 }

// insert adds a node. Its lane must not change until it is removed.
func (t *tree) insert(n *node, o order) {
	var parent *node
	link := &t.root
	for *link != nil {
		parent = *link
		if o.before(n.lane, parent.lane) {
			link = &parent.left
		} else {
			link = &parent.right
		}
	}
	*link, n.parent, n.left, n.right = n, parent, nil, nil
	if n.lane.isSized() {
		t.sized++
	}
	n.most = summary{unbudgeted: true, resources: n.most.resources[:0]}
	for n.parent != nil && n.lane.priority > n.parent.lane.priority {
		t.rotateUp(n)
	}
	t.summarizeUp(n)
}

func (t *tree) remove(n *node) {
	for n.left != nil && n.right != nil {
		if n.left.lane.priority > n.right.lane.priority {
			t.rotateUp(n.left)
		} else {
			t.rotateUp(n.right)
		}
	}
	t.replace(n, cmp.Or(n.left, n.right))
	t.summarizeUp(n.parent)
	if n.lane.isSized() {
		t.sized--
	}
}

// rotateUp swaps a node with its parent. The caller must summarize the node afterwards.
func (t *tree) rotateUp(n *node) {
	parent := n.parent
	t.replace(parent, n)
	var moved *node
	if parent.left == n {
		moved, parent.left, n.right = n.right, n.right, parent
	} else {
		moved, parent.right, n.left = n.left, n.left, parent
	}
	parent.parent = n
	if moved != nil {
		moved.parent = parent
	}
	if t.sized > 0 {
		parent.summarize()
	}
}

// replace attaches n, which may be nil, to the parent of old.
func (t *tree) replace(old, n *node) {
	switch parent := old.parent; {
	case parent == nil:
		t.root = n
	case parent.left == old:
		parent.left = n
	default:
		parent.right = n
	}
	if n != nil {
		n.parent = old.parent
	}
}

func (t *tree) summarizeUp(n *node) {
	for ; n != nil && t.sized > 0; n = n.parent {
		n.summarize()
	}
}

// scramble turns a counter into a priority that keeps the trees balanced. It is SplitMix64.
func scramble(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}
