package fairlanetest

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// cluster serves the requests of one attempt from its Checkpoints.
type cluster struct {
	saved *Checkpoints
	job   fairlane.JobMeta
}

// firstChildID is far from the IDs that tests give their own jobs.
const firstChildID = 1_000_001

func (c cluster) SaveCheckpoints(_ context.Context, req *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error) {
	c.saved.mu.Lock()
	defer c.saved.mu.Unlock()
	res := &fairlanev1.SaveCheckpointsResponse{Replay: true, Waits: c.saved.poll(req.GetWaits())}
	for _, given := range req.GetCheckpoints() {
		order := c.saved.nextOrder()
		res.Orders = append(res.Orders, order)
		checkpoint := &fairlane.Checkpoint{
			Type: given.GetType(), Name: given.GetName(), Value: given.GetValue(), Output: given.GetOutput(), DurationMs: given.GetDurationMs(),
			Number: order, Order: order, After: given.GetAfter(), Parent: given.GetParent(), IdleMs: given.GetIdleMs(),
		}
		if given.GetType() == fairlanev1.CheckpointType_CHECKPOINT_TYPE_ERROR {
			c.saved.stepErrors = append(c.saved.stepErrors, checkpoint)
		} else if err := c.saved.put(checkpoint); err != nil {
			return nil, err
		}
	}
	for _, name := range req.GetEchoed() {
		echoed := proto.CloneOf(c.saved.find(key{fairlane.CheckpointStep, name}))
		echoed.Echoed = true
		_ = c.saved.put(echoed) // its size is unchanged
	}
	if req.GetForget() != nil {
		c.saved.stepErrors = nil
	}
	return res, nil
}

func (c cluster) EnqueueChildren(_ context.Context, req *fairlanev1.EnqueueChildrenRequest) (*fairlanev1.EnqueueChildrenResponse, error) {
	c.saved.mu.Lock()
	defer c.saved.mu.Unlock()
	res := &fairlanev1.EnqueueChildrenResponse{}
	for _, child := range req.GetChildren() {
		id, job := uint64(firstChildID+len(c.saved.children)), child.GetJob()
		err := c.saved.put(&fairlane.Checkpoint{Type: fairlane.CheckpointChild, Name: child.GetName(), Child: id, Kind: job.GetKind()})
		if e, ok := errors.AsType[*fairlane.Error](err); ok {
			res.Error = &fairlanev1.ErrorBody{Reason: string(e.Reason), Code: e.Code, Message: e.Message}
			break
		}
		info := &fairlane.JobInfo{
			Id: id, State: fairlane.StatePending, Parent: uint64(c.job.Origin), ChildName: child.GetName(), Kind: job.GetKind(),
			Queue: cmp.Or(job.GetQueue(), "default"), User: c.job.User, Priority: job.GetPriority(), MemoryBytes: job.GetMemoryBytes(),
			Labels: job.GetLabels(), Coordinator: job.GetCoordinator(), Limits: job.GetLimits(), Options: job.GetOptions(),
		}
		if job.GetJson() != "" {
			info.Payload = &fairlanev1.Job_Json{Json: job.GetJson()}
		} else if job.GetPayload() != nil {
			info.Payload = &fairlanev1.Job_Data{Data: slices.Clone(job.GetData())}
		}
		c.saved.children, res.Ids = append(c.saved.children, info), append(res.Ids, id)
	}
	return res, nil
}

func (c cluster) ListCheckpoints(_ context.Context, req *fairlanev1.ListCheckpointsRequest) (*fairlanev1.ListCheckpointsResponse, error) {
	c.saved.mu.Lock()
	defer c.saved.mu.Unlock()
	res := &fairlanev1.ListCheckpointsResponse{}
	if req.GetName() == "" {
		res.Checkpoints = slices.Concat(c.saved.list, c.saved.stepErrors)
		for _, w := range c.saved.waits {
			res.Checkpoints = append(res.Checkpoints, &fairlane.Checkpoint{
				Type: fairlanev1.CheckpointType_CHECKPOINT_TYPE_WAIT, Name: w.GetName(),
				Number: w.number, Order: w.order, After: w.GetAfter(), Parent: w.GetParent(), IdleMs: w.GetIdleMs(),
			})
		}
	} else if checkpoint := c.saved.find(key{req.GetType(), req.GetName()}); checkpoint != nil {
		res.Checkpoints = []*fairlane.Checkpoint{checkpoint}
	}
	return res, nil
}

func (c cluster) ListPrerequisites(_ context.Context, req *fairlanev1.ListPrerequisitesRequest) (*fairlanev1.ListPrerequisitesResponse, error) {
	c.saved.mu.Lock()
	defer c.saved.mu.Unlock()
	res := &fairlanev1.ListPrerequisitesResponse{}
	for _, id := range req.GetChildIds() {
		if i := id - firstChildID; i < uint64(len(c.saved.children)) {
			child := c.saved.child(int(i))
			child.Payload = nil
			res.Jobs = append(res.Jobs, child)
		}
	}
	return res, nil
}
