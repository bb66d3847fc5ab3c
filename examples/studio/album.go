package main

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"os"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// makeZip is an album's completion job. A real studio would return a reference to object storage,
// because a result is limited to 1 MiB.
var makeZip = fairlane.Define[struct{}, fairlane.Raw]("zip")

// orderAlbum enqueues a batch with one picture for each prompt, and saves its archive.
func orderAlbum(ctx context.Context, cluster *fairlane.Client, file string, prompts []string) error {
	// WhenEnded zips the other pictures if one fails.
	completion := makeZip.New(struct{}{}, fairlane.To("pictures"), fairlane.When(fairlane.WhenEnded))
	job, err := cluster.Batch(ctx, completion, func(batch *fairlane.Batch) error {
		for _, text := range prompts {
			if _, err := paint.Enqueue(ctx, batch, prompt{text}, fairlane.To("pictures")); err != nil {
				return err // cancels the batch
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	album, err := job.Wait(ctx)
	if err != nil {
		return err
	}
	archive, err := fairlane.ResultOf[fairlane.Raw](album)
	if err != nil {
		return err
	}
	if err := os.WriteFile(file, archive, 0o600); err != nil {
		return err
	}
	counts := album.GetPrerequisites()
	fmt.Printf("%s has %d of %d pictures\n", file, counts.GetSucceeded(), counts.GetTotal())
	return nil
}

// zipPictures runs once all pictures of an album have finished.
func zipPictures(ctx context.Context, job *fairlane.Job[struct{}]) (fairlane.Raw, error) {
	var data bytes.Buffer
	archive := zip.NewWriter(&data)
	for member, err := range job.Results(ctx) {
		if err != nil {
			return nil, err
		}
		if member.GetState() != fairlane.StateSucceeded {
			continue
		}
		picture, err := fairlane.ResultOf[string](member)
		if err != nil {
			return nil, err
		}
		file, err := archive.Create(fmt.Sprintf("%d.txt", member.GetId()))
		if err != nil {
			return nil, err
		}
		if _, err := fmt.Fprintln(file, picture); err != nil {
			return nil, err
		}
	}
	if err := archive.Close(); err != nil {
		return nil, err
	}
	return data.Bytes(), nil
}
