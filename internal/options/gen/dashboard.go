package main

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

// dashboard returns the fields of the dashboard's forms.
func dashboard() string {
	var f file
	f.line("// %s\n\nimport type { Field } from \"./fields.js\";", notice)
	dashboardFields(&f, "jobFields", options.Job)
	dashboardFields(&f, "scheduleFields", options.Schedule)
	dashboardFields(&f, "queueFields", options.Queue)
	return f.String()
}

func dashboardFields(f *file, name string, scope options.Scope) {
	f.line("\n// prettier-ignore\nexport const %s: Field[] = [", name)
	for _, o := range options.In(scope) {
		var path []string
		for _, field := range o.Path {
			path = append(path, field.JSONName())
		}
		row := fmt.Sprintf("name: %q, path: [%s], unit: %q", o.Name, quoted(path, ", "), unitNames[o.Unit])
		if o.Max != 0 {
			row += fmt.Sprintf(", min: %dn, max: %dn", o.Min, o.Max)
		}
		if o.Unit == options.Word {
			prefix := options.EnumPrefix(o.Descriptor().Enum())
			row += fmt.Sprintf(", prefix: %q, words: [%s]", prefix, quoted(o.Words(), ", "))
		}
		if o.Unlimited {
			row += ", unlimited: true"
		}
		// A value is inherited if a wider scope has the same option.
		if o.Scopes&(options.Queue|options.Cluster)&^scope != 0 {
			row += ", inherited: true"
		} else if o.Default != "" {
			row += fmt.Sprintf(", default: %q", o.Default)
		}
		f.line("  { %s, help: %q },", row, sentence(o))
	}
	f.line("];")
}
