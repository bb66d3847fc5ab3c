package access

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// fill every field of a message; text names its field, and user is somebody's.
func fill(m protoreflect.Message, user string) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		switch {
		case field.IsMap():
			m.Mutable(field).Map().Set(scalar(field.MapKey(), user).MapKey(), scalar(field.MapValue(), user))
		case field.Name() == "redacted":
		case field.IsList() && field.Message() != nil:
			for range 2 {
				fill(m.Mutable(field).List().AppendMutable().Message(), user)
			}
		case field.IsList():
			m.Mutable(field).List().Append(scalar(field, user))
		case field.Message() != nil:
			fill(m.Mutable(field).Message(), user)
		default:
			m.Set(field, scalar(field, user))
		}
	}
}

func scalar(field protoreflect.FieldDescriptor, user string) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.StringKind:
		if field.Name() == "user" || field.Name() == "paused_by" {
			return protoreflect.ValueOfString(user)
		}
		return protoreflect.ValueOfString("the " + string(field.Name()))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(field.Name()))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(0.5)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(7)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(7)
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(7)
	case protoreflect.Fixed64Kind, protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(7)
	}
	panic("no value for " + field.FullName())
}

type nobodyHolds struct{}

func (nobodyHolds) Held(string) []uint64 { return nil }

// TestMessagesStay: a message may be shared with the state or with other callers, so showing it never changes it. What is the caller's own is shown whole,
// and what was cut once, at the leader, is not cut again.
func TestMessagesStay(t *testing.T) {
	c := &Caller{Name: "ana", Roles: Client | Viewer, Key: &logv1.ApiKey{Name: "ana", Users: []string{"ana"}}}
	parts := 0
	for _, e := range messages {
		for _, user := range []string{"ana", "ben"} {
			m := reflect.New(e.message.Elem()).Interface().(proto.Message)
			fill(m.ProtoReflect(), user)
			before := proto.Clone(m)
			once := Show(c, nobodyHolds{}, m).(proto.Message)
			if !proto.Equal(m, before) {
				t.Errorf("%s of %s was changed", e.message, user)
			}
			if twice := Show(c, nobodyHolds{}, once).(proto.Message); !proto.Equal(once, twice) {
				t.Errorf("%s of %s, shown twice:\n%v\nonce:\n%v", e.message, user, twice, once)
			}
			if user == "ben" && !proto.Equal(once, m) {
				parts++
			}
			if user == "ana" && !e.unseen && !proto.Equal(once, m) && !ofNobody[string(m.ProtoReflect().Descriptor().Name())] {
				t.Errorf("%s: of the caller's own is missing:\n%v\nwas\n%v", e.message, once, m)
			}
		}
	}
	if parts < 12 {
		t.Errorf("only %d messages are cut for others", parts)
	}
}

// ofNobody: workers are a key's, not a user's, and failures are counted over all users.
var ofNobody = map[string]bool{"ListWorkersResponse": true, "ListFailuresResponse": true}
