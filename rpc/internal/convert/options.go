package convert

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// Options and settings are converted by field name, so a new option needs no change here.

// WithOptions is a NewJob, QueueSettings or Settings.
type WithOptions interface {
	proto.Message
	GetLimits() *v1.JobLimits
	GetOptions() *v1.JobOptions
}

// AmountsAnswer turns the log's form of counted resources into the API's.
func AmountsAnswer(text string) map[string]uint32 {
	if text == "" {
		return nil
	}
	amounts, _ := scheduler.ParseAmounts(text) // the state machine stores only valid text
	counts := make(map[string]uint32, len(amounts))
	for _, amount := range amounts {
		counts[amount.Name] = uint32(amount.Count)
	}
	return counts
}

// CopyFields sets the fields of to that from has under the same name, except nested messages,
// maps and lists.
func CopyFields[T proto.Message](to T, from proto.Message) T {
	in, out := from.ProtoReflect(), to.ProtoReflect()
	if !in.IsValid() {
		return to
	}
	fields := out.Descriptor().Fields()
	in.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if same := fields.ByName(field.Name()); same != nil && same.Message() == nil && !field.IsMap() && !field.IsList() && !same.IsList() {
			out.Set(same, value)
		}
		return true
	})
	return to
}

// LimitsFrom merges JobLimits and JobOptions into the one nested message that the log has for both.
func LimitsFrom(m WithOptions) *logv1.Limits {
	l, more := m.GetLimits(), m.GetOptions()
	if l == nil && (more == nil || proto.Size(more) == 0) {
		return nil
	}
	out := CopyFields(CopyFields(&logv1.Limits{}, l), more)
	if needs := more.GetNeeds(); len(needs) > 0 {
		out.Needs = proto.String(scheduler.FormatAmounts(needs))
	}
	if entries := more.GetLimitedBy(); len(entries) > 0 {
		// Sorted, so that their order does not matter to an idempotency key or a schedule's revision.
		out.LimitedBy = proto.String(fsm.JoinLimits(slices.Compact(slices.Sorted(slices.Values(entries)))))
	}
	if after := more.GetAfter(); len(after) > 0 {
		out.After = slices.Compact(slices.Sorted(slices.Values(after)))
	}
	out.AfterPositions = more.GetAfterPositions()
	return out
}

// LimitsAnswer is the inverse of LimitsFrom.
func LimitsAnswer(l *logv1.Limits) (*v1.JobLimits, *v1.JobOptions) {
	if l == nil {
		return nil, nil
	}
	more := CopyFields(&v1.JobOptions{Needs: AmountsAnswer(l.GetNeeds()), LimitedBy: fsm.SplitLimits(l.GetLimitedBy()), After: l.GetAfter()}, l)
	if proto.Size(more) == 0 {
		more = nil
	}
	return CopyFields(&v1.JobLimits{}, l), more
}

func QueueSettingsFrom(s *v1.QueueSettings) *logv1.QueueSettings {
	if s == nil {
		return nil
	}
	return CopyFields(&logv1.QueueSettings{Limits: LimitsFrom(s)}, s)
}

func queueSettingsAnswer(s *logv1.QueueSettings) *v1.QueueSettings {
	if s == nil {
		return nil
	}
	out := CopyFields(&v1.QueueSettings{}, s)
	out.Limits, out.Options = LimitsAnswer(s.GetLimits())
	return out
}

func SettingsFrom(s *v1.Settings) *logv1.Settings {
	return CopyFields(&logv1.Settings{Limits: LimitsFrom(s)}, s)
}

func SettingsAnswer(s *logv1.Settings) *v1.Settings {
	// A fresh state does not hold these.
	defaults := &v1.Settings{
		MaxOutputBytes: proto.Int64(fsm.DefaultOutputBytes), MaxSchedules: proto.Int64(fsm.DefaultSchedules),
		HoldAfterMs: proto.Int64(fsm.DefaultHoldAfterMs), WorkerBackoffMs: proto.Int64(fsm.DefaultWorkerBackoffMs),
		AffinityWaitMs: proto.Int64(fsm.DefaultAffinityWaitMs), CertificatesNeedKey: proto.Bool(false),
		IdempotencyKeyLifetimeMs: proto.Int64(fsm.DefaultKeyLifetimeMs),
	}
	out := CopyFields(defaults, s)
	out.Limits, out.Options = LimitsAnswer(s.GetLimits())
	return out
}
