package simulate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// SetLimit changes one setting of a limit, named as the flag of "fairlane limit set" but with underscores.
func (c *Changes) SetLimit(name, key, value string) (err error) {
	change := c.limit(name)
	if change == nil {
		change = &logv1.SetLimit{Name: name, Settings: &logv1.LimitSettings{Numbers: &logv1.LimitNumbers{}}}
		c.Limits = append(c.Limits, change)
	}
	switch s := change.GetSettings(); key {
	case "rate":
		s.Numbers.Rate, err = parseRate(value)
	case "cost_rate":
		s.Numbers.CostRate, err = parseRate(value)
	case "max_running", "burst", "cost_burst":
		return input.SetField(s.GetNumbers(), key, value)
	case "per", "max_cost", "max_keys":
		return input.SetField(s, key, value)
	case "max_pause":
		return input.SetField(s, "max_pause_ms", value)
	default:
		return fmt.Errorf("unknown setting %q; valid settings are burst, cost_burst, cost_rate, max_cost, max_keys, max_pause, max_running, per, rate", key)
	}
	if err != nil {
		return fmt.Errorf("%s=%q: %w", key, value, err)
	}
	return nil
}

func parseRate(text string) (*logv1.Rate, error) {
	amount, periodMs, err := input.Rate(text)
	return &logv1.Rate{Amount: amount, PeriodMs: periodMs}, err
}

func (c *Changes) limit(name string) *logv1.SetLimit {
	if at := slices.IndexFunc(c.Limits, func(l *logv1.SetLimit) bool { return l.GetName() == name }); at >= 0 {
		return c.Limits[at]
	}
	return nil
}

// over returns a recorded command with the changes to its limit. Applying the two one after the
// other would cut the balances down to the recorded bursts.
func (c *Changes) over(recorded *logv1.Command) *logv1.Command {
	set := recorded.GetSetLimit()
	change := c.limit(set.GetName())
	if set == nil || change == nil || set.GetTarget() != nil {
		return recorded
	}
	set = proto.CloneOf(set)
	proto.Merge(set, change)
	// Merge skips the amount 0, which removes a rate.
	if rate := change.GetSettings().GetNumbers().GetRate(); rate != nil {
		set.Settings.Numbers.Rate = rate
	}
	if rate := change.GetSettings().GetNumbers().GetCostRate(); rate != nil {
		set.Settings.Numbers.CostRate = rate
	}
	return &logv1.Command{Op: &logv1.Command_SetLimit{SetLimit: set}}
}

// checkLimits refuses a change of a limit that no job could name, which is likely a typo.
func (c *Changes) checkLimits(recorded map[string]bool) error {
	var added []string
	for _, q := range c.Queues {
		for _, entry := range fsm.SplitLimits(q.GetSettings().GetLimits().GetLimitedBy()) {
			name, _, _ := strings.Cut(entry, ":")
			added = append(added, name)
		}
	}
	for _, l := range c.Limits {
		if name := l.GetName(); !recorded[name] && !slices.Contains(added, name) {
			others := ""
			if len(recorded) > 0 {
				others = fmt.Sprintf(", only %q", sorted(recorded))
			}
			return &RefusedError{"the change of limit " + strconv.Quote(name), fmt.Sprintf(
				"the file has no such limit%s; to try a new one, also pass --set-queue QUEUE:limited_by=%s, with a queue such as default", others, name)}
		}
	}
	return nil
}

// awaitsLimit reports whether pending jobs wait for a limit that will open at a known time.
func (e *engine) awaitsLimit() bool {
	opens := func(s fsm.LimitState) bool { return s.Pending > 0 && s.OpensMs > e.now }
	return slices.ContainsFunc(e.m.LimitStatuses(e.now), func(l fsm.LimitStatus) bool {
		return opens(l.State) || slices.ContainsFunc(e.m.LimitStates(l.Name, nil, nil, pageSize, e.now), opens)
	})
}
