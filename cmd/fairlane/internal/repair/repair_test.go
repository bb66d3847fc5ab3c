package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/hashicorp/go-hclog"

	"github.com/fairlane-scheduler/fairlane/cluster"
	"github.com/fairlane-scheduler/fairlane/cluster/fault"
	"github.com/fairlane-scheduler/fairlane/cluster/raftstore"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
	v1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/rpc/rpcerr"
)

// world is a data directory and the cluster that its node belongs to. A member's raft address is its
// ID, and "b" leads.
type world struct {
	t                 *testing.T
	dir               string
	old               string            // ID of the corrupt node
	data              map[string]string // its files
	clusterID         string
	voters            []string
	down              []string // members that don't respond
	hidden            []string // members that only the leader can reach
	removed           []string
	leaderless        bool
	removeErr         error // returned instead of a removal
	loseResponse      bool  // the next removal is committed, but its response is lost
	requests, waiting int
}

const configurationIndex = 7

func newWorld(t *testing.T) *world {
	w := &world{t: t, dir: t.TempDir(), clusterID: uuid.NewString()}
	w.old = w.newNode()
	w.voters, w.down = []string{w.old, "b", "c"}, []string{w.old}
	w.data = map[string]string{"stable.db": "vote", "wal/1.wal": "log", "snapshots/1/state.bin": "state", "cluster": w.clusterID + "\nfairlane\n"}
	for name, text := range w.data {
		w.write(name, text)
	}
	w.data[nodeIDFile] = w.old
	w.write("auth-on", "")
	w.write("tls/node.key", "key")
	w.write(reserveFile, "")
	w.must(writeRecord(filepath.Join(w.dir, membersFile), identity{w.old, w.clusterID, []string{"b", "c"}}))
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) write(name, text string) {
	path := filepath.Join(w.dir, name)
	w.must(os.MkdirAll(filepath.Dir(path), 0o700))
	w.must(os.WriteFile(path, []byte(text), 0o600))
}

func (w *world) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(w.dir, name))
	return string(text)
}

// newNode returns the node ID in the directory, and creates one if there is none.
func (w *world) newNode() string {
	if w.read(nodeIDFile) == "" {
		w.write(nodeIDFile, uuid.NewString())
	}
	return w.read(nodeIDFile)
}

// files returns the content of every file in the directory.
func (w *world) files() map[string]string {
	files := make(map[string]string)
	w.must(fs.WalkDir(os.DirFS(w.dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[name] = w.read(name)
		}
		return err
	}))
	return files
}

func (w *world) damage(name string) error {
	return fmt.Errorf("open: %w", &raftstore.DamageError{Path: filepath.Join(w.dir, name), Cause: errors.New("bad checksum")})
}

// open is the start of a process. Its context ends after 2*maxUnknown attempts that had to wait.
func (w *world) open(auto bool) (context.Context, *Repairer) {
	ctx, cancel := context.WithCancel(w.t.Context())
	w.t.Cleanup(cancel)
	r, err := Open(ctx, Config{Dir: w.dir, Auto: auto, Keep: []string{"", filepath.Join(w.dir, "tls/node.key")}, Logger: hclog.NewNullLogger(),
		Waiting: func(string) {
			if w.waiting++; w.waiting%(2*maxUnknown) == 0 {
				cancel()
			}
		}})
	w.must(err)
	w.t.Cleanup(r.Close)
	r.retryPause, r.dial = 0, func(_, address string) client { return &peer{w: w, id: address} }
	return ctx, r
}

// peer is a member as its clients see it.
type peer struct {
	client
	w  *world
	id string
}

func (p *peer) Introduce(_ context.Context, r *v1.IntroduceRequest) (*v1.IntroduceResponse, error) {
	if slices.Contains(p.w.down, p.id) || slices.Contains(p.w.hidden, p.id) {
		return nil, errors.New("connection refused")
	}
	return &v1.IntroduceResponse{NodeId: p.id, RaftAddress: p.id, ClusterId: p.w.clusterID, Removed: slices.Contains(p.w.removed, r.GetNodeId())}, nil
}

func (p *peer) Status(context.Context, *v1.StatusRequest) (*v1.StatusResponse, error) {
	status := &v1.StatusResponse{NodeId: p.id, Role: "follower", ConfigurationIndex: configurationIndex}
	if p.id == "b" && !p.w.leaderless {
		status.Role = "leader"
	}
	for _, id := range p.w.voters {
		status.Members = append(status.Members, &v1.Member{NodeId: id, RaftAddress: id, Voter: true})
	}
	return status, nil
}

func (p *peer) ListNodes(context.Context, *v1.ListNodesRequest) (*v1.ListNodesResponse, error) {
	out := &v1.ListNodesResponse{}
	for _, id := range p.w.voters {
		report := &v1.NodeReport{Member: &v1.Member{NodeId: id, RaftAddress: id, Voter: true}}
		if !slices.Contains(p.w.down, id) {
			report.Status = &v1.StatusResponse{NodeId: id}
		}
		out.Nodes = append(out.Nodes, report)
	}
	return out, nil
}

func (p *peer) RemoveNode(_ context.Context, r *v1.RemoveNodeRequest) (*v1.RemoveNodeResponse, error) {
	w := p.w
	if w.requests++; r.GetNodeId() != w.old || r.GetConfigurationIndex() != configurationIndex {
		w.t.Errorf("unexpected removal: %v", r)
	}
	switch {
	case w.removeErr != nil:
		return nil, w.removeErr
	case !slices.Contains(w.voters, w.old):
		return nil, rpcerr.New(rpcerr.UnknownNode, "node_id", w.old)
	}
	w.voters, w.removed = w.voters[1:], append(w.removed, w.old)
	if w.loseResponse {
		return nil, errors.New("connection reset")
	}
	return &v1.RemoveNodeResponse{}, nil
}

func (p *peer) Join(_ context.Context, r *v1.JoinRequest) (*v1.JoinResponse, error) {
	if r.GetNodeId() == p.w.old || r.GetClusterId() != p.w.clusterID {
		p.w.t.Errorf("unexpected join: %v", r)
	}
	p.w.voters = union(p.w.voters, []string{r.GetNodeId()})
	return &v1.JoinResponse{}, nil
}

// node is the running node in the directory. It knows the cluster once it is a member.
type node struct {
	Node
	w  *world
	id string
}

func (n node) Forming(string)      {}
func (n node) Discovered([]string) {}

func (n node) Introduction() cluster.Introduction {
	if !slices.Contains(n.w.voters, n.id) {
		return cluster.Introduction{ID: n.id}
	}
	return cluster.Introduction{ID: n.id, ClusterID: n.w.clusterID}
}

func (n node) Status() (status cluster.Status) {
	for _, id := range n.w.voters {
		status.Members = append(status.Members, cluster.Member{ID: id, RaftAddress: id})
	}
	return status
}

// start does what a server does. Opening the old node fails.
func (w *world) start(ctx context.Context, r *Repairer) error {
	if err := r.Resume(ctx); err != nil {
		return err
	}
	if w.read(nodeIDFile) == w.old {
		if err := r.Repair(ctx, w.damage("wal/1.wal")); err != nil {
			return err
		}
	}
	if r.MayBootstrap() {
		w.t.Error("the new node may bootstrap")
	}
	if w.read("stable.db") != "" {
		w.t.Error("the new node finds the old vote")
	}
	n := node{w: w, id: w.newNode()}
	r.Opened()
	return r.Join(ctx, n)
}

// crash runs a process that dies after the given number of durable steps, and returns the last one.
// It returns nothing if the process ends first.
func (w *world) crash(steps int, auto bool, process func(context.Context, *Repairer)) (last string) {
	type crashed string
	ctx, r := w.open(auto)
	defer r.Close()
	r.stepDone = func(step string) {
		if steps--; steps == 0 {
			w.write(stateFile+".new", `{"stage":"jo`) // the next record was being written
			panic(crashed(step))
		}
	}
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case crashed:
			last = string(cause)
		default:
			panic(cause)
		}
	}()
	process(ctx, r)
	return ""
}

// checkKept checks that every old file exists, and is in its place unless the removal is committed.
func (w *world) checkKept() {
	w.t.Helper()
	found, err := copies(w.dir)
	if err != nil || len(found) > len(w.removed) {
		w.t.Fatalf("copies %v (%v) after the removal of %v", found, err, w.removed)
	}
	for name, text := range w.data {
		if w.read(name) != text && (len(found) == 0 || w.read(filepath.Join(found[0], name)) != text) {
			w.t.Fatalf("%s is lost", name)
		}
	}
}

func (w *world) checkRepaired() {
	w.t.Helper()
	w.checkKept()
	id := w.read(nodeIDFile)
	if id == w.old || !slices.Equal(w.voters, []string{"b", "c", id}) || w.requests != 1 {
		w.t.Fatalf("node %s, voters %v, %d requests for a removal", id, w.voters, w.requests)
	}
	left := slices.DeleteFunc(slices.Sorted(maps.Keys(w.files())), func(name string) bool {
		return strings.HasPrefix(name, copyPrefix) && filepath.Base(name) != reserveFile || name == stateFile+".new"
	})
	if want := []string{"auth-on", nodeIDFile, "tls/node.key"}; !slices.Equal(left, want) {
		w.t.Fatalf("the directory holds %v, want %v", left, want)
	}
}

// The process dies after every step of a repair, and again after every step of the resumed one,
// which runs with automatic repair on and off.
func TestCrashAtEveryStep(t *testing.T) {
	testenv.Long(t)
	points := 0
	for _, auto := range []bool{true, false} {
	firstCrash:
		for first := 1; ; first++ {
			for second := 1; ; second++ {
				w := newWorld(t)
				if w.crash(first, true, func(ctx context.Context, r *Repairer) { w.must(w.start(ctx, r)) }) == "" {
					break firstCrash
				}
				w.checkKept()
				again := w.crash(second, auto, func(ctx context.Context, r *Repairer) {
					if r.MayBootstrap() {
						t.Errorf("the node may bootstrap after step %d", first)
					}
					if err := w.start(ctx, r); err != nil && (auto || corruption(err) == nil || w.read(nodeIDFile) != w.old) {
						t.Fatalf("after step %d: %v", first, err)
					}
				})
				w.checkKept()
				w.must(w.start(w.open(true)))
				w.checkRepaired()
				if points++; again == "" {
					break
				}
			}
		}
	}
	if t.Logf("%d combinations of crash points", points); points < 100 {
		t.Error("the steps of a repair are not reported")
	}
}

func TestResponseOfTheRemovalIsLost(t *testing.T) {
	w := newWorld(t)
	w.loseResponse = true
	w.must(w.start(w.open(true)))
	w.checkRepaired()
}

// Each of these leaves the data as it is: the repair is refused with the words, or it waits.
func TestRepairDoesNotProceed(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*world)
		corrupt string
		words   string
		asks    bool
	}{
		"no leader":                  {prepare: func(w *world) { w.leaderless = true }},
		"nobody responds":            {prepare: func(w *world) { w.down = w.voters }},
		"a second voter just failed": {prepare: func(w *world) { w.down = append(w.down, "c") }},
		"another cluster":            {prepare: func(w *world) { w.clusterID, w.removed = uuid.NewString(), []string{w.old} }},
		"unknown outcome":            {prepare: func(w *world) { w.removeErr = rpcerr.New(rpcerr.UnknownOutcome, "why", "leadership lost") }, asks: true},
		"two voters":                 {prepare: func(w *world) { w.voters = w.voters[:2] }, words: "only two voters"},
		"two voters, the other down": {prepare: func(w *world) {
			w.must(writeRecord(filepath.Join(w.dir, membersFile), identity{w.old, w.clusterID, []string{"b"}}))
			w.down = w.voters
		}, words: "only two voters"},
		"corrupt record of members":   {prepare: func(w *world) { w.write(membersFile, strings.Replace(w.read(membersFile), `"c"`, `"d"`, 1)) }, words: "--join"},
		"corrupt node ID":             {corrupt: "node_id", words: "can't be trusted"},
		"corrupt cluster ID":          {corrupt: "cluster", words: "can't be trusted"},
		"node ID of another node":     {prepare: func(w *world) { w.write(nodeIDFile, uuid.NewString()) }, words: "can't be trusted"},
		"node ID that nobody knows":   {prepare: func(w *world) { w.voters = w.voters[1:] }, words: "does not know node", asks: true},
		"copy of a running node":      {prepare: func(w *world) { w.down, w.leaderless = nil, true }, words: "same node ID"},
		"copy of an unreachable node": {prepare: func(w *world) { w.down, w.hidden = nil, w.down }, words: "same node ID"},
		"removed by an operator":      {prepare: func(w *world) { w.voters, w.removed = w.voters[1:], w.voters[:1] }, words: "--rejoin"},
		"two earlier repairs":         {prepare: func(w *world) { w.write("corrupt-1/x", ""); w.write("corrupt-2/x", "") }, words: "corrupt-1 and corrupt-2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			if c.prepare != nil {
				c.prepare(w)
			}
			before := w.files()
			ctx, r := w.open(true)
			err := r.Repair(ctx, w.damage(c.corrupt))
			_, refused := errors.AsType[*fault.DataError](err)
			if c.words == "" && !errors.Is(err, context.Canceled) || c.words != "" && (!refused || !strings.Contains(err.Error(), c.words)) {
				t.Errorf("got %v, want %q", err, c.words)
			}
			after := w.files()
			if c.asks {
				delete(after, stateFile)
			}
			if !maps.Equal(before, after) || c.asks != (w.requests > 0) {
				t.Errorf("%d requests for a removal; the files are %v, and were %v", w.requests, after, before)
			}
		})
	}
}

// fatal returns the error that a running node exits with.
func fatal(r *Repairer, cause error) error {
	_, err := r.Fatal(cause)
	return err
}

func TestOnlyCorruptionIsRepaired(t *testing.T) {
	w := newWorld(t)
	before := w.files()
	ctx, r := w.open(true)
	for _, cause := range []error{
		&fault.DataError{Err: errors.New("written by a newer version")},
		&fault.RestartError{Err: w.damage("payloads")},
		errors.Join(&cluster.RemovedError{ID: w.old}, w.damage("stable.db")),
		fs.ErrPermission,
	} {
		if !errors.Is(r.Repair(ctx, cause), cause) || !errors.Is(fatal(r, cause), cause) {
			t.Errorf("%v was handled", cause)
		}
	}
	r.Auto = false
	if cause := w.damage("stable.db"); !errors.Is(r.Repair(ctx, cause), cause) || !errors.Is(fatal(r, cause), cause) {
		t.Error("corruption was handled with automatic repair off")
	}
	if !maps.Equal(before, w.files()) || w.requests > 0 {
		t.Error("a repair began")
	}
}

// Corruption that a running node finds is repaired by the next start, before the data is opened.
// With automatic repair off, data that opens cancels the repair.
func TestCorruptionAtRunTime(t *testing.T) {
	w := newWorld(t)
	exit := func(file string) int {
		_, r := w.open(true)
		defer r.Close()
		return fault.ExitCode(fatal(r, w.damage(file)))
	}
	before := w.files()
	if refused, noted := exit("node_id"), exit("wal/1.wal"); refused != fault.ExitFatal || noted != fault.ExitRestart {
		t.Fatalf("exit statuses %d and %d", refused, noted)
	}
	ctx, r := w.open(false)
	w.must(r.Resume(ctx))
	r.Opened()
	r.Close()
	if !maps.Equal(before, w.files()) {
		t.Fatal("the repair was not cancelled")
	}

	exit("wal/1.wal")
	ctx, r = w.open(true)
	w.must(r.Resume(ctx))
	if w.read(nodeIDFile) != "" {
		t.Fatal("the old node would be opened")
	}
	if err := fatal(r, w.damage("wal/1.wal")); fault.ExitCode(err) != fault.ExitFatal || !strings.Contains(err.Error(), "corrupt again") {
		t.Errorf("corruption before the join: %v", err)
	}
	w.must(w.start(ctx, r))
	w.checkRepaired()
}

func TestRejoinAllowsTheRepairOfARemovedNode(t *testing.T) {
	w := newWorld(t)
	w.voters, w.removed, w.requests = w.voters[1:], w.voters[:1], 1
	ctx, r := w.open(true)
	r.Rejoin = true
	w.must(w.start(ctx, r))
	w.checkRepaired()
}

// No flipped bit in the record of a repair lets the node start.
func TestCorruptRecordOfARepair(t *testing.T) {
	w := newWorld(t)
	w.crash(1, true, func(ctx context.Context, r *Repairer) { w.must(w.start(ctx, r)) })
	record := w.read(stateFile)
	if record == "" {
		t.Fatal("there is no record")
	}
	for i := range len(record) {
		flipped := []byte(record)
		flipped[i] ^= 1 << (i % 8)
		w.write(stateFile, string(flipped))
		_, err := Open(t.Context(), Config{Dir: w.dir})
		if _, refused := errors.AsType[*fault.DataError](err); !refused {
			t.Fatalf("byte %d: %v", i, err)
		}
	}
}
