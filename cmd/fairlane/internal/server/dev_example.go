package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/internal/endpoint"
)

// picture and letter are the arguments of the example's jobs.
type picture struct {
	Text string `json:"text"`
}
type letter struct {
	To string `json:"to"`
}

var (
	examplePaint = fairlane.Define[picture, string]("paint")
	exampleMail  = fairlane.Define[letter, string]("mail")
)

// exampleJobs wait or run at any time, by user: one has many more than the others, and still they take turns.
var exampleJobs = []struct {
	user           string
	pictures, mail int
}{{"ana", 40, 4}, {"ben", 6, 4}, {"chris", 3, 2}}

// runExample keeps a small cluster busy until ctx ends: two workers, and as many jobs as exampleJobs says. Each that ends is followed by another one.
func runExample(ctx context.Context, addresses []string) error {
	var urls []string
	for _, address := range addresses {
		urls = append(urls, endpoint.URL(address, "http")) // these nodes have no TLS, whatever FAIRLANE_TLS_CA says
	}
	c, err := fairlane.Open(fairlane.Config{Endpoints: urls, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer c.Close()
	again := make(chan string, 1000) // kind and user of jobs that have ended
	paint := func(user string) error {
		what := []string{"a red fox", "the sea at night", "a paper boat", "two chairs", "an old lighthouse"}[rand.IntN(5)]
		_, err := examplePaint.Enqueue(ctx, c, picture{what}, fairlane.To("pictures"), fairlane.AsUser(user))
		return err
	}
	mail := func(user string) error {
		_, err := exampleMail.Enqueue(ctx, c, letter{fmt.Sprintf("reader-%d@example.com", rand.IntN(1000))}, fairlane.To("mail"), fairlane.AsUser(user))
		return err
	}
	life, ctx := errgroup.WithContext(ctx)
	for _, w := range []struct{ name, lanes string }{{"studio", "pictures:3"}, {"office", "mail>*:2"}} {
		worker := fairlane.NewWorker(c, fairlane.WorkerName(w.name), fairlane.Lanes(w.lanes), fairlane.FormerGone(),
			fairlane.Grace(time.Millisecond), fairlane.StopWithin(time.Second))
		examplePaint.Handle(worker, func(ctx context.Context, job *fairlane.Job[picture]) (string, error) {
			defer func() { again <- "paint " + job.User }()
			return "picture of " + job.Args.Text, exampleWork(ctx, job.JobMeta, 20+rand.IntN(40), "stroke")
		})
		exampleMail.Handle(worker, func(ctx context.Context, job *fairlane.Job[letter]) (string, error) {
			if job.Attempt == 1 && rand.IntN(8) == 0 {
				return "", errors.New("the mail server did not respond")
			}
			defer func() { again <- "mail " + job.User }()
			return "sent to " + job.Args.To, exampleWork(ctx, job.JobMeta, 5+rand.IntN(15), "part")
		})
		if w.name == "office" {
			exampleMail.Declare(worker, fairlane.Schedule{Name: "digest", Spec: "* * * * *", Description: "Send an email every minute"}, letter{"everybody@example.com"}, fairlane.To("mail"))
		}
		life.Go(func() error { return worker.Run(ctx) })
	}
	life.Go(func() error {
		for _, of := range exampleJobs {
			for range of.pictures {
				if err := paint(of.user); err != nil {
					return err
				}
			}
			for range of.mail {
				if err := mail(of.user); err != nil {
					return err
				}
			}
		}
		for {
			select {
			case <-ctx.Done():
				return nil
			case ended := <-again:
				var kind, user string
				_, _ = fmt.Sscan(ended, &kind, &user) // the schedule's jobs have no user, and no successor
				var err error
				switch {
				case user == "":
				case kind == "paint":
					err = paint(user)
				default:
					err = mail(user)
				}
				if err != nil {
					return err
				}
			}
		}
	})
	return life.Wait()
}

// exampleWork takes a tenth of a second for each step, and tells of it.
func exampleWork(ctx context.Context, job fairlane.JobMeta, steps int, what string) error {
	for step := range steps {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if step%5 == 0 {
			fmt.Fprintf(job.Output(), "%s %d of %d\n", what, step+1, steps)
			job.Progress(float64(step+1)/float64(steps), fmt.Sprintf("%s %d", what, step+1))
		}
	}
	return nil
}
