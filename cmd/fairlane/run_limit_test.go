package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestRunStepWaitsForALimit(t *testing.T) {
	s := newScripts(t)
	limit := func(args ...string) string {
		return must(t, append(append([]string{"limit"}, args...), "llm", "--data", filepath.Join(s.dir, "data"))...)
	}
	limit("set", "--steps")
	const paused = `
		pay='echo add_cost=5 >> "$FAIRLANE_REPORT"; echo paid >> calls'
		fairlane run step a -- sh -c "$pay"
		fairlane run step free -- true
		fairlane run step b -- sh -c "$pay; fairlane limit pause llm --data data"
	`
	worker := s.work("worker", "--release-after", "50ms")
	id := s.enqueue(paused+`fairlane run step c -- sh -c "$pay"`, "--limit", "llm", "--max-attempts", "1")
	eventually(t, "the job is released", func() bool { return strings.Contains(s.fl(exitOK, "job", "attempts", id), "released") })
	s.want(s.file("calls"), `^(paid\n){2}$`)
	limit("resume")
	s.wait(id, exitOK)
	s.want(s.fl(exitOK, "job", "attempts", id), `released +10 `, `succeeded +5 `)
	s.want(limit("get", "-o", "json"), `"total_?[cC]ost": "?15\b`, `"total_?[sS]tarts": "?3\b`)
	worker.stop(t, syscall.SIGTERM)

	// Neither a killed step nor one that the script leaves behind keeps the job waiting.
	s.work("worker")
	s.wait(s.enqueue(paused+`
		fairlane run step left -- sh -c "$pay" >/dev/null 2>&1 &
		fairlane run step killed -- sh -c "$pay" &
		sleep 0.3; kill -9 $!; exit 100`, "--limit", "llm"), exitFailed)
	s.want(s.file("calls"), `^(paid\n){5}$`)
}
