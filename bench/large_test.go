package main

import (
	"bytes"
	"compress/flate"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPayloadsAreIncompressible(t *testing.T) {
	at := time.Now()
	two := append(payload(at, 8<<10), payload(at, 8<<10)...)
	var packed bytes.Buffer
	w, _ := flate.NewWriter(&packed, flate.BestCompression) // the level is valid
	if _, err := w.Write(two); err != nil || w.Close() != nil || packed.Len() < len(two)*99/100 {
		t.Errorf("two payloads shrink from %d to %d bytes (%v)", len(two), packed.Len(), err)
	}
}

// delayedQueue takes delay for each enqueue.
type delayedQueue struct {
	fakeQueue
	delay atomic.Int64
}

func (q *delayedQueue) produce(context.Context) (func(context.Context, [][]byte) error, func(), error) {
	return func(ctx context.Context, payloads [][]byte) error {
		pause(ctx, time.Duration(q.delay.Load()))
		select {
		case q.jobs <- payloads[0]:
		case <-ctx.Done():
		}
		return nil
	}, func() {}, nil
}

// TestBehind checks that the large load covers the second measurement only, and that small jobs
// that never start give a figure.
func TestBehind(t *testing.T) {
	for beside, wantMS := range map[time.Duration]float64{40 * time.Millisecond: 40, time.Hour: 1400} {
		synctest.Test(t, func(t *testing.T) {
			q := &delayedQueue{fakeQueue: fakeQueue{jobs: make(chan []byte)}}
			q.delay.Store(int64(2 * time.Millisecond))
			large := func(ctx context.Context, s step, length time.Duration) (outcome, error) {
				defer q.delay.Store(q.delay.Swap(int64(beside)))
				pause(ctx, warmUp+length)
				return outcome{perSecond: float64(s.payload)}, nil
			}
			out, err := measureBehind(t.Context(), q, large, step{producers: 16, workers: 1, rate: 50, beside: smallBeside}, time.Second)
			if want := (outcome{aloneMS: 2, p90MS: wantMS, perSecond: 256 << 10}); err != nil || out != want {
				t.Errorf("got %+v (%v), want %+v", out, err, want)
			}
		})
	}
}

func TestBehindRatio(t *testing.T) {
	f := figures{fairlaneWAL: {smallAlone: {2, 3, 4}, smallBeside: {12}}}
	if f.derive(); f.median(fairlaneWAL, smallRatio) != 4 {
		t.Errorf("12 ms beside 3 ms gives %v", f[fairlaneWAL][smallRatio])
	}
}
