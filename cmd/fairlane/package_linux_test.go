package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestPackage installs the Debian package on a copy of this machine's system. A node runs there as the unit says, and its configuration and its
// data outlive an upgrade and the removal.
func TestPackage(t *testing.T) {
	testenv.Long(t)
	root := copyOfSystem(t)
	in := func(name string) string { return filepath.Join(root, name) }
	run := func(args ...string) string {
		t.Helper()
		command := exec.Command("chroot", append([]string{root}, args...)...)
		command.Env = []string{beMain + "=1", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
		return string(out)
	}
	install := func(version string) {
		t.Helper()
		architecture := strings.TrimSpace(run("dpkg", "--print-architecture"))
		if out, err := exec.Command(deployed+"deb.sh", os.Args[0], version, architecture, in("fairlane.deb")).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		run("dpkg", "--install", "/fairlane.deb")
	}
	run("dpkg", "--purge", "fairlane") // this machine may have one
	install("1.0.0-dev")
	// The demo needs no checkout, Go distribution or privileges.
	demo := run("setpriv", "--reuid=nobody", "env", "PATH=/nonexistent", "/usr/bin/fairlane", "demo", "--files", "300", "--kills", "0")
	if !strings.Contains(demo, "All checks passed.") {
		t.Errorf("the demo printed:\n%s", demo)
	}

	run("fairlane", "tls", "init", "--dir", "/etc/fairlane/tls", "--node", "127.0.0.1")
	run("fairlane", "gossip", "keygen", "--file", "/etc/fairlane/gossip.keys")
	const settings = "/etc/fairlane/fairlane.toml"
	text, err := os.ReadFile(in(settings))
	if err != nil {
		t.Fatal(err)
	}
	edited := string(text)
	for _, edit := range [][2]string{
		{`(?m)^join .*`, ""}, {`(?m)^bootstrap_expect .*`, "bootstrap = true"}, {`10\.0\.0\.11:\d+`, "127.0.0.1:0"}, {`tls/node\.`, "tls/127.0.0.1."},
	} {
		edited = regexp.MustCompile(edit[0]).ReplaceAllString(edited, edit[1])
	}
	if strings.Contains(edited, "10.0.0.") {
		t.Fatalf("the configuration still names other machines:\n%s", edited)
	}
	if err := os.WriteFile(in(settings), []byte(edited), 0); err != nil {
		t.Fatal(err)
	}

	service := unit(t)
	owner := service["User"] + ":" + service["Group"]
	run("install", "-d", "-o", service["User"], "-g", service["Group"], "-m", service["RuntimeDirectoryMode"], "/run/"+service["RuntimeDirectory"]) // as systemd does
	work := func(args ...string) string {
		t.Helper()
		node := startAs(t, "chroot", nil, append([]string{"--userspec=" + owner, root}, strings.Fields(service["ExecStart"])...)...)
		var api, raft string
		if _, err := fmt.Sscanf(node.line(t), "listening api=%s raft=%s", &api, &raft); err != nil {
			t.Fatalf("%v: %s", err, node.err)
		}
		const keys = "/etc/fairlane/tls/"
		out := run(append([]string{"fairlane", "--endpoints", api, "--tls-ca", keys + "ca.pem", "--tls-cert", keys + "operator.pem", "--tls-key", keys + "operator.key"}, args...)...)
		if code := node.stop(t, syscall.SIGTERM); code != exitOK {
			t.Errorf("exit code %d: %s", code, node.err)
		}
		return out
	}
	if out := work("enqueue", "hello"); out != "1\n" {
		t.Errorf("enqueue printed %q", out)
	}
	install("1.0.0")
	if out := work("job", "get", "1"); !strings.Contains(out, "hello") {
		t.Errorf("after the upgrade: %s", out)
	}

	run("dpkg", "--remove", "fairlane")
	if _, err := os.Stat(in("/usr/bin/fairlane")); !os.IsNotExist(err) {
		t.Errorf("the program after the removal: %v", err)
	}
	if text, err := os.ReadFile(in(settings)); err != nil || string(text) != edited {
		t.Errorf("the configuration after the removal: %v\n%s", err, text)
	}
	install("1.0.0")
	if out := work("job", "get", "1"); !strings.Contains(out, "hello") {
		t.Errorf("after the removal: %s", out)
	}
	run("dpkg", "--purge", "fairlane")
	for dir, stays := range map[string]bool{"/etc/fairlane": false, "/var/lib/fairlane": false, "/var/backups/fairlane": true} {
		if _, err := os.Stat(in(dir)); (err == nil) != stays {
			t.Errorf("%s after the purge: %v", dir, err)
		}
	}
}

// copyOfSystem gives the root of a copy of this machine's files. What is written there is gone with the test, and no other process sees it.
func copyOfSystem(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		testenv.Unprivileged(t, "root")
	}
	for _, program := range []string{"dpkg", "dpkg-deb", "chroot"} {
		testenv.Program(t, program, "use Debian or a system derived from it")
	}
	// The mounts belong to this thread and to the processes that it starts. It is never unlocked, so it ends with the test.
	runtime.LockOSThread()
	if err := syscall.Unshare(syscall.CLONE_NEWNS); err != nil {
		t.Log(err)
		testenv.Unprivileged(t, "permission to mount file systems")
	}
	const base = "/mnt"
	root := base + "/root"
	for _, step := range []func() error{
		func() error { return syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "") },
		func() error { return syscall.Mount("tmpfs", base, "tmpfs", 0, "") },
		func() error { return os.Mkdir(base+"/changes", 0o755) },
		func() error { return os.Mkdir(base+"/work", 0o755) },
		func() error { return os.Mkdir(root, 0o755) },
		func() error {
			return syscall.Mount("overlay", root, "overlay", 0, "lowerdir=/,upperdir="+base+"/changes,workdir="+base+"/work")
		},
		func() error { return syscall.Mount("/dev", root+"/dev", "", syscall.MS_BIND|syscall.MS_REC, "") },
		func() error { return syscall.Mount("proc", root+"/proc", "proc", 0, "") },
	} {
		if err := step(); err != nil {
			t.Log(err)
			testenv.Unprivileged(t, "permission to mount file systems")
		}
	}
	return root
}
