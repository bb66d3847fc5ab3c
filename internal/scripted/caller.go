package scripted

import "context"

type callerKey struct{}

// WithCaller returns a context for a step that stops waiting for a named limit when caller is done.
// The step then fails with the cause of caller.
func WithCaller(ctx, caller context.Context) context.Context {
	return context.WithValue(ctx, callerKey{}, caller)
}

// Caller returns the context that was passed to WithCaller, or else ctx.
func Caller(ctx context.Context) context.Context {
	if caller, ok := ctx.Value(callerKey{}).(context.Context); ok {
		return caller
	}
	return ctx
}
