package tlsfiles

import (
	"crypto/tls"
	"net/http"
	"sync"
)

// Transport is an HTTP transport whose idle connections can be closed.
type Transport interface {
	http.RoundTripper
	CloseIdleConnections()
}

// Transport returns a transport that follows the files, by calling build again whenever they change.
// Requests and streams in progress keep their connections. If s is nil, it returns build(nil).
//
// A tls.Config has no callback for its CAs. Verifying in VerifyConnection instead would lose the
// check of IP addresses, and DialTLSContext does not apply behind a proxy.
func (s *Source) Transport(build func(*tls.Config) Transport) Transport {
	if s == nil {
		return build(nil)
	}
	return &reloading{source: s, build: build}
}

type reloading struct {
	source *Source
	build  func(*tls.Config) Transport

	mu       sync.Mutex
	settings *tls.Config
	inner    Transport // built from settings; nil before the first request
}

func (t *reloading) RoundTrip(req *http.Request) (*http.Response, error) {
	settings := t.source.current()
	t.mu.Lock()
	previous := t.inner
	if settings != t.settings {
		t.settings, t.inner = settings, t.build(settings.Clone()) // HTTP/2 modifies its copy
	}
	inner := t.inner
	t.mu.Unlock()
	if previous != nil && previous != inner {
		previous.CloseIdleConnections() // busy ones close later, at their idle timeout at the latest
	}
	return inner.RoundTrip(req)
}

func (t *reloading) CloseIdleConnections() {
	t.mu.Lock()
	inner := t.inner
	t.mu.Unlock()
	if inner != nil {
		inner.CloseIdleConnections()
	}
}
