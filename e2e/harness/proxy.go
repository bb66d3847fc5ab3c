package harness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// DefaultNginx is the kind of proxy that is nginx with only proxy_pass, and without TLS.
const DefaultNginx = "nginx-default"

// ProxyCA is the CA file for clients of the cluster's proxies. It is not the cluster's CA, so such
// clients cannot bypass the proxy. The first call of Proxy creates it.
func (c *Cluster) ProxyCA() string { return filepath.Join(c.Dir, "public", "ca.pem") }

// Proxy runs a reverse proxy in front of up to three nodes until the test ends, and returns its URL.
// kind is DefaultNginx, or "nginx" or "haproxy" for a file in deploy/proxy, which needs Options.TLS.
func (c *Cluster) Proxy(t testing.TB, kind string, nodes ...*Node) string {
	t.Helper()
	address, dir := testenv.ReservedAddress(t), t.TempDir()
	file, url := filepath.Join(dir, "config"), "https://"+address
	program, args := "nginx", []string{"-e", "stderr", "-c", file}
	var config string
	switch kind {
	case "haproxy":
		program, args = kind, []string{"-db", "-f", file}
		config = c.shippedConfig(t, "haproxy.cfg", address, nodes)
	case "nginx":
		config = nginxMain(dir, c.shippedConfig(t, "nginx.conf", address, nodes))
	case DefaultNginx:
		url, config = "http://"+address, "upstream nodes {"
		for _, node := range nodes {
			config += "server " + node.API + ";"
		}
		config = nginxMain(dir, config+"} server { listen "+address+"; location / { proxy_pass http://nodes; } }")
	default:
		t.Fatalf("unknown proxy %q: expected nginx, haproxy or %s", kind, DefaultNginx)
	}
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	path, err := exec.LookPath(program)
	if err != nil {
		path, err = exec.LookPath("/usr/sbin/" + program) // not in an ordinary user's PATH
	}
	if err != nil {
		path = testenv.Program(t, program, "apt-get install "+program)
	}
	runProxy(t, exec.CommandContext(t.Context(), path, args...), address)
	return url
}

// shippedConfig returns a file of deploy/proxy with the test's addresses and paths.
func (c *Cluster) shippedConfig(t testing.TB, name, address string, nodes []*Node) string {
	t.Helper()
	public := filepath.Dir(c.ProxyCA())
	if _, err := os.Stat(public); err != nil {
		if err := InitCerts(public, 1); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink("node0.key", filepath.Join(public, "node0.pem.key")); err != nil { // for HAProxy
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(filepath.Join("..", "deploy", "proxy", name))
	if err != nil {
		t.Fatal(err)
	}
	pairs := []string{"*:443", address, "/etc/ssl/fairlane/public", filepath.Join(public, "node0"), "/etc/ssl/fairlane", c.CertDir()}
	for i, node := range nodes {
		pairs = append(pairs, fmt.Sprintf("10.0.0.%d:7171", i+1), node.API)
	}
	unused := regexp.MustCompile(`.* 10\.0\.0\..*\n`)
	return unused.ReplaceAllString(strings.NewReplacer(pairs...).Replace(string(text)), "")
}

// nginxMain wraps a site in a main configuration that writes only to dir.
func nginxMain(dir, site string) string {
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		site += fmt.Sprintf("%s_temp_path %q;\n", kind, filepath.Join(dir, kind))
	}
	return fmt.Sprintf("daemon off; master_process off; pid %q; events {} http { access_log off;\n%s}", filepath.Join(dir, "pid"), site)
}

// runProxy starts command, which must be bound to the test's context, and waits until it listens.
func runProxy(t testing.TB, command *exec.Cmd, address string) {
	t.Helper()
	var log strings.Builder
	command.Stderr = &log
	KillWithParent(command)
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() {
		_ = command.Wait()
		close(exited)
	}()
	t.Cleanup(func() {
		if <-exited; t.Failed() && log.Len() > 0 {
			t.Logf("proxy at %s:\n%s", address, log.String()[max(0, log.Len()-2000):])
		}
	})
	for end := time.Now().Add(startPatience); time.Now().Before(end); {
		if conn, err := net.Dial("tcp", address); err == nil {
			_ = conn.Close()
			return
		}
		select {
		case <-exited:
			t.Fatal("the proxy exited")
		case <-time.After(20 * time.Millisecond):
		}
	}
	t.Fatal("the proxy does not listen")
}
