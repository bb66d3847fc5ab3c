package fairlane

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// output gives what the cluster has of the newest attempt of a job.
func (w *world) output(id JobID) string {
	j := w.job(id)
	return string(j.outputs[j.Attempt])
}

// wantOutput checks what the cluster has, and that nothing was sent out of its place.
func (w *world) wantOutput(id JobID, want string) {
	w.t.Helper()
	if got := w.output(id); got != want {
		w.t.Errorf("the output of job %d has %d bytes %.60q, want %d bytes %.60q", id, len(got), got, len(want), want)
	}
	if gaps := w.job(id).gaps; gaps != 0 {
		w.t.Errorf("%d pieces of job %d left a gap", gaps, id)
	}
}

// write writes each text and ends the test when that fails.
func write(t *testing.T, out io.Writer, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if n, err := io.WriteString(out, text); err != nil || n != len(text) {
			t.Errorf("write of %d bytes took %d: %v", len(text), n, err)
		}
	}
}

// TestBatchRule: what is sent at once, and what only after 250 ms.
func TestBatchRule(t *testing.T) {
	many := func(s string, n int) string { return strings.Repeat(s, n) }
	for name, c := range map[string]struct {
		writes []string
		atOnce bool
	}{
		"a word":                              {[]string{"hello"}, false},
		"newline":                             {[]string{"a\n"}, true},
		"point":                               {[]string{"a."}, true},
		"question mark":                       {[]string{"a?"}, true},
		"exclamation mark":                    {[]string{"a!"}, true},
		"comma":                               {[]string{"a,"}, true},
		"semicolon":                           {[]string{"a;"}, false},
		"the whole buffer":                    {[]string{"a", "b", "c.d"}, true},
		"100 characters":                      {[]string{many("a", 100)}, false},
		"101 characters":                      {[]string{many("a", 101)}, true},
		"100 characters of two bytes":         {[]string{many("é", 100)}, false},
		"101 characters of four bytes":        {[]string{many("😀", 101)}, true},
		"101 characters in tokens":            {[]string{many("a", 60), many("b", 40), "c"}, true},
		"100 characters, one in two writes":   {[]string{many("a", 99) + "\xc3", "\xa9"}, false},
		"nothing at all counts as no writing": {[]string{""}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
					write(t, job.Output(), c.writes...)
					time.Sleep(time.Second)
					return nil, nil
				})
				id, all := w.enqueue("a"), strings.Join(c.writes, "")
				if c.atOnce {
					w.wantOutput(id, all)
				} else {
					w.wantOutput(id, "")
				}
				advance(flushAfter - time.Millisecond)
				if !c.atOnce {
					w.wantOutput(id, "")
				}
				advance(time.Millisecond)
				w.wantOutput(id, all)
				advance(time.Second)
				w.wantOutput(id, all)
			})
		})
	}
}

// TestTimeCountsFromTheFirst: the 250 ms count from the first byte that waits, not from the last.
func TestTimeCountsFromTheFirst(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			for range 9 {
				if err := job.Token("x"); err != nil {
					t.Error(err)
				}
				time.Sleep(100 * time.Millisecond)
			}
			return nil, nil
		})
		id := w.enqueue("a")
		advance(flushAfter)
		w.wantOutput(id, "xxx")
		advance(300 * time.Millisecond) // the next batch began at 300 ms
		w.wantOutput(id, "xxxxxx")
		advance(time.Second)
		w.wantOutput(id, "xxxxxxxxx")
	})
}

// TestOutputInterval: text waits for the interval that was set when it was written, or goes earlier
// with later text.
func TestOutputInterval(t *testing.T) {
	const ms = time.Millisecond
	type piece struct {
		interval time.Duration
		text     string
	}
	for name, c := range map[string]struct {
		pieces []piece
		wait   time.Duration
	}{
		"every write":           {[]piece{{0, "a"}, {0, "b"}}, 0},
		"shorter":               {[]piece{{20 * ms, "a"}}, 20 * ms},
		"longer":                {[]piece{{time.Minute, "a"}}, time.Minute},
		"punctuation":           {[]piece{{time.Minute, "a."}}, 0},
		"long text":             {[]piece{{time.Minute, strings.Repeat("a", 101)}}, 0},
		"shortened in a batch":  {[]piece{{time.Minute, "a"}, {20 * ms, "b"}}, 20 * ms},
		"lengthened in a batch": {[]piece{{20 * ms, "a"}, {time.Minute, "b"}}, 20 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var all string
				w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
					for _, p := range c.pieces {
						wantErr(t, job.SetOutputInterval(p.interval), nil)
						wantErr(t, job.SetOutputInterval(-1), ErrInvalidArgument)
						wantErr(t, job.SetOutputInterval(time.Minute+1), ErrInvalidArgument)
						write(t, job.Output(), p.text)
						all += p.text
					}
					time.Sleep(2 * time.Minute)
					return nil, nil
				})
				id := w.enqueue("a")
				if c.wait > 0 {
					advance(c.wait - 1)
					w.wantOutput(id, "")
					advance(1)
				}
				w.wantOutput(id, all)
				advance(2 * time.Minute)
			})
		})
	}
}

// TestOutputIntervalIsPerAttempt: the next job in the same slot has the default again.
func TestOutputIntervalIsPerAttempt(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first := true
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			if first {
				first = false
				return nil, job.SetOutputInterval(0)
			}
			write(t, job.Output(), "a")
			time.Sleep(time.Second)
			return nil, nil
		})
		w.enqueue("a")
		id := w.enqueue("a")
		w.wantOutput(id, "")
		advance(flushAfter)
		w.wantOutput(id, "a")
		advance(time.Second)
	})
}

// TestEveryTokenToASlowCluster: with the interval 0, writes do not wait for the call in flight, and
// share the next one.
func TestEveryTokenToASlowCluster(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const tokens, gap, latency = 500, 20 * time.Millisecond, time.Second
		w.faults(func(s seen) fault {
			if s.method == "AppendOutput" {
				return fault{wait: latency}
			}
			return fault{}
		})
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			wantErr(t, job.SetOutputInterval(0), nil)
			began := time.Now()
			for range tokens {
				wantErr(t, job.Token("a"), nil)
				time.Sleep(gap)
			}
			if blocked := time.Since(began) - tokens*gap; blocked != 0 {
				t.Errorf("the writes blocked for %v", blocked)
			}
			return nil, nil
		})
		id := w.enqueue("a")
		advance(time.Minute)
		w.wantOutput(id, strings.Repeat("a", tokens))
		if calls, most := len(w.requests("AppendOutput")), int(tokens*gap/latency)+1; calls > most {
			t.Errorf("%d calls, want at most %d", calls, most)
		}
	})
}

// TestRestGoesWithTheOutcome: what is left costs no call of its own, whatever the outcome is.
func TestRestGoesWithTheOutcome(t *testing.T) {
	for name, outcome := range map[string]error{"success": nil, "failure": errors.New("no"), "discard": Discard(errors.New("no")), "snooze": Snooze(time.Hour)} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var out io.Writer
				w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
					out = job.Output()
					write(t, out, "first.", "rest")
					return []byte("1"), outcome
				})
				id := w.enqueue("a")
				w.wantOutput(id, "first.rest")
				for _, s := range w.requests("AppendOutput") {
					for _, p := range s.req.(*fairlanev1.AppendOutputRequest).Parts {
						if strings.Contains(string(p.Data), "rest") {
							t.Error("the rest was sent by itself")
						}
					}
				}
				if _, err := out.Write([]byte("late.")); !errors.Is(err, errReturned) {
					t.Errorf("after the handler has returned Write gives %v", err)
				}
				advance(time.Second)
				w.wantOutput(id, "first.rest")
			})
		})
	}
}

// TestFullBuffer: Write waits when 1 MiB is not acknowledged, goes on when the cluster takes more, and ends with its context.
func TestFullBuffer(t *testing.T) {
	for name, cancel := range map[string]bool{"goes on": false, "cancelled": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.full = true
				text := strings.Repeat("é", outputBytes) // twice the buffer
				var took int
				var failed error
				returned := false
				w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
					took, failed = io.WriteString(job.Output(), text)
					returned = true
					return nil, nil
				})
				id := w.enqueue("a")
				advance(19 * time.Second)
				if returned {
					t.Fatalf("Write took %d bytes: %v", took, failed)
				}
				if calls := len(w.requests("AppendOutput")); calls < 3 || calls > 15 {
					t.Errorf("%d calls in 19 s to a cluster that is full", calls)
				}
				w.wantOutput(id, "")
				if cancel {
					if _, err := w.client.Cancel(t.Context(), id); err != nil {
						t.Fatal(err)
					}
					advance(5 * time.Second)
					if took != outputBytes || !errors.Is(failed, ErrCancelled) {
						t.Errorf("Write took %d bytes: %v; want %d and cancelled", took, failed, outputBytes)
					}
					return
				}
				w.mu.Lock()
				w.full = false
				w.mu.Unlock()
				advance(10 * time.Second)
				w.wantState(id, StateSucceeded)
				w.wantOutput(id, text)
			})
		})
	}
}

// TestProgress: the latest report wins, reports are limited in number and in form, and none waits.
func TestProgress(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			for i := range 1000 {
				job.Progress(float64(i)/1000, fmt.Sprint("step ", i))
			}
			time.Sleep(time.Second)
			job.Progress(math.NaN(), strings.Repeat("é", 1000))
			time.Sleep(time.Second)
			for range 100 {
				job.Progress(7, "")
				time.Sleep(10 * time.Millisecond)
			}
			return nil, nil
		})
		id := w.enqueue("a")
		advance(flushAfter)
		if p := w.job(id).Progress; p.GetMessage() != "step 999" {
			t.Errorf("after 250 ms the cluster has %v, want the latest", p)
		}
		if n := len(w.requests("AppendOutput")); n > 2 {
			t.Errorf("%d calls for reports that come together", n)
		}
		advance(time.Second)
		if p := w.job(id).Progress; p.Fraction != 0 || len(p.Message) != messageBytes || !utf8.ValidString(p.Message) {
			t.Errorf("got %v and %d bytes of message", p.Fraction, len(p.Message))
		}
		advance(time.Second)
		if p := w.job(id).Progress; p.Fraction != 1 {
			t.Errorf("got %v, want the bound", p.Fraction)
		}
		advance(time.Second)
		if n := len(w.requests("AppendOutput")); n > 8 {
			t.Errorf("%d calls for all reports", n)
		}
	})
}

// TestProgressWhileFull: a report neither waits for room nor is forgotten.
func TestProgressWhileFull(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.full = true
		w.start("a:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
			write(t, job.Output(), "x.")
			job.Progress(0.5, "half")
			<-ctx.Done()
			return nil, ctx.Err()
		}, Grace(0))
		id := w.enqueue("a")
		advance(5 * time.Second)
		w.mu.Lock()
		w.full = false
		w.mu.Unlock()
		advance(10 * time.Second)
		if p := w.job(id).Progress; p.GetFraction() != 0.5 {
			t.Errorf("the cluster has progress %v", p)
		}
		w.wantOutput(id, "x.")
	})
}

// TestOutputOfAJobMadeByHand: handlers can be tested without a cluster.
func TestOutputOfAJobMadeByHand(t *testing.T) {
	job := &Job[int]{Args: 1}
	write(t, job.Output(), "nowhere")
	if err := job.Token("nowhere"); err != nil {
		t.Error(err)
	}
	job.Progress(1, "")
	wantErr(t, job.SetOutputInterval(0), nil)
	wantErr(t, job.SetOutputInterval(-1), ErrInvalidArgument)
}

// TestWritersTogether: concurrent writers of small texts never mix them.
func TestWritersTogether(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			done := make(chan struct{})
			for g := range 8 {
				go func() {
					defer func() { done <- struct{}{} }()
					for range 200 {
						write(t, job.Output(), strings.Repeat(string(rune('a'+g)), 9)+"\n")
					}
				}()
			}
			for range 8 {
				<-done
			}
			return nil, nil
		})
		id := w.enqueue("a")
		advance(time.Second)
		got := w.output(id)
		if len(got) != 8*200*10 {
			t.Fatalf("%d bytes", len(got))
		}
		for line := range strings.Lines(got) {
			if line != strings.Repeat(line[:1], 9)+"\n" {
				t.Fatalf("mixed: %q", line)
			}
		}
	})
}

// TestEachByteOnce: whatever happens to the calls, each byte arrives once, and a call is repeated as it was.
func TestEachByteOnce(t *testing.T) {
	for name, wrong := range map[string]fault{"answer lost": {after: true}, "broken before": {before: true}, "down": {dial: true},
		"hangs": {hang: true}, "busy": {refuse: ErrBusy}, "no leader": {refuse: ErrNoLeader}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.faults(func(s seen) fault {
					if s.method == "AppendOutput" && s.nth%3 != 0 {
						return wrong
					}
					return fault{}
				})
				var want strings.Builder
				w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
					for i := range 100 {
						line := fmt.Sprintf("line %d\n", i)
						want.WriteString(line)
						write(t, job.Output(), line)
						time.Sleep(time.Second)
					}
					return nil, nil
				})
				id := w.enqueue("a")
				advance(2 * time.Minute)
				w.wantState(id, StateSucceeded)
				w.wantOutput(id, want.String())
				sent := w.requests("AppendOutput")
				for i := 0; i+2 < len(sent); i += 3 {
					one := sent[i].req.(*fairlanev1.AppendOutputRequest).Parts[0]
					for _, s := range sent[i+1 : i+3] {
						if again := s.req.(*fairlanev1.AppendOutputRequest).Parts[0]; again.Offset != one.Offset || !bytes.Equal(again.Data, one.Data) {
							t.Fatalf("sent %d %q, then %d %q", one.Offset, one.Data, again.Offset, again.Data)
						}
					}
				}
			})
		})
	}
}

// TestUnansweredGoesWithTheOutcome: output whose call hangs goes with the outcome, which does not wait for it; nor do heartbeats.
func TestUnansweredGoesWithTheOutcome(t *testing.T) {
	for name, wrong := range map[string]fault{"hangs": {hang: true}, "answer lost": {after: true}, "down": {dial: true}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.faults(func(s seen) fault {
					if s.method == "AppendOutput" {
						return wrong
					}
					return fault{}
				})
				w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
					write(t, job.Output(), "one.", "two.")
					time.Sleep(30 * time.Second)
					write(t, job.Output(), "three.")
					return nil, nil
				})
				id := w.enqueue("a")
				advance(30*time.Second - 1)
				// A stream that takes the place of another begins with one.
				if got, most := len(w.requests("Heartbeat")), max(len(w.requests("Work")), 1); got == 0 || got > most {
					t.Errorf("%d heartbeats in 30 s, want one to %d", got, most)
				}
				advance(1)
				w.wantState(id, StateSucceeded)
				w.wantOutput(id, "one.two.three.")
			})
		})
	}
}

// TestCalls: no call is larger than allowed, and none splits a character.
func TestCalls(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		text := "a" + strings.Repeat("😀", outputBytes)
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			write(t, job.Output(), text)
			return bytes.Repeat([]byte("r"), 1<<20), nil
		})
		id := w.enqueue("a")
		advance(10 * time.Second)
		w.wantState(id, StateSucceeded)
		w.wantOutput(id, text)
		for _, s := range w.requests("AppendOutput") {
			size := 0
			for _, p := range s.req.(*fairlanev1.AppendOutputRequest).Parts {
				size += len(p.Data)
				if !utf8.Valid(p.Data) {
					t.Errorf("a character is split at %d or %d", p.Offset, p.Offset+uint64(len(p.Data)))
				}
			}
			if size > appendBytes {
				t.Errorf("a call with %d bytes", size)
			}
		}
		finish := w.requests("Finish")[0].req.(*fairlanev1.FinishRequest)
		if size := len(finish.GetSuccess().GetResult()) + len(finish.GetRest().GetData()); size > finishBytes || finish.GetRest() == nil {
			t.Errorf("the finish has %d bytes, %d of them output", size, len(finish.GetRest().GetData()))
		}
	})
}

// TestOverByOutput: the answer to a piece of output ends the run as that to a heartbeat would, and much earlier.
func TestOverByOutput(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(*fakeJob)
		want  error
	}{
		"lost":      {func(j *fakeJob) { j.fence, j.State = 0, StateTimedOut }, ErrClaimLost},
		"cancelled": {func(j *fakeJob) { j.State = StateCancelled }, ErrCancelled},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var cause, failed error
				var took time.Duration
				w.start("a:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
					time.Sleep(time.Second)
					write(t, job.Output(), "x.")
					began := time.Now()
					<-ctx.Done()
					cause, took = context.Cause(ctx), time.Since(began)
					_, failed = io.WriteString(job.Output(), "y")
					return nil, ctx.Err()
				})
				id := w.enqueue("a")
				w.mu.Lock()
				c.spoil(w.jobs[uint64(id)])
				w.mu.Unlock()
				advance(5 * time.Second)
				wantErr(t, cause, c.want)
				wantErr(t, failed, c.want)
				if took != 0 {
					t.Errorf("the handler was told after %v", took)
				}
			})
		})
	}
}

// TestLostBytesAreTold: a cluster that has less than it acknowledged gets no output with a hole, and the writer hears of it.
func TestLostBytesAreTold(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var failed error
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			write(t, job.Output(), "one.")
			time.Sleep(time.Second)
			write(t, job.Output(), "two.")
			time.Sleep(time.Second)
			_, failed = io.WriteString(job.Output(), "three.")
			return nil, nil
		})
		id := w.enqueue("a")
		w.wantOutput(id, "one.")
		w.mu.Lock()
		w.jobs[uint64(id)].outputs = nil
		w.mu.Unlock()
		advance(3 * time.Second)
		wantErr(t, failed, ErrOutputGap)
		w.wantState(id, StateSucceeded)
		if got := w.output(id); got != "" {
			t.Errorf("the cluster has %q", got)
		}
	})
}

// TestOutputIsASignOfLife: while output is acknowledged no claim is given up, although no heartbeat comes through.
func TestOutputIsASignOfLife(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.lease = 4 * time.Second
		w.faults(func(s seen) fault { return fault{dial: s.method == "Heartbeat"} })
		w.start("a:1", func(ctx context.Context, job *RawJob) ([]byte, error) {
			for range 30 {
				write(t, job.Output(), ".")
				time.Sleep(time.Second)
			}
			return nil, ctx.Err()
		})
		id := w.enqueue("a")
		advance(31 * time.Second)
		w.wantState(id, StateSucceeded)
		if n := w.count(EventLost); n != 0 {
			t.Errorf("%d claims lost", n)
		}
	})
}

// TestRenewalsNeverGoBack: the answer to an earlier request that comes later does not shorten the lease.
func TestRenewalsNeverGoBack(t *testing.T) {
	table := newClaims(newMachineClock())
	c := &claim{renewed: make(chan struct{})}
	table.renew(c, instant{mono: 5, wall: 5})
	table.renew(c, instant{mono: 3, wall: 3})
	if c.granted.mono != 5 {
		t.Errorf("the lease counts from %v", c.granted.mono)
	}
}

// TestManyStreams: a hundred jobs of a thousand tokens each share the calls, one in flight.
func TestManyStreams(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const jobs, tokens, latency = 100, 1000, 50 * time.Millisecond
		w.faults(func(s seen) fault {
			if s.method == "AppendOutput" {
				return fault{wait: latency}
			}
			return fault{}
		})
		token := func(i int) string {
			if i%10 == 9 {
				return "end. "
			}
			return "word "
		}
		var want strings.Builder
		for i := range tokens {
			want.WriteString(token(i))
		}
		w.start("a:100", func(_ context.Context, job *RawJob) ([]byte, error) {
			for i := range tokens {
				if err := job.Token(token(i)); err != nil {
					return nil, err
				}
				time.Sleep(20*time.Millisecond + time.Duration(job.ID)*time.Microsecond)
			}
			return nil, nil
		})
		began := time.Now()
		var ids []JobID
		for range jobs {
			ids = append(ids, w.enqueue("a"))
		}
		advance(30 * time.Second)
		var ended time.Time
		for _, id := range ids {
			w.wantState(id, StateSucceeded)
			w.wantOutput(id, want.String())
		}
		for _, s := range w.requests("Finish") {
			ended = s.at
		}
		calls, parts := w.requests("AppendOutput"), 0
		for i, s := range calls {
			parts += len(s.req.(*fairlanev1.AppendOutputRequest).Parts)
			if i > 0 && s.at.Sub(calls[i-1].at) < latency {
				t.Fatalf("call %d was sent %v after the one before, which was still in flight", i, s.at.Sub(calls[i-1].at))
			}
		}
		t.Logf("%d tokens in %v: %d calls, %d parts", jobs*tokens, ended.Sub(began), len(calls), parts)
		if most := int(ended.Sub(began)/latency) + 1; len(calls) > most || len(calls) == 0 {
			t.Errorf("%d calls, want at most %d", len(calls), most)
		}
	})
}

// TestOutputGap: runs with the default interval share one call per appendGap, and do not delay a run
// with the interval 0 or a full buffer.
func TestOutputGap(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const runs, step = 50, time.Millisecond
		var jobs []*RawJob
		var ids []JobID
		w.start(fmt.Sprint("a:", runs), func(ctx context.Context, job *RawJob) ([]byte, error) {
			jobs = append(jobs, job)
			<-ctx.Done()
			return nil, ctx.Err()
		}, Grace(0))
		for range runs {
			ids = append(ids, w.enqueue("a"))
		}
		for _, job := range jobs {
			write(t, job.Output(), ".")
			advance(step)
		}
		if calls, want := len(w.requests("AppendOutput")), int(runs*step/appendGap)+1; calls != want {
			t.Errorf("%d calls, want %d", calls, want)
		}
		for _, id := range ids {
			w.wantOutput(id, ".")
		}

		wantErr(t, jobs[0].SetOutputInterval(0), nil)
		for i, text := range []string{"a", strings.Repeat("a", appendBytes)} {
			write(t, jobs[2].Output(), ".")
			synctest.Wait()
			w.wantOutput(ids[2], strings.Repeat(".", i+1))
			write(t, jobs[i].Output(), text)
			synctest.Wait()
			if !strings.HasPrefix(w.output(ids[i]), ".a") {
				t.Errorf("urgent text of %d bytes waits", len(text))
			}
		}
	})
}

// TestDrainEndsOutput: a run that is given back leaves nothing behind that writes or sends.
func TestDrainEndsOutput(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.full = true
		var failed error
		stop := w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			_, failed = job.Output().Write(make([]byte, 2*outputBytes))
			return nil, failed
		}, Grace(time.Second))
		id := w.enqueue("a")
		wantErr(t, stop(), nil)
		wantErr(t, failed, ErrDraining)
		w.wantState(id, StatePending)
		calls := len(w.requests("AppendOutput"))
		advance(time.Minute)
		if now := len(w.requests("AppendOutput")); now != calls {
			t.Errorf("%d calls after Run had returned", now-calls)
		}
		synctest.Wait()
	})
}

// TestNobodyWaitsForARest: an outcome whose output does not fit beside it waits for room, but not when the job is cancelled meanwhile.
func TestNobodyWaitsForARest(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.full = true
		var out io.Writer
		w.start("a:1", func(_ context.Context, job *RawJob) ([]byte, error) {
			out = job.Output()
			write(t, out, strings.Repeat("x", outputBytes-1))
			return make([]byte, 1<<20), nil
		})
		id := w.enqueue("a")
		advance(5 * time.Second)
		if n := len(w.requests("Finish")); n != 0 {
			t.Fatalf("finished without room for the output: %d", n)
		}
		_, err := io.WriteString(out, "y")
		wantErr(t, err, errReturned)
		if _, err := w.client.Cancel(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		advance(20 * time.Second)
		if n := len(w.requests("Finish")); n != 1 || w.job(id).fence != 0 {
			t.Errorf("%d finishes of the cancelled job", n)
		}
	})
}
