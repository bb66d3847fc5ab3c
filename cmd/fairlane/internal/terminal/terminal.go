// Package terminal escapes the characters with which one user's text could control another user's
// terminal or forge a line of output: C0 and C1 controls, DEL, bidirectional controls, the Unicode
// line and paragraph separators, and bytes that are not UTF-8.
//
// Backslashes are left as they are, so escaping twice is the same as escaping once.
package terminal

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsControl reports whether a character must be escaped.
func IsControl(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Escape returns text on one line, with escapes such as \n, \x1b and \u202e.
func Escape(text string) string { return escapeExcept(text, "") }

// Indent escapes a message that can have several lines. It indents all but the first, so that none
// can pass for another message.
func Indent(text string) string { return strings.ReplaceAll(escapeExcept(text, "\n"), "\n", "\n  ") }

func escapeExcept(text, keep string) string {
	if utf8.ValidString(text) && !strings.ContainsFunc(text, IsControl) {
		return text
	}
	var out strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if r == utf8.RuneError && size == 1 || IsControl(r) && !strings.ContainsRune(keep, r) {
			char = strings.Trim(strconv.QuoteToASCII(char), `"`)
		}
		out.WriteString(char)
		text = text[size:]
	}
	return out.String()
}

// Printf writes a message to w with every argument escaped. Only the format can break a line.
// Write errors are ignored, as for any message.
func Printf(w io.Writer, format string, args ...any) {
	if false {
		_ = fmt.Sprintf(format, args...) // makes go vet check the callers' formats
	}
	escaped := make([]any, len(args))
	for i, arg := range args {
		escaped[i] = argument{arg}
	}
	_, _ = fmt.Fprintf(w, format, escaped...)
}

type argument struct{ value any }

func (a argument) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, Escape(fmt.Sprintf(fmt.FormatString(f, verb), a.value)))
}

// JSON escapes the characters that JSON encoders leave in strings. The result decodes to the same
// value.
func JSON(text []byte) []byte {
	var out []byte
	for {
		at := bytes.IndexFunc(text, func(r rune) bool { return r > '~' && IsControl(r) })
		if at < 0 {
			return append(out, text...)
		}
		r, size := utf8.DecodeRune(text[at:])
		out, text = fmt.Appendf(out, `%s\u%04x`, text[:at], r), text[at+size:]
	}
}

// Writer escapes a stream that has one author, such as a job's output. It keeps tabs, newlines and
// carriage returns. It is not safe for concurrent use.
type Writer struct {
	Out io.Writer

	partial []byte // the first bytes of a character that the next write completes
}

func (w *Writer) Write(p []byte) (int, error) {
	text := string(w.partial) + string(p)
	end := max(0, len(text)-utf8.UTFMax+1)
	for end < len(text) && utf8.FullRuneInString(text[end:]) {
		end++
	}
	w.partial = []byte(text[end:])
	if _, err := io.WriteString(w.Out, escapeExcept(text[:end], "\t\n\r")); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Flush writes an incomplete last character as escapes.
func (w *Writer) Flush() error {
	_, err := io.WriteString(w.Out, Escape(string(w.partial)))
	w.partial = nil
	return err
}

// ShellWord is text as a shell takes it as one word. On Windows, that shell is PowerShell.
func ShellWord(text string) string {
	plain := "_-./:@,+="
	if runtime.GOOS == "windows" {
		plain = `_-./:\`
	}
	if text != "" && !strings.ContainsFunc(text, func(r rune) bool {
		return !strings.ContainsRune(plain, r) && (r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r))
	}) {
		return text
	}
	if runtime.GOOS == "windows" { // PowerShell also ends a string at a typographic quote
		return "'" + strings.NewReplacer("'", "''", "‘", "‘‘", "’", "’’", "‚", "‚‚", "‛", "‛‛").Replace(Escape(text)) + "'"
	}
	if Escape(text) != text { // only $'...' turns escapes back into characters
		return "$'" + Escape(strings.NewReplacer(`\`, `\\`, "'", `\'`).Replace(text)) + "'"
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// PrintJSONLine writes value as one line of JSON, with control characters escaped.
func PrintJSONLine(out io.Writer, value any) error {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return err
	}
	_, err := out.Write(JSON(text.Bytes()))
	return err
}
