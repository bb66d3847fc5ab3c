//go:build ignore

// This is the load program of the Go SDK. It does the same as fairlane.js; load.py describes the
// command line and the records. The benchmark builds it in the repository's main module.
package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

const (
	payloadBytes = 256
	batch        = 100
)

var (
	job   = fairlane.Define[string, fairlane.Raw]("job")
	queue = cmp.Or(os.Getenv("LOAD_QUEUE"), "default")
)

func main() {
	if err := run(context.Background(), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) == 1 && args[0] == "version" {
		fmt.Println("Fairlane for Go")
		return nil
	}
	usage := errors.New("want version, fill SECONDS, produce RATE or work SLOTS")
	if len(args) != 2 {
		return usage
	}
	value, err := strconv.ParseFloat(args[1], 64)
	if err != nil {
		return usage
	}
	client, err := fairlane.Connect(strings.Fields(os.Getenv("LOAD_SERVERS"))...)
	if err != nil {
		return err
	}
	defer client.Close()
	switch args[0] {
	case "fill":
		return fill(ctx, client, time.Duration(value*float64(time.Second)))
	case "produce":
		for due := time.Now(); ; due = due.Add(time.Duration(float64(time.Second) / value)) {
			time.Sleep(time.Until(due))
			if _, err := job.Enqueue(ctx, client, payload(), fairlane.To(queue)); err != nil {
				return err
			}
		}
	case "work":
		return work(ctx, client, args[1])
	}
	return usage
}

// payload returns the argument of a job that is due now.
func payload() string {
	now := time.Now()
	text := fmt.Sprintf("%d.%09d", now.Unix(), now.Nanosecond())
	return text + strings.Repeat(".", payloadBytes-len(text))
}

func fill(ctx context.Context, client *fairlane.Client, length time.Duration) error {
	added := 0
	for end := time.Now().Add(length); time.Now().Before(end); added += batch {
		jobs := make([]fairlane.NewJob, batch)
		for i := range jobs {
			jobs[i] = job.New(payload(), fairlane.To(queue))
		}
		if _, err := client.EnqueueMany(ctx, jobs); err != nil {
			return err
		}
	}
	fmt.Println(added)
	return nil
}

func work(ctx context.Context, client *fairlane.Client, slots string) error {
	starts, err := os.OpenFile(cmp.Or(os.Getenv("LOAD_STARTS"), os.DevNull), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer starts.Close()
	worker := fairlane.NewWorker(client, fairlane.Lanes(queue+":"+slots))
	job.Handle(worker, func(_ context.Context, j *fairlane.Job[string]) (fairlane.Raw, error) {
		due, err := strconv.ParseUint(j.Args[:10]+j.Args[11:20], 10, 64)
		if err != nil {
			return nil, err
		}
		var record [16]byte
		binary.LittleEndian.PutUint64(record[:], due)
		binary.LittleEndian.PutUint64(record[8:], uint64(time.Now().UnixNano()))
		_, err = starts.Write(record[:])
		return nil, err
	})
	return worker.Run(ctx)
}
