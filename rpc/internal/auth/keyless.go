package auth

import (
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// maxKeyless callers are remembered; the one that called longest ago makes room.
	maxKeyless = 1000
	// keylessLogEvery so long the log names a caller once.
	keylessLogEvery = time.Hour
	// keylessLines of the log in that time: callers choose their names.
	keylessLines = 100
)

// Keyless are those who call this node without a key while that is allowed.
type Keyless struct {
	Log hclog.Logger

	mu     sync.Mutex
	known  map[keylessID]*keylessCaller
	forgot bool
	lines  int       // since that time
	since  time.Time // when lines was 0

	proxyWarned time.Time
}

type keylessID struct{ host, program string }

type keylessCaller struct {
	method       string
	calls        uint64
	last, logged time.Time
}

// note a call.
func (k *Keyless) note(r *http.Request) {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	id, now := keylessID{host, rpcerr.Shorten(r.UserAgent())}, time.Now()
	k.mu.Lock()
	c := k.known[id]
	if c == nil {
		c = k.add(id)
	}
	c.calls++
	c.method, c.last = strings.TrimPrefix(r.URL.Path, "/fairlane.v1."), now
	if now.Sub(k.since) >= keylessLogEvery {
		k.since, k.lines = now, 0
	}
	tell := now.Sub(c.logged) >= keylessLogEvery && k.lines < keylessLines
	if tell {
		c.logged = now
		k.lines++
	}
	k.mu.Unlock()
	if tell {
		k.Log.Warn("request without an API key; it would be refused with auth on", "host", host, "program", id.program, "method", r.URL.Path)
	}
}

// add a caller. The caller holds mu.
func (k *Keyless) add(id keylessID) *keylessCaller {
	if k.known == nil {
		k.known = make(map[keylessID]*keylessCaller)
	}
	if len(k.known) >= maxKeyless {
		var oldest keylessID
		at := time.Now()
		for other, c := range k.known {
			if !c.last.After(at) {
				oldest, at = other, c.last
			}
		}
		delete(k.known, oldest)
		k.forgot = true
	}
	c := new(keylessCaller)
	k.known[id] = c
	return c
}

// List them, who called last first. more: others were forgotten.
func (k *Keyless) List() (callers []*v1.KeylessCaller, more bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, c := range k.known {
		callers = append(callers, &v1.KeylessCaller{Host: id.host, Program: id.program, Method: c.method, Calls: c.calls, LastMs: c.last.UnixMilli()})
	}
	slices.SortFunc(callers, func(a, b *v1.KeylessCaller) int { return int(b.LastMs - a.LastMs) })
	return callers, k.forgot
}
