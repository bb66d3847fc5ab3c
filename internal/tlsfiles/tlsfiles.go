// Package tlsfiles reads the PEM files of TLS settings, in the same way for nodes, the CLI and the Go SDK.
package tlsfiles

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

const begin = "-----BEGIN "

// Files are the paths of a certificate authority (CA), a certificate and its private key.
type Files struct{ CA, Cert, Key string }

// FromEnvironment returns the files named by FAIRLANE_TLS_CA, FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY.
func FromEnvironment() Files {
	return Files{textfile.Variable("FAIRLANE_TLS_CA"), textfile.Variable("FAIRLANE_TLS_CERT"), textfile.Variable("FAIRLANE_TLS_KEY")}
}

// Given reports whether any file is named, which enables TLS.
func (f Files) Given() bool { return f != Files{} }

// Client returns a client's settings. Without a CA it trusts the system's.
func (f Files) Client() (*tls.Config, error) { return f.client(ReadPEM) }

// reader returns the PEM text of a file.
type reader func(path string) ([]byte, error)

func (f Files) client(read reader) (*tls.Config, error) {
	settings := &tls.Config{MinVersion: tls.VersionTLS12}
	var err error
	if f.CA != "" {
		if settings.RootCAs, err = f.authorities(read); err != nil {
			return nil, err
		}
	}
	if f.Cert != "" || f.Key != "" {
		cert, err := f.certificate(read)
		if err != nil {
			return nil, err
		}
		settings.Certificates = []tls.Certificate{cert}
	}
	return settings, nil
}

// Authorities reads the CA file.
func (f Files) Authorities() (*x509.CertPool, error) { return f.authorities(ReadPEM) }

func (f Files) authorities(read reader) (*x509.CertPool, error) {
	text, err := read(f.CA)
	if err != nil {
		return nil, fmt.Errorf("certificate authority (CA): %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("certificate authority (CA) file %s contains no PEM certificate: use the cluster's ca.pem", f.CA)
	}
	return pool, nil
}

var errHalf = errors.New("--tls-cert and --tls-key must be set together (FAIRLANE_TLS_CERT and FAIRLANE_TLS_KEY)")

// Certificate reads the certificate and its key. Key may be empty if the certificate's file contains the key.
func (f Files) Certificate() (tls.Certificate, error) { return f.certificate(ReadPEM) }

func (f Files) certificate(read reader) (tls.Certificate, error) {
	if f.Cert == "" {
		return tls.Certificate{}, errHalf
	}
	chain, err := read(f.Cert)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("certificate: %w", err)
	}
	key := chain
	if f.Key != "" {
		if key, err = read(f.Key); err != nil {
			return tls.Certificate{}, fmt.Errorf("key: %w", err)
		}
	} else if !bytes.Contains(chain, []byte("PRIVATE KEY-----")) {
		return tls.Certificate{}, errHalf
	}
	cert, err := tls.X509KeyPair(chain, key)
	if err != nil {
		if bytes.Contains(key, []byte("ENCRYPTED")) {
			err = errors.New("the key is encrypted: decrypt it with openssl pkey")
		}
		return cert, fmt.Errorf("certificate %s with key %s: %w", f.Cert, f.Key, err)
	}
	return cert, nil
}

// margins are the indentation and trailing blanks of text that was copied from YAML or a web page.
var margins = regexp.MustCompile(`(?m)^[ \t]+|[ \t]+$`)

// ReadPEM reads a PEM file as editors, shells and secret stores write it.
func ReadPEM(path string) ([]byte, error) {
	if strings.Contains(path, begin) { // the error for a missing file would show a private key
		return nil, errors.New("expected the path of a PEM file instead of its content")
	}
	text, err := textfile.ReadASCII(path)
	if err != nil {
		return nil, err
	}
	if !bytes.Contains(text, []byte(begin)) {
		return nil, fmt.Errorf("%s is not a PEM file (text with a -----BEGIN line). Convert a binary (DER) file with openssl x509 or openssl pkey and -inform der", path)
	}
	// cat joins two blocks on one line if the first file has no final newline.
	text = bytes.ReplaceAll(text, []byte("-----"+begin), []byte("-----\n"+begin))
	return margins.ReplaceAll(text, nil), nil
}
