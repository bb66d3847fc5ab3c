package scenarios

import (
	"context"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestSettings checks that the CLI and the SDKs understand the same spellings, and refuse the same
// ones with their cause and without showing a secret.
func TestSettings(t *testing.T) {
	testenv.Long(t)
	programs, err := chosen(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	world := newSettingsWorld(t)
	for i, s := range spellings {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			env := world.environment(t, s.env)
			check := func(program string, err error) {
				want := s.refused
				if strings.Contains(s.except, program) {
					want = ""
				}
				switch {
				case want == "" && err != nil:
					t.Errorf("%s: %v", program, err)
				case want != "" && (err == nil || !regexp.MustCompile("(?is)"+want).MatchString(err.Error())):
					t.Errorf("%s: got %v, want an error with %q", program, err, want)
				case err != nil && world.secret.MatchString(err.Error()):
					t.Errorf("%s shows a secret: %v", program, err)
				}
			}
			check("cli", enqueueByCLI(t, env))
			for _, l := range programs {
				l.env = append(env[:len(env):len(env)], l.env...)
				check(l.name, enqueueBySDK(t, l, fmt.Sprintf("%s%d", l.name, i), s.worker))
			}
		})
	}
}

func enqueueByCLI(t *testing.T, env []string) error {
	program, err := harness.Binary()
	if err != nil {
		t.Fatal(err)
	}
	command := exec.CommandContext(t.Context(), program, "enqueue", "echo", "--queue", "cli")
	command.Env = env
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func enqueueBySDK(t *testing.T, l language, queue string, work bool) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	p, err := startProcess(l, l.name, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = p.command.Process.Kill()
		<-p.exited
	}()
	if _, err := p.call(ctx, "client", map[string]any{"timeoutMs": 30_000}); err != nil {
		return err
	}
	job, err := p.call(ctx, "enqueue", map[string]any{"kind": "echo", "queue": queue, "json": `{"do": [["return", 1]]}`})
	if err != nil || !work {
		return err
	}
	if _, err := p.call(ctx, "worker", map[string]any{"name": queue, "lanes": queue + ":1", "kinds": []string{"echo"}}); err != nil {
		return err
	}
	_, err = p.call(ctx, "wait", map[string]any{"id": job.(map[string]any)["id"], "timeoutMs": 50_000})
	return err
}

// settingsWorld is two nodes that require authentication, one of them with TLS, and their files.
type settingsWorld struct {
	values map[string]string // of the placeholders that are not files
	files  string
	secret *regexp.Regexp
}

func newSettingsWorld(t *testing.T) *settingsWorld {
	secure, plain := harness.Start(t, harness.Options{Nodes: 1, TLS: true}), harness.Start(t, harness.Options{Nodes: 1})
	key := harness.Secret(harness.RoleAdmin)
	w := &settingsWorld{files: secure.CertDir()}
	private := w.read(t, "operator.key")
	w.secret = regexp.MustCompile(key[:20] + "|" + regexp.QuoteMeta(strings.Split(private, "\n")[2]))
	long := filepath.Join(t.TempDir(), strings.Repeat("long", 30))
	err := errors.Join(
		os.WriteFile(filepath.Join(w.files, "key.txt"), []byte("FAIRLANE_API_KEY="+key+"\n"), 0o600),
		os.WriteFile(filepath.Join(w.files, "both.pem"), []byte(w.read(t, "operator.pem")+private), 0o600),
		os.Symlink(filepath.Dir(secure.Nodes[0].AdminSocket()), long))
	if err != nil {
		t.Fatal(err)
	}
	down := listen(t, "127.0.0.1:0")
	go func() {
		for conn, err := down.Accept(); err == nil; conn, err = down.Accept() {
			_ = conn.Close()
		}
	}()
	_, port, _ := net.SplitHostPort(plain.Nodes[0].API)
	w.values = map[string]string{
		"tls": secure.Nodes[0].API, "plain": plain.Nodes[0].API, "port": port, "down": down.Addr().String(),
		"socket": secure.Nodes[0].AdminSocket(), "long": long + "/admin.sock", "dir": w.files,
		"key": key, "half": key[:30], "wrong": harness.NewSecret(), "pem": private,
	}
	if six, err := net.Listen("tcp", "[::1]:0"); err == nil {
		server := &http.Server{Handler: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: plain.Nodes[0].API})}
		go func() { _ = server.Serve(six) }()
		t.Cleanup(func() { _ = server.Close() })
		_, w.values["port6"], _ = net.SplitHostPort(six.Addr().String())
	}
	return w
}

func listen(t *testing.T, address string) net.Listener {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

func (w *settingsWorld) read(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(w.files, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

var settingPlaceholder = regexp.MustCompile(`\{([a-z][^{}]*)\}`)

func (w *settingsWorld) environment(t *testing.T, given settings) (env []string) {
	for name, usual := range (settings{
		"ENDPOINTS": "{tls}", "TLS_CA": "{ca.pem}", "API_KEY": "{key}", "ENDPOINT": "-", "API_KEY_FILE": "-", "TLS_CERT": "-", "TLS_KEY": "-",
	}) {
		value, ok := given[name]
		if !ok {
			value = usual
		}
		if value != "-" {
			value = settingPlaceholder.ReplaceAllStringFunc(value, func(found string) string { return w.expand(t, found[1:len(found)-1]) })
			env = append(env, "FAIRLANE_"+name+"="+value)
		}
	}
	return env
}

func (w *settingsWorld) expand(t *testing.T, name string) string {
	if value, ok := w.values[name]; ok {
		return value
	}
	if name == "port6" {
		testenv.Missing(t, "an IPv6 loopback address", "enable IPv6")
	}
	file, form, copied := strings.Cut(name, "|")
	if !copied {
		return filepath.Join(w.files, file)
	}
	path := filepath.Join(t.TempDir(), file)
	if err := os.WriteFile(path, []byte(fileForms[form](w.read(t, file))), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// fileForms are the ways in which editors, shells and secret stores save a text.
var fileForms = map[string]func(string) string{
	"BOM and CRLF":           func(s string) string { return "\uFEFF" + strings.ReplaceAll(s, "\n", "\r\n") },
	"CR":                     func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
	"UTF-16":                 func(s string) string { return encoded(binary.LittleEndian, utf16.Encode([]rune("\uFEFF"+s))) },
	"UTF-16BE without a BOM": func(s string) string { return encoded(binary.BigEndian, utf16.Encode([]rune(s))) },
	"UTF-32":                 func(s string) string { return encoded(binary.LittleEndian, []rune("\uFEFF"+s)) },
	"Latin-1":                func(s string) string { return "# f\xFCr uns\n" + s },
	"indented":               func(s string) string { return "  " + strings.ReplaceAll(s, "\n", " \n  ") },
	"concatenated":           func(s string) string { return "-----BEGIN X-----\nAAAA\n-----END X-----\uFEFF" + s },
	"DER": func(s string) string {
		block, _ := pem.Decode([]byte(s))
		return string(block.Bytes)
	},
}

func encoded(order binary.ByteOrder, units any) string {
	out, _ := binary.Append(nil, order, units)
	return string(out)
}
