package load

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/rows"
	"github.com/fairlane-scheduler/fairlane/fsm"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// rowFields names the columns or top-level keys that have each job's own options. An empty name
// means that the rows do not have that option.
type rowFields struct{ user, key, unique, after, batch string }

func (f rowFields) names() (names []string) {
	for _, name := range []string{f.user, f.key, f.unique, f.after, f.batch} {
		if name != "" {
			names = append(names, name)
		}
	}
	return names
}

// parse validates a row whose Fields are in the order of names.
func (f rowFields) parse(r rows.Row) (jobRow, error) {
	next := func(name string) (value string) {
		if name != "" {
			value, r.Fields = r.Fields[0], r.Fields[1:]
		}
		return value
	}
	job := jobRow{line: uint32(r.Line), payload: string(r.Payload), user: next(f.user), key: next(f.key)}
	unique, after, batch := next(f.unique), next(f.after), next(f.batch)
	err := cmp.Or(checkRowField(f.user, job.user, fsm.MaxTextBytes), checkRowField(f.key, job.key, fsm.MaxKeyBytes), checkRowField(f.unique, unique, fsm.MaxKeyBytes))
	if err != nil || f.unique == "" && f.after == "" && f.batch == "" {
		return job, err
	}
	o := &fairlanev1.JobOptions{}
	if unique != "" {
		o.Unique = &unique
	}
	if f.after != "" {
		if o.After, err = rowIDs(f.after, after, fsm.MaxAfter); err != nil {
			return job, err
		}
	}
	if f.batch != "" {
		ids, err := rowIDs(f.batch, batch, 1)
		if err != nil {
			return job, err
		}
		o.Batch = &ids[0]
	}
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(o)
	job.options = string(encoded)
	return job, err
}

// rowIDs returns at least one ID.
func rowIDs(name, value string, limit int) ([]uint64, error) {
	var ids input.IDs
	switch err := ids.Set(value); {
	case strings.TrimSpace(value) == "":
		return nil, fmt.Errorf("the field %q is empty: every row needs a value there", name)
	case err != nil:
		return nil, fmt.Errorf("the field %q: %w", name, err)
	case len(ids) > limit:
		return nil, fmt.Errorf("the field %q has %d job IDs, and the limit is %d", name, len(ids), limit)
	}
	return ids, nil
}

// jobOptions returns the template's options with those of the row, or nil if neither has any.
func (r jobRow) jobOptions(template *fairlanev1.NewJob) *fairlanev1.JobOptions {
	o := proto.CloneOf(template.GetOptions())
	if r.options != "" {
		o = cmp.Or(o, &fairlanev1.JobOptions{})
		_ = proto.UnmarshalOptions{Merge: true}.Unmarshal([]byte(r.options), o) // parse encoded it
	}
	return o
}
