package fairlane

import (
	"context"
	"errors"
	"sync"
	"time"
)

// MaxDevices is the largest count of a worker's resource whose units have indexes in
// [JobMeta.Devices]. A larger resource, such as millicores, is only a quantity.
const MaxDevices = 1024

const (
	// A job waits for its devices for at most maxDeviceWait, and for that fraction of its max_run.
	maxDeviceWait      = 10 * time.Second
	deviceWaitFraction = 10
	// devicePause keeps a slot from claiming the job that it has just released.
	devicePause       = time.Second
	deviceLogInterval = 10 * time.Second
)

var errDevicesBusy = errors.New("a stopped attempt still uses the devices that this job needs")

// devicePool holds the indexes of a worker's resources. It outlives the worker's sessions, as
// handlers can. It is safe for concurrent use.
type devicePool struct {
	mu     sync.Mutex
	busy   map[string][]bool // by resource and index
	freed  chan struct{}     // closed by the next put; nil if nobody waits
	logged time.Time
}

func (p *devicePool) init(resources map[string]uint32) {
	p.busy = map[string][]bool{}
	for name, count := range resources {
		if count <= MaxDevices {
			p.busy[name] = make([]bool, count)
		}
	}
}

// take returns the lowest free indexes for all needs. If some are missing, it takes none, and
// returns a channel that is closed when it is worth trying again.
func (p *devicePool) take(needs map[string]uint32) (taken map[string][]int, retry <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken = map[string][]int{}
	for name, need := range needs {
		busy, indexed := p.busy[name]
		for i := 0; i < len(busy) && len(taken[name]) < int(need); i++ {
			if !busy[i] {
				taken[name] = append(taken[name], i)
			}
		}
		if indexed && len(taken[name]) < int(need) {
			if p.freed == nil {
				p.freed = make(chan struct{})
			}
			return nil, p.freed
		}
	}
	p.mark(taken, true)
	return taken, nil
}

func (p *devicePool) put(devices map[string][]int) {
	if len(devices) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mark(devices, false)
	if p.freed != nil {
		close(p.freed)
		p.freed = nil
	}
}

func (p *devicePool) mark(devices map[string][]int, busy bool) {
	for name, indexes := range devices {
		for _, i := range indexes {
			p.busy[name][i] = busy
		}
	}
}

func (p *devicePool) shouldLog() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.logged) < deviceLogInterval {
		return false
	}
	p.logged = time.Now()
	return true
}

// assignDevices gives an attempt its devices, or returns the outcome that it gets instead of running.
//
// The cluster frees a job's resources at a timeout or a lost claim, before its handler has returned.
// While the next job waits here, the cluster counts them again, and sends only jobs that fit beside it.
func (l *workerSession) assignDevices(c *claim) error {
	if len(c.raw.Needs) == 0 {
		return nil
	}
	pool, wait := &l.worker.devices, maxDeviceWait
	if c.timed != nil {
		wait = min(wait, c.timed.maxRun/deviceWaitFraction)
	}
	expired := time.After(wait)
	for {
		var retry <-chan struct{}
		if c.devices, retry = pool.take(c.raw.Needs); retry == nil {
			c.raw.Devices = make(map[string][]int, len(c.devices)) // a copy, which the handler may change
			for name, indexes := range c.devices {
				c.raw.Devices[name] = append([]int(nil), indexes...)
			}
			return nil
		}
		var outcome error
		select {
		case <-retry:
			continue
		case <-c.ctx.Done():
			outcome = context.Cause(c.ctx)
		case <-expired:
			outcome = GiveBack(devicePause, errDevicesBusy)
			if pool.shouldLog() {
				l.logger.Warn(errDevicesBusy.Error()+"; releasing the job", "job", c.raw.ID, "kind", c.raw.Kind)
			}
		}
		if len(c.raw.LimitedBy) > 0 {
			_ = c.raw.SetCost(0) // which is valid
		}
		return outcome
	}
}

// checkMemoryBudget warns once if nothing counts the memory that a job declares.
func (l *workerSession) checkMemoryBudget(c *claim) {
	w := l.worker
	if c.raw.MemoryBytes > 0 && w.config.memory == 0 && !c.lane.capsMemory && !w.warnedOfMemory.Swap(true) {
		l.logger.Warn("this job declares memory, but the worker has no memory budget, so it can run more jobs than fit; "+
			"set --memory, or WorkerMemory in Go", "job", c.raw.ID, "kind", c.raw.Kind)
	}
}
