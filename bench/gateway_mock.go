package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"
)

// mockModel is a model server that generates tokens at a fixed rate and uses almost no CPU time.
type mockModel struct {
	slots             chan struct{} // blocked senders proceed in FIFO order
	prefill, perToken time.Duration
	tokenBytes        int             // minimum
	resume            <-chan struct{} // if set, answers pause after one token until it is closed
}

// start serves the model on loopback until stop is called.
func (m mockModel) start(slots int) (address string, stop func()) {
	m.slots = make(chan struct{}, slots)
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+chatPath, m.chat)
	mux.HandleFunc("GET /v1/models", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"object":"list","data":[{"id":%q,"object":"model"}]}`, modelName)
	})
	server := httptest.NewServer(mux)
	return server.Listener.Addr().String(), server.Close
}

// token differs for every seed and position, so that a client detects lost or misrouted events.
func (m mockModel) token(seed, position int) string {
	return fmt.Sprintf("%*s", m.tokenBytes, fmt.Sprintf(" %d.%d", seed, position))
}

func (m mockModel) chat(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Seed   int
		Tokens int `json:"max_tokens"`
	}
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx := r.Context()
	m.slots <- struct{}{}
	defer func() { <-m.slots }()
	w.Header().Set("Content-Type", "text/event-stream")
	const event = `data: {"object":"chat.completion.chunk","choices":[{"index":0,"delta":`
	due := time.Now().Add(m.prefill)
	for i := 0; i < request.Tokens && ctx.Err() == nil; i++ {
		if i == 1 && m.resume != nil {
			select {
			case <-m.resume:
			case <-ctx.Done():
			}
			due = time.Now()
		}
		pause(ctx, time.Until(due))
		due = due.Add(m.perToken)
		fmt.Fprintf(w, event+`{"content":"%s"}}]}`+"\n\n", m.token(request.Seed, i))
		w.(http.Flusher).Flush()
	}
	fmt.Fprintf(w, event+`{},"finish_reason":"length"}],"usage":{"total_tokens":%d}}`+"\n\ndata: [DONE]\n\n", request.Tokens)
}
