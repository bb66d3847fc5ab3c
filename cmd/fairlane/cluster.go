package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newClusterCmd(a *app) *cobra.Command {
	cluster := &cobra.Command{Use: "cluster", Short: "Inspect the cluster and manage its members and settings"}
	cluster.AddCommand(newClusterStatusCmd(a), newClusterVerifyCmd(a), newClusterRemoveCmd(a), newClusterPromoteCmd(a), newClusterDemoteCmd(a),
		newClusterTransferCmd(a), newClusterLeaveCmd(a), newClusterLeadersCmd(a), newClusterSetClockCmd(a), newClusterSettingsCmd(a), newClusterUsageCmd(a))
	return cluster
}

func newClusterStatusCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status", Short: "Show the nodes, the leader and job totals", Args: cobra.NoArgs,
		Long: `Show the current status of every node, the leader and job totals. A node that does not respond
within 2 seconds is listed as unreachable. The PROBLEM column explains why a node is unreachable,
not ready or not eligible to lead. The exit status is 3 if the node that you query has no leader.

With -o json, the output is the status of the queried node, with that of every node under "nodes".`,
	}
	self := cmd.Flags().Bool("self", false, "show only the queried node's own view, without contacting the other nodes")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		res, nodes, err := clusterStatus(cmd, a, *self)
		if err != nil {
			return err
		}
		if a.output == outputJSON && !*self {
			err = printJoined(a.out, res, "nodes", &fairlanev1.ListNodesResponse{Nodes: nodes})
		} else {
			err = a.print(res, func(w io.Writer) { statusTable(w, res, nodes, time.Now()) })
		}
		if err == nil && res.GetLeaderId() == "" {
			why := "the node has no leader: a majority of the voters must be running and able to reach each other"
			if len(res.GetMembers()) == 0 {
				why = "the node has not joined a cluster yet: " + res.GetNotReady()
			}
			err = &exitError{exitUnreachable, errors.New(why)}
		}
		return err
	}
	return cmd
}

// clusterStatus asks one node for itself and then for all. A node of a former version cannot do the second.
func clusterStatus(cmd *cobra.Command, a *app, self bool) (*fairlanev1.StatusResponse, []*fairlanev1.NodeReport, error) {
	res, err := call(cmd.Context(), a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	if err != nil || self {
		return res, nil, err
	}
	list, err := call(cmd.Context(), a, clusterOf, fairlanev1connect.ClusterServiceClient.ListNodes, &fairlanev1.ListNodesRequest{})
	if connect.CodeOf(err) == connect.CodeUnimplemented {
		return res, nil, nil
	}
	return res, list.GetNodes(), err
}

func statusTable(w io.Writer, s *fairlanev1.StatusResponse, nodes []*fairlanev1.NodeReport, now time.Time) {
	nodeTable(w, s, nodes, now)
	row(w)
	if s.GetClusterName() != "" {
		row(w, "cluster", strings.TrimSpace(s.GetClusterName()+" "+s.GetClusterId()))
	}
	row(w, "reported by", s.GetNodeId()+" ("+s.GetRole()+")")
	row(w, "term", s.GetTerm())
	row(w, "log", fmt.Sprintf("last %d, committed %d, applied %d (%s)", s.GetLastIndex(), s.GetCommitIndex(), s.GetAppliedIndex(), s.GetLogStore()))
	row(w, "members", fmt.Sprintf("%s, configuration %d", votersText(s.GetMembers()), s.GetConfigurationIndex()))
	row(w, "format version", fmt.Sprintf("%d in use; this node supports up to %d", s.GetClusterRules(), s.GetRules()))
	if t := s.GetTotals(); t != nil { // a node that is catching up does not know them
		totalsRows(w, t)
	}
	if keys := s.GetGossipKeys(); len(keys) > 0 {
		row(w, "gossip keys", strings.Join(keys, ", "))
	}
	if s.GetNotReady() != "" {
		row(w, "not ready", s.GetNotReady())
	}
	if s.GetAwaitingRestore() {
		row(w, "waiting for a restore", "clients are refused until you run fairlane snapshot restore, or restart every node without --await-restore")
	}
}

// scheduledText omits a retrying count of 0, which is also what an older node reports.
func scheduledText(c *fairlanev1.QueueCounts) string {
	if c.GetRetrying() == 0 {
		return fmt.Sprintf("%d scheduled", c.GetScheduled())
	}
	return fmt.Sprintf("%d scheduled (%d retrying)", c.GetScheduled(), c.GetRetrying())
}

func totalsRows(w io.Writer, t *fairlanev1.Totals) {
	c := t.GetJobs()
	row(w, "jobs", fmt.Sprintf("%s, %d pending, %d running, %d succeeded, %d failed, %d timed out, %d cancelled",
		scheduledText(c), c.GetPending(), c.GetRunning(), c.GetSucceeded(), c.GetFailed(), c.GetTimedOut(), c.GetCancelled()))
	if own := t.GetOwn(); own != nil {
		row(w, "your jobs", fmt.Sprintf("%s, %d pending, %d running", scheduledText(own), own.GetPending(), own.GetRunning()))
	}
	row(w, "lifetime totals", fmt.Sprintf("%d enqueued, %d claimed, %d finished", t.GetEnqueued(), t.GetClaimed(), t.GetFinished()))
	row(w, "state", fmt.Sprintf("%d claims, %d workers, %d sessions, %d users, %d bytes",
		t.GetClaims(), t.GetWorkers(), t.GetSessions(), t.GetUsers(), t.GetStateBytes()))
}

func votersText(members []*fairlanev1.Member) string {
	voters := 0
	for _, m := range members {
		if m.GetVoter() {
			voters++
		}
	}
	return fmt.Sprintf("%d (%d voting, quorum %d)", len(members), voters, voters/2+1)
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// nodeTable has one line for each node. Without reports it shows what the node that was asked knows of the others.
func nodeTable(w io.Writer, asked *fairlanev1.StatusResponse, nodes []*fairlanev1.NodeReport, now time.Time) {
	if nodes == nil {
		row(w, "NODE", "ROLE", "RAFT", "API", "VOTER", "FORMAT")
		for _, m := range asked.GetMembers() {
			row(w, m.GetNodeId(), memberRole(m), m.GetRaftAddress(), m.GetApiAddress(), yesNo(m.GetVoter()), m.GetRules())
		}
		return
	}
	committed := newestCommit(nodes)
	row(w, "NODE", "ROLE", "VOTER", "RAFT", "API", "TERM", "LAST", "COMMITTED", "APPLIED", "LAG", "VERSION", "FORMAT", "DISK-P99", "FREE", "CLOCK", "CERT", "COMMIT", "PROBLEM")
	for _, n := range nodes {
		m, s := n.GetMember(), n.GetStatus()
		if s == nil {
			row(w, m.GetNodeId(), "unreachable", yesNo(m.GetVoter()), m.GetRaftAddress(), m.GetApiAddress(),
				"", "", "", "", "", "", m.GetRules(), "", "", "", "", "", n.GetUnreachable())
			continue
		}
		row(w, m.GetNodeId(), s.GetRole(), yesNo(m.GetVoter()), m.GetRaftAddress(), m.GetApiAddress(),
			s.GetTerm(), s.GetLastIndex(), s.GetCommitIndex(), s.GetAppliedIndex(), lag(committed, s), s.GetVersion(), s.GetRules(),
			diskLatency(s.GetDisk()), diskFree(s.GetDisk()), clockText(s), certificateLeft(s.GetCertificate(), now), s.GetRevision(), whyNot(s))
	}
}

func memberRole(m *fairlanev1.Member) string {
	if m.GetLeader() {
		return "leader"
	}
	return "follower"
}

// newestCommit is the highest index that any node knows as committed.
func newestCommit(nodes []*fairlanev1.NodeReport) uint64 {
	newest := uint64(0)
	for _, n := range nodes {
		newest = max(newest, n.GetStatus().GetCommitIndex())
	}
	return newest
}

// lag of a node's state behind what is committed, in log entries. An idle log's last entries are raft's own and never reach the state.
func lag(committed uint64, s *fairlanev1.StatusResponse) uint64 {
	if s.GetCommitIndex() < committed {
		return committed - min(committed, s.GetAppliedIndex())
	}
	return s.GetCommitIndex() - min(s.GetCommitIndex(), s.GetAppliedIndex())
}

// diskLatency of the slowest in a hundred of the last log writes.
func diskLatency(d *fairlanev1.Disk) string {
	if d.GetWrites() == 0 {
		return ""
	}
	return (time.Duration(d.GetP99Us()) * time.Microsecond).Round(10 * time.Microsecond).String()
}

func diskFree(d *fairlanev1.Disk) string {
	if d.GetTotalBytes() == 0 {
		return ""
	}
	return fmt.Sprintf("%.1fGiB", float64(d.GetFreeBytes())/(1<<30))
}

func clockText(s *fairlanev1.StatusResponse) string {
	if !s.GetClockKnown() {
		return ""
	}
	return fmt.Sprintf("%+dms", s.GetClockOffsetMs())
}

// certificateLeft is how long the certificate is still valid, in days while there are some.
func certificateLeft(c *fairlanev1.Certificate, now time.Time) string {
	if c == nil {
		return ""
	}
	whose := ""
	if c.GetExpiringCa() != "" {
		whose = " (CA)"
	}
	switch left := time.UnixMilli(c.GetNotAfterMs()).Sub(now); {
	case left <= 0:
		return "expired" + whose
	case left < 48*time.Hour:
		return left.Round(time.Minute).String() + whose
	default:
		return fmt.Sprintf("%dd%s", int(left.Hours()/24), whose)
	}
}

func whyNot(s *fairlanev1.StatusResponse) string {
	var parts []string
	if s.GetNotReady() != "" {
		parts = append(parts, "not ready: "+s.GetNotReady())
	}
	if s.GetNotLeading() != "" {
		parts = append(parts, "not eligible to lead: "+s.GetNotLeading())
	}
	if slow := s.GetDisk().GetSlow(); slow != "" {
		parts = append(parts, "slow disk: "+slow)
	}
	return strings.Join(parts, "; ")
}

func newClusterVerifyCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify", Short: "Verify that all nodes have the same state", Args: cobra.NoArgs,
		Long: `Verify that all nodes have the same state. The command appends a marker to the log, and each node
computes a SHA-256 digest of its state at that index. The same log always produces the same state,
so the digests must match.

The command does not change the state and is safe to run at any time. It exits with status 1 if two
digests differ or a node does not report one.`,
	}
	wait := cmd.Flags().Duration("wait", time.Minute, "how long to wait for nodes to catch up and compute their digests, up to 1m")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *wait < time.Millisecond || *wait > time.Minute {
			return usagef("--wait %v: expected 1ms to 1m", *wait)
		}
		request := &fairlanev1.VerifyRequest{WaitMs: wait.Milliseconds()}
		res, err := callFor(cmd.Context(), a, a.timeout+*wait, clusterOf, fairlanev1connect.ClusterServiceClient.Verify, request)
		if err != nil {
			return err
		}
		if err := a.print(res, func(w io.Writer) { verifyTable(w, res) }); err != nil {
			return err
		}
		return verdict(res)
	}
	return cmd
}

func verifyTable(w io.Writer, res *fairlanev1.VerifyResponse) {
	row(w, "NODE", "INDEX", "DIGEST", "PROBLEM")
	for _, d := range res.GetDigests() {
		row(w, d.GetNodeId(), res.GetIndex(), d.GetDigest(), d.GetProblem())
	}
}

// verdict tells a difference, which is grave, from a node that only did not answer.
func verdict(res *fairlanev1.VerifyResponse) error {
	if res.GetEqual() {
		return nil
	}
	found := make(map[string]bool)
	for _, d := range res.GetDigests() {
		if d.GetDigest() != "" {
			found[d.GetDigest()] = true
		}
	}
	if len(found) > 1 {
		return errors.New("the nodes have different states at the same log index. Stop the nodes that disagree with the majority, keep their data directories, and see \"State digests differ\" in docs/troubleshooting.md")
	}
	return errors.New("some nodes did not report a digest; the reported digests match")
}

func newClusterSetClockCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "set-clock", Short: "Reset the cluster clock to the leader's clock", Args: cobra.NoArgs,
		Long: `Reset the cluster clock to the leader's clock. The cluster clock never moves backward automatically.
After a leader with a fast clock, it pauses until real time catches up, and nothing becomes due in
the meantime.

Correct the nodes' system clocks first; "fairlane cluster status" shows each node's offset. The
command does not undo the effects of the wrong time, such as schedules that have fired and recorded
timestamps. If the cluster clock is not ahead, the command fails and changes nothing.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd, a, clusterOf, fairlanev1connect.ClusterServiceClient.SetClock, &fairlanev1.SetClockRequest{},
				func(w io.Writer, res *fairlanev1.SetClockResponse) {
					before, now := time.UnixMilli(res.GetBeforeMs()).UTC(), time.UnixMilli(res.GetNowMs()).UTC()
					fmt.Fprintf(w, "the cluster clock was set back by %v, from %s to %s\n",
						before.Sub(now), before.Format(time.RFC3339Nano), now.Format(time.RFC3339Nano))
				})
		},
	}
}

// leastPrefix of a node's id that may stand for all of it.
const leastPrefix = 4

type clusterService = fairlanev1connect.ClusterServiceClient

// memberCall is a call that changes one member.
type memberCall func(context.Context, clusterService, string, uint64) (proto.Message, uint64, error)

func newClusterRemoveCmd(a *app) *cobra.Command {
	return newMemberCmd(a, "remove", "Remove a node from the cluster permanently", `Remove a node from the cluster permanently. The node exits with status 70 and cannot restart with
its data. To add the machine again as a new member, start it with --rejoin.

The request is rejected if it would leave the cluster without a reachable majority of voters. If the
node is the leader, it transfers leadership first.`,
		"removed", func(ctx context.Context, c clusterService, id string, index uint64) (proto.Message, uint64, error) {
			res, err := c.RemoveNode(ctx, &fairlanev1.RemoveNodeRequest{NodeId: id, ConfigurationIndex: index})
			return res, res.GetConfigurationIndex(), err
		})
}

func newClusterPromoteCmd(a *app) *cobra.Command {
	return newMemberCmd(a, "promote", "Promote a non-voter to voter", `Promote a non-voter to voter immediately, without waiting for --promote-after. The node must be
reachable and caught up with the log.`,
		"is a voter", func(ctx context.Context, c clusterService, id string, index uint64) (proto.Message, uint64, error) {
			res, err := c.PromoteNode(ctx, &fairlanev1.PromoteNodeRequest{NodeId: id, ConfigurationIndex: index})
			return res, res.GetConfigurationIndex(), err
		})
}

func newClusterDemoteCmd(a *app) *cobra.Command {
	return newMemberCmd(a, "demote", "Demote a voter to non-voter", `Demote a voter to non-voter. The node keeps replicating the state, but does not count toward the
quorum until you promote it manually.

The request is rejected if it would leave the cluster without a reachable majority of voters. If the
node is the leader, it transfers leadership first.`,
		"is a non-voter", func(ctx context.Context, c clusterService, id string, index uint64) (proto.Message, uint64, error) {
			res, err := c.DemoteNode(ctx, &fairlanev1.DemoteNodeRequest{NodeId: id, ConfigurationIndex: index})
			return res, res.GetConfigurationIndex(), err
		})
}

func newMemberCmd(a *app, verb, short, long, done string, change memberCall) *cobra.Command {
	cmd := &cobra.Command{
		Use: verb + " NODE", Short: short, Long: long + "\n\nNODE is a node ID, or a unique prefix of at least 4 characters.", Args: cobra.ExactArgs(1),
		Example: "  fairlane cluster " + verb + " 5f0c",
	}
	index := cmd.Flags().Uint64("configuration", 0, "make the change only if the membership configuration still has this `index`, as shown by cluster status (default: no check)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := nodeNamed(cmd.Context(), a, args[0])
		if err != nil {
			return err
		}
		var res proto.Message
		var now uint64
		res, err = callOnce(cmd.Context(), a, clusterOf, func(ctx context.Context, c clusterService) (out proto.Message, err error) {
			out, now, err = change(ctx, c, id, *index)
			return out, err
		})
		if err != nil {
			return err
		}
		return a.print(res, func(w io.Writer) { row(w, "node "+id+" "+done, fmt.Sprintf("configuration %d", now)) })
	}
	return cmd
}

func newClusterTransferCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "transfer [NODE]", Short: "Transfer leadership to another voter", Args: cobra.MaximumNArgs(1),
		Long: `Transfer leadership to another voter. Without NODE, the most up-to-date voter is chosen.

NODE is a node ID, or a unique prefix of at least 4 characters.`,
		Example: "  fairlane cluster transfer\n  fairlane cluster transfer 5f0c",
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &fairlanev1.TransferLeadershipRequest{}
			if len(args) > 0 {
				var err error
				if req.NodeId, err = nodeNamed(cmd.Context(), a, args[0]); err != nil {
					return err
				}
			}
			res, err := callOnce(cmd.Context(), a, clusterOf, func(ctx context.Context, c clusterService) (*fairlanev1.TransferLeadershipResponse, error) {
				return c.TransferLeadership(ctx, req)
			})
			if err != nil {
				return err
			}
			return a.print(res, func(w io.Writer) { row(w, "node "+res.GetLeaderId()+" is the leader") })
		},
	}
}

func newClusterLeaveCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "leave", Short: "Remove the node at --endpoints from the cluster and stop it", Args: cobra.NoArgs,
		Long: `Remove the node at --endpoints from the cluster permanently. Its process then exits with status 0.
To stop a node temporarily, send it SIGTERM instead, which does not change the membership.`,
		Example: "  fairlane cluster leave --endpoints 10.0.0.13:7171",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(a.endpoints) != 1 {
				return usagef("--endpoints lists %d nodes: specify only the node that should leave", len(a.endpoints))
			}
			res, err := callOnce(cmd.Context(), a, clusterOf, func(ctx context.Context, c clusterService) (*fairlanev1.LeaveResponse, error) {
				return c.Leave(ctx, &fairlanev1.LeaveRequest{})
			})
			if err != nil {
				return err
			}
			return a.print(res, func(w io.Writer) {
				row(w, "the node at "+shownAddresses(a.endpoints, "")+" left the cluster and is shutting down")
			})
		},
	}
}

// callOnce makes a call that must not be made twice: at the first endpoint that is there at all.
func callOnce[S, Res any](ctx context.Context, a *app, service constructor[S], do func(context.Context, S) (Res, error)) (res Res, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	for _, endpoint := range a.liveFirst(ctx) {
		if res, err = do(ctx, service(a.httpClient, a.baseURL(endpoint))); err == nil || !isRefused(err) {
			return res, err
		}
	}
	return res, unreachable(a.endpoints, err)
}

// nodeNamed gives the id of the member that a text names: the whole id, or the beginning of exactly one.
func nodeNamed(ctx context.Context, a *app, text string) (string, error) {
	status, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	if err != nil {
		return "", err
	}
	var found []string
	for _, member := range status.GetMembers() {
		if member.GetNodeId() == text {
			return text, nil
		}
		if strings.HasPrefix(member.GetNodeId(), text) {
			found = append(found, member.GetNodeId())
		}
	}
	switch {
	case len(found) == 0:
		return text, nil // the leader may know it; it says so if not
	case len(found) > 1:
		return "", usagef("NODE %q is ambiguous; it matches %s. Use a longer prefix", text, strings.Join(found, ", "))
	case len(text) < leastPrefix:
		return "", usagef("NODE %q is too short: use at least %d characters of %s", text, leastPrefix, found[0])
	}
	return found[0], nil
}

func newClusterLeadersCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "leaders", Short: "List recent leader changes and their impact", Args: cobra.NoArgs,
		Long: `List recent leader changes. Only the changes that the current leader has seen since it started are
listed.

CAUSE is handed_over if the previous leader transferred leadership, because it was stopped or an
operator requested it, and lost if it became unreachable. GAP is the time during which no writes
were committed. KEPT shows how many of the jobs that were running before the change kept running.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			res, err := call(cmd.Context(), a, clusterOf, fairlanev1connect.ClusterServiceClient.ListLeaderChanges, &fairlanev1.ListLeaderChangesRequest{})
			if err != nil {
				return err
			}
			return a.print(res, func(w io.Writer) {
				row(w, "TIME", "TERM", "INDEX", "LEADER", "PREVIOUS", "CAUSE", "GAP", "KEPT", "LATE_SCHEDULES")
				for _, c := range res.GetChanges() {
					row(w, instant(c.GetAtMs()), c.GetTerm(), c.GetIndex(), c.GetLeaderId(), c.GetFormerId(), causeText(c.GetCause()),
						time.Duration(c.GetAtMs()-c.GetFormerMs())*time.Millisecond, fmt.Sprintf("%d of %d", c.GetKept(), c.GetClaims()), len(c.GetLate()))
				}
			})
		},
	}
}

func causeText(cause fairlanev1.LeaderChangeCause) string {
	if cause == fairlanev1.LeaderChangeCause_LEADER_CHANGE_CAUSE_UNSPECIFIED {
		return "-"
	}
	return strings.ToLower(strings.TrimPrefix(cause.String(), "LEADER_CHANGE_CAUSE_"))
}
