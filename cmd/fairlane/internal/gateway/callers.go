package gateway

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/apikey"
)

const (
	// maxOpenRequests is shared by all keys. Each can have as many open requests as remain free.
	maxOpenRequests = 8192
	// maxUploadBytes bounds the bodies of one key that are not enqueued yet.
	maxUploadBytes = 16 << 20
	// callerIdleTime is how long an unused key keeps its client, which knows the leader.
	callerIdleTime = 10 * time.Minute
	// maxNewKeys bounds the clients of keys that the cluster has not accepted yet.
	maxNewKeys = 64
)

// caller is what the requests with one API key share.
type caller struct {
	key     string
	uploads *semaphore.Weighted
	// view is nil until the cluster has accepted the key, and client is set before it. refresh admits
	// one request to replace the view.
	client  *fairlane.Client
	view    atomic.Pointer[view]
	refresh *semaphore.Weighted

	// callers.mu guards the rest.
	open   int
	expiry *time.Timer
}

func (c *caller) close() {
	if c.view.Load() != nil {
		c.client.Close()
	}
}

// callers is safe for concurrent use.
type callers struct {
	mu    sync.Mutex
	byKey map[string]*caller
	open  int
}

// acquire returns the caller of an Authorization header, without asking the cluster. Call release afterwards.
func (s *callers) acquire(header string) (*caller, error) {
	key, err := apikey.Parse(header)
	if scheme, _, _ := strings.Cut(header, " "); err != nil || !strings.EqualFold(scheme, "Bearer") {
		return nil, errNoKey
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c, known := s.byKey[key]
	if free := maxOpenRequests - s.open; free <= 0 || known && c.open >= free {
		return nil, refusal(http.StatusTooManyRequests, "rate_limit_exceeded", "The gateway has too many open requests. Send fewer concurrently, or use fairlane enqueue --from for bulk work.")
	}
	if !known {
		c = &caller{key: key, uploads: semaphore.NewWeighted(maxUploadBytes), refresh: semaphore.NewWeighted(1)}
		c.expiry = time.AfterFunc(callerIdleTime, func() { s.expire(c) })
		s.byKey[key] = c
	}
	c.open++
	s.open++
	return c, nil
}

func (s *callers) release(c *caller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.open--
	s.open--
	if c.view.Load() == nil { // invented keys must not use up memory
		c.expiry.Reset(0)
	} else {
		c.expiry.Reset(callerIdleTime)
	}
}

// background runs f like another request of an acquired caller.
func (s *callers) background(c *caller, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.open++
	s.open++
	go func() {
		defer s.release(c)
		f()
	}()
}

func (s *callers) expire(c *caller) {
	s.mu.Lock()
	unused := c.open == 0 && s.byKey[c.key] == c
	if unused {
		delete(s.byKey, c.key)
	}
	s.mu.Unlock()
	if unused {
		c.close()
	}
}

// drain returns all callers once none is in use, or ctx is done.
func (s *callers) drain(ctx context.Context) []*caller {
	for ; ; time.Sleep(10 * time.Millisecond) {
		s.mu.Lock()
		all, open := slices.Collect(maps.Values(s.byKey)), s.open
		s.mu.Unlock()
		if open == 0 || ctx.Err() != nil {
			return all
		}
	}
}
