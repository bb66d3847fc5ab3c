package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/joblist"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/rows"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/simulate"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/trace"
)

const poolExample = "--worker 'pool=*:8' --count pool=44 --resources pool=gpu=8"

// shownGroups is how many users, sizes or queues a table has. JSON has all.
const shownGroups = 100

// jobListFlags are the flags of "simulate" that describe a job list.
type jobListFlags struct {
	set       *pflag.FlagSet
	options   joblist.Options
	delimiter string
}

func (f *jobListFlags) addTo(flags *pflag.FlagSet) {
	f.set = pflag.NewFlagSet("", pflag.ContinueOnError)
	f.set.StringArrayVar(&f.options.Fields, "field", nil, "for a job list, read a field from a column with `field=column[:unit]`, such as run=duration:s or needs.cpu=cores; field= ignores it; may be repeated")
	f.set.BoolVar(&f.options.SkipInvalid, "skip-invalid", false, "for a job list, leave out and count the rows that have an invalid value or fit no worker")
	f.set.StringVar(&f.options.Rows.Format, "format", "", "for a job list, the `format`: csv, tsv, plain-tsv, jsonl or json (default: detected)")
	f.set.StringVar(&f.delimiter, "delimiter", "", "for a job list, the `character` between cells, or tab (default: detected)")
	f.set.IntVar(&f.options.Rows.HeaderLine, "header-line", 0, "for a job list, the `line` that has the column names (default: the first that is not empty)")
	f.set.StringSliceVar(&f.options.Rows.Columns, "columns", nil, "for a job list without a header, the column `names`, separated by commas")
	flags.AddFlagSet(f.set)
}

// isList reports whether to read a file as a job list. A pipe can be read only once, so it takes a flag.
func (f *jobListFlags) isList(path string, hasWorkers bool) (bool, error) {
	given := ""
	f.set.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			given = flag.Name
		}
	})
	if info, _ := os.Stat(path); info == nil || !info.Mode().IsRegular() {
		return given != "" || path == "-", nil
	}
	r, err := trace.Open(path)
	if err != nil {
		return trace.IsOtherFile(err) && (hasWorkers || given != ""), nil
	}
	if given != "" {
		err = clierr.Usagef("--%s applies only to a job list, and %s is a trace or a backup", given, path)
	}
	return false, errors.Join(err, r.Close())
}

func (f *jobListFlags) read(ctx context.Context, in io.Reader, path string, check func(*joblist.Job) error) (list *joblist.List, err error) {
	o := f.options
	o.Rows.Name, o.Check = path, check
	if o.Rows.Delimiter, err = rows.ParseDelimiter(f.delimiter); err != nil {
		return nil, &exitError{exitUsage, err}
	}
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		in = file
	}
	list, err = joblist.Read(ctx, in, o)
	if err != nil && ctx.Err() == nil {
		err = &exitError{exitUsage, fmt.Errorf("%s: %w", path, err)}
	}
	return list, err
}

func (a *app) simulateList(ctx context.Context, path string, f *jobListFlags, o simulate.Options) error {
	switch {
	case len(o.Changes.Workers) == 0:
		return clierr.Usagef("a job list needs workers, as in %s", poolExample)
	case o.RunMs != 0, o.UntilMs != 0, len(o.Changes.Lanes) > 0:
		return clierr.Usagef("--run, --until and --lanes apply only to a trace or a backup: omit them for a job list")
	}
	list, err := f.read(ctx, a.in, path, o.Changes.CheckFit)
	if err != nil {
		return err
	}
	report, err := simulate.RunList(ctx, list, o)
	newProgressBar(a).erase()
	if err != nil {
		return err
	}
	for _, warning := range report.Warnings {
		a.note("warning: %s", warning)
	}
	return a.printJSON(report, func(w io.Writer) { jobListTable(w, report) })
}

func jobListTable(w io.Writer, r *simulate.ListReport) {
	before, after := &r.FCFS, &r.Simulated
	row(w, "fields", strings.Join(r.Input.Fields, " "))
	if len(r.Input.Ignored) > 0 {
		row(w, "ignored columns", fmt.Sprintf("%.500s", strings.Join(r.Input.Ignored, ", ")))
	}
	if r.Input.Skipped > 0 {
		row(w, "skipped rows", fmt.Sprintf("%d, such as %s", r.Input.Skipped, r.Input.FirstSkipped))
	}
	row(w, "FCFS", "first come, first served: "+r.Baseline)
	row(w, "use", fmt.Sprintf("%s time; the mean per user is %s", r.UseOf, roundedTime(r.MeanUseMs)))
	row(w)
	row(w, "TOTAL", "FCFS", "SIMULATED")
	row(w, "makespan", roundedTime(before.MakespanMs), roundedTime(after.MakespanMs))
	row(w, "jobs", before.Wait.Jobs, after.Wait.Jobs)
	row(w, "mean wait", roundedTime(before.Wait.MeanMs), roundedTime(after.Wait.MeanMs))
	if after.Loads > 0 {
		row(w, "affinity loads", before.Loads, after.Loads)
	}
	byUse := func(s *simulate.ListSide) []simulate.Group {
		groups := []simulate.Group{s.Wait, s.LightUsers, s.HeavyUsers}
		groups[0].Name, groups[1].Name, groups[2].Name = "all users", "users below the mean use", "other users"
		if s.LightUsers.Jobs == 0 {
			return groups[:1]
		}
		return groups
	}
	groupWaitTable(w, "FCFS -> SIMULATED", byUse(before), byUse(after))
	groupWaitTable(w, "SIZE", before.Sizes, after.Sizes)
	groupWaitTable(w, "USER", before.Users, after.Users)
	if len(after.Queues) > 1 {
		groupWaitTable(w, "QUEUE", before.Queues, after.Queues)
	}
	laneTable(w, "SLOT UTILIZATION", before.Lanes, after.Lanes)
	orderTable(w, "FCFS", &simulate.Side{Order: before.Order})
	orderTable(w, "SIMULATED", &simulate.Side{Order: after.Order})
}

func groupWaitTable(w io.Writer, title string, before, after []simulate.Group) {
	row(w)
	row(w, title, "JOBS", "USE", "MEAN WAIT", "P50", "P95", "MAX")
	change := func(from, to int64) string { return roundedTime(from) + " -> " + roundedTime(to) }
	for i, b := range before[:min(len(before), shownGroups)] {
		a := after[i]
		row(w, b.Name, b.Jobs, roundedTime(b.UseMs), change(b.MeanMs, a.MeanMs), change(b.P50Ms, a.P50Ms), change(b.P95Ms, a.P95Ms), change(b.MaxMs, a.MaxMs))
	}
	if len(before) > shownGroups {
		row(w, fmt.Sprintf("and %d more, which -o json lists", len(before)-shownGroups))
	}
}

// roundedTime formats milliseconds in one unit, as in 88.0s or 10.6h.
func roundedTime[T int64 | float64](ms T) string {
	switch s := float64(ms) / 1000; {
	case s == 0:
		return "0s"
	case s < 1:
		return fmt.Sprintf("%dms", int64(ms))
	case s < 120:
		return fmt.Sprintf("%.1fs", s)
	case s < 7200:
		return fmt.Sprintf("%.1fm", s/60)
	default:
		return fmt.Sprintf("%.1fh", s/3600)
	}
}
