package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
)

type build struct {
	once sync.Once
	dir  string // removed by RemoveBinary; empty: none
	path string
	err  error
}

var plain, instrumented build

// Binary builds ./cmd/fairlane once for each test process and returns its path. It has the race
// detector if the test process does. FAIRLANE_E2E_BINARY names an existing binary instead, which
// must have been built with -tags failpoint.
func Binary() (string, error) {
	if !raceDetector {
		return PlainBinary()
	}
	return instrumented.current("-race")
}

// PlainBinary is Binary without the race detector.
func PlainBinary() (string, error) { return plain.current() }

func (b *build) current(flags ...string) (string, error) {
	b.once.Do(func() {
		if given := os.Getenv("FAIRLANE_E2E_BINARY"); given != "" {
			b.path, b.err = filepath.Abs(given)
			return
		}
		b.from("..", flags...)
	})
	return b.path, b.err
}

// from builds the sources in the folder.
func (b *build) from(source string, flags ...string) {
	b.dir, b.err = os.MkdirTemp("", "fairlane-e2e-bin-")
	if b.err != nil {
		return
	}
	b.path = filepath.Join(b.dir, "fairlane")
	build := []string{"build", "-C", source, "-buildvcs=false", "-tags", "failpoint", "-o", b.path}
	command := exec.Command("go", slices.Concat(build, flags, []string{"./cmd/fairlane"})...)
	if out, err := command.CombinedOutput(); err != nil {
		b.err = fmt.Errorf("build the binary: %w\n%s", err, out)
	}
}

// RemoveBinary removes every binary that was built. TestMain calls it last.
func RemoveBinary() {
	builds := []*build{&plain, &instrumented}
	for _, entry := range builtFormer.Range {
		builds = append(builds, entry.(*build))
	}
	for _, b := range builds {
		if b.dir != "" {
			_ = os.RemoveAll(b.dir)
		}
	}
}
