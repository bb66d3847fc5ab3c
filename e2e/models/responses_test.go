package models

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestResponsesEqualDirectOnes(t *testing.T) {
	s := startService(t)
	b := s.serve("a", "tiny")
	schema := object{"type": "object", "properties": object{"city": object{"enum": []string{"Oslo"}}}, "required": []string{"city"}}
	tools := object{
		"tools":       []object{{"type": "function", "function": object{"name": "weather", "parameters": schema}}},
		"tool_choice": "required", "logit_bias": object{"3": 50, "2": 100}, "max_tokens": 200, // see tiny_model.py
	}
	for _, test := range []struct {
		name, contains string
		request        call
	}{
		{"chat", `"finish_reason":"length"`, chat("tiny")},
		{"tool call", `"finish_reason":"tool_calls"`, chat("tiny").with(tools)},
		{"two choices", `"index":1`, chat("tiny").with(object{"n": 2})},
		{"completion", `"text_completion"`, call{method: "completions", body: object{"prompt": "fox", "seed": 7, "max_tokens": 20}}},
		{"response", `"output_text"`, call{method: "responses", body: object{"input": "fox", "temperature": 0, "max_output_tokens": 20}}},
		{"embedding", `"embedding":[`, call{method: "embeddings", body: object{"input": "fox"}}},
	} {
		plain := test.request.with(object{"model": "tiny"})
		variants := map[string]call{"plain": plain}
		if plain.method != "embeddings" {
			variants["streamed"] = plain.streamed()
		}
		if plain.method == "chat" || plain.method == "completions" {
			variants["streamed with usage"] = plain.streamed().with(object{"stream_options": object{"include_usage": true}})
		}
		for _, c := range s.clients {
			usage := c.do(b.direct, plain).values[0]["usage"].(object)
			for variant, request := range variants {
				name := test.name + ", " + variant
				got := c.do(s.gateway, request)
				c.checkSame(name, got, c.do(b.direct, request))
				if !strings.Contains(strings.Join(got.normalized(), ""), test.contains) {
					t.Errorf("%s, %s: no %s in %s", c.language, name, test.contains, got.normalized())
				}
				tokens := int64(usage["total_tokens"].(float64))
				if request.body["n"] == 2 && variant != "plain" {
					// The server reports the second choice's usage only in a stream.
					tokens += int64(usage["completion_tokens"].(float64))
				}
				if cost := s.finished(got.Job, succeeded).GetTotalCost(); cost != tokens || cost == 0 {
					t.Errorf("%s, %s: the cost is %d for %d tokens", c.language, name, cost, tokens)
				}
			}
		}
	}
}

func TestAnswerBeyondOneMiB(t *testing.T) {
	s := startService(t)
	b := s.serve("a", "tiny")
	request := chat("tiny").streamed().with(object{"max_tokens": 1500, "logprobs": true, "top_logprobs": 16})
	for _, c := range s.clients {
		got := c.do(s.gateway, request)
		c.checkSame("a long answer", got, c.do(b.direct, request))
		if size := len(strings.Join(got.normalized(), "")); size < 2<<20 {
			t.Errorf("%s: the answer has only %d bytes", c.language, size)
		}
	}
}

func TestModelNamesSelectTheServer(t *testing.T) {
	s := startService(t)
	// As a pattern, the first name would match the second.
	models := []string{"org/Tiny-1.5B:*", "org/Tiny-1.5B:Q4_K 模型 @v1+\"x\""}
	backends := []*backend{s.serve("a", models[0]), s.serve("b", models[1])}
	for _, c := range s.clients {
		var listed []string
		for _, model := range c.do(s.gateway, call{method: "models", body: object{}}).values {
			listed = append(listed, fmt.Sprint(model["id"]))
		}
		if !slices.Equal(listed, models) {
			t.Errorf("%s: the models are %q", c.language, listed)
		}
		for _, b := range backends {
			got := c.do(s.gateway, call{method: "model", body: object{"model": b.model}})
			if got.Error != nil || got.values[0]["id"] != b.model {
				t.Errorf("%s: retrieving %q: %+v", c.language, b.model, got)
			}
			// llama-server accepts any model name, and responds with its own.
			want := c.do(b.direct, chat(b.model))
			for range 5 {
				c.checkSame(b.model, c.do(s.gateway, chat(b.model)), want)
			}
		}
		got := c.do(s.gateway, chat("org/Tiny-1.5B:other"))
		if got.Status != http.StatusNotFound || got.Error["code"] != "model_not_found" {
			t.Errorf("%s: an unknown model: %+v", c.language, got)
		}
	}
}

func TestContextOverflow(t *testing.T) {
	s := startService(t)
	b := s.serve("a", "tiny")
	long := chat("tiny").with(object{"messages": []object{{"role": "user", "content": strings.Repeat("x", 2000)}}})
	for _, c := range s.clients {
		for _, request := range []call{long, long.streamed()} {
			got, want := c.do(s.gateway, request), c.do(b.direct, request)
			if got.Status != want.Status || got.Error["type"] != "exceed_context_size_error" || !reflect.DeepEqual(got.Error, want.Error) {
				t.Errorf("%s: got %+v, want %+v", c.language, got, want)
			}
			if job := s.finished(got.Job, failed); job.Attempt != 1 {
				t.Errorf("%s: the request ran %d times", c.language, job.Attempt)
			}
		}
	}
}

func TestServerKeyAndRevokedKey(t *testing.T) {
	s := startService(t)
	b := s.serve("a", "tiny")
	checkRefused := func(name string, to endpoint) {
		for _, c := range s.clients {
			if got := c.do(to, chat("tiny")); got.Status != http.StatusUnauthorized {
				t.Errorf("%s, %s: %+v", c.language, name, got)
			}
		}
	}
	checkRefused("the client's key at the server", endpoint{b.direct.url, s.gateway.key})
	checkRefused("the server's key at the gateway", endpoint{s.gateway.url, b.direct.key})
	for _, c := range s.clients {
		c.checkSame("a valid key", c.do(s.gateway, chat("tiny")), c.do(b.direct, chat("tiny")))
	}
	must(t, s.cluster.RevokeKey(t.Context(), "app"))
	checkRefused("a revoked key", s.gateway)
	if jobs := s.jobs(); len(jobs) != len(s.clients) {
		t.Errorf("%d jobs for %d accepted requests", len(jobs), len(s.clients))
	}
}
