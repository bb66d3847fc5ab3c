package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster/logonce"
)

// Raft's own warnings are lines again after a calm time, and now and then while they go on.
func TestRepeatedWarningsAreLeftOut(t *testing.T) {
	l := NewRaftLog(hclog.NewNullLogger()).(*raftLog)
	said := 0
	for at := time.Duration(0); at < time.Hour; at += time.Second {
		if due, _ := l.due("x", time.Time{}.Add(time.Hour+at)); due {
			said++
		}
	}
	if most := int(time.Hour / logonce.RepeatAfter); said != most {
		t.Errorf("%d lines in an hour, want %d", said, most)
	}
	if due, left := l.due("x", time.Time{}.Add(3*time.Hour)); !due || left == 0 {
		t.Errorf("after a calm time: %v, %d left out", due, left)
	}
}
