package auth

import (
	"net/http"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/rpc/access"
)

// IsProxied reports whether a request appears to come through a reverse proxy. By default nginx adds
// no header, but it uses HTTP/1.0. Any client can imitate these signs, so they never identify a caller.
func IsProxied(r *http.Request) bool {
	h := r.Header
	return !r.ProtoAtLeast(1, 1) || h["X-Forwarded-For"] != nil || h["X-Forwarded-Proto"] != nil || h["X-Real-Ip"] != nil ||
		h["Forwarded"] != nil || h["Via"] != nil
}

// UsesHTTPS reports whether the client's own connection, which may end at a proxy, is encrypted.
// A browser's Origin shows that even if the proxy adds no header.
func UsesHTTPS(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	forwarded, _, _ := strings.Cut(strings.ToLower(r.Header.Get("Forwarded")), ",")
	return strings.HasPrefix(origin, "https://") ||
		strings.HasPrefix(strings.ToLower(r.Header.Get("X-Forwarded-Proto")), "https") ||
		strings.Contains(strings.ReplaceAll(forwarded, `"`, ""), "proto=https") ||
		r.TLS != nil && !strings.HasPrefix(origin, "http://")
}

// passedPreflight reports that a request of the dashboard is safe although a proxy may have replaced
// Host with the node's address. Over plain HTTP there is no Sec-Fetch-Site either. But another origin
// can send these requests only after a CORS preflight, and no node allows cookies in its response.
func passedPreflight(r *http.Request) bool {
	if r.Header["Sec-Fetch-Site"] != nil || !IsProxied(r) || !hasPrivateName(hostOf(r.Host)) {
		return false
	}
	if r.URL.Path == "/v1/session" {
		return r.Method == http.MethodDelete || hasBearer(r.Header)
	}
	kind := r.Header.Get("Content-Type")
	return kind == "application/json" || kind == "application/connect+json"
}

// warnOfProxy logs, at most once an hour, that a proxy extends its own access to all of its clients.
func (k *Keyless) warnOfProxy(r *http.Request, caller *access.Caller) {
	k.mu.Lock()
	due := time.Since(k.proxyWarned) >= keylessLogEvery
	if due {
		k.proxyWarned = time.Now()
	}
	k.mu.Unlock()
	if !due {
		return
	}
	remedy := "connect the proxy to the API port, without a client certificate"
	if caller != nil && isAnonymous(caller) {
		remedy = "run fairlane auth on"
	}
	k.Log.Warn("accepted a request without an API key that appears to come through a reverse proxy; everyone who can reach the proxy has the same access",
		"proxy", r.RemoteAddr, "remedy", remedy)
}
