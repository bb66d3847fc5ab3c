package tlsfiles

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"time"
)

// Expiry is when a certificate stops being accepted.
type Expiry struct {
	At time.Time
	// CA names the intermediate or root CA that expires then. It is empty if the certificate does.
	CA string
}

// ChainExpiry returns the earliest expiry in a chain. Of several chains for one certificate, the
// one that lasts longest counts. There must be at least one, and each starts with the certificate.
func ChainExpiry(chains [][]*x509.Certificate) Expiry {
	var best Expiry
	for _, chain := range chains {
		first := Expiry{At: chain[0].NotAfter}
		for _, ca := range chain[1:] {
			if ca.NotAfter.Before(first.At) {
				first = Expiry{ca.NotAfter, cmp.Or(ca.Subject.CommonName, ca.Subject.String(), "unnamed")}
			}
		}
		if first.At.After(best.At) {
			best = first
		}
	}
	return best
}

// FindExpiry returns the expiry of a certificate and the intermediates that follow it, even if that
// is in the past. It returns false if none of the roots verifies the certificate.
func FindExpiry(certs, roots []*x509.Certificate) (Expiry, bool) {
	options := x509.VerifyOptions{Roots: poolOf(roots), Intermediates: poolOf(certs[1:]), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	// Verify returns only the chains that are valid at one time, and each is valid when it expires.
	var chains [][]*x509.Certificate
	for _, cert := range slices.Concat(certs, roots) {
		options.CurrentTime = cert.NotAfter
		if found, err := certs[0].Verify(options); err == nil {
			chains = append(chains, found...)
		}
	}
	return ChainExpiry(chains), len(chains) > 0
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool
}

// ReadCertificates returns the certificates in a PEM file, of which there is at least one. Only the
// first one must be well-formed.
func ReadCertificates(path string) ([]*x509.Certificate, error) {
	text, err := ReadPEM(path)
	if err != nil {
		return nil, err
	}
	var certs []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err == nil {
			certs = append(certs, cert)
		} else if certs == nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	if certs == nil {
		return nil, fmt.Errorf("%s contains no PEM certificate", path)
	}
	return certs, nil
}
