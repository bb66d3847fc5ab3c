package main

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// alwaysSet lists, by message, the fields that the dashboard relies on and that the server never
// leaves empty, even when it redacts. Every other field is optional: protojson omits zero values.
var alwaysSet = map[protoreflect.Name][]protoreflect.Name{
	"Alert":               {"level", "kind", "title"},
	"Attempt":             {"number", "outcome"},
	"AuditEntry":          {"at_ms", "text"},
	"Change":              {"kind", "text"},
	"Constraint":          {"kind", "text"},
	"EnqueueResponse":     {"id"},
	"GetLimitResponse":    {"limit"},
	"GetQueueResponse":    {"queue"},
	"GetResponse":         {"job"},
	"GetScheduleResponse": {"status"},
	"Job":                 {"id", "state"},
	"Key":                 {"name"},
	"Lane":                {"slots"},
	"LaneRef":             {"worker", "text"},
	"LaneStatus":          {"lane"},
	"LeaderChange":        {"term"},
	"Limit":               {"name"},
	"LimitUsage":          {"limit"},
	"LogEntry":            {"index", "type"},
	"Member":              {"node_id"},
	"NodeReport":          {"member"},
	"PreviewedJob":        {"id"},
	"PreviewedTick":       {"local"},
	"Queue":               {"name"},
	"Schedule":            {"name", "spec", "job"},
	"ScheduleStatus":      {"schedule"},
	"Step":                {"index", "rule", "text"},
	"Worker":              {"session", "lanes"},
}

// apiTypes returns TypeScript types for the protojson form of the responses of all unary methods.
func apiTypes() string {
	types, responses := declarations{}, map[string]string{}
	protoregistry.GlobalFiles.RangeFilesByPackage(v1.File_fairlane_v1_job_proto.Package(), func(d protoreflect.FileDescriptor) bool {
		for i := range d.Services().Len() {
			service := d.Services().Get(i)
			for j := range service.Methods().Len() {
				if m := service.Methods().Get(j); !m.IsStreamingServer() && !m.IsStreamingClient() {
					responses[fmt.Sprintf("%s/%s", service.Name(), m.Name())] = types.message(m.Output())
				}
			}
		}
		return true
	})
	types.message(new(v1.JobFilter).ProtoReflect().Descriptor()) // the dashboard builds filters
	var f file
	f.line("// %s\n// The fields are documented in proto/fairlane/v1.", notice)
	f.line("\n/** Responses has the response type of each unary method. */\nexport interface Responses {")
	for _, method := range slices.Sorted(maps.Keys(responses)) {
		f.line("  %q: %s;", method, responses[method])
	}
	f.line("}")
	for _, name := range slices.Sorted(maps.Keys(types)) {
		f.line("\n%s", types[name])
	}
	return f.String()
}

// declarations holds TypeScript declarations by type name. Its methods return a type, and add the
// declarations that it needs.
type declarations map[string]string

func (types declarations) message(m protoreflect.MessageDescriptor) string {
	name := string(m.Name())
	if _, declared := types[name]; declared {
		return name
	}
	types[name] = "export type " + name + " = Record<string, never>;" // also ends recursion
	var body file
	for i := range m.Fields().Len() {
		field, optional := m.Fields().Get(i), "?"
		if slices.Contains(alwaysSet[m.Name()], field.Name()) {
			optional = ""
		}
		body.line("  %s%s: %s;", field.JSONName(), optional, types.field(field))
	}
	if body.Len() > 0 {
		types[name] = "export interface " + name + " {\n" + body.String() + "}"
	}
	return name
}

func (types declarations) field(field protoreflect.FieldDescriptor) string {
	switch {
	case field.IsMap():
		return "Record<string, " + types.value(field.MapValue()) + ">"
	case field.IsList():
		return types.value(field) + "[]"
	}
	return types.value(field)
}

func (types declarations) value(field protoreflect.FieldDescriptor) string {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return types.message(field.Message())
	case protoreflect.EnumKind:
		name, values := string(field.Enum().Name()), field.Enum().Values()
		var names []string
		for i := range values.Len() {
			names = append(names, string(values.Get(i).Name()))
		}
		types[name] = "// prettier-ignore\nexport type " + name + " =\n  | " + quoted(names, "\n  | ") + ";"
		return name
	case protoreflect.BoolKind:
		return "boolean"
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind, protoreflect.Uint32Kind,
		protoreflect.Fixed32Kind, protoreflect.FloatKind, protoreflect.DoubleKind:
		return "number"
	}
	return "string" // text, bytes as base64, and 64-bit integers
}
