// Studio is a picture queue that several users share. The API key in FAIRLANE_API_KEY identifies
// the user; README.md explains how to create the keys.
//
//	go run . paint "a red fox"        # enqueues a picture and prints its job ID
//	go run . album pets.zip cat dog   # paints a batch of pictures and saves them as an archive
//	go run . book moon sun            # orders a book, which waits for the signal "approved"
//	go run . wall                     # shows the queue as this user may see it
//	go run . print                    # runs the painter, a worker, until Ctrl-C
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

type prompt struct{ Text string }

var paint = fairlane.Define[prompt, string]("paint")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "studio:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	cluster, err := fairlane.Connect() // reads FAIRLANE_ENDPOINTS and FAIRLANE_API_KEY
	if err != nil {
		return err
	}
	defer cluster.Close()
	switch strings.Join(args[:min(len(args), 1)], "") {
	case "paint":
		// The job belongs to the user of the API key.
		job, err := paint.Enqueue(ctx, cluster, prompt{strings.Join(args[1:], " ")}, fairlane.To("pictures"))
		if err == nil {
			fmt.Println(job.ID)
		}
		return err
	case "album":
		if len(args) > 1 {
			return orderAlbum(ctx, cluster, args[1], args[2:])
		}
	case "book":
		job, err := makeBook.Enqueue(ctx, cluster, args[1:])
		if err == nil {
			fmt.Println(job.ID)
		}
		return err
	case "wall":
		return wall(ctx, cluster)
	case "print":
		w := fairlane.NewWorker(cluster, fairlane.Lanes("pictures:1"))
		paint.Handle(w, func(_ context.Context, job *fairlane.Job[prompt]) (string, error) {
			return "[" + job.Args.Text + "]", nil
		})
		makeZip.Handle(w, zipPictures)
		makeBook.Handle(w, writeBook)
		return w.Run(ctx)
	}
	return fmt.Errorf("usage: studio paint TEXT | album FILE TEXT... | book TEXT... | wall | print")
}

// wall prints the number of pending pictures, and how many of them belong to the caller.
func wall(ctx context.Context, cluster *fairlane.Client) error {
	for queue, err := range cluster.WatchQueue(ctx, "pictures") {
		if err != nil {
			return err
		}
		all, own := queue.Queue.GetCounts().GetPending(), queue.Queue.GetOwn()
		if own == nil { // The caller may see every job.
			fmt.Printf("%d pictures are pending\n", all)
		} else {
			fmt.Printf("%d of %d pending pictures are yours\n", own.GetPending(), all)
		}
		break
	}
	return nil
}
