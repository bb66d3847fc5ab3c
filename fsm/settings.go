package fsm

import (
	"google.golang.org/protobuf/proto"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

func defaultSettings() *logv1.Settings {
	return &logv1.Settings{
		DefaultMode: logv1.Mode_MODE_ROUND_ROBIN.Enum(), MultiUser: proto.Bool(true), CreateQueues: proto.Bool(true),
		Limits: &logv1.Limits{
			LeaseMs: proto.Int64(defaultLeaseMs), HeartbeatMs: proto.Int64(defaultHeartbeatMs),
			MaxAttempts: proto.Int32(defaultMaxAttempts), BackoffFirstMs: proto.Int64(defaultFirstBackoffMs),
			BackoffFactorPercent: proto.Int32(defaultBackoffFactorPercent), BackoffMostMs: proto.Int64(defaultMaxBackoffMs),
			OnTimeout: logv1.OnTimeout_ON_TIMEOUT_RETRY.Enum(), MaxRunMs: proto.Int64(0), ExclusionWindowMs: proto.Int64(defaultExclusionWindowMs),
		},
		RetentionMs: proto.Int64(defaultRetentionMs), RetentionJobs: proto.Int64(defaultRetentionJobs), MaxRunningPerUser: proto.Int64(0),
		MaxStateBytes: proto.Int64(defaultMaxStateBytes), MaxJobs: proto.Int64(defaultMaxJobs), MaxSessions: proto.Int64(defaultMaxSessions),
		MaxQueues: proto.Int64(defaultMaxQueues), MaxUsers: proto.Int64(defaultMaxUsers), MaxIdempotencyKeys: proto.Int64(defaultMaxIdempotencyKeys),
	}
}

// setSettings changes the settings that are present.
func (m *machine) setSettings(s *logv1.Settings, res *logv1.Result) {
	if res.Refusal = m.checkSettings(s); res.Refusal != nil {
		return
	}
	merged := proto.CloneOf(m.settings)
	if s != nil {
		proto.Merge(merged, s)
	}
	if merged.GetDefaultMode() == logv1.Mode_MODE_UNSPECIFIED {
		merged.DefaultMode = logv1.Mode_MODE_ROUND_ROBIN.Enum()
	}
	if merged.GetLimits().GetOnTimeout() == logv1.OnTimeout_ON_TIMEOUT_UNSPECIFIED {
		merged.Limits.OnTimeout = logv1.OnTimeout_ON_TIMEOUT_RETRY.Enum()
	}
	if merged.GetAuth() != m.settings.GetAuth() || merged.GetCertificatesNeedKey() != m.CertificatesNeedKey() {
		m.batch.out.KeysChanged = true
	}
	m.settings = merged
	m.applySettings()
	m.event(Event{Kind: SettingsChanged})
	if m.batch.rules >= 7 {
		m.record("set_settings", settingsOf(s.ProtoReflect(), "")...)
	}
	res.Value = &logv1.Result_Settings{Settings: &logv1.SettingsResult{Settings: merged}}
}

// applySettings brings everything that is derived from the settings in line with them.
func (m *machine) applySettings() {
	m.board.SetDefaultMode(m.defaultMode())
	m.queues.Scan(func(_ string, rec *logv1.QueueRecord) bool {
		m.applyQueue(rec)
		return true
	})
	for _, name := range sortedKeys(m.userLive) {
		if m.gateUser(name, m.userLive[name]) && m.board.Waiting() > 0 {
			m.batch.out.Rescan = true
		}
	}
	m.sessions.Scan(func(id uint64, _ *session) bool {
		m.indexSession(m.live[id])
		return true
	})
}

// A limit of a job is its own, else its queue's, else the cluster's. It is looked up when it is needed, so a change holds at once for all
// jobs that are not yet claimed; lease and run limit of a claim stay as they were at the claim.

// limits are where a limit of a job may stand; the first that has it counts. The cluster's have all. The queue's ceilings cap them.
type limits struct {
	ofJob, ofCluster *logv1.Limits // not an array, which Go would not pass in registers
	queue            *logv1.QueueSettings
	rules            uint32
}

func (m *machine) limitsOf(j *logv1.Job) limits {
	return limits{j.Limits, m.settings.GetLimits(), m.queueRecord(j.Queue).GetSettings(), m.rules}
}

// inherited returns the first value that is set, else the fallback.
func inherited(fallback int64, values ...*int64) int64 {
	for _, v := range values {
		if v != nil {
			return *v
		}
	}
	return fallback
}

// capped applies a ceiling. For both numbers, 0 means no limit.
func capped[T int32 | int64](value, ceiling T) T {
	if ceiling > 0 && (value == 0 || value > ceiling) {
		return ceiling
	}
	return value
}

func pick[T any](l limits, field func(*logv1.Limits) *T) (found T) {
	for _, one := range []*logv1.Limits{l.ofJob, l.queue.GetLimits(), l.ofCluster} {
		if one != nil {
			if v := field(one); v != nil {
				return *v
			}
		}
	}
	return found
}

func leaseField(l *logv1.Limits) *int64      { return l.LeaseMs }
func heartbeatField(l *logv1.Limits) *int64  { return l.HeartbeatMs }
func backoffField(l *logv1.Limits) *int64    { return l.BackoffFirstMs }
func maxBackoffField(l *logv1.Limits) *int64 { return l.BackoffMostMs }
func maxRunField(l *logv1.Limits) *int64     { return l.MaxRunMs }
func attemptsField(l *logv1.Limits) *int32   { return l.MaxAttempts }
func factorField(l *logv1.Limits) *int32     { return l.BackoffFactorPercent }

// outranks reports whether an option is set at a more specific level than the option that bounds it,
// which must then yield. The cluster stores every option, so there the bound counts as not set while
// it has its built-in value.
func (l limits) outranks(option, bound func(*logv1.Limits) *int64, builtIn int64) bool {
	if l.rules < formatBounds {
		return false
	}
	for _, level := range []*logv1.Limits{l.ofJob, l.queue.GetLimits()} {
		if level != nil && (option(level) != nil || bound(level) != nil) {
			return bound(level) == nil
		}
	}
	return *bound(l.ofCluster) == builtIn
}

func (l limits) lease() int64 { return capped(l.leaseWithoutCeiling(), l.queue.GetLeaseCeilingMs()) }

func (l limits) leaseWithoutCeiling() int64 {
	lease, needed := pick(l, leaseField), heartbeatsInLease*pick(l, heartbeatField)
	if needed > lease && l.outranks(heartbeatField, leaseField, defaultLeaseMs) {
		return min(needed, mostMillis)
	}
	return lease
}

func (l limits) maxBackoff() int64 {
	first, most := pick(l, backoffField), pick(l, maxBackoffField)
	if first > most && l.outranks(backoffField, maxBackoffField, defaultMaxBackoffMs) {
		return first
	}
	return most
}

func (l limits) firstBackoff() int64 { return min(pick(l, backoffField), l.maxBackoff()) }

// heartbeat fits into the lease three times, also when the lease is the queue's and the heartbeat the cluster's.
func (l limits) heartbeat() int64 {
	return min(pick(l, heartbeatField), l.lease()/heartbeatsInLease)
}

func (l limits) maxAttempts() int32 {
	return capped(pick(l, attemptsField), l.queue.GetMaxAttemptsCeiling())
}

func (l limits) maxRun() int64 {
	return capped(pick(l, maxRunField), l.queue.GetMaxRunCeilingMs())
}

func (l limits) startWithin() int64 {
	return pick(l, func(l *logv1.Limits) *int64 { return l.StartWithinMs })
}

// priority is that of a new job which asks for this one.
func (l limits) priority(asked int32) int32 {
	if l.queue == nil || l.queue.PriorityCeiling == nil {
		return asked
	}
	return min(asked, l.queue.GetPriorityCeiling())
}

func (m *machine) windowOf(j *logv1.Job) int64 {
	return pick(m.limitsOf(j), func(l *logv1.Limits) *int64 { return l.ExclusionWindowMs })
}

func (m *machine) onTimeout(j *logv1.Job) logv1.OnTimeout {
	return pick(m.limitsOf(j), func(l *logv1.Limits) *logv1.OnTimeout { return l.OnTimeout })
}
