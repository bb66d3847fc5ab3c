package main

import (
	"cmp"
	"go/format"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

const module = "github.com/fairlane-scheduler/fairlane"

// goGenerated returns the options for which the Go SDK's function is generated: the settings of a
// queue, and the fields of JobOptions. The fields of NewJob and JobLimits have theirs in client/enqueue.go.
func goGenerated() []options.Option {
	return append(where(options.Queue, own), where(options.Job, func(o *options.Option) bool { return o.Parent() == "options" })...)
}

// goNames has the options whose own name means something else in the Go SDK.
var goNames = map[string]string{"open": "OpenBatch", "batch": "InBatch"}

func goName(o options.Option) string {
	if own(&o) {
		return "Queue" + pascal(o.Name)
	}
	return cmp.Or(goNames[o.Name], pascal(o.Name))
}

func goOptions() string {
	var f file
	f.line("// %s\n\npackage fairlane\n\nimport (\n\"maps\"\n\"slices\"\n\"time\"\n\nfairlanev1 %q\n)", notice, module+"/proto/gen/fairlane/v1")
	for _, o := range goGenerated() {
		kind, value := o.Descriptor().Kind().String(), "&value"
		switch {
		case o.Unit == options.Duration:
			kind, value = "time.Duration", "millis(value)"
		case o.Unit == options.Time:
			kind, value = "time.Time", "new(value.UnixMilli())"
		case o.Unit == options.Amounts:
			kind, value = "map[string]uint32", "maps.Clone(value)"
		case o.Unit == options.List:
			kind, value = "...string", "slices.Clone(value)"
		case o.Unit == options.JobIDs:
			kind, value = "...uint64", "slices.Clone(value)"
		case o.Descriptor().Kind() == protoreflect.EnumKind:
			kind = "fairlanev1." + string(o.Descriptor().Enum().Name())
		}
		f.line("\n// %s sets the %s option.\n// %s", goName(o), o.Name, apiDoc(o))
		if own(&o) {
			f.line("func %s(value %s) QueueOption {\nreturn queueOption(func(s *fairlanev1.QueueSettings) { s.%s = %s })\n}", goName(o), kind, pascal(o.Field), value)
			continue
		}
		f.line("func %s(value %s) EnqueueOption {\nreturn func(j *fairlanev1.NewJob) {", goName(o), kind)
		f.line("if j.Options == nil {\nj.Options = &fairlanev1.JobOptions{}\n}\nj.Options.%s = %s\n}\n}", pascal(o.Field), value)
	}
	return gofmt(&f)
}

// goIndex lets TestEveryOption call the generated functions by the name of their option.
func goIndex() string {
	var f file
	f.line("// %s\n\npackage main\n\nimport fairlane %q\n\nvar generatedGoOptions = map[string]any{", notice, module+"/client")
	for _, o := range goGenerated() {
		f.line("%q: fairlane.%s,", o.Name, goName(o))
	}
	f.line("}")
	return gofmt(&f)
}

func gofmt(f *file) string {
	source, err := format.Source([]byte(f.String()))
	if err != nil {
		panic(err.Error() + " in:\n" + strings.TrimSpace(f.String()))
	}
	return string(source)
}
