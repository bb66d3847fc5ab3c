package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// keyRefusals are the reasons by which a caller whose key is no more is refused.
var keyRefusals = []string{"BAD_KEY", "KEY_ENDED"}

// revoke makes keys and revokes them, while leaders come and go. Once the revocation is answered, no node takes a command of that key: a claim that
// waited has ended, and another session isn't opened.
func (c *chaos) revoke(ctx context.Context, _ *rand.Rand) error {
	for n := 0; c.wanted(); n++ {
		name := fmt.Sprintf("guest%d", n)
		secret, err := c.cluster.PutKey(ctx, &fairlanev1.Key{Name: name, Roles: []fairlanev1.Role{fairlanev1.Role_ROLE_WORKER}, Queues: []string{"nothing"}})
		if err != nil {
			return fmt.Errorf("make a key: %w", err)
		}
		if err := c.useAndRevoke(ctx, name, secret); err != nil {
			return fmt.Errorf("key %s: %w", name, err)
		}
		c.revoked.Add(1)
		if err := sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func (c *chaos) useAndRevoke(ctx context.Context, name, secret string) error {
	guest, hangUp := c.cluster.As(secret)
	defer hangUp()
	worker, err := guest.Register(ctx, name, "*:1")
	if err != nil {
		return err
	}
	waited := make(chan error, 1)
	go func() {
		answer, err := worker.Claim(ctx, 0, 20*time.Second)
		if answer.GetClaim() != nil {
			err = fmt.Errorf("it got job %d of another queue", answer.GetClaim().GetJob().GetId())
		}
		waited <- err
	}()
	if err := c.cluster.RevokeKey(ctx, name); err != nil {
		return errors.Join(err, <-waited)
	}
	if err := <-waited; !slices.Contains(append(keyRefusals, "SESSION_ENDED"), harness.Reason(err)) {
		return fmt.Errorf("the claim that waited ended with: %w", err)
	}
	for range c.cluster.Nodes {
		if _, err := guest.Register(ctx, name, "*:1"); !slices.Contains(keyRefusals, harness.Reason(err)) {
			return fmt.Errorf("after its revocation it registered: %w", err)
		}
	}
	return nil
}
