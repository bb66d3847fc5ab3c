package input

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// Rate reads an amount per period, such as 500/1m, 500/min or 1000/24h. The text 0 means no limit,
// and gives an amount and a period of 0.
func Rate(text string) (amount, periodMs int64, err error) {
	number, per, hasPeriod := strings.Cut(text, "/")
	number, per = strings.TrimSpace(number), strings.TrimSpace(per)
	amount, err = strconv.ParseInt(number, 10, 64)
	switch {
	case strings.HasPrefix(number, "-"):
		return 0, 0, errors.New("the amount cannot be negative; use 0 for no limit")
	case amount > fsm.MaxAmount: // ParseInt returns the highest int64 for an overflow
		return 0, 0, fmt.Errorf("the amount is too large: the maximum is %d; use 0 for no limit", int64(fsm.MaxAmount))
	case err != nil:
		return 0, 0, errors.New("expected a whole number without separators, a slash and a period, such as 60000/1m or 1/2s")
	case amount == 0 && !hasPeriod:
		return 0, 0, nil
	case amount == 0:
		return 0, 0, errors.New(`the amount must be at least 1; use 0 without a period for no limit, or "fairlane limit pause" to stop all starts`)
	case per == "":
		return 0, 0, fmt.Errorf("the period is missing: write %d/1s for each second, or %d/1m for each minute", amount, amount)
	}
	period, err := Duration(shortPeriod(per))
	switch {
	case err != nil:
		return 0, 0, fmt.Errorf("invalid period: %w", err)
	case period < time.Millisecond || period%time.Millisecond != 0 || period.Milliseconds() > fsm.MaxPeriodMs:
		return 0, 0, fmt.Errorf("the period must be a whole number of milliseconds from 1ms to 366d, as in %d/1m", amount)
	}
	return amount, period.Milliseconds(), nil
}

// shortPeriod turns "min" into 1m and "5 minutes" into 5m. It leaves other texts unchanged.
func shortPeriod(text string) string {
	word := strings.TrimLeft(text, "0123456789")
	count := strings.TrimSuffix(text, word)
	if count == "" {
		count = "1"
	}
	for _, w := range unitWords {
		if w.words.MatchString(strings.TrimSpace(word)) {
			return count + w.unit
		}
	}
	return text
}

// RateText writes a rate as Rate reads it.
func RateText(amount, periodMs int64) string {
	return fmt.Sprintf("%d/%s", amount, DurationText(periodMs))
}
