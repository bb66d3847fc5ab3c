package rpc

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/access"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
	"github.com/fairlane-scheduler/fairlane/rpc/internal/convert"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// status is what this node knows.
func (s *server) status(ctx context.Context, _ *v1.StatusRequest) (*v1.StatusResponse, error) {
	status := s.node.Status()
	out := &v1.StatusResponse{
		NodeId: status.ID, Role: status.Role, Term: status.Term, LeaderId: status.LeaderID,
		LastIndex: status.LastIndex, CommitIndex: status.CommitIndex, AppliedIndex: status.AppliedIndex,
		Version: s.version, Revision: s.revision, LogStore: status.LogStore, NotReady: s.notReady(status),
		Rules: status.Rules, ClusterRules: status.ClusterRules,
		ClusterId: status.ClusterID, ClusterName: status.ClusterName,
		RaftAddress: status.RaftAddress, ApiAddress: status.APIAddress, GossipAddress: status.GossipAddress,
		Voter: status.Voter, NotLeading: status.NotLeading, GossipKeys: status.GossipKeys,
		ClockMs: time.Now().UnixMilli(), ClockOffsetMs: status.ClockOffset.Milliseconds(), ClockKnown: status.ClockKnown,
		Disk: diskAnswer(status.Disk), StartedMs: instantMillis(status.Started),
		ConfigurationIndex: status.ConfigurationIndex, SnapshotIndex: status.SnapshotIndex,
		LogLevel: levelWord(s.log.GetLevel()), AwaitingRestore: s.awaitsRestore(),
	}
	if backups, automatic := s.node.Backups(); automatic {
		out.Backups = &v1.AutomaticBackups{LastMs: instantMillis(backups.LastSuccess), IntervalMs: s.node.BackupInterval().Milliseconds()}
	}
	if s.certs != nil {
		info := s.certs.Info()
		out.Certificate = &v1.Certificate{Subject: info.Subject, Roles: info.Roles, NotAfterMs: info.NotAfter.UnixMilli(), ExpiringCa: info.ExpiringCA}
	}
	if access.From(ctx).SeesAll() {
		out.KeylessCertificates = s.certUse.Names()
	}
	for _, member := range status.Members {
		out.Members = append(out.Members, memberAnswer(member))
	}
	caughtUp := s.node.CaughtUp()
	s.node.View(func(m *fsm.Machine) {
		out.Epoch = uint64(m.Epoch())
		out.StateMs, _ = m.Clocks()
		if caughtUp { // else they would be those of long ago
			out.Totals = totalsAnswer(m.Totals(), m.Queues())
			c := access.From(ctx)
			seen := sumOfLoads(slices.DeleteFunc(m.QueueLoads(), func(q fsm.QueueLoad) bool { return !c.SeesName(q.Name) }))
			if all := out.Totals.Jobs; c.Prefix() == "" { // it includes the finished jobs of deleted queues
				all.Retrying, all.FailedRetried, all.TimedOutRetried = seen.Retrying, seen.FailedRetried, seen.TimedOutRetried
			} else {
				out.Totals.Jobs = seen
			}
			out.Totals.Own = ownCounts(ctx, m, "")
		}
	})
	return out, nil
}

// diskAnswer is unset as long as nothing was measured.
func diskAnswer(d raftstore.DiskStatus) *v1.Disk {
	if d == (raftstore.DiskStatus{}) {
		return nil
	}
	return &v1.Disk{
		Writes: d.Writes, P50Us: d.P50.Microseconds(), P99Us: d.P99.Microseconds(), MaxUs: d.Max.Microseconds(),
		FreeBytes: d.FreeBytes, TotalBytes: d.OfBytes, Shortage: d.Shortage, Slow: d.Slow,
	}
}

// askShortage returns why a member has too little disk space for new jobs. A node of an older
// version never reports a shortage.
func (s *server) askShortage(ctx context.Context, member cluster.Member) (string, error) {
	p, err := s.memberPeer(member)
	if err != nil {
		return "", err
	}
	status, err := p.Status(ctx, &v1.StatusRequest{})
	if err == nil && status.GetNodeId() != member.ID {
		err = fmt.Errorf("node %s responds at the address of node %s", status.GetNodeId(), member.ID)
	}
	return status.GetDisk().GetShortage(), err
}

// instantMillis of Unix time; 0: not known.
func instantMillis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// totalsAnswer of the whole cluster; the jobs by state are the sum over the queues.
func totalsAnswer(t fsm.Totals, queues []*logv1.Queue) *v1.Totals {
	jobs := &v1.QueueCounts{}
	for _, queue := range queues {
		c := queue.GetCounts()
		jobs.Scheduled += c.GetScheduled()
		jobs.Pending += c.GetPending()
		jobs.Running += c.GetRunning()
		jobs.Succeeded += c.GetSucceeded()
		jobs.Failed += c.GetFailed()
		jobs.TimedOut += c.GetTimedOut()
		jobs.Cancelled += c.GetCancelled()
	}
	return &v1.Totals{
		Jobs: jobs, Sessions: uint64(t.Sessions), Workers: uint64(t.Workers), Claims: uint64(t.Claims), Users: uint64(t.Users),
		StateBytes: uint64(t.Bytes), Enqueued: t.Enqueued, Claimed: t.Claimed, Finished: t.Finished,
	}
}

func (s *server) getSettings(_ context.Context, _ *v1.GetSettingsRequest) (*v1.GetSettingsResponse, error) {
	out := &v1.GetSettingsResponse{}
	s.node.View(func(m *fsm.Machine) {
		out.Settings = convert.SettingsAnswer(m.Settings())
		out.Index = m.AppliedIndex()
	})
	return out, nil
}

func checkSetSettings(r *v1.SetSettingsRequest) error {
	var f fields
	s := r.GetSettings()
	if s == nil {
		f.wrong("settings", "missing", "specify the settings to change")
		return f.result()
	}
	f.ownOptions("settings", options.Cluster, s)
	f.nestedOptions("settings", options.Cluster, s)
	return f.result()
}

// setSettings on this node, which leads. Who sets auth needs the right to manage keys: with it off, anybody could make one.
func (s *server) setSettings(ctx context.Context, r *v1.SetSettingsRequest) (*v1.SetSettingsResponse, error) {
	settings := convert.SettingsFrom(r.GetSettings())
	if caller := access.From(ctx); adminSetting(settings) != "" && caller != nil && caller.Roles&access.Admins == 0 {
		values := []string{"method", "SetSettings with " + adminSetting(settings), "role", access.Admin.String()}
		if caller.Roles != access.Nobody {
			values = append(values, "roles", caller.Roles.String())
		}
		return nil, rpcerr.New(rpcerr.NotPermitted, values...)
	}
	result, err := s.propose(ctx, &logv1.Command{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: settings}}})
	if err != nil {
		return nil, err
	}
	out := &v1.SetSettingsResponse{Settings: convert.SettingsAnswer(result.GetSettings().GetSettings()), Position: convert.PositionOf(result)}
	if settings.GetAuth() == logv1.Auth_AUTH_ON && !s.hasAdminKey() {
		out.Warnings = append(out.Warnings, "no API key has the admin role: until you create one, manage keys on a node's machine through the socket admin.sock in its data directory")
	}
	if settings.GetCertificatesNeedKey() && result.GetSettings().GetSettings().GetAuth() != logv1.Auth_AUTH_ON {
		out.Warnings = append(out.Warnings, "certificates_need_key has no effect until auth is on: run fairlane auth on")
	}
	return out, nil
}

// adminSetting names a setting in s that only admins can change, or returns "".
func adminSetting(s *logv1.Settings) string {
	switch {
	case s.Auth != nil:
		return "auth"
	case s.CertificatesNeedKey != nil:
		return "certificates_need_key"
	}
	return ""
}

func (s *server) hasAdminKey() (found bool) {
	s.node.View(func(m *fsm.Machine) {
		m.Keys("", func(key *logv1.ApiKey) bool {
			found = slices.Contains(key.GetRoles(), logv1.Role_ROLE_ADMIN) && !m.KeyEnded(key)
			return !found
		})
	})
	return found
}

// checkpoint logs a marker, at which every node keeps a digest of its state. A second marker is a marker.
var checkpoint = logged(nil, checkpointCommand, nil, checkpointResponse, (*peer).Checkpoint, always)

func checkpointCommand(*v1.CheckpointRequest) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_Checkpoint{Checkpoint: &logv1.Checkpoint{}}}
}

func checkpointResponse(_ *v1.CheckpointRequest, result *logv1.Result) (*v1.CheckpointResponse, error) {
	return &v1.CheckpointResponse{Index: result.GetIndex()}, nil
}

func checkDigest(r *v1.DigestRequest) error {
	var f fields
	f.check(r.GetIndex() != 0, "index", "missing", "specify the index that Checkpoint returned")
	f.between("wait_ms", r.GetWaitMs(), 0, maxWaitMs, "ms")
	return f.result()
}

func (s *server) digest(ctx context.Context, r *v1.DigestRequest) (*v1.DigestResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.GetWaitMs())*time.Millisecond+time.Second)
	defer cancel()
	digest, err := s.node.Digest(ctx, r.GetIndex())
	if errors.Is(err, cluster.ErrNoDigest) {
		return nil, rpcerr.New(rpcerr.NoDigest, "node_id", s.node.ID(), "index", number(r.GetIndex()))
	}
	if err != nil {
		return nil, s.failure(err)
	}
	return &v1.DigestResponse{Index: r.GetIndex(), Digest: hex.EncodeToString(digest[:]), NodeId: s.node.ID()}, nil
}

// setClock sets the cluster's clock back to that of the leader, which its neighbours have checked.
func (s *server) setClock(ctx context.Context, _ *v1.SetClockRequest) (*v1.SetClockResponse, error) {
	before := s.clusterClock()
	own := s.node.Introduction().ClockMillis
	if before <= own {
		return nil, rpcerr.New(rpcerr.ClockNotAhead, "cluster_ms", decimal(before), "leader_ms", decimal(own),
			"cluster", explain.Instant(before), "leader", explain.Instant(own))
	}
	_, err := s.propose(ctx, &logv1.Command{Op: &logv1.Command_SetClock{SetClock: &logv1.SetClock{NowMs: own}}})
	if err != nil {
		return nil, err
	}
	return &v1.SetClockResponse{BeforeMs: before, NowMs: s.clusterClock()}, nil
}

// clusterClock is the wall clock of the replicated state, Unix ms.
func (s *server) clusterClock() (wall int64) {
	s.node.View(func(m *fsm.Machine) { wall, _ = m.Clocks() })
	return wall
}

func checkSetLogLevel(r *v1.SetLogLevelRequest) error {
	const want = "specify trace, debug, info, warn or error"
	var f fields
	f.requiredText("level", r.GetLevel(), fsm.MaxTextBytes, want)
	level := hclog.LevelFromString(r.GetLevel())
	f.check(level != hclog.NoLevel && level != hclog.Off, "level", strconv.Quote(rpcerr.Shorten(r.GetLevel())), want)
	return f.result()
}

// setLogLevel of this process: raft, gossip and the calls log through one level. It lasts until the process ends.
func (s *server) setLogLevel(ctx context.Context, r *v1.SetLogLevelRequest) (*v1.SetLogLevelResponse, error) {
	level := hclog.LevelFromString(r.GetLevel())
	before := s.log.GetLevel()
	s.log.SetLevel(level)
	if before != level {
		s.log.Warn("log level changed", "from", levelWord(before), "to", levelWord(level))
		s.auditDiagnosis(ctx, "set_log_level", map[string]string{"node_id": s.node.ID(), "level": levelWord(level)})
	}
	return &v1.SetLogLevelResponse{Before: levelWord(before)}, nil
}

// levelWord is empty for a logger that has no level: nothing is logged.
func levelWord(level hclog.Level) string {
	if level == hclog.NoLevel {
		return ""
	}
	return level.String()
}

const (
	// logEntries that ReadLog gives when it is not told how many.
	logEntries = 20
	// maxLogWaitMs for an entry that is not there yet.
	maxLogWaitMs = 30_000
	// maxLogText bytes of words in one answer. The 256 KiB of commands in an entry can be some MiB of words.
	maxLogText = maxPageBytes
)

func checkReadLog(r *v1.ReadLogRequest) error {
	var f fields
	f.between("limit", int64(r.GetLimit()), 0, raftstore.MostLogEntries, "entries (0 means 20)")
	f.between("wait_ms", r.GetWaitMs(), 0, maxLogWaitMs, "ms")
	return f.result()
}

func checkExplainIndex(r *v1.ExplainIndexRequest) error {
	var f fields
	f.check(r.GetIndex() != 0, "index", "missing", "specify the index of a log entry in which a job was claimed")
	return f.result()
}

// explainIndex tells what this node keeps of the claims that one log entry decided.
func (s *server) explainIndex(ctx context.Context, r *v1.ExplainIndexRequest) (*v1.ExplainIndexResponse, error) {
	out := &v1.ExplainIndexResponse{}
	var decisions []*logv1.DecisionRecord
	s.node.View(func(m *fsm.Machine) {
		decisions, out.OldestIndex, out.NewestIndex = m.Decisions(r.GetIndex())
		out.AppliedIndex = m.AppliedIndex()
	})
	if len(decisions) == 0 {
		about := []string{"index", number(r.GetIndex()), "applied", number(out.AppliedIndex)}
		if out.NewestIndex != 0 {
			about = append(about, "oldest", number(out.OldestIndex), "newest", number(out.NewestIndex))
		}
		return nil, rpcerr.New(rpcerr.NoDecision, about...)
	}
	for _, decision := range decisions {
		out.Decisions = append(out.Decisions, explain.Decision(s.hideBypassed(ctx, decision)))
	}
	return out, nil
}
