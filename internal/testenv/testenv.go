// Package testenv decides whether a test can run here, and gives it seeds and ports. Every skip
// goes through it, so that each says how to run the test, and so that CI skips nothing unnoticed.
package testenv

import (
	"flag"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"testing"
)

func skip(t testing.TB, reason, remedy string) {
	t.Helper()
	t.Skipf("skipped: %s; to run it: %s", reason, remedy)
}

// Long skips a test under -short: it is left to the soak, unless .ci/run names it.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		skip(t, "long test", "make test-all")
	}
}

// Missing skips a test because this machine lacks what, such as "curl". The remedy says how to get
// it. If the environment variable CI is set, the test fails instead.
func Missing(t testing.TB, what, remedy string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("CI must provide %s: %s", what, remedy)
	}
	skip(t, "needs "+what, remedy)
}

// Program returns the path of the named program, or calls Missing.
func Program(t testing.TB, name, remedy string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name, remedy)
	}
	return path
}

// Unprivileged skips a test because this process lacks a privilege, such as "permission to mount
// file systems". If the environment variable CI is set, the test fails instead, unless
// CI_UNPRIVILEGED is set too.
func Unprivileged(t testing.TB, privilege string) {
	t.Helper()
	const remedy = "make test-all as root, outside a restricted container"
	if os.Getenv("CI") != "" && os.Getenv("CI_UNPRIVILEGED") == "" {
		t.Fatalf("CI lacks %s: run it as root outside a restricted container, or set CI_UNPRIVILEGED=1 to skip such tests", privilege)
	}
	skip(t, "needs "+privilege, remedy)
}

// Linux skips a test on other systems, because it uses a feature of Linux such as "/proc".
func Linux(t testing.TB, feature string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		skip(t, "needs "+feature, "use Linux")
	}
}

// Manual skips a test that neither `make test` nor `make test-all` runs, such as a measurement
// that takes an hour. The command is the one that runs it.
func Manual(t testing.TB, command string) {
	t.Helper()
	skip(t, "runs only on request", command)
}

// Size returns short under -short and full otherwise. Use it for numbers of seeds, rounds or jobs.
func Size[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}

// FlagDefault sets a flag of the test binary to Size(short, full), unless the command line sets
// it. Call it in TestMain.
func FlagDefault(name string, short, full int) {
	if !flag.Parsed() {
		flag.Parse()
	}
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == name })
	if given {
		return
	}
	if err := flag.Set(name, strconv.Itoa(Size(short, full))); err != nil {
		panic(err)
	}
}

// WithoutRace skips a test that the race detector would falsify or slow down too much. The
// soak must run it without the detector; `make test` does unless the test is long.
func WithoutRace(t testing.TB) {
	t.Helper()
	if Race {
		skip(t, "not for the race detector", "make test-all runs it without")
	}
}
