package harness

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLeastRole(t *testing.T) {
	t.Chdir("..")
	for method, want := range map[string]Role{
		"JobService/Get": RoleViewer, "JobService/Enqueue": RoleClient, "WorkerService/Claim": RoleWorker,
		"QueueService/SetQueue": RoleOperator, "KeyService/PutKey": RoleAdmin, "JobService/Unknown": "",
	} {
		if got, err := LeastRole("/fairlane.v1." + method); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: role %q (%v), want %q", method, got, err, want)
		}
	}
}

// failureRecorder notes a failure instead of failing the test.
type failureRecorder struct {
	testing.TB
	failed bool
}

func (r *failureRecorder) Errorf(string, ...any) { r.failed = true }

func TestCheckLog(t *testing.T) {
	for line, fails := range map[string]bool{
		"panic: runtime error: index out of range":               true,
		"fatal error: concurrent map writes":                     true,
		"WARNING: DATA RACE":                                     true,
		"[ERROR] fairlane: a handler panicked: incident=n-1":     true,
		"[DEBUG] fairlane.api: http: panic serving 127.0.0.1:42": true,
		"[WARN]  fairlane.raft: heartbeat timeout reached":       false,
	} {
		path := filepath.Join(t.TempDir(), "node.log")
		if err := os.WriteFile(path, []byte("--- start\n"+line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		recorder := &failureRecorder{TB: t}
		if CheckLog(recorder, path); recorder.failed != fails {
			t.Errorf("%q: failed %v, want %v", line, recorder.failed, fails)
		}
	}
}
