package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

const (
	repairAuto = "FAIRLANE_REPAIR=auto"
	// repairMarker is the payload of the job whose log entry the tests corrupt.
	repairMarker = "pay 1000 to account 4711"
)

// repairRun is a cluster with authentication on, and the jobs that it has acknowledged.
type repairRun struct {
	*harness.Cluster
	t   *testing.T
	ctx context.Context

	mu   sync.Mutex
	jobs map[uint64]string // payloads by job ID
}

func startRepairRun(t *testing.T, o harness.Options) *repairRun {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	t.Cleanup(cancel)
	r := &repairRun{Cluster: harness.Start(t, o), t: t, ctx: ctx, jobs: make(map[uint64]string)}
	r.must(r.enqueue(0, "marker", repairMarker))
	for i := range 20 { // so that the marker is not in the last write, which may be torn
		r.must(r.enqueue(i, fmt.Sprint("after-", i), "x"))
	}
	_, err := r.Digests(ctx) // every node has all of it
	r.must(err)
	return r
}

func (r *repairRun) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *repairRun) until(what string, done func() bool) {
	r.t.Helper()
	for !done() {
		if sleep(r.ctx, 20*time.Millisecond) != nil {
			r.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (r *repairRun) enqueue(firstNode int, key, payload string) error {
	job := &fairlanev1.NewJob{Kind: "k", IdempotencyKey: key, Payload: &fairlanev1.NewJob_Data{Data: []byte(payload)}}
	return r.AnyFrom(r.ctx, firstNode, 0, func(ctx context.Context, api harness.API) error {
		response, err := api.Jobs.Enqueue(ctx, &fairlanev1.EnqueueRequest{Job: job})
		if err == nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.jobs[response.GetId()] = payload
		}
		return err
	})
}

func (r *repairRun) acknowledged() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.jobs)
}

// load enqueues up to 200 jobs a second until stop is called.
func (r *repairRun) load() (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var producers sync.WaitGroup
	for p := range 2 {
		producers.Go(func() {
			for i := 0; sleep(ctx, 10*time.Millisecond) == nil; i++ {
				key := fmt.Sprint("load-", p, "-", i)
				if err := r.enqueue(i, key, key); err != nil {
					r.t.Errorf("enqueue: %v", err)
					return
				}
			}
		})
	}
	return func() { cancel(); producers.Wait() }
}

func (r *repairRun) checkJobs() {
	r.t.Helper()
	for id, payload := range r.jobs {
		job, err := r.Get(r.ctx, id)
		if err != nil || string(job.GetData()) != payload {
			r.t.Fatalf("acknowledged job %d has payload %.40q (%v), want %.40q", id, job.GetData(), err, payload)
		}
	}
	r.CheckDigests(r.t)
	r.t.Logf("all %d acknowledged jobs are intact", len(r.jobs))
}

func repairData(n *harness.Node, names ...string) string {
	return filepath.Join(n.Dir, "data", filepath.Join(names...))
}

func (r *repairRun) nodeID(n *harness.Node, subdirectory ...string) string {
	r.t.Helper()
	text, err := os.ReadFile(repairData(n, append(subdirectory, "node_id")...))
	r.must(err)
	return strings.TrimSpace(string(text))
}

func (r *repairRun) copies(n *harness.Node) []string {
	found, err := fs.Glob(os.DirFS(repairData(n)), "corrupt-*")
	r.must(err)
	return found
}

// awaitRecord waits until the node has recorded the addresses of the others.
func (r *repairRun) awaitRecord(n *harness.Node) {
	r.t.Helper()
	r.until("the record of the members", func() bool {
		text, _ := os.ReadFile(repairData(n, "members"))
		return len(text) > 0 && !slices.ContainsFunc(r.Nodes, func(other *harness.Node) bool {
			return other != n && !bytes.Contains(text, []byte(other.Raft))
		})
	})
}

func (r *repairRun) kill(n *harness.Node) {
	r.t.Helper()
	r.awaitRecord(n)
	n.Kill()
}

// flipBit changes "pay 1000" to "pay 9000" in the node's log, in place.
func (r *repairRun) flipBit(n *harness.Node) {
	r.t.Helper()
	paths, err := filepath.Glob(repairData(n, "wal", "*.wal"))
	r.must(err)
	if len(paths) == 0 {
		paths = []string{repairData(n, "log.db")}
	}
	flipped := 0
	for _, path := range paths {
		data, err := os.ReadFile(path)
		r.must(err)
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		r.must(err)
		// bbolt keeps old copies of a page, so change every occurrence.
		for at := bytes.Index(data, []byte(repairMarker)); at >= 0; at = bytes.Index(data, []byte(repairMarker)) {
			at += len("pay ")
			data[at] ^= 0x08
			_, err := file.WriteAt(data[at:at+1], int64(at))
			r.must(err)
			flipped++
		}
		r.must(file.Close())
	}
	if flipped == 0 {
		r.t.Fatalf("the marker is not in the log of node %d", n.Number)
	}
}

// truncateVote cuts the file with term and vote short.
func (r *repairRun) truncateVote(n *harness.Node) {
	r.must(os.Truncate(repairData(n, "stable.db"), int64(2*os.Getpagesize())))
}

// awaitReplaced waits until the node votes under a new ID and the old one is no member.
func (r *repairRun) awaitReplaced(n *harness.Node, old string) {
	r.t.Helper()
	r.must(n.WaitReady(r.ctx))
	r.until("the new member to vote", func() bool {
		all, voters := memberIDs(r.ctx, r.t, r.Cluster)
		return len(voters) == len(r.Nodes) && slices.Contains(voters, r.nodeID(n)) && !slices.Contains(all, old)
	})
}

// awaitRepaired also checks that the old data was kept and that the repair has ended.
func (r *repairRun) awaitRepaired(n *harness.Node, old string) {
	r.t.Helper()
	r.awaitReplaced(n, old)
	copies := r.copies(n)
	if len(copies) == 0 || r.nodeID(n, copies[len(copies)-1]) != old {
		r.t.Fatalf("the data of node %s is not in %v", old, copies)
	}
	r.until("the end of the repair", func() bool {
		_, err := os.Stat(repairData(n, "repair"))
		return os.IsNotExist(err)
	})
}

// expectExit waits for the process to exit, and checks its status and what it wrote.
func (r *repairRun) expectExit(n *harness.Node, status int, words string) {
	r.t.Helper()
	code, err := n.WaitExit(r.ctx)
	log := n.Log()
	if log = log[strings.LastIndex(log, "--- start"):]; err != nil || code != status || !strings.Contains(log, words) {
		r.t.Fatalf("node %d exited with status %d (%v), want %d and %q:\n%s", n.Number, code, err, status, words, log)
	}
}

// A leader with only --bootstrap in its flags, and then a follower, repair themselves under load.
func TestRepairUnderLoad(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, o := range map[string]harness.Options{
		"raft-wal with TLS":          {LogStore: "raft-wal", TLS: true},
		"raft-boltdb without gossip": {LogStore: "raft-boltdb", NoGossip: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRepairRun(t, o)
			first := r.Nodes[0]
			r.until("the first node to lead", func() bool {
				response, _ := first.Dial().Cluster.TransferLeadership(r.ctx, &fairlanev1.TransferLeadershipRequest{NodeId: r.nodeID(first)})
				return response.GetLeaderId() == r.nodeID(first)
			})
			stop := r.load()
			defer stop()
			repair := func(n *harness.Node) {
				old := r.nodeID(n)
				r.kill(n)
				r.flipBit(n)
				r.must(n.Start(repairAuto))
				r.awaitRepaired(n, old)
				before := r.acknowledged()
				r.until("more jobs", func() bool { return r.acknowledged() >= before+20 })
			}
			repair(first)
			followers, err := r.Followers(r.ctx)
			r.must(err)
			repair(followers[len(followers)-1])
			stop()
			r.checkJobs()
		})
	}
}

// A leader finds corruption that no snapshot replaces. It keeps serving while the cluster needs it.
// Then it exits with status 75, and the next start repairs it.
func TestRepairAtRunTime(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	r := startRepairRun(t, harness.Options{LogStore: "raft-boltdb", Env: []string{repairAuto, "FAIRLANE_SCRUB_PAUSE=100ms"}})
	n, _, err := r.Leader(r.ctx)
	r.must(err)
	away, old := r.Nodes[(n.Number+1)%len(r.Nodes)], r.nodeID(n)
	for i := range 8 { // so that the marker's page is not the one that appends write to
		r.must(r.enqueue(i, fmt.Sprint("large-", i), strings.Repeat("x", 60_000)))
	}
	r.awaitRecord(n)
	away.Kill()
	r.zeroMarkedPages(n)
	r.until("the node to report the file", func() bool {
		status, _ := n.Dial().Cluster.Status(r.ctx, &fairlanev1.StatusRequest{})
		return strings.Contains(status.GetNotLeading(), repairData(n, "log.db")+" is corrupt")
	})
	r.must(sleep(r.ctx, 7*time.Second)) // longer than it waits in a healthy cluster
	if !n.Running() {
		t.Fatal("the node exited although the majority needs it")
	}
	r.must(r.enqueue(0, "meanwhile", "x"))
	r.must(away.Start())
	r.expectExit(n, 75, "begin the repair")
	keyFile := repairData(n, "admin.key") // A configured file is not part of the corrupt data.
	r.must(os.WriteFile(keyFile, []byte(harness.NewSecret()), 0o600))
	r.must(n.Start("FAIRLANE_INITIAL_ADMIN_KEY_FILE=" + keyFile))
	r.awaitRepaired(n, old)
	_, err = os.Stat(keyFile)
	r.must(err)
	r.checkJobs()
}

// zeroMarkedPages zeroes the pages of log.db that have the marker.
func (r *repairRun) zeroMarkedPages(n *harness.Node) {
	data, err := os.ReadFile(repairData(n, "log.db"))
	r.must(err)
	file, err := os.OpenFile(repairData(n, "log.db"), os.O_WRONLY, 0)
	r.must(err)
	defer file.Close()
	size := os.Getpagesize()
	for at := 0; at < len(data); at += size {
		if bytes.Contains(data[at:at+size], []byte(repairMarker)) {
			_, err := file.WriteAt(make([]byte, size), int64(at))
			r.must(err)
		}
	}
}

// checksums of the files that hold the node's identity, vote and log.
func (r *repairRun) checksums(n *harness.Node) map[string][sha256.Size]byte {
	paths, err := filepath.Glob(repairData(n, "wal", "*.wal"))
	r.must(err)
	sums := make(map[string][sha256.Size]byte)
	for _, path := range append(paths, repairData(n, "node_id"), repairData(n, "cluster"), repairData(n, "stable.db")) {
		data, err := os.ReadFile(path)
		r.must(err)
		sums[path] = sha256.Sum256(data)
	}
	return sums
}

// With two of three nodes corrupt, both wait and keep their data. Once one of them is fixed by
// hand, the other repairs itself.
func TestRepairNeedsAMajority(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	r := startRepairRun(t, harness.Options{Env: []string{repairAuto}})
	followers, err := r.Followers(r.ctx)
	r.must(err)
	fixed, waiting := followers[0], followers[1]
	old := r.nodeID(waiting)
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(r.Dir, "notify"), Net: "unixgram"})
	r.must(err)
	defer systemd.Close()

	r.kill(fixed)
	r.kill(waiting)
	vote, err := os.ReadFile(repairData(fixed, "stable.db"))
	r.must(err)
	before := make(map[*harness.Node]map[string][sha256.Size]byte)
	for _, n := range followers {
		r.truncateVote(n)
		before[n] = r.checksums(n)
	}
	r.must(fixed.Start())
	r.must(waiting.Start("NOTIFY_SOCKET=" + systemd.LocalAddr().String()))
	deadline, _ := r.ctx.Deadline()
	r.must(systemd.SetReadDeadline(deadline))
	for _, want := range []string{"STATUS=Repairing: the other members have no leader", "EXTEND_TIMEOUT_USEC="} {
		for message := ""; !strings.HasPrefix(message, want); {
			buffer := make([]byte, 4096)
			size, err := systemd.Read(buffer)
			r.must(err)
			message = string(buffer[:size])
		}
	}
	r.must(systemd.Close())
	r.until("the reason in the log", func() bool { return strings.Contains(fixed.Log(), "the other members have no leader") })

	_, stderr, code := runBinary(r.ctx, t, "server", "--data", repairData(waiting), "--listen", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--repair", "auto")
	if code != 1 || !strings.Contains(stderr, "is in use") {
		t.Errorf("a second process on the directory exited with status %d: %s", code, stderr)
	}
	r.must(fixed.Stop(time.Minute))
	r.expectExit(fixed, 0, "its data is untouched")
	for _, n := range followers {
		if !maps.Equal(before[n], r.checksums(n)) || len(r.copies(n)) > 0 {
			t.Fatalf("node %d changed its data without a majority", n.Number)
		}
	}

	r.must(os.WriteFile(repairData(fixed, "stable.db"), vote, 0o600))
	r.must(fixed.Start())
	r.awaitRepaired(waiting, old)
	r.checkJobs()
}

// A cluster of one or two voters can't spare a node.
func TestRepairRefusesSmallClusters(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for nodes, words := range map[int]string{1: "may be the only copy", 2: "only two voters"} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			t.Parallel()
			r := startRepairRun(t, harness.Options{Nodes: nodes, Env: []string{repairAuto}})
			n := r.Nodes[0]
			r.kill(n)
			r.truncateVote(n)
			before := r.checksums(n)
			r.must(n.Start())
			r.expectExit(n, 70, words)
			if !maps.Equal(before, r.checksums(n)) || len(r.copies(n)) > 0 {
				t.Error("the node changed its data")
			}
		})
	}
}

// A node repairs itself twice and then asks for an operator. Without --repair it changes nothing,
// and the manual remedy works for a node that had --bootstrap in its flags.
func TestRepairIsLimited(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	// A new voter succeeds an old one only if that has been unresponsive for 3 s at the promotion.
	r := startRepairRun(t, harness.Options{Env: []string{"FAIRLANE_PROMOTE_AFTER=3500ms", "FAIRLANE_DEAD_AFTER=4s"}})
	n := r.Nodes[0]
	for range 2 {
		old := r.nodeID(n)
		r.kill(n)
		r.truncateVote(n)
		r.must(n.Start())
		r.expectExit(n, 70, "stable.db")
		r.must(n.Start(repairAuto))
		r.awaitRepaired(n, old)
	}
	old := r.nodeID(n)
	r.kill(n)
	r.truncateVote(n)
	r.must(n.Start(repairAuto))
	r.expectExit(n, 70, "already repaired 2 times")
	if all, _ := memberIDs(r.ctx, t, r.Cluster); !slices.Contains(all, old) || len(r.copies(n)) != 2 {
		t.Fatalf("the members are %v and the copies %v", all, r.copies(n))
	}

	r.must(os.Rename(repairData(n), repairData(n)+".corrupt"))
	n.Enter = n.JoinAll()
	r.must(n.Start())
	r.awaitReplaced(n, old)
	r.checkJobs()
}

// A node that is killed after it has set its data aside joins its own cluster at the next start,
// although its flags say --bootstrap or --bootstrap-expect and --repair is off.
func TestRepairResumesWithoutBootstrap(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	r := startRepairRun(t, harness.Options{})
	n, others := r.Nodes[0], r.Nodes[1:]
	old := r.nodeID(n)
	r.kill(n)
	r.truncateVote(n)
	// The gossip port opens after the stores, so the new node is the first to need it.
	busy, err := net.Listen("tcp", n.Gossip)
	r.must(err)
	defer busy.Close()
	r.must(n.Start(repairAuto))
	r.expectExit(n, 1, "its data is set aside")
	r.must(busy.Close())

	for _, other := range others {
		other.Kill()
	}
	for _, flags := range [][]string{{"--bootstrap-expect", "1"}, {"--bootstrap"}} {
		n.Kill()
		n.Enter = flags
		r.must(n.Start())
		r.must(n.WaitReason(r.ctx, "replaces a corrupt one", "no leader is reachable"))
	}
	startAll(t, others...)
	r.awaitRepaired(n, old)
	r.checkJobs()
}
