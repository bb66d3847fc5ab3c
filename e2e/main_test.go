package e2e

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/leak"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// full turns on the long forms that `make e2e` runs. The others are part of CI and the soak.
var full = flag.Bool("chaos.full", false, "run the long forms: 20,000 jobs and 20 leader kills on each log store, 1,000 rounds of bursts")

// logStores returns the log stores of this tier: only the default one under -short.
func logStores() []string { return testenv.Size(harness.LogStores[:1], harness.LogStores) }

// target returns a limit on elapsed time that only the long forms enforce. Otherwise the limit is
// a minute, which only ends a hang.
func target(limit time.Duration) time.Duration {
	if *full {
		return limit
	}
	return time.Minute
}

func TestMain(m *testing.M) {
	if api := os.Getenv(paidAPIVariable); api != "" {
		os.Exit(runPayingWorker(api))
	}
	flag.Parse()
	// These tests wait for processes more than they compute: more of them at once than there are cores.
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue {
		_ = f.Value.Set("6")
	}
	// The race detector otherwise delays the exit of every command by a second.
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	// A cold build takes a minute, which no test's deadline may hold.
	if _, err := harness.Binary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	harness.RemoveBinary()
	if code == 0 {
		if err := leak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, "goroutines were left:", err)
			code = 1
		}
	}
	os.Exit(code)
}
