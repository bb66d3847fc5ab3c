package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// approve sends a signal once the job is suspended, and returns the job's result.
func (s scripts) approve(id, signal string) string {
	s.t.Helper()
	s.awaitSignalWait(id)
	s.fl(exitOK, "job", "signal", id, signal)
	return s.wait(id, exitOK)
}

func (s scripts) output(id string) string {
	s.t.Helper()
	out, _ := s.as("ana", exitOK, "job", "logs", id)
	return out
}

// The last step fails and snoozes, which must not bring the first proposal back.
func TestRunReplaysAFailedStep(t *testing.T) {
	s := newScripts(t)
	s.work("worker", "--snooze", "1ms")
	id := s.enqueue(`
		proposal=$(fairlane run step propose -- sh -c 'echo refund 900; [ $FAIRLANE_ATTEMPT != 1 ] || exit 7' ||
			{ echo $?; fairlane run step fallback -- echo refund 20; })
		fairlane run wait-signal go --within 1h
		fairlane run step execute -- sh -c 'case $FAIRLANE_ATTEMPT in 2|3) exit 7;; 4) exit 75;; esac'
		fairlane run sleep never -1s
		echo $proposal`)
	s.want(s.approve(id, "go"), `^7 refund 20\n$`)
}

func TestRunStepStreamsOnce(t *testing.T) {
	s := newScripts(t)
	for flag, want := range map[string]string{"--stream=false": "b c d e ", "--stream": "a b c d e f"} {
		worker := s.work("worker", flag)
		id := s.enqueue(`
			printf 'a '
			fairlane run step printed --stream -- sh -c 'printf "b "; fairlane run wait-signal seen --within 1h'
			captured=$(fairlane run step captured --stream -- printf 'c ')
			fairlane run step failed --stream -- sh -c 'printf "d "; exit 1' || [ "$captured" = 'c ' ]
			fairlane run step outer --stream -- fairlane run step inner --stream -- printf 'e '
			fairlane run sleep nap 1ms
			printf f`)
		eventually(t, "an unfinished step has output", func() bool { return strings.Contains(s.output(id), "b ") })
		s.want(s.approve(id, "seen")+"|"+s.output(id), `^a b e f\|`+want+`$`)
		worker.stop(t, syscall.SIGTERM)
	}
}

// The wait that loses is killed in one script, and outlives the other. If it suspended the job again,
// the job would never finish. A command that starts slowly can add an attempt, as a late branch.
func TestRunWaitsRace(t *testing.T) {
	s := newScripts(t)
	s.work("worker")
	for _, end := range []string{`kill -9 $loser; sleep 1.2`, `true`} {
		id := s.enqueue(`
			fairlane run wait-signal approve --within 1h & loser=$!
			fairlane run wait-signal reject --within 2h & wait $!
			` + end + `
			echo rejected in attempt $FAIRLANE_ATTEMPT`)
		s.want(s.approve(id, "reject"), `^rejected in attempt [2-9]\n$`)
	}
}

// The branch calls its step after the wait has suspended the job.
func TestRunLateBranch(t *testing.T) {
	s := newScripts(t)
	s.work("worker")
	id := s.enqueue(`
		{ sleep 1; fairlane run step ask -- sh -c 'echo yes > asked'; } &
		fairlane run wait-signal go --within 1h || { wait; exit 75; }
		wait; echo approved`)
	eventually(t, "the step runs", func() bool { return s.file("asked") != "" })
	s.fl(exitOK, "job", "signal", id, "go")
	s.want(s.wait(id, exitOK), `approved\n$`)
}

// The second step dies of the signal that stops the worker, which is no reason to fall back.
func TestRunReleasesBetweenSteps(t *testing.T) {
	s := newScripts(t)
	id := s.enqueue(`
		fairlane run step first -- sh -c 'echo first >> calls; until [ -e stopping ]; do sleep 0.01; done'
		fairlane run step second -- sh -c 'echo second >> calls; [ $FAIRLANE_ATTEMPT = 3 ] && exit
			while [ -e stopping ]; do sleep 0.01; done; kill $$' || echo fallback`, "--max-attempts", "1")
	for _, round := range []struct{ calls, proceed string }{{"first\n", "touch"}, {"first\nsecond\n", "rm"}} {
		worker := s.work("worker", "--grace", "1h")
		eventually(t, "the step runs", func() bool { return s.file("calls") == round.calls })
		_ = worker.Process.Signal(syscall.SIGTERM)
		eventually(t, "the worker drains", func() bool { return strings.Contains(worker.err.String(), "draining") })
		startAs(t, round.proceed, nil, s.dir+"/stopping").wait(t)
		worker.wait(t)
	}
	s.work("worker")
	s.want(s.wait(id, exitOK)+s.file("calls"), `^first\nsecond\nsecond\n$`)
}

// generatedLines are shuffled into a script. Its steps behave differently if they run again.
var generatedLines = []string{
	`fairlane run step a --stream -- sh -c 'mkdir a && echo a'`,
	`b=$(fairlane run step b --stream -- sh -c 'echo b; ! mkdir b') || echo "b failed with $?"`,
	`until fairlane run step c -- sh -c '! mkdir c'; do echo again; done`,
	// Only a step after the winner's output keeps a busy machine from delaying that behind the loser's.
	`rm -f decided
	{ fairlane run step slow -- sh -c 'until [ -e decided ]; do sleep 0.01; done' && echo slow; } &
	{ fairlane run step fast -- mkdir fast && echo fast && fairlane run step printed -- true && touch decided; } & wait`,
	`fairlane run enqueue d script 'echo child' --raw; fairlane run wait d`,
	`fairlane run sleep e 1ms; echo slept`,
}

func TestRunGeneratedScripts(t *testing.T) {
	testenv.Long(t)
	s := newScripts(t)
	lines := slices.Clone(generatedLines)
	rand.New(rand.NewPCG(testenv.Seed(t), 0)).Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	work := func() *program {
		return s.work("parent", "--pass-api-key", "--stream", "--worker-name", "w", "--take-over")
	}
	enqueue := func(at int, line string) string {
		return s.enqueue("mkdir -p $FAIRLANE_JOB_ID; cd $FAIRLANE_JOB_ID\n" + strings.Join(slices.Insert(slices.Clone(lines), at, line), "\n"))
	}
	outcome := func(id string) string { return s.wait(id, exitOK) + "|" + s.output(id) }
	worker := work()
	want := outcome(enqueue(0, ""))
	for at := 1; at <= len(lines); at++ {
		for _, way := range []string{"suspend", "TERM", "KILL"} {
			var id string
			if way == "suspend" {
				id = enqueue(at, "fairlane run sleep interruption 2s")
			} else {
				id = enqueue(at, fmt.Sprintf("if mkdir interrupted; then kill -%s %d; fi", way, worker.Process.Pid))
				worker.wait(t)
				worker = work()
			}
			if got := outcome(id); got != want {
				t.Errorf("%s after line %d: got %q, want %q", way, at, got, want)
			}
		}
	}
}
