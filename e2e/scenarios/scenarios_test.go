// Package scenarios runs the scenarios of sdk/scenarios with the SDKs of all languages against real clusters.
package scenarios

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var (
	languages = flag.String("languages", "go", "SDKs to test, separated by commas: go, python, js. The packages of the last two must have been built: make sdk")
	adapter   = flag.String("adapter", "", "test this adapter instead, a command; see sdk/scenarios/README.md")
	long      = flag.Bool("long", false, "the long forms: ten kills of the leader and more")
	folder    = flag.String("scenarios", "../sdk/scenarios", "folder of the scenarios")
)

func TestMain(m *testing.M) {
	flag.Parse()
	// The languages wait more than they compute: all of them at once, however few cores there are.
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue {
		_ = f.Value.Set("3")
	}
	// The harness builds the program from the folder e2e.
	if err := os.Chdir(".."); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	harness.RemoveBinary()
	os.Exit(code)
}

// clustersPerLanguage play scenarios concurrently, because a scenario mostly waits.
const clustersPerLanguage = 2

func TestScenarios(t *testing.T) {
	testenv.Long(t)
	all, err := readScenarios(*folder)
	if err != nil {
		t.Fatal(err)
	}
	tested, err := chosen(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for i, l := range tested {
		other := tested[(i+1)%len(tested)]
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			next := make(chan scenario, len(all))
			for _, s := range all {
				next <- s
			}
			close(next)
			var players sync.WaitGroup
			defer players.Wait()
			for range clustersPerLanguage {
				clock := filepath.Join(t.TempDir(), "clock")
				cluster, via := startCluster(t, clock)
				players.Go(func() {
					for s := range next {
						t.Run(s.name, func(t *testing.T) { play(t, l, other, s, cluster, via, clock) })
					}
				})
			}
		})
	}
}

func play(t *testing.T, l, other language, s scenario, cluster *harness.Cluster, via route, clock string) {
	r := &run{
		t: t, language: l, other: other, cluster: cluster, via: via, clock: clock, dir: t.TempDir(), long: *long,
		processes: map[string]*process{}, vars: vars{}, later: map[string]chan outcome{}, asked: map[string]bool{}, queues: map[string]bool{}, schedules: map[string]bool{},
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	err := r.steps(ctx, s.steps)
	if err == nil && r.doomed != nil {
		err = r.mend(ctx)
	}
	if err == nil {
		for _, p := range r.processes {
			if above := p.aboveSlots(); len(above) > 0 {
				err = fmt.Errorf("more handlers than slots: %q", above)
			}
		}
	}
	err = errors.Join(err, r.end())
	if err != nil {
		t.Error(err)
		for _, name := range r.order {
			t.Log(r.processes[name].story())
		}
	}
	if err := r.clean(ctx); err != nil {
		t.Errorf("clean up: %v", err)
	}
}

// story is the end of what a process told and logged.
func (p *process) story() string {
	log, err := os.ReadFile(p.log)
	if err != nil {
		log = []byte(err.Error())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var told strings.Builder
	for _, e := range p.events[max(len(p.events)-20, 0):] {
		told.WriteString(e.text("line"))
	}
	return fmt.Sprintf("%s told:\n%sand logged:\n%s", p.name, told.String(), log[max(len(log)-4000, 0):])
}

// chosen gives the languages that the flags name.
func chosen(dir string) ([]language, error) {
	if *adapter != "" {
		return []language{{name: "adapter", command: []string{"sh", "-c", "exec " + *adapter}}}, nil
	}
	var out []language
	for name := range strings.SplitSeq(*languages, ",") {
		l := language{name: name}
		var err error
		switch name {
		case "go":
			l.command = []string{filepath.Join(dir, "adapter")}
			if text, failed := exec.Command("go", "build", "-o", l.command[0], "./scenarios/adapter").CombinedOutput(); failed != nil {
				err = fmt.Errorf("build the adapter: %w\n%s", failed, text)
			}
		case "python":
			python, failed := findPython()
			err = failed
			l.env = []string{"PYTHONPATH=" + absolute("../sdk/python"), "PYTHONPYCACHEPREFIX=" + dir, "PYTHONDONTWRITEBYTECODE="}
			l.command = []string{python, absolute("../sdk/python/tests/scenario.py")}
		case "js":
			l.command = []string{"node", absolute("../sdk/js/build/test/scenario.js")}
			if _, failed := os.Stat(l.command[1]); failed != nil {
				err = fmt.Errorf("the package for TypeScript isn't built: run sdk/js/ci: %w", failed)
			}
		default:
			err = fmt.Errorf("no language is named %q: go, python, js", name)
		}
		if err != nil {
			return nil, err
		}
		out = append(out, l)
	}
	return out, nil
}

// findPython gives the path of the interpreter in PYTHON, or of the first one here that is new enough.
func findPython() (string, error) {
	names := []string{"python3", "python3.10", "python3.11", "python3.12", "python3.13", "python3.14"}
	if given := os.Getenv("PYTHON"); given != "" {
		names = []string{given}
	}
	for _, name := range names {
		// The program itself, not one that looks for it at each start.
		path, err := exec.Command(name, "-c", "import sys; print(sys.executable); sys.exit(sys.version_info < (3, 10))").Output()
		if err == nil {
			return strings.TrimSpace(string(path)), nil
		}
	}
	return "", fmt.Errorf("none of %v is Python 3.10 or newer: name one in PYTHON", names)
}

func absolute(path string) string {
	full, err := filepath.Abs(path)
	if err != nil {
		return path
	}
	return full
}
