package tlsfiles

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// serve returns the URL of a server that responds with the name in the client's certificate.
func serve(t *testing.T, ca *party) string {
	own := issue(t, "server", 1, ca)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, cert := range r.TLS.PeerCertificates {
			fmt.Fprint(w, cert.Subject.CommonName)
		}
	}))
	server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert, Certificates: []tls.Certificate{{Certificate: [][]byte{own.cert.Raw}, PrivateKey: own.key}}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

// getter returns a function that makes a request on a new connection.
func getter(t *testing.T, files Files, warn func(error)) func(url string) (string, error) {
	source, err := files.Open(warn)
	must(t, err)
	client := &http.Client{Transport: source.Transport(func(settings *tls.Config) Transport {
		return &http.Transport{TLSClientConfig: settings, DisableKeepAlives: true}
	})}
	return func(url string) (string, error) {
		res, err := client.Get(url)
		if err != nil {
			return "", err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		return string(body), err
	}
}

func write(path, text string) error { return os.WriteFile(path, []byte(text), 0o600) }

var replacements = map[string]func(path, text string) error{
	"in place": write,
	"rename": func(path, text string) error {
		return errors.Join(write(path+".new", text), os.Rename(path+".new", path))
	},
	"symlink swap": func(path, text string) error { // as Kubernetes updates a Secret
		version, err := os.MkdirTemp(filepath.Dir(path), "..version")
		_ = os.Symlink(filepath.Join(path+".data", "file"), path) // it exists after the first time
		return errors.Join(err, write(filepath.Join(version, "file"), text), os.Symlink(version, path+".tmp"), os.Rename(path+".tmp", path+".data"))
	},
}

func TestReload(t *testing.T) {
	oldCA, newCA := issue(t, "old", 1, nil), issue(t, "the new one", 1, nil)
	oldURL, newURL := serve(t, oldCA), serve(t, newCA)
	first, second := issue(t, "first", 1, oldCA), issue(t, "second", 1, newCA)
	for name, replace := range replacements {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			ca, cert, key := filepath.Join(dir, "ca"), filepath.Join(dir, "cert"), filepath.Join(dir, "key")
			must(t, replace(ca, oldCA.certPEM()), replace(cert, first.certPEM()), replace(key, first.keyPEM()))
			var warnings []error
			t.Chdir(dir)
			get := getter(t, Files{"ca", "cert", "key"}, func(err error) { warnings = append(warnings, err) })
			t.Chdir(t.TempDir())
			expect := func(trusted, untrusted, client, warning string) {
				t.Helper()
				if got, err := get(trusted); err != nil || got != client {
					t.Fatalf("got %q, %v; want %q", got, err, client)
				}
				if _, err := get(untrusted); !errors.As(err, new(x509.UnknownAuthorityError)) {
					t.Fatalf("got %v, want an unknown CA", err)
				}
				if len(warnings) != min(len(warning), 1) || !strings.Contains(fmt.Sprint(warnings), warning) {
					t.Fatalf("got the warnings %v, want %q", warnings, warning)
				}
				warnings = nil
			}
			expect(oldURL, newURL, "first", "")
			must(t, replace(ca, ""))
			expect(oldURL, newURL, "first", "not a PEM file")
			must(t, replace(ca, newCA.certPEM()+oldCA.certPEM()[:100]))
			expect(oldURL, newURL, "first", "incomplete")
			must(t, os.Remove(ca))
			expect(oldURL, newURL, "first", "no such file")
			must(t, replace(ca, newCA.certPEM()+"-----BEG"))
			expect(oldURL, newURL, "first", "incomplete")
			must(t, replace(ca, newCA.certPEM()), replace(cert, second.certPEM()))
			expect(newURL, oldURL, "first", "does not match")
			must(t, replace(key, second.keyPEM()))
			expect(newURL, oldURL, "second", "")
			if _, err := get(strings.Replace(newURL, "127.0.0.1", "localhost", 1)); !errors.As(err, new(x509.HostnameError)) {
				t.Errorf("another host name: got %v", err)
			}
		})
	}
}

func TestReloadVerifiesIPAddresses(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	ca := issue(t, "ca", 1, nil)
	template := &x509.Certificate{NotBefore: inDays(-1), NotAfter: inDays(1), DNSNames: []string{"localhost"}}
	raw, err := x509.CreateCertificate(rand.Reader, template, ca.cert, ca.key.Public(), ca.key)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{raw}, PrivateKey: ca.key}}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	path := filepath.Join(t.TempDir(), "ca")
	must(t, err, write(path, issue(t, "previous", 1, nil).certPEM()))
	get := getter(t, Files{CA: path}, func(err error) { t.Error(err) })
	must(t, write(path, ca.certPEM()))
	if _, err := get(server.URL); !errors.As(err, new(x509.HostnameError)) {
		t.Errorf("got %v, want a host name error", err)
	}
}

func TestPipeIsReadOnce(t *testing.T) {
	ca := issue(t, "ca", 1, nil)
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	_, err = w.WriteString(ca.certPEM())
	must(t, err, w.Close())
	_, err = getter(t, Files{CA: fmt.Sprint("/dev/fd/", r.Fd())}, func(err error) { t.Error(err) })(serve(t, ca))
	must(t, err)
}

func TestRequestsSurviveConcurrentRewrites(t *testing.T) {
	ca, other := issue(t, "ca", 1, nil), issue(t, "other", 1, nil)
	path, url := filepath.Join(t.TempDir(), "ca"), serve(t, ca)
	must(t, write(path, ca.certPEM()))
	get := getter(t, Files{CA: path}, func(error) {})
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for i := range 10 {
				err := write(path, ca.certPEM()+strings.Repeat(other.certPEM(), i))
				if _, failed := get(url); err != nil || failed != nil {
					t.Error(err, failed)
				}
			}
		})
	}
	all.Wait()
}
