package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeStreamer passes each token to deliver, which returns the pieces that the reader gets.
type fakeStreamer struct {
	deliver func(token int, text []byte) [][]byte
}

func (fakeStreamer) servers() []int { return nil }

func (f fakeStreamer) stream(ctx context.Context, answers []*answer) error {
	c := newCrew(ctx)
	for _, a := range answers {
		token := -1
		c.run(func(ctx context.Context) error {
			return a.write(ctx, func(text []byte) error {
				token++
				for _, piece := range f.deliver(token, text) {
					if err := a.read(piece); err != nil {
						return err
					}
				}
				return nil
			})
		})
	}
	c.all.Wait()
	return c.end()
}

func TestTokenLatency(t *testing.T) {
	for name, c := range map[string]struct {
		delay          time.Duration // of each send
		minP50, maxP50 float64
	}{
		"keeps up":   {delay: 3 * time.Millisecond, minP50: 3, maxP50: 3},
		"falls back": {delay: 25 * time.Millisecond, minP50: 350, maxP50: 450},    // 5 ms more for each of 75 tokens
		"overloaded": {delay: 500 * time.Millisecond, minP50: 2000, maxP50: 2100}, // unsent, 3.5 s after the start
	} {
		synctest.Test(t, func(t *testing.T) {
			out, err := measureTokens(t.Context(), fakeStreamer{func(_ int, text []byte) [][]byte {
				time.Sleep(c.delay)
				return [][]byte{text[:3], text[3:]}
			}}, 3, 2*time.Second)
			if err != nil || out.p50MS < c.minP50 || out.p50MS > c.maxP50 {
				t.Errorf("%s: p50 is %v ms (%v), want %v to %v", name, out.p50MS, err, c.minP50, c.maxP50)
			}
		})
	}
}

func TestTokensArriveOnceAndInOrder(t *testing.T) {
	const last = int((warmUp + time.Second) / tokenGap)
	for name, c := range map[string]struct {
		token, copies int
		want          string
	}{
		"lost":          {token: 7, copies: 0, want: `"0000008 " in place of its token 7`},
		"repeated":      {token: 7, copies: 2, want: `"0000007 " in place of its token 8`},
		"last lost":     {token: last, copies: 0, want: "75 of 76 written tokens arrived"},
		"last repeated": {token: last, copies: 2, want: "in place of its token 76"},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, err := measureTokens(t.Context(), fakeStreamer{func(token int, text []byte) [][]byte {
				if token == c.token {
					return [][]byte{text, text}[:c.copies]
				}
				return [][]byte{text}
			}}, 1, time.Second)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
		})
	}
}
