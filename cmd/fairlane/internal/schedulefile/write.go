package schedulefile

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/calendar"
	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Write gives the file of schedules that are all of one group (empty: of none). To put it where they are changes nothing.
func Write(group string, schedules []*fairlanev1.Schedule) ([]byte, error) {
	var out bytes.Buffer
	if group != "" {
		fmt.Fprintf(&out, "group = %s\n", tomlText(group))
	}
	for _, s := range schedules {
		said, err := Of(s)
		if err != nil {
			return nil, err
		}
		if out.Len() > 0 {
			out.WriteByte('\n')
		}
		fmt.Fprintf(&out, "[[schedule]]\nname = %s\n", tomlText(s.GetName()))
		for _, one := range said {
			fmt.Fprintf(&out, "%s = %s\n", one.Key, tomlOfValue(one.Value))
		}
	}
	return out.Bytes(), nil
}

// tomlOfValue writes a value on one line.
func tomlOfValue(v any) string {
	var parts []string
	switch v := v.(type) {
	case string:
		return tomlText(v)
	case time.Time:
		return v.Format(time.RFC3339Nano)
	case float64:
		return tomlFloat(v)
	case []any:
		for _, one := range v {
			parts = append(parts, tomlOfValue(one))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case input.List:
		for _, entry := range v {
			parts = append(parts, tomlText(entry))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case map[string]string:
		return tomlOfValue(tableOf(v))
	case input.Amounts:
		return tomlOfValue(tableOf(v))
	case map[string]any:
		if len(v) == 0 {
			return "{}"
		}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, tomlKey(key)+" = "+tomlOfValue(v[key]))
		}
		return "{ " + strings.Join(parts, ", ") + " }"
	}
	return fmt.Sprint(v) // a whole number, true or false
}

func tableOf[V any](values map[string]V) map[string]any {
	table := make(map[string]any, len(values))
	for key, value := range values {
		table[key] = value
	}
	return table
}

// tomlFloat has a point or an exponent, by which TOML tells it from a whole number.
func tomlFloat(f float64) string {
	text := strconv.FormatFloat(f, 'g', -1, 64)
	if strings.ContainsAny(text, ".e") {
		return text
	}
	return text + ".0"
}

var bareKey = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

func tomlKey(key string) string {
	if bareKey.MatchString(key) {
		return key
	}
	return tomlText(key)
}

// tomlText quotes text so that it is easy to read: JSON stands in single quotes, in which nothing is escaped.
func tomlText(text string) string {
	if strings.ContainsAny(text, `"\`) && !strings.ContainsFunc(text, func(r rune) bool { return r == '\'' || terminal.IsControl(r) }) {
		return "'" + text + "'"
	}
	var out strings.Builder
	out.WriteByte('"')
	for _, r := range text {
		switch {
		case r == '"' || r == '\\':
			out.WriteRune('\\')
			out.WriteRune(r)
		case r == '\n':
			out.WriteString(`\n`)
		case r == '\t':
			out.WriteString(`\t`)
		case terminal.IsControl(r):
			fmt.Fprintf(&out, `\u%04X`, r)
		default:
			out.WriteRune(r)
		}
	}
	out.WriteByte('"')
	return out.String()
}

// Said is one thing that is said of a schedule: a key and a value that Set takes.
type Said struct {
	Key   string
	Value any
}

// Of gives what is to be said of a schedule, beside its name and its group, so that exactly the same is put again; nothing of what has its
// default. The schedule is one that the cluster gave. A field that this version does not know is an error: it would be lost.
func Of(s *fairlanev1.Schedule) ([]Said, error) {
	j := s.GetJob()
	for _, m := range []protoreflect.Message{s.ProtoReflect(), j.ProtoReflect(), j.GetLimits().ProtoReflect(), j.GetOptions().ProtoReflect()} {
		if len(m.GetUnknown()) > 0 {
			return nil, fmt.Errorf("schedule %s has a field that this version does not support and would drop. Use the same version as the cluster's nodes", s.GetName())
		}
	}
	var out said
	for _, field := range Fields {
		o, isOption := options.Find(options.Schedule, func(o options.Option) bool { return o.Name == field.Key })
		switch {
		case field.Key == "spec":
			out.text("spec", s.GetSpec())
		case field.Key == "kind":
			out.text("kind", j.GetKind())
		case field.Key == "payload":
			out.payload(j)
		case isOption:
			out.option(o, s)
		}
	}
	return out, nil
}

type said []Said

func (s *said) add(key string, value any) { *s = append(*s, Said{key, value}) }

func (s *said) text(key, value string) {
	if value != "" {
		s.add(key, value)
	}
}

// option is left out if it has its default. A nested one is not, since it overrides the queue's.
func (s *said) option(o options.Option, of *fairlanev1.Schedule) {
	switch value := input.OptionValue(o, of); {
	case value == nil || !o.Nested() && fmt.Sprint(value) == o.Default:
	case o.Unit == options.Time:
		s.instant(o.Name, value.(int64), of.GetZone())
	default:
		s.add(o.Name, value)
	}
}

// instant with the offset of the zone.
func (s *said) instant(key string, ms int64, zone string) {
	at := time.UnixMilli(ms).UTC()
	if grid, err := calendar.Parse(calendar.Definition{Spec: "@hourly", Zone: zone}); err == nil {
		if local, err := time.Parse(time.RFC3339Nano, grid.Local(ms)); err == nil && local.Equal(at) { // an offset has whole minutes in a file
			at = local
		}
	}
	s.add(key, at)
}

// payload in the first of its forms that gives the same bytes: values of TOML, text, the exact JSON text or the exact bytes.
func (s *said) payload(j *fairlanev1.NewJob) {
	switch p := j.GetPayload().(type) {
	case *fairlanev1.NewJob_Json:
		if v, ok := tomlOf(p.Json); ok && sentJSON(v) == p.Json {
			s.add("payload", v)
		} else if sentJSON(p.Json) == p.Json {
			s.add("payload", p.Json)
		} else {
			s.add("payload_json", p.Json)
		}
	case *fairlanev1.NewJob_Data:
		if _, isJSON, err := input.Payload(p.Data); len(p.Data) > 0 && utf8.Valid(p.Data) && !isJSON && err == nil {
			s.add("payload", string(p.Data))
		} else if len(p.Data) > 0 {
			s.add("payload_base64", base64.StdEncoding.EncodeToString(p.Data))
		}
	}
}

// sentJSON is the JSON that is sent for a value of a file; empty: it is sent as bytes.
func sentJSON(v any) string {
	payload, err := readPayload(v)
	if raw, is := payload.(json.RawMessage); is && err == nil {
		text, _ := json.Marshal(raw) // as the SDK does it: without white space
		return string(text)
	}
	return ""
}

// tomlOf JSON gives the values that TOML has for it; false: it has none for a null and some numbers.
func tomlOf(text string) (any, bool) {
	d := json.NewDecoder(bytes.NewReader([]byte(text)))
	d.UseNumber()
	var v any
	if d.Decode(&v) != nil {
		return nil, false
	}
	return tomlValue(v)
}

func tomlValue(v any) (out any, ok bool) {
	switch v := v.(type) {
	case map[string]any:
		table := make(map[string]any, len(v))
		for key, value := range v {
			if table[key], ok = tomlValue(value); !ok {
				return nil, false
			}
		}
		return table, true
	case []any:
		list := make([]any, len(v))
		for i, value := range v {
			if list[i], ok = tomlValue(value); !ok {
				return nil, false
			}
		}
		return list, true
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n, true
		}
		f, err := v.Float64()
		return f, err == nil
	}
	return v, v != nil
}

// exactJSON is a payload that is sent byte for byte.
type exactJSON string

// readExactJSON reads payload_json.
func readExactJSON(v any) (any, error) {
	text, ok := v.(string)
	if !ok || !json.Valid([]byte(text)) {
		return nil, fmt.Errorf("expected valid JSON in a quoted string")
	}
	return exactJSON(text), nil
}

// readBase64 reads payload_base64.
func readBase64(v any) (any, error) {
	text, ok := v.(string)
	data, err := base64.StdEncoding.DecodeString(text)
	if !ok || err != nil {
		return nil, fmt.Errorf("expected base64 in a quoted string")
	}
	return fairlane.Raw(data), nil
}
