package cluster

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cluster/gossip"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestRollingUpgrade: while one member cannot apply newer rules, what needs them is refused and says which node it is; when the last one is
// restarted in the newest version they rise, and after that no node that cannot apply them is taken in.
func TestRollingUpgrade(t *testing.T) {
	const former = silentRules // they do not know ForgetNode
	var rules atomic.Uint32
	rules.Store(former)
	w := newWorld(t, raftstore.WAL, 3, func(c *Config) { c.rules = rules.Load() })
	rules.Store(fsm.Rules)
	for left := 3; left > 0; left-- {
		leader := w.leader()
		err := proposeNew(w, leader)
		var refused *RulesError
		if !errors.As(err, &refused) || refused.Needs != memberRules || refused.Rules != former || refused.Node == "" {
			t.Fatalf("with %d old members: %v", left, err)
		}
		if status := leader.Status(); status.ClusterRules != former {
			t.Fatalf("with %d old members the log has rules %d", left, status.ClusterRules)
		}
		traced := &logv1.Enqueue{Jobs: []*logv1.NewJob{{Kind: "k", Trace: &logv1.TraceContext{Traceparent: "p"}}}}
		if _, err := leader.Propose(w.limit(hangLimit), &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: traced}}); err != nil {
			t.Fatalf("a job with a trace context, with %d old members: %v", left, err)
		}
		at := w.oldMember()
		dir := w.nodes[at].config.DataDir
		w.close(w.nodes[at])
		w.nodes[at] = w.open(dir, false)
		w.leader()
		w.until("the upgraded node is known", func() bool {
			s := w.nodes[at].Status()
			if err := w.leader().AddNode(w.limit(hangLimit), s.ID, s.RaftAddress, s.APIAddress, s.Rules); err != nil {
				return false
			}
			return w.nodes[at].Announced()
		})
	}
	w.until("the rules rise without another write", func() bool { return w.leader().Status().ClusterRules == fsm.Rules })
	if err := w.leader().AddNode(w.limit(hangLimit), "old", testenv.RefusingAddress(), "", fsm.Rules-1); !isRules(err) {
		t.Errorf("a node of the former version is taken in: %v", err)
	}
	if err := w.leader().AddNode(w.limit(hangLimit), "silent", testenv.RefusingAddress(), "", 0); !isRules(err) {
		t.Errorf("a node of a version before that is taken in: %v", err)
	}
	if err := proposeNew(w, w.leader()); err != nil {
		t.Error(err)
	}
}

func isRules(err error) bool {
	var refused *RulesError
	return errors.As(err, &refused)
}

func (w *world) oldMember() int {
	for i, n := range w.nodes {
		if n.ownRules() < fsm.Rules {
			return i
		}
	}
	w.t.Fatal("no old member is left")
	return 0
}

// proposeNew proposes something that the former rules do not know.
func proposeNew(w *world, n *Node) error {
	_, err := n.Propose(w.limit(hangLimit), &logv1.Command{Op: &logv1.Command_ForgetNode{ForgetNode: &logv1.ForgetNode{Id: "nobody"}}})
	return err
}

// TestCommandsWaitWhileAClusterForms: a cluster that two nodes just formed does not know yet what the
// other one can apply. A command that needs newer rules waits until it does, and is refused only when
// the other one turns out to be of an old version.
func TestCommandsWaitWhileAClusterForms(t *testing.T) {
	for name, other := range map[string]uint32{"of this version": fsm.Rules, "of an old version": silentRules} {
		t.Run(name, func(t *testing.T) {
			w := &world{t: t, store: raftstore.WAL}
			for range 2 {
				w.nodes = append(w.nodes, w.open(t.TempDir(), false))
			}
			second := w.nodes[1].Status()
			if err := w.nodes[0].Form(w.limit(hangLimit), []gossip.Member{{ID: second.ID, RaftAddress: second.RaftAddress}}); err != nil {
				t.Fatal(err)
			}
			leader := w.leader()
			answered := make(chan error, 1)
			go func() { answered <- proposeNew(w, leader) }()
			for _, n := range w.nodes {
				s := n.Status()
				select {
				case err := <-answered:
					t.Fatalf("answered before both nodes have spoken: %v", err)
				default:
				}
				if n == leader {
					continue
				}
				if err := leader.AddNode(w.limit(hangLimit), s.ID, s.RaftAddress, s.APIAddress, other); err != nil {
					t.Fatal(err)
				}
			}
			var refused *RulesError
			switch err := <-answered; {
			case other == fsm.Rules && err != nil:
				t.Error(err)
			case other != fsm.Rules && (!errors.As(err, &refused) || refused.Forming || refused.Rules != other):
				t.Errorf("with an old node: %v", err)
			}
		})
	}
}
