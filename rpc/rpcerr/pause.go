package rpcerr

// The sentences of NOT_PERMITTED and NOT_YOURS for a team that pauses or resumes a queue.
const (
	allowPauseTemplate = "API key {team_key} is not allowed to pause or resume queues. Nothing was changed. " +
		"Ask an operator to do it, or ask an admin to run fairlane key set {team_key} --allow-pause."
	operatorPauseTemplate = "an operator paused queue {queue}, so API key {key} cannot resume it. Nothing was changed. " +
		"Ask an operator to run fairlane queue resume {queue}."
)
