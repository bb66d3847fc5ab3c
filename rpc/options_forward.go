package rpc

import (
	"cmp"
	"context"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// checkForwardable refuses a request with fields that the leader would silently drop, because it
// runs an older release. That happens during a rolling upgrade. This node's state may predate the
// leader's upgrade, so only the leader's own word is final.
func (s *server) checkForwardable(ctx context.Context, leader *peer, request any) (outcome, error) {
	needs := versionNeeded(request)
	if needs == 0 {
		return answered, nil
	}
	id, _, _ := s.lead.Leader()
	var rules uint32
	s.node.View(func(m *fsm.Machine) {
		for _, node := range m.Nodes() {
			if node.GetId() == id {
				rules = node.GetRules()
			}
		}
	})
	if rules >= needs {
		return answered, nil
	}
	ctx, cancel := context.WithTimeout(access.With(ctx, nil), lookTime)
	defer cancel()
	said, err := leader.Introduce(ctx, &v1.IntroduceRequest{})
	if code := connect.CodeOf(err); err != nil && code != connect.CodeUnimplemented && code != connect.CodeNotFound { // The oldest nodes lack the method.
		return notExecuted, err
	}
	if rules = cmp.Or(said.GetRules(), rules); rules >= needs {
		return answered, nil
	}
	return answered, rpcerr.New(rpcerr.ClusterTooOld, "needs", number(uint64(needs)), "rules", number(uint64(rules)), "lowest", id)
}

// versionNeeded returns the format version of the first release that understands a request, or 0 if
// all do.
func versionNeeded(request any) uint32 {
	needs := uint32(compat.Version)
	if _, ok := request.(*v1.WaitResultsRequest); ok {
		needs = waitResultsVersion
	} else if _, ok := request.(*v1.ListKindsRequest); ok {
		needs = listKindsVersion
	} else if usesTimeline(request) {
		needs = compat.TimelineVersion
	} else if addsLimit(request) {
		needs = fsm.AddLimitRules
	} else if r, ok := request.(*v1.SetQueueRequest); ok && len(r.GetUnset()) > 0 {
		needs = compat.UnsetVersion
	} else if r, ok := request.(*v1.SetQueueRequest); ok && compat.SetsColdStart(r.GetSettings()) {
		needs = compat.ColdStartVersion
	} else if r, ok := request.(*v1.SetSettingsRequest); ok && compat.SetsKeyLifetime(r.GetSettings()) {
		needs = compat.KeyLifetimeVersion
	} else if r, ok := request.(*v1.SetSettingsRequest); ok && compat.SetsCertificates(r.GetSettings()) {
		needs = compat.CertificatesVersion
	} else if r, ok := request.(interface{ GetFilter() *v1.JobFilter }); ok && compat.ByFinishTime(r.GetFilter()) {
		needs = compat.FinishTimeVersion
	} else if r, ok := request.(*v1.PutKeyRequest); ok && r.GetKey().GetAllowChildren() {
		needs = fsm.AllowChildrenRules
	} else if r, ok := request.(*v1.PutKeyRequest); ok && r.GetKey().GetAllowPause() {
		needs = fsm.TeamPauseRules
	} else if usesRepair(request) || usesResume(request) {
		needs = max(fsm.RepairRules, fsm.ResumeRules)
	} else if !hasNewFields(request) {
		return 0
	}
	return needs
}

// usesTimeline reports whether a request uses a field that came with compat.TimelineVersion.
func usesTimeline(request any) bool {
	switch r := request.(type) {
	case *v1.RetryRequest:
		return r.GetFromStep() != "" || r.GetDryRun() && !r.GetRepair()
	case *v1.SetQueueRequest:
		return compat.TimelineSetting(r.GetSettings()) != ""
	case interface{ GetFilter() *v1.JobFilter }:
		return compat.TimelineFilter(r.GetFilter()) != ""
	}
	return false
}

func addsLimit(request any) bool {
	r, ok := request.(interface{ GetUpdate() *v1.JobUpdate })
	return ok && r.GetUpdate().GetAddLimit() != ""
}

// usesResume reports whether a request uses a method or a field that came with fsm.ResumeRules.
func usesResume(request any) bool {
	switch r := request.(type) {
	case *v1.SaveCheckpointsRequest, *v1.EnqueueChildrenRequest, *v1.SignalJobRequest, *v1.ListCheckpointsRequest:
		return true
	case *v1.ListPrerequisitesRequest:
		return r.GetChildren()
	case *v1.FinishRequest:
		return r.GetSuspend() != nil
	}
	retry, isRetry := request.(retryRequest)
	selects, hasFilter := request.(interface{ GetFilter() *v1.JobFilter })
	return isRetry && retry.GetFresh() || hasFilter && selects.GetFilter().GetParent() != 0
}

// usesRepair reports whether a request uses a field that came with fsm.RepairRules.
func usesRepair(request any) bool {
	links := func(job *v1.NewJob) bool {
		o := job.GetOptions()
		return o != nil && (len(o.AfterPositions) > 0 || o.Callback != nil)
	}
	switch r := request.(type) {
	case *v1.EnqueueRequest:
		return links(r.GetJob())
	case *v1.EnqueueManyRequest:
		return slices.ContainsFunc(r.GetJobs(), links)
	case *v1.ListPrerequisitesRequest:
		return r.GetDependents()
	case interface{ GetRepair() bool }:
		return r.GetRepair()
	}
	return false
}

// hasNewFields reports whether a request uses a field that came with compat.Version.
func hasNewFields(request any) bool {
	newJob := func(job *v1.NewJob) bool {
		return job.GetAffinity() != "" || job.GetOptions() != nil && compat.NewOption(job.GetOptions()) != ""
	}
	switch r := request.(type) {
	case *v1.EnqueueRequest:
		return newJob(r.GetJob())
	case *v1.EnqueueManyRequest:
		return slices.ContainsFunc(r.GetJobs(), newJob)
	case *v1.PutScheduleRequest:
		return newJob(r.GetSchedule().GetJob())
	case *v1.SetQueueRequest:
		return compat.NewOption(r.GetSettings()) != "" || r.GetSettings().GetMode() == v1.QueueMode_QUEUE_MODE_SHARE
	case *v1.SetSettingsRequest:
		return compat.NewOption(r.GetSettings()) != "" || r.GetSettings().GetDefaultMode() == v1.QueueMode_QUEUE_MODE_SHARE
	case limitRequest, *v1.ListLimitsRequest, *v1.ListSharesRequest, *v1.SetUserRequest:
		return true
	case *v1.UpdateJobRequest, *v1.UpdateManyRequest, *v1.RetryWithPayloadRequest, *v1.DeleteJobRequest, *v1.DeleteManyRequest,
		*v1.ListAttemptsRequest, *v1.SealBatchRequest, *v1.ListPrerequisitesRequest:
		return true
	case interface{ GetFilter() *v1.JobFilter }:
		return compat.NewFilter(r.GetFilter()) != ""
	case *v1.RegisterRequest:
		return r.GetMemoryBytes() > 0 || len(r.GetResources()) > 0
	case *v1.PutKeyRequest:
		return r.GetKey().GetPrefix() != "" || proto.Size(r.GetKey().GetQuota()) > 0
	}
	return false
}
