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
