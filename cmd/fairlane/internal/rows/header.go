package rows

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

var (
	// sepLine is how a file tells Excel its delimiter.
	sepLine = regexp.MustCompile(`^(?i)"?sep=([^\r\n"])"?[,;\t ]*\r*\n`)
	// quotedText matches a quoted cell, or a part of one between doubled quotes.
	quotedText = regexp.MustCompile(`"[^"]*"`)
	// dataCell matches numbers, dates, email addresses and URLs.
	dataCell = regexp.MustCompile(`^[-+]?\d[-\d.,:/ TZ]*$|^\S+@\S+\.\w+$|^\w+://`)
	// unitCell matches (kg) and [ms].
	unitCell = regexp.MustCompile(`^[(\[][^\d"()\[\]]{1,12}[)\]]$`)
	// quotedIndex matches what R's write.table writes: a quoted header, and a quoted row number.
	quotedIndex = regexp.MustCompile(`^"[^\n]+"\r*\n"\d+"`)
	rowNumber   = regexp.MustCompile(`^\d+$`)
	// otherSyntax matches the start of a comment, JSON, markup, a quoted email or a Markdown table.
	otherSyntax = regexp.MustCompile("^(# ?[^,;\t]|//|[{<>|'“]|```|\\[\\s*[{\"\\[])")
)

// open skips the lines above the header and chooses the delimiter.
func (t *table) open(in *bufio.Reader) error {
	o := &t.options
	if o.Format == "lines" {
		t.startCSV(in, ',', plainValues)
		return nil
	}
	head, _ := in.Peek(textfile.PeekBytes)
	skip := o.HeaderLine - 1
	if sep := sepLine.FindSubmatch(head); sep != nil {
		o.Delimiter, skip = cmp.Or(o.Delimiter, bytes.Runes(sep[1])[0]), max(skip, 1)
	}
	for t.skipped < skip {
		if _, err := in.ReadSlice('\n'); err == nil {
			t.skipped++
		} else if !errors.Is(err, bufio.ErrBufferFull) {
			return err
		}
	}
	head, _ = in.Peek(textfile.PeekBytes)
	start := bytes.TrimLeft(head, " \r\n")
	line := t.skipped + 1 + bytes.Count(head[:len(head)-len(start)], []byte("\n"))
	if o.guessesHeader() && otherSyntax.Match(start) {
		return errorAt(line, "%.40q looks like a comment, JSON, markup or a wrong kind of quote, not a CSV header: pass --format for JSON or for one value per line, or --header-line with the line of the header", textfile.Line(start, 1))
	}
	unquoted := quotedText.ReplaceAll(start, []byte(`"`))
	delimiter, err := o.chooseDelimiter(string(textfile.Line(unquoted, 1)))
	if err != nil {
		return errorAt(line, "%w", err)
	}
	switch {
	case o.Format == "plain-tsv":
		t.startCSV(in, delimiter, plainCells)
	case delimiter == '\t':
		t.startCSV(in, delimiter, undecided)
	default:
		t.startCSV(in, delimiter, quoted)
	}
	t.mayLackIndexName = quotedIndex.Match(start)
	if header, rest, _ := bytes.Cut(unquoted, []byte("\n")); isSpaced(header, delimiter) {
		t.csv.TrimLeadingSpace = isSpaced(textfile.Line(bytes.TrimLeft(rest, "\r\n"), 1), delimiter)
		if !t.csv.TrimLeadingSpace && !o.describesTable() {
			return errorAt(line, "this line has a space after every %q, unlike the next: remove the spaces. To keep them in the cells, or to skip a title, pass --header-line with the line of the header", delimiter)
		}
	}
	return nil
}

func (t *table) startCSV(in *bufio.Reader, delimiter rune, mode quoting) {
	t.limiter = rowLimiter{in: &quoter{in: in, mode: mode, line: t.skipped}, delimiter: []byte(string(delimiter))}
	t.csv = csv.NewReader(&t.limiter)
	t.csv.Comma, t.csv.FieldsPerRecord, t.csv.ReuseRecord = delimiter, -1, true
}

// isSpaced reports whether a line is written as "a, b, c". A quoted cell needs no space.
func isSpaced(line []byte, delimiter rune) bool {
	count := func(next string) int { return bytes.Count(line, []byte(string(delimiter)+next)) }
	return delimiter != '\t' && count(" ") > 0 && count("") == count(" ")+count(`"`)
}

func (o Options) chooseDelimiter(header string) (rune, error) {
	found := slices.DeleteFunc([]rune("\t,;|"), func(r rune) bool { return !strings.ContainsRune(header, r) })
	switch {
	case o.Delimiter != 0:
		return o.Delimiter, nil
	case o.Format == "tsv", o.Format == "plain-tsv", o.Format == "" && o.extension() == ".tsv" && (len(found) == 0 || found[0] == '\t'):
		return '\t', nil
	case len(o.Columns) == 1, len(found) == 0:
		return ',', nil
	case len(found) > 1:
		return 0, fmt.Errorf("the delimiter could be %q or %q: choose one with --delimiter", found[0], found[1])
	}
	return found[0], nil
}

func (t *table) readHeader() (err error) {
	names := t.options.Columns
	if len(names) == 0 && t.options.Format == "lines" {
		return nil
	}
	if len(names) == 0 {
		if names, t.headerLine, err = t.next(t.skipped); err != nil {
			return err
		}
	}
	if err = t.setNames(names); err == nil {
		return t.setTypes()
	}
	if t.headerLine == 0 {
		return fmt.Errorf("--columns: %w", err)
	}
	return errorAt(t.headerLine, "%w", err)
}

func (t *table) setNames(names []string) error {
	if isBlank(names) {
		return errors.New("no column has a name")
	}
	guessed := t.options.guessesHeader()
	columns := map[string]int{}
	for i, name := range names {
		name = trim(name)
		if guessed && (dataCell.MatchString(name) || len(names) == 1 && strings.Contains(name, " ")) {
			return fmt.Errorf("%.60q looks like a title or data, not a column name: %s", name, headerRemedy(len(names)))
		}
		if first, ok := columns[name]; ok && name != "" {
			return fmt.Errorf("columns %d and %d are both named %.60q: rename one", first+1, i+1, name)
		}
		columns[name] = i
		t.names, t.keys = append(t.names, name), append(t.keys, appendString(nil, name))
	}
	for _, name := range t.options.Fields {
		column, ok := columns[name]
		if !ok {
			return fmt.Errorf("there is no column %q among %.60q%s", name, t.names[:min(30, len(names))], t.titleHint())
		}
		t.fields = append(t.fields, column)
	}
	return nil
}

func (o Options) guessesHeader() bool {
	return o.HeaderLine == 0 && len(o.Columns) == 0 && o.Format != "lines"
}

// isUnits reports whether a row looks like the second line of a header: it has only units in
// brackets, or it has no first cell and only short words without digits.
func isUnits(cells []string) bool {
	return len(cells) > 1 && !slices.ContainsFunc(cells, func(cell string) bool {
		return cell != "" && !unitCell.MatchString(cell) && (cells[0] != "" || len(cell) > 5 || strings.ContainsAny(cell, "0123456789"))
	})
}

// isTotals reports whether a row has a label such as "Total", and otherwise only numbers.
func isTotals(cells []string) bool {
	isLabel := func(label string) bool { return strings.EqualFold(strings.TrimSuffix(cells[0], ":"), label) }
	return len(cells) > 1 && slices.ContainsFunc([]string{"total", "totals", "grand total", "sum"}, isLabel) &&
		!slices.ContainsFunc(cells[1:], func(cell string) bool { return cell != "" && !dataCell.MatchString(cell) })
}

func (t *table) doubt(line int, what string) error {
	return errorAt(line, "this looks like a row of %s: remove it, or pass --header-line %d to make every row below the header a job", what, t.headerLine)
}

func (t *table) titleHint() string {
	if t.headerLine == 0 || t.options.HeaderLine != 0 {
		return ""
	}
	return fmt.Sprintf(". If line %d is a title, pass --header-line with the line of the header", t.headerLine)
}
