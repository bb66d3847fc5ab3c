package inference

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/fairlane-scheduler/fairlane/fsm"
)

// The paths of the inference API.
const (
	Chat        = "/v1/chat/completions"
	Completions = "/v1/completions"
	Responses   = "/v1/responses"
	Embeddings  = "/v1/embeddings"
)

// Paths are the only ones that a job can request.
var Paths = []string{Chat, Completions, Responses, Embeddings}

// Request is a job's payload: a line of OpenAI's batch format, or only the body of a completion.
type Request struct {
	Path    string
	Body    Object
	Relayed bool
}

// ParsePayload ignores fields that it does not know, such as custom_id and headers.
func ParsePayload(payload []byte) (Request, error) {
	line, err := ParseObject(payload)
	switch {
	case err != nil:
		return Request{}, fmt.Errorf("the payload %w", err)
	case line.Has("url"):
	case line.Has("messages"):
		return Request{Path: Chat, Body: line}, nil
	case line.Has("prompt"):
		return Request{Path: Completions, Body: line}, nil
	default:
		return Request{}, errors.New(`the payload has no messages, prompt or url; write it as {"url": "/v1/embeddings", "body": {...}}`)
	}
	r := Request{Path: Field[string](line, "url"), Relayed: Field[bool](line, "relayed")}
	if !slices.Contains(Paths, r.Path) {
		return r, fmt.Errorf("the url %.100q is not one of %s", r.Path, strings.Join(Paths, ", "))
	}
	if line.Has("method") && !strings.EqualFold(Field[string](line, "method"), http.MethodPost) {
		return r, errors.New("the method must be POST")
	}
	if r.Body, err = ParseObject(line.fields["body"]); err != nil {
		return r, fmt.Errorf("the body %w", err)
	}
	return r, nil
}

// Payload is the inverse of ParsePayload.
func (r Request) Payload() []byte {
	return fmt.Appendf(nil, `{"url":%q,"relayed":%t,"body":%s}`, r.Path, r.Relayed, r.Body.Text)
}

// Name returns the kind of a model, or the job's user for a request's user. That is the name itself
// if the cluster accepts it, and otherwise its two ends with a hash between them.
func Name(name string) string {
	if len(name) <= fsm.MaxTextBytes && !strings.Contains(name, "\x00") {
		return name
	}
	const kept = 47 // bytes at each end: the start has a key's prefix, and the end a model's file name
	sum := sha256.Sum256([]byte(name))
	short := fmt.Sprintf("%s~%x~%s", name[:min(kept, len(name))], sum[:16], name[max(len(name)-kept, 0):])
	return strings.ReplaceAll(strings.ToValidUTF8(short, ""), "\x00", "")
}

// Object is a JSON object with its original text.
type Object struct {
	Text   []byte
	fields map[string]json.RawMessage
}

// maxFields bounds the memory of an Object.
const maxFields = 1000

// ParseObject returns an error that continues a sentence about the text.
func ParseObject(text []byte) (Object, error) {
	text = bytes.TrimPrefix(text, []byte("\uFEFF"))
	o, decoder := Object{text, map[string]json.RawMessage{}}, json.NewDecoder(bytes.NewReader(text))
	if first, _ := decoder.Token(); first != json.Delim('{') || !utf8.Valid(text) || !json.Valid(text) {
		return o, errors.New("is not a valid JSON object in UTF-8")
	}
	for decoder.More() {
		token, _ := decoder.Token() // the text is valid
		name, _ := token.(string)
		// Servers differ in which duplicate they use, and Ollama ignores case. Either would let a request
		// use a model that its API key does not allow.
		if strings.EqualFold(name, "model") && (name != "model" || o.Has(name)) {
			return o, errors.New(`must name its "model" only once, in lower case`)
		}
		if len(o.fields) == maxFields {
			return o, fmt.Errorf("has more than %d fields", maxFields)
		}
		var value json.RawMessage
		_ = decoder.Decode(&value)
		o.fields[name] = value
	}
	return o, nil
}

// Has reports whether the object has a field.
func (o *Object) Has(name string) bool { return o.fields[name] != nil }

// Field returns the zero value if the field is missing or has another type, which the model server judges.
func Field[T any](o Object, name string) (value T) {
	_ = json.Unmarshal(o.fields[name], &value)
	return value
}

// Set replaces a field. Other values keep their numbers and their order of keys, which a schema depends on.
func (o *Object) Set(name string, value any) {
	o.fields[name] = Encode(value)
	o.Text = Encode(o.fields)
}

// Encode returns the JSON of a value that is known to have one, on one line.
func Encode(value any) []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		panic("cannot encode a value that came from JSON: " + err.Error())
	}
	return bytes.TrimSpace(text.Bytes())
}
