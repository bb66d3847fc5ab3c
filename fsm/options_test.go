package fsm

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// Every stored option has exactly one row, and a field that no release has stored is gated.
func TestEveryOptionHasBounds(t *testing.T) {
	for _, c := range []struct {
		message proto.Message
		rows    bounds
		// lastUngated is the highest field number that needs no since.
		lastUngated protoreflect.FieldNumber
	}{
		{&logv1.Limits{}, limitBounds, 9},
		{&logv1.QueueSettings{}, queueBounds, 6},
		{&logv1.Settings{}, slices.Concat(firstSettingBounds, laterSettingBounds), 15},
	} {
		fields := c.message.ProtoReflect().Descriptor().Fields()
		if len(c.rows) != fields.Len() {
			t.Errorf("%T has %d fields and %d rows in options.go", c.message, fields.Len(), len(c.rows))
		}
		for i := range fields.Len() {
			field := fields.Get(i)
			at := slices.IndexFunc(c.rows, func(b bound) bool { return b.field == field })
			switch {
			case at < 0:
				t.Errorf("%s has no row in options.go", field.FullName())
			case field.Number() > c.lastUngated && (c.rows[at].since == 0 || c.rows[at].since > Rules):
				t.Errorf("%s: set since to the rules that introduce it", field.FullName())
			case !field.HasPresence() && !field.IsList():
				t.Errorf("%s must be optional, so that a queue's or the cluster's value can apply", field.FullName())
			}
		}
	}
}

// A nested option of later rules holds back every command that can carry it.
func TestNeedsFollowsNestedOptions(t *testing.T) {
	limits := &logv1.Limits{MaxRunMs: proto.Int64(0)}
	job := &logv1.NewJob{Kind: "k", Limits: limits}
	for _, c := range []struct {
		rows    bounds
		message proto.Message
	}{
		{limitBounds, limits},
		{queueBounds, &logv1.QueueSettings{Limits: limits}},
		{firstSettingBounds, &logv1.Settings{Limits: limits}},
	} {
		if got := c.rows.needs(c.message.ProtoReflect()); got != 0 {
			t.Errorf("%v needs rules %d, want any", c.message, got)
		}
	}
	// No parallel test runs beside this one, so it may change the tables.
	for _, rows := range []bounds{limitBounds, commonBounds} {
		row := &rows[slices.IndexFunc(rows, func(b bound) bool { return b.name == "max_run_ms" })]
		row.since = Rules
		t.Cleanup(func() { row.since = 0 })
	}
	for _, c := range []*logv1.Command{
		{Op: &logv1.Command_Enqueue{Enqueue: &logv1.Enqueue{Jobs: []*logv1.NewJob{{Coordinator: "c"}, job, {}}}}},
		{Op: &logv1.Command_PutSchedule{PutSchedule: &logv1.PutSchedule{Schedule: &logv1.Schedule{Template: job}}}},
		{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Settings: &logv1.QueueSettings{Limits: limits}}}},
		{Op: &logv1.Command_SetSettings{SetSettings: &logv1.SetSettings{Settings: &logv1.Settings{Limits: limits, Auth: logv1.Auth_AUTH_ON.Enum()}}}},
	} {
		if got := Needs(c); got != Rules {
			t.Errorf("%v needs rules %d, want %d", c, got, Rules)
		}
	}
}

func TestTextOptionBounds(t *testing.T) {
	rows := boundsOf(&logv1.Label{}, []bound{{name: "key", least: 2, most: 3}})
	for text, accepted := range map[string]bool{"": true, "a": false, "abc": true, "abcd": false, "a\x00": false} {
		if refusal := rows.check((&logv1.Label{Key: text}).ProtoReflect()); (refusal == nil) != accepted {
			t.Errorf("%q: refusal %v, want accepted = %v", text, refusal, accepted)
		}
	}
}
