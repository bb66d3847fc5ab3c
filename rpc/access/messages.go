package access

import v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"

// messages that a node answers with, each once. Those of streams are here too.
var messages = []entry{
	// Jobs. Who changes a job owns it, or the machine refused.
	whole[v1.OpenSessionResponse](), whole[v1.EnqueueResponse](), whole[v1.EnqueueManyResponse](), whole[v1.CancelResponse](), whole[v1.RetryResponse](),
	whole[v1.CancelManyResponse](), whole[v1.RetryManyResponse](),
	whole[v1.UpdateJobResponse](), whole[v1.UpdateManyResponse](), whole[v1.RetryWithPayloadResponse](),
	whole[v1.DeleteJobResponse](), whole[v1.DeleteManyResponse](), whole[v1.SealBatchResponse](),
	whole[v1.ListPrerequisitesResponse](),                              // its handler redacts, because that depends on the request
	whole[v1.SignalJobResponse](), whole[v1.ListCheckpointsResponse](), // refused for the jobs of others
	whole[v1.WaitResultsResponse](), // its handler redacts, because a result does not name its user
	whole[v1.ListKindsResponse](),   // its handler selects, because a kind does not name its users
	part(exportJobsResponse),
	part(listFailuresResponse),
	part(getResponse), part(waitResponse), part(listResponse), part(whyResponse), part(watchJobResponse),
	whole[v1.StreamOutputResponse](), whole[v1.ListAttemptsResponse](), // refused for the jobs of others

	// Workers. What a worker gets is its own.
	whole[v1.RegisterResponse](), whole[v1.WorkResponse](), whole[v1.ClaimResponse](), whole[v1.FinishResponse](), whole[v1.ReleaseResponse](),
	whole[v1.HeartbeatResponse](), whole[v1.AppendOutputResponse](), whole[v1.WatchClaimsResponse](), whole[v1.DrainResponse](), whole[v1.DeregisterResponse](),
	whole[v1.SaveCheckpointsResponse](), whole[v1.AwaitStepsResponse](), whole[v1.EnqueueChildrenResponse](),
	part(listWorkersResponse),

	// Queues. Their names, settings and counts are everybody's; the handlers leave out those without the caller's prefix.
	whole[v1.ListQueuesResponse](), whole[v1.GetQueueResponse](), whole[v1.WatchQueueResponse](),
	part(listQueueUsersResponse), part(previewOrderResponse), part(listSharesResponse),
	whole[v1.PauseQueueResponse](), whole[v1.ResumeQueueResponse](), // for a key with allow_pause
	unseen[v1.SetQueueResponse](), unseen[v1.DeleteQueueResponse](),

	// Schedules and coordinators.
	whole[v1.PutScheduleResponse](), whole[v1.DeleteScheduleResponse](), whole[v1.PauseScheduleResponse](), whole[v1.ResumeScheduleResponse](),
	whole[v1.TriggerScheduleResponse](), whole[v1.BackfillScheduleResponse](),
	part(getScheduleResponse), part(listSchedulesResponse),
	whole[v1.ListTicksResponse](), whole[v1.PreviewScheduleResponse](), // refused for the schedules of others
	whole[v1.ListCoordinatorsResponse](), // lists own ones
	part(getCoordinatorResponse),

	// Keys.
	whole[v1.WhoAmIResponse](),
	unseen[v1.PutKeyResponse](), unseen[v1.RotateKeyResponse](), unseen[v1.RevokeKeyResponse](), unseen[v1.ListKeysResponse](),
	unseen[v1.ListKeylessResponse](), unseen[v1.ListAuditResponse](),

	// Limits.
	part(getLimitResponse), part(listLimitsResponse),
	unseen[v1.SetLimitResponse](), unseen[v1.PauseLimitResponse](), unseen[v1.ResumeLimitResponse](), unseen[v1.DeleteLimitResponse](),

	// Users and usage.
	unseen[v1.SetUserResponse](), unseen[v1.ListUsersResponse](), unseen[v1.GetUsageResponse](),

	// Events.
	part(watchEventsResponse),

	// The cluster.
	part(listAlertsResponse), whole[v1.ListLeaderChangesResponse](), // names own schedules
	whole[v1.WaitLeaderResponse](),
	whole[v1.GetHistoryResponse](), // of the queues with the caller's prefix
	part(statusResponse), part(listNodesResponse), whole[v1.GetSettingsResponse](), part(explainIndexResponse),
	unseen[v1.SetSettingsResponse](), unseen[v1.CheckpointResponse](), unseen[v1.DigestResponse](), unseen[v1.VerifyResponse](),
	unseen[v1.RemoveNodeResponse](), unseen[v1.PromoteNodeResponse](), unseen[v1.DemoteNodeResponse](), unseen[v1.TransferLeadershipResponse](),
	unseen[v1.LeaveResponse](), unseen[v1.SetClockResponse](), unseen[v1.SetLogLevelResponse](), unseen[v1.ReadLogResponse](),
	unseen[v1.RecordTraceResponse](),

	// Between nodes.
	between[v1.JoinResponse](), between[v1.ReadIndexResponse](), between[v1.IntroduceResponse](), between[v1.ConfirmBootstrapResponse](), between[v1.UseKeysResponse](), between[v1.KeepSessionResponse](),
	between[v1.AddAuditEntryResponse](),
}
