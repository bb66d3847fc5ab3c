package fairlane

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// encoding/json changes two kinds of values without an error: it replaces invalid UTF-8, and it
// rounds large integers that it decodes into an interface. A scan of the text rules both out for
// most values, so reflection is needed only for the others.

var errNotUTF8 = errors.New("a string is not valid UTF-8; use []byte or Raw for binary data, or strings.ToValidUTF8 for text")

// marshal is json.Marshal, except that it returns errNotUTF8 with the text of a value that has
// invalid UTF-8.
func marshal(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(text) || bytes.Contains(text, []byte(`\ufffd`)) && hasInvalidText(reflect.ValueOf(value)) {
		return text, errNotUTF8
	}
	return text, nil
}

// hasInvalidText reports whether a value that encodes without an error, and so has no cycle,
// contains a string with invalid UTF-8.
func hasInvalidText(v reflect.Value) bool {
	if !v.IsValid() || implements[json.Marshaler](v) || implements[encoding.TextMarshaler](v) {
		return false
	}
	switch v.Kind() {
	case reflect.String:
		return !utf8.ValidString(v.String())
	case reflect.Pointer, reflect.Interface:
		return hasInvalidText(v.Elem())
	case reflect.Struct:
		for field, value := range v.Fields() {
			if inJSON(field) && hasInvalidText(value) {
				return true
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 && v.Kind() != reflect.Map {
			return false
		}
		for key, element := range v.Seq2() {
			if hasInvalidText(key) || hasInvalidText(element) {
				return true
			}
		}
	}
	return false
}

// implements reports whether encoding/json finds the methods of I on v.
func implements[I any](v reflect.Value) bool {
	i := reflect.TypeFor[I]()
	return v.Type().Implements(i) || v.CanAddr() && reflect.PointerTo(v.Type()).Implements(i)
}

func inJSON(field reflect.StructField) bool {
	embedded := field.Type
	if embedded.Kind() == reflect.Pointer {
		embedded = embedded.Elem()
	}
	return (field.IsExported() || field.Anonymous && embedded.Kind() == reflect.Struct) && field.Tag.Get("json") != "-"
}

// maxExactInteger is the largest integer that no other one rounds to as a float64.
const maxExactInteger = 1<<53 - 1

// unmarshal is json.Unmarshal, except that it rejects invalid UTF-8, and that an integer beyond
// 2^53 in an interface becomes a json.Number.
func unmarshal[T any](text []byte, out *T) error {
	if err := json.Unmarshal(text, out); err != nil {
		return err
	}
	if !utf8.Valid(text) {
		return errNotUTF8
	}
	if !hasLongInteger(text) || !decodesIntoInterface(reflect.TypeFor[T]()) {
		return nil
	}
	*out = *new(T)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(out); err != nil {
		return err
	}
	restoreFloats(reflect.ValueOf(out))
	return nil
}

// hasLongInteger reports whether the text has 16 digits in a row, as every integer beyond 2^53 does.
func hasLongInteger(text []byte) bool {
	const digits = 16
	// Any such run covers one of the positions that this loop visits.
	for i := digits - 1; i < len(text); i += digits {
		from, to := i, i
		for ; to < len(text) && isDigit(text[to]); to++ {
		}
		for ; to > i && from > 0 && isDigit(text[from-1]); from-- {
		}
		if to-from >= digits {
			return true
		}
	}
	return false
}

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

var interfaceTypes sync.Map // reflect.Type to the result of hasInterface

func decodesIntoInterface(t reflect.Type) bool {
	has, known := interfaceTypes.Load(t)
	if !known {
		has, _ = interfaceTypes.LoadOrStore(t, hasInterface(t, map[reflect.Type]bool{}))
	}
	return has.(bool)
}

func hasInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Interface:
		return true
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return hasInterface(t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			if inJSON(field) && hasInterface(field.Type, seen) {
				return true
			}
		}
	}
	return false
}

// restoreFloats turns each json.Number in an interface back into the float64 that programs expect,
// unless that would change an integer.
func restoreFloats(v reflect.Value) {
	if !v.IsValid() || implements[json.Unmarshaler](v) || implements[encoding.TextUnmarshaler](v) {
		return
	}
	switch v.Kind() {
	case reflect.Interface:
		if number, ok := reflect.TypeAssert[json.Number](v); !ok {
			restoreFloats(v.Elem())
		} else if f, ok := asFloat(string(number)); ok {
			v.Set(reflect.ValueOf(f))
		}
	case reflect.Pointer:
		restoreFloats(v.Elem())
	case reflect.Struct:
		for field, value := range v.Fields() {
			if inJSON(field) {
				restoreFloats(value)
			}
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			restoreFloats(v.Index(i))
		}
	case reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem() // a map's elements cannot be set in place
		for key, old := range v.Seq2() {
			element.Set(old)
			restoreFloats(element)
			v.SetMapIndex(key, element)
		}
	}
}

// asFloat returns a JSON number as a float64, or false if it is an integer that must keep its digits.
func asFloat(number string) (float64, bool) {
	f, err := strconv.ParseFloat(number, 64)
	switch {
	case err != nil:
		return 0, false
	case strings.ContainsAny(number, ".eE") || -maxExactInteger <= f && f <= maxExactInteger:
		return f, true
	}
	// Go writes floats below 1e21 like integers. Those beyond 64 bits cannot be an int64 or a uint64.
	return f, (f > 1<<64 || f < -(1<<63)) && strconv.FormatFloat(f, 'f', -1, 64) == number
}
