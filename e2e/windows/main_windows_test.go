package windows

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/windows"
)

var (
	binary   = os.Getenv("FAIRLANE_BINARY")
	kernel32 = windows.NewLazySystemDLL("kernel32.dll")
	isWine   = windows.NewLazySystemDLL("ntdll.dll").NewProc("wine_get_version").Find() == nil
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "command" {
		os.Exit(runCommand(os.Getenv("FAIRLANE_KIND"), os.Args[2]))
	}
	if len(os.Args) == 3 && os.Args[1] == "ctrl-c" {
		pid, _ := strconv.Atoi(os.Args[2])
		os.Exit(pressCtrlC(pid))
	}
	if !filepath.IsAbs(binary) {
		panic("set FAIRLANE_BINARY to the absolute path of fairlane.exe")
	}
	// A CI runner may ignore Ctrl-C, which its descendants inherit.
	_, _, _ = kernel32.NewProc("SetConsoleCtrlHandler").Call(0, 0)
	m.Run()
}

func needsWindows(t *testing.T, feature string) {
	if isWine {
		t.Skipf("skipped: Wine lacks %s; to run it: use Windows", feature)
	}
}

// world is one test's directory, queue and API keys, on a cluster that requires keys.
type world struct {
	*testing.T
	ctx                   context.Context
	dir, queue, endpoints string
	keys                  map[string]string
}

// newOfflineWorld has no cluster.
func newOfflineWorld(t *testing.T) *world {
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	dir, err := os.MkdirTemp("", "a dir é") // os.RemoveAll fails under Wine 8, and so would t.TempDir
	w := &world{T: t, ctx: ctx, dir: dir, queue: "q" + strings.ToLower(rand.Text()), keys: map[string]string{}}
	w.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return w
}

// newWorld uses the cluster in WINDOWS_TEST_ENDPOINTS, or else starts a node.
func newWorld(t *testing.T) *world {
	w := newOfflineWorld(t)
	w.endpoints, w.keys["admin"] = os.Getenv("WINDOWS_TEST_ENDPOINTS"), os.Getenv("WINDOWS_TEST_ADMIN_KEY")
	if w.endpoints == "" {
		_, w.endpoints = w.server()
		w.keys["admin"] = w.cli("", 0, "key", "create", "admin", "--role", "admin", "--data", w.path("data"))
		w.cli("admin", 0, "auth", "on", "--yes")
	}
	for name, role := range map[string]string{"pool": "worker", "ana": "client", "ben": "client"} {
		w.keys[name] = w.cli("admin", 0, "key", "create", w.queue+name, "--role", role, "--queue", w.queue)
	}
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (w *world) await(what string, done func() bool) {
	w.Helper()
	for ; !done(); time.Sleep(50 * time.Millisecond) {
		if w.ctx.Err() != nil {
			w.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (w *world) awaitFile(name string) {
	w.Helper()
	w.await("the file "+name+" exists", func() bool { return exists(w.path(name)) })
}

func (w *world) contains(text string, parts ...string) {
	w.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			w.Errorf("%q is missing from %.2000s", part, text)
		}
	}
}

func (w *world) command(key string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(w.ctx, binary, args...)
	cmd.Env = append(os.Environ(), "TMP="+w.dir)
	if key != "" {
		cmd.Env = append(cmd.Env, "FAIRLANE_API_KEY="+w.keys[key], "FAIRLANE_ENDPOINTS="+w.endpoints)
	}
	return cmd
}

// cli returns the stdout of a command, followed by its stderr if the expected status is a failure.
func (w *world) cli(key string, status int, args ...string) string {
	w.Helper()
	cmd, stderr := w.command(key, args...), &strings.Builder{}
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != status {
		w.Fatalf("%v: %v, want status %d: %s%s", args, err, status, out, stderr)
	}
	if status != 0 {
		out = append(out, stderr.String()...)
	}
	return strings.TrimSpace(string(out))
}

// process is fairlane.exe in a console of its own.
type process struct {
	*exec.Cmd
	w   *world
	log string
}

func (w *world) start(key string, args ...string) *process {
	log, err := os.CreateTemp(w.dir, "log")
	w.must(err)
	defer log.Close()
	p := &process{w.command(key, args...), w, log.Name()}
	p.Stdout, p.Stderr, p.SysProcAttr = log, log, &syscall.SysProcAttr{CreationFlags: windows.CREATE_NO_WINDOW}
	w.must(p.Start())
	w.Cleanup(func() {
		_ = p.Process.Kill()
		_ = p.Wait()
		if w.Failed() {
			w.Logf("%s:\n%s", args[0], p.output())
		}
	})
	return p
}

func (p *process) output() string {
	text, _ := os.ReadFile(p.log)
	return string(text)
}

// awaitOutput returns the last group of a regular expression, once it matches.
func (p *process) awaitOutput(pattern string) string {
	p.w.Helper()
	var match []string
	p.w.await("the output has "+pattern, func() bool {
		match = regexp.MustCompile(pattern).FindStringSubmatch(p.output())
		return match != nil
	})
	return match[len(match)-1]
}

func (p *process) pressCtrlC() {
	p.w.Helper()
	if out, err := exec.Command(os.Args[0], "ctrl-c", strconv.Itoa(p.Process.Pid)).CombinedOutput(); err != nil {
		p.w.Fatalf("%v: %s", err, out)
	}
}

func (p *process) wantExit(status int) {
	p.w.Helper()
	if err := p.Wait(); p.ProcessState.ExitCode() != status {
		p.w.Fatalf("%v, want status %d", err, status)
	}
}

func (w *world) serverArgs() []string {
	return []string{"server", "--data", w.path("data"), "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--gossip", "off", "--bootstrap"}
}

func (w *world) server() (node *process, api string) {
	node = w.start("", w.serverArgs()...)
	return node, node.awaitOutput(`api=(\S+) `)
}

// isAlive is false for a process that has exited, even if a handle to it is open.
func isAlive(pid int) bool {
	handle, err := windows.OpenProcess(windows.SYNCHRONIZE, false, uint32(pid))
	if err != nil {
		return false
	}
	defer windows.Close(handle)
	state, _ := windows.WaitForSingleObject(handle, 0)
	return state != windows.WAIT_OBJECT_0
}

// isListening reports whether the address accepts connections.
func isListening(address string) bool {
	conn, err := net.Dial("tcp", address)
	return err == nil && conn.Close() == nil
}
