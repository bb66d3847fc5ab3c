package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// makeBook has a short lease, so that another painter continues soon after a crash.
var makeBook = fairlane.Define[[]string, string]("book").
	WithDefaults(fairlane.To("pictures"), fairlane.Lease(5*time.Second, time.Second))

// writeBook draws each page once, and binds the pages when the customer has approved them. It runs
// from the top after a crash and after the approval, and saved steps then return immediately.
func writeBook(ctx context.Context, job *fairlane.Job[[]string]) (string, error) {
	var pages []string
	for i, text := range job.Args {
		name := fmt.Sprintf("page:%d", i+1)
		page, err := fairlane.Step(ctx, job, name, func(ctx context.Context) (string, error) {
			fmt.Println("drawing", text)
			return draw(ctx, text, job.StepKey(name))
		})
		if err != nil {
			return "", err
		}
		pages = append(pages, page)
	}
	approved, err := fairlane.WaitForSignal[bool](ctx, job, "approved", 48*time.Hour)
	if err != nil {
		return "", err // ErrSuspended frees the painter for other jobs
	}
	if !approved {
		return "", fairlane.Discard(errors.New("the customer rejected the book"))
	}
	return strings.Join(pages, " "), nil
}

// draw posts a prompt to the image model at STUDIO_MODEL_URL, or imitates a slow one. The key lets
// the model recognize a request that a crash interrupted.
func draw(ctx context.Context, text, idempotencyKey string) (string, error) {
	url := os.Getenv("STUDIO_MODEL_URL")
	if url == "" {
		select {
		case <-time.After(time.Second):
			return "[" + text + "]", nil
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(text))
	if err != nil {
		return "", err
	}
	request.Header.Set("Idempotency-Key", idempotencyKey)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the model responded with %s", response.Status)
	}
	picture, err := io.ReadAll(response.Body)
	return string(picture), err
}
