package fairlane

import (
	"log"
	"os"
	"strings"
	"testing"
	"time"
)

// defaultLog captures what a client without a Logger writes.
func defaultLog(t *testing.T) *lockedBuffer {
	var out lockedBuffer
	log.SetOutput(&out)
	t.Cleanup(func() { log.SetOutput(os.Stderr) })
	return &out
}

func TestWorkerWarnsOfAnOutage(t *testing.T) {
	for name, outage := range map[string]fault{"refused": {dial: true}, "no leader": {refuse: ErrNoLeader}, "no response": {hang: true}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				out := defaultLog(t)
				w.start("a:1", quick)
				expect := func(when string, warnings, recoveries int) {
					t.Helper()
					text := out.String()
					if strings.Count(text, "WARN cannot reach the cluster") != warnings || strings.Count(text, "WARN connected to") != recoveries {
						t.Fatalf("%s: want %d warnings and %d recoveries, got:\n%s", when, warnings, recoveries, text)
					}
				}
				fail := func(d time.Duration) {
					w.faults(func(seen) fault { return outage })
					w.breakStreams()
					advance(d)
					w.faults(func(seen) fault { return fault{} })
				}
				for range 10 {
					fail(3 * time.Second)
					advance(11 * time.Second)
				}
				expect("failovers", 0, 0)
				for i := 1; i <= 2; i++ {
					fail(65 * time.Second)
					expect("an outage", 2*i, i-1)
					advance(30 * time.Second)
					expect("after it", 2*i, i)
				}
			})
		})
	}
}
