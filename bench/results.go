package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// maxRepeatedJob is the latency above which a system's row is measured in only one round.
const maxRepeatedJob = 10 * time.Second

// errMeasuredOnce skips such a row in later rounds.
var errMeasuredOnce = fmt.Errorf("%w again: one job took over %v", errNotOffered, maxRepeatedJob)

// resultRequest is a line on a load program's stdin. Each caller runs jobs for that many seconds,
// and at least one. The program exits if a job fails or does not return Want.
type resultRequest struct {
	Kind    string  `json:"kind"`
	Args    any     `json:"args"`
	Want    int     `json:"want"`
	Callers int     `json:"callers"`
	Seconds float64 `json:"seconds"`
}

// resultResponse is the line that the program then prints.
type resultResponse struct {
	Seconds float64   // until the last result
	Millis  []float64 // the latency of each job
}

// resultRunner measures the "enqueue to result" rows of one system. The servers and the load
// program, which is both the callers and the worker, run from the first measurement until stop.
type resultRunner struct {
	program program
	server  string
	start   startBackend
	parent  string          // of dir
	tooSlow map[string]bool // by step

	dir       string
	backend   backend
	client    *process
	requests  *json.Encoder
	responses *json.Decoder
}

// system fails if the program's packages are missing. servers describes the servers for the report.
func (r *resultRunner) system(ctx context.Context, servers string) (system, error) {
	version, err := r.program.version(ctx)
	r.tooSlow = make(map[string]bool)
	return system{version: version + "; " + servers, measure: r.measure, close: r.stop}, err
}

func (r *resultRunner) measure(ctx context.Context, s step, _ string, length time.Duration) (out outcome, err error) {
	if r.tooSlow[s.name] {
		return outcome{}, errMeasuredOnce
	}
	defer func() {
		if err != nil {
			r.stop() // unfinished jobs must not affect the next row
		}
	}()
	if r.client == nil {
		if err := r.open(ctx); err != nil {
			return outcome{}, err
		}
		// The first jobs open connections and warm up the JIT compiler.
		if _, err := r.run(ctx, resultLoad{kind: kindPrompt, size: 1, callers: 16}, length); err != nil {
			return outcome{}, err
		}
	}
	if !s.result.long {
		if _, err := r.run(ctx, s.result, length/2); err != nil {
			return outcome{}, err
		}
	}
	out, err = r.run(ctx, s.result, length)
	r.tooSlow[s.name] = out.p50MS > float64(maxRepeatedJob.Milliseconds())
	return out, err
}

func (r *resultRunner) open(ctx context.Context) (err error) {
	if r.dir, err = os.MkdirTemp(r.parent, "results-"); err != nil {
		return err
	}
	if r.backend, err = r.start(ctx, r.server, r.dir); err != nil {
		return err
	}
	command := r.program.run(context.Background(), r.backend.addresses, "")
	command.Env = append(command.Env, "LOAD_VALUE="+chatText(0, 1024))
	stdin, err := command.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	r.requests, r.responses = json.NewEncoder(stdin), json.NewDecoder(stdout)
	r.client, err = startGroup(filepath.Join(r.dir, "client"), command)
	return err
}

func (r *resultRunner) stop() {
	if r.client != nil {
		r.client.killGroup()
	}
	if r.backend.stop != nil {
		r.backend.stop()
	}
	_ = os.RemoveAll(r.dir) // its parent is removed at the end of the run
	r.dir, r.backend, r.client = "", backend{}, nil
}

func (r *resultRunner) run(ctx context.Context, load resultLoad, length time.Duration) (outcome, error) {
	client := r.client
	defer context.AfterFunc(ctx, func() { client.signal(syscall.SIGKILL) })()
	request := resultRequest{Kind: load.kind, Args: load.args(), Want: load.size, Callers: load.callers, Seconds: length.Seconds()}
	var response resultResponse
	clientBefore, serversBefore, err := r.cpu()
	if err = errors.Join(err, r.requests.Encode(request), r.responses.Decode(&response)); err != nil {
		return outcome{}, fmt.Errorf("load program: %w: %s", err, tail(client.log))
	}
	clientAfter, serversAfter, err := r.cpu()
	jobs := float64(len(response.Millis))
	return outcome{
		perSecond: jobs / response.Seconds, p50MS: summarize(response.Millis).Median,
		clientCPU: 1000 * (clientAfter - clientBefore) / jobs, cpu: 1000 * (serversAfter - serversBefore) / jobs,
	}, err
}

// cpu returns the CPU seconds so far. The servers' time includes children that have exited, such
// as PostgreSQL's process for a closed connection.
func (r *resultRunner) cpu() (client, servers float64, err error) {
	client, clientErr := cpuOf([]int{r.client.pid()})
	running, runningErr := cpuOf(r.backend.pids)
	exited, exitedErr := sumOf(r.backend.pids, reapedCPUSeconds)
	return client, running + exited, errors.Join(clientErr, runningErr, exitedErr)
}

// args returns the job's argument: a chat for a prompt, and otherwise the size.
func (l resultLoad) args() any {
	if l.kind != kindPrompt {
		return l.size
	}
	const contentBytes = 967 // with its keys and escapes, a message has about 1 KiB of JSON
	chat := make([]map[string]string, l.size)
	for i := range chat {
		chat[i] = map[string]string{"role": "user", "content": chatText(uint64(i), contentBytes)}
	}
	return chat
}

// chatText returns at least size bytes of words, some of which need JSON escapes or are not ASCII.
func chatText(seed uint64, size int) string {
	words := strings.Split("please explain why a \"retry\" of this call failed:\n print(total) in the café report and translate it to 日本語", " ")
	random := rand.New(rand.NewPCG(seed, 0))
	var text strings.Builder
	for text.Len() < size {
		text.WriteString(words[random.IntN(len(words))] + " ")
	}
	return text.String()
}
