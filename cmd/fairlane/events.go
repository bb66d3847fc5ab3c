package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newEventsCmd(a *app) *cobra.Command {
	events := &cobra.Command{
		Use: "events", Short: "Stream cluster events", Args: cobra.NoArgs,
		Long: `Stream cluster events in log order, until interrupted. With -o json, print one JSON object per line.

If the node becomes unreachable, the stream resumes on another node in --endpoints, without gaps or
duplicates. If that is not possible, a line on stderr reports that events were lost.`,
		Example: `  fairlane events --queue manual --state failed,timed_out
  fairlane events --after 1.500.3 -o json`,
	}
	f := events.Flags()
	req := &fairlanev1.WatchEventsRequest{}
	f.StringVar(&req.After, "after", "", "resume after this event `ID`, or 0 for the oldest event that the node retains (default: only new events)")
	job := f.String("job", "", "show only events for this job ID")
	f.StringVar(&req.Queue, "queue", "", "show only events for this queue")
	f.StringVar(&req.User, "user", "", "show only events for this user")
	f.StringVar(&req.Schedule, "schedule", "", "show only this schedule's fire time outcomes, changes and job events")
	states := f.StringSlice("state", nil, "show only events that leave a job in one of these `states`")
	events.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if *job != "" {
			if req.Job, err = parseID(*job); err != nil {
				return err
			}
		}
		if req.States, err = parseStates(*states); err != nil {
			return err
		}
		err = follow(cmd.Context(), a, stream[fairlanev1connect.EventServiceClient, fairlanev1.WatchEventsRequest, fairlanev1.WatchEventsResponse]{
			service: eventsOf, open: fairlanev1connect.EventServiceClient.WatchEvents,
			request: func() *fairlanev1.WatchEventsRequest { return req },
			receive: func(m *fairlanev1.WatchEventsResponse) (bool, error) {
				if m.GetReset_() {
					fmt.Fprintf(a.err, "-- events were lost before %s: %s --\n", m.GetEventId(), m.GetReason())
				}
				for _, e := range m.GetEvents() {
					if err := a.printEvent(e); err != nil {
						return true, err
					}
				}
				if m.GetEventId() != "" {
					req.After = m.GetEventId()
				}
				return false, nil
			},
		})
		return endless(cmd.Context(), err)
	}
	return events
}

func (a *app) printEvent(e *fairlanev1.Event) error {
	if a.output == outputJSON {
		return printLine(a.out, e)
	}
	text := fmt.Sprintf("%-14s  %s  %-16s", e.GetId(), instant(e.GetAtMs()), e.GetKind())
	if e.GetJob() != 0 {
		text += fmt.Sprintf("  job %d", e.GetJob())
		if e.GetState() != fairlanev1.JobState_JOB_STATE_UNSPECIFIED { // a fire tells of the schedule
			text += " " + stateName(e.GetState())
		}
	}
	for _, part := range []struct{ name, value string }{{"queue", e.GetQueue()}, {"user", ownerText(e.GetRedacted(), e.GetUser())}, {"worker", e.GetWorker()},
		{"schedule", e.GetSchedule()}, {"by", e.GetBy()}} {
		if part.value != "" {
			text += "  " + part.name + " " + part.value
		}
	}
	if e.GetTicks() != 0 {
		text += "  " + ticksText(e.GetFirstFireMs(), e.GetLastFireMs(), e.GetTicks(), false) + ": " + e.GetTickReason()
	}
	_, err := fmt.Fprintln(a.out, terminal.Escape(text))
	return err
}
