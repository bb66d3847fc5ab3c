package upstream

import (
	"encoding/json"
	"net/http"
	"regexp"
)

// emptyUsage is the field that include_usage makes OpenAI and Ollama add to every other event. It cannot
// match inside a string, where quotes are escaped.
var emptyUsage = regexp.MustCompile(`, ?"usage": ?(null|\{("\w+":0,?)+\})`)

// message is the part of a response or an event that the worker looks at.
type message struct {
	ID      any
	Type    string
	Error   any
	Usage   *usage
	Choices []struct {
		FinishReason string `json:"finish_reason"`
	}
	// Response is in the events of the Responses API.
	Response struct {
		Usage *usage
		Error any
	}
	// Timings comes from llama.cpp, at the end of each choice.
	Timings struct {
		Cached    int64 `json:"cache_n"`
		Prompt    int64 `json:"prompt_n"`
		Predicted int64 `json:"predicted_n"`
	}
}

// errorStatus returns the status that llama.cpp and vLLM put into the error of a stream, or else 502.
func (m *message) errorStatus() int {
	fields, _ := m.Error.(map[string]any)
	if code, _ := fields["code"].(float64); code >= 400 && code < 600 {
		return int(code)
	}
	return http.StatusBadGateway
}

type usage struct {
	Total      int64 `json:"total_tokens"`
	Prompt     int64 `json:"prompt_tokens"`
	Completion int64 `json:"completion_tokens"`
	Input      int64 `json:"input_tokens"`
	Output     int64 `json:"output_tokens"`
}

func (u *usage) total() int64 {
	if u == nil {
		return 0
	}
	return max(u.Total, u.Prompt+u.Completion, u.Input+u.Output)
}

// tally counts the tokens of one answer.
type tally struct {
	// messages approximates the tokens of a stream, which usually has an event for each.
	messages                 int64
	usage, prompt, predicted int64
}

func (t *tally) add(data []byte) (m message) {
	if len(data) == 0 {
		return m
	}
	_ = json.Unmarshal(data, &m) // whatever has another form is passed on regardless
	t.messages++
	t.usage = max(t.usage, m.Usage.total(), m.Response.Usage.total())
	if len(m.Choices) == 0 || m.Choices[0].FinishReason != "" {
		t.prompt = max(t.prompt, m.Timings.Cached+m.Timings.Prompt)
		t.predicted += m.Timings.Predicted
	}
	return m
}

// total returns 0 if the server has reported nothing.
func (t *tally) total() int64 { return max(t.usage, t.prompt+t.predicted) }
