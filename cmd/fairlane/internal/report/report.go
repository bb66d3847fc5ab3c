// Package report reads the file through which a command of "fairlane work" reports its actual cost
// or a rate limit, or gives its job back. The file has one name=value on each line; see
// docs/command-workers.md#report-costs-and-rate-limits.
package report

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// Report is what a command reported.
type Report struct {
	// Cost is the actual cost, or nil if the estimate stands.
	Cost *int64
	// CostLines is the number of valid lines that have set Cost or added to it.
	CostLines int
	// Limit is the limit to pause for RetryAfter. It is empty if the command was not rate limited.
	Limit      string
	RetryAfter time.Duration
	// GiveBack is how long the slot pauses after the job is released. It is 0 if the command did not
	// give the job back.
	GiveBack time.Duration
}

// Parse reads a report. The last valid line with a name counts, except for add_cost. The error describes the
// first invalid line, and the returned report still has the valid ones: a wrong cost must not hide a rate limit.
func Parse(raw []byte, now time.Time) (r Report, first error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return r, err
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(strings.TrimPrefix(line, "\uFEFF")); line == "" || line[0] == '#' {
			continue
		}
		if err := r.set(line, now); err != nil && first == nil {
			if cause := textfile.Cause(text, i+1); cause != nil {
				err = errors.New(cause.Message)
			} else if strings.Contains(line, " #") {
				err = errors.New("a comment must be on its own line")
			}
			first = fmt.Errorf("line %d, %.80q: %w", i+1, line, err)
		}
	}
	if r.RetryAfter > 0 && r.Limit == "" {
		first = cmp.Or(first, errors.New("retry_after has no effect without a line rate_limited=LIMIT"))
	}
	return r, first
}

var (
	limitEntry = regexp.MustCompile(`^[A-Za-z0-9_./-]{1,128}(:\P{Cc}{1,256})?$`)
	seconds    = regexp.MustCompile(`^\d+(\.\d+)?$`)
)

func (r *Report) set(line string, now time.Time) error {
	name, value, found := strings.Cut(line, "=")
	name, value = strings.TrimSpace(name), textfile.Plain(value)
	switch {
	case found && (name == "cost" || name == "add_cost"):
		cost, err := strconv.ParseInt(value, 10, 64)
		if err != nil || cost < 0 || cost > fsm.MaxAmount {
			return fmt.Errorf("expected a whole number from 0 to %d, without separators", int64(fsm.MaxAmount))
		}
		if name == "add_cost" && r.Cost != nil {
			cost = min(cost+*r.Cost, fsm.MaxAmount)
		}
		r.Cost = &cost
		r.CostLines++
	case found && name == "rate_limited":
		if !limitEntry.MatchString(value) {
			return errors.New("expected the name of one of the job's limits; put the delay on a line retry_after=DURATION")
		}
		r.Limit = value
	case found && name == "retry_after":
		delay, err := RetryAfter(value, now)
		if err != nil {
			return err
		}
		r.RetryAfter = delay
	case found && name == "give_back":
		pause, err := RetryAfter(value, now)
		if err != nil {
			return err
		}
		r.GiveBack = cmp.Or(pause, time.Second) // without a pause, the slot would claim the job in a busy loop
	default:
		return errors.New("expected cost=NUMBER, add_cost=NUMBER, rate_limited=LIMIT, retry_after=DURATION or give_back=DURATION, each on its own line")
	}
	return nil
}

// RetryAfter reads a duration, or the value of an HTTP Retry-After header: seconds, a date, or
// nothing if the response had no such header.
func RetryAfter(value string, now time.Time) (time.Duration, error) {
	if at, err := http.ParseTime(value); err == nil {
		return max(at.Sub(now), 0), nil
	}
	if value = cmp.Or(value, "0"); seconds.MatchString(value) {
		value += "s"
	}
	delay, err := input.Duration(value)
	if err == nil && delay.Milliseconds() > fsm.MaxDurationMs {
		return 0, errors.New("expected a delay of at most 10 years, not a timestamp")
	}
	return delay, err
}
