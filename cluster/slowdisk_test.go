package cluster

import (
	"testing"
	"time"
)

func TestOnlyAFasterMajorityOutpacesALeader(t *testing.T) {
	for _, c := range []struct {
		name   string
		others []time.Duration // write times in milliseconds, against 400 here
		want   bool
	}{
		{"two fast followers", []time.Duration{1, 100}, true},
		{"all slow", []time.Duration{400, 400}, false},
		{"somewhat faster", []time.Duration{150, 150}, false},
		{"a commit would need a slow disk", []time.Duration{1, 400}, false},
		{"an older version", []time.Duration{1, 0}, false},
		{"two voters", []time.Duration{1}, false},
		{"three of five", []time.Duration{1, 1, 1, 400}, true},
	} {
		h := health{heard: map[string]heard{}}
		h.writes.Median = 400 * time.Millisecond
		for i, ms := range c.others {
			h.heard[string(rune('b'+i))] = heard{Neighbour: Neighbour{WriteTime: ms * time.Millisecond}, at: time.Now().Add(time.Hour)}
		}
		if got := h.majorityIsFaster(votersOf(1 + len(c.others))); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

func TestWatchdogWaitsForSlowDisks(t *testing.T) {
	var dog watchdog
	var waited time.Duration
	for waited < time.Hour && dog.look(vitals{waiting: true, slowest: time.Second}) == nil {
		waited += healthLook
	}
	if waited != 30*time.Second {
		t.Errorf("the leader exits after %v", waited)
	}
}
