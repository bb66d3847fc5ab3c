package raftstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

var crashAll = flag.Bool("crash.all", false, "test every crash point in every way, instead of a sample")

// crashJob is the work of a traced child process.
type crashJob struct {
	Dir, Store, Script string
	Seed               uint64
	Libraries          bool // use the libraries only
}

// promise is what must survive a crash. The child keeps it in a file beside the data directory.
type promise struct {
	Step          string
	Before, After model
}

const crashJobVariable = "RAFTSTORE_CRASH_JOB"

func init() {
	text := os.Getenv(crashJobVariable)
	if text == "" {
		return
	}
	var job crashJob
	if err := errors.Join(json.Unmarshal([]byte(text), &job), job.run()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	syscall.Exit(0) // without the race detector's pause
}

func (j *crashJob) run() error {
	open := openNode
	if j.Libraries {
		open = openWithLibraries
	}
	s, err := open(j.Dir, j.Store)
	if err != nil {
		return err
	}
	w, err := newWorkload(s, j.Dir, j.Store, j.Seed)
	if err != nil {
		return err
	}
	w.announce = func(step string, before, after model) {
		text, _ := json.Marshal(promise{step, before, after})
		if err := errors.Join(os.WriteFile(j.Dir+".new", text, 0o600), os.Rename(j.Dir+".new", j.Dir+".promise")); err != nil {
			panic(err)
		}
	}
	return errors.Join(w.run(j.Script), w.Close())
}

// crashPoint is the state after one system call.
type crashPoint struct {
	call string
	disk crashDisk
	promise
}

type crashTest struct {
	*testing.T
	store, scratch string
	rng            *rand.Rand
	counts         map[string]int
}

func forEachStore(t *testing.T, test func(c *crashTest)) {
	for _, store := range []string{WAL, Bolt} {
		t.Run(store, func(t *testing.T) {
			c := &crashTest{t, store, memoryDir(t), rand.New(rand.NewPCG(testenv.Seed(t), 1)), make(map[string]int)}
			test(c)
			t.Log(c.counts)
		})
	}
}

// sample is true once in n times, or always with -crash.all.
func (c *crashTest) sample(n int) bool { return c.rng.IntN(n) == 0 || *crashAll }

// record runs a script on a disk and returns every point at which a crash would have another effect.
func (c *crashTest) record(from crashPoint, script string, libraries bool) (points []crashPoint) {
	dir := filepath.Join(c.scratch, "traced")
	defer os.RemoveAll(dir)
	defer os.Remove(dir + ".promise")
	r, err := newRecorder(dir, from.disk)
	if err != nil {
		c.Fatal(err)
	}
	defer r.close()
	job, _ := json.Marshal(crashJob{dir, c.store, script, c.rng.Uint64(), libraries})
	last, lastText := from, []byte(nil)
	err = r.trace([]string{crashJobVariable + "=" + string(job)}, func(call string) {
		now := crashPoint{call, r.disk, last.promise}
		text, _ := os.ReadFile(dir + ".promise")
		switch {
		case !bytes.Equal(text, lastText):
			now.call, now.promise = "acknowledgement", promise{}
			if err := json.Unmarshal(text, &now.promise); err != nil {
				c.Error(err)
			}
		case call != "sync" && maps.EqualFunc(now.disk.cached, last.disk.cached, inode.equal):
			return
		}
		points, last, lastText = append(points, now), now, text
	})
	if errors.Is(err, errNoPtrace) {
		testenv.Missing(c, "ptrace", "run it where a process may trace its children")
	}
	if err != nil {
		c.Fatal(err)
	}
	return points
}

// check starts a node after a crash. It returns false if the node rightly refuses to start.
func (c *crashTest) check(p crashPoint, history string) (started bool) {
	dir := filepath.Join(c.scratch, "crashed")
	defer os.RemoveAll(dir)
	if _, err := p.disk.cached.write(dir); err != nil {
		c.Fatal(err)
	}
	must := func(doing string, err error) {
		if err != nil {
			c.Fatalf("%s: %s: %v", history, doing, err)
		}
	}
	c.counts["crashes"]++
	s, err := openNode(dir, c.store)
	if started = !errors.As(err, new(*UnconfirmedError)); !started {
		// The node has a restored state that no other has. Its data must be intact all the same.
		c.counts["unconfirmed restores"]++
		s, err = OpenToRecover(testConfig(dir, c.store))
	}
	must("open", err)
	w, err := newWorkload(s, dir, c.store, c.rng.Uint64())
	defer func() { w.Close() }()
	must("read", err)
	must("after the start", w.now.between(p.Before, p.After))
	if !started {
		if w.now.Snapshot == p.Before.Snapshot && p.Before.Snapshot != p.After.Snapshot {
			must("open", errors.New("refused, although the restore had stored nothing"))
		}
		must("clear the mark", ClearRestore(dir))
	}
	// The node accepts writes, an older version can take over, and the node can take over again.
	for _, open := range []func(dir, store string) (*Stores, error){openWithLibraries, openNode} {
		must("write", errors.Join(w.run("vaa"), w.Close()))
		s, err = open(dir, c.store)
		must("open again", err)
		w.Stores = s
		got, err := readModel(s)
		must("read again", errors.Join(err, got.between(w.now, w.now)))
	}
	return started
}

// explore crashes at the points, and at some of them again during the recovery and the next writes.
func (c *crashTest) explore(points []crashPoint) {
	for i, p := range points {
		c.counts["points"]++
		c.counts["points of "+p.call]++
		for _, how := range crashes {
			if !c.sample(16) {
				continue
			}
			history := fmt.Sprintf("%s at point %d, a %s of the %s", how, i, p.call, p.Step)
			crashed := crashPoint{p.call, p.disk.after(how, c.rng), p.promise}
			if c.check(crashed, history) && c.rng.IntN(32) == 0 {
				c.crashAgain(crashed, history)
			}
		}
	}
}

func (c *crashTest) crashAgain(crashed crashPoint, history string) {
	for i, p := range c.record(crashed, "vaa", false) {
		c.counts["points of recoveries"]++
		if how := crashes[c.rng.IntN(len(crashes))]; c.sample(6) {
			p.disk = p.disk.after(how, c.rng)
			c.check(p, fmt.Sprintf("%s, then %s at point %d, a %s of the %s", history, how, i, p.call, p.Step))
		}
	}
}

func emptyDisk() crashPoint {
	return crashPoint{disk: diskOf(fileTree{0: {names: map[string]int{}}}), promise: promise{Step: "first start"}}
}

// A node that crashes after any system call opens, has everything it acknowledged, and accepts writes.
func TestCrashPoints(t *testing.T) {
	testenv.Long(t)
	forEachStore(t, func(c *crashTest) {
		c.explore(c.record(emptyDisk(), "vaaaaaavtaacaaasaaaaatvaaaocaasaaviaaaaacraaaas", false))
	})
}

// The same holds for a directory that the libraries alone were writing when they crashed.
func TestCrashPointsOfOlderVersions(t *testing.T) {
	testenv.Long(t)
	forEachStore(t, func(c *crashTest) {
		start := c.record(emptyDisk(), "va", false)
		c.explore(c.record(start[len(start)-1], "aaaaaavtaaaaaatvaaaaa", true))
	})
}

// Entries that a killed process left in the page cache are durable once the next one has opened them.
func TestRecoveredEntriesAreDurable(t *testing.T) {
	testenv.Long(t)
	forEachStore(t, func(c *crashTest) {
		for _, p := range c.record(emptyDisk(), "vaaaa", false) {
			if p.call != "write" || p.Step != "append" || c.store == Bolt && !c.sample(3) {
				continue
			}
			recovery := c.record(p, "", false)
			for _, opened := range recovery {
				if opened.Step == "end" {
					opened.disk = opened.disk.after(allLost, c.rng)
					c.check(opened, "killed during an append, then power lost after the start")
					break
				}
			}
		}
		if c.counts["crashes"] == 0 {
			c.Error("no append was interrupted")
		}
	})
}
