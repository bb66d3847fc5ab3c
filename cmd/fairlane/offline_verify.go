package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
)

// verifiedDir is the result of offline verify.
type verifiedDir struct {
	Dir              string `json:"dir"`
	LogStore         string `json:"log_store"`
	LogEntries       uint64 `json:"log_entries"`
	UncheckedEntries uint64 `json:"unchecked_entries"`
	Snapshots        int    `json:"snapshots"`
	TornBytes        int    `json:"torn_bytes"`
}

func newOfflineVerifyCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "verify DIR", Short: "Check the data directory of a stopped node for corruption", Args: cobra.ExactArgs(1),
		Long: `Check the data directory of a stopped node for corruption. The command verifies the checksums of the log, the term
and vote, the snapshots and the identity files, and checks that these agree with each other. It changes nothing, and prints
its progress to stderr.

It exits with status 0 if the data is intact, and with status 70, the corrupt file and a remedy if it is not. An incomplete
write at the end of the log is not corruption: the next start discards it.`,
		Example: "  fairlane offline verify /var/lib/fairlane",
		RunE: func(_ *cobra.Command, args []string) error {
			v, err := raftstore.Verify(args[0], a.verifyProgress())
			if err != nil {
				return err
			}
			result := verifiedDir{args[0], v.LogStore, v.Entries, v.Unchecked, v.Snapshots, v.TornBytes}
			return a.printJSON(result, result.table)
		},
	}
}

// verifyProgress prints a line for each file, and one a second while a file takes longer.
func (a *app) verifyProgress() func(path string, done, total int64) {
	var lastPath string
	var lastTime time.Time
	return func(path string, done, total int64) {
		if path != lastPath || time.Since(lastTime) >= time.Second {
			lastPath, lastTime = path, time.Now()
			a.note("%3d%% checking %s", done*100/max(total, 1), path)
		}
	}
}

func (v verifiedDir) table(w io.Writer) {
	row(w, "data", v.Dir)
	row(w, "log", fmt.Sprintf("%d entries in %s", v.LogEntries, v.LogStore))
	if v.UncheckedEntries > 0 {
		row(w, "unchecked", fmt.Sprintf("%d of them have no checksum, because an older version wrote them", v.UncheckedEntries))
	}
	if v.TornBytes > 0 {
		row(w, "torn write", fmt.Sprintf("%d bytes at the end of the log; the next start discards them", v.TornBytes))
	}
	row(w, "snapshots", fmt.Sprint(v.Snapshots))
	row(w, "result", "no corruption found")
}
