package main

import (
	"bytes"
	"io"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// startBatchWorld starts a node that requires keys. web is a client of every user, and gpu a worker.
func startBatchWorld(t *testing.T) (keyring, func(code int, command string, want ...string) string) {
	k := startTenants(t)
	k.make("root", "gpu", "--role", "worker", "--user", "*")
	return k, func(code int, command string, want ...string) string {
		t.Helper()
		return k.says("web", code, words(command), want...)
	}
}

func TestUniqueJobs(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	web(exitOK, "enqueue index 1 --unique doc:7 --debounce 1h --max-debounce 2h", "1")
	web(exitOK, "enqueue index 2 --unique doc:7 --debounce 1h", "1 job 1 holds this unique key, and gets the new payload")
	web(exitOK, "enqueue index 3 --unique doc:7", "1 job 1 holds this unique key; no new job")
	web(exitOK, "job get 1", "payload 2", "unique doc:7")
	web(exitFailed, "enqueue index --unique doc:7 --open", "UNIQUE_CONFLICT")

	load := func(code int, rows, flags string) (out, errs string) {
		t.Helper()
		return k.as("web", code, words("enqueue index --from "+file(t, "rows.csv", rows)+" "+flags)...)
	}
	for range 2 {
		if out, errs := load(exitOK, "doc,v\ndoc:8,a\ndoc:7,b\ndoc:9,c\ndoc:8,d\n", "--unique-field doc --debounce 1h"); out != "2\n1\n3\n2\n" || strings.Contains(errs, "--resume") {
			t.Errorf("rows with unique keys: %q, %s", out, errs)
		}
	}
	web(exitOK, "job get 2", `"v":"d"`)
	for flags, want := range map[string]string{
		"--unique k": "use --unique-field", "--debounce 1s": "require --unique-field", "--unique-field doc --resume t": "together",
		"--unique-field v": `line 3: the field "v" is empty`, "--after-field doc": `line 2: the field "doc": "x" is not a job ID`,
		"--batch-field v": "has 2 job IDs, and the limit is 1", "--after-field v": `line 3: the field "v" is empty`,
	} {
		if _, errs := load(exitUsage, "doc,v\nx,1 2\ny,\n", flags); !strings.Contains(errs, want) {
			t.Errorf("%s: %s, want %s", flags, errs, want)
		}
	}
}

func TestDebouncedDuplicateWarnsOfDroppedOptions(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	const warning = "removed these options from the waiting job: priority."
	rows := file(t, "rows.csv", "doc\na\nb\n")
	for _, duplicate := range []string{"--unique a", "--unique a -o json", "--unique-field doc --from " + rows, "--unique-field doc -o json --from " + rows} {
		web(exitOK, "enqueue index --debounce 1h --priority 5 --unique-field doc --from "+rows)
		if out, errs := k.as("web", exitOK, words("enqueue index --debounce 1h "+duplicate)...); strings.Count(out+errs, warning) != 1 || strings.Contains(errs, "level=") {
			t.Errorf("%s: want one warning, got %s%s", duplicate, out, errs)
		}
	}
}

func TestBatchCommands(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	web(exitOK, "enqueue zip --open --when ended --queue zips", "1")
	web(exitOK, "enqueue draw --batch 1 --max-attempts 1 bad", "2")
	rows := file(t, "rows.jsonl", `{"n":1,"zip":1,"needs":2}`+"\n"+`{"n":2,"zip":"1","needs":"2"}`)
	web(exitOK, "enqueue draw --from "+rows+" --batch-field zip --after-field needs --dry-run", `"after":"2","batch":"1"`)
	web(exitOK, "enqueue draw --from "+rows+" --batch-field zip --after-field needs --when ended", "3 4")
	web(exitOK, "enqueue publish --after 3 --after 2,3", "5")
	for _, flag := range []string{"--batch=", "--after=", "--after=1,", "--after=0", "--batch=x"} {
		web(exitUsage, "enqueue draw "+flag, "job ID")
	}
	web(exitFailed, "enqueue draw --after 99", "UNKNOWN_JOB")
	web(exitUsage, "job cancel --all-matching --kind draw --batch= --yes", "is empty")

	web(exitOK, "job get 1", "due when it is sealed and", "batch open; times out unless", "prerequisites 0 of 3 finished")
	web(exitOK, "job get 3", "due when its prerequisites have finished", "member of batch 1", "after 2")
	web(exitOK, "job why 1", "Blocked by:", "seal")
	web(exitOK, "job run-now 5", "still waits for its prerequisites")
	web(exitOK, "job run-now --all-matching --batch 1 --yes", "still wait for their prerequisites")
	web(exitOK, "job cancel --all-matching --batch 1 --dry-run", "3 jobs would be")
	if out, errs := k.as("web", exitFailed, words("job wait 1 --for 1500ms")...); strings.Count(errs, "0 of 3 finished, not sealed\n") > 1 || strings.Contains(out, "is waiting") {
		t.Errorf("job wait printed %s and %s", out, errs)
	}

	k.work("gpu", "--lanes", "default:1", "--", "sh", "-c", `[ "$(cat)" != bad ] && printf 'image\033'`)
	web(exitOK, "job wait 4")
	web(exitOK, "job wait 3")
	web(exitJobCancelled, "job wait 5", "cause job 2 did not succeed")
	web(exitFailed, "job delete 3 --yes", "WRONG_STATE")
	web(exitOK, "job seal 1", "sealed batch 1; its state is pending")
	web(exitOK, "job seal 1", "already sealed")
	web(exitFailed, "enqueue draw --batch 1", "BATCH_CLOSED")
	web(exitOK, "job get 1", "batch sealed", "3 of 3 finished (2 succeeded, 1 failed)")
	web(exitOK, "job results 1", "2 draw failed", `4 draw succeeded "image\x1b"`)
	web(exitOK, "job results 1 --limit 1 --after 2", "ERROR 3 draw", "next page: --after 3")
	web(exitOK, "job results 1 --export jsonl", `"id":"4"`, `"result":"image\u001b"`)

	trace := filepath.Join(t.TempDir(), "trace")
	web(exitOK, "enqueue zip --open", "6")
	k.says("ops", exitOK, words("trace record "+trace+" --for 0s"))
	k.says("ops", exitOK, words("simulate "+trace))
	k.says("ops", exitOK, words("log tail -n 1000"), "seal")

	web(exitOK, "job cancel 1 6")
	web(exitFailed, "job seal 6", "already finished in the state cancelled")
	web(exitOK, "job delete 3 --yes")
	web(exitFailed, "job results 5", "2 draw failed", "1 job that the cluster has since deleted")
	web(exitOK, "job results 5 --allow-missing", "incomplete")
}

// An export describes jobs, so loading it again must not bring back their references.
func TestExportedMembersLoadAsPlainJobs(t *testing.T) {
	t.Parallel()
	k, web := startBatchWorld(t)
	web(exitOK, "enqueue zip --open")
	table, _ := numberedRows(3)
	load := "enqueue draw --batch 1 --from " + file(t, "rows.csv", table)
	_, token, _ := strings.Cut(web(exitOK, load, "3 jobs enqueued"), "--resume ")
	web(exitOK, "job cancel 1")
	web(exitOK, load+" --resume "+words(token)[0], "2 3 4", "3 already existed") // although the batch is closed

	exported, _ := k.as("web", exitOK, words("job list --batch 1 --export jsonl")...)
	web(exitOK, "enqueue again --from "+file(t, "jobs.jsonl", exported), "3 jobs enqueued")
	if out := web(exitOK, "job get 5", "state pending"); strings.Contains(out, "member of") {
		t.Error(out)
	}
}

func TestWaitProgress(t *testing.T) {
	job := func(p *v1.Prerequisites) *v1.Job {
		p.Blocked = true
		return &v1.Job{Id: 7, Prerequisites: p}
	}
	empty, half := job(&v1.Prerequisites{Open: true}), job(&v1.Prerequisites{Total: 4, Unfinished: 2, Succeeded: 1, TimedOut: 1})
	var screen, log bytes.Buffer
	for _, w := range []*waitProgress{{bar: progressBar{&screen}}, {app: &app{err: &log}, bar: progressBar{io.Discard}}} {
		for _, j := range []*v1.Job{{}, empty, empty, half, {}} {
			if again := w.show(j); (again > 0) != j.GetPrerequisites().GetBlocked() {
				t.Errorf("%v is read again after %v", j, again)
			}
		}
	}
	const erase = "\r\x1b[K"
	want := strings.Repeat("[                              ]   0% 0/0, not sealed"+erase, 2) + "[===============               ]  50% 2/4, 1 unsuccessful" + erase
	if screen.String() != want {
		t.Errorf("a terminal got %q", screen.String())
	}
	const prefix = "job 7 is waiting for its prerequisites: "
	if log.String() != prefix+"0 of 0 finished, not sealed\n"+prefix+"2 of 4 finished (1 succeeded, 1 timed out)\n" {
		t.Errorf("a file got %q", log.String())
	}
}
