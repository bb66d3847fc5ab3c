package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newClusterSettingsCmd(a *app) *cobra.Command {
	settings := &cobra.Command{Use: "settings", Short: "See and change the settings of the whole cluster"}
	settings.AddCommand(newClusterSettingsGetCmd(a), newClusterSettingsSetCmd(a))
	return settings
}

func newClusterSettingsGetCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "get [NAME]", Short: "All settings, or the value of one", Args: cobra.MaximumNArgs(1),
		Example: "  fairlane cluster settings get\n  fairlane cluster settings get max_queues",
		RunE: func(cmd *cobra.Command, args []string) error {
			var one options.Option
			if len(args) > 0 {
				var err error
				if one, err = settingNamed(args[0]); err != nil {
					return err
				}
			}
			return show(cmd, a, clusterOf, fairlanev1connect.ClusterServiceClient.GetSettings, &fairlanev1.GetSettingsRequest{},
				func(w io.Writer, res *fairlanev1.GetSettingsResponse) {
					if len(args) > 0 {
						row(w, settingText(res.GetSettings(), one))
						return
					}
					settingsTable(w, res.GetSettings())
				})
		},
	}
}

func newClusterSettingsSetCmd(a *app) *cobra.Command {
	set := &cobra.Command{
		Use: "set NAME=VALUE...", Short: "Change settings; the others stay as they are", Args: cobra.ArbitraryArgs,
		Long: `Change settings of the whole cluster; those that are not named stay as they are. Each may be given as NAME=VALUE or as a flag. What a queue or a
job has of its own (queue set, enqueue) counts before them.

Single-user mode (--single-user, or multi_user=false) is for a cluster with one user: every queue is first in, first out.`,
		Example: `  fairlane cluster settings set max_queues=20000 retention_ms=48h
  fairlane cluster settings set --single-user`,
	}
	settings := &fairlanev1.Settings{}
	for _, o := range options.In(options.Cluster) {
		flag := set.Flags().VarPF(&settingValue{settings, o}, o.Flag, "", input.OptionUsage(o))
		if o.Unit == options.Bool {
			flag.NoOptDefVal = "true"
		}
	}
	single := set.Flags().Bool("single-user", false, "the same as --multi-user=false")
	set.RunE = func(cmd *cobra.Command, args []string) error {
		for _, arg := range args {
			name, text, ok := strings.Cut(arg, "=")
			if !ok {
				return usagef("%q: want NAME=VALUE, for example max_queues=20000", arg)
			}
			o, err := settingNamed(name)
			if err != nil {
				return err
			}
			if err := (&settingValue{settings, o}).Set(text); err != nil {
				return usageError(err)
			}
		}
		if cmd.Flags().Changed("single-user") {
			multi := !*single
			if settings.MultiUser != nil && settings.GetMultiUser() != multi {
				return usagef("%s: --single-user and multi_user contradict each other", cmd.CommandPath())
			}
			settings.MultiUser = &multi
		}
		if settings.String() == "" {
			return usagef("%s: name at least one setting; fairlane cluster settings get shows them", cmd.CommandPath())
		}
		return show(cmd, a, clusterOf, fairlanev1connect.ClusterServiceClient.SetSettings, &fairlanev1.SetSettingsRequest{Settings: settings},
			func(w io.Writer, res *fairlanev1.SetSettingsResponse) { settingsTable(w, res.GetSettings()) })
	}
	return set
}

func settingsTable(w io.Writer, s *fairlanev1.Settings) {
	row(w, "SETTING", "VALUE")
	for _, o := range options.In(options.Cluster) {
		row(w, o.Field, settingText(s, o))
	}
}

// settingNamed finds a setting by its name in the API, its key or its flag.
func settingNamed(typed string) (options.Option, error) {
	var names []string
	for _, o := range options.In(options.Cluster) {
		if typed == o.Field || typed == o.Name || strings.TrimPrefix(typed, "--") == o.Flag || strings.ReplaceAll(typed, "-", "_")+"_ms" == o.Field {
			return o, nil
		}
		names = append(names, o.Field)
	}
	return options.Option{}, usagef("there is no setting %q; there are %s", typed, strings.Join(names, ", "))
}

// settingValue is one setting as a flag. Unlike other flags it takes plain milliseconds and bytes too.
type settingValue struct {
	settings *fairlanev1.Settings
	option   options.Option
}

func (v *settingValue) Set(text string) error {
	if v.option.Unit == options.Size {
		if _, err := strconv.ParseInt(text, 10, 64); err != nil {
			size, err := input.Size(text)
			if err != nil {
				return fmt.Errorf("%s=%q: %w", v.option.Field, text, err)
			}
			text = strconv.FormatUint(size, 10)
		}
	}
	return input.SetField(v.settings, v.option.Field, text)
}

func (v *settingValue) String() string { return "" }

// Type is what stands behind the flag in the help.
func (v *settingValue) Type() string {
	return cmp.Or(map[options.Unit]string{options.Count: "int", options.Duration: "duration", options.Bool: "bool"}[v.option.Unit], "string")
}

// settingText is the value of a setting as SetField reads it.
func settingText(s *fairlanev1.Settings, o options.Option) string {
	value, _ := o.Get(s)
	switch {
	case o.Unit == options.Word:
		return options.EnumWord(o.Descriptor().Enum(), value.Enum())
	case o.Unit == options.Duration:
		return input.DurationText(value.Int())
	case o.Unit == options.Size && value.Int() > 0 && value.Int()%(1<<10) == 0:
		return input.SizeText(uint64(value.Int()))
	}
	return value.String()
}
