package fairlane

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// The values for [LimitPer].
const (
	PerCluster = fairlanev1.LimitPer_LIMIT_PER_CLUSTER
	PerUser    = fairlanev1.LimitPer_LIMIT_PER_USER
	PerKey     = fairlanev1.LimitPer_LIMIT_PER_KEY
)

// LimitOption is a setting for [Client.SetLimit]: one of the functions named Limit..., or a
// [LimitTarget]. docs/features/rate-limits.md explains them.
type LimitOption interface {
	setLimit(*fairlanev1.SetLimitRequest)
}

type limitOption func(*fairlanev1.LimitSettings)

func (set limitOption) setLimit(req *fairlanev1.SetLimitRequest) { set(req.GetSettings()) }

func limitNumber(set func(*fairlanev1.LimitNumbers)) limitOption {
	return func(s *fairlanev1.LimitSettings) {
		if s.Numbers == nil {
			s.Numbers = &fairlanev1.LimitNumbers{}
		}
		set(s.Numbers)
	}
}

// LimitTarget selects a part of a limit per user or key. The zero value selects the whole limit.
// Passed to [Client.SetLimit], it overrides the numbers for that part.
type LimitTarget struct{ target *fairlanev1.LimitTarget }

// WholeLimit returns the target that selects no particular user or key.
func WholeLimit() LimitTarget { return LimitTarget{} }

// ForUser selects one user. An empty name is the default user.
func ForUser(user string) LimitTarget { return ForKey(user, "") }

// ForKey selects one key of one user.
func ForKey(user, key string) LimitTarget {
	return LimitTarget{&fairlanev1.LimitTarget{User: user, Key: key}}
}

func (t LimitTarget) setLimit(req *fairlanev1.SetLimitRequest) { req.Target = t.target }

// LimitPer sets what the limit counts separately: [PerCluster] (the default), [PerUser] or [PerKey].
func LimitPer(per fairlanev1.LimitPer) LimitOption {
	return limitOption(func(s *fairlanev1.LimitSettings) { s.Per = &per })
}

// LimitMaxRunning limits the number of running jobs. 0 means no limit.
func LimitMaxRunning(jobs int64) LimitOption {
	return limitNumber(func(n *fairlanev1.LimitNumbers) { n.MaxRunning = &jobs })
}

// LimitRate limits the number of starts per period. 0 starts means no limit.
func LimitRate(starts int64, period time.Duration) LimitOption {
	return limitNumber(func(n *fairlanev1.LimitNumbers) {
		n.Rate = &fairlanev1.Rate{Amount: starts, PeriodMs: period.Milliseconds()}
	})
}

// LimitBurst sets how many starts can be saved up. 0 means a sixth of the rate's amount, at least 1.
func LimitBurst(starts int64) LimitOption {
	return limitNumber(func(n *fairlanev1.LimitNumbers) { n.Burst = &starts })
}

// LimitCostRate limits the jobs' [Cost] per period. A cost of 0 means no limit.
func LimitCostRate(cost int64, period time.Duration) LimitOption {
	return limitNumber(func(n *fairlanev1.LimitNumbers) {
		n.CostRate = &fairlanev1.Rate{Amount: cost, PeriodMs: period.Milliseconds()}
	})
}

// LimitCostBurst is [LimitBurst] for the cost rate.
func LimitCostBurst(cost int64) LimitOption {
	return limitNumber(func(n *fairlanev1.LimitNumbers) { n.CostBurst = &cost })
}

// LimitMaxPause sets the longest pause that [RateLimited] can cause. The default is one hour. With
// 0, a handler delays only its own job.
func LimitMaxPause(d time.Duration) LimitOption {
	return limitOption(func(s *fairlanev1.LimitSettings) { s.MaxPauseMs = millis(d) })
}

// LimitMaxCost sets the highest cost that a job can declare or be charged. 0 means no limit.
func LimitMaxCost(cost int64) LimitOption {
	return limitOption(func(s *fairlanev1.LimitSettings) { s.MaxCost = &cost })
}

// LimitMaxKeys sets how many keys each user can have in use. The default is 100,000.
func LimitMaxKeys(keys int64) LimitOption {
	return limitOption(func(s *fairlanev1.LimitSettings) { s.MaxKeys = &keys })
}

// LimitSteps sets whether the rates and pauses also apply to each [Step] of a running job. The default is
// false. See docs/features/step-limits.md.
func LimitSteps(on bool) LimitOption {
	return limitOption(func(s *fairlanev1.LimitSettings) { s.Steps = &on })
}

// LimitQueues restricts the limit to jobs of these queues. Without arguments, it allows every queue.
func LimitQueues(queues ...string) LimitOption {
	return limitOption(func(s *fairlanev1.LimitSettings) { s.Queues = &fairlanev1.LimitQueues{Names: slices.Clone(queues)} })
}

// SetLimit changes the given settings of a limit, creates the limit if it does not exist, and
// returns its settings. It requires the operator role, as do the calls that pause, resume and delete
// a limit.
func (c *Client) SetLimit(ctx context.Context, name string, options ...LimitOption) (*fairlanev1.LimitSettings, error) {
	req := &fairlanev1.SetLimitRequest{Name: name, Settings: &fairlanev1.LimitSettings{}}
	for _, option := range options {
		option.setLimit(req)
	}
	res, err := administer(ctx, &call{client: c}, (*node).SetLimit, req)
	return res.GetSettings(), err
}

// Limit returns a limit's settings and use, with up to 1,000 of its overrides and of the users or
// keys that target selects. It returns [ErrUnknownLimit] if the limit does not exist.
func (c *Client) Limit(ctx context.Context, name string, target LimitTarget) (*fairlanev1.GetLimitResponse, error) {
	req := &fairlanev1.GetLimitRequest{Name: name, Target: target.target, Limit: maxListed}
	return administer(ctx, &call{client: c, harmless: true}, (*node).GetLimit, req)
}

// Limits returns all limits in name order.
func (c *Client) Limits(ctx context.Context) ([]*fairlanev1.Limit, error) {
	res, err := administer(ctx, &call{client: c, harmless: true}, (*node).ListLimits, &fairlanev1.ListLimitsRequest{})
	return res.GetLimits(), err
}

// PauseLimit keeps the limit's jobs from starting for d, or until [Client.ResumeLimit] if d is 0.
// Running jobs continue.
func (c *Client) PauseLimit(ctx context.Context, name string, target LimitTarget, d time.Duration) error {
	if d < 0 {
		return invalidArgument("for_ms", "must not be negative; pass 0 to pause until ResumeLimit")
	}
	req := &fairlanev1.PauseLimitRequest{Name: name, Target: target.target}
	if d > 0 {
		req.ForMs = max(d.Milliseconds(), 1)
	}
	_, err := administer(ctx, &call{client: c}, (*node).PauseLimit, req)
	return err
}

// ResumeOption configures [Client.ResumeLimit].
type ResumeOption func(*fairlanev1.ResumeLimitRequest)

// ForgiveDebt also raises a negative cost balance to 0.
func ForgiveDebt() ResumeOption {
	return func(req *fairlanev1.ResumeLimitRequest) { req.ForgiveDebt = true }
}

// ResumeLimit ends a pause. The pause of the whole limit and those of its users or keys are
// independent.
func (c *Client) ResumeLimit(ctx context.Context, name string, target LimitTarget, options ...ResumeOption) error {
	req := &fairlanev1.ResumeLimitRequest{Name: name, Target: target.target}
	for _, option := range options {
		option(req)
	}
	_, err := administer(ctx, &call{client: c}, (*node).ResumeLimit, req)
	return err
}

// DeleteLimit deletes a limit, or only the override for a user or key. It returns [ErrLimitInUse] if
// an unfinished job, a queue or a schedule names the limit.
func (c *Client) DeleteLimit(ctx context.Context, name string, target LimitTarget) error {
	k := &call{client: c}
	_, err := administer(ctx, k, (*node).DeleteLimit, &fairlanev1.DeleteLimitRequest{Name: name, Target: target.target})
	if k.unknown && errors.Is(err, ErrUnknownLimit) {
		return nil // the attempt whose response was lost deleted it
	}
	return err
}

// maxListed is the longest list that the cluster returns.
const maxListed = 1000

// administer sends a request that is safe to resend, and that an older cluster does not know.
func administer[Req, Res any](ctx context.Context, k *call, method service[Req, Res], req *Req) (*Res, error) {
	if m, ok := any(req).(proto.Message); ok {
		if err := checkEncodes("the request", m); err != nil {
			return nil, err
		}
	}
	if err := k.client.requireCurrent(ctx, "this call"); err != nil {
		return nil, err
	}
	ctx, cancel := k.client.bound(ctx)
	defer cancel()
	k.limit = attemptLimit
	return do(ctx, k, method, func(bool) *Req { return req })
}
