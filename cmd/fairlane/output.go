package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	outputTable = "table"
	outputJSON  = "json"
)

// print writes an answer of the cluster: as the JSON that the API gives, fields without a value included, or as a table
// that the function fills with tab-separated lines.
func (a *app) print(m proto.Message, table func(w io.Writer)) error {
	if a.output == outputJSON {
		return printMessage(a.out, m)
	}
	return a.printTable(table)
}

func (a *app) printTable(table func(w io.Writer)) error {
	w := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	table(w)
	return w.Flush()
}

// note tells people something beside the result, on the error output: scripts read the standard output. With -o json the result has it as a
// field, and nothing is written.
func (a *app) note(format string, args ...any) {
	if a.output != outputJSON {
		terminal.Printf(a.err, format+"\n", args...)
	}
}

// printPage is print for a page of a list. next are the flags that show the one after it; empty: this is the last.
func (a *app) printPage(m proto.Message, next string, table func(w io.Writer)) error {
	err := a.print(m, table)
	if err == nil && next != "" {
		a.note("next page: %s", next)
	}
	return err
}

// pageAfter is next for a list that goes on by a number; 0: the list ends.
func pageAfter(flag string, number uint64) string {
	if number == 0 {
		return ""
	}
	return fmt.Sprintf("%s %d", flag, number)
}

// pageAfterName is next for a list that goes on by a name; empty: the list ends.
func pageAfterName(name string) string {
	if name == "" {
		return ""
	}
	return "--after " + terminal.ShellWord(name)
}

// printJSON is print for what is not a message of the API.
func (a *app) printJSON(v any, table func(w io.Writer)) error {
	if a.output != outputJSON {
		return a.printTable(table)
	}
	return printIndented(a.out, v)
}

func printIndented(out io.Writer, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "%s\n", terminal.JSON(text))
	return err
}

// printMessage writes stable JSON: protojson varies its white space on purpose, so it is laid out anew.
func printMessage(out io.Writer, m proto.Message) error {
	return printLaidOut(out, m, func(to *bytes.Buffer, text []byte) error { return json.Indent(to, text, "", "  ") })
}

// printLine writes a message as JSON on one line, for streams.
func printLine(out io.Writer, m proto.Message) error { return printLaidOut(out, m, json.Compact) }

func printLaidOut(out io.Writer, m proto.Message, layOut func(to *bytes.Buffer, text []byte) error) error {
	text, err := messageJSON(m)
	if err == nil {
		text, err = withValues(m, text)
	}
	if err != nil {
		return err
	}
	var laidOut bytes.Buffer
	if err := layOut(&laidOut, text); err != nil {
		return err
	}
	laidOut.WriteByte('\n')
	_, err = out.Write(terminal.JSON(laidOut.Bytes()))
	return err
}

func messageJSON(m proto.Message) ([]byte, error) {
	return protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m)
}

// printJoined writes a message, with the list of another one as one more field of it.
func printJoined(out io.Writer, m proto.Message, field string, list proto.Message) error {
	whole := make(map[string]json.RawMessage)
	for _, part := range []proto.Message{m, list} {
		text, err := messageJSON(part)
		if err != nil {
			return err
		}
		fields := make(map[string]json.RawMessage)
		if err := json.Unmarshal(text, &fields); err != nil {
			return err
		}
		for name, value := range fields {
			if part == m || name == field || name == "note" { // a note qualifies the list
				whole[name] = value
			}
		}
	}
	return printIndented(out, whole)
}

// streamOut returns stdout for a job's own bytes, which are escaped only on a terminal. Call flush
// after the last write.
func (a *app) streamOut() (out io.Writer, flush func() error) {
	if file, ok := a.out.(*os.File); ok {
		if info, err := file.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 { // whatever TERM says
			w := &terminal.Writer{Out: file}
			return w, w.Flush
		}
	}
	return a.out, func() error { return nil }
}

// row writes one line of a table, with each cell escaped. For other text, use terminal.Printf.
func row(w io.Writer, cells ...any) {
	for i, c := range cells {
		if i > 0 {
			fmt.Fprint(w, "\t")
		}
		if c == "" {
			c = "-"
		}
		fmt.Fprint(w, terminal.Escape(fmt.Sprint(c)))
	}
	fmt.Fprintln(w)
}

// harmless is short for terminal.Escape.
func harmless(text string) string { return terminal.Escape(text) }

// stateName is the state as people write it: JOB_STATE_TIMED_OUT is timed_out.
func stateName(s fairlanev1.JobState) string { return input.Word(s, "unspecified") }

// parseState is the inverse of stateName.
func parseState(name string) (fairlanev1.JobState, error) {
	n, ok := fairlanev1.JobState_value["JOB_STATE_"+strings.ToUpper(name)]
	if !ok || n == 0 {
		return 0, usagef("--state %q: expected scheduled, pending, running, succeeded, failed, timed_out or cancelled", name)
	}
	return fairlanev1.JobState(n), nil
}

// modeName is the mode as people write it; a queue without one of its own says so.
func modeName(m fairlanev1.QueueMode) string { return input.Word(m, "default") }

// somebodyElse owns what a caller sees in part only.
const somebodyElse = "(another user)"

// ownerText is the user of a thing, as far as the caller may know.
func ownerText(redacted bool, user string) string {
	if redacted {
		return somebodyElse
	}
	return user
}

// ofAll shows how many of the jobs are the caller's: 3 of 17. Without own he sees them all.
func ofAll(own, all *fairlanev1.QueueCounts, count func(*fairlanev1.QueueCounts) int64) string {
	if own == nil {
		return fmt.Sprint(count(all))
	}
	return fmt.Sprintf("%d of %d", count(own), count(all))
}

// instant shows Unix milliseconds as UTC; 0 is no instant.
func instant(ms int64) string {
	if ms == 0 {
		return ""
	}
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000Z")
}

// ask a question on a terminal.
func (a *app) ask(question string) bool {
	terminal.Printf(a.err, "%s [y/N] ", question)
	answer, _ := bufio.NewReader(io.LimitReader(a.in, 1024)).ReadString('\n')
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(answer)), "y")
}

// confirmDelete asks before something is deleted, unless --yes was said.
func (a *app) confirmDelete(cmd *cobra.Command, yes bool, what string) error {
	switch {
	case yes:
		return nil
	case !a.terminal:
		return usagef("%s: stdin is not a terminal, so pass --yes to confirm", cmd.CommandPath())
	case !a.ask("delete " + what + "?"):
		return &exitError{exitFailed, errors.New("nothing was deleted")}
	}
	return nil
}

// askWord has a word typed; a program that cannot be asked needs --yes.
func (a *app) askWord(word string) error {
	if !a.terminal {
		fmt.Fprintln(a.err)
		return usagef("nothing was changed: stdin is not a terminal, so pass --yes to confirm")
	}
	terminal.Printf(a.err, "Type %s to continue: ", word)
	line, err := bufio.NewReader(io.LimitReader(a.in, 1024)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(line) != word {
		return errors.New("nothing was changed")
	}
	return nil
}
