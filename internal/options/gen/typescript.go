package main

import (
	"fmt"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

func typeScript() string {
	var f file
	f.line(`// %s

/** JobRef is a job's ID, or a job, a job handle or a batch. */
export type JobRef = string | number | bigint | { readonly id: string | number | bigint };

/** Option says how an option is sent: in which nested message, under which name, and as what. */
export interface Option {
  parent?: "limits" | "options";
  json: string;
  unit: "count" | "duration" | "time" | "size" | "bool" | "word" | "text" | "labels" | "amounts" | "list" | "id" | "ids";
  /** prefix of the names of an enum's values. */
  prefix?: string;
}`, notice)

	job, schedule := options.In(options.Job), where(options.Schedule, own)
	// QueueSettings has the fields of JobLimits in a nested object, as the API does.
	queue := where(options.Queue, func(o *options.Option) bool { return o.Parent() != "limits" })
	typeScriptType(&f, "EnqueueOptions", "Options for a job. Retry and timeout options that you omit are inherited from the queue, then from the cluster.", job)
	typeScriptType(&f, "ScheduleOptions", "Options that control when a schedule fires.", schedule)
	typeScriptType(&f, "QueueOptions", "Settings for a queue, other than the defaults for its jobs.", queue)
	typeScriptTable(&f, "jobOptions", job)
	typeScriptTable(&f, "scheduleOptions", schedule)
	typeScriptTable(&f, "queueOptions", queue)
	f.line("\n/** jobRanges has the minimum and maximum of each job option: its value, its bytes or its entries. */\nexport const jobRanges: Record<string, [number, number]> = {")
	for _, o := range job {
		if o.Max != 0 && o.Unit != options.Word {
			f.line("  %s: [%d, %d],", typeScriptName(o), o.Min, o.Max)
		}
	}
	f.line("};")
	f.line("\n/** oldNames maps the names of earlier releases, which still work, to the current ones. */\nexport const oldNames = new Map([")
	for _, o := range where(options.Job, renamed) {
		f.line("  [%q, %q],", o.Descriptor().JSONName(), typeScriptName(o))
	}
	f.line("]);")
	f.line("\n/** aliases maps the names that other job queues use to ours. */\nexport const aliases = new Map([")
	for _, o := range job {
		for _, alias := range append([]string{o.Name}, o.Aliases...) {
			if camel(alias) != typeScriptName(o) {
				f.line("  [%q, %q],", camel(alias), typeScriptName(o))
			}
		}
	}
	f.line("]);")
	return f.String()
}

// typeScriptName is the API's JSON name, except for a Date, which has no unit, and for a renamed
// option, whose API field keeps the old name.
func typeScriptName(o options.Option) string {
	if o.Unit == options.Time {
		return camel(o.Name)
	}
	if renamed(&o) {
		return camel(o.Name + strings.TrimPrefix(o.Field, o.OldName))
	}
	return o.Descriptor().JSONName()
}

func typeScriptType(f *file, name, doc string, list []options.Option) {
	f.line("\n/** %s */\nexport interface %s {", doc, name)
	for _, o := range list {
		kind, doc := map[options.Unit]string{
			options.Count: "number", options.Duration: "number", options.Time: "Date", options.Size: "number", options.Bool: "boolean",
			options.Text: "string", options.Name: "string", options.Labels: "Record<string, string>", options.Amounts: "Record<string, number>",
			options.List: "string | readonly string[]", options.JobID: "JobRef", options.JobIDs: "JobRef | readonly JobRef[]",
		}[o.Unit], apiDoc(o)
		if o.Unit == options.Word {
			kind = quoted(o.Words(), " | ")
		}
		if o.Unlimited {
			doc += " -1 means unlimited."
		}
		f.line("  /** %s */\n  %s?: %s;", doc, typeScriptName(o), kind)
		if renamed(&o) {
			f.line("  /** Older name of `%s`. */\n  %s?: %s;", typeScriptName(o), o.Descriptor().JSONName(), kind)
		}
	}
	f.line("}")
}

func typeScriptTable(f *file, name string, list []options.Option) {
	f.line("\nexport const %s = new Map<string, Option>([", name)
	for _, o := range list {
		row := fmt.Sprintf("json: %q, unit: %q", o.Descriptor().JSONName(), unitNames[o.Unit])
		if o.Nested() {
			row = fmt.Sprintf("parent: %q, %s", o.Parent(), row)
		}
		if o.Unit == options.Word {
			row += fmt.Sprintf(", prefix: %q", options.EnumPrefix(o.Descriptor().Enum()))
		}
		f.line("  [%q, { %s }],", typeScriptName(o), row)
	}
	f.line("]);")
}
