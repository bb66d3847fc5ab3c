package input

import (
	"fmt"
	"slices"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

// OptionValue returns an option of a message as a schedule file writes it: a string, an int64, a
// bool, a map of labels, Amounts, a List, a uint64 job ID or IDs. A time is its Unix milliseconds. It
// returns nil if the option is not set.
func OptionValue(o options.Option, m proto.Message) any {
	value, set := o.Get(m)
	if !set {
		return nil
	}
	switch o.Unit {
	case options.Count, options.Time:
		return options.Int(value)
	case options.Duration:
		if o.Unlimited && options.Int(value) < 0 {
			return "unlimited"
		}
		return DurationText(options.Int(value))
	case options.Size:
		return SizeText(uint64(options.Int(value)))
	case options.Word:
		if value.Enum() == 0 {
			return nil
		}
		return options.EnumWord(o.Descriptor().Enum(), value.Enum())
	case options.Labels:
		labels := map[string]string{}
		for key, text := range value.Map().Range {
			labels[key.String()] = text.String()
		}
		return labels
	case options.Amounts:
		return Amounts(options.Counts(value))
	case options.List:
		return List(options.Entries(value))
	case options.JobIDs:
		return IDs(options.IDs(value))
	}
	return value.Interface()
}

const scheduleTime = "; a `time` in the schedule's time zone (2027-01-31T09:00) or with an offset (2027-01-31T09:00:00+01:00)"

// OptionUsage returns the help of an option's flag. The word in back quotes names its argument.
func OptionUsage(o options.Option) string {
	switch {
	case o.Name == "end":
		return o.Usage() + scheduleTime + "; a date without a time means the end of that day"
	case o.Unit == options.Time && o.Scopes&options.Job == 0:
		return o.Usage() + scheduleTime
	case o.Unit == options.Time:
		return o.Usage() + "; a `time` such as 2026-12-24T18:00:00Z or \"2026-12-24T18:00 Europe/Berlin\""
	case o.Unit == options.Size:
		return o.Usage() + "; a `size` such as 512MiB"
	case o.Unit == options.Labels:
		return o.Usage() + ", as `name=value`; can be repeated"
	case o.Unit == options.Amounts:
		return o.Usage() + "; for example gpu=1; can be repeated"
	case o.Unit == options.List:
		return o.Usage() + "; can be repeated"
	case o.Unit == options.JobID:
		return o.Usage() + ", as a job `ID`"
	case o.Unit == options.JobIDs:
		return o.Usage() + "; separate the IDs with commas, or repeat the flag"
	case o.Unlimited:
		return o.Usage() + "; can be \"unlimited\""
	}
	return o.Usage()
}

// AddOptionFlags adds a flag for each option of a scope.
func AddOptionFlags(flags *pflag.FlagSet, scope options.Scope) {
	for _, o := range options.In(scope) {
		switch usage := OptionUsage(o); {
		case o.Unit == options.Count && o.Descriptor().Kind() == protoreflect.Int32Kind:
			flags.Int32(o.Flag, 0, usage)
		case o.Unit == options.Count:
			flags.Int64(o.Flag, 0, usage)
		case o.Unit == options.Duration:
			flags.Duration(o.Flag, 0, usage)
		case o.Unit == options.Bool:
			flags.Bool(o.Flag, false, usage)
		case o.Unit == options.Labels:
			flags.StringToString(o.Flag, nil, usage)
		case o.Unit == options.Amounts:
			flags.Var(Amounts{}, o.Flag, usage)
		case o.Unit == options.List && scope == options.Queue:
			flags.Var(&List{}, o.Flag, usage+`; "" removes them`)
		case o.Unit == options.List:
			flags.Var(&List{}, o.Flag, usage)
		case o.Unit == options.JobIDs:
			flags.Var(&IDs{}, o.Flag, usage)
		default:
			flags.String(o.Flag, "", usage)
		}
	}
}

// AddOldOptionFlags adds a hidden flag with the old name of each renamed option that has a flag in
// the set. The old flag sets the current one, so commands read only that.
func AddOldOptionFlags(flags *pflag.FlagSet) {
	for _, o := range options.In(options.Job) {
		flag := flags.Lookup(o.Flag)
		if o.OldName == "" || flag == nil || flags.Lookup(o.OldFlag()) != nil {
			continue
		}
		value, given := flag.Value, map[string]string{}
		flag.Usage += " (alias: --" + o.OldFlag() + ")"
		flag.Value = &spelling{value, o, flag, o.Flag, o.OldFlag(), given}
		flags.VarPF(&spelling{value, o, flag, o.OldFlag(), o.Flag, given}, o.OldFlag(), "", "").Hidden = true
	}
}

// spelling is one of the two flags of a renamed option.
type spelling struct {
	pflag.Value
	option      options.Option
	current     *pflag.Flag
	name, other string
	given       map[string]string // the text of each of the two flags, by name
}

func (s *spelling) Set(text string) error {
	if err := s.Value.Set(text); err != nil {
		return err
	}
	if other, both := s.given[s.other]; both && !SameValue(s.option, text, other) {
		return fmt.Errorf("--%s is the same option and is set to %s; use only --%s", s.other, other, s.option.Flag)
	}
	s.given[s.name], s.current.Changed = text, true
	return nil
}

// SameValue reports whether two texts mean the same value of an option, as 90s and 1m30s do.
func SameValue(o options.Option, a, b string) bool {
	x, errA := parseValue(o.Descriptor(), a)
	y, errB := parseValue(o.Descriptor(), b)
	return a == b || errA == nil && errB == nil && x.Equal(y)
}

// ReadOptionFlags sets in m the options whose flags were given. The cluster checks their bounds.
func ReadOptionFlags(flags *pflag.FlagSet, scope options.Scope, m proto.Message) error {
	for _, o := range options.In(scope) {
		text := flags.Lookup(o.Flag).Value.String()
		if o.Unit == options.List && scope == options.Queue && flags.Changed(o.Flag) && text == "" {
			o.Set(m, []string{""})
			continue
		}
		// Scripts pass an empty variable for a job option that they leave out.
		if !flags.Changed(o.Flag) || text == "" && o.Scopes&options.Job != 0 && o.Unit != options.JobID {
			continue
		}
		value, err := flagValue(flags, o, text)
		if err != nil {
			return fmt.Errorf("--%s %q: %w", o.Flag, text, err)
		}
		o.Set(m, value)
	}
	return nil
}

func flagValue(flags *pflag.FlagSet, o options.Option, text string) (any, error) {
	switch o.Unit {
	case options.Count:
		value, err := parseValue(o.Descriptor(), text)
		return value.Interface(), err
	case options.Duration:
		d, err := flags.GetDuration(o.Flag)
		return d.Milliseconds(), err
	case options.Time:
		local, err := ParseTime(text)
		if err != nil {
			return nil, err
		}
		at, err := local.In("", false)
		return at.UnixMilli(), err
	case options.Size:
		if o.Zero != "" {
			return Quota(text)
		}
		size, err := Size(text)
		return int64(size), err
	case options.Bool:
		return flags.GetBool(o.Flag)
	case options.Word:
		words := o.Words()
		if at := slices.Index(words, text); at >= 0 || o.Zero != "" && text == "default" {
			return int64(at + 1), nil
		}
		if o.Zero != "" {
			words = append(words, "default")
		}
		return nil, fmt.Errorf("expected %s", options.Alternatives(words))
	case options.Labels:
		return flags.GetStringToString(o.Flag)
	case options.Amounts:
		return map[string]uint32(flags.Lookup(o.Flag).Value.(Amounts)), nil
	case options.List:
		return []string(*flags.Lookup(o.Flag).Value.(*List)), nil
	case options.JobID:
		return ID(text)
	case options.JobIDs:
		return []uint64(*flags.Lookup(o.Flag).Value.(*IDs)), nil
	}
	return text, nil
}
