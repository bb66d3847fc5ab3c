package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/options"
)

func TestQueueFollowsTheClusterAgain(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	k.says("root", exitOK, words("cluster settings set max_attempts=2 backoff=0s"))
	k.says("root", exitOK, words("queue set bulk --max-attempts 1 --retention 1h --max-running 3"), "retention")
	if text := k.says("root", exitOK, words("queue set bulk --unset max-attempts,retention"), "max_running 3"); strings.Contains(text, "retention") {
		t.Error(text)
	}
	k.says("root", exitOK, words("audit"), `unset "max_attempts,retention_ms"`)
	k.work("root", "--", "false")
	k.says("root", exitJobFailed, words("enqueue k --queue bulk --wait"), "2 of 2")

	k.says("root", exitFailed, words("queue set bulk --unset nosuch"), "specify a setting of a queue")
	k.says("root", exitFailed, words("queue set bulk --unset lease --lease 1m"), "not both")

	c, err := fairlane.Open(fairlane.Config{Endpoints: []string{k.api}, APIKey: k.keys["root"]})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	k.says("root", exitOK, words("limit set llm --max-running 1"))
	k.says("root", exitOK, words("queue set bulk --mode fifo --limit llm --max-backoff 1m"))
	var all []string
	for _, o := range options.In(options.Queue) {
		all = append(all, o.Name)
	}
	queue, err := c.SetQueue(t.Context(), "bulk", fairlane.QueueUnset(all...))
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range options.In(options.Queue) {
		if _, set := o.Get(queue.GetSettings()); set {
			t.Errorf("%s is still set", o.Name)
		}
	}
	k.says("root", exitOK, words("limit delete llm --yes"))
}

// An older node would ignore the field, and report success.
func TestUnsetAtAnOldNode(t *testing.T) {
	t.Parallel()
	api := (&fakeNode{}).start(t)
	if _, errs := expect(t, exitFailed, "queue", "set", "bulk", "--unset", "retention", "-e", api); !strings.Contains(errs, "requires format version 10") {
		t.Error(errs)
	}
	c, err := fairlane.Open(fairlane.Config{Endpoints: []string{api}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.SetQueue(t.Context(), "bulk", fairlane.QueueUnset("retention")); !errors.Is(err, fairlane.ErrClusterTooOld) {
		t.Error(err)
	}
}
