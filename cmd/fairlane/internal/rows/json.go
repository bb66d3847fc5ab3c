package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// jsonReader finds where each value ends, and leaves its syntax to encoding/json. A json.Decoder
// neither counts lines nor limits the size of a value. Values are never re-encoded, so numbers keep
// every digit.
type jsonReader struct {
	in      *bufio.Reader
	options Options
	each    func(Row) error
	line    int
	source  []byte
	payload bytes.Buffer
}

// peek skips white space and returns the next byte without consuming it.
func (r *jsonReader) peek() (byte, error) {
	for {
		textfile.SkipBOM(r.in) // concatenated files have several
		b, err := r.in.ReadByte()
		switch {
		case err != nil:
			return 0, err
		case b == '\n':
			r.line++
		case b != ' ' && b != '\t' && b != '\r':
			return b, r.in.UnreadByte()
		}
	}
}

func (r *jsonReader) readLines() error {
	for count, previous := 0, 0; ; count++ {
		b, err := r.peek()
		switch {
		case errors.Is(err, io.EOF) && count == 1 && r.mayWrapRows():
			return errorAt(previous, "the input is a single JSON value, which may be one job or contain many. For one job, pass --format jsonl. "+
				"For an array of jobs, pass --format json; extract a nested array first, as in: jq .items")
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return errorAt(r.line, "%w", err)
		case r.line == previous:
			return errorAt(r.line, "unexpected %q after the value: JSON Lines has one value per line, without commas or comments", b)
		}
		if err := r.readValue(); err != nil {
			return err
		}
		previous = r.line
	}
}

func (r *jsonReader) mayWrapRows() bool {
	ext := r.options.extension()
	named := ext == ".jsonl" || ext == ".ndjson"
	return r.options.Format == "" && (r.source[0] == '[' || ext == ".json" || !named && bytes.Contains(r.payload.Bytes(), []byte(`":[`)))
}

// expect consumes the next byte if it is b. It is for use inside an array.
func (r *jsonReader) expect(b byte) (bool, error) {
	next, err := r.peek()
	switch {
	case errors.Is(err, io.EOF):
		return false, errorAt(r.line, "the JSON ends before the array's closing ]: the file may be truncated")
	case err != nil:
		return false, errorAt(r.line, "%w", err)
	case next != b:
		return false, nil
	}
	_, err = r.in.Discard(1)
	return true, err
}

func (r *jsonReader) readArray() error {
	separator, missing := byte('['), "expected a JSON array; for one value per line, pass --format jsonl"
	for closed := false; !closed; separator, missing = ',', "expected a comma or ] after the element" {
		found, err := r.expect(separator)
		if err != nil {
			return err
		}
		if !found {
			return errorAt(r.line, "%s", missing)
		}
		if closed, err = r.readElement(separator == '['); err != nil {
			return err
		}
	}
	_, err := r.peek()
	switch {
	case err == nil:
		return errorAt(r.line, "unexpected text after the end of the array: remove it, or pass --format jsonl if each array is one job")
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

func (r *jsonReader) readElement(first bool) (closed bool, err error) {
	if closed, err = r.expect(']'); closed && !first {
		return false, errorAt(r.line, "remove the comma before ']'")
	}
	if err != nil || closed {
		return closed, err
	}
	if err := r.readValue(); err != nil {
		return false, err
	}
	return r.expect(']')
}

// scan copies the next value to r.source.
func (r *jsonReader) scan() error {
	r.source = r.source[:0]
	depth, quoted, escaped := 0, false, false
	for len(r.source) <= maxRowBytes {
		b, err := r.in.ReadByte()
		switch {
		case err != nil:
			return err
		case escaped:
			escaped = false
		case quoted:
			quoted, escaped = b != '"', b == '\\'
		case depth <= 0 && len(r.source) > 0 && strings.IndexByte(",]{ \t\r\n", b) >= 0:
			return r.in.UnreadByte()
		case b == '"':
			quoted = true
		case b == '{', b == '[':
			depth++
		case b == '}', b == ']':
			depth--
		}
		r.source = append(r.source, b)
	}
	return errLongRow
}

func (r *jsonReader) readValue() error {
	line := r.line
	if err := r.scan(); err != nil && !errors.Is(err, io.EOF) {
		return errorAt(line, "%w", err)
	}
	r.line += bytes.Count(r.source, []byte("\n"))
	r.payload.Reset()
	if json.Compact(&r.payload, r.source) != nil || !utf8.Valid(r.source) {
		return syntaxError(line, r.source)
	}
	fields, err := jsonFields(r.payload.Bytes(), r.options.Fields)
	if err == nil {
		err = r.each(Row{Line: line, Payload: r.payload.Bytes(), Fields: fields})
	}
	if err != nil {
		return errorAt(line, "%w", err)
	}
	return nil
}

func syntaxError(line int, source []byte) error {
	if err := checkText(line, string(source)); err != nil {
		return err
	}
	_, err := input.JSON(source)
	cause, ok := errors.AsType[*textfile.Error](err)
	switch {
	case !ok:
		return errorAt(line, "invalid JSON: %.40q", source)
	case cause.Line > 1:
		return errorAt(line+cause.Line-1, "invalid JSON in the value that starts on line %d: %s", line, cause.Message)
	}
	return errorAt(line, "invalid JSON: %s", cause.Message)
}

// jsonFields returns top-level strings, and numbers as they are written.
func jsonFields(payload []byte, names []string) ([]string, error) {
	if len(names) == 0 {
		return nil, nil
	}
	var object map[string]json.RawMessage
	if json.Unmarshal(payload, &object) != nil {
		return nil, fmt.Errorf("expected an object with the field %q, but found %.40s", names[0], payload)
	}
	fields := make([]string, len(names))
	for i, name := range names {
		switch value := object[name]; {
		case value == nil:
			return nil, fmt.Errorf("the field %q is missing in %.80s", name, payload)
		case value[0] == '-', '0' <= value[0] && value[0] <= '9':
			fields[i] = string(value)
		case value[0] != '"', json.Unmarshal(value, &fields[i]) != nil:
			return nil, fmt.Errorf("the field %q is %.40s: expected a string or a number", name, value)
		}
	}
	return fields, nil
}
