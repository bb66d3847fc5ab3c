package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var fromFull = flag.Bool("from.full", false, "load a million rows in TestEnqueueFrom, and print the rate beside that of fairlane bench")

// fromPayloadBytes is the size of the payload of each row that writeRows writes.
const fromPayloadBytes = 100

func writeRows(t *testing.T, count int) string {
	t.Helper()
	text := []byte("id,owner,prompt\n")
	for n := 1; n <= count; n++ {
		text = fmt.Appendf(text, "%07d,user%d,%s\n", n, n%10, strings.Repeat("x", fromPayloadBytes-len(`{"id":"0000001","owner":"user1","prompt":""}`)))
	}
	path := filepath.Join(t.TempDir(), "rows.csv")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestEnqueueFrom loads a file with a client key while the leader is killed.
func TestEnqueueFrom(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	count := 40_000 // the IDs overflow a pipe, so the command cannot finish before the kill
	if *fromFull {
		count = 1_000_000
	}
	path := writeRows(t, count)
	t.Run("plain", func(t *testing.T) { loadThroughFailover(t, path, count) })
	t.Run("keys", func(t *testing.T) { loadThroughFailover(t, path, count, "--idempotency-key-field", "id") })
	if !*fromFull {
		return
	}
	for _, batch := range []string{"50", "1000"} {
		bench := plainCommand(t, "bench", "enqueue", "--self", "--json", "--batch", batch, "--payload", strconv.Itoa(fromPayloadBytes), "--warmup", "1s", "--duration", "5s")
		var report struct {
			Rate float64 `json:"jobs_per_s"`
		}
		if out, err := bench.Output(); err != nil || json.Unmarshal(out, &report) != nil {
			t.Fatalf("bench: %v\n%s%s", err, out, bench.Stderr)
		}
		t.Logf("fairlane bench enqueue --batch %s: %.0f jobs/s", batch, report.Rate)
	}
}

func loadThroughFailover(t *testing.T, path string, count int, flags ...string) {
	c := harness.Start(t, harness.Options{Plain: true})
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	load := commandAs(t, c, harness.RoleClient, append([]string{"enqueue", "draw", "--from", path, "--user-field", "owner"}, flags...)...)
	out, err := load.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	began, printed, peakKiB := time.Now(), 0, 0
	if err := load.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if printed++; lines.Text() != strconv.Itoa(printed) {
			t.Fatalf("row %d became job %s", printed, lines.Text())
		}
		if printed%10_000 == 1 { // Rusage would include the memory of this process before the exec
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", load.Process.Pid))
			_, peak, _ := strings.Cut(string(status), "VmHWM:")
			_, _ = fmt.Sscan(peak, &peakKiB)
		}
		if printed == count/2 {
			leader, _, err := c.Leader(ctx)
			if err != nil {
				t.Fatal(err)
			}
			leader.Kill()
		}
	}
	if err := load.Wait(); err != nil || printed != count || peakKiB == 0 || peakKiB<<10 > 100e6 {
		t.Fatalf("%d IDs, %d KiB of memory, %v: %s", printed, peakKiB, err, load.Stderr)
	}
	t.Logf("%d rows at %.0f rows/s including validation, with %d MB and %v of CPU time",
		count, float64(count)/time.Since(began).Seconds(), peakKiB<<10/1e6, load.ProcessState.UserTime()+load.ProcessState.SystemTime())
	for id := count; id > 0; id -= 997 { // at least one job of each batch
		if job, err := c.Get(ctx, uint64(id)); err != nil || !strings.Contains(job.GetJson(), fmt.Sprintf(`"%07d"`, id)) {
			t.Fatalf("job %d: %v, %v", id, job, err)
		}
	}
	if job, err := c.Get(ctx, uint64(count+1)); harness.Reason(err) != "UNKNOWN_JOB" {
		t.Errorf("there are more jobs than rows: %v, %v", job, err)
	}
}

func TestEnqueueFromClosedStdout(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	load := commandAs(t, c, harness.RoleClient, "enqueue", "draw", "--from", writeRows(t, 5000))
	out, err := load.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = out.Close()
	if err := load.Run(); err == nil || !strings.Contains(fmt.Sprint(load.Stderr), "000 of 5000 rows are enqueued") {
		t.Errorf("%v: %s", err, load.Stderr)
	}
	export := commandAs(t, c, harness.RoleClient, "job", "list", "--export", "csv", "--limit", "300")
	if table, err := export.Output(); err != nil || bytes.Count(table, []byte("prompt")) != 300 {
		t.Errorf("export: %v: %s", err, export.Stderr)
	}
}
