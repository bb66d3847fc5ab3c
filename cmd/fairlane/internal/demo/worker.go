package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/fleet"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

// workers are the worker processes and the one stream of their reports.
type workers struct {
	all     []*fleet.Child
	reports chan Report
	readers sync.WaitGroup
}

// startWorkers starts n processes of the hidden verb demo-worker. Their reports come on one channel, which is closed when
// all of them have ended and the last line is read.
func startWorkers(binary, dir, lanes string, endpoints []string, n int) (*workers, error) {
	w := &workers{reports: make(chan Report, 4096)}
	for i := range n {
		name := fmt.Sprintf("w%d", i+1)
		read, write := io.Pipe()
		c, err := fleet.Start(name, binary, filepath.Join(dir, name+".log"), write,
			"demo-worker", "--worker-name", name, "--lanes", lanes, "--endpoints", strings.Join(endpoints, ","))
		if err != nil {
			return w, err
		}
		w.all = append(w.all, c)
		w.readers.Add(2)
		go func() {
			defer w.readers.Done()
			<-c.Ended
			write.Close()
		}()
		go func() {
			defer w.readers.Done()
			w.read(name, read)
		}()
	}
	go func() {
		w.readers.Wait()
		close(w.reports)
	}()
	return w, nil
}

func (w *workers) read(name string, from io.Reader) {
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		r := Report{}
		if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
			continue // not a report; nothing else is counted
		}
		r.Worker = name
		w.reports <- r
	}
}

// killAll ends the workers; reports that nobody reads any longer must not hold them up.
func (w *workers) killAll() {
	go func() {
		for range w.reports { //nolint:revive // read away
		}
	}()
	fleet.KillAll(w.all)
}

// File is what a job says: which file to hash.
type File struct {
	Path string `json:"path"`
}

// Sum is what comes of it.
type Sum struct {
	SHA256 string `json:"sha256"`
}

// Hash is the one task of the demonstration, shared by its producer and its workers.
var Hash = fairlane.Define[File, Sum]("demo.sha256")

// connectPlain connects to the demo's own nodes, which have no TLS whatever FAIRLANE_TLS_CA says.
func connectPlain(addresses []string) (*fairlane.Client, error) {
	var urls []string
	for _, address := range addresses {
		urls = append(urls, endpoint.URL(address, "http"))
	}
	return fairlane.Open(fairlane.Config{Endpoints: urls, Logger: slog.New(slog.DiscardHandler)}) // it causes failures on purpose
}

// ServeHash runs a worker that hashes files and reports, until ctx ends.
func ServeHash(ctx context.Context, endpoints []string, name, lanes string, reporter *Reporter) error {
	client, err := connectPlain(endpoints)
	if err != nil {
		return err
	}
	defer client.Close()
	w := fairlane.NewWorker(client, fairlane.WorkerName(name), fairlane.Lanes(lanes), fairlane.Observe(func(e fairlane.Event) {
		if e.Kind == fairlane.EventFinished {
			reporter.Finished(Report{Job: uint64(e.Job), Fence: uint64(e.Fence), Lane: e.Lane})
		}
	}))
	Hash.Handle(w, func(_ context.Context, job *fairlane.Job[File]) (Sum, error) {
		defer reporter.Began(Report{
			Job: uint64(job.ID), Fence: uint64(job.Fence), User: job.User, Queue: job.Queue, Lane: job.Lane,
		})()
		sum, err := HashFile(job.Args.Path)
		return Sum{sum}, err
	})
	return w.Run(ctx)
}

// enqueue adds one job for each piece of work, user after user, many in one call, and gives their ids by position.
func enqueue(ctx context.Context, endpoints []string, work []Work) ([]uint64, error) {
	client, err := connectPlain(endpoints)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	const inOneCall = 500
	ids := make([]uint64, len(work))
	for _, user := range Users {
		var jobs []fairlane.NewJob
		var places []int
		for i, w := range work {
			if w.User == user {
				jobs = append(jobs, Hash.New(File{w.Path}, fairlane.To(w.Queue), fairlane.AsUser(user)))
				places = append(places, i)
			}
		}
		for len(jobs) > 0 {
			n := min(inOneCall, len(jobs))
			added, err := client.EnqueueMany(ctx, jobs[:n])
			if err != nil {
				return nil, err
			}
			for i, a := range added {
				if a.Err != nil {
					return nil, fmt.Errorf("%s: %w", work[places[i]].Path, a.Err)
				}
				ids[places[i]] = uint64(a.Handle.ID)
			}
			jobs, places = jobs[n:], places[n:]
		}
	}
	return ids, nil
}

// stored reads the state and the hash of a job from the cluster.
func stored(ctx context.Context, client *fairlane.Client, id uint64) (fairlane.State, string, error) {
	job, err := client.Get(ctx, fairlane.JobID(id))
	if err != nil || job.GetState() != fairlane.StateSucceeded {
		return job.GetState(), "", err
	}
	sum, err := fairlane.ResultOf[Sum](job)
	return job.GetState(), sum.SHA256, err
}

// What a worker reports about a job.
const (
	Began    = "began"    // its handler began
	Ended    = "ended"    // its handler ended
	Finished = "finished" // the cluster accepted its outcome
)

// Report is one line that a worker process prints. Such lines are the only thing on its standard output.
type Report struct {
	What  string `json:"what"`
	Job   uint64 `json:"job"`
	Fence uint64 `json:"fence"`
	User  string `json:"user,omitempty"`
	Queue string `json:"queue,omitempty"`
	Lane  int    `json:"lane"`
	// Running handlers in this lane of this worker when one began, this one included.
	Running int `json:"running,omitempty"`
	// AtMicros is the wall clock of the machine in Unix microseconds. All processes of the demonstration share it.
	AtMicros int64 `json:"at_us"`

	// Worker that reported; filled in by the reader.
	Worker string `json:"-"`
}

// Reporter counts and reports the running handlers of a worker. Its methods may be called at the same time.
type Reporter struct {
	mu      sync.Mutex
	out     *json.Encoder
	running map[int]int
}

// NewReporter writes one line at a time to out.
func NewReporter(out io.Writer) *Reporter {
	return &Reporter{out: json.NewEncoder(out), running: map[int]int{}}
}

// Began reports that a handler begins. The function given back reports its end and must be called once.
func (r *Reporter) Began(line Report) (ended func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[line.Lane]++
	line.What, line.Running = Began, r.running[line.Lane]
	r.write(line)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running[line.Lane]--
		line.What, line.Running = Ended, 0
		r.write(line)
	}
}

// Finished reports that the cluster accepted an outcome.
func (r *Reporter) Finished(line Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	line.What = Finished
	r.write(line)
}

func (r *Reporter) write(line Report) {
	line.AtMicros = time.Now().UnixMicro()
	// A reader that is gone is the driver that is gone, which ends this process anyway.
	_ = r.out.Encode(line)
}
