package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSimulateAJobList(t *testing.T) {
	t.Parallel()
	const jobs = "arrival_s,user,run_s,gpus\n0,ana,60,8\n0,ana,60,8\n1,b\x1ben,10,1\n2,cy,10,16\n"
	file := filepath.Join(t.TempDir(), "jobs")
	if err := os.WriteFile(file, []byte(jobs), 0o600); err != nil {
		t.Fatal(err)
	}
	const pool = "--worker p=*:8 --resources p=gpu=8 "
	for _, c := range []struct {
		file, flags string
		status      int
		want        string
	}{
		{file, "", exitFailed, "add workers"},
		{file, pool, exitUsage, "line 5: the job needs gpu=16 and fits no worker"},
		{file, "--worker p=other:1", exitUsage, "no worker serves the queue default"},
		{file, pool + "--count q=2", exitUsage, "no added worker"},
		{file, pool + "--until 1s", exitUsage, "only to a trace"},
		{file, pool + "--skip-invalid", exitOK, "119.0s -> 59.0s"},
		{file, pool + "--count p=3 --worker big=*:1 --resources big=gpu=16", exitOK, "3 -> 3"},
		{pipe(t, jobs), pool + "--skip-invalid -o json", exitOK, `"first_skipped"`},
	} {
		out, errs := expect(t, c.status, append([]string{"simulate", c.file}, strings.Fields(c.flags)...)...)
		if !strings.Contains(out+errs, c.want) || strings.Contains(out, "\x1b") {
			t.Errorf("%s: want %q in\n%s%s", c.flags, c.want, out, errs)
		}
	}
}
