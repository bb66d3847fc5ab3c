package fsm_test

import (
	"bytes"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func keyed(n int) *logv1.NewJob {
	return &logv1.NewJob{User: fmt.Sprint(n % 7), IdempotencyKey: fmt.Sprint("order-", n)}
}

func TestKeyLifetimeIsASetting(t *testing.T) {
	cluster := newTeams(t, &logv1.Settings{})
	shop := cluster.team("shop", nil)
	var ids []uint64
	for n := range 2000 { // several pages
		ids = append(ids, shop.enqueue(keyed(n)))
		cluster.pass(1000)
	}
	cluster.reboot()
	before, want := cluster.m.Snapshot(), snapshotBytes(t, cluster.m)
	cluster.must(settingsCommand(&logv1.Settings{IdempotencyKeyLifetimeMs: proto.Int64(700_500)}))
	cluster.pass(0)
	if keys := cluster.m.Totals().Keys; keys != 700 {
		t.Errorf("%d keys are left", keys)
	}
	for n, id := range ids {
		if again := shop.enqueue(keyed(n)); (again == id) != (n >= 1300) {
			t.Fatalf("key %d of job %d gives job %d", n, id, again)
		}
	}
	cluster.must(&logv1.Command{Op: &logv1.Command_SetClock{SetClock: &logv1.SetClock{NowMs: 1}}})
	var got bytes.Buffer
	if _, err := before.WriteTo(&got); err != nil || !bytes.Equal(got.Bytes(), want) {
		t.Errorf("an earlier snapshot has changed: %v", err)
	}
	cluster.wall = 1
	cluster.reboot()
	if cluster.pass(700_500); cluster.m.Totals().Keys != 0 {
		t.Errorf("%d keys outlive their lifetime after the clock was set back", cluster.m.Totals().Keys)
	}
}

func TestKeysOfFormat9OutliveTheUpgrade(t *testing.T) {
	m, index := fsm.New(), uint64(0)
	enqueue := func(rules uint32, nowMs int64, line string) *logv1.EnqueueOutcome {
		index++
		return m.Apply(index, &logv1.Batch{Rules: rules, NowMs: nowMs, Commands: []*logv1.Command{enqueueCommand(line)}}).Results[0].GetEnqueue().GetOutcomes()[0]
	}
	enqueue(9, 1000, "a user=ben key=k")
	enqueue(10, 2000, "a user=ana key=k")
	m, err := restored(m)
	if err != nil {
		t.Fatal(err)
	}
	found := m.Insight().Count(fsm.JobFilter{IdempotencyKey: "k"})
	got := fmt.Sprint(found, m.Limits()[2].Most, enqueue(10, 3000, "a user=ben key=k").GetJob(), enqueue(10, 3000, "b user=ana key=k").GetRefusal().GetReason(),
		enqueue(10, dayMillis+1000, "a user=ben key=k").GetJob(), enqueue(10, dayMillis+1000, "a user=ana key=k").GetJob())
	if want := "2 4000000 1 REASON_KEY_REUSED 3 2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
