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

func TestWhyNamesTheQuotaThatAParentWaitsFor(t *testing.T) {
	s := newScripts(t)
	s.keys["ops"] = strings.TrimSpace(must(t, "key", "create", "ops", "--role", "operator", "--data", filepath.Join(s.dir, "data")))
	s.as("ops", exitOK, "queue", "set", "unserved", "--max-jobs", "1")
	const parent = "fairlane run enqueue a script --queue unserved; fairlane run wait a"
	first, second, last := s.enqueue(parent), s.enqueue(parent), s.enqueue("true")
	s.work("parent", "--pass-api-key")
	s.fl(exitOK, "job", "wait", last) // the worker has one slot, so both parents have run
	s.want(s.fl(exitOK, "job", "get", first), `when its children have ended`)
	s.want(s.fl(exitOK, "job", "get", second), `when the queue quota has room`)
	why := s.fl(exitOK, "job", "why", second)
	s.want(strings.Join(strings.Fields(why), " "), `until the quota of queue unserved has room`, `to wait for room under a quota`)
}
