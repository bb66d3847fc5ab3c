package fairlane

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// maxCost is the highest cost that the cluster accepts.
const maxCost = 1_000_000_000_000

// SetCost reports what this attempt actually cost, such as the tokens that it used. The job's limits
// are charged or refunded the difference from the estimate, [JobMeta.Cost]. The last value is sent
// with the outcome, also if the attempt fails, snoozes or is cancelled, and with each [Step] and
// [Save], and before a release. It is the attempt's total, so use [JobMeta.AddCost] in steps. The job keeps
// each attempt's last reported cost; see docs/features/resumable-jobs.md#costs.
//
// It returns [ErrInvalidArgument], and keeps the previous value, unless cost is 0 to 10^12. It is
// safe for concurrent use.
func (m JobMeta) SetCost(cost int64) error { return m.reportCost("SetCost", cost, false) }

// AddCost is like [JobMeta.SetCost], but adds to what the attempt has reported. Call it inside the
// function of a [Step], so that a replay does not report the cost again.
func (m JobMeta) AddCost(cost int64) error { return m.reportCost("AddCost", cost, true) }

func (m JobMeta) reportCost(method string, cost int64, add bool) error {
	if cost < 0 || cost > maxCost {
		return invalidArgument("cost", fmt.Sprintf("must be from 0 to 10^12, but %s got %d", method, cost))
	}
	for stored := m.actual == nil; !stored; {
		previous, total := m.actual.Load(), cost
		if add && previous != nil {
			total = min(*previous+cost, maxCost)
		}
		stored = m.actual.CompareAndSwap(previous, &total)
	}
	if m.resume != nil && m.resume.state.Load() != nil {
		m.resumption().noteCost()
	}
	return nil
}

// actualCost holds nil until the handler reports a cost.
type actualCost = atomic.Pointer[int64]

// RateLimited returns an error that pauses one of the job's limits for d, for all workers. Return it
// when the service behind the limit rejects a request, as with HTTP 429. The job returns to its
// position, and the attempt does not count toward max_attempts.
//
// limit is "name" or "name:key". A limit per user or key is paused only for the job's user or key.
// A d of 0 means 1s, and the limit's max_pause caps it. If the job has no such limit, only the job
// is delayed. The error matches [ErrRateLimited] and [ErrSnoozed].
func RateLimited(limit string, d time.Duration) error {
	if limit == "" {
		return errors.New("fairlane: RateLimited needs the name of one of the job's limits; use Snooze to delay only the job")
	}
	if d <= 0 {
		d = time.Second // an older cluster would retry immediately
	}
	return &SnoozeError{Delay: max(d, time.Millisecond), Limit: cut(limit, maxErrorBytes)}
}
