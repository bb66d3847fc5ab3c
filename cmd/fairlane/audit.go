package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func newAuditCmd(a *app) *cobra.Command {
	audit := &cobra.Command{
		Use: "audit", Short: "Show the audit trail, newest first", Args: cobra.NoArgs,
		Long: `Show the audit trail, newest first: what operators did, when, and with which API key. It records
changes to keys, queues, limits, schedules, settings and members, bulk changes to jobs, backup
downloads, restores and trace recordings.

The cluster keeps the newest 10,000 entries. Other operations appear only in the Raft log, until it
is compacted; see "fairlane log tail".`,
	}
	a.dataFlag(audit)
	limit := audit.Flags().Int32("limit", 50, "maximum number of entries to show, up to 1000")
	before := audit.Flags().String("before", "", "show entries older than this `INDEX.PLACE` from the ENTRY column, to get the next page")
	audit.RunE = func(cmd *cobra.Command, _ []string) error {
		req := &fairlanev1.ListAuditRequest{Limit: *limit}
		if *before != "" {
			index, place, _ := strings.Cut(*before, ".")
			n, err := strconv.ParseUint(index, 10, 64)
			k, placeErr := strconv.ParseUint(place, 10, 32)
			if err != nil || placeErr != nil {
				return usagef("--before %q: expected INDEX.PLACE, as shown in the ENTRY column", *before)
			}
			req.BeforeIndex, req.BeforePlace = n, uint32(k)
		}
		res, err := call(cmd.Context(), a, keysOf, keyService.ListAudit, req)
		if err != nil {
			return a.aboutFirstKey(err)
		}
		next := ""
		if n := len(res.GetEntries()); res.GetMore() && n > 0 {
			next = "--before " + entryPlace(res.GetEntries()[n-1])
		}
		return a.printPage(res, next, func(w io.Writer) {
			row(w, "ENTRY", "TIME", "BY", "ACTION", "DETAILS")
			for _, e := range res.GetEntries() {
				row(w, entryPlace(e), instant(e.GetAtMs()), e.GetBy(), e.GetAction(), e.GetText())
			}
		})
	}
	return audit
}

func entryPlace(e *fairlanev1.AuditEntry) string {
	return fmt.Sprintf("%d.%d", e.GetPosition().GetIndex(), e.GetPosition().GetPlace())
}
