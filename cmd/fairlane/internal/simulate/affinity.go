package simulate

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// SetWarm changes how many affinities a worker keeps loaded; "*" names all others.
func (c *Changes) SetWarm(worker, count string) error {
	n, err := strconv.Atoi(count)
	if err != nil || n < 1 || n > fsm.MaxWarm {
		return fmt.Errorf("warm %q: expected 1 to %d", count, fsm.MaxWarm)
	}
	if c.Warm == nil {
		c.Warm = map[string]int{}
	}
	c.Warm[worker] = n
	return nil
}

// load notes that a worker runs a job with an affinity, and reports whether it had to load it.
func (w *workerLife) load(affinity string) bool {
	others := slices.DeleteFunc(slices.Clone(w.loaded), func(one string) bool { return one == affinity })
	cold := len(others) == len(w.loaded)
	w.loaded = append([]string{affinity}, others[:min(len(others), w.warm-1)]...)
	return cold
}

// warmFirst returns the position of the parked lane that claims instead of the one at i, which has
// a job to take. As the leader does, it prefers a worker that has that job's affinity loaded.
func (e *engine) warmFirst(i int) int {
	if !e.obs.anyLoaded {
		return i
	}
	affinity := e.nextAffinity(e.parked[i])
	if affinity == "" {
		return i
	}
	return i + max(0, slices.IndexFunc(e.parked[i:], func(l *lane) bool {
		return slices.Contains(e.obs.workers[l.of.session].loaded, affinity) &&
			e.m.Peek(fsm.SessionID(l.of.session), l.at) == fsm.PeekJob
	}))
}

// nextAffinity returns the affinity of the job that a lane would get now, or "".
func (e *engine) nextAffinity(l *lane) string {
	next, _ := e.m.OrderOfLane(l.of.name, l.at, 1)
	if len(next) == 0 || next[0].Job.GetAffinityIgnored() {
		return ""
	}
	return next[0].Job.GetLimits().GetAffinity()
}
