package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/resume"
	"github.com/fairlane-scheduler/fairlane/internal/apikey"
)

// jobVariables are what a job's command finds in its environment.
var jobVariables = []string{
	"FAIRLANE_JOB_ID", "FAIRLANE_FENCE", "FAIRLANE_KIND", "FAIRLANE_QUEUE", "FAIRLANE_USER", "FAIRLANE_ATTEMPT", "FAIRLANE_LANE",
	"FAIRLANE_COORDINATOR", "FAIRLANE_SCHEDULE", "FAIRLANE_FIRE_TIME", "FAIRLANE_FIRE_CAUSE", "FAIRLANE_MEMORY_BYTES", "FAIRLANE_NEEDS",
	"FAIRLANE_LIMITED_BY", "FAIRLANE_COST", "FAIRLANE_AFFINITY", "FAIRLANE_ORIGIN", reportVariable, resume.Variable, resume.StepVariable,
}

// otherSpellings of flags.
var otherSpellings = map[string]string{"workloops": "lanes", "endpoint": "endpoints", "raft-listen": "raft"}

// renamedFlags maps the old name of a flag to the documented one. Both names set the same flag on every command that has it.
var renamedFlags = map[string]string{"in": "delay", "key": "idempotency-key", "former": "grace-period", "former-gone": "take-over"}

// mentionOldNames adds its old name to the help of each renamed flag, for readers of old scripts.
func mentionOldNames(flags *pflag.FlagSet) {
	for old, name := range renamedFlags {
		if f := flags.Lookup(name); f != nil && !strings.Contains(f.Usage, "alias: --"+old) {
			f.Usage += " (alias: --" + old + ")"
		}
	}
}

// newRoot builds the tree of verbs. Building it anew for every run keeps tests apart.
func newRoot(a *app) *cobra.Command {
	root := &cobra.Command{
		Use:   "fairlane",
		Short: "Run and use a replicated job queue",
		Long: `Fairlane is a replicated job queue with strict concurrency limits and fair scheduling across users.
A job can run more than once if its worker fails, so make handlers idempotent. Execution is
at-least-once: a job has at most one live claim at a time, and only one result is accepted.

A flag overrides its FAIRLANE_* environment variable, which overrides the file given by --config.
Exit statuses: 0 success, 1 failure, 2 usage error, 3 the cluster is unreachable or has no leader.`,
		SilenceUsage:      true,
		SilenceErrors:     true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return a.prepare(cmd) },
	}
	flags := root.PersistentFlags()
	flags.StringVarP(&a.output, "output", "o", outputTable, "output `format`: table or json")
	flags.StringArrayVarP(&a.endpoints, "endpoints", "e", []string{"127.0.0.1:7171"}, "API `addresses` of one or more nodes, separated by commas")
	flags.DurationVar(&a.timeout, "timeout", 10*time.Second, "how long to wait for the cluster to respond, including retries")
	flags.StringVar(&a.shows.keyFile, "api-key-file", "", "`file` that contains the API key to send; alternatively, set FAIRLANE_API_KEY to the key itself")
	flags.StringVarP(&a.configPath, "config", "c", "", "TOML configuration `file`; also set by FAIRLANE_CONFIG")
	flags.StringVar(&a.tls.CA, "tls-ca", "", "PEM `file` of the certificate authority (CA) that verifies certificates; enables TLS")
	flags.StringVar(&a.tls.Cert, "tls-cert", "", "PEM `file` of the certificate to present, for mutual TLS (mTLS)")
	flags.StringVar(&a.tls.Key, "tls-key", "", "PEM `file` of the private key for --tls-cert")
	root.SetGlobalNormalizationFunc(func(flags *pflag.FlagSet, name string) pflag.NormalizedName {
		if renamed := renamedFlags[name]; renamed != "" && flags.Lookup(renamed) != nil { // another command can use the old name
			name = renamed
		}
		return pflag.NormalizedName(cmp.Or(otherSpellings[name], name))
	})
	root.SetFlagErrorFunc(a.flagError)
	addGroup(root, "Getting started", newDevCmd(a), newDemoCmd(a), newDemoWorkerCmd(a))
	addGroup(root, "Run and manage jobs", newEnqueueCmd(a), newWorkCmd(a), newGatewayCmd(a), newRunCmd(a), newJobCmd(a), newQueueCmd(a), newScheduleCmd(a), newCoordinatorCmd(a), newWorkerCmd(a), newUserCmd(a), newLimitCmd(a))
	addGroup(root, "Monitor", newTopCmd(a), newEventsCmd(a), newCheckCmd(a))
	addGroup(root, "Operate a cluster", newServerCmd(a), newClusterCmd(a), newConfigCmd(a), newSnapshotCmd(a), newOfflineCmd(a))
	addGroup(root, "Secure a cluster", newKeyCmd(a), newAuthCmd(a), newAuditCmd(a), newTLSCmd(a), newGossipCmd(a))
	addGroup(root, "Debug and tune", newLogCmd(a), newDebugCmd(a), newTraceCmd(a), newSimulateCmd(a), newBenchCmd(a))
	addGroup(root, "Other", newVersionCmd(a))
	root.SetHelpCommandGroupID("Other")
	root.InitDefaultHelpCmd()
	if help, _, err := root.Find([]string{"help"}); err == nil {
		help.Short = "Show help for a command"
	}
	finish(root)
	addVersionFlag(a, root)
	return root
}

// addGroup adds commands under one heading of the help. docs/commands.md uses the same headings.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// numberError is how Go's own flags refuse what is no number.
var numberError = regexp.MustCompile(`strconv\.Parse(\w+): parsing "[^"]*": (invalid syntax|value out of range)`)

// plainFlagError says what a flag wants in the words of this program.
func plainFlagError(text string) string {
	return numberError.ReplaceAllStringFunc(text, func(found string) string {
		switch {
		case strings.Contains(found, "ParseBool"):
			return "expected true or false"
		case strings.Contains(found, "out of range"):
			return "the number is out of range"
		case strings.Contains(found, "ParseFloat"):
			return "expected a number"
		}
		return "expected a whole number"
	})
}

// prepare fills in the settings that the command line left out and checks what all verbs share.
func (a *app) prepare(cmd *cobra.Command) error {
	if err := a.checkConfigFlag(cmd); err != nil {
		return err
	}
	file, err := a.file()
	if err != nil {
		return err
	}
	mistaken := mistakesTimeout(cmd)
	if err := a.fill(cmd, file); err != nil {
		return err
	}
	if mistaken {
		a.warnOfTimeout()
	}
	if a.output != outputJSON { // errors are an object there
		names := slices.DeleteFunc(a.names(), func(name string) bool { return strings.HasPrefix(name, devicesPrefix) })
		for _, note := range config.Misnamed(names, config.All(), append(jobVariables, "FAIRLANE_CONFIG", apikey.Variable, httpKeyVariable)) {
			_, _ = fmt.Fprintf(a.err, "fairlane: %s\n", note)
		}
	}
	if err := a.findCredentials(a.given); err != nil {
		return err
	}
	return a.openHTTP()
}

// fill in the settings alone: nothing is opened.
func (a *app) fill(cmd *cobra.Command, file *config.File) error {
	given := config.Settings
	if cmd.Name() == "work" {
		given = slices.Concat(config.Settings, config.WorkSettings)
	}
	if cmd.Name() == "gateway" { // it can share a node's configuration, but not its address
		given = slices.DeleteFunc(slices.Clone(given), func(s config.Setting) bool { return s.Flag == "listen" })
	}
	a.given = config.Resolve(cmd.Flags(), given, a.env, file) // Apply hides them
	if err := config.Apply(cmd.Flags(), given, a.env, file); err != nil {
		return err
	}
	if err := readAddresses(cmd, a.given); err != nil {
		return err
	}
	if a.output != outputTable && a.output != outputJSON && (a.output != outputTOML || cmd.Annotations[outputTOML] == "") {
		err := usagef("--output %q: expected table or json", a.output)
		if a.output == outputTOML {
			err = usagef("--output toml: only schedule get and schedule list support this format; expected table or json")
		}
		a.output = outputTable
		return err
	}
	return nil
}

// configFile returns the path that --config or FAIRLANE_CONFIG gives, if any.
func (a *app) configFile() string {
	variable, _ := a.env("FAIRLANE_CONFIG")
	return cmp.Or(a.configPath, variable)
}

// file reads the configuration file that the flag or its variable names; nil when neither does.
func (a *app) file() (*config.File, error) {
	path := a.configFile()
	if path == "" {
		return nil, nil
	}
	return config.ReadFile(path)
}

// finish gives every verb the same reading of durations and the same treatment of a wrong command line: a group without a known verb and a wrong number of
// arguments are usage errors, never help with exit code 0.
func finish(cmd *cobra.Command) {
	input.DurationFlags(cmd.Flags())
	input.DurationFlags(cmd.PersistentFlags())
	mentionOldNames(cmd.Flags())
	input.AddOldOptionFlags(cmd.Flags())
	if args := cmd.Args; args != nil {
		cmd.Args = func(c *cobra.Command, given []string) error {
			err := args(c, given)
			if err != nil && strings.HasPrefix(err.Error(), "unknown command") { // what cobra says of a verb without arguments
				return usagef("%s: unknown command %q: this command takes no arguments; usage: %s", c.CommandPath(), given[0], c.UseLine())
			}
			if err != nil {
				return usagef("%s: %w; usage: %s", c.CommandPath(), err, c.UseLine())
			}
			return nil
		}
	}
	if cmd.HasSubCommands() {
		cmd.Args = cobra.ArbitraryArgs
		cmd.RunE = func(c *cobra.Command, given []string) error { return unknownVerb(c, given) }
	}
	for _, sub := range cmd.Commands() {
		finish(sub)
	}
}

func unknownVerb(c *cobra.Command, given []string) error {
	if len(given) == 0 {
		if err := c.Help(); err != nil {
			return err
		}
		return &exitError{code: exitUsage}
	}
	var known []string
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			known = append(known, sub.Name())
		}
	}
	hint := ""
	if near, ok := config.Nearest(given[0], known); ok {
		hint = fmt.Sprintf("; did you mean %q?", near)
	}
	return usagef("unknown command %q for %q%s (available: %s)", given[0], c.CommandPath(), hint, strings.Join(known, ", "))
}

// skipLeadingDashes drops a "--" between the verb work and its flags, which npm and its like leave there. The one that
// separates the command stays: no program's name begins with a dash.
func skipLeadingDashes(args []string) []string {
	if len(args) > 2 && args[0] == "work" && args[1] == "--" && strings.HasPrefix(args[2], "--") {
		return append([]string{"work"}, args[2:]...)
	}
	return args
}
