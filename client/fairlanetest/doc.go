// Package fairlanetest helps to test programs that use Fairlane.
//
// [Run] calls a handler without a cluster, and records its output, progress, cost and outcome:
//
//	got := fairlanetest.Run(t.Context(), handleResize, fairlane.Job[Resize]{Args: Resize{Width: 640}})
//
// [Resume] does the same for a handler with steps, children or signals, one attempt at a time.
//
// [Start] starts a real node for one test, and stops it when the test ends:
//
//	node := fairlanetest.Start(t)
//	node.Work(t, func(w *fairlane.Worker) { resize.Handle(w, handleResize) })
//	job, err := resize.Enqueue(t.Context(), node.Client, Resize{Width: 640})
//
// The node is a separate process, so this package adds no dependency to those of the SDK.
package fairlanetest
