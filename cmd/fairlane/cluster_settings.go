package main

import (
	"cmp"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

func newClusterSettingsCmd(a *app) *cobra.Command {
	settings := &cobra.Command{Use: "settings", Short: "Show and change cluster-wide settings"}
	settings.AddCommand(newClusterSettingsGetCmd(a), newClusterSettingsSetCmd(a))
	return settings
}

func newClusterSettingsGetCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "get [NAME]", Short: "Show all cluster settings, or the value of one", Args: cobra.MaximumNArgs(1),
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
		Use: "set NAME=VALUE...", Short: "Change one or more cluster settings", Args: cobra.ArbitraryArgs,
		Long: `Change one or more cluster-wide settings, each given as NAME=VALUE or as a flag. Other settings keep
their values. An option that is set on a queue ("fairlane queue set") or a job ("fairlane enqueue")
overrides the cluster setting.

Single-user mode (--single-user, or multi_user=false) makes every queue first in, first out.`,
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
	single := set.Flags().Bool("single-user", false, "same as --multi-user=false")
	set.RunE = func(cmd *cobra.Command, args []string) error {
		spelled := map[string]string{} // the NAME=VALUE that set a renamed option
		for _, arg := range args {
			name, text, ok := strings.Cut(arg, "=")
			if !ok {
				return usagef("%q: expected NAME=VALUE, for example max_queues=20000", arg)
			}
			o, err := settingNamed(name)
			if err != nil {
				return err
			}
			before, set := o.Get(settings)
			if err := (&settingValue{settings, o}).Set(text); err != nil {
				return usageError(err)
			}
			if now, _ := o.Get(settings); o.OldName != "" && set && !now.Equal(before) {
				return usagef("%s conflicts with %s, which is the same setting; set only %s", arg, cmp.Or(spelled[o.Name], "--"+o.Flag), o.Name)
			}
			spelled[o.Name] = arg
		}
		if cmd.Flags().Changed("single-user") {
			multi := !*single
			if settings.MultiUser != nil && settings.GetMultiUser() != multi {
				return usagef("%s: --single-user and multi_user contradict each other", cmd.CommandPath())
			}
			settings.MultiUser = &multi
		}
		if settings.String() == "" {
			return usagef("%s: specify at least one setting; fairlane cluster settings get lists them", cmd.CommandPath())
		}
		if err := a.checkSupported(cmd.Context(), settings); err != nil {
			return err
		}
		return show(cmd, a, clusterOf, fairlanev1connect.ClusterServiceClient.SetSettings, &fairlanev1.SetSettingsRequest{Settings: settings},
			func(w io.Writer, res *fairlanev1.SetSettingsResponse) {
				for _, warning := range res.GetWarnings() {
					a.note("warning: %s", warning)
				}
				settingsTable(w, res.GetSettings())
			})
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
		if typed == o.Field || typed == o.Name || strings.TrimPrefix(typed, "--") == o.Flag || strings.ReplaceAll(typed, "-", "_")+"_ms" == o.Field ||
			o.Unit == options.Duration && typed == o.Name+"_ms" {
			return o, nil
		}
		names = append(names, o.Field)
	}
	return options.Option{}, usagef("unknown setting %q; valid settings are %s", typed, strings.Join(names, ", "))
}

// settingValue is one setting as a flag. Unlike other flags it takes plain milliseconds and bytes too.
type settingValue struct {
	settings *fairlanev1.Settings
	option   options.Option
}

func (v *settingValue) Set(text string) error {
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
