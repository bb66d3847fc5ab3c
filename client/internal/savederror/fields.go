package savederror

import (
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"time"
)

// maxDepth limits how many pointers and structs lead to a saved field.
const maxDepth = 8

var (
	errorType = reflect.TypeFor[error]()
	timeType  = reflect.TypeFor[time.Time]()
)

// fields encodes the exported data in v, or returns nil. It ignores JSON tags, because errors often
// hide fields such as a status code with them.
func (e *encoder) fields(v reflect.Value, depth int) json.RawMessage {
	var plain any
	switch t := v.Type(); {
	case depth == 0 || t == reflect.TypeFor[http.Header](): // headers and requests have credentials
		return nil
	case t == reflect.TypeFor[http.Request]():
		plain = struct{}{}
	case t.Kind() == reflect.Pointer && !v.IsNil():
		return e.fields(v.Elem(), depth-1)
	case t.Kind() == reflect.Struct && t != timeType:
		return e.structFields(v, depth-1)
	case !v.CanInterface():
		return nil
	case t == errorType && !v.IsNil():
		text := Identify(v.Interface().(error)).message
		plain = text[:min(len(text), e.maxValueBytes/8)] // enough to find it among the causes
	case t.Kind() == reflect.Interface && t.NumMethod() > 0:
		return nil
	default:
		plain = v.Interface()
	}
	return safely(func() json.RawMessage {
		if data, err := json.Marshal(plain); err == nil && len(data) <= e.maxValueBytes {
			return data
		}
		return nil
	})
}

func (e *encoder) structFields(v reflect.Value, depth int) json.RawMessage {
	fields := map[string]json.RawMessage{}
	for field, value := range v.Fields() {
		if !field.IsExported() && !field.Anonymous || value.IsZero() {
			continue
		}
		if data := e.fields(value, depth); data != nil {
			fields[field.Name] = data
		}
	}
	data, _ := json.Marshal(fields)
	return data
}

// fill reverses fields. A field whose type has changed stays zero.
func (c *copyError) fill(v reflect.Value, data json.RawMessage) {
	switch t := v.Type(); {
	case data == nil:
	case t.Kind() == reflect.Struct && t != timeType:
		var fields map[string]json.RawMessage
		_ = json.Unmarshal(data, &fields)
		for field, value := range v.Fields() {
			c.fill(value, fields[field.Name])
		}
	case !v.CanSet():
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		c.fill(v.Elem(), data)
	case t == errorType:
		var text string
		_ = json.Unmarshal(data, &text)
		v.Set(reflect.ValueOf(c.cause(text)))
	default:
		_ = json.Unmarshal(data, v.Addr().Interface())
	}
}

// cause returns the error for a field whose error began with this text.
func (c *copyError) cause(text string) error {
	for _, cause := range c.causes {
		if strings.HasPrefix(cause.Error(), strings.TrimRight(text, "\uFFFD")) {
			return cause
		}
	}
	return errors.New(text)
}
