package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster/offline"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/rpc/explain"
)

func newOfflineCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "offline", Short: "Inspect, verify, back up or recover a stopped node's data directory"}
	cmd.AddCommand(newOfflineInspectCmd(a), newOfflineVerifyCmd(a), newOfflineBackupCmd(a), newOfflineRecoverCmd(a))
	return cmd
}

// surveyed is what inspect tells of a data directory.
type surveyed struct {
	Dir           string           `json:"dir"`
	NodeID        string           `json:"node_id"`
	LogStore      string           `json:"log_store"`
	Term          uint64           `json:"term"`
	LastTerm      uint64           `json:"last_term"`
	LastIndex     uint64           `json:"last_index"`
	FirstIndex    uint64           `json:"first_index"`
	SnapshotIndex uint64           `json:"snapshot_index"`
	StateIndex    uint64           `json:"state_index"`
	Epoch         uint32           `json:"epoch"`
	Rules         uint32           `json:"rules"`
	ClusterID     string           `json:"cluster_id"`
	ClusterName   string           `json:"cluster_name"`
	OpenJobs      int64            `json:"open_jobs"`
	Members       []surveyedMember `json:"members"`
}

type surveyedMember struct {
	NodeID      string `json:"node_id"`
	RaftAddress string `json:"raft_address"`
	APIAddress  string `json:"api_address"`
	Voter       bool   `json:"voter"`
}

func survey(dir string) (surveyed, error) {
	s, err := offline.Look(dir)
	if err != nil {
		return surveyed{}, fmt.Errorf("%s: %w", dir, err)
	}
	out := surveyed{Dir: dir, NodeID: s.NodeID, LogStore: s.LogStore, Term: s.Term, LastTerm: s.LastTerm, LastIndex: s.LastIndex,
		FirstIndex: s.FirstIndex, SnapshotIndex: s.SnapshotIndex, StateIndex: s.StateIndex, Epoch: s.Epoch, Rules: s.Rules,
		ClusterID: s.ClusterID, ClusterName: s.ClusterName, OpenJobs: s.Jobs, Members: []surveyedMember{}}
	for _, m := range s.Members {
		out.Members = append(out.Members, surveyedMember{m.ID, m.RaftAddress, m.APIAddress, m.Voter})
	}
	return out, nil
}

func (s surveyed) table(w io.Writer) {
	row(w, "data", s.Dir)
	row(w, "node", s.NodeID)
	row(w, "cluster", strings.TrimSpace(s.ClusterName+" "+s.ClusterID))
	row(w, "term", fmt.Sprintf("%d (last log entry: %d)", s.Term, s.LastTerm))
	row(w, "last index", fmt.Sprintf("%d (may include uncommitted entries)", s.LastIndex))
	row(w, "log", fmt.Sprintf("%s, from index %d, after a snapshot at index %d", s.LogStore, s.FirstIndex, s.SnapshotIndex))
	row(w, "state", fmt.Sprintf("index %d, epoch %d, format version %d, %d unfinished jobs", s.StateIndex, s.Epoch, s.Rules, s.OpenJobs))
	for _, m := range s.Members {
		votes := "(non-voter)"
		if m.Voter {
			votes = "(voter)"
		}
		row(w, "member", fmt.Sprintf("%s at %s %s", m.NodeID, m.RaftAddress, votes))
	}
}

func newOfflineInspectCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "inspect DIR...", Short: "Summarize the data directories of stopped nodes", Args: cobra.MinimumNArgs(1),
		Long: `Summarize the data directories of stopped nodes: the node and cluster IDs, the extent of the log,
and the known members. The command changes nothing. With --log, it also describes the last log
entries, without their payloads.`,
		Example: "  fairlane offline inspect /var/lib/fairlane\n  fairlane offline inspect node1 node2 --log 20",
	}
	entries := cmd.Flags().Int("log", 0, "also show the last `N` log entries, up to 1000")
	cmd.RunE = func(_ *cobra.Command, dirs []string) error {
		if *entries < 0 || *entries > raftstore.MostLogEntries {
			return usagef("--log %d: expected 0 to %d", *entries, raftstore.MostLogEntries)
		}
		all := make([]surveyed, len(dirs))
		for i, dir := range dirs {
			var err error
			if all[i], err = survey(dir); err != nil {
				return err
			}
		}
		err := a.printJSON(all, func(w io.Writer) {
			for i, s := range all {
				if i > 0 {
					fmt.Fprintln(w)
				}
				s.table(w)
			}
		})
		for _, dir := range dirs {
			if err == nil && *entries > 0 {
				err = a.printLog(dir, *entries)
			}
		}
		return err
	}
	return cmd
}

// printLog shows the last entries of a log.
func (a *app) printLog(dir string, entries int) (err error) {
	disk, err := raftstore.OpenOffline(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, disk.Close()) }()
	return disk.Tail(entries, func(record raftstore.LogRecord) error { return a.printEntry(explain.LogEntry(record)) })
}

func newOfflineRecoverCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover DIR", Short: "Recover a single-node cluster after a permanent loss of quorum", Args: cobra.ExactArgs(1),
		Long: `Turn the data directory of a stopped node into a single-node cluster. Use this only if a majority of
the voters is permanently lost. If you can restart a majority, do that instead.

The command first copies the data to DIR/before-recover-TIME; delete that copy when you no longer
need it. It then treats the node's whole log as committed, including entries that may never have
been. All claims and sessions end, running jobs become pending again, and the epoch increases, which
invalidates everything that was dispatched earlier.

If several nodes survive, recover the one with the most recent log. --compare shows the other
directories, and refuses to continue if one of them is more recent.

Afterward, start the node as usual. Do not restart the other nodes with their old data, because they
would form a second cluster. Empty their data directories, then let them join.`,
		Example: "  fairlane offline recover /var/lib/fairlane\n  fairlane offline recover node1 --compare node2 --yes 1b4e28ba-2fa1-41d2-883f-0016d3cca427",
	}
	yes := cmd.Flags().String("yes", "", "confirm with the node's `ID` instead of typing it at the prompt")
	others := cmd.Flags().StringSlice("compare", nil, "data `directories` of other surviving nodes to compare with")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		s, err := survey(args[0])
		if err != nil {
			return err
		}
		s.show(a)
		for _, dir := range *others {
			other, err := survey(dir)
			if err != nil {
				return err
			}
			fmt.Fprintln(a.err)
			other.show(a)
			if err := s.before(other); err != nil {
				return err
			}
		}
		switch {
		case *yes == "":
			terminal.Printf(a.err, "\nThis node will become a single-node cluster. Its node ID is %s. ", s.NodeID)
			if err := a.askWord(s.NodeID); err != nil {
				return err
			}
		case *yes != s.NodeID:
			return usagef("--yes %s: the data in %s belongs to node %s. Nothing was changed", *yes, args[0], s.NodeID)
		}
		return a.recover(args[0], s)
	}
	return cmd
}

// show on the error output: the standard output is for the result.
func (s surveyed) show(a *app) {
	w := tabwriter.NewWriter(a.err, 0, 0, 2, ' ', 0)
	s.table(w)
	_ = w.Flush()
}

// before refuses when another node that is left has more, or is of another cluster.
func (s surveyed) before(other surveyed) error {
	if s.ClusterID != other.ClusterID {
		return fmt.Errorf("%s belongs to cluster %q, but %s belongs to cluster %q. Nothing was changed", s.Dir, s.ClusterID, other.Dir, other.ClusterID)
	}
	if other.LastTerm > s.LastTerm || other.LastTerm == s.LastTerm && other.LastIndex > s.LastIndex {
		return fmt.Errorf("%s ends at term %d index %d, but %s ends at term %d index %d: recover %s instead. Nothing was changed",
			other.Dir, other.LastTerm, other.LastIndex, s.Dir, s.LastTerm, s.LastIndex, other.Dir)
	}
	return nil
}

// recovered is what recover tells.
type recovered struct {
	NodeID string `json:"node_id"`
	Copy   string `json:"copy"`
	Index  uint64 `json:"index"`
	Epoch  uint32 `json:"epoch"`
}

func (a *app) recover(dir string, s surveyed) error {
	logger := hclog.New(&hclog.LoggerOptions{Name: "fairlane", Level: hclog.Warn, Output: a.err})
	out, err := offline.Recover(dir, logger)
	if err != nil {
		return err
	}
	return a.printJSON(recovered{s.NodeID, out.Copy, out.Index, out.Epoch}, func(w io.Writer) {
		row(w, "recovered", "node "+s.NodeID+" as a single-node cluster")
		row(w, "state", fmt.Sprintf("index %d, epoch %d (before: %d)", out.Index, out.Epoch, s.Epoch))
		row(w, "copy", out.Copy)
		row(w, "next", "start this node; empty the data directories of the others, then let them join")
	})
}
