package agents

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	primaryModel  = "gpt-5"
	fallbackModel = "gpt-5-mini"
)

// modelCall is one turn of the conversation about an order.
type modelCall struct {
	order, model string
	turn         int
}

// provider is a chat completions API that counts its calls. In the second turn, the primary model is down
// until the fallback has been asked, and would then propose another refund.
type provider struct {
	mu    sync.Mutex
	calls map[modelCall]int
	// fault is called in the middle of a response, with the API key of the caller, when countdown reaches 0.
	fault     func(worker string)
	countdown int
}

type object = map[string]any

func textOf(c modelCall) string {
	return fmt.Sprintf("This is turn %d, by %s, about order %s, in some more words. ", c.turn, c.model, c.order)
}

func toolCallsOf(c modelCall) []object {
	name, arguments := "look_up", fmt.Sprintf(`{"order":%q}`, c.order)
	switch c.turn {
	case 1:
		name, arguments = "refund", fmt.Sprintf(`{"order":%q,"amount":%d}`, c.order, map[string]int{primaryModel: 900, fallbackModel: 20}[c.model])
	case 2:
		return nil
	}
	return []object{{"index": 0, "id": fmt.Sprint("call_", c.turn), "type": "function", "function": object{"name": name, "arguments": arguments}}}
}

func (p *provider) arm(countdown int, fault func(worker string)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.countdown, p.fault = countdown, fault
}

func (p *provider) count(c modelCall) (down bool, fault func(string)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls[c]++
	fault = func(string) {}
	if p.countdown--; p.countdown == 0 {
		fault = p.fault
	}
	return c.turn == 1 && p.calls[modelCall{c.order, fallbackModel, 1}] == 0, fault
}

func (p *provider) callsFor(order string) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c, count := range p.calls {
		if c.order == order {
			n += count
		}
	}
	return n
}

func (p *provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Model    string
		Stream   bool
		Messages []struct{ Content string }
	}
	if json.NewDecoder(r.Body).Decode(&request) != nil {
		return // its worker was killed
	}
	c := modelCall{request.Messages[0].Content, request.Model, len(request.Messages) / 2}
	down, fault := p.count(c)
	worker, finish := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), "stop"
	if toolCallsOf(c) != nil {
		finish = "tool_calls"
	}
	body := func(kind string, choice object) []byte {
		choice["index"] = 0
		text, _ := json.Marshal(object{"id": "1", "object": kind, "created": 1, "model": c.model, "choices": []object{choice}})
		return text
	}
	if down || !request.Stream {
		fault(worker)
		time.Sleep(30 * time.Millisecond)
		if w.Header().Set("Content-Type", "application/json"); down {
			http.Error(w, `{"error":{"message":"overloaded"}}`, http.StatusServiceUnavailable)
			return
		}
		message := object{"role": "assistant", "content": textOf(c), "tool_calls": toolCallsOf(c)}
		_, _ = w.Write(body("chat.completion", object{"message": message, "finish_reason": finish}))
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	send := func(delta object, finish any) {
		fmt.Fprintf(w, "data: %s\n\n", body("chat.completion.chunk", object{"delta": delta, "finish_reason": finish}))
		_ = http.NewResponseController(w).Flush()
		time.Sleep(5 * time.Millisecond)
	}
	send(object{"role": "assistant"}, nil)
	for i, word := range strings.Fields(textOf(c)) {
		if send(object{"content": word + " "}, nil); i == 9 {
			fault(worker)
		}
	}
	send(object{"tool_calls": toolCallsOf(c)}, finish)
	fmt.Fprint(w, "data: [DONE]\n\n")
}
