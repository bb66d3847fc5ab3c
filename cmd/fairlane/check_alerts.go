package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/check"
	"github.com/fairlane-scheduler/fairlane/internal/alerts"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newCheckAlertsCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "alerts", Short: "Check for any alert that the dashboard and top show", Args: cobra.NoArgs,
		Long: `Check for any alert that the dashboard and top show. The result is the level of the most severe
alert. docs/alerts.md lists the conditions. An API key gets only the alerts about jobs that it can
read, so monitor the whole cluster with a viewer key for all users.`,
	}
	f := checkFlags{warn: "0", crit: "0"} // unused: each alert has its own level
	f.addFormat(cmd)
	f.addIgnore(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, a, "alerts", check.Count, func(ctx context.Context, _ check.Limits) (check.Result, error) {
			found, err := listAlerts(ctx, a, &fairlanev1.ListAlertsRequest{Kinds: f.kinds("alerts")})
			switch {
			case describe(err).Reason == "NO_LEADER": // a node that restarted alone cannot list alerts
				return check.Result{State: check.Critical, Text: describe(err).Message}, nil
			case err == nil && found == nil:
				err = clusterTooOld("alerts")
			}
			return check.Alerts(found), err
		})
	}
	return cmd
}

func (f *checkFlags) addIgnore(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&f.ignored, "ignore", nil, "alert `kinds` to ignore, separated by commas; see docs/alerts.md")
}

func (f *checkFlags) checkIgnored() error {
	known := slices.DeleteFunc(alerts.KindsOf("alerts"), func(kind string) bool { return kind == "no_leader" })
	for _, kind := range f.ignored {
		if !slices.Contains(known, kind) {
			return fmt.Errorf("--ignore %q: expected one of %s", kind, strings.Join(known, ", "))
		}
	}
	return nil
}

// kinds returns the kinds of alerts that a check reports. nil means all, even those that only a
// newer node knows.
func (f *checkFlags) kinds(name string) []string {
	if name == "alerts" && len(f.ignored) == 0 {
		return nil
	}
	return slices.DeleteFunc(alerts.KindsOf(name), func(kind string) bool { return slices.Contains(f.ignored, kind) })
}

// listAlerts returns nil if the node's version has no alerts.
func listAlerts(ctx context.Context, a *app, r *fairlanev1.ListAlertsRequest) (*fairlanev1.ListAlertsResponse, error) {
	var leaderless error // says more than the timeout of a later retry
	list := func(c fairlanev1connect.ClusterServiceClient, ctx context.Context, r *fairlanev1.ListAlertsRequest) (*fairlanev1.ListAlertsResponse, error) {
		found, err := c.ListAlerts(ctx, r)
		if describe(err).Reason == "NO_LEADER" {
			leaderless = err
		}
		return found, err
	}
	found, err := ifSupported(call(ctx, a, clusterOf, list, r))
	if err != nil || found == nil {
		return nil, cmp.Or(leaderless, err)
	}
	all := len(found.Alerts)
	found.Alerts = slices.DeleteFunc(found.Alerts, func(alert *fairlanev1.Alert) bool {
		return r.Queue != "" && alert.GetQueue() != r.Queue || r.Kinds != nil && !slices.Contains(r.Kinds, alert.GetKind())
	})
	if len(found.Alerts) < all { // an older node ignored the filters, or no kind is selected
		found.More = 0
	}
	return found, nil
}

// withAlerts adds the alerts that belong to a check to its result.
func (f *checkFlags) withAlerts(ctx context.Context, a *app, result check.Result, name, queue string) (check.Result, error) {
	found, err := listAlerts(ctx, a, &fairlanev1.ListAlertsRequest{Queue: queue, Kinds: f.kinds(name)})
	result.AddAlerts(found)
	if result.State != check.OK {
		err = nil // a known problem says more than "unknown"
	}
	return result, err
}
