package auth

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

const (
	// certificateMemory is how long a certificate counts as used after its last request has ended.
	certificateMemory = time.Hour
	// maxCertificates are tracked. Further ones are left out until one is forgotten.
	maxCertificates = 100
)

// CertificateUse tracks the client, worker and viewer certificates that call this node without an
// API key. The zero value is ready, and it is safe for concurrent use.
type CertificateUse struct {
	mu     sync.Mutex
	byName map[string]*certificateCalls
}

type certificateCalls struct {
	open int
	last time.Time
}

// enter counts a request of the named caller until leave is called.
func (u *CertificateUse) enter(caller string) (leave func()) {
	name := rpcerr.Shorten(strings.TrimPrefix(caller, fsm.CertificatePrefix))
	u.mu.Lock()
	defer u.mu.Unlock()
	calls := u.byName[name]
	if calls == nil {
		if u.forgetIdle(); len(u.byName) >= maxCertificates {
			return func() {}
		}
		if u.byName == nil {
			u.byName = make(map[string]*certificateCalls)
		}
		calls = new(certificateCalls)
		u.byName[name] = calls
	}
	calls.open++
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		calls.open, calls.last = calls.open-1, time.Now()
	}
}

func (u *CertificateUse) forgetIdle() {
	oldest := time.Now().Add(-certificateMemory)
	maps.DeleteFunc(u.byName, func(_ string, calls *certificateCalls) bool { return calls.open == 0 && calls.last.Before(oldest) })
}

// Names returns the sorted names of the certificates that have an open request, or had one recently.
func (u *CertificateUse) Names() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgetIdle()
	return slices.Sorted(maps.Keys(u.byName))
}
