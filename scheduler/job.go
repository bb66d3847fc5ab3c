package scheduler

import (
	"math/bits"
	"slices"
)

// JobID is a job's number, drawn from the machine's own counter; never reused.
type JobID uint64

// Fence is the number of a claim. As a turn it says when a user was last
// served in a line: a higher one is later, 0 is never.
type Fence uint64

// Place is a job's age in the lines: a lower place is older.
type Place uint64

// Mode is the order in which a line is served.
type Mode uint8

const (
	// RoundRobin serves the user whose last claim in the line is longest ago.
	RoundRobin Mode = iota
	// FIFO serves by priority, then by place, whoever the user is.
	FIFO
	// Share serves the user with the lowest account, and in round robin among equals.
	Share
)

// String returns the name that the API uses.
func (m Mode) String() string {
	switch m {
	case FIFO:
		return "fifo"
	case Share:
		return "share"
	}
	return "round_robin"
}

// Job is what order needs to know about a waiting job.
type Job struct {
	ID       JobID
	Queue    string
	User     string
	Priority int32 // a larger number goes first
	Size     Size  // class of its memory
	Place    Place
	// Shape is exactly what it uses; nil: Size.Bytes() of memory and nothing else.
	Shape *Shape
	// Kind is read by Add and TakesJob alone. The board does not keep it, so picks may lack it.
	Kind string
	// Coordinator under which it runs, one job at a time; empty: none. Due is its first due time:
	// the least of the coordinator goes first.
	Coordinator string
	Due         int64
	// Key of the limit per key that its Shape names; empty: none.
	Key string
}

// Size is the class of a job's memory need: 0 for none, else 1 + log2 of the
// need rounded up to a power of two. The rounded need is what a job without a
// Shape reserves.
//
// Invariant: 0 <= Size <= MaxSize.
type Size uint8

// MaxSize is the class of every need above 2^62 bytes. Its Bytes are 2^63.
const MaxSize Size = 64

// SizeOf returns the class of a need in bytes. Needs above 2^63 bytes, which no
// lane can offer, share the class of 2^63.
func SizeOf(bytes uint64) Size {
	if bytes == 0 {
		return 0
	}
	class := Size(bits.Len64(bytes-1)) + 1
	return min(class, MaxSize)
}

// Bytes returns the rounded need: 0, or a power of two.
func (s Size) Bytes() uint64 {
	if s == 0 {
		return 0
	}
	return 1 << (min(s, MaxSize) - 1)
}

// Offer is what a lane can take now.
type Offer struct {
	Chain     []string   // queue names by preference; Any only last
	Limited   bool       // the lane has a memory budget
	FreeBytes uint64     // what is left of it; read only if Limited
	User      string     // read only if OnlyUser
	OnlyUser  bool       // the worker serves this user alone
	Excluded  []JobID    // jobs that this worker must not get now; at most 100
	Scope     *Scope     // which jobs the worker gets; nil: every one
	Counted   bool       // the worker has only Resources; else the needs of jobs are ignored
	Resources []Amount   // what is left of them; read only if Counted
	Filter    *Filter    // nil: no job is skipped
	Only      *Narrowing // nil: any job; read only by Next

	CannotResume bool // the worker gets no job whose Shape has Resumes
	IgnoresKept  bool // Next goes as if no job had kept a turn

	// Opens, unless nil, reports whether Next treats a closed limit per cluster as open.
	Opens func(limit string) bool
}

// TakesJob reports whether a job may go to the offer. Exclusions and the filter are by job and
// are looked at by Board alone: a claim woken for an excluded job keeps its place.
func (o Offer) TakesJob(j Job) bool {
	uses := j.Uses()
	return o.Scope.Has(j.Queue, j.User, j.Kind) && o.Fits(&uses) && o.serves(j.User) && o.names(j.Queue)
}

// Finds is TakesJob that also applies the exclusions and the filter.
func (o *Offer) Finds(j *Job) bool {
	if !o.TakesJob(*j) || slices.Contains(o.Excluded, j.ID) {
		return false
	}
	if o.Filter == nil {
		return true
	}
	uses := j.Uses()
	skips := o.Filter.Skips(j.Queue, j.User, &uses)
	return skips == nil || !skips(j.ID)
}

// Takes is TakesJob for a job without a Shape in the scope of the worker. Waiters decides by it.
func (o Offer) Takes(queue, user string, size Size) bool {
	return o.hasMemory(size.Bytes()) && o.serves(user) && o.names(queue)
}

func (o Offer) serves(user string) bool {
	return !o.OnlyUser || o.User == user
}

func (o Offer) names(queue string) bool {
	for _, name := range o.Chain {
		if name == queue || name == Any {
			return true
		}
	}
	return false
}
