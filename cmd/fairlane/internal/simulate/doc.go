// Package simulate asks what a recorded stretch of a cluster's life would have been like under other settings or with other workers.
//
// # Overview
//
// It reads a trace twice. First it replays the trace exactly and observes it: who waited how long, which runs there were, how they
// ended (observer.go), and draws from it what is needed to live it again (history.go): which jobs came when, what operators did, when workers
// came and went, and how long each run of each job took. Then it lives through the same time again (engine.go) on a machine that begins
// with the same state, with the changes made: the jobs come at their recorded instants, virtual workers claim and finish. Every decision
// is made by fsm.Machine; there is no second scheduler here. The same observer watches both.
//
// A change is compared with a second simulation without it, not with the recording (compare.go).
// RunList drives the same engine through a list of jobs instead of a trace (list.go).
//
// # The model
//
//   - Jobs come at the recorded instants, with their payloads, priorities, delays and limits. Jobs that were retried by hand come as new
//     ones. Jobs that were refused in the recording don't come.
//   - A retry in place, or a repair, is requested when it was, or once its job has finished if that is later. Its jobs and the copies of
//     callbacks run as the recorded ones did.
//   - A job waits for the same prerequisites, and is refused if one of them was. Batches are sealed when they were. Duplicates of unique
//     jobs come too, so faster workers can run more jobs than the recorded ones did.
//   - A run enqueues its children when it ends, and suspends its job as it did. Signals arrive when they did. Every worker can resume jobs.
//   - A run takes as long as that run of that job took, and ends as it did. A run whose lease ended is a failed one of the same length. A
//     run that nobody saw end takes the mean of its kind in its queue, else of its kind, else Options.RunMs.
//   - Workers come and go when the recorded ones did. Each keeps one claim waiting for each lane that has room, the oldest first, as real
//     ones do. One that left takes nothing new from its last sign of life on, and ends what it runs.
//     A lane that ends a run lets a waiting lane have the limit or the resources that it frees. Among waiting lanes, one whose
//     worker has the job's affinity loaded goes first.
//   - A run reports the cost and the rate limit that it reported, whatever the limits are now.
//   - Settings, pauses, drains and cancels happen when they happened. A setting that is changed stays changed. After a cancel a worker lets
//     go as fast as it did.
//
// Left out is time that is not waiting for a slot: the network, the commit, the start of a handler, about a millisecond between two jobs of a
// slot. So is what changes because of the outcome: a producer that waits for results, runs that slow each other down.
//
// # The clock
//
// Virtual: it jumps from one instant at which something happens to the next. While a claim lives it goes by one second at most, because
// the machine's lease clock moves no further in one batch. A list skips those steps.
//
// # Determinism
//
// The output is a function of the file and the changes: no clock, no randomness, no order of a map.
package simulate
