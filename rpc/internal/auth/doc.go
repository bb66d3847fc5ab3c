// Package auth identifies the caller of a request and decides whether it may call the method.
//
// [Guard] runs before anything of a request is decoded. It identifies a caller by the secret of an
// API key (keyring.go, ring.go), a browser session, a certificate (caller.go), or the socket in the data
// directory (socket.go). A forwarded request names its caller in a header, which is trusted only
// from another node; the leader looks the key up again.
//
// Long calls and streams end when their key is revoked or expires (life.go), or when a caller
// without a key comes to need one (lockout.go). rates.go limits the calls of each key, browser.go
// refuses foreign web pages, and keyless.go and certificate_use.go list the callers that still send
// no key.
//
// The queue, kind and user restrictions of a key are not checked here: the caller's name goes into
// the log with each command, and the state machine applies them.
package auth
