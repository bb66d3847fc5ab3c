// Package inference defines how a request to an OpenAI-compatible server travels as a job, between
// "fairlane gateway" (package gateway) and "fairlane work --http" (package upstream).
//
// The job's kind is the model, and its payload a [Request]. A plain response is the job's result, and a
// streamed one its output. A failed response is the job's error, in the form of [StatusError].
//
// A relayed job has a gateway as its reader. The cluster keeps only the end of a job's output, so the
// worker stays at most [WindowSegments] ahead, and the gateway acknowledges each segment with a signal.
// A relayed plain response that is too large for a result travels as output too. Once a relayed job
// has written output, a failure is permanent: its reader cannot start again.
package inference

import "fmt"

const (
	// SegmentBytes is the amount of output that one signal acknowledges.
	SegmentBytes = 256 << 10
	// WindowSegments is half of the default max_output_bytes.
	WindowSegments = 2
)

// AckName returns the name of the signal that acknowledges the first segments of an attempt's output.
func AckName(attempt, segments int) string { return fmt.Sprintf("relayed-%d-%d", attempt, segments) }
