package main

import (
	"bytes"
	"math"
	"testing"
	"time"
)

func TestSummarize(t *testing.T) {
	for _, c := range []struct {
		rounds            []float64
		median, min, most float64
	}{
		{[]float64{7}, 7, 7, 7},
		{[]float64{9, 1}, 5, 1, 9},
		{[]float64{30, 10, 20}, 20, 10, 30},
		{[]float64{5, 1, 100, 2, 3}, 3, 1, 100},
		{[]float64{4, 1, 3, 2}, 2.5, 1, 4},
	} {
		s := summarize(c.rounds)
		if s.Median != c.median || s.Min != c.min || s.Max != c.most {
			t.Errorf("%v: %+v, want %g from %g to %g", c.rounds, s, c.median, c.min, c.most)
		}
	}
	rounds := []float64{3, 1, 2}
	if summarize(rounds); rounds[0] != 3 {
		t.Error("the rounds lost their order")
	}
}

func TestPercentile(t *testing.T) {
	var times []time.Duration
	for i := 100; i > 0; i-- {
		times = append(times, time.Duration(i)*time.Millisecond)
	}
	for p, want := range map[float64]float64{0.001: 1, 0.5: 50, 0.99: 99, 0.991: 100, 1: 100} {
		if got := percentileMS(times, p); got != want {
			t.Errorf("p%g is %g ms, want %g", p*100, got, want)
		}
	}
	if got := percentileMS(times[:1], 0.5); got != 1 {
		t.Errorf("the median of one is %g ms, want 1", got)
	}
	if got := percentileMS(nil, 0.5); !math.IsNaN(got) {
		t.Errorf("the median of none is %g, want NaN", got)
	}
}

func TestNumber(t *testing.T) {
	for _, c := range []struct {
		value    float64
		decimals int
		want     string
	}{
		{0, 0, "0"}, {999.4, 0, "999"}, {1000, 0, "1,000"}, {1234567, 0, "1,234,567"}, {0.154, 2, "0.15"}, {12345.678, 1, "12,345.7"}, {-1234, 0, "-1,234"}, {-123, 0, "-123"},
	} {
		if got := number(c.value, c.decimals); got != c.want {
			t.Errorf("%g: %q, want %q", c.value, got, c.want)
		}
	}
}

func TestClaimSpread(t *testing.T) {
	f := make(figures)
	for _, v := range []float64{1.0, 9.0, 1.2} {
		f.add("a", claim10k, v)
	}
	f.add("a", claim200k, 1.0)
	f.derive()
	if len(f["a"][claimSpread]) != 0 {
		t.Fatal("a spread of two of the three figures")
	}
	f.add("a", claim1m, 1.5)
	f.derive()
	if got := f["a"][claimSpread]; len(got) != 1 || got[0] != 1.5 {
		t.Errorf("spread %v, want 1.5: of the medians", got)
	}
}

// TestSyncs: how many fsyncs a wait has follows from two delays.
func TestSyncs(t *testing.T) {
	f := make(figures)
	f.add("a", slowStart1, 3.5)
	f.add("a", slowStart10, 21.5)
	f.derive()
	if got := f["a"][syncsStart]; len(got) != 1 || got[0] != 2 || len(f["a"][syncsEnqueue]) > 0 {
		t.Errorf("%v fsyncs before a start, %v before an answer, want 2 and none", got, f["a"][syncsEnqueue])
	}
}

const wantTable = `Machine: 2 CPUs, Linux 6, go1.26; 4 KiB appended and fsynced in 0.30 ms (p50).

Medians of 3 rounds of 2s each, least and most in brackets. All systems took turns on this machine, load included.

| what | Fairlane raft-wal | Fairlane 1234567 | NATS JetStream | RabbitMQ | Other | best replicated peer | ratio to it | aim | met |
|---|---|---|---|---|---|---|---|---|---|
| jobs/s, 1 producer + 1 worker | 1,100 (900-1,300) | 850 | 500 | 400 | 9,000 | NATS JetStream | raft-wal 2.20, 1234567 1.70 | >= 2 x | yes |
| jobs/s, 128 + 128 | - | - | - | 1,000 | - | - | - | >= 2.5 x | - |
| jobs/s, the SDK with a Producer, 128 + 128 slots | 5,500 | - | - | - | - | RabbitMQ | raft-wal 5.50 | >= 6 x | no |
| enqueue to start at 200 jobs/s, p50, ms | 0.90 | - | 3.00 | 2.00 | - | RabbitMQ | raft-wal 0.45 | <= 0.7 x | yes |
| claim p50 with 10,000 waiting, ms | 0.50 | - | - | - | - | - | - | - | - |
| idle: CPU of all servers, % of one | 0.00 | - | - | - | - | - | - | <= 1.5 x | - |
| idle: written to disk in 30 s, kB | 0 | - | 10 | - | - | NATS JetStream | raft-wal 0.00 | - | - |
| fsyncs in a row before a job starts | 2.00 | - | - | - | - | - | - | <= 1.1 | no |

What the machine gave in the same run:

| what | raw raft, raft-wal |
|---|---|
| raw raft, commands/s, 1 caller | 2,000 |

- Fairlane raft-wal: v1
- Fairlane 1234567: v0
- NATS JetStream: v2
- RabbitMQ: v2
- Other: v2
- raw raft, raft-wal: v3
- A note.
`

const wantMedians = `Machine: 2 CPUs, Linux 6, go1.26; 4 KiB appended and fsynced in 0.30 ms (p50).

| Measurement | Fairlane | NATS JetStream | RabbitMQ |
|---|---|---|---|
| jobs/s, unary RPCs, 1 + 1 / 16 + 16 / 128 + 128 | 1,100 / - / - | 500 / - / - | 400 / - / 1,000 |
| jobs/s, Go SDK, ` + "`Enqueue` / `Producer`" + ` | - / 5,500 | | |
| enqueue to start, p50 / p99, ms | 0.90 / - | 3.00 / - | 2.00 / - |
| idle, % of a core | 0.00 | | |
`

func TestTable(t *testing.T) {
	f := make(figures)
	for _, v := range []float64{1300, 900, 1100} {
		f.add(fairlaneWAL, jobs1, v)
	}
	const former = "Fairlane 1234567"
	f.add(former, jobs1, 850)
	f.add(natsName, jobs1, 500)
	f.add(rabbitName, jobs1, 400)
	f.add("Other", jobs1, 9000) // on one machine, so no aim
	f.add(rabbitName, jobs128, 1000)
	f.add(fairlaneWAL, jobsStream, 5500)
	f.add(fairlaneWAL, startP50, 0.9)
	f.add(natsName, startP50, 3.0)
	f.add(rabbitName, startP50, 2.0)
	f.add(fairlaneWAL, claim10k, 0.5)
	f.add(fairlaneWAL, idleCPU, 0)
	f.add(fairlaneWAL, idleWritten, 0)
	f.add(natsName, idleWritten, 10)
	f.add(fairlaneWAL, syncsStart, 2)
	f.add(raftWALName, raft1, 2000)
	r := &report{
		Machine: machine{CPUs: 2, Kernel: "Linux 6", Go: "go1.26", FsyncMS: 0.3}, Rounds: 3, Seconds: 2, figures: f, Notes: []string{"A note."},
		Systems: []system{
			{name: fairlaneWAL, version: "v1"}, {name: former, version: "v0"}, {name: natsName, version: "v2"}, {name: rabbitName, version: "v2"},
			{name: "Other", version: "v2"}, {name: raftWALName, version: "v3", group: groupReferences},
		},
	}
	var got bytes.Buffer
	if err := r.writeMarkdown(&got); err != nil {
		t.Fatal(err)
	}
	if got.String() != wantTable {
		t.Errorf("got\n%s\nwant\n%s", &got, wantTable)
	}
	got.Reset()
	if err := r.writeMedians(&got); err != nil {
		t.Fatal(err)
	}
	if got.String() != wantMedians {
		t.Errorf("got\n%s\nwant\n%s", &got, wantMedians)
	}
}

func TestAimOfBaseline(t *testing.T) {
	of := row{Name: cpu16, aim: 1.5, lower: true, baseline: "abc"}
	f := figures{fairlaneWAL: {cpu16: {1}}, natsName: {cpu16: {2}}, baselineName("def"): {cpu16: {3}}}
	if aim := f.aimOf(fairlaneWAL, of); aim != 0 {
		t.Errorf("the aim is %v without its baseline", aim)
	}
	f.add(baselineName("bin/fairlane-abc"), cpu16, 4)
	if aim := f.aimOf(fairlaneWAL, of); aim != 6 || of.aimText() != "<= 1.5 x abc" {
		t.Errorf("the aim is %v, shown as %q; want 6", aim, of.aimText())
	}
}
