package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

// withPool returns a cluster with the keys pool, for workers, and ana and ben, for clients.
func withPool(t *testing.T) keyring {
	k := withAdmin(t)
	k.keys["ops"] = k.keys["root"]
	k.make("root", "pool", "--role", "worker")
	k.make("root", "ana", "--role", "client")
	k.make("root", "ben", "--role", "client")
	return k
}

func TestWorkAssignsDevices(t *testing.T) {
	t.Setenv("CUDA_VISIBLE_DEVICES", "5, GPU-8932f937,2")
	t.Setenv("FAIRLANE_DEVICES_NIC", "of an outer worker")
	k := withPool(t)
	const show = `echo "cuda=$CUDA_VISIBLE_DEVICES gpu=${FAIRLANE_DEVICES_GPU-none} nic=${FAIRLANE_DEVICES_NIC-none}."
		[ $FAIRLANE_KIND != hold ] || sleep 1000`
	k.work("pool", "--lanes", "plain:1", "--resource", "gpu=3", "--", "sh", "-c", show)
	k.work("pool", "--lanes", "own:3", "--resource", "gpu=3,nic=1", "--isolate-gpus", "--stream", "--", "sh", "-c", show)

	k.says("ana", exitOK, words("enqueue k --queue plain --need gpu=2 --wait"), "cuda=5, GPU-8932f937,2 gpu=0,1 nic=none.")
	holder := k.says("ana", exitOK, words("enqueue hold --queue own --need gpu=1"))
	k.await("cuda=5 gpu=0", "job", "logs", holder)
	k.says("ben", exitOK, words("enqueue k --queue own --need gpu=2,nic=1 --wait"), "cuda=GPU-8932f937,2 gpu=1,2 nic=0.")
	k.says("ben", exitOK, words("enqueue k --queue own --wait"), "cuda=-1 gpu=none nic=none.")
	k.says("ana", exitOK, words("job cancel "+holder))
	k.says("ben", exitOK, words("enqueue k --queue own --need gpu=3 --wait"), "cuda=5,GPU-8932f937,2 gpu=0,1,2")
}

func TestDevicesAreNoMisspelledSettings(t *testing.T) {
	t.Parallel()
	_, _, errs := cli{env: map[string]string{"FAIRLANE_DEVICES_GPU_MEMORY": "0", "FAIRLANE_GPU_MEMORY": "0"}}.run(t, "work")
	if strings.Contains(errs, "FAIRLANE_DEVICES") || !strings.Contains(errs, "FAIRLANE_GPU_MEMORY") {
		t.Error(errs)
	}
}

func TestWorkRefusesImpossibleIsolation(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ visible, args, want string }{
		{"0", "--isolate-gpus -- true", "--resource gpu=2"},
		{"0", "--isolate-gpus --resource gpu=2000 -- true", "from 1 to 1024"},
		{"0,1", "--isolate-gpus --resource gpu=3 -- true", "names only 2"},
		{"0,-1,1", "--isolate-gpus --resource gpu=2 -- true", "names only 1"},
		{"1,1", "--isolate-gpus --resource gpu=2 -- true", "names only 1"},
		{"0", "--enforce-memory --http http://127.0.0.1:1", "--http runs none"},
	} {
		code, _, errs := cli{env: map[string]string{"CUDA_VISIBLE_DEVICES": c.visible}}.run(t, words("work "+c.args)...)
		if code != exitUsage || !strings.Contains(errs, c.want) {
			t.Errorf("%s with %s: exit status %d, %s", c.args, c.visible, code, errs)
		}
	}
	if names, err := workerGPUs(2, "", false); err != nil || !slices.Equal(names, gpuNames{"0", "1"}) {
		t.Errorf("without the variable: %v, %v", names, err)
	}
}

func TestWorkEnforcesMemory(t *testing.T) {
	testenv.Linux(t, "the proportional set size")
	t.Parallel()
	k, done := withPool(t), filepath.Join(t.TempDir(), "done")
	// tail keeps a line until it ends.
	const script = `case $FAIRLANE_KIND in
		hog) setsid sh -c '(head -c 300000000 /dev/zero; sleep 1000) | tail -n 1' & wait ;;
		brief) (head -c 20000000 /dev/zero; sleep 0.5) | tail -n 1 >/dev/null ;;
		forks) text=$(head -c 20000000 /dev/zero | tr '\0' x)
			for i in 1 2 3 4 5 6 7 8; do (until [ -e "$0" ]; do sleep 0.5; done) & done
			echo forked; wait ;;
	esac`
	enforcing := k.work("pool", "--lanes", "strict:2", "--enforce-memory", "--memory", "1GiB", "--stream", "--", "sh", "-c", script, done)
	lenient := k.work("pool", "--lanes", "lenient:1", "--", "sh", "-c", script, done)

	neighbor := k.says("ben", exitOK, words("enqueue forks --queue strict --memory 128MiB --max-attempts 1"))
	k.await("forked", "job", "logs", neighbor)
	k.says("ana", exitJobFailed, words("enqueue hog --queue strict --memory 64MiB --max-attempts 1 --wait"),
		"MiB, more than its declared memory of 64 MiB, so its process was killed")
	k.says("ana", exitOK, words("enqueue brief --queue strict --wait"))
	k.says("ana", exitOK, words("enqueue brief --queue lenient --memory 1MiB --wait"))
	if err := os.WriteFile(done, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	k.says("ben", exitOK, words("job wait "+neighbor))
	const warning = "no memory budget"
	eventually(t, "the warning", func() bool { return strings.Contains(lenient.err.String(), warning) })
	if strings.Contains(enforcing.err.String(), warning) {
		t.Error("a worker with a budget warned")
	}
}

// lockDevices holds a lock for each of its GPUs, which all of its descendants inherit. The kernel
// releases a lock when the last of them has exited.
const lockDevices = `for gpu in ${CUDA_VISIBLE_DEVICES//,/ }; do
	exec {fd}>"$0/gpu$gpu"
	flock -n $fd || [ $? != 1 ] || echo "job $FAIRLANE_JOB_ID found GPU $gpu in use" >>"$0/shared"
done
echo $FAIRLANE_KIND >>"$0/attempts"
case $FAIRLANE_KIND in
detach) setsid sleep 1000 >/dev/null 2>&1 & ;;
timeout | cancel) trap '' TERM; echo started; sleep 1000 & sleep 1000 ;;
kill) sleep 1000 >/dev/null 2>&1 & kill -9 $$ ;;
kill_supervisor) sleep 1000 >/dev/null 2>&1 & sleep 0.1; kill -9 $PPID ;;
esac`

func TestNoTwoProcessesShareADevice(t *testing.T) {
	testenv.Long(t)
	testenv.Linux(t, "flock and setsid")
	t.Parallel()
	const wantAttempts = 2000
	k, dir := withPool(t), t.TempDir()
	worker := k.work("pool", "--lanes", "*:8", "--resource", "gpu=4", "--isolate-gpus", "--kill-after", "200ms",
		"--stream", "--output-interval", "0", "--", "bash", "-c", lockDevices, dir)
	attempts := func() []string {
		text, _ := os.ReadFile(filepath.Join(dir, "attempts"))
		return strings.Fields(string(text))
	}
	kinds := slices.Concat(slices.Repeat([]string{"ok"}, 40), slices.Repeat([]string{"detach", "timeout", "cancel", "kill"}, 2), []string{"kill_supervisor"})
	shared := func() []byte {
		text, _ := os.ReadFile(filepath.Join(dir, "shared"))
		return text
	}
	seed := testenv.Seed(t)
	producers, ctx := errgroup.WithContext(t.Context())
	for i, user := range slices.Repeat([]string{"ana", "ben"}, 4) {
		client, err := fairlane.Open(fairlane.Config{Endpoints: []string{k.api}, APIKey: k.keys[user]})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		random := rand.New(rand.NewPCG(seed, uint64(i)))
		producers.Go(func() error {
			for len(attempts()) < wantAttempts && len(shared()) == 0 {
				kind := kinds[random.IntN(len(kinds))]
				options := []fairlane.EnqueueOption{fairlane.MaxAttempts(1), fairlane.Needs(map[string]uint32{"gpu": 1 + random.Uint32N(2)})}
				if kind == "timeout" {
					options = append(options, fairlane.MaxRun(300*time.Millisecond))
				}
				job, err := client.Enqueue(ctx, kind, nil, options...)
				if err == nil && kind == "cancel" {
					for range job.Stream(ctx) {
						break
					}
					_, err = job.Cancel(ctx)
				}
				if err != nil {
					return err
				}
				if info, err := job.Wait(ctx); err != nil || kind == "ok" && info.GetState() != fairlane.StateSucceeded {
					return fmt.Errorf("%v: %w", info, err)
				}
			}
			return nil
		})
	}
	if err := producers.Wait(); err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for _, kind := range attempts() {
		counts[kind]++
	}
	t.Logf("attempts: %v; %d warnings about busy devices", counts, strings.Count(worker.err.String(), "still uses the devices"))
	if len(shared()) > 0 || len(counts) != 6 {
		t.Errorf("%d kinds of jobs ran\n%s", len(counts), shared())
	}
}
