package textfile

import (
	"bytes"
	"fmt"
	"os"
	"strings"
)

// secretLimit applies to key and certificate files. A bundle of all public CAs has about 250 KiB.
var secretLimit = Limit{Bytes: 4 << 20, Remedy: "it is not a key or certificate file, so check the path"}

// Plain removes what docker --env-file and Windows editors leave around the value of an environment
// variable: a byte-order mark, whitespace and quotes. A value of only separators, which "$A,$B"
// gives when both are unset, becomes empty.
func Plain(value string) string {
	value = strings.TrimSpace(strings.TrimLeft(value, "\uFEFF"))
	if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[n-1] == value[0] {
		value = value[1 : n-1]
	}
	if strings.Trim(value, " \t\r\n,;") == "" {
		return ""
	}
	return value
}

// Variable returns the plain value of an environment variable, or "" if it is unset or blank.
func Variable(name string) string { return Plain(os.Getenv(name)) }

// ReadASCII reads a small file, such as a key or a certificate, of which only the ASCII text
// matters. Comments in any code page are therefore accepted. Lines end with "\n".
func ReadASCII(path string) ([]byte, error) {
	raw, err := secretLimit.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if IsUTF32(raw) || utf16Order(raw) != nil {
		if raw, err = Decode(raw); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	raw = bytes.ReplaceAll(raw, bom, nil) // concatenated files have one before each part
	return bytes.ReplaceAll(bytes.ReplaceAll(raw, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n")), nil
}
