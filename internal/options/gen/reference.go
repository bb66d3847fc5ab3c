package main

import (
	_ "embed"
	"fmt"
	"math"
	"strings"
	"text/template"
	"time"

	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/options"
)

//go:embed options.md.tmpl
var referenceTemplate string

func reference() string {
	only := func(scope options.Scope) func(*options.Option) bool {
		return func(o *options.Option) bool { return o.Scopes == scope }
	}
	var out strings.Builder
	err := template.Must(template.New("").Parse(referenceTemplate)).Execute(&out, map[string]string{
		"Notice":   notice,
		"Job":      referenceTables(where(options.Job, func(o *options.Option) bool { return o.Parent() != "limits" })),
		"Limits":   referenceTables(where(options.Job, func(o *options.Option) bool { return o.Parent() == "limits" })),
		"Schedule": referenceTables(where(options.Schedule, only(options.Schedule))),
		"Queue":    referenceTables(where(options.Queue, func(o *options.Option) bool { return o.Scopes&options.Job == 0 })),
		"Cluster":  referenceTables(where(options.Cluster, only(options.Cluster))),
		"Names":    namesTable(),
	})
	if err != nil {
		panic(err)
	}
	return out.String()
}

// referenceTables describes the options in one table and explains their defaults in another, since
// one table with all columns is too wide to read.
func referenceTables(list []options.Option) string {
	var f file
	f.line("| option | description | default | range | example |\n|---|---|---|---|---|")
	for _, o := range list {
		f.line("| `%s` | %s | %s | %s | `%s` |", o.Name, sentence(o), defaultText(o), values(o), example(o))
	}
	f.line("\n| option | reason for the default |\n|---|---|")
	for _, o := range list {
		f.line("| `%s` | %s |", o.Name, noteOf(o).reason)
	}
	return strings.TrimSpace(f.String())
}

func defaultText(o options.Option) string {
	if o.Default == "" {
		return noteOf(o).unset
	}
	return "`" + o.Default + "`"
}

func example(o options.Option) string {
	if o.Unit == options.Bool {
		return "--" + o.Flag + "=" + noteOf(o).example
	}
	return "--" + o.Flag + " " + noteOf(o).example
}

// namesTable lists the options whose flag or API field does not follow from the name.
func namesTable() string {
	var f file
	f.line("| option | flag | TypeScript | API field | older name |\n|---|---|---|---|---|")
	for _, o := range options.In(options.Job) {
		if o.Flag == strings.ReplaceAll(o.Name, "_", "-") && strings.TrimSuffix(o.Field, "_ms") == o.Name {
			continue
		}
		old := "none"
		if renamed(&o) {
			old = fmt.Sprintf("`%s`, `--%s`, `%s`", o.OldName, o.OldFlag(), o.Descriptor().JSONName())
		}
		f.line("| `%s` | `--%s` | `%s` | `%s` | %s |", o.Name, o.Flag, typeScriptName(o), o.PathText(), old)
	}
	return strings.TrimSpace(f.String())
}

// values describes the values that the API accepts.
func values(o options.Option) string {
	switch o.Unit {
	case options.Bool:
		return "true or false"
	case options.Word:
		if o.Zero != "" {
			return options.Alternatives(append(o.Words(), "default ("+o.Zero+")"))
		}
		return options.Alternatives(o.Words())
	case options.Text:
		return fmt.Sprintf("up to %d bytes", o.Max)
	case options.Name:
		return fmt.Sprintf("up to %d characters: letters, digits and `_-./`", o.Max)
	case options.Labels:
		return fmt.Sprintf("up to %d labels; keys up to %d bytes, values up to %d bytes", o.Max, fsm.MaxTextBytes, fsm.MaxLabelBytes)
	case options.Amounts:
		return fmt.Sprintf("up to %d resources, each with a count from 1 to %d; names have letters, digits and `_`", o.Max, math.MaxInt32)
	case options.List:
		return fmt.Sprintf("up to %d limits: one per cluster, one per user and one per key; keys up to %d bytes", o.Max, fsm.MaxLimitKeyBytes)
	case options.JobID:
		return "a job ID"
	case options.JobIDs:
		return fmt.Sprintf("up to %d job IDs", o.Max)
	case options.Time:
		return "a time up to the year 9999"
	case options.Duration:
		text := fmt.Sprintf("%v to %v", time.Duration(o.Min)*time.Millisecond, time.Duration(o.Max)*time.Millisecond)
		if o.Max == fsm.MaxDurationMs {
			text = fmt.Sprintf("%v to 10 years", time.Duration(o.Min)*time.Millisecond)
		}
		if o.Unlimited {
			text += ", or unlimited"
		}
		return text
	case options.Size:
		if o.Max < 1<<40 {
			return fmt.Sprintf("up to %dMiB", o.Max>>20)
		}
		return fmt.Sprintf("%d or more bytes", o.Min)
	}
	if o.Max == math.MaxInt64 {
		return fmt.Sprintf("%d or more", o.Min)
	}
	return fmt.Sprintf("%d to %d", o.Min, o.Max)
}
