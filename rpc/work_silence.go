package rpc

import (
	"sync"
	"sync/atomic"
	"time"
)

// maxSilence is how long a worker that sends keep-alives can be unheard and still get a job for a
// waiting claim. It is three keep-alive intervals.
const maxSilence = 3 * time.Second

// silenceWatch calls a function whenever a stream has been silent for too long. A message only
// stores the time; the timer compares with it when it fires. The timer has its own goroutine,
// because the stream's writer can be blocked on the very worker that is silent.
type silenceWatch struct {
	began time.Time
	last  atomic.Int64 // when the latest message arrived, as a time.Duration since began

	mu    sync.Mutex
	timer *time.Timer // nil once stopped
}

// watchSilence calls silent after limit without a call of heard, and again after each further limit.
func watchSilence(limit time.Duration, silent func()) *silenceWatch {
	s := &silenceWatch{began: time.Now()}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(limit, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.timer == nil {
			return
		}
		left := time.Duration(s.last.Load()) + limit - time.Since(s.began)
		if left <= 0 {
			silent()
			left = limit
		}
		s.timer.Reset(left)
	})
	return s
}

func (s *silenceWatch) heard() { s.last.Store(int64(time.Since(s.began))) }

// stop ends the watch. When it returns, silent is not running and is not called again.
func (s *silenceWatch) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer.Stop()
	s.timer = nil
}
