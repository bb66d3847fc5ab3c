package textfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// PeekBytes is the buffer size of the reader that NewReader returns.
const PeekBytes = 64 << 10

var signatures = []struct{ prefix, cause string }{
	{"PK\x03\x04", "this is a workbook (.xlsx, .ods) or a ZIP archive: save the sheet as CSV UTF-8, or extract the file"},
	{"\xD0\xCF\x11\xE0", "this is an Excel workbook (.xls): save the sheet as CSV UTF-8"},
	{"\x1F\x8B", "the file is compressed with gzip: decompress it first"},
	{"\x28\xB5\x2F\xFD", "the file is compressed with zstd: decompress it first"},
	{"\xFD7zXZ", "the file is compressed with xz: decompress it first"},
	{"PAR1\x15", "this is a Parquet file: convert it to JSON Lines"},
	{"%PDF-", "this is a PDF document: export the data as text"},
	{"{\\rtf", "this is rich text (RTF): save it as plain text"},
}

// NewReader is Decode for a stream. It passes invalid UTF-8 through, so that the caller can report
// it with a line number.
func NewReader(in io.Reader) (*bufio.Reader, error) {
	text := bufio.NewReaderSize(&stickyReader{in: in}, PeekBytes)
	head, _ := text.Peek(8)
	for _, s := range signatures {
		if bytes.HasPrefix(head, []byte(s.prefix)) {
			return nil, &Error{Message: s.cause}
		}
	}
	if IsUTF32(head) {
		return nil, &Error{Message: "the text is encoded as UTF-32: save it as UTF-8"}
	}
	if order := utf16Order(head); order != nil {
		text = bufio.NewReaderSize(&utf16Reader{in: text, order: order}, PeekBytes)
	}
	for SkipBOM(text) {
		continue // a file that was converted twice has two
	}
	head, _ = text.Peek(PeekBytes)
	if endsLinesWithCR(head) {
		text = bufio.NewReaderSize(crReader{text}, PeekBytes)
	}
	return text, nil
}

// SkipBOM discards a UTF-8 byte-order mark, and reports whether there was one.
func SkipBOM(text *bufio.Reader) bool {
	if head, _ := text.Peek(len(bom)); !bytes.Equal(head, bom) {
		return false
	}
	_, _ = text.Discard(len(bom))
	return true
}

// endsLinesWithCR reports whether the first line break outside quotes is a lone carriage return.
func endsLinesWithCR(head []byte) bool {
	if !bytes.Contains(head, []byte("\n")) { // escaped quotes in JSON would mislead the count below
		return bytes.Contains(head, []byte("\r"))
	}
	quoted := false
	for i, b := range head {
		quoted = quoted != (b == '"')
		if !quoted && (b == '\r' || b == '\n') {
			return !bytes.HasPrefix(bytes.TrimLeft(head[i:], "\r"), []byte("\n"))
		}
	}
	return false
}

// stickyReader repeats its first error, which bufio.Reader.Peek would otherwise consume.
type stickyReader struct {
	in  io.Reader
	err error
}

func (r *stickyReader) Read(p []byte) (n int, _ error) {
	if r.err == nil {
		n, r.err = r.in.Read(p)
	}
	return n, r.err
}

// crReader turns CR and CRLF into LF.
type crReader struct{ in *bufio.Reader }

func (r crReader) Read(p []byte) (int, error) {
	for i := range p {
		b, err := r.in.ReadByte()
		if err != nil {
			return i, err
		}
		if b == '\r' {
			b = '\n'
			if next, _ := r.in.Peek(1); string(next) == "\n" {
				_, _ = r.in.Discard(1)
			}
		}
		p[i] = b
	}
	return len(p), nil
}

type utf16Reader struct {
	in      *bufio.Reader
	order   binary.ByteOrder
	decoded bytes.Buffer
}

func (r *utf16Reader) Read(p []byte) (int, error) {
	for r.decoded.Len() < len(p) {
		if err := r.decodeRune(); err != nil {
			n, _ := r.decoded.Read(p)
			return n, err
		}
	}
	return r.decoded.Read(p)
}

func (r *utf16Reader) decodeRune() error {
	units, err := r.in.Peek(4)
	if len(units) == 0 || err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	letter := rune(-1)
	if len(units) >= 2 {
		letter = rune(r.order.Uint16(units))
	}
	if len(units) == 4 {
		if pair := utf16.DecodeRune(letter, rune(r.order.Uint16(units[2:]))); pair != utf8.RuneError {
			letter = pair
		}
	}
	if !utf8.ValidRune(letter) {
		return &Error{Message: "the text starts as UTF-16 but is corrupt or truncated: save it as UTF-8"}
	}
	r.decoded.WriteRune(letter)
	_, err = r.in.Discard(2 * utf16.RuneLen(letter))
	return err
}
