package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/schedulefile"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/options"
)

type schedulePut struct {
	file, group                  string
	prune, dryRun, exitCode, yes bool
}

func newSchedulePutCmd(a *app) *cobra.Command {
	var f schedulePut
	put := &cobra.Command{Use: "put (-f FILE | SCHEDULE --spec SPEC --kind KIND ...)", Short: "Create or replace schedules from a file or from flags", Args: cobra.MaximumNArgs(1),
		Long: `Create or replace the schedules in a TOML file, or one schedule described by flags. The command is
idempotent: schedules that already match are left unchanged. Fields that you omit are reset to their
defaults; to change only some fields, use "fairlane schedule set". A changed schedule keeps its
paused state, running jobs, waiting fire times and history.

With a file, the command first shows the schedules that it will add (+), change (~) and prune (-),
and asks for confirmation. If stdin is not a terminal, --yes is required. Concurrent changes by
other clients are never overwritten. --prune deletes the schedules in the file's group that are
missing from the file.

With --dry-run --exit-code, the exit status is 7 if there would be changes and 0 otherwise. See
docs/schedule-files.md for the file format.`,
		Example: `  fairlane schedule put -f schedules.toml --prune --dry-run
  fairlane schedule put -f schedules.toml --prune --dry-run --exit-code   # check for drift from the file
  fairlane schedule put nightly --spec "0 2 * * *" --zone Europe/Berlin --kind report --json '{"region":"north"}'`}
	flags := put.Flags()
	flags.StringVarP(&f.file, "file", "f", "", "TOML `file` of schedules, or - for stdin")
	flags.BoolVar(&f.prune, "prune", false, "with -f: delete schedules in the file's group that are missing from the file")
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the changes and the next fire times without applying them")
	flags.BoolVar(&f.exitCode, "exit-code", false, "with --dry-run: exit with status 7 if there would be changes")
	flags.BoolVar(&f.yes, "yes", false, "skip the confirmation prompt")
	flags.StringVar(&f.group, "group", "", "group that the schedule belongs to (default: none)")
	everyFieldFlag(put)
	put.RunE = func(cmd *cobra.Command, args []string) error { return runSchedulePut(cmd, a, f, args) }
	return put
}

func runSchedulePut(cmd *cobra.Command, a *app, f schedulePut, args []string) error {
	p, err := f.plan(cmd, a, args)
	if err != nil {
		return err
	}
	asks := f.file != "" && !f.yes && !f.dryRun
	if asks && !a.terminal {
		return usagef("%s: stdin is not a terminal, so pass --yes to confirm, or --dry-run to preview the changes", cmd.CommandPath())
	}
	client, err := a.connect(cmd.Context())
	if err != nil {
		return err
	}
	defer client.Close()
	p.client, p.limit = client, a.timeout
	err = p.run(cmd.Context(), a, f.dryRun, asks)
	switch {
	case err != nil && p.begun && a.output == outputJSON:
		_ = a.printJSON(p, nil) // how far it came; the error is what counts
	case err == nil && f.exitCode && p.changes() > 0:
		return &exitError{code: exitDiffers}
	}
	return err
}

// plan of what the file or the flags say; nobody is asked yet.
func (f schedulePut) plan(cmd *cobra.Command, a *app, args []string) (*plan, error) {
	path := cmd.CommandPath()
	switch {
	case f.file == "" && len(args) == 0:
		return nil, usagef("%s: specify a schedule name or a file (-f)", path)
	case f.file != "" && len(args) > 0:
		return nil, usagef("%s: specify a schedule name or a file (-f), not both", path)
	case f.exitCode && !f.dryRun:
		return nil, usagef("%s: --exit-code requires --dry-run", path)
	case f.file == "" && f.prune:
		return nil, usagef("%s: --prune requires a file (-f)", path)
	case f.file == "":
		return f.one(cmd, a, args[0])
	}
	for _, name := range append(fieldFlags(), "group") {
		if cmd.Flags().Changed(name) {
			return nil, usagef("%s: --%s cannot be used with -f; set it in the file", path, name)
		}
	}
	file, err := f.read(a)
	if err != nil {
		return nil, &exitError{exitUsage, err}
	}
	if f.prune && file.Group == "" {
		return nil, usagef(`%s: --prune deletes only schedules in the file's group: start the file with group = "..."`, f.file)
	}
	return &plan{Group: file.Group, prune: f.prune, definitions: file.Definitions}, nil
}

// read the file; - is the standard input.
func (f schedulePut) read(a *app) (*schedulefile.File, error) {
	if f.file != "-" {
		return schedulefile.Read(f.file)
	}
	text, err := schedulefile.Limit.ReadAll("stdin", a.in)
	if err != nil {
		return nil, err
	}
	return schedulefile.Parse("stdin", text)
}

// one schedule that flags describe.
func (f schedulePut) one(cmd *cobra.Command, a *app, name string) (*plan, error) {
	if name == "" {
		return nil, usagef("%s: the schedule name is empty", cmd.CommandPath())
	}
	d := schedulefile.New(name)
	d.Schedule.Group = f.group
	if err := setFromFlags(cmd, d); err != nil {
		return nil, err
	}
	payload, err := a.payloadFlag(cmd)
	if err != nil {
		return nil, err
	}
	if payload != "" {
		if err := d.Set("payload", payload); err != nil {
			return nil, err
		}
	}
	if missing := d.Missing(); len(missing) > 0 {
		return nil, usagef("%s %s: --%s", cmd.CommandPath(), name, strings.Join(missing, "; --"))
	}
	return &plan{definitions: []*schedulefile.Definition{d}}, nil
}

// payloadFlag is the JSON text that --json gives; empty: it is not there.
func (a *app) payloadFlag(cmd *cobra.Command) (string, error) {
	if !cmd.Flags().Changed("json") {
		return "", nil
	}
	text, _ := cmd.Flags().GetString("json")
	raw, err := a.contents(text)
	if err != nil {
		return "", err
	}
	payload, err := input.JSON(raw)
	if err == nil {
		return string(payload), nil
	}
	if isFile(text) {
		return "", usagef("--json %q: use @%s to read the file", text, text)
	}
	return "", usagef("--json %q: expected JSON, @FILE, or - for stdin: %w", text, err)
}

// flagName of a field: catch_up is --catch-up, labels --label as for a job, the payload --json.
func flagName(key string) string {
	if o, ok := options.Find(options.Schedule, func(o options.Option) bool { return o.Name == key }); ok {
		return o.Flag
	}
	if key == "payload" {
		return "json"
	}
	return strings.ReplaceAll(key, "_", "-")
}

func fieldFlags() (names []string) {
	for _, field := range schedulefile.Fields {
		if field.Kind != schedulefile.Exact {
			names = append(names, flagName(field.Key))
		}
	}
	return names
}

// everyFieldFlag adds the flags of all fields that have one.
func everyFieldFlag(cmd *cobra.Command) {
	for _, field := range schedulefile.Fields {
		if field.Kind != schedulefile.Exact {
			fieldFlag(cmd, field.Key)
		}
	}
}

// fieldFlag adds the flag of a field.
func fieldFlag(cmd *cobra.Command, key string) {
	i := slices.IndexFunc(schedulefile.Fields, func(f schedulefile.Field) bool { return f.Key == key })
	field, flags := schedulefile.Fields[i], cmd.Flags()
	switch name := flagName(key); field.Kind {
	case schedulefile.Number:
		flags.Int64(name, 0, field.Usage)
	case schedulefile.Truth:
		flags.Bool(name, false, field.Usage)
	case schedulefile.Labels:
		flags.StringToString(name, nil, field.Usage)
	case schedulefile.Amounts:
		flags.Var(input.Amounts{}, name, field.Usage)
	case schedulefile.List:
		flags.Var(&input.List{}, name, field.Usage)
	case schedulefile.Payload:
		flags.String(name, "", "payload of the job: `JSON`, @FILE, or - for stdin")
	case schedulefile.Duration:
		flags.String(name, "", field.Usage+"; a `duration` such as 10m")
	default:
		flags.String(name, "", field.Usage)
	}
}

// setFromFlags says of a schedule what its flags say, except the payload.
func setFromFlags(cmd *cobra.Command, d *schedulefile.Definition) error {
	flags := cmd.Flags()
	for _, field := range schedulefile.Fields {
		name := flagName(field.Key)
		if field.Kind == schedulefile.Payload || field.Kind == schedulefile.Exact || !flags.Changed(name) {
			continue
		}
		text := flags.Lookup(name).Value.String()
		var value any = text
		switch field.Kind {
		case schedulefile.Number:
			value, _ = flags.GetInt64(name)
		case schedulefile.Truth:
			value, _ = flags.GetBool(name)
		case schedulefile.Labels:
			value, _ = flags.GetStringToString(name)
		case schedulefile.Amounts:
			value = flags.Lookup(name).Value
		case schedulefile.List:
			value = *flags.Lookup(name).Value.(*input.List)
		}
		if err := d.Set(field.Key, value); err != nil {
			return usagef("--%s %s: %w", name, strconv.Quote(text), err)
		}
	}
	return nil
}

// setAttempts: how often a schedule is read that others change at the same time.
const setAttempts = 3

// scheduleSet changes some fields of a schedule.
type scheduleSet struct {
	name, group string
	reset       []string // keys of fields that get their default again
	dryRun      bool
}

func newScheduleSetCmd(a *app) *cobra.Command {
	var f scheduleSet
	set := &cobra.Command{Use: "set SCHEDULE (--spec SPEC | --misfire-grace DURATION | --reset FIELD | ...)", Short: "Change individual fields of a schedule", Args: cobra.ExactArgs(1),
		Long: `Change the given fields of a schedule, and leave the others unchanged. In contrast, "fairlane
schedule put" resets omitted fields to their defaults. --reset restores a field's default, and
--label, --need and --limit replace all labels, all needs and all limits.

The command shows the changes and applies them without asking for confirmation. If another client
changes the schedule at the same time, the command reads it again and retries.`,
		Example: `  fairlane schedule set nightly --spec "30 2 * * *" --dry-run
  fairlane schedule set nightly --max-instances 2 --reset misfire-grace,coordinator`}
	flags := set.Flags()
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the changes and the next fire time without applying them")
	flags.StringVar(&f.group, "group", "", "move the schedule to this group; \"\" removes it from its group")
	flags.StringSliceVar(&f.reset, "reset", nil, "`fields` to reset to their defaults, by flag name")
	everyFieldFlag(set)
	set.RunE = func(cmd *cobra.Command, args []string) error {
		f.name = args[0]
		return f.run(cmd, a)
	}
	return set
}

func (f *scheduleSet) run(cmd *cobra.Command, a *app) error {
	if err := f.check(cmd); err != nil {
		return err
	}
	payload, err := a.payloadFlag(cmd)
	if err != nil {
		return err
	}
	client, err := a.connect(cmd.Context())
	if err != nil {
		return err
	}
	defer client.Close()
	for attempt := 1; ; attempt++ {
		p := &plan{client: client, limit: a.timeout}
		err := p.within(cmd.Context(), func(ctx context.Context, c *fairlane.Client) error {
			info, err := c.Schedule(ctx, f.name)
			if err != nil {
				return err
			}
			p.expected = info.GetRevision()
			d, err := f.definition(cmd, info, payload)
			p.definitions = []*schedulefile.Definition{d}
			return err
		})
		if err == nil {
			err = p.run(cmd.Context(), a, f.dryRun, false)
		}
		if !errors.Is(err, fairlane.ErrStaleRevision) || attempt == setAttempts {
			return err
		}
		terminal.Printf(a.err, "another client changed %s concurrently; retrying\n", f.name)
	}
}

// check what can be known before the schedule is read.
func (f *scheduleSet) check(cmd *cobra.Command) error {
	given := func(name string) bool { return cmd.Flags().Changed(name) }
	if !given("group") && !given("reset") && !slices.ContainsFunc(fieldFlags(), given) {
		return usagef("%s: specify at least one flag to change", cmd.CommandPath())
	}
	for i, name := range f.reset {
		flag := strings.ReplaceAll(name, "_", "-")
		if o, ok := options.Find(options.Schedule, func(o options.Option) bool { return o.OldName != "" && o.OldFlag() == flag }); ok {
			flag = o.Flag
		}
		at := slices.IndexFunc(schedulefile.Fields, func(field schedulefile.Field) bool {
			return field.Kind != schedulefile.Exact && (flagName(field.Key) == flag || field.Key == name)
		})
		switch {
		case at < 0:
			return usagef("--reset %s: unknown field --%s", name, name)
		case given(flagName(schedulefile.Fields[at].Key)):
			return usagef("--reset %s: the same field cannot be both set and reset", name)
		}
		f.reset[i] = schedulefile.Fields[at].Key
		if f.reset[i] == "spec" || f.reset[i] == "kind" {
			return usagef("--reset %s: this field has no default", name)
		}
	}
	return setFromFlags(cmd, schedulefile.New(f.name))
}

// definition is the schedule as it is, with what the flags say.
func (f *scheduleSet) definition(cmd *cobra.Command, info *fairlane.ScheduleInfo, payload string) (*schedulefile.Definition, error) {
	said, err := schedulefile.Of(info.GetSchedule())
	if err != nil {
		return nil, err
	}
	d := schedulefile.New(f.name)
	d.Schedule.Group = info.GetSchedule().GetGroup()
	if cmd.Flags().Changed("group") {
		d.Schedule.Group = f.group
	}
	for _, one := range said {
		isPayload := strings.HasPrefix(one.Key, "payload")
		if slices.Contains(f.reset, one.Key) || isPayload && (payload != "" || slices.Contains(f.reset, "payload")) {
			continue
		}
		if err := d.Set(one.Key, one.Value); err != nil {
			return nil, fmt.Errorf("schedule %s: %s: %w", f.name, one.Key, err)
		}
	}
	if payload != "" {
		if err := d.Set("payload", payload); err != nil {
			return nil, err
		}
	}
	return d, setFromFlags(cmd, d)
}
