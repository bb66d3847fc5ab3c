package rpcerr

// The sentences of OUTSIDE_KEY and NOT_YOURS for a worker that enqueues children.
const (
	allowChildrenTemplate = "API key {key} cannot enqueue children, because it has neither the permission allow_children nor the role client. " +
		"Nothing was changed. Ask an admin to run fairlane key set {key} --allow-children."
	revokedParentKeyTemplate = "the job cannot enqueue children, because API key {key}, which enqueued it, has been revoked. " +
		"Once the job has failed, retry it with another key."
)
