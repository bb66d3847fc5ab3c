//go:build ignore

// This program measures enqueue to result with the Go SDK. ../results.go defines the requests on
// stdin and the responses on stdout. LOAD_PROFILE names a file for the last request's CPU profile.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

type message struct {
	Role    string `json:"role"`
	Content string `json:"content"`
}

type request struct {
	Kind          string
	Args          json.RawMessage
	Want, Callers int
	Seconds       float64
}

var (
	value = os.Getenv("LOAD_VALUE")
	leaf  = fairlane.Define[int, string]("leaf")
)

func main() {
	if slices.Contains(os.Args, "version") {
		fmt.Println("Fairlane for Go,", runtime.Version())
		return
	}
	ctx := context.Background()
	client, err := fairlane.Connect(strings.Fields(os.Getenv("LOAD_SERVERS"))...)
	check(err)
	worker := fairlane.NewWorker(client, fairlane.Lanes("default:128"))
	leaf.Handle(worker, func(context.Context, *fairlane.Job[int]) (string, error) { return value, nil })
	fairlane.Define[[]message, int]("prompt").Handle(worker, prompt)
	fairlane.Define[int, int]("steps").Handle(worker, steps)
	fairlane.Define[int, int]("fanout").Handle(worker, fanOut)
	fairlane.Define[int, int]("turns").Handle(worker, turns)
	go func() { check(worker.Run(ctx)) }()

	for requests := json.NewDecoder(os.Stdin); requests.More(); {
		var r request
		check(requests.Decode(&r))
		serve := measure[int]
		if r.Kind == "prompt" {
			serve = measure[[]message]
		}
		check(json.NewEncoder(os.Stdout).Encode(serve(ctx, client, r)))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func measure[A any](ctx context.Context, client *fairlane.Client, r request) map[string]any {
	var args A
	check(json.Unmarshal(r.Args, &args))
	if path := os.Getenv("LOAD_PROFILE"); path != "" {
		file, err := os.Create(path)
		check(err)
		defer file.Close()
		check(pprof.StartCPUProfile(file))
		defer pprof.StopCPUProfile()
	}
	task, millis, begin := fairlane.Define[A, int](r.Kind), make([][]float64, r.Callers), time.Now()
	var callers sync.WaitGroup
	for i := range millis {
		callers.Go(func() {
			for len(millis[i]) == 0 || time.Since(begin).Seconds() < r.Seconds {
				sent := time.Now()
				job, err := task.Enqueue(ctx, client, args)
				check(err)
				got, err := job.Wait(ctx)
				check(err)
				millis[i] = append(millis[i], 1000*time.Since(sent).Seconds())
				if got != r.Want {
					log.Fatalf("%s returned %d, want %d", r.Kind, got, r.Want)
				}
			}
		})
	}
	callers.Wait()
	return map[string]any{"seconds": time.Since(begin).Seconds(), "millis": slices.Concat(millis...)}
}

// correct counts the results that equal value.
func correct(results ...string) (count int) {
	for _, result := range results {
		if result == value {
			count++
		}
	}
	return count
}

func prompt(_ context.Context, job *fairlane.Job[[]message]) (int, error) { return len(job.Args), nil }

func steps(ctx context.Context, job *fairlane.Job[int]) (count int, _ error) {
	for i := range job.Args {
		result, err := fairlane.Step(ctx, job, fmt.Sprint("n", i), func(context.Context) (string, error) { return value, nil })
		if err != nil {
			return 0, err
		}
		count += correct(result)
	}
	return count, nil
}

func fanOut(ctx context.Context, job *fairlane.Job[int]) (int, error) {
	wanted := make([]fairlane.NewChild[int], job.Args)
	for i := range wanted {
		wanted[i].Name = fmt.Sprint("n", i)
	}
	children, err := leaf.Children(ctx, job, wanted)
	if err != nil {
		return 0, err
	}
	results, err := fairlane.WaitFor(ctx, job, children...)
	return correct(results...), err
}

func turns(ctx context.Context, job *fairlane.Job[int]) (count int, _ error) {
	for i := range job.Args {
		child, err := leaf.Child(ctx, job, fmt.Sprint("n", i), 0)
		if err != nil {
			return 0, err
		}
		results, err := fairlane.WaitFor(ctx, job, child)
		if err != nil {
			return 0, err
		}
		count += correct(results...)
	}
	return count, nil
}
