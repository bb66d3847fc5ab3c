package fairlane

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func (c *claim) newResumption() *resumption {
	l := c.lane.session
	r := newResumption(c.ctx, l.client, claimCheckpoints{c}, &c.raw.JobMeta)
	r.session, r.lease, r.unread, r.mayWait = l.ctx, c.lease, c.resume.stored, c.resume.unfinishedChildren
	r.claim, r.logger = c, l.logger
	r.noteEnded(l.children.take(r.job))
	return r
}

// claimCheckpoints sends an attempt's requests with its session and fencing token, and stops the
// handler if a response says that it must.
type claimCheckpoints struct{ claim *claim }

func (c claimCheckpoints) SaveCheckpoints(ctx context.Context, req *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error) {
	req.Session, req.Fence = c.claim.lane.session.id, c.claim.fence
	res, err := sendForClaim(ctx, c.claim, (*node).SaveCheckpoints, req)
	if res.GetCancelled() {
		c.claim.cancel(ErrCancelled)
	}
	return res, err
}

func (c claimCheckpoints) EnqueueChildren(ctx context.Context, req *fairlanev1.EnqueueChildrenRequest) (*fairlanev1.EnqueueChildrenResponse, error) {
	req.Session, req.Fence = c.claim.lane.session.id, c.claim.fence
	return sendForClaim(ctx, c.claim, (*node).EnqueueChildren, req)
}

func (c claimCheckpoints) ListCheckpoints(ctx context.Context, req *fairlanev1.ListCheckpointsRequest) (*fairlanev1.ListCheckpointsResponse, error) {
	req.Fence = c.claim.fence
	return sendForClaim(ctx, c.claim, (*node).ListCheckpoints, req)
}

func (c claimCheckpoints) ListPrerequisites(ctx context.Context, req *fairlanev1.ListPrerequisitesRequest) (*fairlanev1.ListPrerequisitesResponse, error) {
	return sendForClaim(ctx, c.claim, (*node).ListPrerequisites, req)
}

// jobCancelled is the cluster's reason for rejecting a request of a cancelled job.
const jobCancelled Reason = "JOB_CANCELLED"

func sendForClaim[Req, Res any](ctx context.Context, c *claim, method service[Req, Res], req *Req) (*Res, error) {
	l := c.lane.session
	ctx, cancel := until(ctx, l.ctx)
	defer cancel()
	k := &call{client: l.client, limit: attemptLimit, harmless: true}
	if poll, ok := any(req).(*fairlanev1.AwaitStepsRequest); ok {
		k.limit += time.Duration(poll.GetWaitMs()) * time.Millisecond
	}
	answer, streamed, err := l.carryResumeCall(ctx, k, req)
	res, _ := answer.(*Res)
	if !streamed {
		res, err = do(ctx, k, method, func(bool) *Req { return req })
	}
	if err == nil {
		return res, nil
	}
	l.sessionEnd(err)
	switch e, _ := errors.AsType[*Error](err); {
	case e != nil && e.status == connect.CodeUnimplemented:
		return nil, repairTooOld("a resumable job")
	case e != nil && e.Reason == ErrClaimLost: // not the cause of ctx, which an outage sets while the claim lives on
		l.lost(c, l.lossOf(c))
	case errors.Is(err, jobCancelled):
		c.cancel(ErrCancelled)
		return nil, ErrCancelled
	}
	return nil, err
}

// carryResumeCall sends a save or children over the stream, if that is possible.
func (l *workerSession) carryResumeCall(ctx context.Context, k *call, request any) (response any, streamed bool, err error) {
	if err := context.Cause(ctx); err != nil {
		return nil, false, err
	}
	e := l.streamCall(k)
	switch req := request.(type) {
	case *fairlanev1.SaveCheckpointsRequest:
		e.call.Call = &fairlanev1.WorkCall_Save{Save: req}
	case *fairlanev1.EnqueueChildrenRequest:
		e.call.Call = &fairlanev1.WorkCall_Children{Children: req}
	default:
		return nil, false, nil
	}
	e.resumes, e.bytes = true, smallCall+proto.Size(&e.call)
	answer, streamed, err := l.callStream.carry(ctx, e)
	if save := answer.GetSave(); save != nil {
		return save, streamed, err
	}
	return answer.GetChildren(), streamed, err
}

// until returns a context that is also done when other is.
func until(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// saveCosts reports the costs of attempts that are about to be released, because a release has no
// cost. It is best effort: an older cluster cannot store them.
func (l *workerSession) saveCosts(claims ...*claim) {
	var saves sync.WaitGroup
	for _, c := range claims {
		if c.actual.Load() == nil {
			continue
		}
		saves.Go(func() {
			ctx, cancel := context.WithTimeout(l.ctx, goodbyeLimit)
			defer cancel()
			if err := c.raw.resumption().send(ctx, &fairlanev1.SaveCheckpointsRequest{}, nil); err != nil {
				l.logger.Debug("cannot report the cost of a released attempt", "job", c.raw.ID, "err", err)
			}
		})
	}
	saves.Wait()
}

// offlineClient encodes values for a job that no worker runs. It cannot send requests.
func offlineClient() *Client { return &Client{clock: newMachineClock()} }

// noCluster serves a job that was built by hand. It stores nothing.
type noCluster struct{}

var errNoWorker = errors.New("fairlane: children, signals and sleeps need a job that a worker runs; in a test, use fairlanetest.Resume")

func (noCluster) SaveCheckpoints(context.Context, *fairlanev1.SaveCheckpointsRequest) (*fairlanev1.SaveCheckpointsResponse, error) {
	return &fairlanev1.SaveCheckpointsResponse{}, nil
}

func (noCluster) EnqueueChildren(context.Context, *fairlanev1.EnqueueChildrenRequest) (*fairlanev1.EnqueueChildrenResponse, error) {
	return nil, errNoWorker
}

func (noCluster) ListCheckpoints(context.Context, *fairlanev1.ListCheckpointsRequest) (*fairlanev1.ListCheckpointsResponse, error) {
	return nil, errNoWorker
}

func (noCluster) ListPrerequisites(context.Context, *fairlanev1.ListPrerequisitesRequest) (*fairlanev1.ListPrerequisitesResponse, error) {
	return nil, errNoWorker
}
