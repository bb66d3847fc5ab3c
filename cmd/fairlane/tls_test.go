package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/certs"
)

// TestExpiringCAIsReported uses a certificate for 365 days from a CA that expires tomorrow.
func TestExpiringCAIsReported(t *testing.T) {
	t.Parallel()
	dir, next := t.TempDir(), t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	says := func(code int, command string, want ...string) {
		t.Helper()
		out, _ := expect(t, code, strings.Fields(command)...)
		for _, text := range want {
			if !strings.Contains(out, text) {
				t.Errorf("%s: want %q in:\n%s", command, text, out)
			}
		}
	}
	authority, err := certs.NewAuthority("fairlane", 30*time.Hour)
	must(err)
	must(authority.Write(dir))
	ca, err := certs.Read(in("ca.pem"))
	must(err)
	date := ca.NotAfter.UTC().Format(time.RFC3339)
	says(exitOK, "tls add --host 127.0.0.1 --name node --dir "+dir, "valid only until "+date)
	says(exitOK, "tls show "+in("node.pem"), date+` (1 days left), with the CA "Fairlane fairlane"`)

	node := start(t, "server", "--data", in("data"), "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--gossip", "off", "--bootstrap",
		"--tls-ca", in("ca.pem"), "--tls-cert", in("node.pem"), "--tls-key", in("node.key"))
	api := regexp.MustCompile(`api=(\S+)`).FindStringSubmatch(node.line(t))[1]
	at := " -e " + api + " --tls-ca " + in("ca.pem")
	says(exitOK, "queue list"+at) // waits for a leader
	says(1, "check cluster"+at, `(CA) "Fairlane fairlane" of node`, "replace the CA")
	says(exitOK, "cluster status"+at, "0s (CA)")
	says(2, "check alerts"+at, `(CA) "Fairlane fairlane" of node`)

	settings, err := certs.Client(certs.Files{CA: in("ca.pem")})
	must(err)
	res, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}}).Get("https://" + api + "/metrics")
	must(err)
	defer res.Body.Close()
	metrics, err := io.ReadAll(res.Body)
	must(err)
	found := regexp.MustCompile(`(?m)^fairlane_certificate_expiry_seconds (\S+)`).FindSubmatch(metrics)
	if seconds, _ := strconv.ParseFloat(string(found[1]), 64); int64(seconds) != ca.NotAfter.Unix() {
		t.Errorf("got %s, want %d", found[0], ca.NotAfter.Unix())
	}

	// The old CA is still in the bundle after the second step of its replacement.
	says(exitOK, "tls init --node node,127.0.0.1 --dir "+next, "valid for 365 days")
	for name, mode := range map[string]int{"ca.pem": os.O_APPEND, "node.pem": os.O_TRUNC, "node.key": os.O_TRUNC} {
		text, err := os.ReadFile(filepath.Join(next, name))
		must(err)
		file, err := os.OpenFile(in(name), os.O_WRONLY|mode, 0)
		must(err)
		_, err = file.Write(text)
		must(err)
		must(file.Close())
	}
	says(exitOK, "tls show "+in("node.pem"), "(364 days left)")
	must(node.Process.Signal(syscall.SIGHUP))
	eventually(t, "the node reloads", func() bool {
		out, _ := expect(t, exitOK, strings.Fields("cluster status"+at)...)
		return strings.Contains(out, "364d")
	})
	says(exitOK, "check cluster"+at)
}
