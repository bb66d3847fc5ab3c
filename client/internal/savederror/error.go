// Package savederror encodes an error so that its copy in another process has the same text, and
// matches the same calls of errors.Is and errors.As.
package savederror

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"reflect"
	"slices"
)

// maxBytes limits an encoded error.
const maxBytes = 16 << 10

// sentinels are decoded as themselves, because programs also compare them with ==.
var sentinels = []error{
	context.Canceled, context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF, os.ErrDeadlineExceeded,
	fs.ErrNotExist, fs.ErrExist, fs.ErrPermission, errors.ErrUnsupported,
}

// node is the stored form of one error in a tree of wrapped errors.
type node struct {
	Type    string          `json:"type"`
	Message string          `json:"message"`
	Fields  json.RawMessage `json:"fields,omitempty"`
	// Matches has the texts of the sentinels that the error's own Is method accepts.
	Matches   []string `json:"matches,omitempty"`
	Timeout   *bool    `json:"timeout,omitempty"`
	Temporary bool     `json:"temporary,omitempty"`
	Causes    []node   `json:"causes,omitempty"`
}

// Identity is the same for an error and its copy.
type Identity struct{ typeName, message string }

// Identify returns the identity of err itself, not of the errors that it wraps.
func Identify(err error) Identity {
	if c, ok := err.(interface{ stored() node }); ok {
		return Identity{c.stored().Type, c.stored().Message}
	}
	return Identity{typeName(reflect.TypeOf(err)), string([]rune(safely(err.Error)))} // as after JSON
}

// Causes returns the errors that err wraps directly.
func Causes(err error) (causes []error) {
	switch err := err.(type) { //nolint:errorlint // this is one step of a walk through the tree
	case interface{ Unwrap() error }:
		causes = []error{safely(err.Unwrap)}
	case interface{ Unwrap() []error }:
		causes = slices.Clone(safely(err.Unwrap))
	}
	return slices.DeleteFunc(causes, func(cause error) bool { return cause == nil })
}

// safely returns the zero value if an application's method panics, as it can on a partial copy.
func safely[T any](method func() T) T {
	defer func() { _ = recover() }()
	return method()
}

// Encode returns JSON of at most 16 KiB. To fit, it cuts texts, and omits large fields and causes.
func Encode(err error) []byte {
	for limit := maxBytes; ; limit = limit * 3 / 4 {
		e := encoder{maxValueBytes: limit, nodesLeft: limit / 4}
		if data, _ := json.Marshal(e.node(err)); len(data) <= maxBytes || limit == 0 {
			return data
		}
	}
}

type encoder struct{ maxValueBytes, nodesLeft int }

func (e *encoder) node(err error) node {
	var n node
	if c, ok := err.(interface{ stored() node }); ok {
		if n = c.stored(); len(n.Fields) > e.maxValueBytes {
			n.Fields = nil
		}
	} else {
		n = e.describe(err)
	}
	n.Message, n.Causes = n.Message[:min(len(n.Message), e.maxValueBytes)], nil
	for _, cause := range Causes(err) {
		if e.nodesLeft--; e.nodesLeft >= 0 {
			n.Causes = append(n.Causes, e.node(cause))
		}
	}
	return n
}

func (e *encoder) describe(err error) node {
	id := Identify(err)
	n := node{Type: id.typeName, Message: id.message, Fields: e.fields(reflect.ValueOf(err), maxDepth)}
	for _, sentinel := range sentinels {
		if accepts(err, sentinel) {
			n.Matches = append(n.Matches, sentinel.Error())
		}
	}
	if t, ok := err.(interface{ Timeout() bool }); ok {
		n.Timeout = new(safely(t.Timeout))
	}
	if t, ok := err.(interface{ Temporary() bool }); ok {
		n.Temporary = safely(t.Temporary)
	}
	return n
}

// accepts calls the Is method of err, if it has one.
func accepts(err any, target error) bool {
	matcher, ok := err.(interface{ Is(error) bool })
	return ok && safely(func() bool { return matcher.Is(target) })
}

// Decode returns a copy of an encoded error. Any other data becomes the text of an error.
func Decode(data []byte) error {
	var n node
	if json.Unmarshal(data, &n) != nil {
		n = node{Message: string(data)}
	}
	return n.decode()
}

func (n node) decode() error {
	for _, sentinel := range sentinels {
		if Identify(sentinel) == (Identity{n.Type, n.Message}) {
			return sentinel
		}
	}
	c := &copyError{node: n}
	for _, cause := range n.Causes {
		c.causes = append(c.causes, cause.decode())
	}
	if n.Timeout != nil {
		return netError{c}
	}
	return c
}

// copyError stands in for an error. A value of the original type could not match a sentinel, whose
// address differs in each process, and its text can depend on unexported fields.
type copyError struct {
	node   node
	causes []error
}

func (c *copyError) stored() node    { return c.node }
func (c *copyError) Error() string   { return c.node.Message }
func (c *copyError) Unwrap() []error { return c.causes }

func (c *copyError) Is(target error) bool {
	id := Identify(target)
	if id == Identify(c) || slices.Contains(c.node.Matches, id.message) {
		return true
	}
	t := errorTypes()[c.node.Type]
	return t != nil && accepts(c.build(t).Interface(), target)
}

func (c *copyError) As(target any) bool {
	into := reflect.ValueOf(target).Elem()
	t := into.Type()
	if typeName(t) != c.node.Type {
		t = errorTypes()[c.node.Type]
	}
	if t == nil {
		return false
	}
	if t.AssignableTo(into.Type()) {
		into.Set(c.build(t))
		return true
	}
	converter, ok := c.build(t).Interface().(interface{ As(any) bool })
	return ok && safely(func() bool { return converter.As(target) })
}

// build returns a value of the original type with the fields that were saved.
func (c *copyError) build(t reflect.Type) reflect.Value {
	value := reflect.New(t).Elem()
	if t.Kind() == reflect.Pointer {
		value.Set(reflect.New(t.Elem()))
	}
	c.fill(value, c.node.Fields)
	return value
}

// netError is the copy of an error with a Timeout method.
type netError struct{ *copyError }

func (e netError) Timeout() bool   { return *e.node.Timeout }
func (e netError) Temporary() bool { return e.node.Temporary }
