package fsm_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var weekScale = flag.Int64("week.scale", 200, "TestAWeekOfAModelService divides the rate and the limits by this; 1 is the default cluster")

// TestAWeekOfAModelService runs 20 jobs per second with idempotency keys, prompts and results of 50 KB,
// and 1% failures. One in ten saves a step and has three children. At scale 1 it changes no default,
// and because hashing a terabyte would take hours, successes have that size for only ten minutes a day.
func TestAWeekOfAModelService(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const hour = 3_600_000
	scale, settings := *weekScale, &logv1.Settings{}
	if scale > 1 {
		settings = &logv1.Settings{MaxStateBytes: proto.Int64(1 << 30 / scale), MaxJobs: proto.Int64(2_000_000 / scale),
			MaxIdempotencyKeys: proto.Int64(4_000_000 / scale), RetentionJobs: proto.Int64(100_000 / scale)}
	}
	cluster, random, value := newTeams(t, settings), rand.New(rand.NewPCG(1, 0)), make([]byte, 50_000)
	agents, start := []*agent{cluster.agent("chat", nil), cluster.agent("images", nil)}, cluster.wall
	every := 50 * scale
	fails := func(n int64) bool { return uint64(n)*0x9e3779b97f4a7c15>>32%100 == 0 }
	job := func(n int64) *logv1.NewJob {
		user, payload := n/2%max(1000/scale/scale, 1), value
		if scale == 1 && !fails(n) && n*every%(24*hour) < 24*hour-600_000 {
			payload = value[:100]
		}
		return &logv1.NewJob{User: fmt.Sprint("user", user), Payload: payload, IdempotencyKey: fmt.Sprintf("%036d", n)}
	}
	var hourly []uint64
	for n := int64(0); n*every <= 7*24*hour; n++ {
		cluster.wall += every
		a := agents[n%2]
		sent := job(n)
		id, success := a.enqueue(sent), &logv1.Finish_Success{Success: &logv1.Success{Result: sent.Payload}}
		for claim := a.claim(); claim.GetFence() != 0; claim = a.claim() {
			j, outcome := claim.GetJob(), &logv1.Finish{Outcome: success}
			if j.GetResume() == nil && random.IntN(10) == 0 && a.step(claim, "plan", sent.Payload[:len(sent.Payload)/5]) {
				a.fanOut(claim, 3, value[:100])
				continue
			}
			if cluster.m.Children(fsm.JobID(j.GetId()), 0, nil, func(*logv1.Job) bool { return true }) > 0 {
				t.Fatalf("job %d has lost results of its children", j.GetId())
			}
			if j.GetId() == id && fails(n) {
				outcome = discards(200)
			}
			a.finish(claim.GetFence(), outcome)
		}
		if n*every%hour != 0 {
			continue
		}
		if hourly = append(hourly, id); len(hourly) > 23 && a.enqueue(job(n-23*hour/every)) != hourly[len(hourly)-24] {
			t.Fatalf("hour %d: a key was forgotten after 23 hours", len(hourly))
		}
		age := func(sinceMs int64) float64 { return float64(cluster.wall-max(sinceMs, start)) / 60_000 }
		depth, totals := a.depth(), cluster.m.Totals()
		report := fmt.Sprintf("hour %d: %d MiB, %d keys, %d finished jobs; minutes of results %.1f, records %.0f, failures %.0f", len(hourly)-1,
			totals.Bytes>>20, totals.Keys, totals.Final, age(depth.ValuesSinceMs), age(depth.JobsSinceMs), age(depth.FailuresSinceMs))
		if len(hourly)%24 == 1 {
			t.Log(report)
		}
		if len(hourly) > 6 && (age(depth.JobsSinceMs) < 60 || a.postponed > 0 || cluster.m.Evictions().LastNeededMs != 0) {
			t.Fatal(report)
		}
		for _, c := range cluster.m.Capacities() {
			if open := c.Most - c.Reserve; (c.Used-c.Evictable)*100 >= open*80 || c.Used*100 >= c.Most*90 && scale == 1 || c.Expected > open {
				t.Fatalf("%s, and an alert for %+v", report, c)
			}
		}
	}
	cluster.reboot()
}
