package fsm

import (
	"testing"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

func TestDeprecatedStands(t *testing.T) {
	m := New()
	enqueue := enqueueFor("ana", nil)
	applied(m.impl.(*machine))(enqueue)
	queue, size := enqueue.GetEnqueue().GetJobs()[0].GetQueue(), scheduler.SizeOf(0)
	for _, c := range []struct {
		queue, user  string
		anyJob, want bool
	}{{queue, "ana", false, true}, {queue, "bo", false, false}, {queue, "bo", true, true}, {"other", "ana", true, false}} {
		if got := m.Stands(c.queue, c.user, size, c.anyJob); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
