package inference

import (
	"slices"
	"strings"
	"testing"
)

func TestEventsDoNotDependOnTheWrites(t *testing.T) {
	want := []string{"data: 世\n\n", ": ping\r\n\r\n", "event: a\ndata: {\"delta\":\"response.completed\"}\n\n", "data:[DONE]\n\n"}
	text := []byte(strings.Join(want, "") + "data: half\n")
	for size := 1; size <= len(text); size++ {
		var got []string
		s := Splitter{Handle: func(e Event) error {
			got = append(got, string(e))
			if e.IsLast() != (len(got) == len(want)) {
				t.Errorf("IsLast(%q) = %v", e, e.IsLast())
			}
			return nil
		}}
		for piece := range slices.Chunk(text, size) {
			_, _ = s.Write(piece)
		}
		if !slices.Equal(got, want) || string(s.Rest()) != "data: half\n" {
			t.Fatalf("writes of %d bytes give %q and %q", size, got, s.Rest())
		}
	}
	if _, err := new(Splitter).Write(make([]byte, maxEventBytes+1)); err == nil {
		t.Error("an endless event is accepted")
	}
}

func TestEstimate(t *testing.T) {
	long := strings.Repeat("A", 400_000)
	for payload, want := range map[string]int64{
		`{"prompt":"hi"}`:                                  1003,
		`{"prompt":"hi","max_tokens":50}`:                  57,
		`{"prompt":"hi","max_tokens":-1}`:                  1007,
		`{"prompt":"hi","max_tokens":128000}`:              1008,
		`{"prompt":"` + long + `"}`:                        101_003,
		`{"messages":["data:image/png,` + long + `"]}`:     2004,
		`{"url":"/v1/embeddings","body":{"input":"text"}}`: 4,
	} {
		if r, err := ParsePayload([]byte(payload)); err != nil || r.Estimate() != want {
			t.Errorf("%.60s: %d, %v; want %d", payload, r.Estimate(), err, want)
		}
	}
}
