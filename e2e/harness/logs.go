package harness

import (
	"os"
	"regexp"
	"testing"
)

// crash matches what the Go runtime, the race detector, net/http and the server's own recovery
// write to a log.
var crash = regexp.MustCompile(`(?m)^panic: |^fatal error: |WARNING: DATA RACE|http2?: panic serving|a handler panicked`)

// CheckLog fails the test if the log of a process reports a panic or a data race.
func CheckLog(t testing.TB, path string) {
	t.Helper()
	log, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}
	if at := crash.FindIndex(log); at != nil {
		t.Errorf("%s reports a panic or a data race:\n%s", path, log[at[0]:min(len(log), at[0]+8<<10)])
	}
}
