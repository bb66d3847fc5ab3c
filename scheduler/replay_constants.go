package scheduler

// These constants decide which job a claim gets and which commands are valid, so a change needs a
// new format version: see fsm/replay_constants.go.
const (
	// A search with a Filter looks at this many jobs of one user, and of all users of a queue and
	// shape.
	maxLooksInGroup = 250
	maxLooksInPart  = 1000

	// maxKeptTurns is how many jobs of a user can keep a turn in one line: the oldest ones.
	maxKeptTurns = 64

	// MaxNameBytes is the longest name of a queue or a counted resource.
	MaxNameBytes = 64
	// Any is the name of the line over all queues. It stands last in a chain.
	Any = "*"
	// Memory names a worker's memory budget where resources are named, so no counted resource has
	// it.
	Memory = "memory"
)
