package compat

import (
	"context"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// KeyLifetimeVersion is the format version of the cluster setting idempotency_key_lifetime. Older
// nodes drop it.
const KeyLifetimeVersion = 10

// KeyLifetimeTooOld is the message for a cluster that does not support idempotency_key_lifetime.
var KeyLifetimeTooOld = tooOld("the setting idempotency_key_lifetime", KeyLifetimeVersion)

// SetsKeyLifetime reports whether idempotency_key_lifetime is present.
func SetsKeyLifetime(s *v1.Settings) bool { return s != nil && s.IdempotencyKeyLifetimeMs != nil }

// DropsKeyLifetime reports whether the cluster is too old for idempotency_key_lifetime.
func DropsKeyLifetime(ctx context.Context, status func() (*v1.StatusResponse, error)) (bool, error) {
	ok, err := reaches(ctx, KeyLifetimeVersion, status)
	return !ok && err == nil, err
}
