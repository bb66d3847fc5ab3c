package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestRunChildrenWithALeastPrivilegeKey(t *testing.T) {
	s := newScripts(t)
	data := filepath.Join(s.dir, "data")
	must(t, "key", "set", "worker", "--allow-children", "--data", data)
	s.want(must(t, "key", "get", "worker", "--data", data), `allow.children +true`)
	id := s.enqueue(`fairlane run enqueue a script 'echo A' --raw; fairlane run enqueue b script 'echo B' --raw --priority 0; fairlane run wait a b`,
		"--priority", "7")
	s.work("worker", "--pass-api-key")
	s.want(s.fl(exitOK, "job", "wait", id), `(?s)result.*A.*B`)
	s.want(s.fl(exitOK, "job", "get", "2"), `priority +7`)
	s.want(s.fl(exitOK, "job", "get", "3"), `priority +0`)
	other := s.enqueue("echo private", "--delay", "1h")
	for _, job := range []string{"2", other} {
		if out, _ := s.as("worker", exitOK, "job", "get", job); strings.Contains(out, "echo") {
			t.Errorf("the worker can read job %s without a claim:\n%s", job, out)
		}
	}
}
