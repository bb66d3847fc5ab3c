package input

import (
	"strings"
	"testing"
)

func TestRate(t *testing.T) {
	for text, want := range map[string][2]int64{
		"500/1m": {500, 60_000}, "500/m": {500, 60_000}, "500/min": {500, 60_000}, "10/s": {10, 1000}, "1000/24h": {1000, 86_400_000},
		"1000/day": {1000, 86_400_000}, " 3 / 5 minutes ": {3, 300_000}, "1/1.5s": {1, 1500}, "1000000000000/366d": {1e12, 366 * 86_400_000}, "0": {},
	} {
		amount, period, err := Rate(text)
		if err != nil || [2]int64{amount, period} != want {
			t.Errorf("%q: got %d per %d ms, %v", text, amount, period, err)
		}
		if a, p, err := Rate(RateText(amount, period)); amount > 0 && (err != nil || a != amount || p != period) {
			t.Errorf("%q is written as %q", text, RateText(amount, period))
		}
	}
	for text, want := range map[string]string{
		"500": "period is missing", "500/": "period is missing", "5/0s": "from 1ms", "5/0": "from 1ms", "5/1500us": "whole number of milliseconds",
		"5/367d": "to 366d", "5/-1s": "negative", "5/60": "has no unit", "5/M": "invalid period", "5/1m/2": "invalid period",
		"-5/1m": "negative", "1000000000001/1m": "too large", "99999999999999999999/1m": "too large", "0/1m": "limit pause",
		"": "whole number", "/1m": "whole number", "0.5/s": "1/2s", "60,000/1m": "without separators",
	} {
		if _, _, err := Rate(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", text, err, want)
		}
	}
}
