package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// scripts is a node with authentication, whose workers run each job's payload as a shell script.
type scripts struct {
	keyring
	dir string
}

func newScripts(t *testing.T) scripts {
	t.Parallel()
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	_, api := server(t, data, "raft-wal")
	s := scripts{keyring{t, api, map[string]string{}}, dir}
	for name, flags := range map[string]string{"ana": "--role client", "worker": "--role worker", "parent": "--role worker,client --user ana"} {
		s.keys[name] = strings.TrimSpace(must(t, append([]string{"key", "create", name, "--data", data}, strings.Fields(flags)...)...))
	}
	must(t, "auth", "on", "--yes", "--data", data)
	program, err := filepath.Abs(os.Args[0])
	if err == nil {
		err = os.Symlink(program, filepath.Join(dir, "fairlane"))
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// work starts a worker with one slot. Its TMPDIR is too long for the path of a socket.
func (s scripts) work(key string, flags ...string) *program {
	temp := filepath.Join(s.dir, strings.Repeat("long", 25))
	if err := os.MkdirAll(temp, 0o700); err != nil {
		s.t.Fatal(err)
	}
	args := []string{"TMPDIR=" + temp, "PATH=" + s.dir + ":" + os.Getenv("PATH"), "FAIRLANE_API_KEY=" + s.keys[key], os.Args[0], "work", "-e", s.api, "--lanes", "default:1"}
	return startAs(s.t, "env", nil, append(append(args, flags...), "--", "sh", "-c", `cd "$0" && set -e && eval "$(cat)"`, s.dir)...)
}

func (s scripts) fl(want int, args ...string) string {
	s.t.Helper()
	out, errs := s.as("ana", want, args...)
	return out + errs
}

func (s scripts) enqueue(script string, flags ...string) string {
	s.t.Helper()
	return strings.TrimSpace(s.fl(exitOK, append([]string{"enqueue", "script", script, "--raw", "--backoff", "1ms"}, flags...)...))
}

// wait checks how a job ends, and returns its result or its error.
func (s scripts) wait(id string, want int) string {
	s.t.Helper()
	var res struct {
		Job struct {
			Result []byte
			Error  string
		}
	}
	out, _ := s.as("ana", want, "job", "wait", id, "--for", "1m", "-o", "json")
	if err := json.Unmarshal([]byte(out), &res); err != nil {
		s.t.Fatal(err)
	}
	if want != exitOK {
		return res.Job.Error
	}
	return string(res.Job.Result)
}

func (s scripts) awaitSignalWait(id string) {
	s.t.Helper()
	eventually(s.t, "the job waits for a signal", func() bool { return strings.Contains(s.fl(exitOK, "job", "get", id), "when it gets the signal") })
}

// want checks that got matches each regular expression.
func (s scripts) want(got string, patterns ...string) {
	s.t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(got) {
			s.t.Errorf("%s does not match:\n%s", pattern, got)
		}
	}
}

func (s scripts) file(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, name))
	return string(text)
}

func TestRunResumesAScript(t *testing.T) {
	s := newScripts(t)
	worker := s.work("parent", "--pass-api-key")
	id := s.enqueue(`
		outline=$(fairlane run step outline -- sh -c 'echo ran >> calls; echo cost=30 >> "$FAIRLANE_REPORT"; fairlane run key outline')
		row=$(fairlane run load row 0)
		fairlane run save row $((row - 1))
		fairlane run enqueue cover script 'printf fox' --raw --label part=cover
		fairlane run enqueue back script 'echo tail' --raw --after cover
		picture=$(fairlane run wait back cover)
		approved=$(fairlane run wait-signal approved --within 2d)
		echo cost=5 >> "$FAIRLANE_REPORT"
		echo "$outline $row $picture $approved"`, "--max-attempts", "1")
	s.awaitSignalWait(id)
	s.want(s.fl(exitOK, "job", "get", id), `children +2 of 2 finished`, `checkpoints +4`, `total cost +30`)
	s.want(s.fl(exitOK, "job", "checkpoints", id), `step +outline .*"\d+:outline\\n"`, `cursor +row .* -2\n`, `child +cover .*job 2 \(script\)`)
	s.want(s.fl(exitOK, "job", "why", id), "approved")
	s.want(s.fl(exitFailed, "job", "run-now", id), "WRONG_STATE")
	s.want(s.fl(exitUsage, "job", "signal", id, "approved", "yes"), "not valid JSON")
	s.want(s.fl(exitOK, "job", "signal", id, "unused"), `sent the signal "unused"`)
	s.want(s.fl(exitOK, "job", "signal", id, "unused", "1"), "keeps its first value")
	s.want(s.fl(exitOK, "job", "signal", id, "approved", `{"by": "ana"}`, "-o", "json"), `"stored": true`)
	s.want(s.wait(id, exitOK)+s.file("calls"), `^\d+:outline -2 tail\nfox {"by":"ana"}\nran\n$`)

	s.want(s.fl(exitOK, "job", "attempts", id), `OUTCOME +COST +ERROR`, `suspended +30 `, `succeeded +5 `)
	s.want(s.fl(exitOK, "job", "list", "--id", id, "--export", "jsonl"), `"attempt_costs":{"1":30,"3":5}`, `"total_cost":35`)
	s.want(s.fl(exitOK, "job", "list", "--parent", id, "--export", "csv-full"), `(?s),parent,child_name\n"3".*,"1","back"\n"2".*part.*,"1","cover"\n$`)
	s.want(s.fl(exitOK, "job", "list", "--parent", id, "--export", "csv"), `(?s),result\n"3".*"2".*fox"\n$`)
	s.want(s.fl(exitOK, "job", "get", "2"), `child of +job 1, as "cover"`)
	if worker.stop(t, syscall.SIGTERM); strings.Contains(worker.err.String(), "WARN") || strings.Contains(worker.err.String(), "suspended") {
		t.Errorf("the worker logged: %s", worker.err)
	}
}

func TestRunStepSurvivesAKillAsItReturns(t *testing.T) {
	s := newScripts(t)
	victim := s.work("worker", "--worker-name", "w")
	id := s.enqueue(fmt.Sprintf(`
		fairlane run step paid -- sh -c 'echo ran >> calls; echo cost=7 >> "$FAIRLANE_REPORT"; echo value'
		if [ "$FAIRLANE_ATTEMPT" = 1 ]; then echo "$FAIRLANE_RUN" > socket; kill -9 %d; sleep 60; fi`, victim.Process.Pid))
	victim.wait(t)
	s.work("worker", "--worker-name", "w", "--take-over")
	s.want(s.wait(id, exitOK)+s.file("calls"), `^value\nran\n$`)
	s.want(s.fl(exitOK, "job", "get", id), `total cost +7\n`)
	eventually(t, "the socket's directory is removed", func() bool {
		_, err := os.Stat(filepath.Dir(s.file("socket")))
		return err != nil
	})
}

func TestRunRecordsASuspensionAndFinishesBackgroundSteps(t *testing.T) {
	s := newScripts(t)
	s.work("worker", "--kill-after", "1ms")
	id := s.enqueue(`
		fairlane run step slow -- sh -c 'echo ran >> calls; sleep 0.3; echo saved' &
		until [ -e calls ]; do sleep 0.01; done
		if fairlane run wait-signal go --within 1h; then wait; exit; else echo $? > statuses; fi
		fairlane run step later -- touch later || echo $? >> statuses
		exit 100`, "--max-attempts", "1")
	s.awaitSignalWait(id)
	s.want(s.file("statuses"), `^75\n75\n$`)
	s.want(s.fl(exitOK, "job", "checkpoints", id), `^TYPE.*\nstep +slow .*\n$`)
	s.fl(exitOK, "job", "signal", id, "go")
	s.want(s.wait(id, exitOK)+s.file("calls"), `^saved\nran\n$`)
}

func TestRunStepThatIgnoresASuspensionIsNotSaved(t *testing.T) {
	s := newScripts(t)
	s.work("worker")
	id := s.enqueue(`
		echo 'echo "by $(fairlane run wait-signal approved --within 1h)"' > inner.sh
		fairlane run step outer -- sh -c 'echo "approved $(fairlane run step inner -- sh inner.sh)"'`)
	s.awaitSignalWait(id)
	s.fl(exitOK, "job", "signal", id, "approved", `"ana"`)
	s.want(s.wait(id, exitOK), `^approved by "ana"\n$`)
}

func TestRunErrors(t *testing.T) {
	s := newScripts(t)
	s.work("parent", "--snooze", "1ms")
	for script, want := range map[string]string{
		`fairlane run step a -- sh -c 'echo oops >&2; exit 7'`:       `^exit status 7: oops$`,
		`fairlane run step a -- no-such-program`:                     `^exit status 127`,
		`fairlane run step -- echo a`:                                `^exit status 2.*name is missing`,
		`fairlane run step a -- true; fairlane run step a -- true`:   `^exit status 100.*second step`,
		`fairlane run step "$(printf '\377')" -- true`:               `^exit status 100.*valid UTF-8`,
		`fairlane run step a -- head -c 300000 /dev/zero`:            `^exit status 100.*300000 bytes.*256 KiB`,
		`fairlane run step a -- head -c 3000000 /dev/zero`:           `^exit status 100.*3000000 bytes.*256 KiB`,
		`fairlane run wait-signal go --within 1ms`:                   `^exit status 100.*"go" did not arrive.*SIGNAL_TIMEOUT`,
		`fairlane run wait-signal go`:                                `^exit status 2.*--within is required`,
		`fairlane run wait typo`:                                     `^exit status 100.*has not enqueued a child named "typo"`,
		`fairlane run enqueue a script`:                              `^exit status 1:.*--pass-api-key`,
		`FAIRLANE_RUN= fairlane run load a`:                          `^exit status 2.*FAIRLANE_RUN is not set`,
		`[ "$FAIRLANE_ATTEMPT" = 1 ] && exit 75; echo b >&2; exit 9`: `^exit status 9: b$`,
	} {
		s.want(s.wait(s.enqueue(script, "--max-attempts", "1"), exitJobFailed), want)
	}
}

func TestRunWithUnsuccessfulChildrenAndRetries(t *testing.T) {
	s := newScripts(t)
	s.work("parent", "--pass-api-key")
	id := s.enqueue(`
		fairlane run step paid -- sh -c 'echo ran >> calls'
		fairlane run enqueue cover script 'echo no ink >&2; exit 100' --raw
		fairlane run wait --when ended cover > outcomes
		fairlane run wait cover`)
	s.want(s.wait(id, exitJobFailed), `child "cover".*no ink.*CHILD_FAILED`)
	s.want(s.file("outcomes"), `^{.*"child_name":"cover".*"state":"failed".*}\n$`)
	s.want(s.fl(exitOK, "job", "get", id), `failed child +job 2\n`)

	s.wait(strings.TrimSpace(s.fl(exitOK, "job", "retry", id)), exitJobFailed)
	s.want(s.file("calls"), `^ran\n$`)
	id = strings.TrimSpace(s.fl(exitOK, "job", "retry", id, "--fresh"))
	s.wait(id, exitJobFailed)
	s.want(s.file("calls"), `^ran\nran\n$`)
	s.fl(exitOK, "job", "retry", "--all-matching", "--id", id, "--fresh", "--yes")
	eventually(t, "the step runs a third time", func() bool { return s.file("calls") == "ran\nran\nran\n" })

	s.want(s.wait(s.enqueue(`fairlane run enqueue forgotten script`), exitJobFailed), `without waiting for its child "forgotten"`)
}
