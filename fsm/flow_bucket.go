package fsm

import (
	"math/bits"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// bucket is a token bucket that holds units + fraction/period. It admits a job while it holds one
// unit, and the job may leave a debt, so that no cost is too large to start. The zero value admits all.
type bucket struct {
	amount, period, burst int64
	units, fraction       int64
}

// mulDiv returns (a*b + add) / by and the remainder. Nothing is negative, and the quotient saturates at far.
func mulDiv(a, b, add, by int64) (quotient, remainder int64) {
	high, low := bits.Mul64(uint64(a), uint64(b))
	low, carry := bits.Add64(low, uint64(add), 0)
	if high += carry; high >= uint64(by) {
		return far, 0
	}
	q, r := bits.Div64(high, low, uint64(by))
	return int64(min(q, uint64(far))), int64(r)
}

func (b *bucket) refill(elapsed int64) {
	if b.amount > 0 && elapsed > 0 {
		var units int64
		units, b.fraction = mulDiv(elapsed, b.amount, b.fraction, b.period)
		b.add(units)
	}
}

// add refunds units, or charges them if negative.
func (b *bucket) add(units int64) {
	if b.amount == 0 {
		return
	}
	if b.units = max(b.units+units, -far); b.units >= b.burst {
		b.units, b.fraction = b.burst, 0
	}
}

// renumber applies a rate and a burst. A new bucket starts full, and another keeps its balance.
func (b *bucket) renumber(rate *logv1.Rate, burst int64) {
	old := *b
	if rate.GetAmount() == 0 {
		*b = bucket{}
		return
	}
	if burst == 0 {
		burst = max(rate.GetAmount()/defaultBurstDivisor, 1)
	}
	*b = bucket{amount: rate.GetAmount(), period: rate.GetPeriodMs(), burst: burst, units: burst}
	if old.amount > 0 {
		b.units = old.units
		b.fraction, _ = mulDiv(old.fraction, b.period, 0, old.period)
		b.add(0)
	}
}

// until returns the milliseconds until the bucket holds this many units.
func (b *bucket) until(units int64) int64 {
	if b.amount == 0 || b.units >= units {
		return 0
	}
	// The missing units less the fraction, divided by the rate and rounded up.
	wait, _ := mulDiv(units-b.units-1, b.period, b.period-b.fraction+b.amount-1, b.amount)
	return wait
}

// micros returns how long the bucket takes to gain this many units, in microseconds.
func (b *bucket) micros(units int64) int64 {
	if b.amount == 0 {
		return 0
	}
	micros, _ := mulDiv(units, 1000*b.period, 0, b.amount)
	return micros
}

func (b *bucket) rate() *logv1.Rate {
	if b.amount == 0 {
		return nil
	}
	return &logv1.Rate{Amount: b.amount, PeriodMs: b.period}
}
