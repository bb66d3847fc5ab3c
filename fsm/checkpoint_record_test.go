package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// TestCheckpointKeepsEveryField notices a new field of the record that checkpoint lacks.
func TestCheckpointKeepsEveryField(t *testing.T) {
	fields := (&logv1.CheckpointRecord{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field, want := fields.Get(i), &logv1.CheckpointRecord{}
		if field.IsList() {
			want.ProtoReflect().Mutable(field).List().Append(protoreflect.ValueOfUint64(1))
		} else {
			want.ProtoReflect().Set(field, protoreflect.ValueOf(map[protoreflect.Kind]any{
				protoreflect.Uint64Kind: uint64(1), protoreflect.Int64Kind: int64(1), protoreflect.Int32Kind: int32(1),
				protoreflect.BoolKind: true, protoreflect.EnumKind: protoreflect.EnumNumber(1),
				protoreflect.StringKind: "text", protoreflect.BytesKind: make([]byte, 1000),
			}[field.Kind()]))
		}
		body, _ := proto.Marshal(want)
		f := emptyFacts(1, nil)
		if err := f.loadCheckpoint(body); err != nil {
			t.Fatal(err)
		}
		if c, _ := f.checkpoints.Min(); !proto.Equal(f.wholeCheckpoint(c, nil, nil), want) {
			t.Errorf("%s is lost", field.Name())
		}
	}
}
