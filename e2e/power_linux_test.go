package e2e

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// imageDisk is an ext4 file system in a file.
type imageDisk struct {
	t          *testing.T
	image, dir string
}

func mountImageDisk(t *testing.T, dir string) imageDisk {
	d := imageDisk{t, filepath.Join(t.TempDir(), "disk"), dir}
	d.run("mkdir", "-p", dir)
	d.run("mkfs.ext4", "-q", d.image, "2G")
	d.run("mount", "-o", "loop", d.image, dir)
	t.Cleanup(func() { d.run("umount", dir) })
	return d
}

func (d imageDisk) run(name string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
}

// cut stops the file system without writing its journal or its dirty pages.
func (d imageDisk) cut() {
	d.t.Helper()
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	root, err := os.Open(d.dir)
	if err != nil {
		d.t.Fatal(err)
	}
	defer root.Close()
	var own, parent unix.Stat_t
	if unix.Fstat(int(root.Fd()), &own) != nil || unix.Stat(filepath.Dir(d.dir), &parent) != nil || own.Dev == parent.Dev {
		d.t.Fatalf("nothing is mounted at %s: the machine's own file system would be stopped", d.dir)
	}
	if err := unix.IoctlSetPointerInt(int(root.Fd()), shutdown, noLogFlush); err != nil {
		d.t.Fatal(err)
	}
}

func (d imageDisk) remount() {
	d.run("umount", d.dir)
	d.run("mount", "-o", "loop", d.image, d.dir)
}

// TestPowerLoss: under load, all nodes lose everything that they have not synced, again and again. Any two
// of them commit a write in the time that docs/guarantees.md states. All agree, and have every acknowledged job with its payload.
func TestPowerLoss(t *testing.T) {
	if !*full || os.Geteuid() != 0 {
		testenv.Manual(t, "make e2e, as root")
	}
	for _, store := range harness.LogStores {
		t.Run(store, func(t *testing.T) { powerLoss(t, store) })
	}
}

func powerLoss(t *testing.T, store string) {
	const losses, statedOutage = 50, 40 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	c := harness.Prepare(t, harness.Options{LogStore: store, Env: []string{harness.SnapshotEvery(1000)}})
	var disks []imageDisk
	for _, n := range c.Nodes {
		disks = append(disks, mountImageDisk(t, filepath.Join(n.Dir, "data")))
		t.Cleanup(n.Kill) // before its disk is unmounted
	}
	start := func(nodes ...*harness.Node) {
		startAll(t, nodes...)
		for _, n := range c.Nodes {
			if err := n.WaitReady(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.WaitVoters(ctx); err != nil {
			t.Fatal(err)
		}
	}
	start(c.Nodes...)
	if err := c.Secure(ctx); err != nil {
		t.Fatal(err)
	}
	var jobs []acknowledgedJob
	var outages []time.Duration
	for loss := range uint64(losses) {
		jobs = append(jobs, enqueueUntil(ctx, t, c, loss, func() {
			// Freeze first: a node without power does nothing more, whatever its last calls return.
			for _, n := range c.Nodes {
				if err := n.Freeze(); err != nil {
					t.Fatal(err)
				}
			}
			for _, d := range disks {
				d.cut()
			}
		})...)
		for i, n := range c.Nodes {
			n.Kill()
			disks[i].remount()
		}
		late := c.Nodes[loss%3]
		began := time.Now()
		startAll(t, c.Nodes[(loss+1)%3], c.Nodes[(loss+2)%3])
		if _, err := c.OpenSession(ctx, 1+loss); err != nil || time.Since(began) > statedOutage {
			t.Fatalf("loss %d: two nodes needed %v for a write: %v", loss, time.Since(began), err)
		}
		outages = append(outages, time.Since(began))
		start(late)
		c.CheckDigests(t)
	}
	slices.Sort(outages)
	t.Logf("from the start of two nodes to a write: median %v, maximum %v", outages[losses/2], outages[losses-1])
	err := each(ctx, 16, jobs, func(ctx context.Context, want acknowledgedJob) error {
		got, err := c.Get(ctx, want.id)
		if err == nil && !bytes.Equal(got.GetData(), want.payload) {
			return fmt.Errorf("job %d has another payload", want.id)
		}
		return err
	})
	if err != nil {
		t.Fatalf("an acknowledged job was lost: %v", err)
	}
	t.Logf("%d acknowledged jobs are whole after %d losses of power", len(jobs), losses)
}

type acknowledgedJob struct {
	id      uint64
	payload []byte
}

// enqueueUntil enqueues some hundred jobs of many sizes, and calls fault while more are on their way.
func enqueueUntil(ctx context.Context, t *testing.T, c *harness.Cluster, seed uint64, fault func()) (jobs []acknowledgedJob) {
	var mu sync.Mutex
	var producers sync.WaitGroup
	defer producers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	enough, wanted := make(chan struct{}), 100+rand.New(rand.NewPCG(seed, 0)).IntN(300)
	for producer := range uint64(4) {
		producers.Go(func() {
			for rng := rand.New(rand.NewPCG(seed, 1+producer)); ctx.Err() == nil; {
				payload := bytes.Repeat(fmt.Appendf(nil, "%016x", rng.Uint64()), 1+rng.IntN(4096)>>rng.IntN(8))
				job := &fairlanev1.NewJob{Kind: "k", Payload: &fairlanev1.NewJob_Data{Data: payload}}
				response, err := c.Nodes[rng.IntN(len(c.Nodes))].Dial().Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: job})
				if err != nil {
					continue
				}
				mu.Lock()
				if jobs = append(jobs, acknowledgedJob{response.GetId(), payload}); len(jobs) == wanted {
					close(enough)
				}
				mu.Unlock()
			}
		})
	}
	select {
	case <-enough:
	case <-ctx.Done():
		t.Fatalf("seed %d: fewer than %d jobs were acknowledged", seed, wanted)
	}
	fault()
	cancel()
	producers.Wait()
	return jobs
}
