package rpc

import (
	"context"
	"time"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// tellUsesEvery is how often this node tells the leader which keys were used.
const tellUsesEvery = time.Minute

// useKeys is for nodes.
var useKeys = logged(checkUseKeys, useKeysCommand, nil, useKeysResponse, (*peer).UseKeys)

// learnKeys returns once this node's own state holds every key that was made before.
func (s *server) learnKeys(ctx context.Context) error {
	index, err := s.committed(ctx)
	if err != nil {
		return err
	}
	s.node.WaitInitialKey(ctx)
	return s.failure(s.node.WaitApplied(ctx, index))
}

// tellUses of keys to the leader now and then, until ctx ends.
func (s *server) tellUses(ctx context.Context, every time.Duration) {
	look := time.NewTicker(every)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
		}
		uses, told := s.keys.News()
		if len(uses) == 0 {
			continue
		}
		if _, err := useKeys.serve(ctx, s, &v1.UseKeysRequest{Uses: uses}); err != nil {
			s.log.Debug("could not report API key usage to the leader", "error", err)
			continue
		}
		told()
	}
}
