package fsm

import (
	"strings"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// The defaults of flow control.
const (
	DefaultMaxPauseMs     = 3_600_000
	DefaultMaxKeys        = 100_000
	DefaultAffinityWaitMs = 30_000
	// ShareWindowMs is the period that UserShare.RunMs covers.
	ShareWindowMs = 300_000
	// FlowRules are the first that know limits, shares and affinities.
	FlowRules = 8
)

// JoinLimits returns the log's form of limited_by.
func JoinLimits(entries []string) string { return strings.Join(entries, "\n") }

// SplitLimits returns the entries of the log's limited_by, each "name" or "name:key".
func SplitLimits(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

// LimitState is the current state of a whole limit, or of one user or key.
type LimitState struct {
	// Target is nil for the whole limit.
	Target *logv1.LimitTarget
	// Numbers are those in effect, with overrides and default bursts.
	Numbers          *logv1.LimitNumbers
	Running, Pending int64
	// Starts and Cost are the balances of the buckets.
	Starts, Cost int64
	Open, Paused bool
	// PausedUntilMs and OpensMs are 0 for a pause without an end.
	PausedUntilMs, OpensMs int64
}

// LimitStatus is a limit and its use.
type LimitStatus struct {
	Name string
	// Settings include the defaults, and must not be changed.
	Settings *logv1.LimitSettings
	State    LimitState
	// Keys counts the users or keys that are tracked, and Users those with pending or running jobs.
	Keys, Users            int64
	TotalStarts, TotalCost int64
}

// LimitUser is a user with pending or running jobs under a limit.
type LimitUser struct {
	User             string
	Pending, Running int64
}

// UserShare is a user with pending or running jobs in a line with the mode share.
type UserShare struct {
	User             string
	Weight           int32
	Entitled, Actual float64
	RunMs            int64
	Pending, Running int64
}

// LimitStatuses lists all limits by name. Balances are as of nowMs, or of the machine's clock if that is later.
func (m *Machine) LimitStatuses(nowMs int64) []LimitStatus { return nil }

// LimitStatus returns one limit, as LimitStatuses does.
func (m *Machine) LimitStatus(name string, nowMs int64) (LimitStatus, bool) {
	return LimitStatus{}, false
}

// LimitUsers lists the n users of a limit with the most pending jobs. It looks at each of its users once.
func (m *Machine) LimitUsers(name string, n int) []LimitUser { return nil }

// LimitStates lists at most n users or keys of a limit: closed ones first, then by pending jobs. A target restricts them to one user
// or key, and visible to some users; both may be nil.
func (m *Machine) LimitStates(name string, target *logv1.LimitTarget, visible func(user string) bool, n int, nowMs int64) []LimitState {
	return nil
}

// LimitOverrides lists at most n overrides of a limit by user and key, selected as in LimitStates. The messages must not be changed.
func (m *Machine) LimitOverrides(name string, target *logv1.LimitTarget, visible func(user string) bool, n int) []*logv1.OverrideRecord {
	return nil
}

// LimitsOfKey returns the limits that can apply to the jobs of a stored API key: those that it may name, and those of its queues.
func (m *Machine) LimitsOfKey(k *logv1.ApiKey) map[string]bool { return nil }

// Shares lists the n users of a line with the largest actual shares, and counts all. A line in another mode has none.
func (m *Machine) Shares(line string, n int) (list []UserShare, users int64) { return nil, 0 }
