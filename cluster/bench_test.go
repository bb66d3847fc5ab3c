package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/fairlane-scheduler/fairlane/cluster/internal/transport"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/fsm"
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// BenchmarkCommands compares commands through the proposer with raft alone: the same stores, three nodes on loopback,
// fsync on, an entry per command of the size of a heartbeat. One caller waits for its answer before its next command.
func BenchmarkCommands(b *testing.B) {
	for _, store := range everyStore {
		for _, callers := range []int{1, 128, 1024} {
			b.Run(fmt.Sprintf("%s/%d/proposer", store, callers), func(b *testing.B) {
				w := newWorld(b, store, 3, nil)
				leader := w.leader()
				command := &logv1.Command{Op: &logv1.Command_Heartbeat{Heartbeat: &logv1.Heartbeat{Session: w.worker(leader, "worker", 1)}}}
				race(b, callers, func(ctx context.Context) error {
					_, err := leader.Propose(ctx, command)
					return err
				})
			})
			b.Run(fmt.Sprintf("%s/%d/raft", store, callers), func(b *testing.B) {
				leader := bareRaft(b, store)
				data := make([]byte, 40)
				race(b, callers, func(ctx context.Context) error { return leader.Apply(data, 0).Error() })
			})
		}
	}
}

// race runs b.N calls over so many callers and reports commands per second.
func race(b *testing.B, callers int, call func(context.Context) error) {
	b.Helper()
	var left atomic.Int64
	left.Store(int64(b.N))
	b.ResetTimer()
	together(callers, func(int) {
		for left.Add(-1) >= 0 {
			if err := call(context.Background()); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commands/s")
}

// nothingMachine is a machine that does nothing.
type nothingMachine struct{ raft.FSM }

func (nothingMachine) Apply(*raft.Log) any { return nil }

// bareRaft is a cluster of three as raft's library runs it, on the stores and with the timing of this package.
func bareRaft(b *testing.B, store string) (leader *raft.Raft) {
	b.Helper()
	var members raft.Configuration
	var all []*raft.Raft
	for range 3 {
		c, err := Config{
			DataDir: b.TempDir(), LogStore: store, RaftListen: "127.0.0.1:0",
			Logger: hclog.NewNullLogger(), OnFatal: func(err error) { b.Error(err) },
		}.complete()
		if err != nil {
			b.Fatal(err)
		}
		s, err := raftstore.Open(c.stores(c.OnFatal))
		if err != nil {
			b.Fatal(err)
		}
		wire, err := transport.Open(transport.Config{Listen: c.RaftListen, Logger: c.Logger})
		if err != nil {
			b.Fatal(err)
		}
		id := filepath.Base(c.DataDir)
		r, err := raft.NewRaft(c.raft(id), nothingMachine{}, s.Log, s.Stable, s.Snapshots, wire)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() {
			wire.Close()
			r.Shutdown().Error()
			s.Close()
		})
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: wire.LocalAddr()})
		all = append(all, r)
	}
	if err := all[0].BootstrapCluster(members).Error(); err != nil {
		b.Fatal(err)
	}
	look := time.NewTicker(5 * time.Millisecond)
	defer look.Stop()
	for {
		for _, r := range all {
			if r.State() == raft.Leader && r.Barrier(0).Error() == nil {
				return r
			}
		}
		<-look.C
	}
}

// BenchmarkInFlight is why one batch is in flight, and why a batch has at most 256 KiB: raft alone carries the commands of so many callers, 300
// bytes each, in one entry at a time, or divided among several at the same time.
func BenchmarkInFlight(b *testing.B) {
	const commandBytes = 300
	for _, store := range everyStore {
		for _, callers := range []int{16, 128, 1024, 4096} {
			for _, flights := range []int{1, 2, 4, 8} {
				b.Run(fmt.Sprintf("%s/callers=%d/flights=%d", store, callers, flights), func(b *testing.B) {
					leader := bareRaft(b, store)
					data := make([]byte, callers/flights*commandBytes)
					race(b, flights, func(context.Context) error { return leader.Apply(data, 0).Error() })
					b.ReportMetric(float64(b.N)*float64(callers/flights)/b.Elapsed().Seconds(), "commands/s")
				})
			}
		}
	}
}

// BenchmarkEncoding writes and reads batches as the log holds them: so many jobs, each with the enqueue of 256 bytes, and the finish of a former
// one with its next claim. many: the enqueues are one command.
func BenchmarkEncoding(b *testing.B) {
	for _, shape := range []struct {
		jobs int
		many bool
	}{{1, false}, {128, false}, {400, true}} {
		batch := encodedBatch(shape.jobs, shape.many)
		data, err := proto.Marshal(batch)
		if err != nil {
			b.Fatal(err)
		}
		name := fmt.Sprintf("jobs=%d/many=%v", shape.jobs, shape.many)
		perJob := func(b *testing.B) {
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*shape.jobs), "ns/job")
			b.ReportMetric(float64(len(data))/float64(shape.jobs), "bytes/job")
		}
		b.Run(name+"/write", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := proto.Marshal(batch); err != nil {
					b.Fatal(err)
				}
			}
			perJob(b)
		})
		b.Run(name+"/read", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := proto.Unmarshal(data, &logv1.Batch{}); err != nil {
					b.Fatal(err)
				}
			}
			perJob(b)
		})
	}
}

func encodedBatch(jobs int, many bool) *logv1.Batch {
	batch := &logv1.Batch{Rules: fsm.Rules, NowMs: 1_800_000_000_000, MonotonicMs: 3_600_000, Leadership: 1 << 60}
	all := &logv1.Enqueue{}
	for i := range jobs {
		c := finish(uint64(i+1), 1<<40+uint64(i))
		c.Repeat = &logv1.Repeat{Session: uint64(i + 1), Number: 1000, Lowest: 1000}
		c.GetFinish().Next = &logv1.NextClaim{}
		batch.Commands = append(batch.Commands, c)
		all.Jobs = append(all.Jobs, &logv1.NewJob{Kind: "kind", Queue: "default", User: "ana", Payload: make([]byte, 256)})
	}
	for i := range all.Jobs {
		one := &logv1.Enqueue{Jobs: all.Jobs[i : i+1]}
		if many {
			one = all
		}
		batch.Commands = append(batch.Commands, &logv1.Command{Op: &logv1.Command_Enqueue{Enqueue: one}})
		if many {
			break
		}
	}
	return batch
}

// BenchmarkParkedLane: what a job costs, from its enqueue to its finish, while so many claims of one lane are parked; and the same for a job of
// a coordinator, whose next one is ready when it ends. entries/job and claims/job say what of it goes through the log.
func BenchmarkParkedLane(b *testing.B) {
	for _, coordinated := range []bool{false, true} {
		for _, parked := range []int{1, 100, 10_000} {
			b.Run(fmt.Sprintf("coordinated=%v/parked=%d", coordinated, parked), func(b *testing.B) { benchParkedLane(b, coordinated, parked) })
		}
	}
}

func benchParkedLane(b *testing.B, coordinated bool, parked int) {
	w := newWorld(b, raftstore.WAL, 1, nil)
	n := w.nodes[0]
	session := w.workerOf(n, "worker", uint32(parked+10), "*")
	x := w.line(n)
	x.submit(true, claims(session, parked)...)
	w.parked(n, parked)
	for left := b.N; coordinated && left > 0; left -= 500 {
		c := enqueue(min(left, 500))
		for _, j := range c.GetEnqueue().GetJobs() {
			j.Coordinator = "c"
		}
		w.propose(n, c)
	}
	recording, err := n.Record()
	if err != nil {
		b.Fatal(err)
	}
	b.ResetTimer()
	for range b.N {
		if !coordinated {
			w.propose(n, enqueue(1))
		}
		x.take(1)
		fence := x.got[0].Result.GetClaim().GetFence()
		x.got = x.got[1:]
		x.submit(true, claim(session))
		w.propose(n, finish(session, fence))
	}
	b.StopTimer()
	entries, logged := claimsLogged(b, recording)
	b.ReportMetric(float64(entries)/float64(b.N), "entries/job")
	b.ReportMetric(float64(logged)/float64(b.N), "claims/job")
}

// BenchmarkResumedQueue: how long a resumed queue of so many jobs takes to reach as many claims that one session has parked.
func BenchmarkResumedQueue(b *testing.B) {
	for _, count := range []int{256, 4096} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			w := newWorld(b, raftstore.WAL, 1, nil)
			n := w.nodes[0]
			session := w.workerOf(n, "worker", uint32(count), "*")
			x := w.line(n)
			pause := func(paused bool) {
				w.propose(n, &logv1.Command{Op: &logv1.Command_SetQueue{SetQueue: &logv1.SetQueue{Name: "default", Paused: &paused}}})
			}
			w.propose(n, enqueue(1)) // makes the queue
			x.submit(true, claim(session))
			x.take(1)
			w.propose(n, finish(session, x.got[0].Result.GetClaim().GetFence()))
			x.got = x.got[:0]
			for b.Loop() {
				b.StopTimer()
				pause(true)
				x.submit(true, claims(session, count)...)
				w.parked(n, count)
				for left := count; left > 0; left -= 256 {
					w.propose(n, enqueue(256))
				}
				b.StartTimer()
				pause(false)
				x.take(count)
				b.StopTimer()
				for _, t := range x.got {
					w.propose(n, finish(session, t.Result.GetClaim().GetFence()))
				}
				x.got = x.got[:0]
				b.StartTimer()
			}
		})
	}
}

// heapBytes and stacks in use.
func heapBytes() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}

// cpuTime of this process.
func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
