package inference

import (
	"bytes"
	"cmp"
)

const (
	bytesPerToken = 4
	// mediaTokens stands for an inline image or file, whose size says little about its tokens.
	mediaTokens = 1000
	// answerTokens is assumed unless a request allows fewer. Many clients allow the whole context, and
	// charging that in advance would close a shared limit.
	answerTokens = 1000
)

// PromptTokens estimates the tokens of the request.
func (r Request) PromptTokens() int64 {
	size := 0
	for text := range bytes.SplitSeq(r.Body.Text, []byte(`"`)) {
		if bytes.HasPrefix(text, []byte("data:")) {
			size += min(len(text), mediaTokens*bytesPerToken)
		} else {
			size += len(text)
		}
	}
	return int64(size/bytesPerToken + 1)
}

// Estimate estimates the tokens of the request and its whole answer.
func (r Request) Estimate() int64 {
	if r.Path == Embeddings {
		return r.PromptTokens()
	}
	allowed := cmp.Or(Field[int64](r.Body, "max_completion_tokens"), Field[int64](r.Body, "max_output_tokens"), Field[int64](r.Body, "max_tokens"))
	if allowed <= 0 {
		allowed = answerTokens
	}
	return r.PromptTokens() + min(allowed, answerTokens)
}
