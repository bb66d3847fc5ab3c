package cluster

import (
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// #696: a transfer of leadership can leave a flag behind that is never taken back: when the node leads again, raft refuses everything from it,
// and the others follow it. The flag is set here by hand, since raft loses it only in a race. Such a leader ends its process, which may start again.
func TestStuckTransferEndsTheProcess(t *testing.T) {
	testenv.Long(t)
	beside(t)
	stick := func(n *Node) {
		flag := reflect.ValueOf(n.raft).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
		atomic.StoreInt32((*int32)(unsafe.Pointer(flag.UnsafeAddr())), 1)
	}
	for name, play := range map[string]func(w *world){
		"before its first barrier": func(w *world) {
			n := w.open(w.t.(*testing.T).TempDir(), true)
			stick(n)
			w.elect(n)
		},
		"while it leads": func(w *world) {
			w.nodes = []*Node{w.open(w.t.(*testing.T).TempDir(), true)}
			leader := w.leader()
			stick(leader)
			if _, err := leader.Propose(w.limit(hangLimit), enqueue(1)); !errors.Is(err, ErrNotLeader) {
				t.Errorf("a command during a transfer: %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			beside(t)
			ended := make(chan error, 1)
			play(&world{t: t, store: raftstore.WAL, edit: func(c *Config) { c.OnFatal = func(err error) { ended <- err } }})
			select {
			case err := <-ended:
				if fault.ExitCode(err) != fault.ExitRestart || !strings.Contains(err.Error(), "a leadership transfer is stuck") {
					t.Errorf("it ended with %v", err)
				}
			case <-time.After(hangLimit):
				t.Error("the process goes on")
			}
		})
	}
}

func TestLeaderOutlastsAVoterThatCatchesUp(t *testing.T) {
	const looks = int(idleLeader / healthLook)
	var dog watchdog
	v := vitals{applied: 7, waiting: true}
	for range 10 {
		v.copied += 8
		for range looks {
			if err := dog.look(v); err != nil {
				t.Fatal(err)
			}
		}
	}
	if errors.Join(dog.look(v), dog.look(v)) == nil {
		t.Error("the leader continues although nothing is copied or committed")
	}
}
