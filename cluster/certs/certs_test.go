package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// authority of a cluster in a directory of its own.
func authority(t *testing.T, cluster string) (*Authority, string) {
	t.Helper()
	a, err := NewAuthority(cluster, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := a.Write(dir); err != nil {
		t.Fatal(err)
	}
	return a, dir
}

func issue(t *testing.T, a *Authority, dir, cluster string, p Party) Files {
	t.Helper()
	if p.For == 0 {
		p.For = time.Hour
	}
	if err := a.Issue(dir, cluster, p); err != nil {
		t.Fatal(err)
	}
	return Files{filepath.Join(dir, caFile), filepath.Join(dir, p.Name+".pem"), filepath.Join(dir, p.Name+".key")}
}

var here = []string{"127.0.0.1"}

func TestLoadTakesCertificatesOfNodesOfThisClusterOnly(t *testing.T) {
	a, dir := authority(t, "prod")
	node := issue(t, a, dir, "prod", Party{Name: "n1", Role: RoleNode, Hosts: here})
	b, err := Load(node, "prod")
	if err != nil {
		t.Fatal(err)
	}
	info := b.Info()
	if info.Subject != "n1" || len(info.Roles) != 1 || info.Roles[0] != RoleNode || time.Until(info.NotAfter) > time.Hour {
		t.Errorf("info %+v", info)
	}
	other := issue(t, a, dir, "test", Party{Name: "n2", Role: RoleNode, Hosts: here})
	worker := issue(t, a, dir, "prod", Party{Name: "w", Role: RoleWorker})
	old := issue(t, a, dir, "prod", Party{Name: "old", Role: RoleNode, Hosts: here, From: time.Now().Add(-2 * time.Hour)})
	_, foreign := authority(t, "prod")
	for name, files := range map[string]Files{
		`--cluster-name "test"`:          other,
		"--tls-key must be set together": {node.CA, node.Cert, ""},
		"--tls-cert and":                 {node.CA, "", node.Key},
		"fairlane://prod/worker":         worker,
		"it expired on":                  old,
		"unknown authority":              {filepath.Join(foreign, caFile), node.Cert, node.Key},
		"private key does not match":     {node.CA, node.Cert, worker.Key},
		"no such file":                   {node.CA, node.Cert + "x", node.Key},
		"contains no PEM certificate":    {node.Key, node.Cert, node.Key},
		"no such file or directory":      {node.CA + "x", node.Cert, node.Key},
		"is not a PEM file":              {node.CA, node.Cert, os.DevNull},
	} {
		if _, err := Load(files, "prod"); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%v: got %v, want %q", files, err, name)
		}
	}
	if err := a.Issue(dir, "prod", Party{Name: "n1", Role: RoleNode, Hosts: here, For: time.Hour}); err == nil {
		t.Error("a key was replaced")
	}
}

// shake hands with TLS on both sides and give what the client saw of the server.
func shake(t *testing.T, server, client *tls.Config) (*tls.ConnectionState, error) {
	t.Helper()
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	ended := make(chan error, 1)
	go func() { ended <- tls.Server(a, server).Handshake() }()
	_ = b.SetDeadline(time.Now().Add(10 * time.Second))
	conn := tls.Client(b, client)
	if err := conn.Handshake(); err != nil {
		return nil, err
	}
	state := conn.ConnectionState()
	b.Close() // a server that refuses the certificate now says so to nobody
	return &state, <-ended
}

// TestReloadChangesNewConnections: other files in the same place are taken up; what cannot be used leaves the former in use.
func TestReloadChangesNewConnections(t *testing.T) {
	a, dir := authority(t, "prod")
	files := issue(t, a, dir, "prod", Party{Name: "n1", Role: RoleNode, Hosts: here})
	next := issue(t, a, dir, "prod", Party{Name: "n1-next", Role: RoleNode, Hosts: here})
	b, err := Load(files, "prod")
	if err != nil {
		t.Fatal(err)
	}
	subject := func() string {
		state, err := shake(t, b.ClusterServer(), b.ClusterClient())
		if err != nil {
			t.Fatal(err)
		}
		return state.PeerCertificates[0].Subject.CommonName
	}
	told := make(chan error, 4)
	now := make(chan os.Signal, 1)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		b.Watch(ctx, now, func(_ Info, err error) { told <- err })
	}()
	replace := func(path, by string) {
		if err := os.Rename(by, path); err != nil {
			t.Fatal(err)
		}
	}
	replace(files.Cert, next.Cert) // its key is another one
	now <- syscall.SIGHUP
	if err := <-told; err == nil || subject() != "n1" {
		t.Errorf("half of a pair was taken: %v", err)
	}
	replace(files.Key, next.Key) // and now nobody says so: the files are looked at
	if err := <-told; err != nil || subject() != "n1-next" {
		t.Errorf("the change was not seen: %v", err)
	}
	stop()
	<-ended
}

// TestAPIServesCallersWithAndWithoutCertificates: who shows one must show a good one.
func TestAPIServesCallersWithAndWithoutCertificates(t *testing.T) {
	a, dir := authority(t, "prod")
	b, err := Load(issue(t, a, dir, "prod", Party{Name: "n1", Role: RoleNode, Hosts: here}), "prod")
	if err != nil {
		t.Fatal(err)
	}
	worker := issue(t, a, dir, "prod", Party{Name: "w", Role: RoleWorker})
	old := issue(t, a, dir, "prod", Party{Name: "old", Role: RoleWorker, From: time.Now().Add(-2 * time.Hour)})
	for name, c := range map[string]struct {
		files Files
		host  string
		good  bool
	}{
		"none":        {Files{CA: worker.CA}, here[0], true},
		"worker":      {worker, here[0], true},
		"expired":     {old, here[0], false},
		"other host":  {worker, "127.0.0.2", false},
		"wrong CA":    {Files{CA: filepath.Join(second(authority(t, "prod")), caFile)}, here[0], false},
		"node by API": {Files{}, "", true},
	} {
		settings := b.ClusterClient()
		if c.files != (Files{}) {
			if settings, err = Client(c.files); err != nil {
				t.Fatal(name, err)
			}
			settings.ServerName = c.host
		}
		if _, err := shake(t, b.APIServer(), settings); (err == nil) != c.good {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func second[A, B any](_ A, b B) B { return b }

// TestLoadFilesAsPeopleSaveThem: an editor's byte-order mark, line ends and notes in any letters are no part of a certificate.
func TestLoadFilesAsPeopleSaveThem(t *testing.T) {
	a, dir := authority(t, "prod")
	plain := issue(t, a, dir, "prod", Party{Name: "n1", Role: RoleNode, Hosts: here})
	saved := t.TempDir()
	for name, c := range map[string]struct {
		save  func(text string) string
		cause string
	}{
		"byte-order mark": {func(s string) string { return "\uFEFF" + s }, ""},
		"CRLF":            {func(s string) string { return "\uFEFF" + strings.ReplaceAll(s, "\n", "\r\n") }, ""},
		"UTF-16":          {func(s string) string { return "\xFF\xFE" + strings.Join(strings.Split(s, ""), "\x00") + "\x00" }, ""},
		"notes":           {func(s string) string { return "subject=M\xFCller\n" + s }, ""},
		"binary": {func(s string) string {
			block, _ := pem.Decode([]byte(s))
			return string(block.Bytes)
		}, "openssl"},
	} {
		save := func(path string) string {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			out := filepath.Join(saved, filepath.Base(path))
			if err := os.WriteFile(out, []byte(c.save(string(text))), 0o600); err != nil {
				t.Fatal(err)
			}
			return out
		}
		_, err := Load(Files{save(plain.CA), save(plain.Cert), save(plain.Key)}, "prod")
		if c.cause == "" && err != nil || c.cause != "" && (err == nil || !strings.Contains(err.Error(), c.cause)) {
			t.Errorf("%s: %v, want %q", name, err, c.cause)
		}
	}
}

// TestLoadNamesTheCause: a certificate with which no two nodes get a connection is refused when it is read, and the error says what is wrong with it.
func TestLoadNamesTheCause(t *testing.T) {
	a, dir := authority(t, "prod")
	made := 0
	// node makes a certificate of a node that edit has changed.
	node := func(edit func(*x509.Certificate)) Files {
		made++
		name := fmt.Sprint("n", made)
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		template := &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature,
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}, URIs: []*url.URL{{Scheme: scheme, Host: "prod", Path: "/" + RoleNode}},
		}
		edit(template)
		cert, err := a.sign(template, key)
		if err == nil {
			err = writePair(dir, name, cert, key)
		}
		if err != nil {
			t.Fatal(err)
		}
		return Files{filepath.Join(dir, caFile), filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key")}
	}
	good := node(func(*x509.Certificate) {})
	other := node(func(*x509.Certificate) {})
	_, foreign := authority(t, "prod")
	for _, c := range []struct {
		what  string
		files Files
		says  string // empty: it is taken
	}{
		{"good", good, ""},
		{"any usage", node(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageAny} }), ""},
		{"no usage named", node(func(c *x509.Certificate) { c.ExtKeyUsage = nil }), ""},
		{"server only", node(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }), "not valid for clientAuth"},
		{"client only", node(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }), "not valid for serverAuth"},
		{"expired", node(func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }), "expired on"},
		{"not valid yet", node(func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Minute) }), "not valid until"},
		{"another role", node(func(c *x509.Certificate) { c.URIs[0].Path = "/" + RoleWorker }), "fairlane://prod/worker"},
		{"another cluster", node(func(c *x509.Certificate) { c.URIs[0].Host = "test" }), "fairlane://test/node"},
		{"no role", node(func(c *x509.Certificate) { c.URIs = nil }), "no role"},
		{"another authority", Files{filepath.Join(foreign, caFile), good.Cert, good.Key}, "not signed by the certificate authority"},
		{"no authority", Files{other.Cert, good.Cert, good.Key}, "not signed by the certificate authority"},
		{"another key", Files{good.CA, good.Cert, other.Key}, "private key does not match"},
		{"files in the wrong order", Files{good.CA, good.Key, good.Cert}, good.Key},
	} {
		_, err := Load(c.files, "prod")
		if c.says == "" && err != nil || c.says != "" && (err == nil || !strings.Contains(err.Error(), c.says)) {
			t.Errorf("%s: %v, want %q", c.what, err, c.says)
		}
	}
}

// An authority that has ended is named, since its certificates do not say it.
func TestLoadNamesAnExpiredAuthority(t *testing.T) {
	a, err := NewAuthority("prod", -time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := a.Write(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(issue(t, a, dir, "prod", Party{Name: "n1", Role: RoleNode, Hosts: here}), "prod"); err == nil || !strings.Contains(err.Error(), `CA "Fairlane prod" expired on`) {
		t.Error(err)
	}
}

func TestOverwriteReplacesOnlyLeafCertificates(t *testing.T) {
	a, dir := authority(t, "prod")
	issue(t, a, dir, "prod", Party{Name: "n", Role: RoleWorker})
	files := issue(t, a, dir, "prod", Party{Name: "n", Role: RoleNode, Hosts: here, Overwrite: true})
	for _, refused := range []Party{{Name: "n", Role: RoleWorker}, {Name: "ca", Role: RoleWorker, Overwrite: true}} {
		if a.Issue(dir, "prod", refused) == nil {
			t.Errorf("%s was overwritten", refused.Name)
		}
	}
	if _, err := Load(files, "prod"); err != nil {
		t.Fatal(err)
	}
}
