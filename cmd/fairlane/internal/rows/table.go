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
	names      []string // "" for a column that must stay empty
	keys       [][]byte // the names as JSON
	fields     []int    // the columns of options.Fields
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
	row := Row{Line: t.headerLine, Fields: make([]string, len(t.fields))}
	for endsWithTotals := false; ; {
		cells, line, err := t.next(row.Line)
		if errors.Is(err, io.EOF) && endsWithTotals {
			return t.doubt(row.Line, "totals")
		}
		if err != nil {
			return err
		}
		if err := t.checkRow(cells); err != nil {
			return errorAt(line, "%w", err)
		}
		if t.options.guessesHeader() {
			if row.Line == t.headerLine && isUnits(cells) {
				return t.doubt(line, "units")
			}
			endsWithTotals = isTotals(cells)
		}
		row.Line, row.Payload = line, t.appendObject(row.Payload[:0], cells)
		for i, column := range t.fields {
			row.Fields[i] = cells[column]
		}
		if err := each(row); err != nil {
			return errorAt(line, "%w", err)
		}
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
	switch {
	case t.limiter.exceeded() != nil:
		return errorAt(line, "%w", t.limiter.exceeded())
	case !ok:
		return errorAt(line, "%w", err)
	case errors.Is(err, csv.ErrBareQuote):
		return errorAt(t.skipped+syntax.Line, `a cell contains a quote but does not start with one: write it as "a ""quoted"" word", with no space before it%s`, t.titleHint())
	}
	return errorAt(t.skipped+syntax.StartLine, `a quoted cell is not closed, or its closing quote is not followed by %q: write a quote inside a cell as ""%s`, t.csv.Comma, t.titleHint())
}

func (t *table) checkRow(cells []string) error {
	if len(cells) != len(t.names) {
		return fmt.Errorf("the row has %d cells, but the header has %d: give every row the same columns, and quote cells that contain %q or a line break%s",
			len(cells), len(t.names), t.csv.Comma, t.titleHint())
	}
	repeated := true
	for i, name := range t.names {
		if name == "" && trim(cells[i]) != "" {
			return fmt.Errorf("column %d has a value but no name: name it in the header%s", i+1, t.titleHint())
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

func (t *table) appendObject(out []byte, cells []string) []byte {
	separator := byte('{')
	for i, name := range t.names {
		if name != "" {
			out = append(append(append(out, separator), t.keys[i]...), ':')
			out, separator = appendString(out, cells[i]), ','
		}
	}
	return append(out, '}')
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
