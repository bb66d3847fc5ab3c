package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagGroup is a heading in the help of a command with many flags.
type flagGroup struct {
	title string
	flags string // their names, separated by spaces
}

// Annotations of a command, with its headings one per line, and of a flag, with its heading.
const (
	groupsKey = "groups"
	groupKey  = "group"
)

// otherFlags is the heading of the flags that are in no group.
const otherFlags = "Other flags"

func init() {
	cobra.AddTemplateFunc("flagHelp", func(cmd *cobra.Command) string { return flagHelp(cmd, cmd.LocalFlags(), 0) })
}

// groupFlags makes the help list a command's flags under headings.
func groupFlags(cmd *cobra.Command, groups ...flagGroup) {
	var titles []string
	for _, group := range groups {
		titles = append(titles, group.title)
		for name := range strings.FieldsSeq(group.flags) {
			if err := cmd.Flags().SetAnnotation(name, groupKey, []string{group.title}); err != nil {
				panic(err)
			}
		}
	}
	cmd.Annotations = map[string]string{groupsKey: strings.Join(append(titles, otherFlags), "\n")}
	cmd.SetUsageTemplate(strings.Replace(cmd.UsageTemplate(), "Flags:\n{{.LocalFlags.FlagUsages", "{{flagHelp .", 1))
}

// flagHelp describes flags of a command, wrapped at width unless that is 0.
func flagHelp(cmd *cobra.Command, flags *pflag.FlagSet, width int) string {
	if cmd.Annotations[groupsKey] == "" {
		return flags.FlagUsagesWrapped(width)
	}
	var parts []string
	for title := range strings.SplitSeq(cmd.Annotations[groupsKey], "\n") {
		group := pflag.NewFlagSet(title, pflag.ContinueOnError)
		flags.VisitAll(func(flag *pflag.Flag) {
			if own := flag.Annotations[groupKey]; slices.Contains(own, title) || own == nil && title == otherFlags {
				group.AddFlag(flag)
			}
		})
		if group.HasAvailableFlags() {
			parts = append(parts, fmt.Sprintf("%s:\n%s", title, group.FlagUsagesWrapped(width)))
		}
	}
	return strings.Join(parts, "\n")
}
