package fairlane

import (
	"context"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Position returns how many jobs of its queue will start before a pending job, if nothing else is
// enqueued. inLine is false if the job is not pending, or something such as a pause keeps it out of
// line. It costs the cluster a pass over the waiting jobs, so do not poll it rapidly.
func (h *Handle) Position(ctx context.Context) (ahead int, inLine bool, err error) {
	res, err := read(ctx, h.client, attemptLimit, (*node).Why, &fairlanev1.WhyRequest{Id: uint64(h.ID)})
	for _, line := range res.GetLines() {
		if line.GetLine() != "*" {
			return int(line.GetAhead()), true, nil
		}
	}
	return 0, false, err
}
