package textfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLimit(t *testing.T) {
	limit := Limit{Bytes: 4, Remedy: "shorten it"}
	path := filepath.Join(t.TempDir(), "file")
	for text, fits := range map[string]bool{"": true, "\x00\xff\r\n": true, "12345": false} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := limit.ReadFile(path)
		if _, tooLarge := errors.AsType[*TooLargeError](err); tooLarge == fits || fits && string(got) != text {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	in := strings.NewReader("123456789")
	if _, err := limit.ReadAll("stdin", in); err == nil || err.Error() != "stdin is larger than 4 bytes: shorten it" || in.Len() != 4 {
		t.Errorf("%v, with %d bytes unread", err, in.Len())
	}
}
