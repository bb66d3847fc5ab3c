package rows

import (
	"bufio"
	"bytes"
	"errors"
	"regexp"
)

// quoting is what quotes mean in an input.
type quoting int

const (
	undecided   quoting = iota // TSV before its first quote
	quoted                     // as in RFC 4180
	seemsPlain                 // TSV whose first quote was plain text
	plainCells                 // --format plain-tsv
	plainValues                // --format lines
)

// quotedLine matches a line of TSV that is valid by RFC 4180, or that starts a row that may be.
var quotedLine = regexp.MustCompile(`^(("([^"]|"")*"|[^"\t]*)\t)*("([^"]|"")*"?|[^"\t]*)$`)

const plainHint = ". If every quote in the file is plain text, pass --format plain-tsv"

// lineError is an error that already names its line.
type lineError struct{ error }

// quoter turns lines in which quotes are plain text into RFC 4180, line by line. TSV is written in
// both ways, and the first line with a quote decides.
type quoter struct {
	in           *bufio.Reader
	mode         quoting
	line, first  int // first is the line that decided
	text, quoted []byte
	rest         []byte // of text or quoted, still to be read
	err          error
}

func (q *quoter) Read(p []byte) (int, error) {
	for len(q.rest) == 0 && q.err == nil {
		if q.mode == quoted {
			return q.in.Read(p)
		}
		q.err = q.next()
	}
	if len(q.rest) == 0 {
		return 0, q.err
	}
	n := copy(p, q.rest)
	q.rest = q.rest[n:]
	return n, nil
}

func (q *quoter) next() error {
	q.line++
	q.text = q.text[:0]
	err := bufio.ErrBufferFull
	for errors.Is(err, bufio.ErrBufferFull) {
		var part []byte
		part, err = q.in.ReadSlice('\n')
		if q.text = append(q.text, part...); len(q.text) > maxRowBytes {
			return errLongRow
		}
	}
	line := bytes.TrimRight(q.text, "\r\n")
	switch {
	case q.mode == plainValues:
		q.quoted = appendQuoted(q.quoted[:0], []byte(trim(string(line))))
	case bytes.IndexByte(line, '"') < 0:
		q.rest = q.text
		return err
	case q.mode == plainCells || !quotedLine.Match(line):
		q.quoteCells(line)
	case q.mode == seemsPlain:
		return lineError{errorAt(q.line, "a cell is in quotes, but on line %d a quote is plain text: quote that cell too, and double its quotes%s", q.first, plainHint)}
	default:
		q.mode, q.rest = quoted, q.text
		return err
	}
	q.quoted = append(q.quoted, '\n')
	q.rest = q.quoted
	return err
}

func (q *quoter) quoteCells(line []byte) {
	if q.mode == undecided {
		q.mode, q.first = seemsPlain, q.line
	}
	q.quoted = q.quoted[:0]
	for cell := range bytes.SplitSeq(line, []byte("\t")) {
		q.quoted = append(appendQuoted(q.quoted, cell), '\t')
	}
	q.quoted = q.quoted[:len(q.quoted)-1]
}

func appendQuoted(out, cell []byte) []byte {
	out = append(out, '"')
	for _, b := range cell {
		if out = append(out, b); b == '"' {
			out = append(out, b)
		}
	}
	return append(out, '"')
}
