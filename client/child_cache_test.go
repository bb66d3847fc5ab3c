package fairlane

import "testing"

func TestChildCacheIsBounded(t *testing.T) {
	large := make([]byte, 1<<20)
	family := func(succeeded JobID) map[JobID]*JobInfo {
		ended := map[JobID]*JobInfo{100: {State: StateFailed}}
		for id := range succeeded {
			ended[id] = &JobInfo{State: StateSucceeded, Result: large}
		}
		return ended
	}
	var c childCache
	c.put(1, family(20))
	if kept := len(c.take(1)); kept != 15 {
		t.Errorf("%d results of 1 MiB are kept", kept)
	}
	for _, parent := range []JobID{1, 2, 1, 3} {
		c.put(parent, family(6))
	}
	if got := [...]int{len(c.take(1)), len(c.take(2)), len(c.take(3))}; got != [...]int{6, 0, 6} || c.bytes != 0 {
		t.Errorf("the parents had %v children, and %d bytes are left", got, c.bytes)
	}
}
