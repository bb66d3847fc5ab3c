// Package scripted lets "fairlane work" tell the SDK that a handler's steps and waits come from other
// processes, without adding to the SDK's public API.
package scripted

import "context"

type key struct{}

// Mark returns a context for a worker whose handlers run scripts.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Marked reports whether ctx derives from a context that Mark returned.
func Marked(ctx context.Context) bool { return ctx.Value(key{}) != nil }
