// Package certs holds the certificates of a node or of a caller: their files, their roles, and the TLS settings made of them. It also makes them,
// for a cluster that has no authority of its own.
package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/tlsfiles"
)

// Files of one party, PEM.
type Files struct{ CA, Cert, Key string }

// Given reports whether any file is named, which enables TLS.
func (f Files) Given() bool { return tlsfiles.Files(f).Given() }

// Roles that a certificate can have. They stand in it as a URI, fairlane://CLUSTER/ROLE.
const (
	RoleNode     = "node"
	RoleOperator = "operator"
	RoleWorker   = "worker"
	RoleClient   = "client"
	RoleViewer   = "viewer"
	RoleAdmin    = "admin"
	// RoleKey with the name of an API key behind it: what the key may do.
	RoleKey = "key/"
)

// Roles are all of them but RoleKey.
var Roles = []string{RoleNode, RoleOperator, RoleWorker, RoleClient, RoleViewer, RoleAdmin}

var keyRole = regexp.MustCompile(`^` + RoleKey + `[a-z0-9._-]{1,64}$`)

// isRole tells whether a certificate may say this.
func isRole(role string) bool { return slices.Contains(Roles, role) || keyRole.MatchString(role) }

const scheme = "fairlane"

// Info of a certificate.
type Info struct {
	Subject string
	Roles   []string
	// NotAfter is the earliest expiry in the chain that verifies the certificate.
	NotAfter time.Time
	// ExpiringCA names the intermediate or root CA that expires then. It is empty if the
	// certificate itself does.
	ExpiringCA string
}

// pair is what one reading of the files gave.
type pair struct {
	cert        tls.Certificate
	authorities *x509.CertPool
	info        Info
}

// Bundle of a node's certificate, its key and the authorities that it trusts. Safe for many goroutines.
type Bundle struct {
	files   Files
	cluster string
	now     atomic.Pointer[pair]
}

// Load the files of a node of the named cluster. It refuses a certificate that has ended or that is not one of a node of this cluster.
func Load(files Files, cluster string) (*Bundle, error) {
	b := &Bundle{files: files, cluster: cluster}
	return b, b.Reload()
}

// Reload the files; on an error the former stay. Connections that are open stay as they are.
func (b *Bundle) Reload() error {
	read, err := b.files.read()
	if err != nil {
		return err
	}
	leaf := read.cert.Leaf
	read.info = Info{Subject: leaf.Subject.CommonName, Roles: rolesIn(leaf, b.cluster)}
	if !slices.Contains(read.info.Roles, RoleNode) {
		todo := "Issue one with fairlane tls add"
		for _, u := range leaf.URIs {
			if slices.Contains(rolesIn(leaf, u.Host), RoleNode) {
				todo = fmt.Sprintf("Start the node with --cluster-name %q, or issue another certificate with fairlane tls add", u.Host)
			}
		}
		return fmt.Errorf("certificate %s is not a node certificate for cluster %q: it has %s, and needs %s. %s",
			b.files.Cert, b.cluster, orNothing(uris(leaf)), roleURI(b.cluster, RoleNode), todo)
	}
	if err := read.check(b.cluster); err != nil {
		return fmt.Errorf("certificate %s: %w", b.files.Cert, err)
	}
	b.now.Store(read)
	return nil
}

// day is how dates of certificates are shown.
const day = "2006-01-02 15:04 MST"

// check that the nodes of a cluster would take this certificate from each other. Each is server and client.
// It also records when they stop taking it.
func (p *pair) check(cluster string) error {
	for _, use := range []struct {
		use  x509.ExtKeyUsage
		name string
	}{{x509.ExtKeyUsageServerAuth, "serverAuth"}, {x509.ExtKeyUsageClientAuth, "clientAuth"}} {
		chains, err := verify(p.cert.Leaf, p.others(), p.authorities, use.use)
		var invalid x509.CertificateInvalidError
		if err == nil || !errors.As(err, &invalid) {
			if err != nil {
				err = fmt.Errorf("%w: it was not signed by the certificate authority (CA) in --tls-ca, or its file lacks an intermediate certificate", err)
			}
		} else {
			err = explain(invalid, p.cert.Leaf, use.name, err)
		}
		if err != nil {
			return err
		}
		if expiry := tlsfiles.ChainExpiry(chains); p.info.NotAfter.IsZero() || expiry.At.Before(p.info.NotAfter) {
			p.info.NotAfter, p.info.ExpiringCA = expiry.At, expiry.CA
		}
	}
	return p.meetItself(cluster)
}

// TimeError says that a certificate is not valid at this time. It passes with the next certificate, or
// once the clock is right.
type TimeError struct{ Err error }

func (e *TimeError) Error() string { return e.Err.Error() }
func (e *TimeError) Unwrap() error { return e.Err }

// explain why a certificate in the chain of leaf is not valid.
func explain(invalid x509.CertificateInvalidError, leaf *x509.Certificate, use string, err error) error {
	whose, remedy, now := "it", "Issue a new one with fairlane tls", time.Now()
	if invalid.Cert != nil && !invalid.Cert.Equal(leaf) {
		whose = fmt.Sprintf("the certificate of its CA %q", invalid.Cert.Subject.CommonName)
		remedy = "Renew or replace that CA: see docs/howto/own-ca.md"
	}
	switch {
	case invalid.Reason == x509.Expired && invalid.Cert != nil && now.Before(invalid.Cert.NotBefore):
		return &TimeError{fmt.Errorf("%s is not valid until %s, and the current time is %s: check this machine's clock",
			whose, invalid.Cert.NotBefore.UTC().Format(day), now.UTC().Format(day))}
	case invalid.Reason == x509.Expired && invalid.Cert != nil:
		return &TimeError{fmt.Errorf("%s expired on %s. %s", whose, invalid.Cert.NotAfter.UTC().Format(day), remedy)}
	case invalid.Reason == x509.IncompatibleUsage:
		return fmt.Errorf("%s is not valid for %s. Nodes connect to each other, so they need both extended key usages, serverAuth and clientAuth. fairlane tls add issues such a certificate",
			whose, use)
	}
	return err
}

// meetItself makes a connection of two nodes that both have this certificate, in memory. What it does not survive would not work between machines.
func (p *pair) meetItself(cluster string) error {
	b := &Bundle{cluster: cluster}
	b.now.Store(p)
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	served := make(chan error, 1)
	go func() {
		err := tls.Server(there, b.ClusterServer()).Handshake()
		there.Close()
		served <- err
	}()
	err := tls.Client(here, b.ClusterClient()).Handshake()
	here.Close()
	if err = cmp.Or(err, <-served); err != nil {
		return fmt.Errorf("two nodes cannot connect to each other with it: %w", err)
	}
	return nil
}

// Info of the node's own certificate.
func (b *Bundle) Info() Info { return b.now.Load().info }

// read and check the files against each other.
func (f Files) read() (*pair, error) {
	authorities, err := tlsfiles.Files(f).Authorities()
	if err != nil {
		return nil, err
	}
	cert, err := tlsfiles.Files(f).Certificate()
	if err != nil {
		return nil, err
	}
	return &pair{cert: cert, authorities: authorities}, nil
}

// ClusterServer is for the port between nodes: the other side must show a certificate of a node of this cluster, in TLS 1.3.
func (b *Bundle) ClusterServer() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			now := b.now.Load()
			return &tls.Config{
				MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{now.cert},
				ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: now.authorities,
				VerifyConnection: b.isNode, SessionTicketsDisabled: true,
			}, nil
		},
	}
}

// ClusterClient calls other nodes, at either of their ports. It goes by authority and role, not by host name: nodes move, and every node may do
// what any other may.
func (b *Bundle) ClusterClient() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // the chain is verified below, only the name is not
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 {
				return errors.New("the other node presented no certificate")
			}
			_, err := verify(state.PeerCertificates[0], state.PeerCertificates[1:], b.now.Load().authorities, x509.ExtKeyUsageServerAuth)
			if err != nil {
				return err
			}
			return b.isNode(state)
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &b.now.Load().cert, nil },
	}
}

// APIServer is for callers, who may show a certificate.
func (b *Bundle) APIServer() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"h2", "http/1.1"},
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			now := b.now.Load()
			return &tls.Config{
				MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}, Certificates: []tls.Certificate{now.cert},
				ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: now.authorities, SessionTicketsDisabled: true,
			}, nil
		},
		// Never used, since every handshake gets the settings above; a server asks that there is one.
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &b.now.Load().cert, nil },
	}
}

// RolesOf the other side of a connection in this cluster.
func (b *Bundle) RolesOf(state *tls.ConnectionState) []string { return RolesOf(state, b.cluster) }

func (b *Bundle) isNode(state tls.ConnectionState) error {
	if roles := RolesOf(&state, b.cluster); !slices.Contains(roles, RoleNode) {
		return fmt.Errorf("certificate %q is not a node certificate for cluster %q: it has %s",
			state.PeerCertificates[0].Subject.CommonName, b.cluster, orNothing(uris(state.PeerCertificates[0])))
	}
	return nil
}

// RolesOf the other side of a connection in the named cluster; none when it showed no certificate.
func RolesOf(state *tls.ConnectionState, cluster string) []string {
	if state == nil || len(state.PeerCertificates) == 0 {
		return nil
	}
	return rolesIn(state.PeerCertificates[0], cluster)
}

// Client settings of a caller: the authorities to trust and, if given, the certificate to show.
func Client(files Files) (*tls.Config, error) { return tlsfiles.Files(files).Client() }

func verify(leaf *x509.Certificate, others []*x509.Certificate, authorities *x509.CertPool, use x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	between := x509.NewCertPool()
	for _, one := range others {
		between.AddCert(one)
	}
	return leaf.Verify(x509.VerifyOptions{Roots: authorities, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{use}})
}

func roleURI(cluster, role string) string { return scheme + "://" + cluster + "/" + role }

// rolesIn a certificate for the named cluster.
func rolesIn(leaf *x509.Certificate, cluster string) []string {
	var roles []string
	for _, u := range leaf.URIs {
		if role := strings.TrimPrefix(u.Path, "/"); u.Scheme == scheme && u.Host == cluster && isRole(role) {
			roles = append(roles, role)
		}
	}
	return roles
}

func uris(leaf *x509.Certificate) string {
	var out []string
	for _, u := range leaf.URIs {
		out = append(out, (*url.URL)(u).String())
	}
	return strings.Join(out, ", ")
}

func orNothing(text string) string {
	if text == "" {
		return "no role"
	}
	return text
}

// others are the certificates behind the first one in its file.
func (p *pair) others() []*x509.Certificate {
	var out []*x509.Certificate
	for _, raw := range p.cert.Certificate[1:] {
		if one, err := x509.ParseCertificate(raw); err == nil {
			out = append(out, one)
		}
	}
	return out
}
