package main

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestGatewayFlags(t *testing.T) {
	for _, wrong := range [][]string{{"--parts", ""}, {"--parts", "latency,flood"}, {"latency"}} {
		if _, err := parseGateway(wrong, io.Discard); err == nil {
			t.Errorf("%q was accepted", wrong)
		}
	}
}

func TestWrongAnswerFails(t *testing.T) {
	event := func(content string) string {
		return `data: {"choices":[{"delta":{"content":"` + content + `"}}]}` + "\n\n"
	}
	first, second, done := event(" 7.0"), event(" 7.1"), "data: [DONE]\n\n"
	request := chatRequest{seed: 7, tokens: 2, mock: &mockModel{}}
	for name, answer := range map[string]string{
		"correct":     event("") + first + second + done,
		"short":       first + done,
		"reordered":   second + first + done,
		"misrouted":   first + event(" 8.1") + done,
		"unfinished":  first + second,
		"error event": first + second + "data: {\"error\":{}}\n\n" + done,
	} {
		_, err := request.readAnswer(strings.NewReader(answer))
		if (err == nil) != (name == "correct") {
			t.Errorf("%s: error %v", name, err)
		}
	}
}

// TestGatewayParts runs the parts that need no real model server.
func TestGatewayParts(t *testing.T) {
	testenv.Linux(t, "/proc")
	testenv.Program(t, "nginx", "install nginx")
	var out bytes.Buffer
	args := []string{gatewayCommand, "--quick", "--fairlane", buildFairlane(t), "--parts", "flood-mock,latency,streams"}
	if err := run(t.Context(), args, &out, &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	for _, want := range []string{"| Ratio", "| 0 ms |", "| 8 kB | 0 | 50 |", "| 40 kB | 2 | 50 |"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &out)
		}
	}
}
