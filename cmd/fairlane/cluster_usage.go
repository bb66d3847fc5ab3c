package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newClusterUsageCmd(a *app) *cobra.Command {
	usage := &cobra.Command{
		Use: "usage", Short: "Show each cluster-wide limit and who holds most of it", Args: cobra.NoArgs,
		Long: `Show how much of each cluster-wide limit is in use, and the users and API keys that hold most of it.
What a key adds for a user counts for both.

RESERVE is the last part of a limit, which is kept for users and keys that hold little of it. The
setting reserve_percent sets its size. To limit a large holder, use "fairlane user set" or
"fairlane key set". To raise a limit, use "fairlane cluster settings set".`,
		Example: "  fairlane cluster usage --top 5",
	}
	top := usage.Flags().Int32("top", 3, "number of users and of keys to show for each limit, 1 to 100")
	usage.RunE = func(cmd *cobra.Command, _ []string) error {
		if *top < 1 || *top > 100 {
			return usagef("--top %d: expected 1 to 100", *top)
		}
		return show(cmd, a, usageOf, fairlanev1connect.UsageServiceClient.GetUsage, &fairlanev1.GetUsageRequest{Top: *top}, usageTable)
	}
	return explainUnknown(usage)
}

func usageTable(w io.Writer, res *fairlanev1.GetUsageResponse) {
	row(w, "LIMIT", "USED", "MAX", "USE", "RESERVE", "TOP HOLDERS")
	for _, l := range res.GetLimits() {
		amount := func(n int64) string {
			if strings.HasSuffix(l.GetLimit(), "_bytes") {
				return roughSize(n)
			}
			return fmt.Sprint(n)
		}
		var holders []string
		for _, h := range l.GetUsers() {
			name := "user " + h.GetName()
			if h.GetName() == "" {
				name = "default user"
			}
			holders = append(holders, name+": "+amount(h.GetHeld()))
		}
		for _, h := range l.GetKeys() {
			name := "key " + h.GetName()
			if h.GetName() == "" {
				name = "no key"
			}
			holders = append(holders, name+": "+amount(h.GetHeld()))
		}
		reserve := ""
		if l.GetReserve() > 0 {
			reserve = amount(l.GetReserve())
		}
		row(w, l.GetLimit(), amount(l.GetUsed()), amount(l.GetMost()), useBar(l.GetUsed(), l.GetMost()), reserve, strings.Join(holders, ", "))
	}
}

// useBar rounds down, so that only a limit that is reached looks full. The use can be above a
// limit that was lowered.
func useBar(used, limit int64) string {
	const width = 10
	percent := int(100 * float64(used) / float64(max(limit, 1)))
	filled := min(percent*width/100, width)
	return fmt.Sprintf("[%s%s] %3d%%", strings.Repeat("#", filled), strings.Repeat(".", width-filled), percent)
}

// roughSize shows a number of bytes with at most one decimal, such as 1.5MiB.
func roughSize(n int64) string {
	size, units := float64(n), []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", size), ".0") + units[0]
}
