package inference

import (
	"fmt"
	"regexp"
	"strconv"
)

// StatusError is a failed response. Its text is the job's error.
type StatusError struct {
	Status int
	// Body is the server's own, or a sentence.
	Body string
}

func (e *StatusError) Error() string { return fmt.Sprintf("HTTP %d: %s", e.Status, e.Body) }

var statusText = regexp.MustCompile(`(?s)^HTTP ([45]\d\d): (.*)`)

// ParseError returns nil if a job's error is not that of a StatusError.
func ParseError(text string) *StatusError {
	match := statusText.FindStringSubmatch(text)
	if match == nil {
		return nil
	}
	status, _ := strconv.Atoi(match[1])
	return &StatusError{status, match[2]}
}
