// Package rows reads CSV, TSV, lists, JSON Lines and JSON arrays as a stream of JSON payloads, in
// bounded memory. It rejects ambiguous input with the line and the cause. Its errors name the flags of
// "fairlane enqueue".
package rows

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// maxRowBytes limits the source text of a row, which can be larger than its payload.
const maxRowBytes = 4 << 20

var errLongRow = errors.New("the row is too long, and a payload is limited to 1 MiB: check for an unclosed quote or bracket")

// Options describe the input. Whatever is left unset is detected.
type Options struct {
	Name       string // of the file; its extension is a hint
	Format     string // csv, tsv, plain-tsv, lines, jsonl or json
	Delimiter  rune
	HeaderLine int      // the lines above it are ignored
	Columns    []string // the names for a table that has no header
	Fields     []string // the columns or top-level keys to return in Row.Fields
	// Types has the types of the columns that are not strings, by name.
	Types map[string]string
	// Warn is told of a guess that leaves something out of the payloads. It can be nil.
	Warn func(string)
}

// ParseDelimiter reads the value of --delimiter. It returns 0 for empty text.
func ParseDelimiter(text string) (rune, error) {
	switch letters := []rune(text); {
	case text == "":
		return 0, nil
	case text == "tab", text == `\t`:
		return '\t', nil
	case len(letters) > 1, strings.ContainsAny(text, "\"\r\n"):
		return 0, fmt.Errorf("--delimiter %q: expected tab, or one character other than a quote or a line break", text)
	default:
		return letters[0], nil
	}
}

// Row is one row or element. Its slices are valid only during the call that receives it.
type Row struct {
	Line      int // where it starts, from 1
	Payload   []byte
	Fields    []string
	Delimiter rune // of a table; 0 for JSON
}

// Read calls each for every row, in order, and adds the line to an error that it returns. A later
// error can mean that earlier rows were misread, so use them only after Read has returned nil.
func Read(in io.Reader, o Options, each func(Row) error) error {
	text, err := textfile.NewReader(in)
	if err != nil {
		return err
	}
	head, _ := text.Peek(textfile.PeekBytes)
	if bytes.IndexByte(head, 0) >= 0 {
		return checkText(1, string(head))
	}
	head = bytes.TrimSpace(head)
	switch format := o.detect(head); {
	case format == "plain-tsv" && o.Delimiter != 0 && o.Delimiter != '\t':
		return errors.New("--format plain-tsv and --delimiter cannot be used together")
	case format == "lines" && (o.Delimiter != 0 || o.HeaderLine != 0 || len(o.Columns) > 1):
		return errors.New("--format lines has one column and no header: omit --delimiter and --header-line, and pass at most one name with --columns")
	case format == "lines" && len(o.Columns) == 0 && len(o.Fields)+len(o.Types) > 0:
		return errors.New("with --format lines, name the column with --columns before you refer to it")
	case format == "csv", format == "tsv", format == "plain-tsv", format == "lines":
		return readTable(text, o, each)
	case format != "json" && format != "jsonl":
		return fmt.Errorf("--format %q: expected csv, tsv, plain-tsv, lines, jsonl or json", format)
	case o.describesTable(), len(o.Types) > 0:
		return errors.New("--delimiter, --header-line, --columns and --types apply only to CSV and TSV")
	default:
		r := &jsonReader{in: text, options: o, each: each, line: 1}
		if format == "json" {
			return r.readArray()
		}
		return r.readLines()
	}
}

func (o Options) extension() string { return strings.ToLower(filepath.Ext(o.Name)) }

func (o Options) describesTable() bool {
	return o.Delimiter != 0 || o.HeaderLine != 0 || len(o.Columns) > 0
}

func (o Options) detect(head []byte) string {
	switch ext := o.extension(); {
	case o.Format != "":
		return o.Format
	case ext == ".jsonl", ext == ".ndjson":
		return "jsonl"
	case ext == ".csv", ext == ".tsv", o.describesTable():
		return "csv"
	case bytes.HasPrefix(head, []byte("[")):
		return "json"
	case ext == ".json", bytes.HasPrefix(head, []byte("{")):
		return "jsonl"
	}
	return "csv"
}

func (o Options) warn(format string, args ...any) {
	if o.Warn != nil {
		o.Warn(fmt.Sprintf(format, args...))
	}
}

func errorAt(line int, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", line, fmt.Errorf(format, args...))
}

// checkText rejects NUL bytes and invalid UTF-8 in text that starts at the given line.
func checkText(line int, text string) error {
	if utf8.ValidString(text) && strings.IndexByte(text, 0) < 0 {
		return nil
	}
	for i, r := range text {
		switch {
		case r == '\n':
			line++
		case r == 0:
			return errorAt(line, "found a NUL byte, so the file is binary or mixes encodings: save it as UTF-8 text")
		case r == utf8.RuneError && !strings.HasPrefix(text[i:], "\uFFFD"):
			return errorAt(line, "the byte 0x%02X is not valid UTF-8. The file probably uses a legacy code page such as Windows-1252: save it as UTF-8", text[i])
		}
	}
	return nil
}
