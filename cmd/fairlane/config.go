package main

import (
	"cmp"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	serverpkg "github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/server"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

func newConfigCmd(a *app) *cobra.Command {
	group := &cobra.Command{Use: "config", Short: "Show and validate the configuration"}
	group.AddCommand(newConfigShowCmd(a), newConfigValidateCmd(a))
	return group
}

func newConfigShowCmd(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use: "show", Short: "Show the effective settings and where they come from", Args: cobra.NoArgs,
		Long: `Show the settings that a node, a worker or a client command would use in this environment. This
command accepts the flags of "fairlane server" and "fairlane work". A flag overrides its FAIRLANE_*
environment variable, which overrides the file given by --config, which overrides the default.

It does not contact a node, and it reads no file except the configuration file.`,
		Example: "  fairlane config show --origin -c /etc/fairlane/fairlane.toml",
	}
	cmd.Flags().AddFlagSet(serverCmd(a, &serverpkg.Flags{}).Flags())
	cmd.Flags().AddFlagSet(newWorkCmd(a).Flags())
	origin := cmd.Flags().Bool("origin", false, "show where each value comes from")
	var found []config.Resolved
	// Who gave a value is only to be seen before it is put in its flag.
	cmd.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		file, err := a.file()
		if err != nil {
			return err
		}
		found = config.Resolve(cmd.Flags(), config.All(), a.env, file)
		if err := a.fill(cmd, file); err != nil {
			return err
		}
		for i, r := range found {
			if list, ok := cmd.Flags().Lookup(r.Flag).Value.(pflag.SliceValue); ok && r.Origin != "default" {
				found[i].Value = strings.Join(list.GetSlice(), ",") // as it was understood
			}
			if r.Flag == "endpoints" {
				found[i].Value = shownAddresses(strings.Split(found[i].Value, ","), ",")
			}
		}
		return nil
	}
	cmd.RunE = func(*cobra.Command, []string) error {
		return a.printJSON(shownSettings(found), func(w io.Writer) {
			head := []any{"SETTING", "VALUE"}
			if *origin {
				head = append(head, "ORIGIN")
			}
			row(w, head...)
			for _, r := range found {
				cells := []any{r.Key, r.Value}
				if *origin {
					cells = append(cells, r.Origin)
				}
				row(w, cells...)
			}
		})
	}
	return cmd
}

type shownSetting struct {
	Key      string `json:"key"`
	Value    string `json:"value"`
	Origin   string `json:"origin"`
	Flag     string `json:"flag"`
	Variable string `json:"variable"`
}

func shownSettings(found []config.Resolved) []shownSetting {
	out := make([]shownSetting, 0, len(found))
	for _, r := range found {
		out = append(out, shownSetting{r.Key, r.Value, r.Origin, "--" + r.Flag, r.Env})
	}
	return out
}

func newConfigValidateCmd(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "validate [FILE]", Short: "Check a configuration file for errors", Args: cobra.MaximumNArgs(1),
		Long: `Check a configuration file, given as an argument or with --config, the way "fairlane server" and
"fairlane work" do at startup. The command reports unknown keys, values of the wrong type, and
invalid addresses, sizes, log levels and lanes, and then exits with status 2.

It ignores environment variables, does not read the files that the configuration refers to, and
opens no ports.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			path := cmp.Or(strings.Join(args, ""), a.configFile())
			if path == "" {
				return usagef("%s: specify a file", cmd.CommandPath())
			}
			if err := validateFile(a, path); err != nil {
				return err
			}
			return a.printJSON(map[string]any{"file": path, "valid": true}, func(w io.Writer) { row(w, path+" is valid") })
		},
	}
}

// validateFile gives all that is wrong at once, except that an unreadable file hides the rest.
func validateFile(a *app, path string) error {
	file, err := config.ReadFile(path)
	if err != nil {
		return err
	}
	none := func(string) (string, bool) { return "", false }
	var f serverpkg.Flags
	scratch := newApp(a.in, a.out, a.err, a.env) // the flags of all verbs write here
	server := serverCmd(scratch, &f)
	root := newRoot(scratch)
	server.Flags().AddFlagSet(root.PersistentFlags())
	input.DurationFlags(server.Flags())
	var problems []error
	origins := config.Resolve(server.Flags(), config.Settings, none, file)
	work := newWorkCmd(scratch)
	input.DurationFlags(work.Flags())
	for _, s := range config.Settings {
		problems = append(problems, config.Apply(server.Flags(), []config.Setting{s}, none, file))
	}
	for _, s := range config.WorkSettings {
		problems = append(problems, config.Apply(work.Flags(), []config.Setting{s}, none, file))
	}
	problems = append(problems, readAddresses(server, origins))
	if scratch.output != outputTable && scratch.output != outputJSON {
		problems = append(problems, usagef("client.output %q: expected table or json", scratch.output))
	}
	problems = append(problems, f.Validate(scratch.serverHost(), hasTable(file, "node") && errors.Join(problems...) == nil))
	lanes, err := config.Lanes(config.LaneSources{Env: none, File: file})
	if err == nil {
		_, _, err = scheduler.ParseLanes(lanes)
	}
	if problems = append(problems, err); errors.Join(problems...) != nil {
		return usagef("%s: %s", path, strings.TrimPrefix(errors.Join(problems...).Error(), path+": ")) // some name the file themselves
	}
	return nil
}

// hasTable tells whether the file has a value in a table: a file for callers alone needs no data directory.
func hasTable(file *config.File, table string) bool {
	for _, key := range config.Keys() {
		if _, ok := file.Value(key); ok && strings.HasPrefix(key, table+".") {
			return true
		}
	}
	return false
}
