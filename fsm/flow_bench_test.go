package fsm_test

import (
	"fmt"
	"testing"
	"time"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// BenchmarkBesideLimitedJobs is the cost of a job's cycle beside jobs that wait for a limit, divided by
// that without them. The machines take turns in short spells, and the shortest of each counts. Wanted: at most 1.3.
func BenchmarkBesideLimitedJobs(b *testing.B) {
	for _, c := range []struct {
		name              string
		per               logv1.LimitPer
		jobs, users, keys int
	}{
		{"limit", perCluster, 1_000_000, 1, 0}, {"users", perCluster, 100_000, 100_000, 0},
		{"key", perKey, 1_000_000, 1, 1}, {"keys", perKey, 100_000, 1, 100_000},
	} {
		b.Run(c.name, func(b *testing.B) {
			plain, beside := newLoaded(b, 1_000, 100, 0), newLoaded(b, 1_000, 100, 0)
			beside.apply(limitCommand(&logv1.SetLimit{Name: "l", Settings: &logv1.LimitSettings{Per: &c.per}}))
			for from := 0; from < c.jobs; from += 1000 {
				e, pauses := &logv1.Enqueue{}, []*logv1.Command{}
				for i := from; i < from+1000; i++ {
					user, entry, pause := fmt.Sprint("user", i%c.users), "l", &logv1.PauseLimit{Name: "l"}
					if c.keys > 0 {
						pause.Target = &logv1.LimitTarget{User: user, Key: fmt.Sprint(i % c.keys)}
						entry += ":" + pause.Target.Key
					}
					if e.Jobs = append(e.Jobs, limitedJob(user, entry, 1)); i < max(c.keys, 1) {
						pauses = append(pauses, &logv1.Command{Op: &logv1.Command_PauseLimit{PauseLimit: pause}})
					}
				}
				beside.apply(append(pauses, &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: e}})...)
			}
			best := [2]time.Duration{time.Hour, time.Hour}
			for b.Loop() {
				for i, l := range []*loaded{plain, beside} {
					start := time.Now()
					for range 1000 {
						l.cycle(b)
					}
					best[i] = min(best[i], time.Since(start))
				}
			}
			if l, _ := beside.m.LimitStatus("l", 0); l.State.Pending != int64(c.jobs) {
				b.Fatalf("%d jobs wait for the limit", l.State.Pending)
			}
			b.ReportMetric(float64(best[1])/float64(best[0]), "ratio")
		})
	}
}

// BenchmarkShapes is a job's cycle while each of 100 users waits in so many shapes. Wanted: linear.
func BenchmarkShapes(b *testing.B) {
	for _, shapes := range []int{1, 8, 64} {
		b.Run(fmt.Sprint(shapes), func(b *testing.B) {
			l := newLoaded(b, 0, 100, 0)
			for shape := range shapes {
				name := fmt.Sprint("l", shape)
				l.limits = &logv1.Limits{LimitedBy: &name}
				c := l.enqueueCommand(100)
				for _, j := range c.GetEnqueue().GetJobs() {
					j.Priority = -1 // so that they stay
				}
				l.apply(limitCommand(&logv1.SetLimit{Name: name}), c)
			}
			l.limits = nil
			l.apply(l.enqueueCommand(1000))
			for b.Loop() {
				l.cycle(b)
			}
		})
	}
}
