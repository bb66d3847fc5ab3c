package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newWorkerCmd(a *app) *cobra.Command {
	worker := &cobra.Command{Use: "worker", Short: "List and drain workers"}
	worker.AddCommand(newWorkerListCmd(a), newWorkerDrainCmd(a))
	return worker
}

func newWorkerListCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List workers with their lanes, resources, warm affinities and back-offs", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := allWorkers(cmd.Context(), a)
			if err != nil {
				return err
			}
			return a.print(all, func(w io.Writer) { workerTable(w, all.GetWorkers()) })
		},
	}
}

// allWorkers, page after page.
func allWorkers(ctx context.Context, a *app) (*fairlanev1.ListWorkersResponse, error) {
	all := &fairlanev1.ListWorkersResponse{}
	err := eachPage(0, func(after uint64) (next uint64, more bool, err error) {
		page, err := call(ctx, a, workersOf, fairlanev1connect.WorkerServiceClient.ListWorkers, &fairlanev1.ListWorkersRequest{Limit: pageSize, AfterSession: after})
		all.Workers = append(all.Workers, page.GetWorkers()...)
		all.Index = page.GetIndex()
		return page.GetNextAfterSession(), true, err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

func newWorkerDrainCmd(a *app) *cobra.Command {
	drain := &cobra.Command{
		Use: "drain WORKER", Short: "Stop assigning jobs to a worker; its running jobs continue", Args: cobra.ExactArgs(1),
	}
	undo := drain.Flags().Bool("undo", false, "resume assigning jobs to the worker")
	drain.RunE = func(cmd *cobra.Command, args []string) error {
		return show(cmd, a, workersOf, fairlanev1connect.WorkerServiceClient.Drain, &fairlanev1.DrainRequest{Name: args[0], Undo: *undo},
			func(w io.Writer, res *fairlanev1.DrainResponse) {
				if *undo {
					row(w, args[0]+" is no longer draining")
					return
				}
				row(w, fmt.Sprintf("%s is draining: %d running", args[0], res.GetRunning()))
			})
	}
	return drain
}

func workerTable(w io.Writer, workers []*fairlanev1.Worker) {
	head := []any{"WORKER", "SESSION", "STATE", "USER", "KINDS", "LANES (running/slots)"}
	withResources := slices.ContainsFunc(workers, func(k *fairlanev1.Worker) bool { return resourcesText(k) != "" })
	if withResources {
		head = append(head, "RESOURCES (used/total)")
	}
	withWarm := slices.ContainsFunc(workers, func(k *fairlanev1.Worker) bool { return k.GetWarm() > 1 || len(k.GetAffinities()) > 0 })
	if withWarm {
		head = append(head, "WARM (loaded/total)")
	}
	withKeys := slices.ContainsFunc(workers, func(k *fairlanev1.Worker) bool { return k.GetBy() != "" })
	if withKeys {
		head = append(head, "KEY")
	}
	row(w, head...)
	for _, k := range workers {
		state := "live"
		if k.GetDraining() {
			state = "draining"
		} else if len(k.GetBackoffs()) > 0 {
			state = "backed_off"
		}
		var lanes []string
		for _, l := range k.GetLanes() {
			lanes = append(lanes, laneStatusText(l))
		}
		cells := []any{k.GetName(), k.GetSession(), state, workerUsers(k), kindsText(k.GetKinds()), strings.Join(lanes, ", ")}
		if k.GetRedacted() {
			cells[0], cells[3], cells[4] = somebodyElse, "", ""
		}
		if withResources {
			cells = append(cells, resourcesText(k))
		}
		if withWarm {
			cells = append(cells, warmText(k))
		}
		if withKeys {
			cells = append(cells, k.GetBy())
		}
		row(w, cells...)
	}
	backoffTable(w, workers)
}

// warmText shows the affinities that a worker has loaded, the most recent first.
func warmText(k *fairlanev1.Worker) string {
	return strings.TrimSpace(fmt.Sprintf("%d/%d %s", len(k.GetAffinities()), max(k.GetWarm(), 1), strings.Join(k.GetAffinities(), ", ")))
}

func laneStatusText(l *fairlanev1.LaneStatus) string {
	text := fmt.Sprintf("%s %d/%d", strings.Join(l.GetLane().GetChain(), ">"), l.GetRunning(), l.GetLane().GetSlots())
	var notes []string
	if m := l.GetLane().GetMemoryBytes(); m > 0 {
		notes = append(notes, input.SizeText(l.GetReservedBytes())+" of "+input.SizeText(m))
	}
	if m := l.GetLane().GetReservedMemoryBytes(); m > 0 {
		notes = append(notes, input.SizeText(m)+" reserved")
	}
	if job := l.GetHeldJob(); job != 0 {
		notes = append(notes, fmt.Sprintf("holds room for job %d", job))
	}
	if len(notes) > 0 {
		text += " (" + strings.Join(notes, "; ") + ")"
	}
	return text
}

// resourcesText shows the use of a worker's memory budget and counted resources.
func resourcesText(k *fairlanev1.Worker) string {
	var parts []string
	if k.GetMemoryBytes() > 0 {
		var used uint64
		for _, l := range k.GetLanes() {
			used += l.GetReservedBytes()
		}
		parts = append(parts, "memory "+input.SizeText(used)+"/"+input.SizeText(k.GetMemoryBytes()))
	}
	for _, r := range k.GetResources() {
		parts = append(parts, fmt.Sprintf("%s %d/%d", r.GetName(), r.GetUsed(), r.GetTotal()))
	}
	return strings.Join(parts, ", ")
}

// backoffTable lists the jobs from which workers are backed off. It is left out if there are none.
func backoffTable(w io.Writer, workers []*fairlanev1.Worker) {
	first := true
	for _, k := range workers {
		for _, b := range k.GetBackoffs() {
			if first {
				first = false
				row(w)
				row(w, "BACKED OFF", "QUEUE", "KIND", "USER", "FAILURES", "NEXT PROBE")
			}
			user := "(all users)"
			if !b.GetAllUsers() {
				user = userText(b.GetUser())
			}
			row(w, k.GetName(), b.GetQueue(), b.GetKind(), user, b.GetFailures(), instant(b.GetProbeMs()))
		}
	}
}

// workerUsers are those whose jobs it gets: the one that it asked for, or those of its key.
func workerUsers(k *fairlanev1.Worker) string {
	return cmp.Or(k.GetUser(), strings.Join(k.GetUsers(), ", "))
}

// kindsText names the first kinds that a worker handles.
func kindsText(kinds []string) string {
	const most = 3
	if len(kinds) == 0 {
		return "all"
	}
	text := strings.Join(kinds[:min(len(kinds), most)], ", ")
	if len(kinds) > most {
		text += fmt.Sprintf(" and %d more", len(kinds)-most)
	}
	return text
}
