package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// lately is how long ago a call without a key still counts: programs that run once a day are among them.
const lately = 26 * time.Hour

func newAuthCmd(a *app) *cobra.Command {
	auth := &cobra.Command{
		Use: "auth [on|warn|off]", Short: "Show or change whether clients need an API key", Args: cobra.MaximumNArgs(1),
		Long: `Without an argument, show the authentication mode and the clients that have called any node without
an API key or certificate. With an argument, change the mode.

In mode "off", no key is required. In mode "warn", no key is required, but the nodes record the
clients that call without one. In mode "on", requests without a key or certificate are rejected,
starting immediately: their open streams are closed, and their workers lose their jobs. In every
mode, a client that sends a key is limited to that key's permissions.

To enable authentication without downtime, switch to "warn", give a key to each client that is
listed, and then switch to "on".`,
		Example: `  fairlane auth
  fairlane auth warn`,
	}
	a.dataFlag(auth)
	yes := auth.Flags().Bool("yes", false, "switch to on without confirmation, even if clients without a key would be locked out")
	auth.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			report, err := a.callersWithoutKey(cmd.Context())
			if err != nil {
				return a.aboutFirstKey(err)
			}
			return a.printJSON(report, report.table)
		}
		mode := fairlanev1.Auth(fairlanev1.Auth_value["AUTH_"+strings.ToUpper(args[0])])
		if mode == fairlanev1.Auth_AUTH_UNSPECIFIED {
			return usagef("%s %q: expected on, warn or off", cmd.CommandPath(), args[0])
		}
		if mode == fairlanev1.Auth_AUTH_ON && !*yes {
			if err := a.warnOfShutOut(cmd); err != nil {
				return err
			}
		}
		res, err := call(cmd.Context(), a, clusterOf, fairlanev1connect.ClusterServiceClient.SetSettings,
			&fairlanev1.SetSettingsRequest{Settings: &fairlanev1.Settings{Auth: &mode}})
		if err != nil {
			return a.aboutFirstKey(err)
		}
		for _, warning := range res.GetWarnings() {
			a.note("warning: %s", warning)
		}
		return a.printJSON(map[string]string{"auth": input.Word(res.GetSettings().GetAuth(), "off")}, func(w io.Writer) { row(w, "auth", args[0]) })
	}
	return auth
}

// warnOfShutOut asks before callers without a key are refused, if there were any lately.
func (a *app) warnOfShutOut(cmd *cobra.Command) error {
	report, err := a.callersWithoutKey(cmd.Context())
	if err != nil {
		return a.aboutFirstKey(err)
	}
	report.Callers = slices.DeleteFunc(report.Callers, func(c keylessCaller) bool { return time.Since(c.Last) > lately })
	if len(report.Callers) == 0 && len(report.Unasked) == 0 {
		return nil
	}
	if a.output != outputJSON {
		out := a.out
		a.out = a.err
		err = a.printTable(report.table)
		if a.out = out; err != nil {
			return err
		}
	}
	what := fmt.Sprintf("clients without a key that would be rejected: %d", len(report.Callers))
	if len(report.Unasked) > 0 {
		what += fmt.Sprintf("; nodes that could not be checked: %d", len(report.Unasked))
	}
	if !a.terminal {
		return usagef("%s: %s. Nothing was changed. Give these clients API keys, or pass --yes", cmd.CommandPath(), what)
	}
	if !a.ask(what + ". Enable authentication?") {
		return &exitError{exitFailed, errors.New("nothing was changed")}
	}
	return nil
}

// keylessReport says who calls without a key, over all nodes.
type keylessReport struct {
	Auth    string          `json:"auth"`
	Callers []keylessCaller `json:"callers"`
	// More: a node has forgotten others.
	More bool `json:"more"`
	// Unasked nodes, with the reason.
	Unasked map[string]string `json:"unasked,omitempty"`
}

type keylessCaller struct {
	Host    string    `json:"host"`
	Program string    `json:"program"`
	Method  string    `json:"method"`
	Calls   uint64    `json:"calls"`
	Last    time.Time `json:"last"`
}

func (r *keylessReport) table(w io.Writer) {
	row(w, "auth", r.Auth)
	for node, why := range r.Unasked {
		row(w, "not checked", "node "+node+": "+why)
	}
	switch {
	case len(r.Callers) > 0:
		row(w)
		row(w, "CLIENT WITHOUT A KEY", "APPLICATION", "LAST METHOD", "CALLS", "LAST SEEN")
		for _, c := range r.Callers {
			row(w, c.Host, printable([]byte(c.Program)), c.Method, c.Calls, instant(c.Last.UnixMilli()))
		}
		if r.More {
			row(w, "and more clients that the nodes no longer track")
		}
	case r.Auth == "off":
		row(w, "clients without a key", "not recorded while auth is off; run fairlane auth warn to record them")
	default:
		row(w, "clients without a key", "none")
	}
}

// callersWithoutKey asks every node, the newest caller first. The calls of one program from one host are one caller.
func (a *app) callersWithoutKey(ctx context.Context) (*keylessReport, error) {
	settings, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.GetSettings, &fairlanev1.GetSettingsRequest{})
	if err != nil {
		return nil, err
	}
	report := &keylessReport{Auth: input.Word(settings.GetSettings().GetAuth(), "off"), Callers: []keylessCaller{}, Unasked: map[string]string{}}
	first, err := call(ctx, a, keysOf, keyService.ListKeyless, &fairlanev1.ListKeylessRequest{})
	if err != nil {
		return nil, err
	}
	report.add(first)
	status, err := call(ctx, a, clusterOf, fairlanev1connect.ClusterServiceClient.Status, &fairlanev1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	for _, m := range status.GetMembers() {
		if m.GetNodeId() == first.GetNodeId() {
			continue
		}
		one, err := a.keylessAt(ctx, m.GetApiAddress())
		if err != nil {
			report.Unasked[m.GetNodeId()] = describe(err).Message
			continue
		}
		report.add(one)
	}
	slices.SortFunc(report.Callers, func(x, y keylessCaller) int { return y.Last.Compare(x.Last) })
	return report, nil
}

// keylessAt asks one node, which may be down.
func (a *app) keylessAt(ctx context.Context, address string) (*fairlanev1.ListKeylessResponse, error) {
	if address == "" {
		return nil, errors.New("its address is not known yet")
	}
	ctx, cancel := context.WithTimeout(ctx, min(a.timeout, 3*time.Second))
	defer cancel()
	return keysOf(a.httpClient, a.baseURL(address)).ListKeyless(ctx, &fairlanev1.ListKeylessRequest{})
}

func (r *keylessReport) add(node *fairlanev1.ListKeylessResponse) {
	r.More = r.More || node.GetMore()
	for _, c := range node.GetCallers() {
		one := keylessCaller{c.GetHost(), c.GetProgram(), c.GetMethod(), c.GetCalls(), time.UnixMilli(c.GetLastMs()).UTC()}
		i := slices.IndexFunc(r.Callers, func(known keylessCaller) bool { return known.Host == one.Host && known.Program == one.Program })
		if i < 0 {
			r.Callers = append(r.Callers, one)
			continue
		}
		one.Calls += r.Callers[i].Calls
		if r.Callers[i].Last.After(one.Last) {
			one.Method, one.Last = r.Callers[i].Method, r.Callers[i].Last
		}
		r.Callers[i] = one
	}
}
