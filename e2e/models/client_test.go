package models

import (
	"encoding/json"
	"maps"
	"os"
	"testing"
)

type object = map[string]any

// endpoint is a base URL and its API key.
type endpoint struct{ url, key string }

type call struct {
	method     string
	body       object
	disconnect bool // close the stream after its first chunk
}

func chat(model string) call {
	messages := []object{{"role": "user", "content": "Grüße, <世界> & 🦊"}}
	return call{method: "chat", body: object{"model": model, "messages": messages, "seed": 7, "max_tokens": 20}}
}

// endless returns a streamed request that outlasts any test.
func endless(model string) call {
	return chat(model).streamed().with(object{"max_tokens": 1 << 30})
}

func (c call) with(fields object) call {
	c.body = maps.Clone(c.body)
	maps.Copy(c.body, fields)
	return c
}

func (c call) streamed() call { return c.with(object{"stream": true}) }

// response is what an application has received for one call.
type response struct {
	Job    uint64 `json:",string"`
	Status int    // of an error; 0 for an error within a stream
	Error  object
	values []object // the parsed response, or each chunk or listed model
}

// client is a process that uses an openai package, without retries. It reads one call per line of
// JSON. It prints a line for each value, and then a line without a value, which has the error if
// there is one. A broken connection makes it exit.
type client struct {
	t        *testing.T
	language string
	calls    *json.Encoder
	events   *json.Decoder
	received response
}

func startClients(t *testing.T) (clients []*client) {
	for _, program := range []struct{ language, interpreter, script string }{
		{"Python", os.Getenv("MODELS_PYTHON"), "models/openai_client.py"},
		{"Node", "node", "../sdk/js/build/openai-client.mjs"},
	} {
		process := command(t, program.interpreter, program.script)
		stdin, err := process.StdinPipe()
		must(t, err)
		stdout, err := process.StdoutPipe()
		must(t, err)
		start(t, process)
		clients = append(clients, &client{t: t, language: program.language, calls: json.NewEncoder(stdin), events: json.NewDecoder(stdout)})
	}
	return clients
}

func (c *client) send(to endpoint, request call) {
	c.received = response{}
	must(c.t, c.calls.Encode(object{
		"url": to.url + "/v1", "key": to.key, "method": request.method, "body": request.body, "disconnect": request.disconnect,
	}))
}

// next receives one value, or returns false at the end of the response.
func (c *client) next() bool {
	c.t.Helper()
	event := struct {
		*response
		Value object
	}{response: &c.received}
	if err := c.events.Decode(&event); err != nil {
		c.t.Fatalf("%s: %v", c.language, err)
	}
	if event.Value == nil {
		return false
	}
	c.received.values = append(c.received.values, event.Value)
	return true
}

// begin sends a streamed request and waits for its first chunk.
func (c *client) begin(to endpoint, request call) {
	c.t.Helper()
	c.send(to, request)
	if !c.next() {
		c.t.Fatalf("%s: the stream did not begin: %+v", c.language, c.received)
	}
}

func (c *client) finish() response {
	c.t.Helper()
	for c.next() {
	}
	return c.received
}

func (c *client) do(to endpoint, request call) response {
	c.t.Helper()
	c.send(to, request)
	return c.finish()
}
