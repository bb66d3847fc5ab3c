package endpoint

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/neterr"
)

// MismatchError is the answer of something that cannot be talked to in this way: TLS on one side only, another authority, no node at
// all. To ask the same address again does not help.
type MismatchError struct {
	Address string
	Cause   string // what is wrong and what to do
	// TooLarge is set if a proxy rejected the request for its size. Smaller requests still pass.
	TooLarge bool
	err      error
}

const proxyLimit = "is behind a proxy that rejected the request with HTTP status 413: the proxy's limit on request bodies is lower than " +
	"Fairlane's. Raise it to 4 MiB (in nginx: client_max_body_size 4m), or store large values elsewhere and send a reference"

const proxyBackupLimit = "is behind a proxy that rejected the backup with HTTP status 413, so nothing was restored. Remove the proxy's limit on " +
	"request bodies for /v1/snapshot (in nginx: client_max_body_size 0), or connect directly to a node"

func (e *MismatchError) Error() string { return e.Address + " " + e.Cause }

func (e *MismatchError) Unwrap() error { return e.err }

// Do sends a request to a node. Errors and answers that come from a wrong address, or from TLS on one side only, get their cause.
// Everything else is given back as it is.
func Do(send func(*http.Request) (*http.Response, error), req *http.Request) (*http.Response, error) {
	res, err := send(req)
	if known := (*MismatchError)(nil); errors.As(err, &known) {
		return res, err
	}
	if err == nil && res.StatusCode == http.StatusRequestEntityTooLarge {
		_ = res.Body.Close()
		cause := proxyLimit
		if strings.HasSuffix(req.URL.Path, "/v1/snapshot") {
			cause = proxyBackupLimit
		}
		return nil, &MismatchError{Address: hostName(req.URL.Host), TooLarge: true, Cause: cause}
	}
	if err == nil && isGatewayFailure(res) {
		_ = res.Body.Close()
		return nil, &GatewayError{Address: hostName(req.URL.Host), Status: res.StatusCode}
	}
	cause := causeIn(req, res)
	if err != nil {
		cause = causeOf(err)
	}
	cut := isCut(err)
	if cut && cause == "" {
		cause = ask(send, req)
	}
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		err = wrapped.Err // its words repeat the address; and connect would take it out of ours
	}
	switch {
	case cause != "":
		if res != nil {
			_ = res.Body.Close()
		}
		return nil, &MismatchError{Address: hostName(req.URL.Host), Cause: cause, err: err}
	case cut && req.Context().Err() == nil:
		// The error is not wrapped: connect would put its own words for an EOF or a reset in place of these.
		return nil, fmt.Errorf("%s closed the connection without responding; if this persists, check that this is the API port and not the Raft or gossip port (%s)", hostName(req.URL.Host), err.Error())
	}
	return res, err
}

// isCut reports that the other side closed the connection before it answered.
func isCut(err error) bool {
	for _, one := range []error{io.EOF, io.ErrUnexpectedEOF, net.ErrClosed} {
		if errors.Is(err, one) {
			return true
		}
	}
	return neterr.Reset(err) || err != nil && strings.Contains(err.Error(), "server closed idle connection") // net/http has no name for it
}

// ask the smallest question. A server that refuses a request before it has read all of it closes the connection, and then its answer is often lost.
func ask(send func(*http.Request) (*http.Response, error), after *http.Request) string {
	req, err := http.NewRequestWithContext(after.Context(), http.MethodGet, after.URL.Scheme+"://"+after.URL.Host+"/readyz", nil)
	if err != nil {
		return ""
	}
	res, err := send(req)
	if err != nil {
		return causeOf(err)
	}
	defer func() { _ = res.Body.Close() }()
	return causeIn(req, res)
}

// causeOf an error before any answer; empty: it is another one.
func causeOf(err error) string {
	var record tls.RecordHeaderError
	var authority x509.UnknownAuthorityError
	var name x509.HostnameError
	var alert *net.OpError
	switch {
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, &record):
		return "does not use TLS, but the client does: omit --tls-ca (FAIRLANE_TLS_CA), and use http:// instead of https:// in its address"
	case errors.As(err, &authority):
		return "presented a certificate from an untrusted certificate authority (CA): set --tls-ca (FAIRLANE_TLS_CA) to the cluster's ca.pem"
	case errors.As(err, &name):
		return fmt.Sprintf("presented a certificate that is not valid for this host name: %v. Connect with a name that the certificate lists, or issue a new one with fairlane tls add", name)
	case errors.As(err, &alert) && alert.Op == "remote error": // an alert of TLS
		return fmt.Sprintf("refused the connection (%v): present a certificate of its cluster with --tls-cert and --tls-key, and check that this is the API port; the Raft port accepts only nodes", alert.Err)
	}
	return ""
}

// causeIn an answer that no node gave; empty: a node may have given it, or there is none.
func causeIn(req *http.Request, res *http.Response) string {
	if res == nil {
		return ""
	}
	if res.StatusCode == http.StatusBadRequest && req.URL.Scheme == "http" {
		begin, _ := io.ReadAll(io.LimitReader(res.Body, 64)) // Go's words for it are shorter; who reads on meets the same error
		if bytes.Contains(begin, []byte("HTTP request to an HTTPS server")) {
			return "requires TLS, but the client did not use it: set --tls-ca (FAIRLANE_TLS_CA) to the cluster's certificate authority (CA), and remove http:// from the address; a Go application with its own http.Client needs https:// addresses and the CA in that client"
		}
		res.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(begin), res.Body), res.Body}
	}
	if isForeign(req, res) {
		return fmt.Sprintf("is not a Fairlane node: a web server or proxy responded with %s. Check the address, HTTP_PROXY and NO_PROXY", res.Status)
	}
	return ""
}

// isForeign reports a response that no node sends, and that does not ask for a retry.
func isForeign(req *http.Request, res *http.Response) bool {
	kind := res.Header.Get("Content-Type")
	isJSON := strings.HasPrefix(kind, "application/json")
	switch res.StatusCode {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return false
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusProxyAuthRequired:
		return !isJSON
	case http.StatusOK:
		if req.Header.Get("Content-Type") == "application/proto" && (isJSON || strings.HasPrefix(kind, "text/")) {
			return true
		}
	}
	return strings.HasPrefix(kind, "text/html") && res.StatusCode < http.StatusInternalServerError
}

// Transport explains what comes back to a client of nodes.
type Transport struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	return Do(t.RoundTripper.RoundTrip, req)
}

// CloseIdleConnections of the transport below.
func (t Transport) CloseIdleConnections() {
	if below, ok := t.RoundTripper.(interface{ CloseIdleConnections() }); ok {
		below.CloseIdleConnections()
	}
}
