// Package upstream is the worker of "fairlane work --http", which forwards jobs to one
// OpenAI-compatible model server. Package inference describes the jobs.
package upstream

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/inference"
	"github.com/fairlane-scheduler/fairlane/fsm"
)

const (
	probeTimeout = 10 * time.Second
	maxListBytes = 8 << 20
)

// Server is a model server. It is safe for concurrent use.
type Server struct {
	base      string // the URL of /v1
	key       string
	transport *http.Transport // unlike a client, it follows no redirects
}

// NewServer takes an address without a path, or the base URL that an OpenAI client would use. No error
// repeats the address, which may contain a secret.
func NewServer(address, key string) (*Server, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil, errors.New("expected a URL such as http://127.0.0.1:8080")
	}
	if u.User != nil || strings.ContainsAny(address, "?#") {
		return nil, errors.New("the URL cannot have credentials, a query or a fragment; pass the server's key with --http-api-key-file")
	}
	s := &Server{base: strings.TrimRight(address, "/"), key: key, transport: http.DefaultTransport.(*http.Transport).Clone()}
	for _, path := range inference.Paths {
		if strings.HasSuffix(s.base, path) {
			return nil, fmt.Errorf("expected the server's base URL, without %s", path)
		}
	}
	if !strings.Contains(u.Path, "/v1") {
		s.base += "/v1"
	}
	// A request on a connection that the server has just closed looks like a crash, and llama.cpp spends
	// a thread on each idle one. Only TLS makes a new connection expensive.
	s.transport.DisableKeepAlives = u.Scheme == "http"
	s.transport.DisableCompression = true
	return s, nil
}

func (s *Server) send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, s.base+strings.TrimPrefix(path, "/v1"), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if s.key != "" {
		request.Header.Set("Authorization", "Bearer "+s.key)
	}
	return s.transport.RoundTrip(request)
}

// failure reads a response whose status is not 200.
func (s *Server) failure(response *http.Response) *inference.StatusError {
	switch status := response.StatusCode; {
	case status == http.StatusUnauthorized: // its body can quote a part of the key, and the caller's own key is fine
		return badGateway("the model server rejected the worker's key; set FAIRLANE_HTTP_API_KEY or --http-api-key-file for fairlane work")
	case status < http.StatusBadRequest:
		return badGateway(fmt.Sprintf("the model server responded with status %d, and redirects are not followed; check the URL of --http", status))
	}
	// The job's error is cut earlier, so it never ends with half of the key. A partial body is better than none.
	body, _ := io.ReadAll(io.LimitReader(response.Body, 1<<20))
	return s.statusError(response.StatusCode, body)
}

func (s *Server) statusError(status int, body []byte) *inference.StatusError {
	const shortestSecret = 8 // a placeholder such as "x" would match ordinary words
	text := strings.TrimSpace(string(body))
	if len(s.key) >= shortestSecret {
		text = strings.ReplaceAll(text, s.key, "[key]")
	}
	return &inference.StatusError{Status: status, Body: strings.ToValidUTF8(text[:min(len(text), fsm.MaxErrorBytes)], "\uFFFD")}
}

func badGateway(text string) *inference.StatusError {
	return &inference.StatusError{Status: http.StatusBadGateway, Body: text}
}

// model is what a kind stands for.
type model struct {
	name string
	// hasTimings is true for llama.cpp, whose streams count their tokens without being asked.
	hasTimings bool
}

// models returns the server's models by kind, or an error if it is not ready. If names are given, they
// are the models, and the server does not need to have a list.
func (s *Server) models(ctx context.Context, names []string) (map[string]model, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	response, err := s.send(ctx, http.MethodGet, "/v1/models", nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if isUnavailable(response.StatusCode) || response.StatusCode != http.StatusOK && len(names) == 0 {
		return nil, fmt.Errorf("GET %s/models: %.300w", s.base, s.failure(response))
	}
	var list struct {
		Data []struct {
			ID      string
			Aliases []string
			OwnedBy string `json:"owned_by"`
		}
	}
	_ = json.NewDecoder(io.LimitReader(response.Body, maxListBytes)).Decode(&list) // an empty list is reported below
	if len(names) == 0 {
		for _, m := range list.Data {
			// Ollama lists a tag that its clients usually omit.
			names = append(append(names, m.ID, strings.TrimSuffix(m.ID, ":latest")), m.Aliases...)
		}
	}
	models := byKind(names, len(list.Data) > 0 && list.Data[0].OwnedBy == "llamacpp")
	if len(models) == 0 || len(models) > fsm.MaxKinds {
		return nil, fmt.Errorf("%s/models lists %d models, and a worker needs 1 to %d; check the URL, or name the models with --kind", s.base, len(models), fsm.MaxKinds)
	}
	return models, nil
}

func byKind(names []string, hasTimings bool) map[string]model {
	models := map[string]model{}
	for _, name := range names {
		if name != "" {
			models[inference.Name(name)] = model{name, hasTimings}
		}
	}
	return models
}

// isUnavailable reports whether a status is about the server rather than the request.
func isUnavailable(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusBadGateway || status == http.StatusServiceUnavailable
}
