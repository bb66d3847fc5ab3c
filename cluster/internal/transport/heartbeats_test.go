package transport

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestHeartbeatsGoTogether: the followers get them at the same moments, and none waits longer than it should.
func TestHeartbeatsGoTogether(t *testing.T) {
	const every, rounds = 125 * time.Millisecond, 400
	synctest.Test(t, func(t *testing.T) {
		var h heartbeats
		moments := make(map[time.Time]int)
		sent := make(chan time.Time)
		for seed, id := range []raft.ServerID{"b", "c"} {
			random := rand.New(rand.NewPCG(uint64(seed), 1))
			go func() {
				last := time.Now()
				for range rounds {
					pause := 50*time.Millisecond + time.Duration(random.Int64N(int64(50*time.Millisecond)))
					if random.IntN(20) == 0 {
						pause = 200 * time.Millisecond // the process did not run
					}
					time.Sleep(pause)
					h.wait(id, every, nil)
					if gap := time.Since(last); gap > max(every, pause) {
						t.Errorf("%s waited %v for a heartbeat, want at most %v", id, gap, max(every, pause))
					}
					last = time.Now()
					sent <- last
				}
			}()
		}
		for range 2 * rounds {
			moments[<-sent]++
		}
		if most := rounds * 5 / 4; len(moments) > most {
			t.Errorf("%d heartbeats to two followers went out at %d moments, want at most %d", 2*rounds, len(moments), most)
		}
	})
}
