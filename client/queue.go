package fairlane

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// QueueOption is a setting for [Client.SetQueue]: one of the functions named Queue..., such as
// [QueueMaxRunning], or an [EnqueueOption] that jobs inherit from their queue, such as [MaxAttempts].
type QueueOption interface {
	setQueue(*fairlanev1.QueueSettings) error
}

// The modes for [QueueMode].
const (
	DefaultMode = fairlanev1.QueueMode_QUEUE_MODE_UNSPECIFIED // the cluster's mode
	RoundRobin  = fairlanev1.QueueMode_QUEUE_MODE_ROUND_ROBIN
	FIFO        = fairlanev1.QueueMode_QUEUE_MODE_FIFO
	Share       = fairlanev1.QueueMode_QUEUE_MODE_SHARE // slot time in proportion to [UserWeight]
)

type queueOption func(*fairlanev1.QueueSettings)

func (set queueOption) setQueue(s *fairlanev1.QueueSettings) error {
	set(s)
	return nil
}

func (set EnqueueOption) setQueue(s *fairlanev1.QueueSettings) error {
	if set == nil {
		return nil
	}
	job := &fairlanev1.NewJob{Limits: s.Limits, Options: s.Options}
	set(job)
	// LimitedBy() leaves no trace in a message, and the cluster removes a queue's limits for [""].
	probe := &fairlanev1.NewJob{Options: &fairlanev1.JobOptions{LimitedBy: []string{""}}}
	if set(probe); len(probe.GetOptions().GetLimitedBy()) == 0 && job.GetOptions() != nil {
		job.Options.LimitedBy = []string{""}
	}
	s.Limits, s.Options, job.Limits, job.Options = job.Limits, job.Options, nil, nil
	for field := range job.ProtoReflect().Range {
		return invalidArgument(string(field.Name()), "cannot be set on a queue; pass this option to Enqueue instead")
	}
	return nil
}

// QueueUnset removes settings from the queue, so that the cluster's value or the default applies
// again. It takes the names in docs/options.md, such as "retention" or "max_attempts".
func QueueUnset(names ...string) QueueOption { return queueUnset(names) }

// queueUnset is a field of the request, which SetQueue fills in, and not one of the settings.
type queueUnset []string

func (queueUnset) setQueue(*fairlanev1.QueueSettings) error { return nil }

// checkUnset fails if a node of an older release would ignore the names.
func (c *Client) checkUnset(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	drops, err := compat.DropsUnset(ctx, func() (*fairlanev1.StatusResponse, error) {
		return read(ctx, c, attemptLimit, (*node).Status, &fairlanev1.StatusRequest{})
	})
	if drops {
		return &Error{Reason: ErrClusterTooOld, Code: "FL1109", Message: compat.UnsetTooOld, Metadata: map[string]string{"code": "FL1109"}}
	}
	return err
}

// SetQueue changes the given settings of a queue and leaves the others unchanged. It creates the
// queue if it does not exist. It requires the operator role.
func (c *Client) SetQueue(ctx context.Context, name string, options ...QueueOption) (*fairlanev1.Queue, error) {
	settings := &fairlanev1.QueueSettings{}
	var unset []string
	for _, option := range options {
		if names, ok := option.(queueUnset); ok {
			unset = append(unset, names...)
		}
		if err := option.setQueue(settings); err != nil {
			return nil, err
		}
	}
	if err := checkEncodes("queue", &fairlanev1.SetQueueRequest{Name: name, Settings: settings, Unset: unset}); err != nil {
		return nil, err
	}
	if err := c.checkQueueSettings(ctx, settings); err != nil {
		return nil, err
	}
	if err := c.checkUnset(ctx, unset); err != nil {
		return nil, err
	}
	res, err := numbered(ctx, c, true, (*node).SetQueue, func(r *fairlanev1.Repeat) *fairlanev1.SetQueueRequest {
		return &fairlanev1.SetQueueRequest{Name: name, Settings: settings, Unset: unset, Repeat: r}
	})
	return res.GetQueue(), err
}

// Queue returns a queue's job counts and the settings that were set on it. It returns
// [ErrUnknownQueue] if the queue does not exist.
func (c *Client) Queue(ctx context.Context, name string) (*fairlanev1.Queue, error) {
	req := &fairlanev1.GetQueueRequest{Name: name}
	if err := checkEncodes("name", req); err != nil {
		return nil, err
	}
	res, err := read(ctx, c, attemptLimit, (*node).GetQueue, req)
	return res.GetQueue(), err
}

// checkEncodes refuses a message with invalid UTF-8, whose error would look like a broken connection.
func checkEncodes(field string, m proto.Message) error {
	if _, err := proto.Marshal(m); err != nil {
		return invalidArgument(field, "contains text that is not valid UTF-8")
	}
	return nil
}

func invalidArgument(field, why string) error {
	return &Error{Reason: ErrInvalidArgument, Code: "FL1501", Message: field + " " + why, Metadata: map[string]string{"field": field, "code": "FL1501"}}
}
