package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/report"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

const reportVariable = supervise.FileVariable

// run runs the command for a job, and returns the outcome that its report and exit status decide.
func (e *runJudge) run(ctx context.Context, command shell.Command, env []string, job *fairlane.RawJob) ([]byte, error) {
	file, err := report.Create()
	if err != nil { // a worker on a read-only file system must still run jobs
		e.noReports.Do(func() {
			e.log.Warn("cannot create "+reportVariable+", so costs and rate limits that commands report are ignored; set TMPDIR to a writable directory", "err", err)
		})
		result, err := command.Run(ctx, append(env, reportVariable+"="+os.DevNull), job.Payload)
		return result, e.outcome(err)
	}
	defer func() {
		if err := file.Remove(); err != nil {
			e.log.Warn("cannot remove "+reportVariable, "job", job.ID, "err", err)
		}
	}()
	result, err := command.Run(ctx, append(env, reportVariable+"="+file.Path()), job.Payload)
	reported, invalid := file.Read()
	if reported.Cost != nil {
		invalid = errors.Join(invalid, job.SetCost(*reported.Cost))
	}
	if invalid != nil {
		e.log.Error("invalid "+reportVariable+"; only its valid lines count, and the job keeps its outcome", "job", job.ID, "err", invalid)
		if err != nil {
			err = fmt.Errorf("invalid %s (%w); %w", reportVariable, invalid, err)
		}
	}
	if reported.Limit != "" {
		return nil, fairlane.RateLimited(reported.Limit, reported.RetryAfter)
	}
	return result, e.outcome(err)
}
