package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

var builtFormer sync.Map // *build by commit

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
