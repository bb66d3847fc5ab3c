package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

var zeroPayload = make([]byte, 1<<20)

// upload returns an enqueue of one job, without a session if session is 0.
func upload(key string, session uint64, user string, size int) *logv1.Command {
	c := enqueue(1)
	job := c.GetEnqueue().GetJobs()[0]
	c.By, job.User, job.Payload = key, user, zeroPayload[:size]
	if session != 0 {
		c.Repeat = &logv1.Repeat{Session: session, Number: 1}
	}
	return c
}

func submitted(t *testing.T, l *leadership, c *logv1.Command) *pending {
	t.Helper()
	p := newPending(c)
	if err := l.submit(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	return p
}

// TestSmallCommandsPassLargeOnes: whatever another caller has queued, a small command is in the next batch.
func TestSmallCommandsPassLargeOnes(t *testing.T) {
	result := finish(7, 1)
	result.GetFinish().Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: zeroPayload}}
	for name, flood := range map[string]*logv1.Command{
		"another key":     upload("b", 0, "u", 1<<20),
		"another session": upload("a", 7, "u", 1<<20),
		"another user":    upload("a", 0, "v", 1<<20),
		"many jobs":       sentBy("b", enqueue(1000)),
		"small jobs":      upload("b", 0, "u", 7<<10),
		"results":         result,
		"output":          output(7, 1, 0, string(zeroPayload[:100<<10])),
	} {
		t.Run(name, func(t *testing.T) {
			l := blocked(t)
			for range min(30<<20/newPending(flood).cost(), 100) {
				submitted(t, l, flood)
			}
			for range 2 {
				small := []*pending{submitted(t, l, upload("a", 0, "u", 256)), submitted(t, l, finish(8, 1)), submitted(t, l, output(8, 1, 0, "x"))}
				b := l.pack()
				for _, p := range small {
					if !slices.Contains(b.pending, p) {
						t.Fatalf("%T is not in the next batch", p.command.GetOp())
					}
				}
				if !slices.ContainsFunc(b.pending, func(p *pending) bool { return p.command == flood }) {
					t.Fatal("the large commands make no progress")
				}
				if b.bytes > packBytes+1<<20 {
					t.Fatalf("the batch has %d bytes", b.bytes)
				}
			}
		})
	}
}

// TestBatchesGrowWithoutSmallJobs: only small enqueues keep batches short, and only for a while.
func TestBatchesGrowWithoutSmallJobs(t *testing.T) {
	l := blocked(t)
	l.smallJobs = time.Time{}
	for range 30 {
		submitted(t, l, upload("", 7, "u", 200<<10))
	}
	want := func(when string, commands int) {
		t.Helper()
		if b := l.pack(); len(b.pending) != commands {
			t.Errorf("%s: a batch of %d commands, want %d", when, len(b.pending), commands)
		}
	}
	submitted(t, l, finish(8, 1))
	want("with a finish", 1+6)
	submitted(t, l, enqueue(1))
	want("with a small job", 1+1)
	l.smallJobs = time.Now().Add(time.Hour)
	want("soon after it", 1)
	l.smallJobs = time.Now().Add(-bulkAfter - time.Second)
	want("long after it", 6)
}

// TestKeysShareByBytes: busy API keys get the same bytes, however large their commands and however many their sessions are.
func TestKeysShareByBytes(t *testing.T) {
	var q queue
	for key, c := range map[string]struct{ sessions, size int }{"a": {1, 1 << 20}, "b": {16, 256 << 10}, "c": {3, 10 << 10}} {
		for session := range uint64(c.sessions) {
			for range 2 {
				q.push(newPending(upload(key, session+1, "u", c.size)))
			}
		}
	}
	const total = 600 << 20
	got := make(map[string]int)
	for sum := 0; sum < total; {
		p := q.first()
		q.pop()
		q.push(p)
		got[p.command.GetBy()] += p.bytes
		sum += p.bytes
	}
	for _, key := range []string{"a", "b", "c"} {
		if share := float64(got[key]) / total; share < 0.32 || share > 0.35 {
			t.Errorf("key %s got %.3f of the bytes, want a third", key, share)
		}
	}
}

// largeCommands make a large command of each class, for an API key and a session.
var largeCommands = map[string]func(key string, session uint64, size int) *logv1.Command{
	"prompts": func(key string, session uint64, size int) *logv1.Command { return upload(key, session, "u", size) },
	"results": func(key string, session uint64, size int) *logv1.Command {
		c := finish(session, 1)
		c.GetFinish().Outcome = &logv1.Finish_Success{Success: &logv1.Success{Result: zeroPayload[:size]}}
		return sentBy(key, c)
	},
	"output": func(key string, session uint64, size int) *logv1.Command {
		c := output(session, 1, 0, "")
		c.GetOutput().GetParts()[0].Data = zeroPayload[:size]
		return sentBy(key, c)
	},
	"checkpoints": func(key string, session uint64, size int) *logv1.Command {
		save := &logv1.SaveCheckpoints{Session: session, Checkpoints: []*logv1.NewCheckpoint{{Value: zeroPayload[:size]}}}
		return sentBy(key, &logv1.Command{Op: &logv1.Command_SaveCheckpoints{SaveCheckpoints: save}})
	},
}

// TestKeysShareAcrossClasses: two busy keys get the same bytes of the log, whatever each of them sends.
func TestKeysShareAcrossClasses(t *testing.T) {
	l := blocked(t)
	chatShare := func(smallJobs time.Time, commands ...*logv1.Command) float64 {
		l.queue = queue{}
		for _, c := range commands {
			// A key stays busy only if no batch can take its whole backlog.
			for queued := 0; queued <= bulkBytes; {
				queued += submitted(t, l, c).bytes
			}
		}
		got, total := make(map[string]int), 0
		for total < 6*bulkBytes {
			l.smallJobs = smallJobs
			for _, p := range l.pack().pending {
				got[p.command.GetBy()] += p.bytes
				total += submitted(t, l, p.command).bytes
			}
		}
		return float64(got["chat"]) / float64(total)
	}
	for batches, smallJobs := range map[string]time.Time{"short": time.Now().Add(time.Hour), "bulk": {}} {
		for floodName, flood := range largeCommands {
			for otherName, other := range largeCommands {
				for _, size := range []int{7 << 10, 256 << 10} {
					if share := chatShare(smallJobs, flood("images", 7, size), other("chat", 8, 16<<10)); share < 0.45 || share > 0.55 {
						t.Errorf("in %s batches, %s got %.2f of the bytes beside %s of %d bytes, want half", batches, otherName, share, floodName, size)
					}
				}
			}
		}
	}
}

// TestHeartbeatsPassUploads: heartbeats and small finishes wait for no large command, not even for one
// of their own session, and not when they are too many to be direct.
func TestHeartbeatsPassUploads(t *testing.T) {
	l := blocked(t)
	for name, large := range largeCommands {
		l.queue = queue{}
		for range 20 {
			submitted(t, l, large("a", 7, 256<<10))
			submitted(t, l, large("b", 8, 256<<10))
		}
		var small []*pending
		for range maxDirect / weightBytes {
			beat := &logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: 7}}}
			small = append(small, submitted(t, l, sentBy("a", beat)), submitted(t, l, sentBy("a", finish(7, 1))))
		}
		l.pack()
		if i := slices.IndexFunc(small, func(p *pending) bool { return p.where != inFlight }); i >= 0 {
			t.Errorf("beside %s, small command %d is not in the next batch", name, i)
		}
	}
}

// TestBurstOfCallersPostponesNothing: a command's turn does not depend on how many callers its key had
// when it arrived.
func TestBurstOfCallersPostponesNothing(t *testing.T) {
	var q queue
	q.push(newPending(upload("b", 1, "u", 256<<10)))
	q.push(newPending(upload("b", 1, "u", 256<<10)))
	for session := range uint64(2000) {
		q.push(newPending(sentBy("a", finish(session+1, 1))))
	}
	prompt := newPending(upload("a", 1, "u", 50<<10))
	q.push(prompt)
	for passed := 0; q.first() != prompt; {
		p := q.first()
		if q.pop(); p.command.GetBy() == "b" {
			if q.push(p); passed == 2 {
				t.Fatal("half a MiB of commands waits for more than two uploads of 256 KiB")
			}
			passed++
		}
	}
}

// TestPromptPassesUploads: a command waits in proportion to its own size, not for a round of all callers.
func TestPromptPassesUploads(t *testing.T) {
	var q queue
	for session := range uint64(16) {
		q.push(newPending(upload("", session+1, "u", 256<<10)))
	}
	next := func() *pending {
		p := q.first()
		q.pop()
		return p
	}
	for range 100 {
		q.push(next())
		prompt := newPending(upload("", 99, "v", 16<<10))
		q.push(prompt)
		for passed := 0; q.first() != prompt; passed++ {
			if q.push(next()); passed == 2 {
				t.Fatal("a prompt of 16 KiB waits for more than two uploads of 256 KiB")
			}
		}
		next()
	}
}

// TestQueueKeepsEachCallersOrder: every command that is not abandoned leaves once, after its caller's earlier ones.
func TestQueueKeepsEachCallersOrder(t *testing.T) {
	seed := testenv.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	var q queue
	want := make(map[string][]*pending)
	nameOf := func(c *logv1.Command) string {
		if session := c.GetRepeat().GetSession(); session != 0 {
			return fmt.Sprint(c.GetBy(), session)
		}
		return c.GetBy() + c.GetEnqueue().GetJobs()[0].GetUser()
	}
	for step := 0; step < 20_000 || q.head() != nil; step++ {
		if step < 20_000 && rng.IntN(10) < 3+step/500%2*4 {
			p := newPending(upload(fmt.Sprint("k", rng.IntN(3)), rng.Uint64N(3), fmt.Sprint("u", rng.IntN(2)), rng.IntN(1<<20)>>rng.IntN(16)))
			if q.push(p); rng.IntN(10) == 0 {
				p.where = isAnswered
			} else {
				want[nameOf(p.command)] = append(want[nameOf(p.command)], p)
			}
		} else if p := q.first(); p != nil {
			name := nameOf(p.command)
			if len(want[name]) == 0 || want[name][0] != p {
				t.Fatalf("seed %d, step %d: a command of %s is out of order", seed, step, name)
			}
			want[name] = want[name][1:]
			q.pop()
		}
	}
	for name, left := range want {
		if len(left) > 0 {
			t.Errorf("seed %d: %d commands of %s were lost", seed, len(left), name)
		}
	}
}
