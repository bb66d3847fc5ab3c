package options

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// leaves returns the fields of a message and of the messages in it.
func leaves(message protoreflect.MessageDescriptor) (out []protoreflect.FieldDescriptor) {
	for i := range message.Fields().Len() {
		if field := message.Fields().Get(i); field.Message() != nil && !field.IsMap() {
			out = append(out, leaves(field.Message())...)
		} else {
			out = append(out, field)
		}
	}
	return out
}

func TestTableCoversTheAPI(t *testing.T) {
	notOptions := []protoreflect.Name{"kind", "json", "data", "name", "spec", "traceparent", "tracestate", "after_positions", "callback"}
	described := map[protoreflect.FieldDescriptor]bool{}
	for _, scope := range []Scope{Job, Schedule, Queue, Cluster} {
		seen := map[string]bool{}
		for _, o := range In(scope) {
			described[o.Descriptor()] = true
			for _, name := range []string{"name " + o.Name, "field " + o.Field, "flag " + o.Flag} {
				if seen[name] {
					t.Errorf("two options of one scope have the %s", name)
				}
				seen[name] = true
			}
			if bounded := o.Unit != Bool && o.Unit != Word && o.Unit != JobID; o.Help == "" || bounded && o.Max <= o.Min {
				t.Errorf("%s lacks help or bounds", o.Name)
			}
		}
	}
	for _, scope := range []Scope{Job, Schedule, Queue, Cluster} {
		for _, field := range leaves(scope.Message().ProtoReflect().Descriptor()) {
			if !described[field] && !slices.Contains(notOptions, field.Name()) && field.FullName() != affinityShorthand {
				t.Errorf("%s has no row in table.go", field.FullName())
			}
		}
	}
}

// The API and the log are converted by field name, so their fields must be alike.
func TestLogHasEveryOption(t *testing.T) {
	for scope, stored := range map[Scope]proto.Message{Job: &logv1.NewJob{}, Queue: &logv1.QueueSettings{}, Cluster: &logv1.Settings{}} {
		fields := leaves(stored.ProtoReflect().Descriptor())
		for _, o := range In(scope) {
			if scope == Job && !o.Nested() {
				continue
			}
			api := o.Descriptor()
			at := slices.IndexFunc(fields, func(f protoreflect.FieldDescriptor) bool { return f.Name() == api.Name() })
			if at >= 0 && (o.Unit == Amounts || o.Unit == List) && fields[at].Kind() == protoreflect.StringKind {
				continue // the log stores amounts and lists as text
			}
			if at < 0 || fields[at].Kind() != api.Kind() || fields[at].IsList() != api.IsList() || !api.HasPresence() && !api.IsList() {
				t.Errorf("%s must be optional, and %T needs a field of the same name and type", api.FullName(), stored)
				continue
			}
			for n := range protoreflect.EnumNumber(16) {
				if api.Enum() != nil && EnumWord(api.Enum(), n) != EnumWord(fields[at].Enum(), n) {
					t.Errorf("%s: value %d differs between the API and the log", api.FullName(), n)
				}
			}
		}
	}
}
