package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

type build struct {
	once sync.Once
	dir  string // removed by RemoveBinary; empty: none
	path string
	err  error
}

var (
	built       build
	builtFormer sync.Map // *build by commit
)

// Binary builds ./cmd/fairlane once for each test process and gives its path. FAIRLANE_E2E_BINARY names one that is
// there already; it must have been built with -tags failpoint.
func Binary() (string, error) {
	built.once.Do(func() {
		if given := os.Getenv("FAIRLANE_E2E_BINARY"); given != "" {
			built.path, built.err = filepath.Abs(given)
			return
		}
		built.from("..")
	})
	return built.path, built.err
}

// FormerBinary builds ./cmd/fairlane of an earlier commit once for each test process and gives its path. It is empty when this
// clone doesn't hold the commit, as a shallow one may not. FAIRLANE_E2E_FORMER_<commit> names one that is there
// already; for e439b8b, FAIRLANE_E2E_FORMER does too.
func FormerBinary(commit string) (string, error) {
	entry, _ := builtFormer.LoadOrStore(commit, &build{})
	b := entry.(*build)
	b.once.Do(func() {
		given := os.Getenv("FAIRLANE_E2E_FORMER_" + commit)
		if given == "" && commit == "e439b8b" {
			given = os.Getenv("FAIRLANE_E2E_FORMER")
		}
		if given != "" {
			b.path, b.err = filepath.Abs(given)
			return
		}
		if exec.Command("git", "-C", "..", "cat-file", "-e", commit+"^{commit}").Run() != nil {
			return
		}
		source, err := os.MkdirTemp("", "fairlane-e2e-source-")
		if err != nil {
			b.err = err
			return
		}
		defer func() { _ = os.RemoveAll(source) }()
		archive := filepath.Join(source, "source.tar")
		for _, step := range []*exec.Cmd{
			exec.Command("git", "-C", "..", "archive", "-o", archive, commit),
			exec.Command("tar", "xf", archive, "-C", source),
		} {
			if out, err := step.CombinedOutput(); err != nil {
				b.err = fmt.Errorf("%v: %w\n%s", step.Args, err, out)
				return
			}
		}
		b.from(source)
	})
	return b.path, b.err
}

// from builds the sources in the folder.
func (b *build) from(source string) {
	b.dir, b.err = os.MkdirTemp("", "fairlane-e2e-bin-")
	if b.err != nil {
		return
	}
	b.path = filepath.Join(b.dir, "fairlane")
	command := exec.Command("go", "build", "-C", source, "-tags", "failpoint", "-o", b.path, "./cmd/fairlane")
	if out, err := command.CombinedOutput(); err != nil {
		b.err = fmt.Errorf("build the binary: %w\n%s", err, out)
	}
}

// RemoveBinary removes what Binary and FormerBinary built. TestMain calls it last.
func RemoveBinary() {
	builds := []*build{&built}
	for _, entry := range builtFormer.Range {
		builds = append(builds, entry.(*build))
	}
	for _, b := range builds {
		if b.dir != "" {
			_ = os.RemoveAll(b.dir)
		}
	}
}
