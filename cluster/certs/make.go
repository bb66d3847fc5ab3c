package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
)

const (
	caFile, caKeyFile = "ca.pem", "ca.key"
	// early is how long before now certificates begin: clocks differ.
	early = 5 * time.Minute
)

var nameForm = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,62}[a-zA-Z0-9])?$`)

// Authority signs the certificates of one cluster.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
}

// Party is whom a certificate is made for.
type Party struct {
	// Name of its files, and its common name.
	Name string
	Role string
	// Hosts are names and IP addresses at which a node is reached.
	Hosts []string
	// From and For: how long the certificate is valid. A zero From is now.
	From time.Time
	For  time.Duration
	// Overwrite replaces existing files of this name, except those of a CA.
	Overwrite bool
}

// CheckName refuses what cannot be the name of a cluster or of a file.
func CheckName(what, name string) error {
	if !nameForm.MatchString(name) {
		return fmt.Errorf("%s %q: expected 1 to 64 letters, digits, dots, dashes and underscores, starting and ending with a letter or digit", what, name)
	}
	return nil
}

// NewAuthority for a cluster, valid for so long.
func NewAuthority(cluster string, valid time.Duration) (*Authority, error) {
	if err := CheckName("cluster name", cluster); err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Fairlane " + cluster}, NotBefore: time.Now().Add(-early), NotAfter: time.Now().Add(valid),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	a := &Authority{cert: template, key: key}
	a.cert, err = a.sign(template, key)
	return a, err
}

// ReadAuthority from the files ca.pem and ca.key in dir.
func ReadAuthority(dir string) (*Authority, error) {
	both, err := tlsfiles.Files{Cert: filepath.Join(dir, caFile), Key: filepath.Join(dir, caKeyFile)}.Certificate()
	if err != nil {
		return nil, fmt.Errorf("certificate authority (CA) in %s: %w", dir, err)
	}
	key, ok := both.PrivateKey.(crypto.Signer)
	if !ok || !both.Leaf.IsCA {
		return nil, fmt.Errorf("certificate authority (CA) in %s: %s is not a CA certificate", dir, caFile)
	}
	return &Authority{both.Leaf, key}, nil
}

// Write ca.pem and ca.key to dir. It replaces nothing.
func (a *Authority) Write(dir string) error { return writePair(dir, "ca", a.cert, a.key) }

// Issue a certificate of the named cluster, and write NAME.pem and NAME.key to dir. It replaces nothing without p.Overwrite.
func (a *Authority) Issue(dir, cluster string, p Party) error {
	if err := errors.Join(CheckName("cluster name", cluster), CheckName("name", p.Name)); err != nil {
		return err
	}
	if !isRole(p.Role) {
		return fmt.Errorf("role %q: expected %s, or key/NAME for the permissions of an API key", p.Role, strings.Join(Roles, ", "))
	}
	if p.Role == RoleNode && len(p.Hosts) == 0 {
		return fmt.Errorf("node %s: a host name or IP address is required", p.Name)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	from := p.From
	if from.IsZero() {
		from = time.Now()
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: p.Name}, NotBefore: from.Add(-early), NotAfter: from.Add(p.For),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		URIs: []*url.URL{{Scheme: scheme, Host: cluster, Path: "/" + p.Role}},
	}
	if p.Role == RoleNode {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range p.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	cert, err := a.sign(template, key)
	if err != nil {
		return err
	}
	if p.Overwrite {
		return replacePair(dir, p.Name, cert, key)
	}
	return writePair(dir, p.Name, cert, key)
}

// replacePair keeps the previous files until both new ones are written.
func replacePair(dir, name string, cert *x509.Certificate, key crypto.Signer) error {
	path := filepath.Join(dir, name+".pem")
	if old, err := Read(path); err == nil && old.IsCA {
		return fmt.Errorf("%s is a certificate authority (CA), which is never overwritten: use another name", path)
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	staging, err := os.MkdirTemp(dir, ".new-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(staging)
	if err := writePair(staging, name, cert, key); err != nil {
		return err
	}
	if err := durable.Move(filepath.Join(staging, name+".key"), dir); err != nil {
		return err
	}
	return durable.Move(filepath.Join(staging, name+".pem"), dir)
}

func (a *Authority) sign(template *x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return nil, err
	}
	template.SerialNumber = serial
	raw, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(raw)
}

func writePair(dir, name string, cert *x509.Certificate, key crypto.Signer) error {
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := writeNew(filepath.Join(dir, name+".key"), "PRIVATE KEY", raw, 0o600); err != nil {
		return err
	}
	return writeNew(filepath.Join(dir, name+".pem"), "CERTIFICATE", cert.Raw, 0o644)
}

// writeNew makes a file, which must not be there: a key that is lost is not made again.
func writeNew(path, kind string, raw []byte, mode os.FileMode) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("%w; existing files are never overwritten: use another directory or name, or move that file", err)
	}
	if err := pem.Encode(file, &pem.Block{Type: kind, Bytes: raw}); err != nil {
		return errors.Join(err, file.Close())
	}
	return durable.Close(file)
}

// Read the first certificate of a PEM file: what it says, all its roles in whatever cluster, and its hosts.
func Read(path string) (*x509.Certificate, error) {
	text, err := tlsfiles.ReadPEM(path)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE" {
		return nil, fmt.Errorf("%s contains no PEM certificate", path)
	}
	return x509.ParseCertificate(block.Bytes)
}
