package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// contents returns the struct type that a file is decoded into, with a field for each table and in
// it a field for each key. These are pointers, so that an omitted key differs from a zero value.
func contents() reflect.Type {
	field := func(name string, of reflect.Type) reflect.StructField {
		return reflect.StructField{Name: strings.ToUpper(name), Type: of, Tag: reflect.StructTag(`toml:"` + name + `"`)}
	}
	order := []string{"node", "tls", "gossip", "backup", "log", "client", "worker"} // for error messages
	keys := map[string][]reflect.StructField{}
	for _, s := range All() {
		table, name, _ := strings.Cut(s.Key, ".")
		keys[table] = append(keys[table], field(name, reflect.PointerTo(cmp.Or(s.Type, reflect.TypeFor[string]()))))
		if !slices.Contains(order, table) {
			order = append(order, table)
		}
	}
	var tables []reflect.StructField
	for _, table := range order {
		tables = append(tables, field(table, reflect.StructOf(keys[table])))
	}
	return reflect.StructOf(tables)
}

// File is a configuration file that was read and found free of unknown keys. Its values are kept as the text that the
// flag of the same meaning would take. A nil *File has no values.
type File struct {
	Path   string
	values map[string]string
}

// FileError is a configuration file that says something it may not say, with the place where it does.
type FileError struct {
	Path         string
	Line, Column int // from 1; 0: the file as a whole
	Message      string
}

func (e *FileError) Error() string {
	if e.Line == 0 {
		return fmt.Sprintf("%s: %s", e.Path, e.Message)
	}
	return fmt.Sprintf("%s:%d:%d: %s", e.Path, e.Line, e.Column, e.Message)
}

// ReadError returns the *FileError for a file that could not be read.
func ReadError(path string, err error) error {
	if large, ok := errors.AsType[*textfile.TooLargeError](err); ok {
		err = &textfile.TooLargeError{Name: "the file", Limit: large.Limit}
	}
	return &FileError{Path: path, Message: err.Error()}
}

var fileLimit = textfile.Limit{Bytes: 1 << 20, Remedy: "it is not a configuration file, so check the path"}

// ReadFile reads a TOML file strictly: an unknown key is an error that names its line and the known key it resembles.
func ReadFile(path string) (*File, error) {
	text, err := fileLimit.ReadFile(path)
	if err != nil {
		return nil, ReadError(path, err)
	}
	return parse(path, text)
}

func parse(path string, raw []byte) (*File, error) {
	c := reflect.New(contents())
	if err := Unmarshal(path, raw, c.Interface(), unknownKey); err != nil {
		return nil, err
	}
	f := &File{Path: path, values: map[string]string{}}
	walk(c.Elem(), "", func(key string, v reflect.Value) {
		if !v.IsNil() {
			f.values[key] = asFlag(v.Elem())
		}
	})
	return f, nil
}

// Value of a key such as "node.listen", as the text its flag takes, and whether the file has it.
func (f *File) Value(key string) (string, bool) {
	if f == nil {
		return "", false
	}
	v, ok := f.values[key]
	return v, ok
}

// Keys that a file may have, grouped by table.
func Keys() []string {
	var keys []string
	walk(reflect.Zero(contents()), "", func(key string, _ reflect.Value) { keys = append(keys, key) })
	return keys
}

func walk(v reflect.Value, prefix string, visit func(key string, v reflect.Value)) {
	for i := range v.NumField() {
		key := prefix + v.Type().Field(i).Tag.Get("toml")
		if v.Field(i).Kind() == reflect.Struct {
			walk(v.Field(i), key+".", visit)
			continue
		}
		visit(key, v.Field(i))
	}
}

func asFlag(v reflect.Value) string {
	if list, ok := v.Interface().([]string); ok {
		return strings.Join(list, ",")
	}
	return fmt.Sprint(v.Interface())
}

func unknownKey(key string) string {
	table, name, _ := strings.Cut(key, ".")
	name = strings.TrimPrefix(strings.TrimLeft(strings.ToLower(name), "-"), "fairlane_") // as a flag or a variable has it
	if near, ok := Nearest(strings.TrimSuffix(table+"."+name, "."), Keys()); ok {
		return fmt.Sprintf("unknown key %q; did you mean %q?", key, near)
	}
	return fmt.Sprintf("unknown key %q; valid keys are %s", key, strings.Join(Keys(), ", "))
}

// Decode text that was read from path. The error is a *FileError.
func Decode(path string, raw []byte) ([]byte, error) {
	text, err := textfile.Decode(raw)
	if bad, ok := errors.AsType[*textfile.Error](err); ok {
		return nil, &FileError{Path: path, Line: bad.Line, Column: bad.Column, Message: bad.Message}
	}
	if !bytes.Contains(text, []byte("\n")) {
		text = bytes.ReplaceAll(text, []byte("\u2028"), []byte("\n")) // else a comment goes on to the end of the file
	}
	return text, err
}

// Unmarshal TOML strictly. unknown words the error of a key that the value has no place for. The error is a *FileError.
func Unmarshal(path string, raw []byte, value any, unknown func(key string) string) error {
	text, err := Decode(path, raw)
	if err != nil {
		return err
	}
	var contents map[string]any
	if err := toml.Unmarshal(text, &contents); err != nil {
		return SyntaxError(path, text, err)
	}
	text, contents = quoteDates(text), nil
	err = decodeStrictly(text, value)
	if missing, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		first := &missing.Errors[0]
		line, column := first.Position()
		return &FileError{Path: path, Line: line, Column: column, Message: unknown(strings.Join(first.Key(), "."))}
	}
	if err == nil {
		return nil
	}
	out := SyntaxError(path, text, err)
	if toml.Unmarshal(text, &contents) == nil {
		if wrong := mistyped(reflect.TypeOf(value), contents, ""); wrong != "" {
			out.Message = wrong
		}
	}
	return out
}

// decodeStrictly also returns an error where go-toml panics, as for a table in place of a string.
func decodeStrictly(text []byte, value any) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("a value has the wrong type: %v", cause)
		}
	}()
	return toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields().Decode(value)
}

// mistyped finds the first value that is not of the kind that its place takes, and says what would be right.
func mistyped(place reflect.Type, value any, key string) string {
	want := ""
	switch place.Kind() {
	case reflect.Pointer:
		return mistyped(place.Elem(), value, key)
	case reflect.Struct:
		table, ok := value.(map[string]any)
		if !ok {
			return fmt.Sprintf("%s is a table: declare it once, as [%s]", key, key)
		}
		for i := range place.NumField() {
			for name, inner := range table {
				if tag := place.Field(i).Tag.Get("toml"); strings.EqualFold(name, tag) {
					if wrong := mistyped(place.Field(i).Type, inner, strings.TrimPrefix(key+"."+tag, ".")); wrong != "" {
						return wrong
					}
				}
			}
		}
	case reflect.Map:
		return mistypedTable(place.Elem(), value, key)
	case reflect.String:
		if _, ok := value.(string); !ok {
			want = "a string in quotes"
		}
	case reflect.Bool:
		if _, ok := value.(bool); !ok {
			want = "true or false without quotes"
		}
	case reflect.Int64:
		if _, ok := value.(int64); !ok {
			want = "a whole number without quotes"
		}
	case reflect.Slice:
		list, ok := value.([]any)
		if place.Elem().Kind() == reflect.Struct {
			if !ok {
				return fmt.Sprintf("%s is a list of tables: start each with [[%s]]", key, key)
			}
			for _, one := range list {
				if wrong := mistyped(place.Elem(), one, key); wrong != "" {
					return wrong
				}
			}
			return ""
		}
		if !ok || slices.ContainsFunc(list, func(one any) bool { return mistyped(place.Elem(), one, key) != "" }) {
			want = `a list such as ["a", "b"]`
		}
	}
	if want == "" {
		return ""
	}
	return fmt.Sprintf("%s: expected %s", key, want)
}

// mistypedTable is mistyped for a table whose keys are chosen by the user.
func mistypedTable(place reflect.Type, value any, key string) string {
	table, ok := value.(map[string]any)
	if !ok {
		return fmt.Sprintf("%s is a table: declare it once, as [%s]", key, key)
	}
	for _, name := range slices.Sorted(maps.Keys(table)) {
		if wrong := mistyped(place, table[name], key+"."+name); wrong != "" {
			return wrong
		}
	}
	return ""
}

// mistakes that people make in TOML who know other formats, by the line that the parser refuses.
var mistakes = []struct {
	line  *regexp.Regexp
	cause string
}{
	{regexp.MustCompile(`^\s*(//|;|--|/\*|rem )`), "comments start with #"},
	{regexp.MustCompile(`^\s*[\w."'-]+\s*:`), "use = between a key and its value, not a colon"},
	{regexp.MustCompile(`^\s*(\[[^\]]*|[\w.]+\]|\[\[[^\]]*\])\s*$`), "a table name needs both brackets, such as [node]"},
	{regexp.MustCompile(`(?i)=\s*(true|yes|on|false|no|off)\b`), "use true or false, in lowercase and without quotes"},
	{regexp.MustCompile(`(["'\]}]|=\s*[\w.]+)\s*[,;]\s*(#.*)?$`), "remove the text after the value"},
	{regexp.MustCompile(`=\s*"[^"]*\\`), `a backslash in double quotes starts an escape sequence: use single quotes, such as 'C:\fairlane'`},
	{regexp.MustCompile(`=\s*\d{4}-\d\d-\d\d[ T]\d\d:\d\d([^:\d]|$)`), "include the seconds, such as 2027-01-31T09:00:00"},
	{regexp.MustCompile(`=\s*0\d`), "a number cannot have a leading zero"},
	{regexp.MustCompile(`=\s*\[?\s*[^\s"'\[\]{#]`), `strings must be in quotes, such as key = "value"`},
	{regexp.MustCompile(`=\s*(#.*)?$`), "the value is missing"},
	{regexp.MustCompile(`=\s*("[^"]*|'[^']*)$`), "the closing quote is missing"},
	{regexp.MustCompile(`=\s*\[.*["']\s+["']`), "a comma is missing between two values"},
	{regexp.MustCompile(`^[^=]*$`), `expected key = "value", a table such as [node], or a comment that starts with #`},
}

// listLeftOpen matches a text that ends within a list.
var listLeftOpen = regexp.MustCompile(`=\s*\[[^\]]*$`)

// SyntaxError is the error of the TOML parser with its place and, where that is known, the cause in place of its words.
func SyntaxError(path string, text []byte, err error) *FileError {
	out := &FileError{Path: path, Message: strings.TrimPrefix(err.Error(), "toml: ")}
	bad, ok := errors.AsType[*toml.DecodeError](err)
	if !ok {
		return out
	}
	out.Line, out.Column = bad.Position()
	if cause := textfile.Cause(text, out.Line); cause != nil {
		out.Column, out.Message = cause.Column, cause.Message
		return out
	}
	if open := listLeftOpen.Match(bytes.Join(bytes.SplitAfter(text, []byte("\n"))[:out.Line-1], nil)); open {
		out.Message += ": the list is missing a comma between two values, or its closing ]"
		return out
	}
	for _, m := range mistakes {
		if m.line.Match(textfile.Line(text, out.Line)) {
			out.Message += ": " + m.cause
			break
		}
	}
	return out
}
