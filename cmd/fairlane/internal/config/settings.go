// Package config answers one question about every setting: which value does it have, and who said so. A flag beats the
// environment, the environment beats the file, the file beats the default.
package config

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// Setting binds a flag to the other two places where its value may be given.
type Setting struct {
	Flag string
	// Env is the variable; empty: none. A variable that is set to nothing counts as not set.
	Env string
	// Other name of the variable, as the flag has one; empty: none.
	Other string
	// Key in the file, for example "node.listen".
	Key string
	// Type of the key's value in the file; nil means a string.
	Type reflect.Type
	// Reason explains the default in docs/commands.md.
	Reason string
}

// Lookup finds a variable of the environment; os.LookupEnv outside tests.
type Lookup func(name string) (string, bool)

// SettingError is a value that its setting cannot take. Origin says where it was given: a variable, or a key of the file.
type SettingError struct {
	Origin string
	Value  string
	Err    error
}

func (e *SettingError) Error() string {
	if strings.Contains(e.Value, "-----BEGIN ") { // it may be a private key
		return e.Origin + ": expected the path of a PEM file instead of its content"
	}
	return fmt.Sprintf("%s = %q: %v", e.Origin, endpoint.HideKeys(e.Value), e.Err)
}

func (e *SettingError) Unwrap() error { return e.Err }

// Apply gives every flag that was not set on the command line the value of its variable, else that of the file. Settings
// whose flag the set does not have are passed over, so that one list can serve all verbs.
func Apply(flags *pflag.FlagSet, settings []Setting, env Lookup, file *File) error {
	for _, s := range settings {
		f := flags.Lookup(s.Flag)
		if f == nil || f.Changed {
			continue
		}
		origin, value, ok := find(s, env, file)
		if !ok {
			continue
		}
		if s.Flag == "endpoints" { // the SDKs also accept one address per line
			value = strings.NewReplacer("\r", " ", "\n", " ", "\t", " ").Replace(value)
		}
		err := checkText(value)
		if err == nil {
			err = flags.Set(s.Flag, value)
		}
		if err != nil {
			if bad, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
				err = bad.Unwrap() // the flag was not used
			}
			switch f.Value.Type() {
			case "bool":
				err = errors.New("expected true or false")
			case "int", "uint32":
				err = errors.New("expected a whole number")
			}
			return &SettingError{Origin: origin, Value: value, Err: err}
		}
	}
	return nil
}

// Resolved is a setting with its value, and who said so: a flag, a variable, a key of the file, or "default".
type Resolved struct {
	Setting
	Value, Origin string
}

// Resolve tells for each setting whose flag the set has what Apply would make of it. It sets nothing; call it before Apply, which
// hides who gave a value.
func Resolve(flags *pflag.FlagSet, settings []Setting, env Lookup, file *File) []Resolved {
	var out []Resolved
	for _, s := range settings {
		f := flags.Lookup(s.Flag)
		if f == nil {
			continue
		}
		r := Resolved{Setting: s, Value: f.Value.String(), Origin: "default"}
		if f.Changed {
			r.Origin = "--" + s.Flag
		} else if origin, value, ok := find(s, env, file); ok {
			r.Value, r.Origin = value, origin
		}
		out = append(out, r)
	}
	return out
}

// checkText refuses what only a mistake puts into a setting.
func checkText(value string) error {
	if strings.ContainsFunc(value, unicode.IsControl) {
		return errors.New(`the value contains a control character. A backslash in double quotes starts an escape sequence: use single quotes, such as 'C:\temp'`)
	}
	return nil
}

func find(s Setting, env Lookup, file *File) (origin, value string, ok bool) {
	for _, name := range []string{s.Env, s.Other} {
		if name == "" {
			continue
		}
		if v, _ := env(name); textfile.Plain(v) != "" {
			return name, textfile.Plain(v), true
		}
	}
	if s.Key != "" {
		if v, ok := file.Value(s.Key); ok {
			return file.Path + ": " + s.Key, strings.TrimFunc(v, func(r rune) bool { return r == ' ' }), true
		}
	}
	return "", "", false
}

// DefaultLanes of a worker that was told nothing.
const DefaultLanes = "manual>*:5"

// ErrBothLanesAndCapacity is the refusal of a worker that was told its lanes twice.
var ErrBothLanesAndCapacity = errors.New("lanes and capacity cannot be used together")

// LaneSources are the places where a worker's lanes or its capacity may be given. Nil: not given there. An empty text is
// given: empty lanes are no lanes, not the default ones.
type LaneSources struct {
	LanesFlag, CapacityFlag *string
	Env                     Lookup
	File                    *File
}

// Lanes decides what a worker's lanes are, in the grammar of docs/features/workers-and-lanes.md; whether they are well formed is the parser's to
// say. Lanes and capacity are two spellings of one setting: both given, by flag or by variable, is an error, also across
// the two; the file counts only when neither flag nor variable says anything.
func Lanes(s LaneSources) (string, error) {
	lanes := first(flag("--lanes", s.LanesFlag), variable(s.Env, "FAIRLANE_LANES"), variable(s.Env, "FAIRLANE_WORKLOOPS"))
	capacity := first(flag("--capacity", s.CapacityFlag), variable(s.Env, "FAIRLANE_CAPACITY"))
	if lanes == nil && capacity == nil {
		lanes, capacity = key(s.File, "worker.lanes"), key(s.File, "worker.capacity")
	}
	switch {
	case lanes != nil && capacity != nil:
		return "", fmt.Errorf("%w: %s is %q and %s is %q; set only one of them", ErrBothLanesAndCapacity,
			lanes.origin, lanes.value, capacity.origin, capacity.value)
	case lanes != nil:
		return lanes.value, nil
	case capacity != nil:
		// The count goes through the grammar of lanes, which knows what is wrong with it; a blank would begin another lane.
		if strings.ContainsAny(capacity.value, " \t\n\v\f\r@:>") {
			return "", fmt.Errorf("%s = %q: expected a whole number of at least 1", capacity.origin, capacity.value)
		}
		return "manual>*:" + capacity.value, nil
	}
	return DefaultLanes, nil
}

type given struct{ origin, value string }

func flag(name string, value *string) *given {
	if value == nil {
		return nil
	}
	return &given{name, *value}
}

func variable(env Lookup, name string) *given {
	if v, ok := env(name); ok {
		return &given{name, textfile.Plain(v)}
	}
	return nil
}

func key(f *File, name string) *given {
	if v, ok := f.Value(name); ok {
		return &given{f.Path + ": " + name, v}
	}
	return nil
}

func first(options ...*given) *given {
	for _, g := range options {
		if g != nil {
			return g
		}
	}
	return nil
}
