package main

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

const deployed = "../../deploy/"

// TestDeployedConfiguration: the file that we ship is one that a node takes, and each key of it has its value.
func TestDeployedConfiguration(t *testing.T) {
	code, out, errs := cli{}.run(t, "config", "validate", deployed+"fairlane.toml")
	if code != 0 || !strings.Contains(out, "is valid") {
		t.Fatalf("%d %s %s", code, out, errs)
	}
	code, out, errs = cli{}.run(t, "config", "show", "--origin", "-c", deployed+"fairlane.toml")
	if code != 0 || !strings.Contains(out, "node.bootstrap_expect") || strings.Count(out, "fairlane.toml: ") < 12 {
		t.Errorf("%d %s %s", code, out, errs)
	}
}

// unit gives the settings of the service that we ship.
func unit(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile(deployed + "fairlane.service")
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[string]string)
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			values[key] = value
		}
	}
	return values
}

// TestUnit: systemd takes the unit, which gives the node the time that its end takes.
func TestUnit(t *testing.T) {
	values := unit(t)
	if stop, err := time.ParseDuration(values["TimeoutStopSec"]); err != nil || stop < serverpkg.ShutdownLimit+10*time.Second {
		t.Errorf("TimeoutStopSec %q, and an orderly end may take %v and the calls", values["TimeoutStopSec"], serverpkg.ShutdownLimit)
	}
	if values["Type"] != "notify" || values["Restart"] != "always" || values["ExecStartPre"] != "" {
		t.Errorf("Type=%s Restart=%s ExecStartPre=%s", values["Type"], values["Restart"], values["ExecStartPre"])
	}
	verb := strings.Fields(values["ExecStart"])
	found, rest, err := newRoot(newApp(nil, nil, nil, os.LookupEnv)).Find(verb[1:])
	if err != nil || found.ParseFlags(rest) != nil || found.Name() != "server" {
		t.Errorf("ExecStart=%s: %v", values["ExecStart"], err)
	}
}

func TestSystemdAcceptsTheUnit(t *testing.T) {
	testenv.Linux(t, "systemd")
	analyze := testenv.Program(t, "systemd-analyze", "install systemd")
	out, err := exec.Command(analyze, "verify", deployed+"fairlane.service").CombinedOutput()
	for line := range strings.Lines(string(out)) { // the program and the user need not be on this machine
		if strings.Contains(line, "fairlane.service") && !strings.Contains(line, "is not executable") {
			t.Errorf("%v: %s", err, line)
		}
	}
}

// TestWhichEndsAreRestarted starts real nodes with all that can be wrong. Another start follows where it can find the cause gone.
func TestWhichEndsAreRestarted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	write := func(name, text string) string {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(in(name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(in(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return in(name)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	old, err := certs.NewAuthority("fairlane", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	expired := certs.Party{Name: "n1", Role: certs.RoleNode, Hosts: []string{"127.0.0.1"}, From: time.Now().Add(-2 * time.Hour), For: time.Hour}
	if err := errors.Join(old.Write(in("tls")), old.Issue(in("tls"), "fairlane", expired)); err != nil {
		t.Fatal(err)
	}
	cert := func(ca, cert, key string) []string {
		return []string{"--tls-ca", in(ca), "--tls-cert", in(cert), "--tls-key", in(key)}
	}
	data := func(name string) []string { return []string{"--data", in(name)} }
	const uuid = "6f1ed002-ab5e-4f0a-9a3e-5d1f6a1f4c11"
	write("garbled/node_id", "x")
	write("no-vote/node_id", uuid)
	write("no-vote/cluster", uuid+"\nfairlane\n")
	write("no-stable/node_id", uuid)
	write("no-stable/log.db", "x")
	write("other-store/node_id", uuid)
	write("other-store/wal/x", "")
	write("other-cluster/node_id", uuid)
	write("other-cluster/cluster", uuid+"\nprod\n")
	write("no-database/node_id", uuid)
	write("no-database/stable.db", strings.Repeat("x", 64<<10))
	write("removed/node_id", uuid)
	write("removed/removed", "removed from cluster fairlane")
	for _, c := range []struct {
		cause string
		code  int
		args  []string
	}{
		{"unknown flag", exitConfig, []string{"--nope"}},
		{"argument", exitConfig, []string{"now"}},
		{"value of a flag", exitConfig, []string{"--dead-after", "soon"}},
		{"no data directory", exitConfig, []string{"--data", ""}},
		{"flags that cannot be used together", exitConfig, []string{"--bootstrap", "--bootstrap-expect", "3"}},
		{"no configuration file", exitConfig, []string{"--config", in("none")}},
		{"configuration file", exitConfig, []string{"--config", write("bad.toml", "[node")}},
		{"key of the configuration file", exitConfig, []string{"--config", write("key.toml", "[node]\nhome = 1\n")}},
		{"data directory is a file", exitConfig, []string{"--data", write("file", "")}},
		{"data directory below a file", exitConfig, []string{"--data", in("file/data")}},
		{"directory of the operator's socket", exitConfig, []string{"--operator-listen", "unix:" + in("none/socket")}},
		{"directory of the ready file", exitConfig, []string{"--ready-file", in("none/ready")}},
		{"no certificate", exitConfig, cert("none", "none", "none")},
		{"certificate and another key", exitConfig, cert("tls/ca.pem", "tls/n1.pem", "tls/ca.key")},
		{"certificate that has ended", exitFailed, cert("tls/ca.pem", "tls/n1.pem", "tls/n1.key")},
		{"no gossip keys", exitConfig, []string{"--gossip", "127.0.0.1:0", "--gossip-keys", in("none")}},
		{"gossip keys", exitConfig, []string{"--gossip", "127.0.0.1:0", "--gossip-keys", write("keys", "x\n")}},
		{"data of the other log store", exitConfig, append(data("other-store"), "--log-store", "raft-boltdb")},
		{"data of another cluster", exitConfig, data("other-cluster")},
		{"port of the API taken", exitFailed, []string{"--listen", taken.Addr().String()}},
		{"port of raft taken", exitFailed, []string{"--raft", taken.Addr().String()}},
		{"port of gossip taken", exitFailed, []string{"--gossip", taken.Addr().String()}},
		{"removed node", exitFatal, data("removed")},
		{"damaged id", exitFatal, data("garbled")},
		{"log without a vote", exitFatal, append(data("no-stable"), "--log-store", "raft-boltdb")},
		{"data without a log", exitFatal, data("no-vote")},
		{"damaged database", exitFatal, data("no-database")},
	} {
		ends(t, c.cause, c.code, append([]string{"--data", in("data"), "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--gossip", "off"}, c.args...)...)
	}
}

func TestBadVariableIsNotRestarted(t *testing.T) {
	t.Setenv("FAIRLANE_BACKUP_KEEP", "many")
	ends(t, "variable", exitConfig, "--data", t.TempDir())
}

// ends starts a node that must end by itself with the code.
func ends(t *testing.T, cause string, want int, args ...string) {
	t.Helper()
	node := start(t, append([]string{"server"}, args...)...)
	if code := node.wait(t); code != want {
		t.Errorf("%s: exit code %d, want %d: %s", cause, code, want, node.err)
	}
}

// TestUnitKnowsTheCodes: the unit keeps systemd from starting a node again after the two codes that need an operator, and after no other.
func TestUnitKnowsTheCodes(t *testing.T) {
	t.Parallel()
	prevented := strings.Fields(unit(t)["RestartPreventExitStatus"])
	slices.Sort(prevented)
	if want := []string{strconv.Itoa(exitFatal), strconv.Itoa(exitConfig)}; !slices.Equal(prevented, want) {
		t.Errorf("RestartPreventExitStatus=%v, want %v", prevented, want)
	}
	if code := fault.ExitCode(os.ErrInvalid); code != exitFatal {
		t.Errorf("a node that must not go on ends with %d", code)
	}
	if code := fault.ExitCode(&fault.RestartError{Err: os.ErrInvalid}); code != exitAgain {
		t.Errorf("a node that may be started again ends with %d", code)
	}
	node, _ := server(t, t.TempDir(), "raft-wal", "--gossip", "off")
	if code := node.stop(t, syscall.SIGQUIT); code != exitUsage { // Go ends for it as for a panic
		t.Errorf("a panic ends with %d", code)
	}
}

// TestNotify plays the service manager. A node that takes its time to open its data says so, and lives through a SIGHUP meanwhile. It is started
// when it has opened them, without a leader.
func TestNotify(t *testing.T) {
	for range 10 {
		if notified(t) {
			return
		}
	}
	t.Error("the node never waits for its data")
}

// notified returns false if the machine stalled for longer than the node waits for a locked file.
func notified(t *testing.T) bool {
	dir := t.TempDir()
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	busy, err := os.Create(filepath.Join(dir, "stable.db"))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Flock(int(busy.Fd()), syscall.LOCK_EX); err != nil { // the node waits for it
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "node_id"), []byte("6f1ed002-ab5e-4f0a-9a3e-5d1f6a1f4c11"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "notify"))
	node := start(t, "server", "--data", dir, "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--gossip", "off", "--log-store", "raft-boltdb")
	hear := func(want string) bool {
		t.Helper()
		text := make([]byte, 4096)
		for end := time.Now().Add(time.Minute); !strings.Contains(node.err.String(), "is in use"); {
			_ = manager.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
			if n, _ := manager.Read(text); strings.Contains(string(text[:max(n, 0)]), want) {
				return true
			}
			if time.Now().After(end) {
				t.Fatalf("never heard %q", want)
			}
		}
		return false
	}
	opening := hear("EXTEND_TIMEOUT_USEC=60000000\nSTATUS=Starting: opening the log")
	if err := errors.Join(node.Process.Signal(syscall.SIGHUP), busy.Close()); err != nil {
		t.Fatal(err)
	}
	if !opening || !hear("READY=1\nSTATUS=listening api=127.0.0.1:") {
		return false
	}
	if code := node.stop(t, syscall.SIGTERM); code != exitOK {
		t.Errorf("exit code %d", code)
	}
	return hear("STOPPING=1")
}

// TestRootMakesFilesForTheService: each command that writes files is run as root, in a directory of the service's user. A node of that user then
// runs on all of them.
func TestRootMakesFilesForTheService(t *testing.T) {
	if os.Geteuid() != 0 {
		testenv.Unprivileged(t, "root")
	}
	const service = 64321
	open := t.TempDir()
	binary := filepath.Join(open, "fairlane")
	program, err := os.ReadFile(os.Args[0])
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(open, "service")
	err = errors.Join(os.Chmod(filepath.Dir(open), 0o755), os.Chmod(open, 0o755), os.WriteFile(binary, program, 0o755), os.Mkdir(dir, 0o700), os.Chown(dir, service, service))
	if err != nil {
		t.Fatal(err)
	}
	in := func(name string) string { return filepath.Join(dir, name) }
	run := func(args ...string) {
		t.Helper()
		if code, _, errs := (cli{}).run(t, args...); code != exitOK {
			t.Fatalf("%v: exit code %d: %s", args, code, errs)
		}
	}
	node, api := server(t, in("data"), "raft-wal", "--backup-dir", in("backups/node"), "--ready-file", in("ready"))
	eventually(t, "a backup", func() bool {
		list, _ := filepath.Glob(in("backups/node/fairlane-*.archive"))
		return len(list) > 0
	})
	run("enqueue", "hello", "-e", api)
	run("snapshot", "save", in("a.archive"), "-e", api)
	run("trace", "record", in("a.trace"), "--for", "0s", "-e", api)
	run("debug", "bundle", "--file", in("a.tar.gz"), "-e", api)
	if code := node.stop(t, syscall.SIGTERM); code != exitOK {
		t.Fatalf("exit code %d: %s", code, node.err)
	}
	id, err := os.ReadFile(in("data/node_id"))
	if err != nil {
		t.Fatal(err)
	}
	run("offline", "recover", in("data"), "--yes", strings.TrimSpace(string(id)))
	run("gossip", "keygen", "--file", in("gossip.keys"))
	run("tls", "init", "--dir", in("etc/tls"), "--node", "127.0.0.1")
	run("tls", "add", "--dir", in("etc/tls"), "--host", "127.0.0.2")
	files := 0
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != service {
			t.Errorf("%s is root's", path)
		}
		files++
		return err
	})
	if err != nil || files < 30 {
		t.Errorf("%d files, %v", files, err)
	}
	again := startAs(t, binary, &syscall.Credential{Uid: service, Gid: service}, "server", "--data", in("data"), "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0",
		"--gossip-keys", in("gossip.keys"), "--tls-ca", in("etc/tls/ca.pem"), "--tls-cert", in("etc/tls/127.0.0.1.pem"), "--tls-key", in("etc/tls/127.0.0.1.key"))
	if line := again.line(t); !strings.HasPrefix(line, "listening") {
		t.Errorf("%q", line)
	}
	denied := startAs(t, binary, &syscall.Credential{Uid: service + 1, Gid: service}, "server", "--data", in("data"))
	if code := denied.wait(t); code != exitConfig {
		t.Errorf("a data directory of another user: exit code %d, want %d: %s", code, exitConfig, denied.err)
	}
}
