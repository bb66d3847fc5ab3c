package main

import (
	"strings"
	"testing"
)

// TestAlertsFindJobsBehindABacklog: the oldest job of each queue only waits for a busy worker. In the
// first queue, the job without a worker is further from both ends than one evaluation searches.
func TestAlertsFindJobsBehindABacklog(t *testing.T) {
	t.Parallel()
	k := withAdmin(t)
	k.keys["ops"] = k.keys["root"]
	k.work("root", "--worker-name", "busy", "--kind", "k", "--memory", "1GiB", "--lanes", "mail:1 images:1", "--", "sleep", "600")
	k.await("busy", "worker", "list")
	enqueue := func(line string) string { return k.says("root", exitOK, words("enqueue "+line)) }
	backlog := "k --queue mail --format lines --from " + file(t, "lines", strings.Repeat("x\n", 11_000))
	enqueue(backlog)
	typo := enqueue("typo --queue mail")
	enqueue(backlog)
	enqueue("k --queue images")
	enqueue("k --queue images")
	large := enqueue("k --queue images --memory 2GiB")

	k.await(`No worker handles jobs of kind "typo" in queue mail.`, "top")
	k.await("that job "+large+" in queue images needs", "top")
	for range 4 { // the search has moved on
		k.says("root", exitOK, words("top"), `kind "typo"`)
	}
	k.says("root", exitOK, words("job cancel "+typo))
	if text := k.says("root", exitOK, words("top")); strings.Contains(text, "typo") {
		t.Error(text)
	}
}
