package codec

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestSameResultsAsTheStandardLibrary(t *testing.T) {
	pieces := []string{
		`"`, `"`, `"`, `\`, `\u`, `\"`, `\\`, `\n`, `\u00e9`, "00", "e9", "AF", "0g", "G", "/", "b", "f", "n", "r", "t", "u", "x", "text", "é", "\xff", "\n", "\x00", "\x1f", "\x7f",
		" ", "{", "}", "[", "]", ":", ",", "1", "-", "true", `{"a":`, `["`, `"]`,
	}
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	texts := []string{"", strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000), strings.Repeat("[", 10_001) + strings.Repeat("]", 10_001)}
	for range 200_000 {
		var text string
		for range random.IntN(6) {
			text += pieces[random.IntN(len(pieces))]
		}
		texts = append(texts, text, `"`+text+`"`, `{"`+text+"\": [\"a\",\r\n\t1]}")
	}
	valid := 0
	for _, text := range texts {
		want := json.Valid([]byte(text))
		if got := validOutline(text); got != want || ValidJSON(text) != want {
			t.Fatalf("%q: the outline is valid: %v, want %v", text, got, want)
		}
		if !want {
			continue
		}
		valid++
		compact := bytes.NewBufferString("before ")
		if err := json.Compact(compact, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if got := appendCompact([]byte("before "), []byte(text)); string(got) != compact.String() {
			t.Fatalf("%q is compacted to %q, want %q", text, got, compact)
		}
	}
	if valid < len(texts)/10 || valid > len(texts)*9/10 {
		t.Errorf("%d of %d texts are valid, so one side is hardly tested", valid, len(texts))
	}
}

func BenchmarkValidJSON(b *testing.B) {
	for name, text := range map[string]string{
		"small":   `{"model":"large","prompt":"Describe this picture.","steps":30,"tags":["a","b"]}`,
		"prompt":  `{"prompt":"` + strings.Repeat(`A line of an ordinary prompt, with about as many words as most.\n`, 4000) + `"}`,
		"escapes": `"` + strings.Repeat(`\u6f22`, 40_000) + `"`,
		"numbers": `[` + strings.Repeat(`0.123456,`, 30_000) + `0]`,
	} {
		for with, valid := range map[string]func(string) bool{"codec": ValidJSON, "standard": func(s string) bool { return json.Valid([]byte(s)) }} {
			b.Run(name+"/"+with, func(b *testing.B) {
				b.SetBytes(int64(len(text)))
				for b.Loop() {
					valid(text)
				}
			})
		}
	}
}
