// Package fairlane is the Go SDK for Fairlane. It enqueues jobs, waits for their results, and runs
// workers. docs/sdk.md is the guide.
//
// A [Task], created with [Define], binds a job kind to the types of its arguments and result, and is
// shared by producers and workers. A [Client] sends requests to the cluster and finds the leader. A
// [Worker] claims jobs for its lanes, renews their leases, and cancels a handler's context when the
// claim is lost or the job is cancelled.
//
// # Delivery guarantee
//
// A job has at most one live claim at a time and one accepted result. Execution is at-least-once, so
// handlers should be idempotent.
//
// A worker that cannot reach the cluster cannot know whether it still holds a claim. After three
// quarters of the lease without a heartbeat response, it cancels the handler's context with the
// cause [ErrClaimLost]. A handler that ignores its context can then run concurrently with a retry of
// the same job. External systems can reject its writes by checking the fencing token,
// [JobMeta.Fence], which increases with every claim.
//
// # Failover
//
// The SDK retries a request until it gets a response or the context is done. Each write has a
// sequence number within a session, so the cluster recognizes a retry and returns the original
// response. If the context is done and the write may have been applied, the error is
// [ErrUnknownOutcome].
//
// Streams ([Client.Stream], [Client.Events], [Client.WatchQueue] and [Client.Wait]) reconnect, to
// another node if necessary, and resume where they stopped.
//
// # Middleware and large values
//
// [Middleware] runs around enqueues and handlers; the package otelfairlane has one for OpenTelemetry.
// A [Store] holds arguments and results that exceed the cluster's limit of 1 MiB.
//
// # Unique jobs, dependencies and batches
//
// [Unique] and [Debounce] merge duplicates into one job. [AfterJobs] makes a job wait for others.
// [Client.Batch] runs a completion job when any number of members have finished; its handler finds
// their counts in [JobMeta.Prerequisites] and reads their results with [JobMeta.Results].
//
// # Resumable jobs
//
// [Step] saves the value of a function, so that later attempts do not call it again, and [Save] and
// [Load] keep a cursor. [Task.Child] enqueues a child once, however many attempts run. [WaitFor] and
// [WaitForSignal] free the slot while the job waits, and its handler then runs again from the top.
//
// # Schedules
//
// [Task.Declare] declares a [Schedule] next to its handler, and [Worker.Run] creates or updates it
// before claiming a job. This is idempotent, so every replica can declare the same schedule. The
// cluster enqueues at most one job per fire time, even across failovers, and records why a fire
// time enqueued none ([Client.Ticks]). Jobs and schedules with the same [Coordinator] run one at a
// time.
package fairlane
