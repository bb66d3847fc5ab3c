// Package options describes every job option, schedule option, queue setting and cluster setting
// once. The API's validation, the CLI's flags and output, and schedule files read the table at run
// time. The SDKs' option types and docs/options.md are generated from it by ./gen.
//
// The state machine does not use this table. Its bounds are part of the stored format and never
// change, whereas a release may relax the ones here; see fsm/options.go.
package options

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Scope is a set of places where an option can be given.
type Scope uint8

// The scopes, and the API message that each one sets.
const (
	Job      Scope = 1 << iota // NewJob
	Schedule                   // Schedule, including its job
	Queue                      // QueueSettings
	Cluster                    // Settings

	everywhere = Job | Schedule | Queue | Cluster
)

// Unit says how a value is written, checked and typed.
type Unit uint8

// The units. Min and Max bound the number, the length in bytes, or the number of entries.
const (
	Count    Unit = iota // an integer
	Duration             // milliseconds
	Time                 // Unix milliseconds
	Size                 // bytes
	Bool
	Word   // a value of an enum; Min is 1 if UNSPECIFIED is refused
	Text   // UTF-8 without NUL
	Name   // letters, digits and _ - . /
	Labels // a map of text to text
	// Amounts is a map of resource names to counts.
	Amounts
	// List is a list of texts. A queue's list is removed by a single empty entry.
	List
	// JobID is the ID of a job, and JobIDs a list of them.
	JobID
	JobIDs
)

// Option is one row of the table.
type Option struct {
	// Name is the key in a schedule file and the Python keyword.
	Name string
	// Field is the API field, whose JSON name TypeScript uses. It defaults to Name, with the suffix
	// _ms for a Duration or Time.
	Field string
	// Flag is the CLI flag. It defaults to Name with dashes.
	Flag string
	// OldName is the option's name in earlier releases. Every layer still accepts it, and rejects two
	// different values for the two names.
	OldName string
	// Aliases are names that other job queues use. Errors about them suggest this option.
	Aliases []string

	Scopes   Scope
	Unit     Unit
	Min, Max int64
	// Of is what a Count counts, in the plural.
	Of string
	// Zero is what the value 0 means, if it is special.
	Zero string
	// Unlimited allows -1 for a Duration, which files and flags write as "unlimited".
	Unlimited bool
	// Default is the value that applies if none is given, written as a flag takes it.
	Default string
	Help    string

	// Path leads from the message of a scope to the field. In fills it in.
	Path []protoreflect.FieldDescriptor
}

// Message returns an empty message of a single scope.
func (s Scope) Message() proto.Message {
	switch s {
	case Job:
		return &v1.NewJob{}
	case Schedule:
		return &v1.Schedule{}
	case Queue:
		return &v1.QueueSettings{}
	}
	return &v1.Settings{}
}

var byScope = [...][]Option{Job: resolve(Job), Schedule: resolve(Schedule), Queue: resolve(Queue), Cluster: resolve(Cluster)}

// In returns the options of a single scope in the order of the table. Callers must not change them.
func In(scope Scope) []Option { return byScope[scope] }

// Find returns the first option of a scope for which match is true.
func Find(scope Scope, match func(Option) bool) (Option, bool) {
	if at := slices.IndexFunc(In(scope), match); at >= 0 {
		return In(scope)[at], true
	}
	return Option{}, false
}

func resolve(scope Scope) (out []Option) {
	for _, o := range table {
		if o.Scopes&scope == 0 {
			continue
		}
		if o.Field == "" && (o.Unit == Duration || o.Unit == Time) {
			o.Field = o.Name + "_ms"
		}
		o.Field = cmp.Or(o.Field, o.Name)
		o.Flag = cmp.Or(o.Flag, strings.ReplaceAll(o.Name, "_", "-"))
		root := scope.Message().ProtoReflect().Descriptor()
		if o.Path = pathTo(root, o.Field); o.Path == nil {
			panic(fmt.Sprintf("option %s: %s has no field %s; add it in proto/ and run make generate", o.Name, root.Name(), o.Field))
		}
		out = append(out, o)
	}
	return out
}

// affinityShorthand is only read by the server. Everything else uses options.affinity.
const affinityShorthand = "fairlane.v1.NewJob.affinity"

func pathTo(message protoreflect.MessageDescriptor, name string) []protoreflect.FieldDescriptor {
	if field := message.Fields().ByName(protoreflect.Name(name)); field != nil && field.FullName() != affinityShorthand {
		return []protoreflect.FieldDescriptor{field}
	}
	for _, nested := range []protoreflect.Name{"job", "limits", "options"} {
		if field := message.Fields().ByName(nested); field != nil {
			if rest := pathTo(field.Message(), name); rest != nil {
				return append([]protoreflect.FieldDescriptor{field}, rest...)
			}
		}
	}
	return nil
}

// OldFlag returns the flag for OldName, or "" if the option was never renamed.
func (o *Option) OldFlag() string { return strings.ReplaceAll(o.OldName, "_", "-") }

// Descriptor returns the field that holds the value.
func (o *Option) Descriptor() protoreflect.FieldDescriptor { return o.Path[len(o.Path)-1] }

// Parent returns the name of the nested message that holds the field: job, limits or options. It
// is empty for a field of the scope's own message.
func (o *Option) Parent() string {
	if len(o.Path) == 1 {
		return ""
	}
	return string(o.Path[len(o.Path)-2].Name())
}

// Nested reports whether the option is a field of JobLimits or JobOptions.
func (o *Option) Nested() bool { return o.Parent() == "limits" || o.Parent() == "options" }

// PathText returns the field as API errors name it, for example job.limits.lease_ms.
func (o *Option) PathText() string {
	names := make([]string, len(o.Path))
	for i, field := range o.Path {
		names[i] = string(field.Name())
	}
	return strings.Join(names, ".")
}

// Get returns the value in a message of the option's scope, and whether it is set.
func (o *Option) Get(m proto.Message) (protoreflect.Value, bool) {
	in := m.ProtoReflect()
	for _, field := range o.Path[:len(o.Path)-1] {
		in = in.Get(field).Message()
	}
	return in.Get(o.Descriptor()), in.Has(o.Descriptor())
}

// Set stores a value in a message of the option's scope. The value is an int64 that fits the field,
// a bool, a string, a []string, a []uint64, a map[string]string or a map[string]uint32; a Word is
// its number.
func (o *Option) Set(m proto.Message, value any) {
	in, field := m.ProtoReflect(), o.Descriptor()
	for _, nested := range o.Path[:len(o.Path)-1] {
		in = in.Mutable(nested).Message()
	}
	switch v := value.(type) {
	case map[string]string:
		in.Clear(field)
		for key, text := range v {
			in.Mutable(field).Map().Set(protoreflect.ValueOfString(key).MapKey(), protoreflect.ValueOfString(text))
		}
		return
	case map[string]uint32:
		in.Clear(field)
		for name, count := range v {
			in.Mutable(field).Map().Set(protoreflect.ValueOfString(name).MapKey(), protoreflect.ValueOfUint32(count))
		}
		return
	case []string:
		in.Clear(field)
		for _, entry := range v {
			in.Mutable(field).List().Append(protoreflect.ValueOfString(entry))
		}
		return
	case []uint64:
		in.Clear(field)
		for _, id := range v {
			in.Mutable(field).List().Append(protoreflect.ValueOfUint64(id))
		}
		return
	case int64:
		switch field.Kind() {
		case protoreflect.Int32Kind:
			value = int32(v)
		case protoreflect.Uint64Kind:
			value = uint64(v)
		case protoreflect.EnumKind:
			value = protoreflect.EnumNumber(v)
		}
	}
	in.Set(field, protoreflect.ValueOf(value))
}

// Int returns an integer or enum value of any width.
func Int(v protoreflect.Value) int64 {
	switch n := v.Interface().(type) {
	case uint64:
		return int64(n)
	case protoreflect.EnumNumber:
		return int64(n)
	}
	return v.Int()
}

// Counts returns the value of an Amounts option.
func Counts(v protoreflect.Value) map[string]uint32 {
	counts := make(map[string]uint32, v.Map().Len())
	for name, count := range v.Map().Range {
		counts[name.String()] = uint32(count.Uint())
	}
	return counts
}

// Entries returns the value of a List option.
func Entries(v protoreflect.Value) []string {
	entries := make([]string, v.List().Len())
	for i := range entries {
		entries[i] = v.List().Get(i).String()
	}
	return entries
}

// IDs returns the value of a JobIDs option.
func IDs(v protoreflect.Value) []uint64 {
	ids := make([]uint64, v.List().Len())
	for i := range ids {
		ids[i] = v.List().Get(i).Uint()
	}
	return ids
}

// Words returns the values of a Word as users write them. The first one has the number 1.
func (o *Option) Words() (words []string) {
	enum := o.Descriptor().Enum()
	for n := 1; n < enum.Values().Len(); n++ {
		words = append(words, EnumWord(enum, protoreflect.EnumNumber(n)))
	}
	return words
}

// EnumPrefix returns what the names of an enum's values start with, for example JOB_STATE_.
func EnumPrefix(enum protoreflect.EnumDescriptor) string {
	return strings.TrimSuffix(string(enum.Values().Get(0).Name()), "UNSPECIFIED")
}

// EnumWord returns a value of an enum as users write it: JOB_STATE_TIMED_OUT is timed_out.
func EnumWord(enum protoreflect.EnumDescriptor, n protoreflect.EnumNumber) string {
	value := enum.Values().ByNumber(n)
	if value == nil { // of a later version
		return strconv.Itoa(int(n))
	}
	return strings.ToLower(strings.TrimPrefix(string(value.Name()), EnumPrefix(enum)))
}

// Usage returns the help text with what the table knows about special and default values.
func (o *Option) Usage() string {
	usage := o.Help
	if o.Unit == Word {
		usage += ": " + Alternatives(o.Words())
	}
	if o.Zero != "" {
		zero := "0"
		if o.Unit == Word {
			zero = "default"
		}
		usage += "; " + zero + " means " + o.Zero
	}
	return usage
}

// Alternatives joins words as in "a, b or c".
func Alternatives(words []string) string {
	last := len(words) - 1
	if last < 1 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:last], ", ") + " or " + words[last]
}
