package main

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestRunStepWaitsForALimit(t *testing.T) {
	s := newScripts(t)
	s.keys["ana"] = strings.TrimSpace(must(t, "key", "create", "operator", "--role", "admin", "--data", filepath.Join(s.dir, "data")))
	limit := func(args ...string) string {
		return s.fl(exitOK, append(append([]string{"limit"}, args...), "llm")...)
	}
	limit("set", "--steps")
	paused := `
		pay='echo add_cost=5 >> "$FAIRLANE_REPORT"; echo paid >> calls'
		fairlane run step a -- sh -c "$pay"
		fairlane run step free -- true
		fairlane run step b -- sh -c "$pay; FAIRLANE_API_KEY=` + s.keys["ana"] + ` fairlane limit pause llm -e ` + s.api + `"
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
		sleep 0.3; kill -9 $!; exit 100`, "--limit", "llm"), exitJobFailed)
	s.want(s.file("calls"), `^(paid\n){5}$`)
}
