package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestWorkGiveBack(t *testing.T) {
	s := newScripts(t)
	worker := s.work("worker")
	for _, end := range []string{"exit 0", "exit 1", "exit 75", "exit 100", "kill -9 $$"} {
		id := s.enqueue(`printf "$FAIRLANE_ATTEMPT"; [ "$FAIRLANE_ATTEMPT" = 1 ] || exit 0
			printf 'cost=7\ngive_back=1ms\n' >> "$FAIRLANE_REPORT"; `+end, "--max-attempts", "1")
		s.want(s.wait(id, exitOK), `^2$`)
		s.want(s.fl(exitOK, "job", "attempts", id), `released +7 `)
	}

	// The slot pauses, so the second attempt belongs to another worker.
	id := s.enqueue(`[ -e repaired ] || echo give_back=1h >> "$FAIRLANE_REPORT"; touch repaired; echo ran here >&2`)
	eventually(t, "the job is released", func() bool { return strings.Contains(s.fl(exitOK, "job", "attempts", id), "released") })
	other := s.work("parent")
	s.wait(id, exitOK)
	other.stop(t, syscall.SIGTERM)
	worker.stop(t, syscall.SIGTERM)
	s.want(other.err.String(), "ran here")
	s.want(worker.err.String(), `reported give_back.* job=`+id+` pause=1h`)
}

func TestWorkGiveBackRepeatsOnlyTheFailedStep(t *testing.T) {
	s := newScripts(t)
	s.work("worker")
	for _, handling := range []string{"", " || exit 0"} {
		id := s.enqueue(`
			fairlane run step a -- sh -c 'printf a >> calls'
			fairlane run step b -- sh -c 'printf b >> calls; [ "$FAIRLANE_ATTEMPT" = 1 ] || exit 0
				echo give_back=1ms >> "$FAIRLANE_REPORT"; exit 1'`+handling, "--max-attempts", "1")
		s.wait(id, exitOK)
	}
	s.want(s.file("calls"), `^abbabb$`)
}

// The worker has one slot, so neither job would finish if that slot paused.
func TestWorkGiveBackYieldsToRateLimitsAndSuspensions(t *testing.T) {
	s := newScripts(t)
	s.keys["ops"] = strings.TrimSpace(must(t, "key", "create", "ops", "--role", "admin", "--data", filepath.Join(s.dir, "data")))
	s.as("ops", exitOK, "limit", "set", "llm", "--steps")
	s.work("worker")
	const giveBack = `[ "$FAIRLANE_ATTEMPT" != 1 ] || echo give_back=1h >> "$FAIRLANE_REPORT"; `
	id := s.enqueue(giveBack+`[ "$FAIRLANE_ATTEMPT" != 1 ] || printf 'rate_limited=llm\nretry_after=1ms\n' >> "$FAIRLANE_REPORT"`, "--limit", "llm")
	s.wait(id, exitOK)

	id = s.enqueue(giveBack + `fairlane run wait-signal approved --within 1h || exit 1`)
	s.awaitSignalWait(id)
	s.fl(exitOK, "job", "signal", id, "approved", "true")
	s.want(s.wait(id, exitOK), "true")
}
