package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	smallDiskBytes = 600 << 20
	// diskPatience bounds each step. A healthy cluster needs a few seconds.
	diskPatience = 2 * time.Minute
	// keyDigits is the length of a job's idempotency key. Its payload repeats the key.
	keyDigits = 16
)

// TestFullDisk fills the disks of three nodes under load, first with jobs and then with a foreign
// file. Once there is space the cluster serves again, and every acknowledged job runs with its
// payload. With -chaos.full it runs ten rounds on each file system and log store.
func TestFullDisk(t *testing.T) {
	testenv.Long(t)
	rounds, setups := 1, [][2]string{{"ext4", "raft-wal"}, {"tmpfs", "raft-boltdb"}}
	if *full {
		rounds, setups = 10, append(setups, [2]string{"tmpfs", "raft-wal"}, [2]string{"ext4", "raft-boltdb"})
	}
	for i, setup := range setups {
		t.Run(setup[0]+"/"+setup[1], func(t *testing.T) {
			t.Parallel()
			d := startSmallDisks(t, setup[0], setup[1])
			var slowest time.Duration
			for round := range rounds {
				d.fillWithJobs((i+round)%2 == 0)
				slowest = max(slowest, d.fillWithForeignFiles())
				d.drain()
				d.CheckDigests(t)
				t.Logf("round %d passed", round+1)
			}
			t.Logf("%d rounds: %d jobs acknowledged and run, %d requests refused, %d restarts, serving again after %v at most",
				rounds, len(d.acknowledged), d.refusals.Load(), d.restarts, slowest.Round(time.Millisecond))
		})
	}
}

// TestSmallDisk: with default settings, nodes with 100 MB of state on 600 MiB disks keep accepting
// jobs while they write more log than the disks hold.
func TestSmallDisk(t *testing.T) {
	if !*full {
		testenv.Manual(t, "make e2e, as root")
	}
	for _, store := range harness.LogStores {
		t.Run(store, func(t *testing.T) {
			d := startSmallDisks(t, "ext4", store)
			for range 100 {
				d.enqueue(d.newJob(1_000_000))
			}
			stop := d.load(1<<10, true)
			for target := int64(0); target <= smallDiskBytes; target += 50 << 20 {
				d.await("the log to grow", func() bool { return d.resent.Load() > target })
			}
			stop()
			d.drain()
			if d.restarts > 0 {
				t.Errorf("%d nodes exited", d.restarts)
			}
			for _, n := range d.Nodes {
				if log, err := os.ReadFile(n.LogPath()); err != nil || bytes.Contains(log, []byte("stay in memory")) {
					t.Errorf("node %d kept payloads in memory: %v", n.Number, err)
				}
			}
			t.Logf("%d jobs acknowledged and run, %d requests refused while a snapshot was written", len(d.acknowledged), d.refusals.Load())
		})
	}
}

// TestBackupsOnSmallDisk: automatic backups on the data disk never make the node refuse a job. They
// give way when the state grows, except for the last one, and the log says what to do.
func TestBackupsOnSmallDisk(t *testing.T) {
	testenv.Long(t)
	d := prepareSmallDisks(t, harness.Options{Nodes: 1, LogStore: "raft-wal", Plain: true})
	n := d.Nodes[0]
	dir := filepath.Join(dataDir(n), "backups")
	d.start("ext4", "FAIRLANE_BACKUP_DIR="+dir, "FAIRLANE_BACKUP_EVERY=100ms", "FAIRLANE_BACKUP_KEEP=40")
	backups := func() []string {
		paths, _ := filepath.Glob(filepath.Join(dir, "*.archive"))
		return paths
	}
	enqueue := func(jobs int) {
		for range jobs {
			if d.enqueue(d.newJob(1_000_000)); d.refusals.Load() > 0 {
				t.Fatal(*d.refusal.Load())
			}
		}
	}
	enqueue(15)
	written := strings.Count(n.Log(), "backup written")
	d.await("more backups than the disk holds", func() bool {
		log := n.Log()
		return strings.Count(log, "backup written") > written+40 || strings.Contains(log, "backup failed")
	})
	if kept := len(backups()); kept < 2 || !strings.Contains(n.Log(), "lower --backup-keep") {
		t.Errorf("%d backups are kept, or the log does not say why there are not more", kept)
	}
	enqueue(60)
	d.await("all backups but one to give way", func() bool {
		return len(backups()) == 1 && strings.Contains(n.Log(), "too small for a new backup")
	})
	enqueue(1)
	binary, err := harness.PlainBinary()
	d.must(err)
	if out, err := exec.Command(binary, "snapshot", "inspect", backups()[0]).CombinedOutput(); err != nil {
		t.Errorf("the last backup: %v: %s", err, out)
	}
}

// smallDisks is a cluster with authentication whose nodes each have a small file system.
type smallDisks struct {
	*harness.Cluster
	t *testing.T

	keys     atomic.Uint64
	resent   atomic.Int64 // bytes that grew the log but not the state
	refusals atomic.Int64
	refusal  atomic.Pointer[string] // the last one
	large    *fairlanev1.NewJob     // acknowledged, and sent again and again
	largeID  uint64
	restarts int

	mu                sync.Mutex
	acknowledged, ran map[uint64]string // idempotency keys by job ID
}

func dataDir(n *harness.Node) string { return filepath.Join(n.Dir, "data") }

func startSmallDisks(t *testing.T, fileSystem, store string) *smallDisks {
	d := prepareSmallDisks(t, harness.Options{LogStore: store, Plain: true})
	d.start(fileSystem)
	return d
}

func prepareSmallDisks(t *testing.T, o harness.Options) *smallDisks {
	return &smallDisks{Cluster: harness.Prepare(t, o), t: t, acknowledged: map[uint64]string{}, ran: map[uint64]string{}}
}

func (d *smallDisks) start(fileSystem string, env ...string) {
	t := d.t
	for _, n := range d.Nodes {
		mountSmallDisk(t, fileSystem, dataDir(n))
		t.Cleanup(n.Kill) // before its disk is unmounted
		d.must(n.Start(env...))
	}
	ctx, cancel := context.WithTimeout(t.Context(), diskPatience)
	defer cancel()
	d.must(d.WaitVoters(ctx))
	d.must(d.Secure(ctx))
	d.large = d.newJob(512 << 10)
	d.largeID = d.enqueue(d.large)
}

func mountSmallDisk(t *testing.T, fileSystem, dir string) {
	disk := imageDisk{t, filepath.Join(t.TempDir(), "disk"), dir}
	disk.run("mkdir", "-p", dir)
	args := []string{"-t", "tmpfs", "-o", fmt.Sprintf("size=%d,mode=700", smallDiskBytes), "tmpfs", dir}
	if fileSystem == "ext4" {
		if os.Geteuid() != 0 {
			testenv.Unprivileged(t, "permission to mount file systems")
		}
		testenv.Program(t, "mkfs.ext4", "install e2fsprogs")
		disk.run("mkfs.ext4", "-q", disk.image, fmt.Sprintf("%dk", smallDiskBytes>>10))
		args = []string{"-o", "loop", disk.image, dir}
	}
	if out, err := exec.Command("mount", args...).CombinedOutput(); err != nil && *full {
		t.Fatalf("mount: %v: %s", err, out)
	} else if err != nil {
		t.Logf("mount: %s", out)
		testenv.Unprivileged(t, "permission to mount file systems")
	}
	t.Cleanup(func() { disk.run("umount", dir) })
}

func (d *smallDisks) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// await waits for a condition. Like a supervisor, it restarts nodes that exit with status 75: a
// foreign writer can take the space between a node's check and its write.
func (d *smallDisks) await(what string, done func() bool) {
	d.t.Helper()
	waitFor(d.t, diskPatience, what, func(ctx context.Context) bool {
		for _, n := range d.Nodes {
			if n.Running() {
				continue
			}
			if code, err := n.WaitExit(ctx); code != 75 {
				d.t.Fatalf("node %d exited with status %d: %v", n.Number, code, err)
			}
			if _, err := os.Stat(foreignFile(n)); err != nil {
				d.restarts++
				d.must(n.Start())
			}
		}
		return done()
	})
}

func (d *smallDisks) newJob(size int) *fairlanev1.NewJob {
	key := fmt.Sprintf("%0*d", keyDigits, d.keys.Add(1))
	payload := bytes.Repeat([]byte(key), size/keyDigits)
	return &fairlanev1.NewJob{Kind: "k", Queue: "q", IdempotencyKey: key, Payload: &fairlanev1.NewJob_Data{Data: payload}}
}

// send retries an enqueue until it is acknowledged or ctx ends.
func (d *smallDisks) send(ctx context.Context, job *fairlanev1.NewJob) (id uint64, err error) {
	err = d.Any(ctx, func(ctx context.Context, api harness.API) error {
		response, err := api.Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: job})
		if harness.Reason(err) == "BUSY" {
			d.refusals.Add(1)
			d.refusal.Store(proto.String(err.Error()))
		}
		id = response.GetId()
		return err
	})
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.acknowledged[id] = job.GetIdempotencyKey()
	}
	return id, err
}

func (d *smallDisks) enqueue(job *fairlanev1.NewJob) uint64 {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), diskPatience)
	defer cancel()
	id, err := d.send(ctx, job)
	d.must(err)
	return id
}

func (d *smallDisks) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.acknowledged)
}

// load enqueues jobs of a size until stop is called. With resend, it also grows the log without
// growing the state, by repeating the large job.
func (d *smallDisks) load(size int, resend bool) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	var producers sync.WaitGroup
	for i := range 4 {
		producers.Go(func() {
			for ctx.Err() == nil {
				job, repeats := d.large, resend && i%2 == 0
				if !repeats {
					job = d.newJob(size)
				}
				switch _, err := d.send(ctx, job); {
				case err == nil && repeats:
					d.resent.Add(int64(len(job.GetData())))
				case err != nil && ctx.Err() == nil:
					d.t.Errorf("enqueue: %v", err)
					return
				}
			}
		})
	}
	stop = func() { cancel(); producers.Wait() }
	d.t.Cleanup(stop)
	return stop
}

// drain runs a worker until every acknowledged job has finished with the right payload.
func (d *smallDisks) drain() {
	d.t.Helper()
	client, err := fairlane.Open(fairlane.Config{Endpoints: d.Addresses(), APIKey: harness.Secret(harness.RoleWorker), Logger: slog.New(slog.DiscardHandler)})
	d.must(err)
	defer client.Close()
	worker := fairlane.NewWorker(client, fairlane.Lanes("q:32"))
	worker.HandleFunc("k", func(_ context.Context, job *fairlane.RawJob) ([]byte, error) {
		key := job.Payload[:keyDigits]
		if !bytes.Equal(job.Payload, bytes.Repeat(key, len(job.Payload)/keyDigits)) {
			d.t.Errorf("job %d has a wrong payload", job.ID)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.ran[uint64(job.ID)] = string(key)
		return nil, nil
	})
	ctx, cancel := context.WithCancel(d.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	defer func() { cancel(); <-ended }()
	d.await("the backlog to drain", func() bool {
		totals := d.totals()
		return totals != nil && totals.GetJobs().GetPending()+totals.GetJobs().GetRunning() == 0
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, key := range d.acknowledged {
		if d.ran[id] != key {
			d.t.Fatalf("job %d was acknowledged with payload %q, and ran with %q", id, key, d.ran[id])
		}
	}
}

// totals are those of the leader, or nil if there is none that has caught up.
func (d *smallDisks) totals() *fairlanev1.Totals {
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Second)
	defer cancel()
	_, status, _ := d.Leader(ctx)
	return status.GetTotals()
}

// shortNodes counts the nodes that have stopped leading because of a lasting shortage.
func (d *smallDisks) shortNodes() (count int) {
	for _, n := range d.Nodes {
		status, _ := n.Dial().Cluster.Status(d.t.Context(), &fairlanev1.StatusRequest{})
		if shortage := status.GetDisk().GetShortage(); strings.Contains(shortage, dataDir(n)) && strings.Contains(status.GetNotLeading(), "snapshot") {
			count++
		}
	}
	return count
}

// fillWithJobs enqueues until the cluster refuses, and drains the backlog while it does. Unless
// onLeader is set, the leader has plenty of space and must learn of the shortage from the others.
func (d *smallDisks) fillWithJobs(onLeader bool) {
	d.t.Helper()
	nodes := d.Nodes
	if !onLeader {
		nodes = d.followers()
	}
	for _, n := range nodes {
		d.occupy(n, 150<<20) // enough for an empty state, however full the last segment is
	}
	d.refusal.Store(nil)
	restarts := d.restarts
	stop := d.load(64<<10, false)
	d.await("a lasting shortage", func() bool { return d.shortNodes() >= 2 })
	stop()
	refusal := d.refusal.Load()
	if refusal == nil || !slices.ContainsFunc(nodes, func(n *harness.Node) bool { return strings.Contains(*refusal, dataDir(n)) }) {
		d.t.Fatal("no refusal names a full disk")
	}
	if id := d.enqueue(d.large); id != d.largeID {
		d.t.Errorf("a repeated enqueue returns job %d, want %d", id, d.largeID)
	}
	d.drain()
	d.forgetFinishedJobs()
	d.await("the drained nodes to free their own space", func() bool { return d.shortNodes() == 0 })
	d.enqueue(d.newJob(1 << 10))
	for _, n := range nodes {
		if !n.Running() || d.restarts > restarts {
			d.t.Fatal("a node exited, although nothing else writes to its disk")
		}
		d.must(os.Remove(foreignFile(n)))
	}
}

// fillWithForeignFiles takes the last byte of one follower's disk and then of the others. It
// returns how long the cluster took to accept a job after the files were deleted.
func (d *smallDisks) fillWithForeignFiles() time.Duration {
	d.t.Helper()
	followers := d.followers()
	stop := d.load(1<<10, true)
	defer stop()

	jobs, resent := d.count(), d.resent.Load()
	d.await("jobs beyond the end of the full follower's log segment", func() bool {
		d.occupy(followers[0], 0)
		return d.resent.Load() > resent+70<<20 && d.count() > jobs+100
	})
	resent, since := d.resent.Load(), time.Now()
	d.await("the cluster to stop for lack of space", func() bool {
		for _, n := range d.Nodes {
			d.occupy(n, 0)
		}
		if now := d.resent.Load(); now != resent {
			resent, since = now, time.Now()
		}
		return time.Since(since) > 2*time.Second
	})
	for _, n := range d.Nodes {
		d.must(os.Remove(foreignFile(n)))
	}
	jobs, since = d.count(), time.Now()
	d.await("new jobs", func() bool { return d.count() > jobs })
	took := time.Since(since)
	stop()
	d.await("every node to catch up", func() bool {
		_, err := d.Digests(d.t.Context())
		return err == nil
	})
	return took
}

func (d *smallDisks) followers() []*harness.Node {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), diskPatience)
	defer cancel()
	followers, err := d.Followers(ctx)
	d.must(err)
	return followers
}

func foreignFile(n *harness.Node) string { return filepath.Join(dataDir(n), "foreign") }

// occupy grows a foreign file on a node's disk until the given number of bytes is free.
func (d *smallDisks) occupy(n *harness.Node, leave int64) {
	d.t.Helper()
	file, err := os.OpenFile(foreignFile(n), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	d.must(err)
	defer file.Close()
	info, err := file.Stat()
	d.must(err)
	var disk unix.Statfs_t
	d.must(unix.Fstatfs(int(file.Fd()), &disk))
	if size := int64(disk.Bavail)*disk.Bsize - leave; size > 0 {
		err = unix.Fallocate(int(file.Fd()), 0, info.Size(), size)
	}
	for size := 1 << 20; leave == 0 && size > 0; { // This also takes the blocks that ext4 keeps for root.
		if _, err = file.Write(make([]byte, size)); err != nil {
			size /= 32
		}
	}
	if !errors.Is(err, unix.ENOSPC) {
		d.must(err)
	}
}

// forgetFinishedJobs shortens retention until the state is small again.
func (d *smallDisks) forgetFinishedJobs() {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), diskPatience)
	defer cancel()
	d.must(d.SetQueue(ctx, "q", &fairlanev1.QueueSettings{RetentionJobs: proto.Int64(0)}))
	d.await("finished jobs to be deleted", func() bool {
		totals := d.totals()
		return totals != nil && totals.GetJobs().GetSucceeded() == 0
	})
	d.must(d.SetQueue(ctx, "q", &fairlanev1.QueueSettings{RetentionJobs: proto.Int64(100_000)}))
}
