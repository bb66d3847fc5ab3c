package fairlane_test

import (
	"context"
	"fmt"
	"log"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// Draw several images, and zip them when all have finished.
func ExampleClient_Batch() {
	ctx := context.Background()
	cl, err := fairlane.Connect("127.0.0.1:7171")
	if err != nil {
		log.Print(err)
		return
	}
	defer cl.Close()
	draw, makeZip := fairlane.Define[string, string]("draw"), fairlane.Define[string, string]("zip")

	job, err := cl.Batch(ctx, makeZip.New("album.zip", fairlane.When(fairlane.WhenEnded)), func(batch *fairlane.Batch) error {
		for _, prompt := range []string{"a fox", "a lighthouse"} {
			if _, err := draw.Enqueue(ctx, batch, prompt); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		log.Print(err)
		return
	}
	fmt.Println(job.Wait(ctx))
}

// Test a completion handler without a cluster.
func ExampleJobMeta_WithResults() {
	makeZip := func(ctx context.Context, job *fairlane.Job[string]) (files []string, err error) {
		for member, err := range job.Results(ctx) {
			if err != nil {
				return nil, err
			}
			if file, err := fairlane.ResultOf[string](member); err == nil {
				files = append(files, file)
			}
		}
		fmt.Println(job.Prerequisites.GetFailed(), "of", job.Prerequisites.GetTotal(), "failed")
		return files, nil
	}
	meta := fairlane.JobMeta{}.WithResults(
		&fairlane.JobInfo{State: fairlane.StateSucceeded, Result: []byte(`"fox.png"`)},
		&fairlane.JobInfo{State: fairlane.StateFailed, Error: "out of memory"},
	)
	fmt.Println(makeZip(context.Background(), &fairlane.Job[string]{JobMeta: meta}))
	// Output:
	// 1 of 2 failed
	// [fox.png] <nil>
}
