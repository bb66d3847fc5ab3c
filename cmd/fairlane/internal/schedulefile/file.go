// Package schedulefile reads and writes the TOML files from which schedules are put: many in one file, with durations as people write them. It is strict:
// an unknown key, a value of the wrong kind and a missing field are errors with their line and what would be right, all of them at once.
package schedulefile

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/config"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/options"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// mostProblems of one file that are told.
const mostProblems = 20

// File is what a file says.
type File struct {
	Path string
	// Group of all its schedules; empty: they have none.
	Group string
	// Definitions in the order of the file. No two have the same name.
	Definitions []*Definition

	places places
}

// Limit allows about 670 bytes for each of the 100,000 schedules that a cluster holds by default.
var Limit = textfile.Limit{Bytes: 64 << 20, Remedy: "split the schedules into several files, each with its own group"}

// Read a file. The error is one or several *config.FileError, joined.
func Read(path string) (*File, error) {
	text, err := Limit.ReadFile(path)
	if err != nil {
		return nil, config.ReadError(path, err)
	}
	return Parse(path, text)
}

// Parse what was read from path.
func Parse(path string, raw []byte) (*File, error) {
	text, err := config.Decode(path, raw)
	if err != nil {
		return nil, err
	}
	var contents map[string]any
	if err := toml.Unmarshal(text, &contents); err != nil {
		return nil, syntaxError(path, text, err)
	}
	r := &reader{file: &File{Path: path, places: findPlaces(text)}, named: map[string]int{}}
	r.top(contents)
	if len(r.problems) > 0 {
		return nil, r.all()
	}
	return r.file, nil
}

// Error is what is wrong with one field of the schedule, in words and with its place in the file. A key without a place gives that of the schedule.
func (d *Definition) Error(key, message string) error {
	if d.file == nil {
		return fmt.Errorf("schedule %s: %s", d.Schedule.Name, message)
	}
	where := d.file.places.of(join(d.path(), key))
	return &config.FileError{Path: d.file.Path, Line: where.line, Column: where.column, Message: fmt.Sprintf("schedule %s: %s", d.Schedule.Name, message)}
}

func (d *Definition) path() string { return "schedule." + strconv.Itoa(d.index) }

// otherFormat begins as YAML or JSON does: a key with a colon, a list, a document, a brace.
var otherFormat = regexp.MustCompile(`^(\s|#.*\n)*(---|\{|- |["']?[\w./-]+["']?[ \t]*:)`)

// crontab matches a file whose first line after comments and variables is a spec with a command.
var crontab = regexp.MustCompile(`^(\s|#.*\n|[A-Z_]+ *=.*\n)*(@[a-z]+|[\d*]\S*[ \t]+[\d*]\S*([ \t]+\S+){3})[ \t]+\S`)

func syntaxError(path string, text []byte, err error) error {
	if crontab.Match(text) {
		return &config.FileError{Path: path, Message: "this file looks like a crontab, but it must be TOML. For each line, add a [[schedule]] table " +
			"with name, spec and kind, and run the command with fairlane work; see docs/schedule-files.md"}
	}
	if otherFormat.Match(text) && textfile.Cause(text, 1) == nil {
		return &config.FileError{Path: path, Message: `this file looks like YAML or JSON, but it must be TOML. Start with group = "...", then add a [[schedule]] table with name, spec and kind for each schedule; see docs/schedule-files.md`}
	}
	return config.SyntaxError(path, text, err)
}

// reader turns the contents of one file into definitions and gathers what is wrong.
type reader struct {
	file     *File
	named    map[string]int // schedules by name
	problems []*config.FileError
}

func (r *reader) problem(path, format string, args ...any) {
	where := r.file.places.of(path)
	r.problems = append(r.problems, &config.FileError{Path: r.file.Path, Line: where.line, Column: where.column, Message: fmt.Sprintf(format, args...)})
}

// all that is wrong, in the order of the file.
func (r *reader) all() error {
	slices.SortStableFunc(r.problems, func(a, b *config.FileError) int {
		if a.Line != b.Line {
			return a.Line - b.Line
		}
		return a.Column - b.Column
	})
	var out []error
	for i, p := range r.problems {
		if i == mostProblems {
			out = append(out, fmt.Errorf("and %d more", len(r.problems)-i))
			break
		}
		out = append(out, p)
	}
	return errors.Join(out...)
}

func (r *reader) top(contents map[string]any) {
	for _, key := range slices.Sorted(maps.Keys(contents)) {
		switch key {
		case "group", "defaults", "schedule":
		default:
			hint := "; valid keys: group, defaults, schedule"
			if near, ok := config.Nearest(key, []string{"group", "defaults", "schedule"}); ok {
				hint = fmt.Sprintf("; did you mean %q?", near)
			} else if slices.ContainsFunc(Fields, func(f Field) bool { return f.Key == key }) || key == "name" {
				hint = "; it belongs in [defaults] or in a [[schedule]] table"
			}
			r.problem(key, "unknown key %q%s", key, hint)
		}
	}
	if group, given := contents["group"]; given {
		text, err := readText(group)
		if err == nil && text == "" {
			err = errors.New("expected a name; omit the key for no group")
		}
		if err != nil {
			r.problem("group", "group = %s: %v", shown(group), err)
		}
		r.file.Group = text
	}
	defaults := r.defaults(contents["defaults"])
	switch list := contents["schedule"].(type) {
	case nil:
	case []any:
		for i, one := range list {
			r.schedule(i, one, defaults)
		}
	case map[string]any:
		r.problem("schedule", "schedule must be an array of tables: start each schedule with [[schedule]], in double brackets")
	default:
		r.problem("schedule", "schedule = %s: expected [[schedule]] tables", shown(list))
	}
}

// defaults for the fields that a schedule leaves out, checked once and not for each schedule.
func (r *reader) defaults(v any) map[string]any {
	if v == nil {
		return nil
	}
	table, ok := v.(map[string]any)
	if !ok {
		r.problem("defaults", "defaults = %s: expected a [defaults] table", shown(v))
		return nil
	}
	r.currentNames("defaults", table)
	good, scratch := map[string]any{}, New("")
	for key, value := range table {
		if key == "name" {
			r.problem("defaults.name", "name cannot be set in [defaults]; each schedule needs its own name")
			continue
		}
		if r.set(scratch, "defaults", key, value) {
			good[key] = value
		}
	}
	r.onePayload("defaults", table)
	return good
}

// currentNames replaces the old names of options in a table with the current ones, so that either
// name in a schedule overrides either name in the defaults.
func (r *reader) currentNames(path string, table map[string]any) {
	for _, o := range options.In(options.Schedule) {
		old, given := table[o.OldName]
		if o.OldName == "" || !given {
			continue
		}
		delete(table, o.OldName)
		current, both := table[o.Name]
		switch _, err := readOption(o, old); {
		case err != nil:
			r.problem(join(path, o.OldName), "%s = %s: %v", o.OldName, shown(old), err)
		case !both:
			table[o.Name] = old
			r.file.places[join(path, o.Name)] = r.file.places.of(join(path, o.OldName))
		case !input.SameValue(o, fmt.Sprint(old), fmt.Sprint(current)):
			r.problem(join(path, o.OldName), "%s and %s are the same option but have different values; use only %[1]s", o.Name, o.OldName)
		}
	}
}

// payloadKeys are the forms of a payload.
var payloadKeys = []string{"payload", "payload_json", "payload_base64"}

// onePayload is said in one form, and tells whether it is.
func (r *reader) onePayload(path string, table map[string]any) (given bool) {
	for _, key := range payloadKeys {
		if _, here := table[key]; here && given {
			r.problem(join(path, key), "%s: only one of payload, payload_json and payload_base64 can be set", key)
		} else {
			given = given || here
		}
	}
	return given
}

func (r *reader) schedule(index int, v any, defaults map[string]any) {
	d := New("")
	d.file, d.index, d.Schedule.Group = r.file, index, r.file.Group
	table, ok := v.(map[string]any)
	if !ok {
		r.problem(d.path(), "schedule number %d is %s: expected a table", index+1, shown(v))
		return
	}
	r.currentNames(d.path(), table)
	sound := r.name(d, table)
	if r.onePayload(d.path(), table) {
		defaults = maps.Clone(defaults)
		maps.DeleteFunc(defaults, func(key string, _ any) bool { return slices.Contains(payloadKeys, key) })
	}
	for _, key := range slices.Sorted(maps.Keys(merged(defaults, table))) {
		if key == "name" {
			continue
		}
		if value, own := table[key]; own && !r.set(d, d.path(), key, withDefaults(key, value, defaults)) {
			sound = false
		} else if !own {
			_ = d.Set(key, defaults[key]) // it was checked
		}
	}
	if !sound {
		return // what seems to be missing may be what is wrong
	}
	for _, missing := range d.Missing() {
		if d.Schedule.Name == "" {
			r.problem(d.path(), "schedule number %d: %s", index+1, missing)
			continue
		}
		r.problem(d.path(), "schedule %s: %s", d.Schedule.Name, missing)
	}
	r.file.Definitions = append(r.file.Definitions, d)
}

// name of the schedule, which no other one has; false: it cannot be read.
func (r *reader) name(d *Definition, table map[string]any) bool {
	value, given := table["name"]
	if !given {
		return true
	}
	name, err := readText(value)
	if err != nil {
		r.problem(join(d.path(), "name"), "name = %s: %v", shown(value), err)
		return false
	}
	if first, known := r.named[name]; known && name != "" {
		r.problem(join(d.path(), "name"), "schedule %s is already defined on line %d", name, r.file.places.of("schedule."+strconv.Itoa(first)+".name").line)
	} else {
		r.named[name] = d.index
	}
	d.Schedule.Name = name
	return true
}

// set one field, and tell whether it could be.
func (r *reader) set(d *Definition, path, key string, value any) bool {
	known := slices.ContainsFunc(Fields, func(f Field) bool { return f.Key == key })
	switch {
	case key == "group":
		r.problem(join(path, key), "unknown key %q; set group at the top of the file, where it applies to all schedules", key)
		return false
	case !known:
		r.problem(join(path, key), "unknown key %q%s", key, suggestion(key))
		return false
	}
	if err := d.Set(key, value); err != nil {
		r.problem(join(path, key), "%s = %s: %v", key, shown(value), err)
		return false
	}
	return true
}

func merged(a, b map[string]any) map[string]any {
	out := map[string]any{}
	maps.Copy(out, a)
	maps.Copy(out, b)
	return out
}

// withDefaults adds the labels of the defaults to those of a schedule; every other value replaces the default.
func withDefaults(key string, value any, defaults map[string]any) any {
	own, isTable := value.(map[string]any)
	others, both := defaults[key].(map[string]any)
	if key != "labels" || !isTable || !both {
		return value
	}
	return merged(others, own)
}

// place in a file, from 1.
type place struct{ line, column int }

// places says where each key of a file stands, by its path: "group", "defaults.queue", "schedule.0.spec", and "schedule.0" for the table.
type places map[string]place

// findPlaces of a text that was read before, so that it is known to be TOML. What lies inside a value has no place of its own.
func findPlaces(text []byte) places {
	found := places{}
	tables := map[string]int{} // arrays of tables, and how many they have
	var p unstable.Parser
	p.Reset(text)
	at := ""
	for p.NextExpression() {
		e := p.Expression()
		if e.Kind != unstable.Table && e.Kind != unstable.ArrayTable && e.Kind != unstable.KeyValue {
			continue
		}
		path := ""
		if e.Kind == unstable.KeyValue {
			path = at
		}
		var first *unstable.Node
		keys := e.Key()
		for keys.Next() {
			key := keys.Node()
			if first == nil {
				first = key
			}
			path = join(path, string(key.Data))
			if n := tables[path]; n > 0 && (e.Kind == unstable.Table || !keys.IsLast()) {
				path = join(path, strconv.Itoa(n-1))
			}
		}
		if e.Kind == unstable.ArrayTable {
			tables[path]++
			path = join(path, strconv.Itoa(tables[path]-1))
		}
		if e.Kind != unstable.KeyValue {
			at = path
		}
		start := p.Shape(first.Raw).Start
		found.add(path, place{start.Line, start.Column})
	}
	return found
}

// add a path and, if they have none yet, the tables around it.
func (p places) add(path string, where place) {
	for {
		if _, known := p[path]; known {
			return
		}
		p[path] = where
		cut := strings.LastIndexByte(path, '.')
		if cut < 0 {
			return
		}
		path = path[:cut]
	}
}

// of a path, or of the nearest thing around it that has a place.
func (p places) of(path string) place {
	for {
		if where, known := p[path]; known {
			return where
		}
		cut := strings.LastIndexByte(path, '.')
		if cut < 0 {
			return place{}
		}
		path = path[:cut]
	}
}

func join(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}
