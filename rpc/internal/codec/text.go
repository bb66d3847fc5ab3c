package codec

import (
	"encoding/json"
	"slices"
	"strings"
)

// Large payloads are mostly long strings, in which encoding/json makes a function call for every
// byte. The functions of this file give the same results several times as fast.

// ValidJSON is json.Valid.
func ValidJSON(text string) bool {
	if len(text) < 1<<10 {
		return json.Valid([]byte(text))
	}
	return validOutline(text)
}

// validOutline checks the strings of a text, and has json.Valid check the text with empty ones.
func validOutline(text string) bool {
	var outline []byte
	for {
		before, rest, found := strings.Cut(text, `"`)
		if outline = append(outline, before...); !found {
			return json.Valid(outline)
		}
		end := stringEnd(rest)
		if end < 0 {
			return false
		}
		outline, text = append(outline, `""`...), rest[end+1:]
	}
}

// appendCompact is json.Compact for a valid text.
func appendCompact(dst, text []byte) []byte {
	dst = slices.Grow(dst, len(text))
	for len(text) > 0 {
		n := 1
		if text[0] == '"' {
			n = stringEnd(text[1:]) + len(`""`)
		}
		if text[0] > ' ' {
			dst = append(dst, text[:n]...)
		}
		text = text[n:]
	}
	return dst
}

// stringEnd returns the index of the closing quote in the text after an opening one, or -1 if the
// string is invalid.
func stringEnd[T string | []byte](text T) int {
	for i := 0; i < len(text); i++ {
		if literal[text[i]] {
			continue
		}
		switch rest := text[i:]; {
		case rest[0] == '"':
			return i
		case rest[0] != '\\' || len(rest) < 2:
			return -1
		case rest[1] == 'u' && len(rest) >= 6 && isHex(rest[2]) && isHex(rest[3]) && isHex(rest[4]) && isHex(rest[5]):
			i += 5
		case strings.IndexByte(`"\/bfnrt`, rest[1]) >= 0:
			i++
		default:
			return -1
		}
	}
	return -1
}

// literal has the bytes that stand for themselves in a string.
var literal = func() (set [256]bool) {
	for c := range set {
		set[c] = c >= ' ' && c != '"' && c != '\\'
	}
	return set
}()

func isHex(c byte) bool { return '0' <= c && c <= '9' || 'a' <= c && c <= 'f' || 'A' <= c && c <= 'F' }
