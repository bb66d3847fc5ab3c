// Package testhook lets package fairlanetest run a handler without adding to the SDK's public API.
package testhook

import (
	"context"
	"io"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Recorder receives the output and the progress reports of an attempt.
type Recorder interface {
	io.Writer
	Progress(fraction float64, message string)
}

// Attempt describes one call of a handler. This package cannot import the SDK, so it cannot name
// its types.
type Attempt struct {
	Register any // a func(*fairlane.Worker) that registers the handler
	Meta     any // a fairlane.JobMeta
	Args     any
	Recorder Recorder
}

// Run calls a handler as a worker does, and returns the report that a worker would send, with the
// handler's error. The SDK sets it.
var Run func(context.Context, Attempt) (*fairlanev1.FinishRequest, error)
