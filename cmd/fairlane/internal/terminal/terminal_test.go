package terminal

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
)

const (
	plain   = "Zoë 日本 שלום 👩\u200d💻 \ufffd C:\\dir \"x\""
	hostile = "\x00\x1b[2J\x7f\u009b\u202e\u2066\u2028"
	escaped = `\x00\x1b[2J\x7f\u009b\u202e\u2066\u2028`
)

func TestEscape(t *testing.T) {
	for text, want := range map[string]string{plain: plain, hostile + plain: escaped + plain, escaped: escaped, "\t\r\n": `\t\r\n`, "\x9b": `\x9b`} {
		if got := Escape(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := Indent("a\r\n" + hostile); got != "a\\r\n  "+escaped {
		t.Errorf("Indent: %q", got)
	}
}

func TestPrintfEscapesOnlyArguments(t *testing.T) {
	var out strings.Builder
	Printf(&out, "%s\t%q %v %v %03d\n", "a\n", "b\n", errors.New("c\n"), []string{"d\n"}, 7)
	if want := "a\\n\t" + `"b\n" c\n [d\n] 007` + "\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

func TestJSONKeepsTheValue(t *testing.T) {
	want := hostile + "\\\u009b" + plain
	text, _ := json.Marshal(want)
	text = JSON(text)
	var got string
	if err := json.Unmarshal(text, &got); err != nil || got != want || strings.ContainsFunc(string(text), IsControl) {
		t.Errorf("%q decodes to %q, %v", text, got, err)
	}
}

func TestWriterJoinsSplitCharacters(t *testing.T) {
	text := []byte(plain + "\t\r\n" + hostile + "\xe2\x80")
	for size := 1; size <= len(text); size++ {
		var out strings.Builder
		w := &Writer{Out: &out}
		for chunk := range slices.Chunk(text, size) {
			if n, err := w.Write(chunk); n != len(chunk) || err != nil {
				t.Fatal(n, err)
			}
		}
		if err := w.Flush(); err != nil || out.String() != plain+"\t\r\n"+escaped+`\xe2\x80` {
			t.Errorf("in chunks of %d: %q, %v", size, &out, err)
		}
	}
}
