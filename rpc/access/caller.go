package access

import (
	"context"
	"slices"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Caller is who makes a call. It never changes.
type Caller struct {
	// Name as the log keeps it: that of a key, "certificate:NAME", "socket:USER", or empty for a caller who showed nothing.
	Name  string
	Roles Role
	// Key with its limits; nil: the caller has none.
	Key *logv1.ApiKey
	// Trusted callers may do what everybody could before there were keys: all but what needs an operator. They are those without a key while
	// none is needed, and those with a certificate that names the role client or worker.
	Trusted bool
	// Life ends with the right to call, and its cause says why; nil: never.
	Life context.Context
}

// SeesAll reports whether every job is shown whole to this caller.
func (c *Caller) SeesAll() bool {
	return c.Unlimited() || c.reads() && c.Key.GetAllUsers() && !c.scoped()
}

// Owns reports whether the caller acts for this user. Covers tells which of the user's jobs are the
// caller's.
func (c *Caller) Owns(user string) bool {
	return c.Unlimited() || c.reads() && c.SeesName(user) && (c.Key.GetAllUsers() || slices.Contains(c.Key.GetUsers(), user))
}

type callerKey struct{}

// With gives the caller to all that a call does.
func With(ctx context.Context, c *Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// From is the caller of this call; nil: the node itself.
func From(ctx context.Context) *Caller {
	c, _ := ctx.Value(callerKey{}).(*Caller)
	return c
}
