package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newLogCmd(a *app) *cobra.Command {
	log := &cobra.Command{Use: "log", Short: "Inspect the Raft log, or change a node's log level"}
	log.AddCommand(newLogExplainCmd(a), newLogShowCmd(a), newLogTailCmd(a), newLogLevelCmd(a))
	return log
}

func newLogExplainCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "explain INDEX", Short: "Explain the scheduling decisions in a log entry", Args: cobra.ExactArgs(1),
		Long: `Explain why each claim in a log entry was assigned its job. "fairlane job why" shows the log indexes
in a job's history. Explanations are kept for the last 16,384 claims.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			index, err := strconv.ParseUint(args[0], 10, 64)
			if err != nil || index == 0 {
				return usagef("%q is not a log index: expected a positive integer", args[0])
			}
			return show(cmd, a, clusterOf, fairlanev1connect.ClusterServiceClient.ExplainIndex, &fairlanev1.ExplainIndexRequest{Index: index},
				func(w io.Writer, res *fairlanev1.ExplainIndexResponse) {
					for _, d := range res.GetDecisions() {
						terminal.Printf(w, "%s, claim %d, attempt %d\n  %s\n", instant(d.GetAtMs()), d.GetFence(), d.GetAttempt(), d.GetText())
					}
				})
		},
	}
}

const (
	// mostTailed entries can be asked for.
	mostTailed = 1000
	// tailWait is how long one call of a followed log waits for the next entry.
	tailWait = 20 * time.Second
)

func newLogShowCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "show INDEX", Short: "Describe one entry in a node's Raft log", Args: cobra.ExactArgs(1),
		Long: `Describe one entry in the queried node's Raft log, with one line per command. Payloads, results and
output are omitted. A node normally keeps about 10,000 entries from before its newest snapshot.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			index, err := strconv.ParseUint(args[0], 10, 64)
			if err != nil || index == 0 {
				return usagef("%q is not a log index: expected a positive integer", args[0])
			}
			res, err := readLog(cmd.Context(), a, &fairlanev1.ReadLogRequest{From: index, Limit: 1})
			if err != nil {
				return err
			}
			if len(res.GetEntries()) == 0 {
				return fmt.Errorf("entry %d is not in the log yet (the last index is %d); use fairlane log tail -f to wait for it", index, res.GetLastIndex())
			}
			return a.print(res.GetEntries()[0], func(w io.Writer) { entryText(w, res.GetEntries()[0]) })
		},
	}
}

func newLogTailCmd(a *app) *cobra.Command {
	var n int32
	var follow bool
	tail := &cobra.Command{
		Use: "tail", Short: "Describe the newest entries in a node's Raft log", Args: cobra.NoArgs,
		Long: `Describe the newest entries in the queried node's Raft log, oldest first, in the same format as
"fairlane log show". With -f, keep printing entries as they are committed, until interrupted. With
-o json, print one JSON object per entry.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if n < 1 || n > mostTailed {
				return usagef("-n %d: expected 1 to %d", n, mostTailed)
			}
			return endless(cmd.Context(), tailLog(cmd.Context(), a, n, follow))
		},
	}
	tail.Flags().Int32VarP(&n, "entries", "n", 20, "number of recent `entries` to show")
	tail.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing entries as they are committed")
	return tail
}

// tailLog prints the last n entries, in several answers if one has no room for all, and then those that come.
func tailLog(ctx context.Context, a *app, n int32, follow bool) error {
	res, err := readLog(ctx, a, &fairlanev1.ReadLogRequest{Limit: n})
	if err != nil {
		return err
	}
	next, last := max(res.GetFirstIndex(), res.GetLastIndex()-min(res.GetLastIndex(), uint64(n))+1), res.GetLastIndex()
	for {
		for _, entry := range res.GetEntries() {
			if follow && !entry.GetCommitted() { // another one may still take its place
				break
			}
			if err := a.printEntry(entry); err != nil {
				return err
			}
			next = entry.GetIndex() + 1
		}
		ask := &fairlanev1.ReadLogRequest{From: next, Limit: mostTailed}
		switch {
		case follow:
			ask.WaitMs = tailWait.Milliseconds()
		case next > last || len(res.GetEntries()) == 0:
			return nil
		}
		if res, err = readLog(ctx, a, ask); err != nil {
			return err
		}
	}
}

func readLog(ctx context.Context, a *app, r *fairlanev1.ReadLogRequest) (*fairlanev1.ReadLogResponse, error) {
	limit := a.timeout + time.Duration(r.GetWaitMs())*time.Millisecond
	return callFor(ctx, a, limit, clusterOf, fairlanev1connect.ClusterServiceClient.ReadLog, r)
}

// printEntry of a list that has no end: each is printed whole.
func (a *app) printEntry(e *fairlanev1.LogEntry) error {
	if a.output == outputJSON {
		return printMessage(a.out, e)
	}
	var text strings.Builder
	entryText(&text, e)
	_, err := io.WriteString(a.out, text.String())
	return err
}

func entryText(w io.Writer, e *fairlanev1.LogEntry) {
	head := fmt.Sprintf("%d term %d %s", e.GetIndex(), e.GetTerm(), e.GetType())
	if e.GetAtMs() != 0 {
		head = fmt.Sprintf("%d %s term %d %s", e.GetIndex(), instant(e.GetAtMs()), e.GetTerm(), e.GetType())
	}
	if e.GetRules() != 0 {
		head += fmt.Sprintf(", format version %d", e.GetRules())
	}
	if e.GetBytes() != 0 {
		head += fmt.Sprintf(", %d bytes", e.GetBytes())
	}
	if !e.GetCommitted() {
		head += ", not committed"
	}
	fmt.Fprintln(w, head)
	for _, line := range e.GetLines() {
		row(w, "  "+line)
	}
}

func newLogLevelCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "level LEVEL", Short: "Change a running node's log level", Args: cobra.ExactArgs(1),
		Long: `Change a running node's log level to trace, debug, info, warn or error. The change lasts until the
node restarts, when --log-level applies again. It affects the node that responds at --endpoints, or
the member given by --node.`,
		Example: "  fairlane log level debug\n  fairlane log level debug --node NODE_ID",
	}
	id := cmd.Flags().String("node", "", "full `ID` of the node, as shown by cluster status (default: the node that responds)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *id != "" {
			address, err := apiAddressOf(cmd.Context(), a, *id)
			if err != nil {
				return err
			}
			a.endpoints = []string{address}
		}
		return show(cmd, a, clusterOf, fairlanev1connect.ClusterServiceClient.SetLogLevel, &fairlanev1.SetLogLevelRequest{Level: args[0]},
			func(w io.Writer, res *fairlanev1.SetLogLevelResponse) {
				row(w, "log level set to "+args[0]+"; it was "+res.GetBefore())
			})
	}
	return cmd
}

// apiAddressOf a member.
func apiAddressOf(ctx context.Context, a *app, id string) (string, error) {
	s, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	if err != nil {
		return "", err
	}
	for _, m := range s.GetMembers() {
		if m.GetNodeId() != id {
			continue
		}
		if m.GetApiAddress() == "" {
			return "", fmt.Errorf("the address of node %s is not known yet", id)
		}
		return m.GetApiAddress(), nil
	}
	return "", fmt.Errorf("unknown node %s; use a full node ID from fairlane cluster status", id)
}
