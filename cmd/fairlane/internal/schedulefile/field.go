package schedulefile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Definition is one schedule and the job that it enqueues.
type Definition struct {
	Schedule fairlane.Schedule

	kind    string
	payload any
	options *fairlanev1.Schedule // its job holds the options of the job

	start, end input.Time // as they were said; the zone may be said later

	file  *File // nil: it comes from flags
	index int
}

// Job that each fire enqueues.
func (d *Definition) Job() fairlane.NewJob {
	args := d.payload
	exact, isExact := args.(exactJSON)
	if isExact {
		args = nil
	}
	return fairlane.NewJob{Kind: d.kind, Args: args, Options: []fairlane.EnqueueOption{func(j *fairlanev1.NewJob) {
		if isExact {
			j.Payload = &fairlanev1.NewJob_Json{Json: string(exact)}
		}
		proto.Merge(j, d.options.GetJob())
	}}}
}

// Kind of value of a field.
type Kind uint8

// The kinds of values; a flag gives the last ones as text.
const (
	Text Kind = iota
	Number
	Truth
	Labels
	Amounts
	List
	Duration
	Instant
	Memory
	Payload
	Exact // in a file only
)

// Field is one thing that can be said of a schedule, under its name in a file. Usage is for flags.
type Field struct {
	Key   string
	Kind  Kind
	Usage string
	set   func(*Definition, any) error
}

// Fields in the order in which they are documented. The name is not among them: flags have it as an argument.
var Fields = allFields()

// allFields are the options of the table, and spec, kind and payload. The group belongs to the file.
func allFields() []Field {
	out := []Field{{"spec", Text, "when the schedule fires: a five-field cron expression, a macro such as @daily, \"@every 90s\", or \"@at 2027-01-31T09:00:00+01:00\"",
		text(func(d *Definition) *string { return &d.Schedule.Spec })}}
	for _, o := range options.In(options.Schedule) {
		switch o.Name {
		case "group":
			continue
		case "queue":
			out = append(out, Field{"kind", Text, "`kind` of the jobs that the schedule enqueues", text(func(d *Definition) *string { return &d.kind })})
		case "memory":
			out = append(out, payload("payload", Payload, readPayload), payload("payload_json", Exact, readExactJSON), payload("payload_base64", Exact, readBase64))
		}
		out = append(out, optionField(o))
	}
	return out
}

func optionField(o options.Option) Field {
	kind := map[options.Unit]Kind{
		options.Count: Number, options.Duration: Duration, options.Time: Instant, options.Size: Memory, options.Bool: Truth, options.Labels: Labels,
		options.Amounts: Amounts, options.List: List,
	}[o.Unit]
	field := Field{o.Name, kind, input.OptionUsage(o), scheduleSetters[o.Name]}
	if field.set == nil {
		field.set = func(d *Definition, v any) error {
			value, err := readOption(o, v)
			if err == nil {
				o.Set(d.options, value)
			}
			return err
		}
	}
	return field
}

// scheduleSetters set the options that the SDK's Schedule has as fields of its own.
var scheduleSetters = map[string]func(*Definition, any) error{
	"zone": func(d *Definition, v any) (err error) {
		if d.Schedule.Zone, err = readText(v); err != nil {
			return err
		}
		return d.bound()
	},
	"start": func(d *Definition, v any) (err error) {
		if d.start, err = readTime(v); err != nil {
			return err
		}
		return d.bound()
	},
	"end": func(d *Definition, v any) (err error) {
		if d.end, err = readTime(v); err != nil {
			return err
		}
		return d.bound()
	},
	"jitter": duration(func(d *Definition) *time.Duration { return &d.Schedule.Jitter }),
	"spread": func(d *Definition, v any) (err error) {
		d.Schedule.Spread, err = readTruth(v)
		return err
	},
	"misfire_grace": func(d *Definition, v any) (err error) {
		d.Schedule.MisfireGrace, err = readGrace(v)
		return err
	},
	"catch_up": func(d *Definition, v any) error {
		word, err := readOneOf(v, "latest", "all", "skip")
		d.Schedule.CatchUp = fairlane.CatchUp(word)
		return err
	},
	"max_instances": func(d *Definition, v any) error {
		n, err := readNumber(v)
		if err == nil && (n < 1 || n > fsm.MaxInstances) {
			err = fmt.Errorf("expected a number from 1 to %d", fsm.MaxInstances)
		}
		d.Schedule.MaxInstances = int(n)
		return err
	},
	"overlap": func(d *Definition, v any) error {
		word, err := readOneOf(v, "skip", "queue")
		d.Schedule.Overlap = fairlane.Overlap(word)
		return err
	},
	"min_interval": duration(func(d *Definition) *time.Duration { return &d.Schedule.MinInterval }),
	"coordinator":  text(func(d *Definition) *string { return &d.Schedule.Coordinator }),
	"description":  text(func(d *Definition) *string { return &d.Schedule.Description }),
}

// bound the schedule by its start and its end, in its zone.
func (d *Definition) bound() (err error) {
	zone := cmp.Or(d.Schedule.Zone, "UTC")
	if d.Schedule.Start, err = d.start.In(zone, false); err != nil {
		return err
	}
	d.Schedule.End, err = d.end.In(zone, true)
	return err
}

// New is a definition of a name of which nothing is said yet.
func New(name string) *Definition {
	return &Definition{Schedule: fairlane.Schedule{Name: name}, options: &fairlanev1.Schedule{Job: &fairlanev1.NewJob{}}}
}

// Set says one thing. The error says what would be right.
func (d *Definition) Set(key string, value any) error {
	for _, f := range Fields {
		if f.Key == key {
			return f.set(d, value)
		}
	}
	return fmt.Errorf("unknown key %q%s", key, suggestion(key))
}

// Missing fields, without which nothing can be put, each with what to say.
func (d *Definition) Missing() (out []string) {
	if d.Schedule.Name == "" {
		out = append(out, `name is missing`)
	}
	if d.Schedule.Spec == "" {
		out = append(out, `spec is missing: specify when the schedule fires, for example "0 2 * * mon-fri", "@daily" or "@every 90s"`)
	}
	if d.kind == "" {
		out = append(out, `kind is missing: specify the kind of job to enqueue`)
	}
	return out
}

// FieldKey is the key in a file of a field of the API, for example jitter for schedule.jitter_ms.
func FieldKey(field string) string {
	field = strings.TrimPrefix(field, "schedule.")
	for _, prefix := range []string{"job.", "limits.", "options."} {
		field = strings.TrimPrefix(field, prefix)
	}
	field, _, _ = strings.Cut(field, ".")
	if o, ok := options.Find(options.Schedule, func(o options.Option) bool { return o.Field == field }); ok {
		return o.Name
	}
	if field == "json" || field == "data" {
		return "payload"
	}
	return field
}

func suggestion(key string) string {
	if o, ok := options.Find(options.Schedule, func(o options.Option) bool { return slices.Contains(o.Aliases, key) }); ok {
		return fmt.Sprintf("; did you mean %q?", o.Name)
	}
	known := []string{"name"}
	for _, f := range Fields {
		known = append(known, f.Key)
	}
	if near, ok := config.Nearest(key, known); ok {
		return fmt.Sprintf("; did you mean %q?", near)
	}
	return "; valid keys: " + strings.Join(known, ", ")
}

func text(at func(*Definition) *string) func(*Definition, any) error {
	return func(d *Definition, v any) (err error) {
		*at(d), err = readText(v)
		return err
	}
}

func duration(at func(*Definition) *time.Duration) func(*Definition, any) error {
	return func(d *Definition, v any) (err error) {
		*at(d), err = readDuration(v)
		return err
	}
}

func payload(key string, kind Kind, read func(any) (any, error)) Field {
	return Field{key, kind, "", func(d *Definition, v any) (err error) {
		d.payload, err = read(v)
		return err
	}}
}
