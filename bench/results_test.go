package main

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestResultPrograms runs each kind of job on real servers, and checks that a wrong result is fatal.
func TestResultPrograms(t *testing.T) {
	testenv.Linux(t, "/proc")
	testenv.Program(t, "npm", "install Node.js")
	o := options{fairlane: buildFairlane(t), python: testenv.Program(t, "python3", "install Python")}
	for _, c := range o.resultCandidates()[:len(resultSDKs)] {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			sdk, err := c.find(t.Context(), o, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer sdk.close()
			for _, kind := range []string{kindPrompt, kindSteps, kindFanOut, kindTurns} {
				out, err := sdk.measure(t.Context(), step{result: resultLoad{kind: kind, size: 2, callers: 2}}, "", 0)
				if err != nil || min(out.perSecond, out.p50MS, out.cpu, out.clientCPU) <= 0 {
					t.Errorf("%s: %+v, %v; want all four figures", kind, out, err)
				}
			}
			_, err = sdk.measure(t.Context(), step{result: resultLoad{kind: kindSteps, size: -1, callers: 1}}, "", 0)
			if err == nil || !strings.Contains(err.Error(), "steps returned 0, want -1") {
				t.Errorf("a wrong result gave the error %v", err)
			}
		})
	}
}

// TestResultRounds checks that a system's rows share its servers in each round, that only one
// system runs at a time, and that a very slow row is not repeated.
func TestResultRounds(t *testing.T) {
	const script = `[ "$0" = version ] || while read -r request; do
		case $request in *turns*) millis=11000;; *) millis=1;; esac
		echo "{\"seconds\": 1, \"millis\": [$millis]}"
	done`
	var events []string
	r := &report{figures: make(figures)}
	for _, name := range []string{restateName, bullMQName} {
		runner := &resultRunner{program: program{command: []string{"sh", "-c", script}}, parent: t.TempDir()}
		runner.start = func(context.Context, string, string) (backend, error) {
			events = append(events, "+"+name[:1])
			return backend{stop: func() { events = append(events, "-"+name[:1]) }}, nil
		}
		s, err := runner.system(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		s.name, s.group = name, groupResults
		r.Systems = append(r.Systems, s)
	}
	o, err := parse([]string{"--rounds", "2", "--steps", "result (small|turns 200)"}, io.Discard)
	if err != nil || measureAll(t.Context(), o, r, t.TempDir(), io.Discard) > 0 {
		t.Fatal(err, r.Notes)
	}
	if got, want := strings.Join(events, " "), "+R -R +B -B +B -B +R -R"; got != want {
		t.Errorf("starts and stops: %s, want %s", got, want)
	}
	restate, bullMQ := r.figures[restateName], r.figures[bullMQName]
	if len(restate["result/small/1"]) != 2 || len(restate["result/turns/200"]) != 1 || len(bullMQ["result/turns/200"]) != 0 {
		t.Errorf("want small jobs in both rounds, and turns once and only for Restate: %v", r.figures)
	}
}

// TestResultAims checks that each current SDK is judged against Restate, even if another peer is faster.
func TestResultAims(t *testing.T) {
	r := &report{figures: make(figures)}
	for i, name := range []string{dbosName, "Fairlane TypeScript", "Fairlane Python", "Fairlane old Python", restateName} {
		r.Systems = append(r.Systems, system{name: name, group: groupResults})
		r.figures.add(name, "result/small/1", float64(i+1))
	}
	var out strings.Builder
	const want = "| Restate | TypeScript 0.40, Python 0.60, old Python 0.80 | <= 0.5 x | TypeScript yes, Python no |"
	if err := r.writeMarkdown(&out); err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("%v\n%swant %s", err, &out, want)
	}
}

func TestResultSystemsAreNamedIfMissing(t *testing.T) {
	binary, _ := os.Executable() // a baseline without a checkout
	t.Chdir(t.TempDir())
	o, err := parse([]string{"--steps", "result", "--systems", "restate|test Go", "--baseline", binary}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	found, notes := findSystems(t.Context(), o, t.TempDir(), io.Discard)
	if len(found) > 0 || len(notes) != 2 || !strings.Contains(notes[0], "SDKs were not found") || !strings.HasPrefix(notes[1], "Restate was left out") {
		t.Errorf("found %d systems, with the notes %q", len(found), notes)
	}
}

func TestPromptSize(t *testing.T) {
	text, err := json.Marshal(resultLoad{kind: kindPrompt, size: 256}.args())
	if kib := len(text) / 1024; err != nil || kib < 251 || kib > 261 {
		t.Errorf("%d KiB, %v; want about 256", kib, err)
	}
}
