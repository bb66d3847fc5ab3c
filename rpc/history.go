package rpc

import (
	"context"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/history"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func checkGetHistory(r *v1.GetHistoryRequest) error {
	var f fields
	f.queue("queue", r.GetQueue())
	f.prefix("prefix", r.GetPrefix())
	_, known := v1.HistoryRange_name[int32(r.GetRange())]
	f.check(known, "range", r.GetRange().String(), "specify HISTORY_RANGE_HOUR or HISTORY_RANGE_DAY")
	return f.result()
}

// getHistory needs no leader, because the history matters most during an outage.
func (s *server) getHistory(ctx context.Context, r *v1.GetHistoryRequest) (*v1.GetHistoryResponse, error) {
	if r.GetQueue() != "" {
		if err := withinPrefix(ctx, "queue", r.GetQueue()); err != nil {
			return nil, err
		}
	}
	prefix, err := selectedPrefix(ctx, r.GetPrefix())
	if err != nil {
		return nil, err
	}
	_, _, led := s.node.Leader()
	query := history.Query{Queue: r.GetQueue(), Prefix: prefix, NowMs: s.node.Now(), Current: led && s.node.CaughtUp()}
	if r.GetRange() == v1.HistoryRange_HISTORY_RANGE_DAY {
		query.Range = history.Day
	}
	var series history.Series
	s.node.View(func(m *fsm.Machine) { series = s.node.History().Read(query, m) })
	out := &v1.GetHistoryResponse{FromMs: series.FromMs, ToMs: series.ToMs, StepMs: series.StepMs, LeaderChangesMs: series.LeaderChanges, NodeId: s.node.ID()}
	for _, p := range series.Points {
		point := &v1.HistoryPoint{
			AtMs: p.AtMs, CoveredMs: p.CoveredMs, Enqueued: p.Enqueued, Started: p.Started, Succeeded: p.Succeeded, Failed: p.Failed + p.TimedOut,
			Cancelled: p.Cancelled, FailedAttempts: p.FailedAttempts, Wait: percentilesAnswer(p.Wait), Run: percentilesAnswer(p.Run),
		}
		if b := p.Backlog; b != nil {
			point.Backlog = &v1.Backlog{Pending: uint32(b.Pending), Retrying: uint32(b.Retrying), Delayed: uint32(b.Delayed), Running: uint32(b.Running)}
		}
		out.Points = append(out.Points, point)
	}
	return out, nil
}

func percentilesAnswer(p history.Percentiles) *v1.Percentiles {
	if p.Count == 0 {
		return nil
	}
	return &v1.Percentiles{P50Ms: p.P50Ms, P95Ms: p.P95Ms, P99Ms: p.P99Ms}
}
