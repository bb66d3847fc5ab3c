// Package goroutine tags a goroutine and all goroutines that it starts, for calls without a context.
//
// The only state that a goroutine inherits is its set of profiler labels, so a tag is the address of
// such a set. It is never dereferenced, and adds no label. The runtime keeps the two functions below
// stable for packages like this one; see go.dev/issue/67401.
package goroutine

import (
	"context"
	"runtime/pprof"
	"unsafe"
)

// Tag is comparable. It is nil for a goroutine without profiler labels.
type Tag unsafe.Pointer

//go:linkname getLabels runtime/pprof.runtime_getProfLabel
func getLabels() unsafe.Pointer

//go:linkname setLabels runtime/pprof.runtime_setProfLabel
func setLabels(unsafe.Pointer)

// Current returns the tag of the calling goroutine. pprof.Do replaces it.
func Current() Tag { return Tag(getLabels()) }

// Retag gives the calling goroutine a new tag, with the profiler labels of ctx.
func Retag(ctx context.Context) Tag {
	pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels()))
	return Current()
}

// Restore gives the calling goroutine a tag that Current returned.
func Restore(tag Tag) { setLabels(unsafe.Pointer(tag)) }
