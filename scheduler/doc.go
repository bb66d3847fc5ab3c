// Package scheduler decides which of the waiting jobs a lane of a worker gets next.
//
// # Overview
//
// Board holds all waiting jobs; Next finds the one for an Offer, which is what a lane can take now.
// ParseLanes reads the lanes of a worker, such as "fast_lane:1 manual>*:4".
//
// The package is pure: no clock, no randomness, no goroutine, no lock, no I/O. Who was served when,
// limits, pauses and live claims belong to the caller, package fsm, which tells Board by Served,
// Close* and Open*. Board is never stored: a restored node adds every waiting job again, in any
// order, and gets the same picks.
//
//	next.go             who is served next: the order between users
//	kept.go             turns that jobs keep while they cannot start
//	board.go            adding, removing, opening and closing
//	part.go, heap.go    the heaps of users
//	jobs.go, backlog.go where a job is kept, and the orders of jobs
//	arrival.go          how long jobs with an earlier place have waited
//	records.go          numbered records that copy fast
//	coordinator.go      jobs that run one at a time
//	shape.go            what a job uses: memory, counted resources, limits, affinity
//	limit.go, keys.go   limits that close shapes, users and keys
//	hold.go             limits of a user that are kept for some of their jobs
//	accounts.go         the order of users by what they have used
//	filter.go           offers that skip some jobs, at a bounded cost
//	lift.go             who could use a limit that is about to open
//	scope.go            workers that get some jobs only: by kind, queue and user
//	roll.go, ahead.go   how many claims come before a job
//	lanes.go            the lane grammar
//
// # Concepts
//
//	Board
//	 ├─ queue "manual" ── part (no memory) ┬─ own:  users as the queue's line serves them
//	 │                 └─ part (1 GiB)     ├─ star: users as the line "*" serves them
//	 ├─ queue "bulk"   ── part (no memory) ├─ away: users that are closed
//	 │                                     └─ group of user A: jobs by (priority, place, id)
//	 ├─ star[shape]: the open queues' parts by their first user
//	 └─ coordinator "db" ── its jobs by (due, id); the first stands in a part
//
// A part is the jobs of one queue that have the same shape, so an offer fits all
// of a part or none. The jobs of one user in a part are a group. A line's next user
// is the best of the first users of the parts that fit; its job is then the best of
// that user over those parts.
//
// Users are compared by (turn, place of their best job in the part, id) in round
// robin, and by (priority, place, id) of that job in fifo. Share compares accounts first,
// and then as round robin. All are total orders. An older kept turn goes before that user. The line
// "*" can then leave the choice to the queue of its job; see Pick.Delegated.
//
// Turns are unique, so a tie is only between users who were never served. It is decided by
// the places of their best jobs in each part, not by the best job that this lane could take:
// that would need a heap for every amount of free memory. So only the first turn of two
// newcomers can differ from their exact order, and it differs alike on every node.
//
// Of the waiting jobs of a coordinator only the head, the first by (due, id), stands
// in the lines, and that only while the coordinator is open: no claim of it lives.
// The others are held back: they wait (Waiting, Oldest, Has) and no offer sees them,
// so an offer that cannot take the head gets none behind it. A head that goes lets
// the next one stand, and a job that was due before the head takes its place.
//
// # Limits
//
// The names of a job's limits are part of its shape, and its key is not. A whole limit is closed
// by a flag that Next reads for each shape. A limit per user closes that user's groups. The jobs of
// a key are kept in backlogs, of which only the first job is in a group, and only while the key is
// open. A part with a limit per cluster has a third heap, by the accounts under that limit.
//
// # Cost
//
// Add, Remove and Served are heap moves: log of the user's jobs, of the users of the part, of
// the queues. Next looks at heap tops: queues in the chain x shapes in use; the
// line "*" then looks at each queue in which the chosen user waits, as do
// CloseUser and Served of "*". Excluded jobs are searched around, at most two
// steps each, without changing a heap, so that Next may run beside other reads.
//
// A waiting job takes about 35 bytes, and a user who waits about 220 more, most of it per part.
// Nothing in it points to anything but names, so the garbage collector passes it by. A job
// of a coordinator takes about 200 more, and its Add and Remove, and Close and Open of its
// coordinator, cost log of all jobs of coordinators besides; the others pay a look into an
// empty map, or one that finds nothing.
//
// # Scopes
//
// A worker may name the kinds of jobs that it handles, and its API key may bind it to queues and
// users (Offer.Scope). For each scope the board keeps a view: a second board that has only these
// jobs in its lines. So Next costs the same, whatever else waits. A job stands once more in each
// view that it is in. An index for each kind instead would make a claim pay for every kind in
// which its user waits.
//
// # Questions about others than the next job
//
// All but the heaps lies in a Roll. A copy of it shares its pages: the board copies a page before
// it changes it. A Tally sums a copy up for one job, and says how many claims of an offer come
// before it; it knows what stands in the lines now, not what coordinators will let in. Preview
// takes the next jobs of an offer from the board itself and puts them back; there a coordinator's
// next job follows.
//
// # Invariants
//
// A job is in the backlog of its queue, and in that of a group unless it is held back. The head of
// an open coordinator stands, and no other job of a coordinator. A group stands in own and star of
// its part, or in away. A part stands in star[shape] exactly if its queue is open and it has an open
// group. No group is without jobs. A part without groups is kept only if its shape is just a Size.
//
// docs/features/workers-and-lanes.md has the order and the lane grammar as users see them.
package scheduler
