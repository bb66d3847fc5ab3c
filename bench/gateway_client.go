package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

const (
	chatPath    = "/v1/chat/completions"
	maxChatTime = 5 * time.Minute
)

// chatClient streams chat completions from a model server, nginx or the gateway. It never retries.
type chatClient struct {
	address, key string
	transport    *http.Transport
}

func newChatClient(address, key string) *chatClient {
	return &chatClient{address: address, key: key, transport: &http.Transport{}}
}

type chatRequest struct {
	user         string
	seed, tokens int
	mock         *mockModel // if set, the answer must be exactly this model's
	onFirstToken func()     // optional; nothing is read while it runs
}

func (c *chatClient) ready(ctx context.Context) error {
	_, err := c.chat(ctx, chatRequest{user: "warm-up", tokens: 1})
	return err
}

// chat reads a whole answer, and returns the time to its first token.
func (c *chatClient) chat(ctx context.Context, r chatRequest) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, maxChatTime)
	defer cancel()
	body := fmt.Sprintf(`{"model":%q,"user":%q,"seed":%d,"max_tokens":%d,"ignore_eos":true,"stream":true,`+
		`"messages":[{"role":"user","content":"Whose turn is it?"}]}`, modelName, r.user, r.seed, r.tokens)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.address+chatPath, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Authorization", "Bearer "+c.key)
	begin := time.Now()
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		return 0, fmt.Errorf("%s: %s", response.Status, oneLine(string(text)))
	}
	first, err := r.readAnswer(response.Body)
	return first.Sub(begin), err
}

// readAnswer checks a stream of events, and returns when the first one with content arrived.
func (r chatRequest) readAnswer(body io.Reader) (first time.Time, err error) {
	tokens, done := 0, false
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		data, isData := bytes.CutPrefix(lines.Bytes(), []byte("data: "))
		if !isData {
			continue
		}
		done = string(data) == "[DONE]"
		if done {
			continue
		}
		var event struct {
			Error   any
			Choices []struct{ Delta struct{ Content string } }
		}
		if json.Unmarshal(data, &event) != nil || event.Error != nil {
			return first, errors.Join(fmt.Errorf("after %d tokens: %.300s", tokens, data), lines.Err())
		}
		if len(event.Choices) == 0 || event.Choices[0].Delta.Content == "" {
			continue
		}
		content := event.Choices[0].Delta.Content
		if r.mock != nil && content != r.mock.token(r.seed, tokens) {
			return first, fmt.Errorf("token %d of request %d is %q", tokens, r.seed, oneLine(content))
		}
		tokens++
		if tokens == 1 {
			first = time.Now()
			if r.onFirstToken != nil {
				r.onFirstToken()
			}
		}
	}
	if !done || tokens == 0 || r.mock != nil && tokens != r.tokens {
		err = fmt.Errorf("incomplete answer with %d of %d tokens", tokens, r.tokens)
	}
	return first, errors.Join(err, lines.Err())
}
