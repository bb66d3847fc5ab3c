package endpoint

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

const (
	// socketPrefix of an address: the rest is the path of a socket.
	socketPrefix = "unix:"
	// socketHost ends the host that stands for a socket in a URL, where a path can't stand. No resolver knows such names.
	socketHost = ".socket.invalid"
	// maxSocketPath is the most bytes that each system takes. Longer paths are reached through a short link.
	maxSocketPath = 100
)

// Socket is the address of the socket at path.
func Socket(path string) string { return socketPrefix + path }

// IsSocket reports whether an address, or the URL of one, is that of a socket.
func IsSocket(address string) bool {
	return strings.HasPrefix(address, socketPrefix) || strings.HasSuffix(address, socketHost)
}

func socketURL(path string) string { return "http://" + hex.EncodeToString([]byte(path)) + socketHost }

// hostName is a host as people know it: that of a socket is its address.
func hostName(host string) string {
	if path, ok := socketPath(host); ok {
		return socketPrefix + path
	}
	return host
}

// socketPath for which a host stands.
func socketPath(host string) (string, bool) {
	coded, ok := strings.CutSuffix(host, socketHost)
	path, err := hex.DecodeString(coded)
	return string(path), ok && err == nil
}

// WithSockets lets a transport reach Unix sockets too, and receive a response that interrupts an upload
// over TCP. Call it before the first request.
func WithSockets(t *http.Transport) *http.Transport {
	dial, proxy := t.DialContext, t.Proxy
	if dial == nil {
		dial = (&net.Dialer{}).DialContext
	}
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if host, _, err := net.SplitHostPort(address); err == nil {
			if path, ok := socketPath(host); ok {
				return DialSocket(ctx, path)
			}
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return uploadConn{conn}, nil
	}
	if proxy != nil {
		t.Proxy = func(req *http.Request) (*url.URL, error) {
			if IsSocket(req.URL.Host) {
				return nil, nil
			}
			return proxy(req)
		}
	}
	return t
}

// DialSocket connects to the socket at path, however long that is.
func DialSocket(ctx context.Context, path string) (conn net.Conn, err error) {
	err = atShortPath(path, func(short string) (err error) {
		conn, err = (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "unix", short)
		return err
	})
	if op, ok := errors.AsType[*net.OpError](err); ok {
		op.Addr = &net.UnixAddr{Name: path, Net: "unix"} // not the short one
	}
	return conn, err
}

// ListenSocket listens at path, which only this user can open. It takes the place of a socket that a killed process left, and never that of one
// which answers. The socket is made elsewhere and moved to its place, so that nobody can open it before its mode is set. Who closes the listener
// removes the file.
func ListenSocket(path string) (*net.UnixListener, error) {
	if info, err := os.Lstat(path); err == nil {
		if info.Mode()&os.ModeSocket == 0 {
			return nil, fmt.Errorf("%s: the file exists and is not a socket", path)
		}
		if used, err := DialSocket(context.Background(), path); err == nil {
			return nil, errors.Join(fmt.Errorf("%s: another process is listening on this socket", path), used.Close())
		}
	}
	if runtime.GOOS == "windows" { // there, a socket has no mode, and inherits the access rights of its directory
		_ = os.Remove(path) // listening fails if it remains
		return listenAt(path)
	}
	private, err := os.MkdirTemp(filepath.Dir(path), ".socket-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(private)
	at := filepath.Join(private, "s")
	listener, err := listenAt(at)
	if err != nil {
		return nil, err
	}
	if err = os.Chmod(at, 0o600); err == nil {
		err = os.Rename(at, path)
	}
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

func listenAt(path string) (listener *net.UnixListener, err error) {
	err = atShortPath(path, func(short string) (err error) {
		if listener, err = net.ListenUnix("unix", &net.UnixAddr{Name: short, Net: "unix"}); err == nil {
			listener.SetUnlinkOnClose(false)
		}
		return err
	})
	return listener, err
}

// atShortPath gives use a path that a system call takes for sockets: a long one leads through a link to its directory.
func atShortPath(path string, use func(short string) error) error {
	if len(path) <= maxSocketPath {
		return use(path)
	}
	folder, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return err
	}
	private, err := os.MkdirTemp("", "fl-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(private)
	link := filepath.Join(private, "d")
	if err := os.Symlink(folder, link); err != nil {
		return err
	}
	return use(filepath.Join(link, filepath.Base(path)))
}
