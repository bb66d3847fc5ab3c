// Package codec reads and writes the API's messages as protobuf and JSON, and turns decoding
// failures into errors of package rpcerr.
package codec

import (
	"bytes"
	"context"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Connect gives codecs no way to put details into an error: what Unmarshal returns becomes a bare "unmarshal message: ...".
// So a codec of this file that cannot read a message returns no error; it leaves why in the message's unknown fields
// under the highest field number, and the interceptor reads it from there before any handler runs. A caller who sends that
// field itself gets an error that it wrote itself.
const unreadableField = protowire.MaxValidNumber

// Binary reads and writes protobuf; it writes deterministically, for answers that are equal byte for byte.
type Binary struct{}

func (Binary) Name() string   { return "proto" }
func (Binary) IsBinary() bool { return true }

func (Binary) Marshal(message any) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.Marshal(message.(proto.Message))
}

func (Binary) MarshalAppend(dst []byte, message any) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, message.(proto.Message))
}

func (c Binary) MarshalStable(message any) ([]byte, error) { return c.Marshal(message) }

func (Binary) Unmarshal(data []byte, message any) error {
	msg := message.(proto.Message)
	if err := proto.Unmarshal(data, msg); err != nil {
		if field := notText(data, msg.ProtoReflect().Descriptor(), 0); field != "" {
			err = fmt.Errorf("field %s contains invalid UTF-8", field)
		}
		setUnreadable(msg, err)
	}
	return nil
}

// JSON reads and writes JSON. Connect's own drops fields that it does not know; here they are errors, because who
// writes JSON by hand would otherwise enqueue into the wrong queue in silence. Clients of another version use protobuf.
type JSON struct{ Subtype string }

func (c JSON) Name() string { return c.Subtype }
func (JSON) IsBinary() bool { return false }

func (c JSON) Marshal(message any) ([]byte, error) { return c.MarshalAppend(nil, message) }

func (JSON) MarshalAppend(dst []byte, message any) ([]byte, error) {
	text, err := protojson.Marshal(message.(proto.Message))
	if err != nil {
		return nil, err
	}
	return appendCompact(dst, text), nil // protojson varies its white space between builds.
}

func (c JSON) MarshalStable(message any) ([]byte, error) { return c.Marshal(message) }

func (JSON) Unmarshal(data []byte, message any) error {
	msg := message.(proto.Message)
	if len(bytes.TrimSpace(data)) == 0 {
		setUnreadable(msg, fmt.Errorf("the body is empty; an empty request is {}"))
		return nil
	}
	if err := protojson.Unmarshal(data, msg); err != nil {
		setUnreadable(msg, err)
	} else if r, ok := msg.(*v1.EnqueueChildrenRequest); ok {
		markChildPriorities(data, r)
	}
	return nil
}

// setUnreadable leaves the reason in an otherwise empty message.
func setUnreadable(msg proto.Message, why error) {
	proto.Reset(msg)
	field := protowire.AppendTag(nil, unreadableField, protowire.BytesType)
	msg.ProtoReflect().SetUnknown(protowire.AppendString(field, why.Error()))
}

// Unreadable gives the reason that setUnreadable left.
func Unreadable(msg proto.Message) (why string, found bool) {
	for rest := msg.ProtoReflect().GetUnknown(); len(rest) > 0; {
		number, kind, n := protowire.ConsumeField(rest)
		if n < 0 {
			return "", false
		}
		if number == unreadableField && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(rest)
			why, _ := protowire.ConsumeString(rest[tag:n])
			return why, true
		}
		rest = rest[n:]
	}
	return "", false
}

var (
	unknownField = regexp.MustCompile(`unknown field "([^"]*)"`)
	badField     = regexp.MustCompile(`invalid value for \S+ field (\w+)`)
	invalidUTF8  = regexp.MustCompile(`field ([\w.]+) contains invalid UTF-8`)
)

// DecodeError turns what a decoder said into an error of the table.
func DecodeError(why, method string) *connect.Error {
	// protobuf mixes in no-break spaces to keep anybody from depending on its texts; these matches only choose how good an
	// error is, never whether there is one.
	why = strings.ReplaceAll(why, "\u00a0", " ")
	why = strings.TrimPrefix(why, "proto: ")
	if m := unknownField.FindStringSubmatch(why); m != nil {
		return rpcerr.New(rpcerr.InvalidArgument, "field", m[1], "value", "not a field of this message",
			"want", "check its spelling and nesting in the "+method+" request")
	}
	if m := badField.FindStringSubmatch(why); m != nil {
		return rpcerr.New(rpcerr.InvalidArgument, "field", m[1], "value", "of the wrong type or out of range ("+why+")",
			"want", "use the type in the API reference; 64-bit integers may be quoted, and enums use their full names")
	}
	if m := invalidUTF8.FindStringSubmatch(why); m != nil {
		return rpcerr.New(rpcerr.InvalidArgument, "field", m[1], "value", "not valid UTF-8", "want", "use UTF-8, and put binary payloads in the data field")
	}
	return rpcerr.New(rpcerr.Malformed, "why", why, "want", "one "+method+" request, as a JSON object or protobuf")
}

// RefuseUnreadable is the interceptor that answers messages which a codec could not read.
func RefuseUnreadable(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (connect.AnyResponse, error) {
		if msg, ok := request.Any().(proto.Message); ok && len(msg.ProtoReflect().GetUnknown()) > 0 {
			if why, found := Unreadable(msg); found {
				return nil, DecodeError(why, MethodName(request.Spec().Procedure))
			}
		}
		return next(ctx, request)
	}
}

// MethodName is the last part of a procedure.
func MethodName(procedure string) string { return procedure[strings.LastIndexByte(procedure, '/')+1:] }

// maxNesting of messages that notText looks into; requests are not deeper.
const maxNesting = 8

// notText gives the path of the first text field of a message in protobuf form that is not valid UTF-8, "" if there is
// none. The decoder refuses such messages without saying which field it was.
func notText(data []byte, message protoreflect.MessageDescriptor, depth int) string {
	for len(data) > 0 && depth < maxNesting {
		tag, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return ""
		}
		data = data[n:]
		field := message.Fields().ByNumber(tag)
		if kind != protowire.BytesType || field == nil {
			if n = protowire.ConsumeFieldValue(tag, kind, data); n < 0 {
				return ""
			}
			data = data[n:]
			continue
		}
		value, n := protowire.ConsumeBytes(data)
		if n < 0 {
			return ""
		}
		data = data[n:]
		switch field.Kind() {
		case protoreflect.StringKind:
			if !utf8.Valid(value) {
				return string(field.Name())
			}
		case protoreflect.MessageKind:
			if inner := notText(value, field.Message(), depth+1); inner != "" {
				return string(field.Name()) + "." + inner
			}
		}
	}
	return ""
}
