package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/salvage"
)

func newOfflineBackupCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "backup DIR FILE --before INDEX", Short: "Save a backup of a stopped node's state before a log entry", Args: cobra.ExactArgs(2),
		Long: `Save a backup of a stopped node's state before a log entry. Use this if the nodes exit because
applying that entry panics, and follow docs/howto/apply-panic.md. To back up a running cluster, use
fairlane snapshot save.

The backup leaves out the entry and all later ones, and the command summarizes them without their
payloads. Use the data directory of a node that reported the entry, because another node's log can
end with entries that were never committed.

The command does not change DIR. FILE must be outside DIR and must not exist. It is created only if
the backup is complete and can be restored. The command holds the whole state in memory, including
payloads, and prints its progress to stderr.`,
		Example: "  fairlane offline backup /var/lib/fairlane before-5120.backup --before 5120",
	}
	before := cmd.Flags().Uint64("before", 0, "`index` of the first log entry to leave out, from the node's last log line (required)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *before == 0 {
			return usagef("--before needs the index of the first log entry to leave out. The last line of the node's log names it")
		}
		if args[1] == "-" || args[1] == "" {
			return usagef("FILE must be a file name, because the backup is read again to verify it")
		}
		result, err := salvage.Save(cmd.Context(), salvage.Request{Dir: args[0], File: args[1], Before: *before, Progress: a.note})
		if err != nil {
			return fmt.Errorf("nothing was saved: %w", err)
		}
		return a.printJSON(result, func(w io.Writer) { salvageTable(w, result) })
	}
	return cmd
}

func salvageTable(w io.Writer, r salvage.Result) {
	out := r.LeftOut
	row(w, "saved", fmt.Sprintf("%s, with the state at index %d", r.File, r.Backup.Index))
	row(w, "cluster ID", cmp.Or(r.Backup.ClusterID, cluster.Unnamed))
	row(w, "entries left out", fmt.Sprintf("%d (index %d to %d); other nodes may have more", out.LastIndex-out.FirstIndex+1, out.FirstIndex, out.LastIndex))
	row(w, "commands left out", out.Commands.String())
	row(w, "jobs left out", out.Jobs.String())
	for _, line := range out.FirstEntry {
		row(w, fmt.Sprint("entry ", out.FirstIndex), line)
	}
	for _, line := range out.AccessChanges {
		row(w, "access change left out", line)
	}
	if len(out.AccessChanges) > 0 {
		row(w, "warning", "a restore undoes these access changes, so revoked keys are valid until you revoke them again")
	}
	row(w, "warning", "a restore loses these commands, although some may have been acknowledged")
	row(w, "warning", "a restore ends all claims, so jobs that were running before this entry run again")
}
