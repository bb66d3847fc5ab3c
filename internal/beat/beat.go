// Package beat aligns periodic work to the wall clock. Most of what an idle node costs is waking up,
// so its loops should all wake at the same moments. A change of the clock only shifts one period.
package beat

import "time"

// Until returns the time to the next multiple of period, which should divide a minute. It skips one
// that is less than 1% of the period away, so that a timer that fired early does not fire again.
func Until(period time.Duration) time.Duration {
	left := period - time.Duration(time.Now().UnixNano())%time.Minute%period
	if left < period/100 {
		left += period
	}
	return left
}

// After returns a channel that receives at that time.
func After(period time.Duration) <-chan time.Time { return time.After(Until(period)) }
