package windows

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

const exitUsage, exitJobFailed, exitJobTimedOut = 2, 4, 6

// work starts a worker whose command is runCommand.
func (w *world) work(slots int, flags ...string) *process {
	self, err := os.Executable()
	w.must(err)
	args := append([]string{"work", "--lanes", fmt.Sprint(w.queue, ":", slots)}, flags...)
	return w.start("pool", append(args, "--", self, "command", w.dir)...)
}

func (w *world) enqueue(user string, status int, kind string, flags ...string) string {
	w.Helper()
	return w.cli(user, status, append([]string{"enqueue", kind, "--queue", w.queue, "--max-attempts", "1"}, flags...)...)
}

// commandProcesses counts the processes that jobs have started, and those of them that are alive.
func (w *world) commandProcesses() (all, alive int) {
	files, _ := filepath.Glob(w.path("pid-*"))
	for _, file := range files {
		if pid, _ := strconv.Atoi(strings.TrimPrefix(filepath.Base(file), "pid-")); isAlive(pid) {
			alive++
		}
	}
	return len(files), alive
}

func TestWindowsWorkerRunsJobs(t *testing.T) {
	w := newWorld(t)
	w.Setenv("CUDA_VISIBLE_DEVICES", "4,7")
	worker := w.work(2, "--stream", "--output-interval", "0", "--resource", "gpu=2", "--isolate-gpus")
	w.contains(w.enqueue("ana", 0, "env", "--need", "gpu=2", "--wait"), "ana 0,1 4,7")
	w.contains(w.enqueue("ben", exitJobFailed, "fail", "--wait"), "exit status 100: no café")

	client, err := fairlane.Open(fairlane.Config{Endpoints: strings.Split(w.endpoints, ","), APIKey: w.keys["ana"]})
	w.must(err)
	defer client.Close()
	payload := make([]byte, 900<<10)
	_, _ = rand.Read(payload)
	job, err := client.Enqueue(w.ctx, "cat", fairlane.Raw(payload), fairlane.To(w.queue))
	w.must(err)
	if info, err := job.Wait(w.ctx); err != nil || !bytes.Equal(info.GetResult(), payload) {
		t.Errorf("%d bytes came back: %v %s", len(info.GetResult()), err, info.GetError())
	}

	id := w.enqueue("ben", 0, "stream")
	reader := w.start("ben", "job", "logs", id, "--follow")
	reader.awaitOutput("first ")
	worker.pressCtrlC() // which must not reach the command
	worker.awaitOutput("draining")
	w.must(os.WriteFile(w.path("continue"), nil, 0o600))
	reader.wantExit(0)
	w.contains(reader.output(), "first second")
	w.contains(w.cli("ben", 0, "job", "get", id), "succeeded")
	worker.wantExit(0)
	if left, _ := filepath.Glob(w.path("fairlane-*")); len(left) > 0 {
		t.Errorf("the worker left %v", left)
	}
}

func TestWindowsWorkerLeavesNoProcess(t *testing.T) {
	// After the worker has reported the end, or has run the next job in its only slot, nothing is alive.
	nextJob := func(w *world) { w.enqueue("ben", 0, "nothing", "--wait") }
	for name, end := range map[string]func(w *world, worker *process, id string){
		"cancel": func(w *world, _ *process, id string) {
			w.cli("ana", 0, "job", "cancel", id)
			nextJob(w)
		},
		"timeout": func(w *world, _ *process, id string) {
			w.cli("ana", exitJobTimedOut, "job", "wait", id)
			nextJob(w)
		},
		"success": func(w *world, _ *process, id string) { w.cli("ana", 0, "job", "wait", id) },
		"shutdown": func(w *world, worker *process, id string) {
			worker.pressCtrlC()
			worker.wantExit(0)
			w.contains(w.cli("ana", 0, "job", "get", id), "pending")
		},
		"second Ctrl-C": func(w *world, worker *process, _ string) {
			worker.pressCtrlC()
			worker.awaitOutput("draining")
			time.Sleep(200 * time.Millisecond) // an immediate one counts as the first
			worker.pressCtrlC()
			worker.wantExit(130)
		},
		"killed worker": func(w *world, worker *process, _ string) {
			w.must(worker.Process.Kill())
			w.await("its processes exit", func() bool { _, alive := w.commandProcesses(); return alive == 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			kind, maxRun, grace := "tree", "1h", "1h"
			switch name {
			case "success":
				kind = "leave"
			case "timeout":
				maxRun = "20s"
			case "shutdown":
				grace = "0s"
			}
			worker := w.work(1, "--grace", grace, "--kill-after", "1s")
			id := w.enqueue("ana", 0, kind, "--max-run", maxRun)
			w.awaitFile("ready")
			end(w, worker, id)
			if all, alive := w.commandProcesses(); all < 4 || alive > 0 {
				t.Errorf("%d of %d processes are alive", alive, all)
			}
		})
	}
}

func TestWindowsCommandCanCleanUp(t *testing.T) {
	needsWindows(t, "Ctrl-Break")
	w := newWorld(t)
	w.work(1, "--kill-after", "1h")
	id := w.enqueue("ana", 0, "graceful")
	w.awaitFile("ready")
	w.cli("ana", 0, "job", "cancel", id)
	w.awaitFile("cleaned")
}

func TestWindowsCommandSavesSteps(t *testing.T) {
	needsWindows(t, "Unix sockets")
	w := newWorld(t)
	w.work(1, "--stream")
	id := w.enqueue("ana", 0, "step")
	w.contains(w.cli("ana", 0, "job", "wait", id), "saved")
	if output := w.cli("ana", 0, "job", "logs", id); output != "saved" {
		t.Errorf("the output is %q", output)
	}
}

func TestWindowsWorkerEnforcesMemory(t *testing.T) {
	w := newWorld(t)
	w.work(2, "--enforce-memory", "--memory", "1GiB")
	neighbor := w.enqueue("ben", 0, "stream", "--memory", "200MiB")
	w.contains(w.enqueue("ana", exitJobFailed, "hog", "--memory", "200MiB", "--wait"), "more than its declared memory of 200 MiB")
	w.must(os.WriteFile(w.path("continue"), nil, 0o600))
	w.cli("ben", 0, "job", "wait", neighbor)
}

func TestWindowsScripts(t *testing.T) {
	w := newWorld(t)
	w.must(os.WriteFile(w.path("job.py"), []byte("#!/usr/bin/env python3\r\n"), 0o600))
	w.contains(w.cli("pool", exitUsage, "work", "--", w.path("job.py")), "name its interpreter")
	w.contains(w.cli("pool", exitUsage, "work", "--", "no-such-program"), "not found in PATH")

	w.must(os.WriteFile(w.path("job.cmd"), []byte("@echo off\r\necho cost=1250 >> \"%FAIRLANE_REPORT%\"\r\necho %1 %FAIRLANE_KIND%\r\n"), 0o600))
	w.Chdir(w.dir)
	w.start("pool", "work", "--lanes", w.queue+":1", "--", "./job.cmd", "ran")
	id := w.enqueue("ana", 0, "batch")
	w.contains(w.cli("ana", 0, "job", "wait", id), "ran batch")
	w.contains(w.cli("ana", 0, "job", "get", id), "1250")
}

func TestWindowsGateway(t *testing.T) {
	w := newWorld(t)
	const events = "data: {\"choices\":[{\"delta\":{\"content\":\"世界\"}}]}\n\ndata: [DONE]\n\n"
	model := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			_, _ = io.WriteString(out, `{"data":[{"id":"m"}]}`)
			return
		}
		out.Header().Set("Content-Type", "text/event-stream")
		_, _ = io.WriteString(out, events)
	}))
	defer model.Close()
	worker := w.start("pool", "work", "--lanes", w.queue+":1", "--http", model.URL)
	gateway := w.start("", "gateway", "-e", w.endpoints, "--listen", "127.0.0.1:0", "--queue", w.queue)
	url := gateway.awaitOutput(`http://127\.0\.0\.1:\d+`) + "/v1/chat/completions"
	w.await("the gateway streams the response", func() bool {
		req, err := http.NewRequestWithContext(w.ctx, http.MethodPost, url, strings.NewReader(`{"model":"m","messages":[],"stream":true}`))
		w.must(err)
		req.Header = http.Header{"Authorization": {"Bearer " + w.keys["ana"]}, "Content-Type": {"application/json"}}
		res, err := http.DefaultClient.Do(req)
		w.must(err)
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		return strings.HasSuffix(string(body), events)
	})
	for _, p := range []*process{gateway, worker} {
		p.pressCtrlC()
		p.wantExit(0)
	}
}
