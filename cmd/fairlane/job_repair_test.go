package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// failsOnce fails a job whose payload contains "bad", unless it is a retry in place.
const failsOnce = `! grep -q bad || [ "$FAIRLANE_ORIGIN" != "$FAIRLANE_JOB_ID" ] || exit 100`

func TestRepairCommand(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	k.work("gpu", "--lanes", "default:1", "--", "sh", "-c", failsOnce)
	chain := "enqueue step --chain --format lines --from " + file(t, "steps", "a\nbad\nc\n")
	web(exitOK, chain, "1 2 3")
	web(exitJobCancelled, "job wait 3", "cause job 2")
	web(exitOK, "job repair 3 --dry-run", "2 step default failed", "3 step default cancelled", "2 jobs would be retried")
	web(exitOK, "job retry 2", "4")
	web(exitOK, "job wait 4", "origin 2")
	web(exitOK, "job retry 2", "4 job 2 was already retried as job 4")
	if out, errs := k.as("web", exitOK, words("job repair 3")...); out != "5\n" || errs != "1 job retried\n" {
		t.Errorf("the repair printed %q and %q", out, errs)
	}
	web(exitOK, "job wait 5", "origin 3", "1 of 1 finished (1 succeeded)")
	web(exitOK, "job results 5", "4 step succeeded")
	web(exitOK, "job repair 3 -o json", `"id": "5"`, `"deduplicated": true`)

	web(exitOK, chain, "6 7 8")
	web(exitJobCancelled, "job wait 8")
	web(exitUsage, "job repair --all-matching --state failed", "--yes")
	web(exitUsage, "job repair 8 --state failed", "--all-matching")
	web(exitOK, "job repair --all-matching --state failed --dry-run", "7 step default failed", "2 jobs would be retried")
	web(exitOK, "job repair --all-matching --state failed --yes", "2 jobs retried")
	web(exitOK, "job wait 10", "origin 8")

	trace := filepath.Join(t.TempDir(), "trace")
	k.says("ops", exitOK, words("trace record "+trace+" --for 0s"))
	k.says("ops", exitOK, words("simulate "+trace))
}

func TestRefusedRepair(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	web(exitOK, "enqueue step --chain --format lines --from "+file(t, "steps", "a\nb\n"), "1 2")
	web(exitOK, "job cancel 1")
	web(exitJobCancelled, "job wait 2")
	web(exitFailed, "job repair 2 --dry-run", "the repair would be incomplete", "job 1", "WRONG_STATE")
	k.says("ops", exitOK, words("queue set default --max-jobs 1"))
	if out, errs := k.as("web", exitFailed, words("job repair 1")...); out != "3\n" || !strings.Contains(errs, "QUOTA_EXCEEDED") {
		t.Errorf("a repair beyond the quota printed %q and %q", out, errs)
	}
	k.says("ops", exitOK, words("queue set default --max-jobs 2"))
	web(exitOK, "job repair 1", "3 1 job retried")
}

func TestSupersededJob(t *testing.T) {
	t.Parallel()
	_, web := startBatchWorld(t)
	web(exitOK, "enqueue index 1 --unique doc --debounce 1h", "1")
	web(exitOK, "job cancel 1")
	web(exitOK, "enqueue index 2 --unique doc --debounce 1h", "2")
	web(exitOK, "job get 1", "superseded by 2")
	web(exitFailed, "job retry 1", "job 2", "WRONG_STATE")
}

func TestCallbackUnderWork(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	web(exitOK, "enqueue book bad --user ana --queue books --on-finish report --on-finish-payload @"+file(t, "report.json", `{"to":"ana"}`), "1")
	web(exitOK, "job get 2", "kind report queue books user ana", "callback of job 1", `payload {"to":"ana"}`)
	k.work("gpu", "--lanes", "books:1", "--kind", "book", "--", "sh", "-c", failsOnce)
	program, err := filepath.Abs(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	k.work("gpu", "--lanes", "books:1", "--kind", "report", "--", "sh", "-c", `"$0" job results "$FAIRLANE_JOB_ID" -e "$1" --api-key-file "$2" --export jsonl`,
		program, k.api, file(t, "key", k.keys["gpu"]))
	web(exitOK, "job wait 2 -o json", `"id": "1"`, `"state": "failed"`)
	web(exitOK, "job repair 1", "3 2 jobs retried")
	web(exitOK, "job wait 4 -o json", `"id": "3"`, `"state": "succeeded"`)

	for flags, want := range map[string]string{
		"--on-finish=": "expected the callback's kind", `--on-finish {"a":1}`: "--on-finish-payload", "--on-finish-queue q": "require --on-finish",
		"--on-finish r --unique k --debounce 1s": "together", "--on-finish r --on-finish-payload -": "stdin",
		"--on-finish r --on-finish-payload {": "not valid JSON", "--chain": "requires --from",
	} {
		web(exitUsage, "enqueue book "+flags, want)
	}
}

func TestPipelinesFromFiles(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	rows := func(n int) string { return " --format lines --from " + file(t, "rows", strings.Repeat("row\n", n)) }
	for _, load := range []string{"enqueue a --on-finish ra --on-finish-queue reports" + rows(501), "enqueue b --chain --on-finish rb" + rows(3)} {
		ids, errs := k.as("web", exitOK, words(load)...)
		_, token, _ := strings.Cut(errs, "--resume ")
		if again, errs := k.as("web", exitOK, words(load+" --resume "+words(token)[0])...); again != ids || !strings.Contains(errs, "\n0 jobs enqueued") {
			t.Errorf("%s: the second run printed %q and %s", load, again, errs)
		}
		web(exitUsage, load+" --on-finish other --resume "+words(token)[0], "differ from the first run")
	}
	web(exitOK, "job cancel --all-matching --kind ra --queue reports --dry-run", "501 jobs")
	web(exitOK, "job cancel --all-matching --kind rb --dry-run", "3 jobs")
	web(exitOK, "job get 1007", "kind b", "after 1005")

	web(exitOK, "enqueue c --chain --on-finish r --dry-run"+rows(2), `"after_line":1,"on_finish":"r"`)
	web(exitUsage, "enqueue c --chain"+rows(1001), "at most 1000 rows")
	web(exitUsage, "enqueue c --chain --format lines --from "+file(t, "large", strings.Repeat(strings.Repeat("x", 600<<10)+"\n", 2)), "at most 1 MiB")
	web(exitFailed, "enqueue c --chain --after-field a --from "+file(t, "rows.csv", "a\n1\n1\n99999\n"), "line 4", "UNKNOWN_JOB", "The first 0 of 3 rows")
	web(exitOK, "job cancel --all-matching --kind c --dry-run", "0 jobs")
}
