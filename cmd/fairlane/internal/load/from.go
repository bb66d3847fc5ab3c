// Package load implements "fairlane enqueue --from". It validates the whole input into a temporary
// file, and then enqueues the rows in batches that an interrupted run can resume.
package load

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/rows"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/internal/notices"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Host is what a load needs from the process that runs it.
type Host struct {
	In       io.Reader
	Out, Err io.Writer
	JSON     bool          // -o json
	Timeout  time.Duration // for each batch
	Connect  func(context.Context) (*fairlane.Client, error)
	Note     func(format string, args ...any) // prints a line for people, unless JSON is set
	DrawBar  func(done, total uint64, suffix string)
	EraseBar func()
}

// Flags are the flags of "enqueue --from".
type Flags struct {
	set               *pflag.FlagSet
	input             rows.Options
	fields            rowFields
	delimiter, resume string
	types             []string
	skip              int
	dryRun, chain     bool
}

// AddFlags defines the flags on cmd.
func AddFlags(cmd *cobra.Command) *Flags {
	f := &Flags{set: pflag.NewFlagSet("", pflag.ContinueOnError)}
	f.set.StringVar(&f.input.Name, "from", "", "enqueue one job per row of this CSV, TSV, JSON Lines or JSON array `file`; - is stdin")
	f.set.StringVar(&f.input.Format, "format", "", "with --from, the input `format`: csv, tsv, jsonl, json, lines for one value per line, or plain-tsv if quotes are plain text (default: detected, except lines)")
	f.set.StringVar(&f.delimiter, "delimiter", "", "with --from, the `character` between cells, or tab (default: detected)")
	f.set.IntVar(&f.input.HeaderLine, "header-line", 0, "with --from, the `line` that has the column names; earlier lines are ignored (default: the first that is not empty)")
	f.set.StringSliceVar(&f.input.Columns, "columns", nil, "with --from, the column `names` for a file without a header, separated by commas")
	f.set.StringSliceVar(&f.types, "types", nil, "with --from, the columns that are not strings, as `column=type`, separated by commas; the types are int, float, bool and json")
	f.set.StringVar(&f.fields.user, "user-field", "", "with --from, the column or top-level `field` that has each job's user")
	f.set.StringVar(&f.fields.key, "idempotency-key-field", "", "with --from, the column or top-level `field` that has each job's idempotency key")
	f.set.StringVar(&f.fields.unique, "unique-field", "", "with --from, the column or top-level `field` that has each job's unique key")
	f.set.StringVar(&f.fields.after, "after-field", "", "with --from, the column or top-level `field` that has the IDs of the jobs that each job waits for")
	f.set.StringVar(&f.fields.batch, "batch-field", "", "with --from, the column or top-level `field` that has the ID of each job's batch")
	f.set.StringVar(&f.resume, "resume", "", "with --from, continue the interrupted run that printed this `token`")
	f.set.IntVar(&f.skip, "skip", 0, "with --from, skip this `number` of rows, not counting the header and empty rows")
	f.set.BoolVar(&f.dryRun, "dry-run", false, "with --from, validate the input and print the jobs as JSON Lines, without contacting the cluster")
	f.set.BoolVar(&f.chain, "chain", false, "with --from, enqueue all rows atomically, and run each job after the previous one; at most 1000 jobs and 1 MiB")
	cmd.Flags().AddFlagSet(f.set)
	return f
}

// CheckUnused rejects the flags that have no meaning without --from.
func (f *Flags) CheckUnused() (err error) {
	f.set.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			err = clierr.Usagef("--%s requires --from", flag.Name)
		}
	})
	return err
}

func (f *Flags) check(cmd *cobra.Command) error {
	for _, pair := range [][2]string{
		{"from", "wait"}, {"from", "raw"}, {"user-field", "user"}, {"after-field", "after"}, {"batch-field", "batch"}, {"columns", "header-line"},
		{"resume", "idempotency-key-field"}, {"resume", "unique-field"}, {"resume", "dry-run"}, {"chain", "user-field"},
	} {
		if cmd.Flags().Changed(pair[0]) && cmd.Flags().Changed(pair[1]) {
			return clierr.Usagef("--%s and --%s cannot be used together", pair[0], pair[1])
		}
	}
	// An unset shell variable must not turn off the protection against duplicates.
	for _, name := range []string{"from", "resume", "user-field", "idempotency-key-field", "unique-field", "after-field", "batch-field"} {
		if flag := f.set.Lookup(name); flag.Changed && flag.Value.String() == "" {
			return clierr.Usagef("--%s is empty: give it a value", name)
		}
	}
	if f.skip < 0 || f.input.HeaderLine < 0 {
		return clierr.Usagef("--skip and --header-line cannot be negative")
	}
	delimiter, err := rows.ParseDelimiter(f.delimiter)
	if err != nil {
		return clierr.Usagef("%v", err)
	}
	f.input.Delimiter = delimiter
	f.input.Fields, f.input.Types = f.fields.names(), map[string]string{}
	for _, entry := range f.types {
		i := strings.LastIndexByte(entry, '=')
		if _, repeated := f.input.Types[entry[:max(i, 0)]]; i < 0 || repeated {
			return clierr.Usagef("--types %q: expected column=type, such as width=int, once for each column", entry)
		}
		f.input.Types[entry[:i]] = entry[i+1:]
	}
	return nil
}

// needsMarkers reports whether the rows have no keys by which a second run could recognize them.
func (f *Flags) needsMarkers() bool { return f.fields.key == "" && f.fields.unique == "" }

func (f *Flags) checkTemplate(job *fairlanev1.NewJob) error {
	_, reserved := job.GetLabels()[markerLabel]
	switch o := job.GetOptions(); {
	case job.GetKind() == "" || len(job.GetKind()) > fsm.MaxTextBytes:
		return clierr.Usagef("the kind must be 1 to %d bytes", fsm.MaxTextBytes)
	case job.GetIdempotencyKey() != "":
		return clierr.Usagef("--idempotency-key identifies one job: with --from, use --idempotency-key-field")
	case o.GetUnique() != "":
		return clierr.Usagef("--unique would turn all rows into one job: with --from, use --unique-field")
	case f.fields.unique == "" && (o.GetDebounceMs() != 0 || o.GetMaxDebounceMs() != 0 || o.GetUniqueUntil() != 0):
		return clierr.Usagef("with --from, --debounce, --max-debounce and --unique-until require --unique-field")
	case f.needsMarkers() && (reserved || len(job.GetLabels()) >= fsm.MaxLabels):
		return clierr.Usagef("--from needs the label %s to resume: pass at most %d other labels, or use --idempotency-key-field", markerLabel, fsm.MaxLabels-1)
	}
	return nil
}

// Enqueue adds one job per row of the input. template has what the jobs have in common, and
// callback is the callback of each, or nil.
func (a *Host) Enqueue(cmd *cobra.Command, f *Flags, template, callback *fairlanev1.NewJob) error {
	if err := cmp.Or(f.check(cmd), f.checkTemplate(template)); err != nil {
		return err
	}
	s, err := newSpool()
	if err != nil {
		return err
	}
	defer s.file.Close()
	var warnings []string
	f.input.Warn = func(text string) { warnings = append(warnings, text) }
	read := make(chan error, 1)
	go func() { read <- f.read(a.In, s) }() // reading stdin or a FIFO cannot be cancelled
	select {
	case err = <-read:
	case <-cmd.Context().Done():
		return fmt.Errorf("%w. No job was enqueued", context.Cause(cmd.Context()))
	}
	l := &loader{timeout: a.Timeout, template: template, callback: callback, chain: f.chain, spool: s}
	if err == nil {
		err = l.checkChain()
	}
	if err != nil {
		return clierr.Usagef("--from %s: %w. No job was enqueued", f.input.Name, err)
	}
	for _, text := range warnings {
		a.warn(text)
	}
	if f.dryRun {
		return a.printRows(cmd.Context(), l)
	}
	return a.load(notices.With(cmd.Context(), a.warn), f, l)
}

func (a *Host) warn(text string) {
	a.EraseBar()
	if a.Note("warning: %s", text); a.JSON {
		_ = terminal.PrintJSONLine(a.Err, map[string]any{"warning": text})
	}
}

// read validates the input and copies it to s.
func (f *Flags) read(in io.Reader, s *spool) error {
	if f.input.Name != "-" {
		file, err := os.Open(f.input.Name)
		if err != nil {
			return err
		}
		defer file.Close()
		if info, err := file.Stat(); err == nil && info.Size() > maxLoadBytes {
			return errLoadTooLarge
		}
		in = file
	}
	count := 0
	err := rows.Read(&loadLimiter{in: in}, f.input, func(r rows.Row) error {
		if count++; count <= f.skip {
			return nil
		}
		job, err := f.fields.parse(r)
		if err != nil {
			return err
		}
		return s.add(job)
	})
	switch {
	case err != nil:
		return err
	case count == 0:
		return errors.New("the input is empty, or has only a header; if its only line is a value, pass --format lines")
	case count < f.skip:
		return fmt.Errorf("--skip is %d, but the input has only %d rows", f.skip, count)
	}
	return s.finish()
}

func (a *Host) printRows(ctx context.Context, l *loader) error {
	out, s, template := bufio.NewWriter(a.Out), l.spool, l.template
	var previous uint32 // in a chain
	for range s.rows {
		r, err := s.next()
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		o := r.jobOptions(template)
		err = terminal.PrintJSONLine(out, struct {
			Line      uint32          `json:"line"`
			Kind      string          `json:"kind"`
			Queue     string          `json:"queue"`
			User      string          `json:"user,omitempty"`
			Key       string          `json:"idempotency_key,omitempty"`
			Unique    string          `json:"unique,omitempty"`
			After     string          `json:"after,omitempty"`
			Batch     uint64          `json:"batch,omitempty,string"`
			AfterLine uint32          `json:"after_line,omitempty"`
			OnFinish  string          `json:"on_finish,omitempty"`
			Payload   json.RawMessage `json:"payload"`
		}{
			r.line, template.GetKind(), cmp.Or(template.GetQueue(), fsm.DefaultQueue), cmp.Or(r.user, template.GetUser()), r.key,
			o.GetUnique(), input.IDs(o.GetAfter()).String(), o.GetBatch(), previous, l.callback.GetKind(), json.RawMessage(r.payload),
		})
		if err != nil {
			return err
		}
		if l.chain {
			previous = r.line
		}
	}
	defer a.Note("dry run: %d rows are valid; no job was enqueued", s.rows)
	return out.Flush()
}

// setToken gives a new or resumed load its token, unless the rows have their own keys.
func (f *Flags) setToken(l *loader) (err error) {
	if !f.needsMarkers() {
		return nil
	}
	encoder := proto.MarshalOptions{Deterministic: true}
	if l.digest, err = encoder.MarshalAppend(l.spool.digest.Sum(nil), l.template); err == nil {
		l.digest, err = encoder.MarshalAppend(l.digest, l.callback)
	}
	if l.chain {
		l.digest = append(l.digest, "chain"...)
	}
	if err != nil {
		return clierr.Usagef("%w", err)
	}
	l.token = cmp.Or(f.resume, loadToken(strconv.FormatInt(time.Now().Unix(), 10), rand.Text()[:10], l.digest))
	return l.checkToken()
}

func (a *Host) load(ctx context.Context, f *Flags, l *loader) (err error) {
	if err := f.setToken(l); err != nil {
		return err
	}
	if l.client, err = a.Connect(ctx); err != nil {
		return err
	}
	defer l.client.Close()
	// Without this, a closed stdout would kill the process before it says where it stopped.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)

	// The advice comes first, because SIGKILL leaves no time for it.
	advice := f.resumeAdvice(l.token)
	a.Note("enqueueing %d rows. If interrupted, %s", l.spool.rows, advice)
	if a.JSON {
		_ = terminal.PrintJSONLine(a.Err, map[string]any{"rows": l.spool.rows, "resume": l.token})
	}
	err = l.run(ctx, func(batch []jobRow, outcomes []rowOutcome) error {
		for _, o := range outcomes {
			if o.existing {
				l.existing++
			}
		}
		a.EraseBar()
		defer a.DrawBar(uint64(l.done), uint64(l.spool.rows), "")
		return a.printIDs(batch, outcomes)
	})
	a.EraseBar()
	if err != nil {
		return clierr.WithHint(err, fmt.Sprintf("\n%s\nTo continue without duplicates, %s", f.progress(l), advice))
	}
	a.Note("%d jobs enqueued, %d already existed", l.done-l.existing, l.existing)
	return nil
}

func (f *Flags) resumeAdvice(token string) string {
	switch {
	case token != "":
		return "run the same command within 23 hours of the first run, with --resume " + token
	case f.fields.key != "":
		return "run the same command within 24 hours of the first run"
	}
	return "run the same command with --skip and the number of rows that are enqueued; a unique key prevents a duplicate only while its job holds it"
}

// progress says what is known about the rows of a load that stopped.
func (f *Flags) progress(l *loader) string {
	text := fmt.Sprintf("The first %d of %d rows are enqueued.", f.skip+l.done, f.skip+l.spool.rows)
	if l.uncertain > 0 {
		text += fmt.Sprintf(" The outcome of the next %d is unknown.", l.uncertain)
	}
	if l.done == l.existing && (f.resume != "" || l.done > 0) {
		text += " An earlier run may have enqueued more."
	}
	return text
}

func (a *Host) printIDs(batch []jobRow, outcomes []rowOutcome) error {
	var text []byte
	for i, o := range outcomes {
		if a.JSON {
			text = fmt.Appendf(text, `{"line":%d,"id":"%d","deduplicated":%t}`+"\n", batch[i].line, o.id, o.existing)
		} else {
			text = append(strconv.AppendUint(text, o.id, 10), '\n')
		}
	}
	if _, err := a.Out.Write(text); err != nil {
		return fmt.Errorf("cannot print the job IDs: %w", err)
	}
	return nil
}
