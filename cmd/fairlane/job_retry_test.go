package main

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/client"
)

func (s scripts) await(want string, args ...string) {
	s.t.Helper()
	eventually(s.t, strings.Join(args, " ")+" shows "+want, func() bool { return strings.Contains(s.fl(exitOK, args...), want) })
}

// answer runs a command at a terminal.
func (s scripts) answer(typed string, want int, args ...string) string {
	s.t.Helper()
	code, out, errs := cli{env: map[string]string{"FAIRLANE_API_KEY": s.keys["ana"], "FAIRLANE_ENDPOINTS": s.api}, in: typed, terminal: true}.run(s.t, args...)
	if code != want {
		s.t.Errorf("%v: exit code %d, want %d: %s%s", args, code, want, out, errs)
	}
	return out + errs
}

func TestAJobIsFixedFromItsStep(t *testing.T) {
	s := newScripts(t)
	s.work("worker")
	s.enqueue(`
		fairlane run step plan -- sh -c 'fairlane run key plan >> keys; echo cost=7 >> "$FAIRLANE_REPORT"; echo SECRET' > /dev/null
		draft=$(fairlane run step draft -- sh -c 'fairlane run key draft >> keys; until [ -e draft ]; do sleep 0.1; done; cat draft')
		fairlane run step "$(printf 'check\033[31m')" -- sh -c "[ $draft = good ] || { echo bad draft >&2; exit 1; }"
		fairlane run wait-signal approved --within 1h`, "--max-attempts", "1")
	s.await(`running step  "draft"`, "job", "get", "1")
	s.want(s.fl(exitOK, "job", "why", "1"), `Its step "draft" has run for`)
	write := func(text string) {
		if err := os.WriteFile(filepath.Join(s.dir, "next"), []byte(text), 0o600); err != nil || os.Rename(filepath.Join(s.dir, "next"), filepath.Join(s.dir, "draft")) != nil {
			t.Fatal("cannot write the draft: ", err)
		}
	}
	write("bad")
	s.wait("1", exitJobFailed)
	views := s.fl(exitOK, "job", "get", "1") + s.fl(exitOK, "job", "why", "1") + s.fl(exitOK, "job", "attempts", "1")
	s.want(views, `failed step +"check\\x1b\[31m"`, `ended in the step "check.*bad draft`, `STEP +ERROR`)
	if strings.Contains(views, "\x1b") || strings.Contains(views, "running step") {
		t.Errorf("a raw escape, or a step that no longer runs: %q", views)
	}

	write("good")
	s.want(s.fl(exitFailed, "job", "retry", "1", "--from", "darft"), "fairlane job checkpoints 1")
	s.want(s.fl(exitOK, "job", "retry", "1", "--from", "draft", "--dry-run"), `1 job would be retried\nwould forget the step "draft"\n$`)
	s.want(s.fl(exitOK, "job", "retry", "1", "--from", "draft"), `^2\n$`)
	s.awaitSignalWait("2")
	s.want(s.fl(exitOK, "job", "list", "--signal", "approved"), `(?s)ENQUEUED\n2 [^\n]*\n$`)
	s.want(s.fl(exitOK, "job", "list", "--suspended"), `(?s)ENQUEUED\n2 [^\n]* 1/2 [^\n]*\n$`)
	s.want(s.fl(exitOK, "job", "list", "--signal", "other")+s.fl(exitOK, "job", "list", "--state", "failed", "--not-retried"), `^(ID[^\n]*\n){2}$`)
	s.want(s.fl(exitOK, "job", "signal", "1", "aproved", "true"), `warning: Job 2 waits for the signal "approved", not for "aproved"`)
	s.want(s.fl(exitOK, "job", "signal", "1", "approved", `"SECRET"`), `^sent the signal[^\n]*\n$`)
	s.want(s.fl(exitOK, "job", "wait", "1", "--current", "--for", "1m"), `job +2\n`, `state +succeeded`)
	s.want(s.fl(exitOK, "job", "get", "1")+s.fl(exitOK, "job", "list", "--state", "failed"), `current job +2 \(succeeded\)`, `RETRIED AS\n1 .* 2 \(succeeded\)`)

	kept := s.fl(exitOK, "job", "checkpoints", "2")
	s.want(kept, `step +plan +1 +1 .* 7 +- +\(not kept\)`, `signal +approved .* ana +\(not kept\)`)
	if keys := strings.Fields(s.file("keys")); len(keys) != 3 || len(slices.Compact(keys)) != 3 || strings.Contains(kept, "SECRET") {
		t.Errorf("want one call of plan, and two of draft with different keys: %v\n%s", keys, kept)
	}
}

func TestACancelNamesTheHungStep(t *testing.T) {
	s := newScripts(t)
	s.work("worker", "--grace", "1s")
	id := s.enqueue(`fairlane run step outer -- fairlane run step inner -- sleep 600`, "--max-attempts", "1")
	s.await(`running step  "inner"`, "job", "get", id)
	s.fl(exitOK, "job", "cancel", id)
	s.want(s.fl(exitOK, "job", "why", id), `ended in the step "inner"`)
}

func TestRetryWarnsAndAsks(t *testing.T) {
	s := newScripts(t)
	s.work("worker")
	s.wait(s.enqueue(`[ -e fixed ]`, "--max-attempts", "1"), exitJobFailed)
	s.wait(s.enqueue(`echo ran >> published`, "--after", "1"), exitJobCancelled)
	const skipped = `warning: A retry of job 2 runs without its prerequisite job 1 \("script"\), which failed`
	s.want(s.answer("n\n", exitFailed, "job", "retry", "2"), skipped, "nothing was retried")
	s.want(s.fl(exitOK, "job", "retry", "--all-matching", "--state", "cancelled", "--dry-run"), skipped)
	s.want(s.fl(exitOK, "job", "retry", "--all-matching", "--kind", "script", "--dry-run"), `^2 jobs would be retried\n$`)
	s.want(s.fl(exitOK, "job", "retry", "2"), `^3\n`+skipped)
	s.wait("3", exitOK)

	s.wait(s.enqueue(`[ -e published.twice ] || { touch published.twice; exit 1; }`, "--max-attempts", "1"), exitJobFailed)
	s.want(s.answer("", exitOK, "job", "retry", "4"), `^5\n$`)
	s.wait("5", exitOK)
	const repeated = `warning: Job 4 was already retried as job 5, which succeeded`
	s.want(s.answer("y\n", exitOK, "job", "retry", "4"), `^6\n`+repeated+`[^\n]*\nretry anyway\? \[y/N\] $`)
	s.want(s.fl(exitOK, "job", "retry", "4", "--payload", "0", "-o", "json"), `"warnings": \[\s+"Job 4 was already retried as job 6`)
	s.want(s.fl(exitOK, "job", "signal", s.enqueue("true", "--delay", "1h"), "go"), `warning: Job 8 is not waiting for the signal "go"`)
}

func TestGoHandlesHaveAPositionAndFollowRetries(t *testing.T) {
	s, log := newScripts(t), &lockedBuffer{}
	c, err := fairlane.Open(fairlane.Config{Endpoints: []string{s.api}, APIKey: s.keys["ana"], Logger: slog.New(slog.NewTextHandler(log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	s.enqueue("true", "--queue", "other")
	s.enqueue("true")
	s.enqueue("true")
	s.fl(exitOK, "job", "cancel", "2")
	for range 2 {
		if _, err := c.Retry(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
	}
	current, err := c.Job(2).Current(t.Context())
	if err != nil || current.ID != 5 || strings.Count(log.String(), "already retried as job 4") != 1 {
		t.Fatalf("the current job is %v, %v; the log has %s", current, err, log)
	}
	s.want(fmt.Sprintln(current.Position(t.Context())), "^2 true <nil>")
	s.want(fmt.Sprintln(c.Job(2).Position(t.Context())), "^0 false <nil>")

	s.work("worker")
	s.wait(s.enqueue("fairlane run step a -- echo 1"), exitOK)
	for checkpoint, err := range c.Checkpoints(t.Context(), 6) {
		t.Errorf("a program of 0.4 would get a checkpoint without a value: %v, %v", checkpoint, err)
	}
	kept := ""
	for checkpoint, err := range c.KeptCheckpoints(t.Context(), 6) {
		kept += fmt.Sprintln(checkpoint.GetName(), checkpoint.GetValueDropped(), err)
	}
	s.want(kept, "^a true <nil>\n$")
}
