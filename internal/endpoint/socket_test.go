package endpoint

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// TestSocket: a socket in a directory with a long name answers under its address, is closed to others, replaces what a killed process left, and
// never one that answers.
func TestSocket(t *testing.T) {
	for _, name := range []string{"d", strings.Repeat("long", 40)} {
		dir := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, "admin.sock")
		stale, err := ListenSocket(path)
		if err != nil {
			t.Fatal(err)
		}
		if second, err := ListenSocket(path); err == nil {
			second.Close()
			t.Error("two listeners at one socket")
		}
		stale.Close() // as a killed process does
		listener, err := ListenSocket(path)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "here") })}
		go server.Serve(listener)
		t.Setenv("HTTP_PROXY", "http://"+testenv.RefusingAddress())
		transport := WithSockets(&http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true})
		address, err := Parse("unix:" + path)
		if err != nil {
			t.Fatal(err)
		}
		response, err := (&http.Client{Transport: transport}).Get(URL(address, "https") + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(response.Body)
		response.Body.Close()
		info, err := os.Stat(path)
		if string(text) != "here" || err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%q, %v, %v", text, info.Mode(), err)
		}
		server.Close()
		if err := os.Remove(path); err != nil {
			t.Error(err)
		}
		left, _ := os.ReadDir(dir)
		_, err = (&http.Client{Transport: transport}).Get(URL(address, "http"))
		if len(left) != 0 || err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("after the end: %v, %v", left, err)
		}
		if got := Shown(URL(address, "http")); got != "unix:"+path {
			t.Errorf("shown as %s", got)
		}
	}
}

// TestSocketInTheWay: a file that is no socket is not replaced.
func TestSocketInTheWay(t *testing.T) {
	path := filepath.Join(t.TempDir(), "admin.sock")
	if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if l, err := ListenSocket(path); err == nil {
		t.Errorf("it listens: %v", l.Addr())
	}
}
