package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newQueueUsersCmd(a *app) *cobra.Command {
	users := &cobra.Command{
		Use: "users QUEUE", Short: "List a queue's users with their jobs and their shares of slot time", Args: cobra.ExactArgs(1),
		Long: `List a queue's users with their pending and running jobs. If the queue's mode is share, a second
table compares each user's recent share of slot time with what their weight entitles them to.

Slot time is run time multiplied by the slots that a job displaces. Users whose jobs have finished
stay in that table while they have recent slot time.

If the cluster's default_mode is share, lanes that serve * divide their time across all queues.
To see those shares, give '*' as the queue.`,
		Example: `  fairlane queue users default
  fairlane queue users '*'`,
	}
	limit := users.Flags().Int("limit", 100, "maximum number of users to show, 1 to 100000")
	after := users.Flags().String("after", "", "show only users whose name sorts after this one, to get the next page")
	users.RunE = func(cmd *cobra.Command, args []string) error {
		if *limit < 1 || *limit > mostListed {
			return usagef("--limit %d: expected 1 to %d", *limit, mostListed)
		}
		sharesRequest := &fairlanev1.ListSharesRequest{Line: args[0], Limit: int32(min(pageSize, *limit))}
		if args[0] == "*" {
			return show(cmd, a, usersOf, fairlanev1connect.UserServiceClient.ListShares, sharesRequest, func(w io.Writer, res *fairlanev1.ListSharesResponse) {
				if shareTable(w, res); res.GetUsers() == 0 {
					a.note("* has shares only if the cluster's default_mode is share, and jobs are pending or ran recently")
				}
			})
		}
		all := &fairlanev1.ListQueueUsersResponse{}
		err := eachPage(*after, func(after string) (next string, more bool, err error) {
			page, err := call(cmd.Context(), a, queuesOf, fairlanev1connect.QueueServiceClient.ListQueueUsers,
				&fairlanev1.ListQueueUsersRequest{Name: args[0], AfterUser: after, Limit: int32(min(pageSize, *limit-len(all.GetUsers())))})
			all.Users = append(all.Users, page.GetUsers()...)
			all.NextAfterUser, all.Index = page.GetNextAfterUser(), page.GetIndex()
			return page.GetNextAfterUser(), len(all.GetUsers()) < *limit, err
		})
		if err != nil {
			return err
		}
		var shares *fairlanev1.ListSharesResponse
		if *after == "" { // the shares have no pages
			if shares, err = ifSupported(call(cmd.Context(), a, usersOf, fairlanev1connect.UserServiceClient.ListShares, sharesRequest)); err != nil {
				return err
			}
		}
		return a.printQueueUsers(all, shares)
	}
	return explainUnknown(users)
}

func (a *app) printQueueUsers(all *fairlanev1.ListQueueUsersResponse, shares *fairlanev1.ListSharesResponse) error {
	if a.output == outputJSON && len(shares.GetShares()) > 0 {
		return printJoined(a.out, all, "shares", shares)
	}
	return a.printPage(all, pageAfterName(all.GetNextAfterUser()), func(w io.Writer) {
		userTable(w, all)
		if len(shares.GetShares()) == 0 {
			return
		}
		row(w)
		shareTable(w, shares)
		if shares.GetNote() != "" {
			row(w, shares.GetNote())
		}
	})
}

func userTable(w io.Writer, all *fairlanev1.ListQueueUsersResponse) {
	row(w, "USER", "PENDING", "RUNNING", "OLDEST_WAIT", "AT_LIMIT", "LAST_TURN")
	for _, u := range all.GetUsers() {
		turn := "never"
		if u.GetLastTurn() != 0 {
			turn = fmt.Sprint(u.GetLastTurn())
		}
		row(w, ownerText(u.GetRedacted(), u.GetUser()), u.GetPending(), u.GetRunning(), waitText(u.GetOldestWaitMs()), yesNo(u.GetAtLimit()), turn)
	}
}

func shareTable(w io.Writer, res *fairlanev1.ListSharesResponse) {
	row(w, "USER", "WEIGHT", "ENTITLED", "ACTUAL", "SLOT_TIME (last "+input.DurationText(res.GetWindowMs())+")")
	for _, s := range res.GetShares() {
		row(w, ownerText(s.GetRedacted(), s.GetUser()), s.GetWeight(), fmt.Sprintf("%.1f%%", 100*s.GetEntitled()), fmt.Sprintf("%.1f%%", 100*s.GetActual()), waitText(s.GetRunMs()))
	}
	andMore(w, res.GetUsers()-int64(len(res.GetShares())))
}
