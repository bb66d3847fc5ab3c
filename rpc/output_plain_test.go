package rpc

import (
	"strings"
	"testing"

	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// Attempts are separated by "|" and messages by ",". "!" is an aborted connection.
func TestPlainOutputContinuesAfterAReplay(t *testing.T) {
	for attempts, want := range map[string]string{
		"ab,c|a,bcd,e":  "abcde",
		"abc|a||abc,,d": "abcd",
		"|ab":           "ab",
		"abc|axcd":      "abc!",
		"abc|ab":        "abc!",
	} {
		var messages []*v1.StreamOutputResponse
		for i, attempt := range strings.Split(attempts, "|") {
			var offset uint64
			for data := range strings.SplitSeq(attempt, ",") {
				messages = append(messages, &v1.StreamOutputResponse{Attempt: int32(i + 1), Offset: offset, Data: []byte(data), Resumable: true})
				offset += uint64(len(data))
			}
		}
		messages[len(messages)-1].Last = true
		reader, got := &rawOutput{}, ""
		for _, m := range messages {
			text, err := reader.text(m)
			if got += text; err != nil {
				got += "!"
				break
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", attempts, got, want)
		}
	}
}
