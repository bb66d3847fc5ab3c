package fsm

import (
	"github.com/fairlane-scheduler/fairlane/fsm/internal/jobstore"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// checkpoint is a logv1.CheckpointRecord, which documents the fields, with a value and output that
// may be on disk. It is immutable once it is stored.
type checkpoint struct {
	Owner, Job, Child, Sequence                  uint64
	Name, By, Parent                             string
	Value, Output                                jobstore.Value
	SavedMs, DurationMs, IdleMs, DueMs, HoldMs   int64
	Number, Order, After, Forgotten, ForgottenAt uint64
	Cost                                         int64
	Children                                     []uint64
	Type                                         logv1.CheckpointType
	Attempt                                      int32
	TimedOut, Echoed, Failed                     bool
}

// record returns the checkpoint without its value and output.
func (c *checkpoint) record() *logv1.CheckpointRecord {
	return &logv1.CheckpointRecord{Owner: c.Owner, Job: c.Job, Child: c.Child, Sequence: c.Sequence,
		Name: c.Name, By: c.By, Parent: c.Parent,
		SavedMs: c.SavedMs, DurationMs: c.DurationMs, IdleMs: c.IdleMs, DueMs: c.DueMs, HoldMs: c.HoldMs, Cost: c.Cost,
		Number: c.Number, Order: c.Order, After: c.After, Forgotten: c.Forgotten, ForgottenAt: c.ForgottenAt,
		Children: c.Children, Type: c.Type, Attempt: c.Attempt, TimedOut: c.TimedOut, Echoed: c.Echoed, Failed: c.Failed}
}

// wholeCheckpoint may read from disk, into the optional buffers.
func (f *facts) wholeCheckpoint(c *checkpoint, value, output *[]byte) *logv1.CheckpointRecord {
	r := c.record()
	r.Value, r.Output = f.jobs.Bytes(c.Value, value), f.jobs.Bytes(c.Output, output)
	return r
}

func checkpointOfRecord(r *logv1.CheckpointRecord) *checkpoint {
	return &checkpoint{Owner: r.Owner, Job: r.Job, Child: r.Child, Sequence: r.Sequence,
		Name: r.Name, By: r.By, Parent: r.Parent, Value: jobstore.ValueOf(r.Value), Output: jobstore.ValueOf(r.Output),
		SavedMs: r.SavedMs, DurationMs: r.DurationMs, IdleMs: r.IdleMs, DueMs: r.DueMs, HoldMs: r.HoldMs, Cost: r.Cost,
		Number: r.Number, Order: r.Order, After: r.After, Forgotten: r.Forgotten, ForgottenAt: r.ForgottenAt,
		Children: r.Children, Type: r.Type, Attempt: r.Attempt, TimedOut: r.TimedOut, Echoed: r.Echoed, Failed: r.Failed}
}

func (f *facts) loadCheckpoint(body []byte) error {
	r, err := decode(body, &logv1.CheckpointRecord{})
	c := checkpointOfRecord(r)
	was, _ := f.checkpoints.Load(c)
	f.keepValues(c, was)
	return err
}

// keepValues hands the values of a checkpoint that is being stored to the job table, and frees
// those of the one that it replaces, which may be nil.
func (f *facts) keepValues(c, was *checkpoint) {
	var value, output jobstore.Value
	if was != nil {
		value, output = was.Value, was.Output
	}
	c.Value, c.Output = f.jobs.Replace(value, c.Value), f.jobs.Replace(output, c.Output)
}

func (f *facts) deleteCheckpoint(c *checkpoint) {
	if was, ok := f.checkpoints.Delete(c); ok {
		f.jobs.Free(was.Value)
		f.jobs.Free(was.Output)
	}
}

// clone returns a copy that shares the values and the list of children.
func (c *checkpoint) clone() *checkpoint {
	next := *c
	return &next
}

// isReplay is IsReplayRecord.
func (c *checkpoint) isReplay() bool { return c != nil && c.Type >= errorCheckpoint }
