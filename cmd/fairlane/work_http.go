package main

import (
	"context"
	"regexp"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/upstream"
	"github.com/fairlane-scheduler/fairlane/internal/textfile"
)

// httpKeyVariable has no flag, because other users can see a process's arguments.
const httpKeyVariable = "FAIRLANE_HTTP_API_KEY"

var headerToken = regexp.MustCompile(`^[!-~]*$`)

// modelServer returns the server of --http.
func (a *app) modelServer(f workFlags) (*upstream.Server, error) {
	origin := httpKeyVariable
	key, _ := a.env(httpKeyVariable)
	if f.httpKeyFile != "" {
		text, err := textfile.ReadASCII(f.httpKeyFile)
		if err != nil {
			return nil, usagef("--http-api-key-file: %w", err)
		}
		origin, key = "--http-api-key-file", strings.TrimPrefix(string(text), httpKeyVariable+"=")
	}
	key = textfile.Plain(key)
	if !headerToken.MatchString(key) || key == "" && f.httpKeyFile != "" {
		return nil, usagef("%s: expected only the model server's key: one line of ASCII, without spaces or comments", origin)
	}
	server, err := upstream.NewServer(f.http, key)
	if err != nil {
		return nil, usagef("--http: %w", err)
	}
	return server, nil
}

// forwardJobs runs the worker of --http.
func (a *app) forwardJobs(ctx context.Context, worker *upstream.Worker) error {
	aborted, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	return a.releaseOnAbort(func() error {
		defer a.onAbort(abort)()
		return worker.Run(ctx, aborted)
	})
}
