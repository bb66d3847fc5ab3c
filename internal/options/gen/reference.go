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
		"Job":      referenceTable(options.In(options.Job), true),
		"Schedule": referenceTable(where(options.Schedule, only(options.Schedule)), false),
		"Queue":    referenceTable(where(options.Queue, func(o *options.Option) bool { return o.Scopes&options.Job == 0 }), true),
		"Cluster":  referenceTable(where(options.Cluster, only(options.Cluster)), false),
	})
	if err != nil {
		panic(err)
	}
	return out.String()
}

func referenceTable(list []options.Option, withScopes bool) string {
	var f file
	head := []string{"name", "meaning", "values", "default", "flag", "API field"}
	if withScopes {
		head = append(head, "scopes")
	}
	f.line("| %s |\n|%s", strings.Join(head, " | "), strings.Repeat("---|", len(head)))
	for _, o := range list {
		cells := []string{"`" + o.Name + "`", sentence(o), values(o), o.Default, "`--" + o.Flag + "`", "`" + o.PathText() + "`"}
		if withScopes {
			var scopes []string
			for i, name := range []string{"job", "schedule", "queue", "cluster"} {
				if o.Scopes&(1<<i) != 0 {
					scopes = append(scopes, name)
				}
			}
			cells = append(cells, strings.Join(scopes, ", "))
		}
		f.line("| %s |", strings.Join(cells, " | "))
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
		return fmt.Sprintf("up to %d letters, digits and `_-./`", o.Max)
	case options.Labels:
		return fmt.Sprintf("up to %d; keys up to %d bytes, values up to %d", o.Max, fsm.MaxTextBytes, fsm.MaxLabelBytes)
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
			return fmt.Sprintf("a size up to %dMiB", o.Max>>20)
		}
		return "a size"
	}
	if o.Max == math.MaxInt64 {
		return fmt.Sprintf("%d or more", o.Min)
	}
	return fmt.Sprintf("%d to %d", o.Min, o.Max)
}
