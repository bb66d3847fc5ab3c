package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newUserCmd(a *app) *cobra.Command {
	user := &cobra.Command{Use: "user", Short: "Manage the quotas and weights of individual users"}
	user.AddCommand(explainUnknown(newUserSetCmd(a)), explainUnknown(newUserListCmd(a)))
	return user
}

func newUserSetCmd(a *app) *cobra.Command {
	set := &cobra.Command{
		Use: "set USER", Short: "Change a user's quotas or weight", Args: cobra.ExactArgs(1),
		Long: `Change the given quotas of a user. They override the cluster settings max_jobs_per_user and
max_bytes_per_user. A job that would exceed a quota is rejected with QUOTA_EXCEEDED. Lowering a quota
does not affect the jobs that the user already has.

A user with twice the weight gets twice the slot time in queues with the mode share, and twice as much
of a cluster-wide limit for which several users wait. If neither applies, the weight is saved with a warning.

The user does not have to exist yet. The name of the default user is "".`,
		Example: `  fairlane user set ana --max-jobs 50000 --max-bytes 256MiB
  fairlane user set ana --weight 4
  fairlane user set ana --clear`,
	}
	flags := set.Flags()
	jobs := flags.Int64("max-jobs", 0, "maximum number of unfinished jobs; 0 means no limit (default: unchanged)")
	bytes := flags.String("max-bytes", "", "maximum total `size` of the unfinished jobs, such as 64MiB; 0 means no limit (default: unchanged)")
	weight := flags.Int32("weight", 0, "weight relative to other users, 1 to 1000; a new user has 1 (default: unchanged)")
	reset := flags.Bool("clear", false, "first remove the user's own quotas and weight, so that the defaults apply again")
	set.RunE = func(cmd *cobra.Command, args []string) error {
		settings := &fairlanev1.UserSettings{}
		if flags.Changed("max-jobs") {
			settings.MaxJobs = jobs
		}
		if flags.Changed("max-bytes") {
			size, err := input.Quota(*bytes)
			if err != nil {
				return usagef("--max-bytes %q: %w", *bytes, err)
			}
			settings.MaxBytes = &size
		}
		if flags.Changed("weight") {
			settings.Weight = weight
		}
		if settings.MaxJobs == nil && settings.MaxBytes == nil && settings.Weight == nil && !*reset {
			return usagef("%s: specify --max-jobs, --max-bytes, --weight or --clear", cmd.CommandPath())
		}
		return show(cmd, a, usersOf, fairlanev1connect.UserServiceClient.SetUser, &fairlanev1.SetUserRequest{Name: args[0], Settings: settings, Clear: *reset},
			func(w io.Writer, res *fairlanev1.SetUserResponse) {
				for _, warning := range res.GetWarnings() {
					a.note("warning: %s", warning)
				}
				maxJobs, maxBytes := quotaTexts(res.GetUser().GetSettings())
				row(w, "user", userText(res.GetUser().GetName()))
				row(w, "max_jobs", maxJobs)
				row(w, "max_bytes", maxBytes)
				row(w, "weight", max(res.GetUser().GetSettings().GetWeight(), 1))
			})
	}
	return set
}

func newUserListCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the users that have their own quotas or weight, with their usage", Args: cobra.NoArgs,
		Long: `List the users that have their own quotas or weight, with their unfinished jobs. To find the users
with the most jobs, run "fairlane cluster usage".`,
		Example: "  fairlane user list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all := &fairlanev1.ListUsersResponse{}
			err := eachPage("", func(after string) (next string, more bool, err error) {
				page, err := call(cmd.Context(), a, usersOf, fairlanev1connect.UserServiceClient.ListUsers, &fairlanev1.ListUsersRequest{AfterName: after, Limit: pageSize})
				all.Users, all.Index = append(all.Users, page.GetUsers()...), page.GetIndex()
				return page.GetNextAfterName(), true, err
			})
			if err != nil {
				return err
			}
			return a.print(all, func(w io.Writer) {
				row(w, "USER", "JOBS", "MAX_JOBS", "BYTES", "MAX_BYTES", "WEIGHT")
				for _, u := range all.GetUsers() {
					maxJobs, maxBytes := quotaTexts(u.GetSettings())
					row(w, userText(u.GetName()), u.GetJobs(), maxJobs, roughSize(u.GetBytes()), maxBytes, max(u.GetSettings().GetWeight(), 1))
				}
			})
		},
	}
}

func userText(name string) string { return cmp.Or(name, "(default user)") }

func quotaTexts(s *fairlanev1.UserSettings) (jobs, bytes string) {
	text := func(quota *int64, value string) string {
		switch {
		case quota == nil:
			return "cluster default"
		case *quota == 0:
			return "no limit"
		}
		return value
	}
	s = cmp.Or(s, &fairlanev1.UserSettings{})
	return text(s.MaxJobs, fmt.Sprint(s.GetMaxJobs())), text(s.MaxBytes, input.SizeText(uint64(s.GetMaxBytes())))
}
