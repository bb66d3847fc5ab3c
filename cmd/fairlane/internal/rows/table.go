package rows

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
)

// maxDelimiters limits the memory that encoding/csv spends on the cells of one row.
const maxDelimiters = 200_000

// table reads CSV or TSV.
type table struct {
	options    Options
	csv        *csv.Reader
	limiter    rowLimiter
	skipped    int // lines before the first that csv reads
	headerLine int
	names      []string // "" for a column that must stay empty, or for the index
	keys       [][]byte // the names as JSON
	convert    []converter
	fields     []int // the columns of options.Fields

	mayLackIndexName bool // the header may start with the second column
	lacksIndexName   bool // it does
	hasIndex         bool // row numbers were left out
	mayBeList        bool // the header is somewhat like its values
}

// rowLimiter fails when too much was read since its counts were reset.
type rowLimiter struct {
	in                io.Reader
	delimiter         []byte
	bytes, delimiters int
}

func (l *rowLimiter) exceeded() error {
	switch {
	case l.bytes > maxRowBytes:
		return errLongRow
	case l.delimiters > maxDelimiters:
		return fmt.Errorf("the row has more than %d delimiters: check for an unclosed quote, or use JSON Lines", maxDelimiters)
	}
	return nil
}

func (l *rowLimiter) Read(p []byte) (int, error) {
	if err := l.exceeded(); err != nil {
		return 0, err
	}
	n, err := l.in.Read(p)
	l.bytes += n
	l.delimiters += bytes.Count(p[:n], l.delimiter)
	return n, err
}

func readTable(in *bufio.Reader, o Options, each func(Row) error) error {
	t := &table{options: o}
	err := t.open(in)
	if err == nil {
		err = t.readHeader()
	}
	if err == nil {
		err = t.readRows(each)
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (t *table) readRows(each func(Row) error) error {
	row := Row{Line: t.headerLine, Fields: make([]string, len(t.fields)), Delimiter: t.csv.Comma}
	for count, endsWithTotals := 0, false; ; count++ {
		cells, line, err := t.next(row.Line)
		if errors.Is(err, io.EOF) && endsWithTotals {
			return t.doubt(row.Line, "totals")
		}
		if errors.Is(err, io.EOF) {
			t.warn()
		}
		if err != nil {
			return err
		}
		if t.options.Format != "lines" {
			if cells, err = t.withoutIndex(cells, count == 0); err == nil {
				err = t.checkRow(cells)
			}
		}
		if err != nil {
			return errorAt(line, "%w", err)
		}
		if t.options.guessesHeader() {
			if count == 0 && !t.hasIndex && isUnits(cells) {
				return t.doubt(line, "units")
			}
			if count < sampleRows {
				if err := t.checkHeader(cells); err != nil {
					return err
				}
			}
			endsWithTotals = isTotals(cells)
		}
		row.Line = line
		if row.Payload, err = t.appendPayload(row.Payload[:0], cells); err != nil {
			return errorAt(line, "%w", err)
		}
		for i, column := range t.fields {
			row.Fields[i] = cells[column]
		}
		if err := each(row); err != nil {
			return errorAt(line, "%w", err)
		}
	}
}

// withoutIndex leaves out the row numbers that pandas and R write in a first column without a name.
// Any other value there is data, which checkRow rejects.
func (t *table) withoutIndex(cells []string, first bool) ([]string, error) {
	numbered := len(cells) > 1 && (t.names[0] == "" || t.mayLackIndexName) && rowNumber.MatchString(cells[0])
	if first {
		t.lacksIndexName = numbered && t.names[0] != "" && len(cells) == len(t.names)+1 && cells[len(cells)-1] != ""
	}
	switch {
	case t.lacksIndexName && (!numbered || len(cells) != len(t.names)+1):
		return nil, fmt.Errorf("expected a row number and %d cells, as in the first row", len(t.names))
	case t.lacksIndexName:
		cells, t.hasIndex = cells[1:], true
	case numbered && t.names[0] == "":
		cells[0], t.hasIndex = "", true
	}
	return cells, nil
}

func (t *table) warn() {
	if t.hasIndex {
		t.options.warn("column 1 has no name, so its row numbers are left out of the payloads. To keep them, name it in the header")
	}
	if t.options.guessesHeader() {
		t.warnOfList()
	}
}

// next returns the next row that is not empty. previous is the line of the row before it.
func (t *table) next(previous int) (cells []string, line int, err error) {
	for isBlank(cells) {
		t.limiter.bytes, t.limiter.delimiters = 0, 0
		if cells, err = t.csv.Read(); err != nil {
			return nil, 0, t.explain(err, previous+1)
		}
	}
	for i, cell := range slices.Backward(cells) {
		line, _ = t.csv.FieldPos(i)
		if err := checkText(t.skipped+line, cell); err != nil {
			return nil, 0, err
		}
	}
	// Text mode on Windows turns CRLF into CRCRLF.
	cells[len(cells)-1] = strings.TrimSuffix(cells[len(cells)-1], "\r")
	return cells, t.skipped + line, nil
}

func (t *table) explain(err error, line int) error {
	syntax, ok := errors.AsType[*csv.ParseError](err)
	hint := t.titleHint()
	if t.csv.Comma == '\t' {
		hint = plainHint + hint
	}
	switch {
	case errors.As(err, new(lineError)):
		return err
	case t.limiter.exceeded() != nil:
		return errorAt(line, "%w", t.limiter.exceeded())
	case !ok:
		return errorAt(line, "%w", err)
	case errors.Is(err, csv.ErrBareQuote):
		return errorAt(t.skipped+syntax.Line, `a cell contains a quote but does not start with one: write it as "a ""quoted"" word", with no space before it%s`, hint)
	}
	return errorAt(t.skipped+syntax.StartLine, `a quoted cell is not closed, or its closing quote is not followed by %q: write a quote inside a cell as ""%s`, t.csv.Comma, hint)
}

func (t *table) checkRow(cells []string) error {
	if len(cells) != len(t.names) {
		hint := t.titleHint()
		if len(t.names) == 1 && t.options.guessesHeader() {
			hint += ". For one value per line without a header, pass --format lines"
		} else if len(cells) == len(t.names)+1 {
			hint += ". If the first column has row names, add a name for it to the header"
		}
		return fmt.Errorf("the row has %d cells, but the header has %d: give every row the same columns, and quote cells that contain %q or a line break%s",
			len(cells), len(t.names), t.csv.Comma, hint)
	}
	repeated := true
	for i, name := range t.names {
		if name == "" && trim(cells[i]) != "" {
			return fmt.Errorf("column %d has a value but no name: name it in the header. Only row numbers in the first column need none%s", i+1, t.titleHint())
		}
		repeated = repeated && trim(cells[i]) == name
	}
	if repeated && t.headerLine == 0 {
		return errors.New("the row is a header: remove it, or omit --columns")
	}
	if repeated && t.options.guessesHeader() {
		return fmt.Errorf("the row repeats the header: remove it, or pass --header-line %d if it is data", t.headerLine)
	}
	if len(cells) == 1 && !t.options.describesTable() && strings.ContainsAny(cells[0], ";\t|") {
		return fmt.Errorf("the header has one column, but this row seems to have several: pass --delimiter , if it is one cell%s", t.titleHint())
	}
	return nil
}

// appendPayload appends an object, or the value itself for a list whose column has no name.
func (t *table) appendPayload(out []byte, cells []string) (_ []byte, err error) {
	if len(t.keys) == 0 {
		return appendString(out, cells[0]), nil
	}
	separator := byte('{')
	for i, name := range t.names {
		if name != "" {
			out = append(append(append(out, separator), t.keys[i]...), ':')
			if out, err = t.convert[i](out, cells[i]); err != nil {
				return nil, fmt.Errorf("the column %.60q has %.60q: %w", name, cells[i], err)
			}
			separator = ','
		}
	}
	return append(out, '}'), nil
}

// appendString encodes valid UTF-8 as a JSON string, without the allocations of json.Marshal.
func appendString(out []byte, text string) []byte {
	out = append(out, '"')
	for _, b := range []byte(text) {
		switch {
		case b == '"', b == '\\':
			out = append(out, '\\', b)
		case b == '\n':
			out = append(out, `\n`...)
		case b < ' ':
			out = fmt.Appendf(out, `\u%04x`, b)
		default:
			out = append(out, b)
		}
	}
	return append(out, '"')
}

// trim removes white space, invisible characters and the end-of-file mark of DOS from both ends.
func trim(cell string) string {
	return strings.TrimFunc(cell, func(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' || r == '\u200B' || r == '\x1A' })
}

func isBlank(cells []string) bool {
	return !slices.ContainsFunc(cells, func(cell string) bool { return trim(cell) != "" })
}
