package input

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

// find a field of a message of settings by its name. It may lie in the limits in it, whose field is
// then given too.
func find(m protoreflect.Message, name string) (limits, field protoreflect.FieldDescriptor) {
	fields := m.Descriptor().Fields()
	for _, nested := range []protoreflect.Name{"limits", "options"} {
		if limits = fields.ByName(nested); limits != nil {
			if field = limits.Message().Fields().ByName(protoreflect.Name(name)); field != nil {
				return limits, field
			}
		}
	}
	return nil, fields.ByName(protoreflect.Name(name))
}

// SetField sets a field of a message of settings, or of the limits in it, by its name.
func SetField(m proto.Message, key, value string) error {
	in := m.ProtoReflect()
	limits, field := find(in, key)
	if field == nil || field.Message() != nil {
		return fmt.Errorf("unknown setting %q; valid settings are %s", key, strings.Join(fieldNames(in.Descriptor().Fields()), ", "))
	}
	v, err := parseValue(field, value)
	if err != nil {
		return fmt.Errorf("%s=%q: %w", key, value, err)
	}
	if limits != nil {
		in = in.Mutable(limits).Message()
	}
	in.Set(field, v)
	return nil
}

func fieldNames(fields protoreflect.FieldDescriptors) (names []string) {
	for i := range fields.Len() {
		if f := fields.Get(i); f.Message() != nil {
			names = append(names, fieldNames(f.Message().Fields())...)
		} else {
			names = append(names, string(f.Name()))
		}
	}
	slices.Sort(names)
	return names
}

func parseValue(field protoreflect.FieldDescriptor, text string) (v protoreflect.Value, err error) {
	switch field.Kind() {
	case protoreflect.BoolKind:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return v, fmt.Errorf("expected true or false")
		}
		return protoreflect.ValueOfBool(b), nil
	case protoreflect.EnumKind:
		return parseEnum(field.Enum(), text)
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text), nil
	}
	bits := 64
	if field.Kind() == protoreflect.Int32Kind {
		bits = 32
	}
	n, err := strconv.ParseInt(text, 10, bits)
	if err != nil && strings.HasSuffix(string(field.Name()), "_ms") {
		d, err := Duration(text)
		if err != nil {
			return v, fmt.Errorf("%w; or milliseconds", err)
		}
		return protoreflect.ValueOfInt64(d.Milliseconds()), nil
	}
	if err != nil && strings.Contains(string(field.Name()), "_bytes") {
		size, err := Quota(text)
		return protoreflect.ValueOfInt64(size), err
	}
	if errors.Is(err, strconv.ErrRange) {
		return v, fmt.Errorf("expected a whole number up to %d", int64(1)<<(bits-1)-1)
	}
	if err != nil {
		return v, errors.New("expected a whole number")
	}
	if bits == 32 {
		return protoreflect.ValueOfInt32(int32(n)), nil
	}
	return protoreflect.ValueOfInt64(n), nil
}

// parseEnum takes a value as people write it: MODE_ROUND_ROBIN is round_robin, and the one that says nothing is default.
func parseEnum(enum protoreflect.EnumDescriptor, text string) (v protoreflect.Value, err error) {
	var known []string
	values := enum.Values()
	for i := range values.Len() {
		name := options.EnumWord(enum, values.Get(i).Number())
		if i == 0 {
			name = "default"
		}
		if name == text {
			return protoreflect.ValueOfEnum(values.Get(i).Number()), nil
		}
		known = append(known, name)
	}
	return v, fmt.Errorf("expected %s", strings.Join(known, ", "))
}

// Word is a value of an enum as people write it: JOB_STATE_TIMED_OUT is timed_out. unspecified is
// the word for none.
func Word(e protoreflect.Enum, unspecified string) string {
	if e.Number() == 0 {
		return unspecified
	}
	return options.EnumWord(e.Descriptor(), e.Number())
}
