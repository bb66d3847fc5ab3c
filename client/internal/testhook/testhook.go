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

// Checkpoints is the cluster as one attempt of a resumable job uses it. The requests have no session
// and no fencing token.
type Checkpoints interface {
	SaveCheckpoints(context.Context, *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error)
	EnqueueChildren(context.Context, *fairlanev1.EnqueueChildrenRequest) (*fairlanev1.EnqueueChildrenResponse, error)
	ListCheckpoints(context.Context, *fairlanev1.ListCheckpointsRequest) (*fairlanev1.ListCheckpointsResponse, error)
	ListPrerequisites(context.Context, *fairlanev1.ListPrerequisitesRequest) (*fairlanev1.ListPrerequisitesResponse, error)
}

// Attempt describes one call of a handler. This package cannot import the SDK, so it cannot name
// its types.
type Attempt struct {
	Register    any // a func(*fairlane.Worker) that registers the handler
	Meta        any // a fairlane.JobMeta
	Args        any
	Recorder    Recorder
	Checkpoints Checkpoints
}

// Run calls a handler as a worker does, and returns the report that a worker would send, with the
// handler's error. The SDK sets it.
var Run func(context.Context, Attempt) (*fairlanev1.FinishRequest, error)
