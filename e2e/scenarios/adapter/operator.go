package main

import (
	"context"
	"fmt"
	"strings"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// settings of a limit, a user or a queue.
type settings struct {
	Per        string   `json:"per"`
	MaxRunning *int64   `json:"maxRunning"`
	Rate       *rate    `json:"rate"`
	Burst      int64    `json:"burst"`
	CostRate   *rate    `json:"costRate"`
	CostBurst  int64    `json:"costBurst"`
	MaxPauseMs int64    `json:"maxPauseMs"`
	MaxCost    int64    `json:"maxCost"`
	MaxKeys    int64    `json:"maxKeys"`
	Queues     []string `json:"queues"`

	Weight int32 `json:"weight"`

	Mode           string   `json:"mode"`
	LimitedBy      []string `json:"limitedBy"`
	AffinityWaitMs int64    `json:"affinityWaitMs"`
}

type rate struct {
	Amount   int64 `json:"amount"`
	PeriodMs int64 `json:"periodMs"`
}

func appendIf[T any](list []T, set bool, one T) []T {
	if set {
		return append(list, one)
	}
	return list
}

func (s settings) ofLimit() (out []fairlane.LimitOption) {
	out = appendIf(out, s.Per != "", fairlane.LimitPer(fairlanev1.LimitPer(fairlanev1.LimitPer_value["LIMIT_PER_"+strings.ToUpper(s.Per)])))
	if s.MaxRunning != nil {
		out = append(out, fairlane.LimitMaxRunning(*s.MaxRunning))
	}
	if s.Rate != nil {
		out = append(out, fairlane.LimitRate(s.Rate.Amount, ms(s.Rate.PeriodMs)))
	}
	if s.CostRate != nil {
		out = append(out, fairlane.LimitCostRate(s.CostRate.Amount, ms(s.CostRate.PeriodMs)))
	}
	out = appendIf(out, s.Burst != 0, fairlane.LimitBurst(s.Burst))
	out = appendIf(out, s.CostBurst != 0, fairlane.LimitCostBurst(s.CostBurst))
	out = appendIf(out, s.MaxPauseMs != 0, fairlane.LimitMaxPause(ms(s.MaxPauseMs)))
	out = appendIf(out, s.MaxCost != 0, fairlane.LimitMaxCost(s.MaxCost))
	out = appendIf(out, s.MaxKeys != 0, fairlane.LimitMaxKeys(s.MaxKeys))
	return appendIf(out, s.Queues != nil, fairlane.LimitQueues(s.Queues...))
}

func (s settings) ofQueue() (out []fairlane.QueueOption) {
	out = appendIf(out, s.Mode == "share", fairlane.QueueMode(fairlane.Share))
	out = appendIf[fairlane.QueueOption](out, s.LimitedBy != nil, fairlane.LimitedBy(s.LimitedBy...))
	return appendIf(out, s.AffinityWaitMs != 0, fairlane.QueueAffinityWait(ms(s.AffinityWaitMs)))
}

// operate makes the calls about limits, users and queues.
func operate(ctx context.Context, c *client, call string, o options) (any, error) {
	target := fairlane.WholeLimit()
	if o.User != "" {
		target = fairlane.ForKey(o.User, o.Key)
	}
	switch call {
	case "set_limit":
		s, err := c.SetLimit(ctx, o.Name, append(o.Settings.ofLimit(), target)...)
		n := s.GetNumbers()
		return map[string]any{
			"maxRunning": n.GetMaxRunning(), "burst": n.GetBurst(), "costBurst": n.GetCostBurst(),
			"rate":       rate{n.GetRate().GetAmount(), n.GetRate().GetPeriodMs()},
			"costRate":   rate{n.GetCostRate().GetAmount(), n.GetCostRate().GetPeriodMs()},
			"maxPauseMs": s.GetMaxPauseMs(), "maxCost": s.GetMaxCost(), "maxKeys": s.GetMaxKeys(), "queues": s.GetQueues().GetNames(),
			"per": strings.ToLower(strings.TrimPrefix(s.GetPer().String(), "LIMIT_PER_")),
		}, err
	case "get_limit":
		res, err := c.Limit(ctx, o.Name, target)
		state := res.GetLimit().GetState()
		if o.User != "" && len(res.GetStates()) > 0 {
			state = res.GetStates()[0]
		}
		return map[string]any{
			"running": state.GetRunning(), "pending": state.GetPending(), "open": state.GetOpen(), "paused": state.GetPaused(), "cost": state.GetCost(),
			"totalStarts": res.GetLimit().GetTotalStarts(), "totalCost": res.GetLimit().GetTotalCost(), "overrides": len(res.GetOverrides()),
		}, err
	case "list_limits":
		limits, err := c.Limits(ctx)
		names := []string{}
		for _, limit := range limits {
			names = append(names, limit.GetName())
		}
		return names, err
	case "pause_limit":
		return struct{}{}, c.PauseLimit(ctx, o.Name, target, ms(o.ForMs))
	case "resume_limit":
		return struct{}{}, c.ResumeLimit(ctx, o.Name, target, appendIf(nil, o.ForgiveDebt, fairlane.ForgiveDebt())...)
	case "delete_limit":
		return struct{}{}, c.DeleteLimit(ctx, o.Name, target)
	case "set_user":
		s, err := c.SetUser(ctx, o.Name, fairlane.UserWeight(o.Settings.Weight))
		return map[string]any{"weight": s.GetWeight()}, err
	case "set_queue":
		_, err := c.SetQueue(ctx, o.Name, o.Settings.ofQueue()...)
		return struct{}{}, err
	case "shares":
		shares, err := c.Shares(ctx, o.Name)
		entitled := map[string]float64{}
		for _, share := range shares {
			entitled[share.GetUser()] = share.GetEntitled()
		}
		return entitled, err
	}
	return nil, fmt.Errorf("no call is named %s", call)
}
