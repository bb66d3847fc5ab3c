// Package joblist reads a list of jobs for "fairlane simulate", such as another scheduler's export.
// It recognizes the usual column names, and never guesses a unit.
package joblist

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/rows"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

// maxListedJobs limits the memory of a simulation.
const maxListedJobs = 2_000_000

// Job is one row.
type Job struct {
	Line                  int
	ArrivalMs, RunMs      int64
	User, Queue, Affinity string
	Needs                 string // as in gpu=1,nic=2
	MemoryBytes           uint64
	Cost                  *int64 // nil if the row has none
}

// Options describe a file.
type Options struct {
	Rows rows.Options
	// Fields are the values of --field, as in arrival=submitted:s.
	Fields []string
	// Check returns why a job cannot be simulated, or nil.
	Check func(*Job) error
	// SkipInvalid counts the rows that have an invalid value or fail Check, instead of failing.
	SkipInvalid bool
}

// List holds at least one job.
type List struct {
	// Jobs are sorted by arrival and then by line. The first arrives at 0.
	Jobs []Job `json:"-"`
	// Fields says which columns were read, in the syntax of --field.
	Fields  []string `json:"fields"`
	Ignored []string `json:"ignored_columns"`
	Skipped int      `json:"skipped_rows"`
	// FirstSkipped is the line and the fault of the first skipped row.
	FirstSkipped string `json:"first_skipped,omitempty"`
}

// Read reads a whole list. Its errors name the line and the flags of "fairlane simulate".
func Read(ctx context.Context, in io.Reader, o Options) (*List, error) {
	columns, err := newColumns(o.Fields)
	if err != nil {
		return nil, err
	}
	list := &List{}
	err = rows.Read(in, o.Rows, func(row rows.Row) error {
		if len(list.Jobs) == maxListedJobs {
			return fmt.Errorf("the list has more than %d jobs: simulate a shorter period", maxListedJobs)
		}
		cells, err := cellsOf(row.Payload)
		if err != nil {
			return err
		}
		if err := columns.match(cells); err != nil {
			return err
		}
		if row.Delimiter == ';' && o.Rows.Delimiter == 0 {
			if err := columns.checkPoints(cells); err != nil {
				return err
			}
		}
		job, err := columns.job(cells)
		if job.Line = row.Line; err == nil {
			err = o.Check(&job)
		}
		list.add(job, err)
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	if list.Skipped+len(list.Jobs) == 0 {
		return nil, errors.New("the file has no jobs: expected a header such as arrival_s,user,run_s and one row for each job")
	}
	switch err := columns.checkFound(); {
	case err != nil:
		return nil, err
	case len(list.Jobs) == 0:
		return nil, errors.New(list.FirstSkipped)
	case list.Skipped > 0 && !o.SkipInvalid:
		return nil, fmt.Errorf("%s. To leave out the rows that cannot be simulated (%d of %d), pass --skip-invalid", list.FirstSkipped, list.Skipped, list.Skipped+len(list.Jobs))
	}
	list.Fields, list.Ignored = columns.describe()
	list.sort()
	return list, nil
}

func (l *List) add(job Job, fault error) {
	if fault == nil {
		l.Jobs = append(l.Jobs, job)
		return
	}
	if l.Skipped == 0 {
		l.FirstSkipped = fmt.Sprintf("line %d: %v", job.Line, fault)
	}
	l.Skipped++
}

func (l *List) sort() {
	slices.SortStableFunc(l.Jobs, func(a, b Job) int { return cmp.Compare(a.ArrivalMs, b.ArrivalMs) })
	first := l.Jobs[0].ArrivalMs
	for i := range l.Jobs {
		l.Jobs[i].ArrivalMs -= first
	}
}

// cell is a JSON string without its quotes, "" for null, or any other value as it was written.
type cell string

func (c *cell) UnmarshalJSON(raw []byte) (err error) {
	text := string(raw)
	if text == "null" {
		text = ""
	} else if text[0] == '"' {
		err = json.Unmarshal(raw, &text)
	}
	*c = cell(strings.TrimSpace(text))
	return err
}

func cellsOf(payload []byte) (cells map[string]cell, err error) {
	if json.Unmarshal(payload, &cells) != nil {
		return nil, fmt.Errorf(`expected an object such as {"arrival_s": 0, "run_s": 60}, but found %.40q; for an array of jobs, pass --format json`, payload)
	}
	return cells, nil
}

// draft is a job whose cells are being read.
type draft struct {
	Job
	startMs, endMs int64
	needs          input.Amounts
}

func (c *columns) job(cells map[string]cell) (Job, error) {
	d := draft{Job: Job{Queue: fsm.DefaultQueue}, needs: input.Amounts{}}
	for _, col := range c.used {
		text := string(cells[col.name])
		if text == "" && col.isTime() {
			return Job{}, fmt.Errorf("the column %.60q is empty, but every job needs a time there", col.name)
		}
		if text == "" {
			continue
		}
		if err := d.set(col, text); err != nil {
			return Job{}, fmt.Errorf("the column %.60q has %.60q: %w%s", col.name, text, err, col.ignoreHint())
		}
	}
	if d.endMs < d.startMs {
		return Job{}, errors.New("the job ends before it starts: correct its times")
	}
	d.RunMs += d.endMs - d.startMs
	d.Needs = d.needs.String()
	return d.Job, nil
}
