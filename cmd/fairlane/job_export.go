package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/clierr"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/compat"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// exportReads is the number of jobs that are read concurrently from a node without ExportJobs.
const exportReads = 16

var exportColumns = []string{"id", "kind", "queue", "user", "state", "priority", "attempt", "worker", "enqueued", "started", "finished",
	"labels", "error", "payload_encoding", "payload", "result_encoding", "result", "total_cost", "attempt_costs", "parent", "child_name"}

// csvColumns is how many of exportColumns the format csv has. Programs load them by position.
const csvColumns = 17

// exportValues returns the values of exportColumns.
func exportValues(j *fairlanev1.Job) []any {
	labels := json.RawMessage("{}")
	if len(j.GetLabels()) > 0 {
		labels, _ = json.Marshal(j.GetLabels())
	}
	payloadEncoding, payload := exportBytes(append([]byte(j.GetJson()), j.GetData()...))
	resultEncoding, result := exportBytes(j.GetResult())
	if j.GetValuesDropped() {
		payloadEncoding, resultEncoding = "dropped", "dropped"
	}
	var totalCost any
	costs, parent := json.RawMessage("{}"), ""
	if j != nil && j.TotalCost != nil {
		totalCost = j.GetTotalCost()
	}
	if len(j.GetAttemptCosts()) > 0 {
		costs, _ = json.Marshal(j.GetAttemptCosts())
	}
	if j.GetParent() != 0 {
		parent = strconv.FormatUint(j.GetParent(), 10)
	}
	return []any{strconv.FormatUint(j.GetId(), 10), j.GetKind(), j.GetQueue(), j.GetUser(), stateName(j.GetState()), j.GetPriority(), j.GetAttempt(),
		j.GetWorker(), instant(j.GetEnqueuedMs()), instant(j.GetStartedMs()), instant(j.GetFinishedMs()),
		labels, j.GetError(), payloadEncoding, payload, resultEncoding, result, totalCost, costs, parent, j.GetChildName()}
}

func exportBytes(data []byte) (encoding string, value any) {
	switch {
	case len(data) == 0:
		return "", nil
	case !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0:
		return "base64", base64.StdEncoding.EncodeToString(data)
	case json.Valid(data):
		return "json", json.RawMessage(bytes.TrimSpace(data))
	}
	return "text", string(data)
}

// exportKeys are the keys of a JSON line, in their order.
var exportKeys = slices.Sorted(slices.Values(exportColumns))

// exportJSON writes what terminal.PrintJSONLine would for a map of the columns, several times faster.
func exportJSON(out io.Writer, values []any) error {
	line := bytes.NewBuffer(make([]byte, 0, 1024))
	encoder := json.NewEncoder(line)
	encoder.SetEscapeHTML(false)
	start := `{"`
	for _, key := range exportKeys {
		line.WriteString(start)
		line.WriteString(key)
		line.WriteString(`":`)
		if err := encoder.Encode(values[slices.Index(exportColumns, key)]); err != nil {
			return err
		}
		line.Truncate(line.Len() - 1) // the encoder's newline
		start = `,"`
	}
	line.WriteString("}\n")
	_, err := out.Write(terminal.JSON(line.Bytes()))
	return err
}

var (
	// formulaStart matches where a spreadsheet could start a formula. One that expects another
	// delimiter ignores our quotes, so a cell can also start after a semicolon, tab or line break.
	formulaStart   = regexp.MustCompile(`(^|[;\t\r\n])((?:[ "\x00-\x08\v\f\x0E-\x1F]|\pZ|\p{Cf})*[-=+@＝＋－＠])`)
	negativeNumber = regexp.MustCompile(`^-\d+(\.\d+)?([eE][-+]?\d+)?$`)
)

// csvCell always quotes, which encoding/csv cannot do, so that no other delimiter splits the cell.
func csvCell(text string) string {
	if !negativeNumber.MatchString(text) {
		text = formulaStart.ReplaceAllString(text, "$1'$2")
	}
	return `"` + strings.ReplaceAll(text, `"`, `""`) + `"`
}

func exportCSV(out io.Writer, values []any) error {
	cells := make([]string, len(values))
	for i, value := range values {
		switch value := value.(type) {
		case nil:
		case json.RawMessage:
			var compact bytes.Buffer
			if err := json.Compact(&compact, value); err != nil {
				return err
			}
			cells[i] = csvCell(compact.String())
		default:
			cells[i] = csvCell(fmt.Sprint(value))
		}
	}
	_, err := io.WriteString(out, strings.Join(cells, ",")+"\n")
	return err
}

// beginExport writes the format's header, and returns the function that writes a job.
func beginExport(out *bufio.Writer, format string) (func(io.Writer, []any) error, error) {
	switch format {
	case "jsonl":
		return exportJSON, nil
	case "csv", "csv-full":
		columns := exportColumns
		if format == "csv" {
			columns = columns[:csvColumns]
		}
		// Without the byte-order mark, Excel assumes a legacy code page.
		_, err := out.WriteString("\uFEFF" + strings.Join(columns, ",") + "\n")
		return func(out io.Writer, values []any) error { return exportCSV(out, values[:len(columns)]) }, err
	}
	return nil, usagef("--export %q: expected csv or jsonl, or csv-full for CSV with costs and parents", format)
}

// exportJobs writes up to limit jobs with their payloads and results, newest first.
func (a *app) exportJobs(ctx context.Context, format string, req *fairlanev1.ListRequest, limit int, failOnGap bool) (err error) {
	stdout, flush := a.streamOut()
	e := &exporter{app: a, out: bufio.NewWriterSize(stdout, 64<<10)}
	if e.write, err = beginExport(e.out, format); err != nil {
		return err
	}
	if req.GetMaxLooked() != 0 {
		return usagef("--export and --max-scan cannot be used together")
	}
	if err := cmp.Or(e.run(ctx, req, limit), e.out.Flush(), flush()); err != nil {
		return clierr.WithHint(err, "\nThe export is incomplete.")
	}
	if e.omitted > 0 {
		a.note("%d jobs were omitted: they belong to other users, or were deleted during the export", e.omitted)
	}
	if e.gapQueue == "" {
		return nil
	}
	gap := fmt.Sprintf("the export may have a gap: jobs of queue %s that finished before %s were deleted by retention or eviction. "+
		"Export more often, or keep more jobs: see docs/howto/archive-jobs.md", e.gapQueue, instant(e.gapUntilMs))
	if failOnGap {
		return &exitError{exitGap, errors.New(gap)}
	}
	a.note("%s", gap)
	return nil
}

type exporter struct {
	app   *app
	out   *bufio.Writer
	write func(io.Writer, []any) error

	// Of the goroutine that reads.
	pages         chan []*fairlanev1.Job
	read, omitted int
	oldNode       bool   // a node did not know ExportJobs
	gapQueue      string // as of the last page, which has the oldest jobs
	gapUntilMs    int64
}

// run reads the next page while it writes the current one.
func (e *exporter) run(ctx context.Context, req *fairlanev1.ListRequest, limit int) error {
	e.pages = make(chan []*fairlanev1.Job)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(e.pages)
		return e.readAll(ctx, req, limit)
	})
	group.Go(func() error {
		for jobs := range e.pages {
			for _, job := range jobs {
				if err := e.write(e.out, exportValues(job)); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return group.Wait()
}

func (e *exporter) readAll(ctx context.Context, req *fairlanev1.ListRequest, limit int) error {
	_, err := withinRateLimit(ctx, e.app.timeout, func() (any, error) { return nil, e.app.checkFilter(ctx, req.GetFilter()) })
	if err != nil {
		return err
	}
	for before := req.GetBeforeId(); e.read < limit; {
		next, err := e.readPage(ctx, req.GetFilter(), before, min(pageSize, limit-e.read))
		if err != nil || next == 0 || before != 0 && next >= before {
			return err
		}
		before = next
	}
	return nil
}

// readPage returns where the next page starts.
func (e *exporter) readPage(ctx context.Context, filter *fairlanev1.JobFilter, before uint64, limit int) (next uint64, err error) {
	if e.oldNode {
		return e.readPageByJob(ctx, filter, before, limit)
	}
	page, err := withinRateLimit(ctx, e.app.timeout, func() (*fairlanev1.ExportJobsResponse, error) {
		return call(ctx, e.app, exportsOf, fairlanev1connect.ExportServiceClient.ExportJobs,
			&fairlanev1.ExportJobsRequest{Filter: filter, BeforeId: before, Limit: int32(limit), AllowDropped: true})
	})
	if page, err = ifSupported(page, err); err != nil {
		return 0, err
	}
	if page != nil {
		e.gapQueue, e.gapUntilMs = page.GetGapQueue(), page.GetGapUntilMs()
		return page.GetNextBeforeId(), e.send(ctx, page.GetJobs())
	}
	if compat.ByFinishTime(filter) { // a list can be stale, which would leave a gap in an archive
		return 0, &fairlane.Error{Reason: fairlane.ErrClusterTooOld, Code: "FL1109", Message: compat.FinishTimeTooOld}
	}
	e.oldNode = true
	return e.readPageByJob(ctx, filter, before, limit)
}

// readPageByJob is readPage for a node without ExportJobs.
func (e *exporter) readPageByJob(ctx context.Context, filter *fairlanev1.JobFilter, before uint64, limit int) (next uint64, err error) {
	page, err := withinRateLimit(ctx, e.app.timeout, func() (*fairlanev1.ListResponse, error) {
		return e.app.listJobs(ctx, &fairlanev1.ListRequest{Filter: filter, BeforeId: before}, limit)
	})
	if err != nil {
		return 0, err
	}
	for jobs := range slices.Chunk(page.GetJobs(), exportReads) {
		if err := e.readEach(ctx, jobs); err != nil {
			return 0, err
		}
	}
	return page.GetNextBeforeId(), nil
}

// readEach reads each job again, because a list has neither payloads nor results.
func (e *exporter) readEach(ctx context.Context, listed []*fairlanev1.Job) error {
	jobs := make([]*fairlanev1.Job, len(listed))
	group, reads := errgroup.WithContext(ctx)
	for i, job := range listed {
		if job.GetRedacted() {
			continue
		}
		group.Go(func() error {
			res, err := withinRateLimit(reads, e.app.timeout, func() (*fairlanev1.GetResponse, error) {
				return call(reads, e.app, jobsOf, fairlanev1connect.JobServiceClient.Get, &fairlanev1.GetRequest{Id: job.GetId()})
			})
			if jobs[i] = res.GetJob(); describe(err).Reason == "UNKNOWN_JOB" {
				return nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return e.send(ctx, jobs)
}

// send passes jobs to the writer, except those that are hidden or deleted.
func (e *exporter) send(ctx context.Context, jobs []*fairlanev1.Job) error {
	whole := slices.DeleteFunc(jobs, func(job *fairlanev1.Job) bool { return job == nil || job.GetRedacted() })
	e.read, e.omitted = e.read+len(whole), e.omitted+len(jobs)-len(whole)
	select {
	case e.pages <- whole:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// withinRateLimit retries a read that the API key's rate limit rejects. The concurrent reads share
// that limit, so each can have to wait for all the others.
func withinRateLimit[T any](ctx context.Context, timeout time.Duration, read func() (T, error)) (T, error) {
	for began := time.Now(); ; {
		res, err := read()
		if describe(err).Reason != "TOO_MANY_CALLS" || time.Since(began)/exportReads > timeout {
			return res, err
		}
		select {
		case <-time.After(250 * time.Millisecond):
		case <-ctx.Done():
			return res, ctx.Err()
		}
	}
}
