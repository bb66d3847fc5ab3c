package agents

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	requestsPerMinute = 900
	tokensPerMinute   = 900_000
	turnsPerAgent     = 8
)

// meteredProvider is a chat completions API with two token buckets, which hold 15 s of its limits. A
// prompt is its user's name, and each turn costs more than the one before.
type meteredProvider struct {
	mu               sync.Mutex
	requests, tokens *rate.Limiter
	served           []servedCall
	refused          int
}

type servedCall struct {
	at     time.Time
	user   string
	tokens int
}

func newMeteredProvider() *meteredProvider {
	return &meteredProvider{requests: rate.NewLimiter(requestsPerMinute/60, requestsPerMinute/4), tokens: rate.NewLimiter(tokensPerMinute/60, tokensPerMinute/4)}
}

func (p *meteredProvider) admit(user string, tokens int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !p.requests.AllowN(now, 1) || !p.tokens.AllowN(now, tokens) {
		p.refused++
		return false
	}
	p.served = append(p.served, servedCall{now, user, tokens})
	return true
}

func (p *meteredProvider) calls() (served []servedCall, refused int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.served, p.refused
}

func (p *meteredProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Stream   bool
		Messages []struct{ Content string }
	}
	if json.NewDecoder(r.Body).Decode(&request) != nil {
		return // its worker was killed
	}
	turn := len(request.Messages) / 2
	tokens := 500 + 250*turn
	if w.Header().Set("Content-Type", "application/json"); !p.admit(request.Messages[0].Content, tokens) {
		w.Header().Set("Retry-After", "1")
		http.Error(w, `{"error":{"message":"rate limit exceeded"}}`, http.StatusTooManyRequests)
		return
	}
	time.Sleep(300 * time.Millisecond)
	message := object{"role": "assistant", "content": "Done. "}
	choice := object{"index": 0, "finish_reason": "stop"}
	if turn < turnsPerAgent-1 {
		calls := toolCallsOf(modelCall{})
		calls[0]["id"], message["tool_calls"], choice["finish_reason"] = fmt.Sprint("call_", turn), calls, "tool_calls"
	}
	kind, field, format := "chat.completion", "message", "%s"
	if request.Stream {
		w.Header().Set("Content-Type", "text/event-stream")
		kind, field, format = "chat.completion.chunk", "delta", "data: %s\n\ndata: [DONE]\n\n"
	}
	choice[field] = message
	body, _ := json.Marshal(object{"id": "1", "object": kind, "created": 1, "model": primaryModel, "choices": []object{choice},
		"usage": object{"prompt_tokens": tokens - 100, "completion_tokens": 100, "total_tokens": tokens}})
	fmt.Fprintf(w, format, body)
}
