package tlsfiles

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"testing"
	"time"
)

var start = time.Now().Truncate(time.Second)

func inDays(days int) time.Time { return start.Add(time.Duration(days) * 24 * time.Hour) }

// party is a certificate for 127.0.0.1 that can also act as a CA.
type party struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

// issue creates a certificate, which is self-signed if by is nil.
func issue(t *testing.T, name string, days int, by *party) *party {
	t.Helper()
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	return (&party{&x509.Certificate{Subject: pkix.Name{CommonName: name}}, key}).renew(t, days, by)
}

// renew creates another certificate with the same name and key.
func (p *party) renew(t *testing.T, days int, by *party) *party {
	t.Helper()
	template := &x509.Certificate{
		Subject: p.cert.Subject, NotBefore: inDays(-100), NotAfter: inDays(days),
		IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	if by == nil {
		by = &party{template, p.key}
	}
	raw, err := x509.CreateCertificate(rand.Reader, template, by.cert, p.key.Public(), by.key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(raw)
	if err != nil {
		t.Fatal(err)
	}
	return &party{cert, p.key}
}

func (p *party) certPEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.cert.Raw}))
}

func (p *party) keyPEM() string {
	raw, _ := x509.MarshalPKCS8PrivateKey(p.key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw}))
}

func TestExpiry(t *testing.T) {
	root := issue(t, "root", 1000, nil)
	oldRoot, expiredRoot := root.renew(t, 1, nil), root.renew(t, -1, nil)
	middle := issue(t, "middle", 500, root)
	oldMiddle := middle.renew(t, 2, root)
	leaf, below := issue(t, "leaf", 90, root), issue(t, "leaf", 90, middle)
	of := func(parties ...*party) (certs []*x509.Certificate) {
		for _, p := range parties {
			certs = append(certs, p.cert)
		}
		return certs
	}
	for name, c := range map[string]struct {
		file, roots []*x509.Certificate
		days        int
		ca          string
	}{
		"the certificate":             {of(leaf), of(root), 90, ""},
		"the root":                    {of(leaf), of(oldRoot), 1, "root"},
		"an expired root":             {of(leaf), of(expiredRoot), -1, "root"},
		"an intermediate":             {of(below, oldMiddle), of(root), 2, "middle"},
		"the root above it":           {of(below, oldMiddle), of(oldRoot), 1, "root"},
		"an unrelated CA":             {of(leaf), of(issue(t, "root", 1, nil), root), 90, ""},
		"a superseded root":           {of(leaf), of(oldRoot, root, expiredRoot), 90, ""},
		"a superseded intermediate":   {of(below, oldMiddle, middle), of(root), 90, ""},
		"an old root in the file":     {of(leaf, oldRoot), of(root), 90, ""},
		"a new CA that is not in use": {of(leaf), of(oldRoot, issue(t, "root", 1000, nil)), 1, "root"},
	} {
		if got, ok := FindExpiry(c.file, c.roots); !ok || !got.At.Equal(inDays(c.days)) || got.CA != c.ca {
			t.Errorf("%s: got %v, %v; want %v, %q", name, got, ok, inDays(c.days), c.ca)
		}
	}
	if got, ok := FindExpiry(of(leaf), of(issue(t, "other", 1, nil))); ok {
		t.Errorf("another CA: got %v", got)
	}
}
