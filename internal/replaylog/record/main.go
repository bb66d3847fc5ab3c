// Record runs scenarios on the state machine, and writes a log of each into a directory. Run it
// through ../record-release, so that the state machine is that of a release.
//
// A scenario goes slightly beyond a work budget, so that the log has another outcome with any other
// budget. It spells the numbers out, because a release does not export them.
package main

import (
	"errors"
	"io/fs"
	"log"
	"os"
	"path/filepath"

	"github.com/fairlane-scheduler/fairlane/internal/replaylog"
)

var scenarios = []struct {
	name  string
	since uint32 // the first format version that can run it
	run   func(*world)
}{
	{"jobs", 8, jobs},
	{"pipelines", 8, pipelines},
	{"eviction", 8, eviction},
	{"timers", 8, timers},
	{"limit_keys", 8, limitKeys},
	{"missed_ticks", 8, missedTicks},
	{"deletes", 8, deletes},
	{"scarce_limits", 8, scarceLimits},
	{"witnesses", 8, witnesses},
	{"filters", 8, filters},
	{"upgrade", 9, upgrade},
	{"repairs", 9, repairs},
	{"checkpoints", 9, checkpoints},
	{"long_errors", 9, longErrors},
	{"rounding", 9, rounding},
	{"affinities", 9, affinities},
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: record DIRECTORY")
	}
	for _, s := range scenarios {
		path := filepath.Join(os.Args[1], s.name+".gz")
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || s.since > replaylog.Format {
			continue
		}
		log.SetPrefix(s.name + ": ")
		w := newWorld()
		s.run(w)
		check(replaylog.Write(path, w.recorder.Entries))
		log.Printf("%d entries", len(w.recorder.Entries))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
