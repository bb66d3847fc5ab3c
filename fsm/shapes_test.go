package fsm_test

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestShapesOfOneTeam: after one key has taken every shape that it can get, another still has exact
// sizes, affinities and needs, with or without a reserve.
func TestShapesOfOneTeam(t *testing.T) {
	for _, reserve := range []int32{0, 5} {
		cluster := newTeams(t, &logv1.Settings{ReservePercent: &reserve})
		ml, video := cluster.team("ml", nil), cluster.team("video", nil)
		taken := 0
		for i := range 1100 {
			if _, refusal := ml.try(&logv1.NewJob{User: fmt.Sprint(i % 20), Limits: &logv1.Limits{Needs: proto.String(fmt.Sprint("gpu=", i+1))}}); refusal == nil {
				taken++
			}
		}
		if want := 1024 - 1024*int(reserve)/100; taken != want {
			t.Errorf("one key took %d shapes, want %d", taken, want)
		}
		for i := range uint64(33) {
			options := &logv1.Limits{Affinity: proto.String(fmt.Sprint("model", i))}
			j := cluster.job(video.enqueue(&logv1.NewJob{User: fmt.Sprint(i), MemoryBytes: 22*gib + 1 + i, Limits: options}))
			if isExact := !j.GetAffinityIgnored() && fsm.ReservedBytes(j) == j.GetMemoryBytes(); isExact != (i < 32) {
				t.Errorf("shape %d is exact: %v", i+1, isExact)
			}
		}
		video.enqueue(&logv1.NewJob{Limits: &logv1.Limits{Needs: proto.String("tpu=1")}})
		cluster.reboot()
	}
}

// TestRoundingKeepsNoJobFromStarting: a job that fits a worker only at its exact size starts, whether
// the worker or the job comes first, and however many other jobs are rounded.
func TestRoundingKeepsNoJobFromStarting(t *testing.T) {
	const size = 22*gib + gib/2
	for _, workerFirst := range []bool{true, false} {
		cluster := newTeams(t, &logv1.Settings{})
		ml := cluster.team("ml", nil)
		for i := range uint64(700) { // too large for the worker
			ml.enqueue(&logv1.NewJob{MemoryBytes: 30*gib + 1 + i})
		}
		if workerFirst {
			ml.register(&logv1.Register{MemoryBytes: 23 * gib})
		}
		id := ml.enqueue(&logv1.NewJob{MemoryBytes: size})
		if !workerFirst {
			if reserved := fsm.ReservedBytes(cluster.job(id)); reserved != 24*gib {
				t.Fatalf("the job reserves %d", reserved)
			}
			cluster.reboot()
			ml.register(&logv1.Register{MemoryBytes: 23 * gib})
			for range 3 {
				cluster.mono += 1000
				cluster.apply()
			}
		}
		if j := ml.claim().GetJob(); j.GetId() != id || fsm.ReservedBytes(j) != size {
			t.Errorf("worker first: %v; it got job %d with %d bytes", workerFirst, j.GetId(), fsm.ReservedBytes(j))
		}
		if small := cluster.job(ml.enqueue(&logv1.NewJob{MemoryBytes: gib + 1})); fsm.ReservedBytes(small) == gib+1 {
			t.Error("a job that fits when it is rounded took an exact shape")
		}
		cluster.reboot()
	}
}

func TestScopesOfOneTeam(t *testing.T) {
	for _, reserve := range []int32{0, 5} {
		cluster := newTeams(t, &logv1.Settings{ReservePercent: &reserve})
		take := func(n *team) (scopes int) {
			for ; ; scopes++ {
				if _, refusal := n.register(&logv1.Register{Kinds: []string{fmt.Sprint("k", scopes)}}); refusal != nil {
					return scopes
				}
			}
		}
		if first, second := take(cluster.team("ml", nil)), take(cluster.team("video", nil)); first != 256-256*int(reserve)/100 || second != 16 {
			t.Errorf("the first key has %d scopes, the second %d", first, second)
		}
		cluster.reboot()
	}
}
