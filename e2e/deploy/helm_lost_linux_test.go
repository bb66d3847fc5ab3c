package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// replaceLostCluster follows the Kubernetes section of docs/howto/lost-cluster.md, while the example
// worker keeps running.
func (r release) replaceLostCluster(k *kubelet, admin caller, values string) {
	t, dir := r.t, r.t.TempDir()
	backup := filepath.Join(dir, "latest.backup")
	admin.must(t, "snapshot", "save", backup)
	cluster := decode[struct{ ClusterID string }](t, admin.must(t, "cluster", "status", "--self", "-o", "json")).ClusterID
	deploy, err := filepath.Abs("../../deploy")
	check(t, err)
	check(t, os.Symlink(deploy, filepath.Join(dir, "deploy")))
	check(t, os.WriteFile(filepath.Join(dir, "my-values.yaml"), []byte(values), 0o600))
	page, err := os.ReadFile("../../docs/howto/lost-cluster.md")
	check(t, err)

	for line := range strings.Lines(regexp.MustCompile("(?s)```bash\n(.*?)```").FindStringSubmatch(string(page))[1]) {
		command := exec.Command("sh", "-ec", strings.Replace(line, " ", " -n "+r.namespace+" ", 1))
		command.Dir = dir
		// There is no kubelet to serve kubectl exec.
		if _, inside, ok := strings.Cut(line, " fairlane-0 -- "); ok {
			inside, _, piped := strings.Cut(strings.ReplaceAll(inside, `"$CLUSTER"`, cluster), "< latest.backup")
			if command = k.pod("fairlane-0").command(strings.Fields(inside)...); piped {
				if _, err := admin.run("queue", "list", "--timeout=2s"); err == nil || !strings.Contains(err.Error(), "waiting for a restore") {
					t.Errorf("a request before the restore: %v", err)
				}
				file, err := os.Open(backup)
				check(t, err)
				defer file.Close()
				command.Stdin = file
			}
		}
		if _, err := output(command); err != nil {
			t.Fatalf("%s: %v", strings.TrimSpace(line), err)
		}
	}
	if result := admin.must(t, "enqueue", "echo", "4711", "--wait"); !strings.Contains(result, "4711") {
		t.Errorf("a job after the restore returned %q", result)
	}
	for _, worker := range strings.Fields(r.get("pods", ".items[*].metadata.name")) {
		if exits := k.pod(worker).exits; strings.HasPrefix(worker, "worker") && len(exits) > 0 {
			t.Errorf("%s exited with the statuses %v", worker, exits)
		}
	}
}
