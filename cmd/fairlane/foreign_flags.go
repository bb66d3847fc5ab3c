package main

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
)

// foreignFlag lists what Celery, RQ and Sidekiq call one of our flags. A row applies to every
// command that has our flag, and only to the names that the command lacks.
type foreignFlag struct {
	names, ours string
	// value converts the user's value; nil keeps it.
	value func(string) string
}

const (
	queueFlags       = "--queue --queues -Q -q"
	concurrencyFlags = "--concurrency --workers --num-workers --processes --threads -c"
)

var foreignFlags = []foreignFlag{
	{names: queueFlags + " " + concurrencyFlags, ours: "lanes"}, // see lanesFor
	{names: "--name --hostname -n", ours: "worker-name"},
	{names: "--burst -b", ours: "exit-when-idle", value: func(string) string { return "0" }},
	{names: "-Q -q", ours: "queue"},
	{names: "--countdown --enqueue-in --schedule-in", ours: "delay", value: withSeconds},
	{names: "--eta --enqueue-at --schedule-at", ours: "at"},
	{names: "--time-limit --job-timeout", ours: "max-run", value: withSeconds},
	{names: "--expires --ttl", ours: "start-within", value: withSeconds},
	{names: "--attempts", ours: "max-attempts"},
	{names: "--retry --retries --max-retries --retry-max", ours: "max-attempts", value: plusFirstAttempt},
}

func isWholeNumber(text string) bool {
	_, err := strconv.ParseUint(text, 10, 31)
	return err == nil
}

func withSeconds(text string) string {
	if isWholeNumber(text) {
		return text + "s"
	}
	return text
}

func plusFirstAttempt(retries string) string {
	n, err := strconv.ParseUint(retries, 10, 31)
	if err != nil {
		return ""
	}
	return strconv.FormatUint(n+1, 10)
}

// givenFlag is a flag of a command line with the word that may be its value.
type givenFlag struct{ name, value string }

// foreignIn returns the flags of a command line that cmd does not know, and a -c that is no file.
func foreignIn(cmd *cobra.Command, args []string) (list []givenFlag) {
	if end := slices.Index(args, "--"); end >= 0 {
		args = args[:end]
	}
	for i, arg := range args {
		name, value, joined := strings.Cut(arg, "=")
		long := strings.HasPrefix(arg, "--")
		switch {
		case len(name) < 2 || name[0] != '-':
			continue
		case !long && len(name) > 2: // -c4
			name, value = arg[:2], arg[2:]
		case !joined && i+1 < len(args) && !strings.HasPrefix(args[i+1], "-"):
			value = args[i+1]
		}
		if long && cmd.Flags().Lookup(name[2:]) == nil || !long && cmd.Flags().ShorthandLookup(name[1:]) == nil ||
			name == "-c" && isWholeNumber(value) && !isFile(value) {
			list = append(list, givenFlag{name, value})
		}
	}
	return list
}

// foreignFlagHint says which flags to use instead of those of other job queues in a command line,
// or returns "" if it has none.
func foreignFlagHint(cmd *cobra.Command, args []string) string {
	var theirs, ours []string
	foreign := foreignIn(cmd, args)
	for _, row := range foreignFlags {
		given := slices.DeleteFunc(slices.Clone(foreign), func(f givenFlag) bool { return !f.isOneOf(row.names) })
		if len(given) == 0 || cmd.Flags().Lookup(row.ours) == nil {
			continue
		}
		value := given[len(given)-1].value
		if row.ours == "lanes" {
			value = lanesFor(given)
		} else if row.value != nil {
			value = row.value(value)
		}
		ours = append(ours, "--"+row.ours, terminal.ShellWord(cmp.Or(value, "VALUE")))
		for _, f := range given {
			theirs = append(theirs, f.name)
		}
	}
	if len(ours) == 0 {
		return ""
	}
	return "instead of " + strings.Join(slices.Compact(theirs), " and ") + ", use: " + strings.Join(ours, " ")
}

func (f givenFlag) isOneOf(names string) bool { return slices.Contains(strings.Fields(names), f.name) }

// lanesFor returns one lane that serves the given queues in their order.
func lanesFor(given []givenFlag) string {
	chain, slots, _ := strings.Cut(config.DefaultLanes, ":")
	var queues []string
	for _, f := range given {
		if f.isOneOf(concurrencyFlags) {
			slots = cmp.Or(f.value, slots)
			continue
		}
		for i, name := range strings.Split(cmp.Or(f.value, "QUEUE"), ",") {
			if name != "" && (i == 0 || !isWholeNumber(name)) { // Sidekiq puts a weight after the name
				queues = append(queues, name)
			}
		}
	}
	return cmp.Or(strings.Join(queues, ">"), chain) + ":" + slots
}

// flagError explains a command line that could not be parsed.
func (a *app) flagError(cmd *cobra.Command, err error) error {
	text := plainFlagError(err.Error())
	if hint := foreignFlagHint(cmd, a.args); hint != "" {
		text += "; " + hint
	}
	return usagef("%s", text)
}

// checkConfigFlag explains a -c that was meant as the concurrency.
func (a *app) checkConfigFlag(cmd *cobra.Command) error {
	if !isWholeNumber(a.configPath) || isFile(a.configPath) {
		return nil
	}
	if hint := foreignFlagHint(cmd, a.args); hint != "" {
		return usagef("-c names a configuration file, and there is no file %s; %s", a.configPath, hint)
	}
	return nil
}

// mistakesTimeout reports whether --timeout may have been meant for a job. It must be called before
// the environment and the configuration file fill in the flags.
func mistakesTimeout(cmd *cobra.Command) bool {
	flags := cmd.Flags()
	return flags.Changed("timeout") && flags.Lookup("max-run") != nil && !flags.Changed("max-run")
}

func (a *app) warnOfTimeout() {
	a.note("warning: --timeout is how long this command waits for the cluster, and sets no timeout on a job. "+
		"FAIRLANE_TIMEOUT does the same without this warning. To limit each attempt of a job, use: --max-run %v", a.timeout)
}
