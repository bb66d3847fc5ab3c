package placement

import (
	"slices"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// summaryNames is how many resource names a summary tracks. With more, such as one for each host, it
// keeps only the largest count of all, and searches skip smaller subtrees instead.
const summaryNames = 16

// node is a lane in a treap: a search tree by an order, and a heap by the lanes' priorities.
type node struct {
	lane        *lane
	left, right *node
	most        summary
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

// summarize updates the summary after a child has changed, and returns n.
func (n *node) summarize() *node {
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
	return n
}

// insert returns the new root.
func (o order) insert(root, n *node) *node {
	switch {
	case root == nil || n.lane.priority > root.lane.priority:
		n.left, n.right = o.split(root, n.lane)
		return n.summarize()
	case o.before(n.lane, root.lane):
		root.left = o.insert(root.left, n)
	default:
		root.right = o.insert(root.right, n)
	}
	return root.summarize()
}

// remove returns the new root. The lane must not have changed since it was inserted.
func (o order) remove(root *node, x *lane) *node {
	switch {
	case root.lane == x:
		return join(root.left, root.right)
	case o.before(x, root.lane):
		root.left = o.remove(root.left, x)
	default:
		root.right = o.remove(root.right, x)
	}
	return root.summarize()
}

func (o order) split(root *node, at *lane) (before, after *node) {
	if root == nil {
		return nil, nil
	}
	if o.before(root.lane, at) {
		root.right, after = o.split(root.right, at)
		return root.summarize(), after
	}
	before, root.left = o.split(root.left, at)
	return before, root.summarize()
}

func join(before, after *node) *node {
	switch {
	case before == nil:
		return after
	case after == nil:
		return before
	case before.lane.priority > after.lane.priority:
		before.right = join(before.right, after)
		return before.summarize()
	}
	after.left = join(before, after.left)
	return after.summarize()
}

// scramble turns a counter into a priority that keeps the trees balanced. It is SplitMix64.
func scramble(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}
