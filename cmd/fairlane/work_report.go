package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/report"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/resume"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/shell"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/supervise"
)

const reportVariable = supervise.FileVariable

// errKeyNotPassed keeps a command that may not have the worker's API key from enqueueing with it.
var errKeyNotPassed = errors.New("a child would be enqueued with the worker's API key; to allow that, start fairlane work with --pass-api-key")

// run runs the command for a job, and returns the outcome that its report and exit status decide.
func (e *runJudge) run(ctx context.Context, command shell.Command, env []string, job *fairlane.RawJob) ([]byte, error) {
	file, err := report.Create()
	if err != nil { // a worker on a read-only file system must still run jobs
		e.noReports.Do(func() {
			e.log.Warn("cannot create "+reportVariable+", so costs, rate limits and give_back lines that commands report are ignored, and fairlane run fails; set "+report.TempVariable+" to a writable directory", "err", err)
		})
		result, err := command.Run(ctx, append(env, reportVariable+"="+os.DevNull, resume.Variable+"="), job.Payload)
		return result, e.outcome(err)
	}
	defer func() {
		if err := file.Remove(); err != nil {
			e.log.Warn("cannot remove "+reportVariable, "job", job.ID, "err", err)
		}
	}()
	return e.runResumable(ctx, command, append(env, reportVariable+"="+file.Path()), job, file)
}

// reportedOutcome returns the outcome of a command that has ended with err.
func (e *runJudge) reportedOutcome(job *fairlane.RawJob, file report.File, err error) error {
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
		return fairlane.RateLimited(reported.Limit, reported.RetryAfter)
	}
	if reported.GiveBack > 0 {
		err = cmp.Or(err, errors.New("exit status 0"))
		e.log.Warn("the command reported give_back, to release its job and pause this slot", "job", job.ID, "pause", reported.GiveBack, "err", err)
		return fairlane.GiveBack(reported.GiveBack, err)
	}
	return e.outcome(err)
}

// runResumable runs the command with a socket for "fairlane run".
func (e *runJudge) runResumable(ctx context.Context, command shell.Command, env []string, job *fairlane.RawJob, file report.File) ([]byte, error) {
	var reading sync.Mutex // an earlier read must not overwrite a later one
	var previous report.Report
	readCost := func() {
		reading.Lock()
		defer reading.Unlock()
		reported, _ := file.Read() // the final read logs invalid lines
		if reported.Cost == nil {
			return
		}
		// Each report makes one step count as a request, so a step that has added no line must cause none.
		reports := reported.CostLines - previous.CostLines
		if reports <= 0 && *reported.Cost != *previous.Cost { // the command has overwritten the file
			reports = 1
		}
		for range reports {
			_ = job.SetCost(*reported.Cost)
		}
		previous = reported
	}
	server, err := resume.Listen(ctx, file.Dir, resume.Attempt{Job: job, ReadCost: readCost, NoChildren: e.noChildren, IsStopped: e.isStopped})
	if err != nil {
		e.noSockets.Do(func() {
			e.log.Warn("cannot create "+resume.Variable+", so fairlane run fails; set "+report.TempVariable+" to a directory that supports Unix sockets", "err", err)
		})
		result, err := command.Run(ctx, append(env, resume.Variable+"="), job.Payload)
		return result, e.reportedOutcome(job, file, err)
	}
	command.OnStart, command.Linger = server.SetStdout, server.AwaitSteps
	result, err := command.Run(ctx, append(env, resume.Variable+"="+server.Path()), job.Payload)
	if err := server.Close(); err != nil {
		e.log.Warn("cannot remove "+resume.Variable, "job", job.ID, "err", err)
	}
	return result, server.Blame(e.reportedOutcome(job, file, err), err)
}
