package rpc

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestSilenceWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fired atomic.Int32
		watch := watchSilence(maxSilence, func() { fired.Add(1) })
		after := func(d time.Duration, want int32) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := fired.Load(); got != want {
				t.Fatalf("fired %d times, want %d", got, want)
			}
		}
		for range 20 {
			after(1100*time.Millisecond, 0)
			watch.heard()
		}
		after(maxSilence-time.Millisecond, 0)
		after(time.Millisecond, 1)
		after(time.Second, 1)
		watch.heard() // the worker has woken up, and is suspended again
		after(maxSilence-time.Millisecond, 1)
		after(time.Millisecond, 2)
		watch.stop()
		after(time.Minute, 2)
	})
}

// A worker that promised keep-alives and went silent gets no job, although its claim is the oldest.
// A worker that promised none keeps its waiting claim, however long it is silent.
func TestSilentStreamGetsNoJob(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, leader, entry *testNode) {
		asleep := openStream(t, h2c(t), entry.url, leader.worker(t, "asleep", 1))
		plain := openStream(t, h2c(t), entry.url, leader.worker(t, "plain", 2))
		recording, err := leader.Record()
		if err != nil {
			t.Fatal(err)
		}
		plain.send(1, claimCall(1, 1))
		if err := asleep.Send(&v1.WorkRequest{Lowest: 1, KeepAlive: true, Calls: []*v1.WorkCall{claimCall(1, 1)}}); err != nil {
			t.Fatal(err)
		}
		if a := asleep.answer(1).GetClaim(); a.GetReason() != v1.EmptyReason_EMPTY_REASON_NOTHING {
			t.Fatalf("the silent worker's claim: %v", asleep.answer(1))
		}
		recording.Stop()
		for entry, err := recording.Next(t.Context()); err == nil; entry, err = recording.Next(t.Context()) {
			batch := &logv1.Batch{}
			if proto.Unmarshal(entry.Batch, batch) != nil || slices.ContainsFunc(batch.GetCommands(), func(c *logv1.Command) bool { return c.GetClaim() != nil }) {
				t.Errorf("the silence wrote to the log: %v", batch)
			}
		}

		leader.enqueueMany(t, 1)
		if got := plain.answer(1).GetClaim().GetClaim(); got.GetJob().GetId() != 1 {
			t.Errorf("the worker without keep-alives got %v", plain.answer(1))
		}
		leader.enqueueMany(t, 1)
		asleep.send(2, claimCall(2, 1))
		if got := asleep.answer(2).GetClaim().GetClaim(); got.GetJob().GetId() != 2 {
			t.Errorf("the worker that woke up got %v", asleep.answer(2))
		}
	}
	t.Run("at the leader", func(t *testing.T) {
		t.Parallel()
		node := startNode(t)
		check(t, node, node)
	})
	t.Run("through a follower", func(t *testing.T) {
		t.Parallel()
		nodes := startThree(t)
		check(t, nodes[0], nodes[1])
	})
}
