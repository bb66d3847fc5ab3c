// Package pace limits the processor time that reads take from a node's writes and from Raft.
//
// Each caller has an account, which is charged the time that its reads take. A caller within its
// allowance starts immediately. All others share the node's slots, one for every two processors,
// and a slot rests for as long as it has worked. A long read gives up its place every few
// milliseconds, so short reads need not wait for its end.
//
// Reads are delayed, never refused: callers without an API key, and released clients, do not expect
// a read to be refused for its cost. The HTTP server's limits bound the number of waiting reads.
//
// Cheap reads are not charged, but can be very many. They take Turns.
package pace

import (
	"context"
	"maps"
	"sync"
	"time"
)

const (
	// An account earns 1/earnDivisor of the time that passes, and saves at most maxCredit.
	earnDivisor = 20
	maxCredit   = 100 * time.Millisecond
	// slice is how long a read works before Yield lets others in. Shorter rests are also put off,
	// because timers are not that precise.
	slice = 2 * time.Millisecond
	// maxCharge for one stretch of work, so that a frozen process does not resume with a long rest.
	maxCharge = time.Second
	// minSweep is the number of accounts from which idle ones are dropped.
	minSweep = 64
)

// Pacer holds the accounts and slots of a node. It is safe for concurrent use.
type Pacer struct {
	// slots holds, for each free slot, the time at which it has rested.
	slots chan time.Time

	mu       sync.Mutex
	accounts map[string]*account
	sweepAt  int
}

type account struct {
	// working limits the caller's concurrent reads to the number of slots. A caller with many
	// connections therefore gets no more turns than one with few.
	working chan struct{}
	reads   int       // that are working or waiting
	paidAt  time.Time // when the account will have earned all that it was charged
}

// New returns a Pacer for a process with this many processors.
func New(processors int) *Pacer {
	p := &Pacer{slots: make(chan time.Time, max(1, processors/2)), accounts: map[string]*account{}}
	for range cap(p.slots) {
		p.slots <- time.Time{}
	}
	return p
}

func (p *Pacer) open(caller string) *account {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.accounts[caller]
	if a == nil {
		if len(p.accounts) >= p.sweepAt {
			now := time.Now()
			maps.DeleteFunc(p.accounts, func(_ string, a *account) bool { return a.reads == 0 && !a.paidAt.After(now) })
			p.sweepAt = max(minSweep, 2*len(p.accounts))
		}
		a = &account{working: make(chan struct{}, cap(p.slots))}
		p.accounts[caller] = a
	}
	a.reads++
	return a
}

func (p *Pacer) close(a *account, charge time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	a.reads--
	a.paidAt = later(a.paidAt, time.Now()).Add(charge * earnDivisor)
}

func (p *Pacer) hasCredit(a *account) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return a.paidAt.Before(time.Now().Add(maxCredit * earnDivisor))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Read is the work of one request. It starts paused, and must be paused at its end and while it
// waits for the network. It is not safe for concurrent use. A nil Read does nothing.
type Read struct {
	pacer  *Pacer
	caller string

	account *account // nil: paused
	since   time.Time
	hasSlot bool
	rested  time.Time // of the slot
}

// NewRead returns a paused read of the named caller.
func (p *Pacer) NewRead(caller string) *Read { return &Read{pacer: p, caller: caller} }

// Resume waits until the read may work. If ctx ends first, it returns the error of ctx, and the
// read stays paused.
func (r *Read) Resume(ctx context.Context) error {
	if r == nil || r.account != nil {
		return nil
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	a := r.pacer.open(r.caller)
	select {
	case a.working <- struct{}{}:
	case <-ctx.Done():
		r.pacer.close(a, 0)
		return ctx.Err()
	}
	if r.hasSlot = !r.pacer.hasCredit(a); r.hasSlot {
		if err := r.takeSlot(ctx); err != nil {
			r.pacer.close(a, 0)
			<-a.working
			return err
		}
	}
	r.account, r.since = a, time.Now()
	return nil
}

func (r *Read) takeSlot(ctx context.Context) error {
	select {
	case r.rested = <-r.pacer.slots:
	case <-ctx.Done():
		return ctx.Err()
	}
	if !r.rested.After(time.Now().Add(slice)) {
		return nil
	}
	select {
	case <-time.After(time.Until(r.rested)):
		return nil
	case <-ctx.Done():
		r.pacer.slots <- r.rested
		return ctx.Err()
	}
}

// Pause charges the time since Resume to the slot or else to the account, and lets other reads in.
func (r *Read) Pause() {
	if r == nil || r.account == nil {
		return
	}
	worked := min(time.Since(r.since), maxCharge)
	if r.hasSlot {
		r.pacer.slots <- later(r.rested, r.since).Add(2 * worked)
		worked = 0
	}
	r.pacer.close(r.account, worked)
	<-r.account.working
	r.account = nil
}

// Yield lets other reads in if this one has worked for a while. Its error is that of Resume.
func (r *Read) Yield(ctx context.Context) error {
	if r != nil && time.Since(r.since) >= slice {
		r.Pause()
	}
	return r.Resume(ctx)
}

type readKey struct{}

// With returns a context that carries r.
func With(ctx context.Context, r *Read) context.Context { return context.WithValue(ctx, readKey{}, r) }

// From returns the read of a context, or nil.
func From(ctx context.Context) *Read {
	r, _ := ctx.Value(readKey{}).(*Read)
	return r
}
