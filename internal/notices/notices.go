// Package notices lets the CLI print the cluster's warnings about a request, which the Go SDK otherwise logs.
package notices

import "context"

type key struct{}

// With returns a context whose requests pass their warnings to receive.
func With(ctx context.Context, receive func(warning string)) context.Context {
	return context.WithValue(ctx, key{}, receive)
}

// Send passes a warning to the receiver of ctx, and reports whether there is one.
func Send(ctx context.Context, warning string) bool {
	receive, ok := ctx.Value(key{}).(func(string))
	if ok {
		receive(warning)
	}
	return ok
}

// Wanted reports whether ctx has a receiver.
func Wanted(ctx context.Context) bool { return ctx.Value(key{}) != nil }
