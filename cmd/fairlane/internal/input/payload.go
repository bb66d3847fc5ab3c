// Package input reads what people type and save: payloads, durations, sizes and times. Each has one form everywhere, and an
// error says what would be right.
package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// PayloadLimit applies to the file of one payload. It exceeds the limit of the payload itself,
// because indented or UTF-16 JSON shrinks before it is sent.
var PayloadLimit = textfile.Limit{
	Bytes:  16 << 20,
	Remedy: "a payload is limited to 1 MiB. Store large data elsewhere, and put a reference to it in the payload",
}

// Payload of a job. JSON is given as UTF-8, however it was saved; other text and bytes are given as they are. What begins like
// JSON and is none is an error with its place: it was meant to be JSON.
func Payload(raw []byte) (payload []byte, isJSON bool, err error) {
	switch {
	case json.Valid(raw) && utf8.Valid(raw):
		return raw, true, nil
	case !seemsJSON(raw):
		return raw, false, nil
	}
	text, err := JSON(raw)
	return text, err == nil, err
}

// JSON text as UTF-8, however it was saved. The error has the place of what is wrong.
func JSON(raw []byte) ([]byte, error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, err
	}
	var value json.RawMessage
	var bad *json.SyntaxError
	if err := json.Unmarshal(text, &value); errors.As(err, &bad) {
		at, message := syntaxError(text, bad)
		line, column := textfile.Place(text, at)
		return nil, &textfile.Error{Line: line, Column: column, Message: message}
	}
	return text, nil
}

// enclosed text is an object or an array from its first to its last character, perhaps within a code fence of Markdown or the
// quotes that a shell would have taken away. It was meant to be JSON, whatever the letters within are.
var enclosed = regexp.MustCompile("(?s)^\\s*(?:```\\w*\\s*|')?\\s*(?:\\{\\s*[\"'}].*\\}|\\[\\s*[\"'{\\[\\]].*\\])\\s*(?:```|')?\\s*$")

// unquoted matches what is left of '{"a":1}' in cmd.exe, which takes the double quotes away and leaves the single ones.
var unquoted = regexp.MustCompile(`^'\s*(?:\{[^"]*\}|\[[^"]*\])\s*'$`)

// seemsJSON tells text that was meant to be JSON from other text and from bytes that are no text. One in ninety encrypted or
// compressed payloads begins with a bracket or a quote by chance, and goes as it is.
func seemsJSON(raw []byte) bool {
	if enclosed.Match(raw) || unquoted.Match(raw) || textfile.IsUTF32(raw) {
		return true
	}
	text, err := textfile.Decode(raw)
	if err != nil || bytes.ContainsFunc(text, isNoText) {
		return false
	}
	begin := bytes.TrimSpace(text)
	return textfile.Marked(raw) || len(begin) > 0 && strings.ContainsRune("{[\"", rune(begin[0]))
}

// isNoText finds characters that no text has: control characters, and numbers without a character.
func isNoText(r rune) bool {
	return !unicode.IsGraphic(r) && !unicode.IsSpace(r) && !unicode.Is(unicode.Cf, r) && !unicode.Is(unicode.Co, r)
}

// syntaxError gives the place of an error, and what is wrong there in the words of whoever wrote the text.
func syntaxError(text []byte, bad *json.SyntaxError) (at int, message string) {
	if strings.Contains(bad.Error(), "unexpected end") {
		if len(bytes.TrimSpace(text)) == 0 {
			return 0, "the input is empty"
		}
		return len(text), "the JSON ends too early: a quote or a bracket is not closed"
	}
	at = int(bad.Offset) - 1
	found, _ := utf8.DecodeRune(text[at:])
	before := bytes.TrimSpace(text[:at])
	line, column := textfile.Place(text, at)
	cause := textfile.Cause(text, line)
	says := func(words string) bool { return strings.Contains(bad.Error(), words) }
	switch {
	case cause != nil && cause.Column == column:
		message = cause.Message
	case bytes.HasSuffix(before, []byte(",")) && (found == '}' || found == ']'):
		message = fmt.Sprintf("remove the comma before %q", found)
	case says("in string literal"):
		message = fmt.Sprintf("a JSON string cannot contain the character %q directly: escape it with a backslash", found)
	case says("in string escape code"):
		message = `a backslash starts an escape sequence: write \\ for a literal backslash`
	case cause != nil:
		message = cause.Message
	case found == '\'' && unquoted.Match(text):
		message = `cmd.exe does not treat single quotes as quotes: write "{\"name\":1}" there, or use @FILE`
	case found == '\'':
		message = `JSON requires double quotes ("), not single quotes`
	case found == '/' || found == '#':
		message = "JSON does not allow comments"
	case says("after top-level value"):
		message = fmt.Sprintf("unexpected %q after the end of the JSON; a payload must be a single value", found)
	case says("numeric literal"), numberGoesOn.Match(text[max(0, at-32) : at+1]), says("beginning of value") && strings.ContainsRune(".+", found):
		message = "a number in JSON is written as -1234.5: no commas, no leading zero or plus sign, and digits on both sides of the decimal point"
	case says("object key string") && (unicode.IsLetter(found) || found == '_'):
		message = fmt.Sprintf("expected a key in double quotes, but found %q. If you typed the quotes, the shell removed them: put the whole JSON in single quotes", found)
	case found == '\\' && bytes.HasPrefix(text[at:], []byte(`\"`)):
		message = `remove the backslashes before the quotes: this shell does not remove them`
	case says("object key string"):
		message = fmt.Sprintf("expected a key in double quotes, but found %q", found)
	case says("after object key:value pair"):
		message = fmt.Sprintf("a comma or } is missing before %q", found)
	case says("after object key"):
		message = "a colon is missing between the key and its value"
	case says("after array element"):
		message = fmt.Sprintf("a comma or ] is missing before %q", found)
	case says("beginning of value") && strings.ContainsRune(",:}]", found):
		message = fmt.Sprintf("a value is missing before %q", found)
	case says("beginning of value"):
		message = notAValue(string(word.Find(text[at:])), found)
	default:
		message = bad.Error()
	}
	return at, message
}

var (
	word = regexp.MustCompile(`^[A-Za-z]+`)
	// numberGoesOn matches text that ends behind a number, with what people write in one: 1,234 and 1_000 and 007 and 0x1F.
	numberGoesOn = regexp.MustCompile(`[:\[,\s]-?(\d[\d.]*,\d|\d+_|0\d|0x)$`)
)

// notAValue says what is wrong with a word, or with another character, where a value has to stand.
func notAValue(word string, found rune) string {
	switch strings.ToLower(word) {
	case "true", "false", "null":
		return fmt.Sprintf("write %s in lowercase", strings.ToLower(word))
	case "none", "nil", "undefined", "nan", "infinity":
		return fmt.Sprintf("JSON does not support %s: use null", word)
	}
	return fmt.Sprintf("strings must be in double quotes, but found %q", found)
}
