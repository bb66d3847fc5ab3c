package main

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var rewrite = flag.Bool("rewrite", false, "write docs/commands.md from the commands")

const commandsPage = "../../docs/commands.md"

// TestCommandsPage fails when docs/commands.md is not what the binary says of itself.
func TestCommandsPage(t *testing.T) {
	want := renderCommands()
	if *rewrite {
		if err := os.WriteFile(commandsPage, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(commandsPage)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Fatalf("%s differs from the commands: go test ./cmd/fairlane -run TestCommandsPage -rewrite", commandsPage)
	}
}

func renderCommands() []byte {
	root := newRoot(newApp(nil, io.Discard, io.Discard, nil))
	commands := commandsOf(root)
	var out bytes.Buffer
	out.WriteString("# Command reference\n\nThis page is generated from the binary, and matches `fairlane COMMAND --help`. [Command line](cli.md) describes\n" +
		"what all commands share, and [Settings](#settings) lists the node, client and worker configuration.\n\n## Commands by task\n")
	for _, group := range root.Groups() {
		fmt.Fprintf(&out, "\n### %s\n\n| Command | Description |\n|---|---|\n", group.ID)
		for _, cmd := range commands {
			path := cmd.CommandPath()
			if top, _, _ := root.Find(strings.Fields(path)[1:2]); top.GroupID == group.ID {
				fmt.Fprintf(&out, "| [`%s`](#%s) | %s |\n", strings.TrimPrefix(path, "fairlane "), strings.ReplaceAll(path, " ", "-"), plain(cmd.Short))
			}
		}
	}
	renderSettings(&out, root)
	fmt.Fprintf(&out, "\n## Global flags\n\n```\n%s```\n", root.PersistentFlags().FlagUsagesWrapped(pageWidth))
	for _, cmd := range commands {
		fmt.Fprintf(&out, "\n## %s\n\n", cmd.CommandPath())
		if cmd.Long != "" {
			out.WriteString(plain(cmd.Long))
		} else {
			out.WriteString(plain(cmd.Short) + ".")
		}
		if cmd.HasSubCommands() {
			out.WriteString("\n")
			continue
		}
		fmt.Fprintf(&out, "\n\n```\n%s\n", cmd.UseLine())
		if cmd.Example != "" {
			fmt.Fprintf(&out, "\n%s\n", cmd.Example)
		}
		if flags := cmd.LocalNonPersistentFlags(); flags.HasAvailableFlags() {
			fmt.Fprintf(&out, "\n%s", flagHelp(cmd, flags, pageWidth))
		}
		out.WriteString("```\n")
	}
	return out.Bytes()
}

// pageWidth at which the descriptions of flags wrap.
const pageWidth = 110

// commandsOf lists those that do something, in the order of the help.
func commandsOf(cmd *cobra.Command) (list []*cobra.Command) {
	for _, sub := range cmd.Commands() {
		switch {
		case !sub.IsAvailableCommand() || sub.Name() == "help":
		case sub.HasSubCommands():
			if sub.Long != "" { // it describes what its subcommands share
				list = append(list, sub)
			}
			list = append(list, commandsOf(sub)...)
		default:
			list = append(list, sub)
		}
	}
	return list
}

// flagOf returns the flag of a setting.
func flagOf(root *cobra.Command, name string) *pflag.Flag {
	for _, cmd := range root.Commands() {
		if flag := cmd.Flags().Lookup(name); flag != nil && (cmd.Name() == "server" || cmd.Name() == "work") {
			return flag
		}
	}
	return root.PersistentFlags().Lookup(name)
}

// plain text as Markdown.
func plain(text string) string {
	return strings.NewReplacer("*", `\*`, "<", `\<`).Replace(text)
}

// TestSummariesAndGroups: the help lists every command under a task, with a summary that starts with a verb.
func TestSummariesAndGroups(t *testing.T) {
	verbs := strings.Fields(`Add Benchmark Cancel Change Check Collect Create Delete Demote Describe Explain Generate Inspect Issue List Manage
		Measure Pause Preview Print Promote Record Recover Remove Replace Replay Reset Resume Retry Revoke Run Save Seal Send Serve Show Simulate Stop Stream
		Summarize Transfer Verify Wait Write`)
	root := newRoot(newApp(nil, io.Discard, io.Discard, nil))
	if !root.AllChildCommandsHaveGroup() {
		t.Error("a command is in no group of the help")
	}
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		if first, _, _ := strings.Cut(cmd.Short, " "); !cmd.Hidden && !slices.Contains(verbs, strings.TrimSuffix(first, ",")) {
			t.Errorf("%s: start %q with a verb, or add its verb to this test", cmd.CommandPath(), cmd.Short)
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(root)
}
