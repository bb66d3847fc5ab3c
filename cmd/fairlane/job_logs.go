package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
	"github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1/fairlanev1connect"
)

// rememberedOutputBytes is how much printed output can be recognized when a later attempt repeats it.
const rememberedOutputBytes = 16 << 20

func newJobLogsCmd(a *app) *cobra.Command {
	logs := &cobra.Command{
		Use: "logs ID", Short: "Print or follow a job's output", Args: cobra.ExactArgs(1),
		Long: `Print a job's output to stdout. A pipe or file receives it byte for byte. On a terminal, control
characters are shown as escapes; to see colors, pipe the output to "less -R".

With -f, follow the output until the job finishes, even across a leader failover. The exit status is
then the same as for "fairlane job wait": 0 succeeded, 4 failed, 5 cancelled, 6 timed out. Each
attempt has its own output. When a new attempt starts, a line on stderr tells you to discard the
output printed so far, unless the job is resumable and repeats that output. Another line tells you
when the job is suspended.`,
	}
	wantFollow := logs.Flags().BoolP("follow", "f", false, "follow the output until the job finishes")
	attempt := logs.Flags().Int32("attempt", 0, "print only the output of this attempt (default: the latest attempt and any later ones)")
	jobID := a.currentFlag(logs)
	logs.RunE = func(cmd *cobra.Command, args []string) error {
		id, err := jobID(args[0])
		if err != nil {
			return err
		}
		if *attempt < 0 {
			return usagef("--attempt %d: expected a positive integer", *attempt)
		}
		out, flush := a.streamOut()
		r := &outputReader{app: a, out: out, id: id, follow: *wantFollow, only: *attempt, attempt: *attempt}
		err = follow(cmd.Context(), a, stream[fairlanev1connect.JobServiceClient, fairlanev1.StreamOutputRequest, fairlanev1.StreamOutputResponse]{
			service: jobsOf, open: fairlanev1connect.JobServiceClient.StreamOutput, request: r.request, receive: r.receive,
		})
		return cmp.Or(err, flush(), r.end())
	}
	return logs
}

// outputReader writes each byte of an output once, however often the stream breaks.
type outputReader struct {
	app     *app
	out     io.Writer
	id      uint64
	follow  bool
	only    int32  // the attempt that was asked for; 0: any
	attempt int32  // whose output was written last; 0: none yet
	offset  uint64 // of the next byte of it
	state   fairlanev1.JobState
	// printed is the start of the output. While an attempt repeats it, repeats is the attempt that wrote it.
	printed []byte
	repeats int32
}

func (r *outputReader) request() *fairlanev1.StreamOutputRequest {
	return &fairlanev1.StreamOutputRequest{Id: r.id, Attempt: r.attempt, Offset: r.offset, Follow: r.follow}
}

func (r *outputReader) receive(m *fairlanev1.StreamOutputResponse) (done bool, err error) {
	if m.GetAttempt() != r.attempt && m.GetAttempt() != 0 {
		if r.only != 0 {
			return true, r.anotherAttempt(m.GetAttempt())
		}
		whole := r.repeats != 0 || r.offset == uint64(len(r.printed))
		if r.repeats, r.attempt, r.offset = cmp.Or(r.repeats, r.attempt), m.GetAttempt(), 0; !m.GetResumable() || !whole {
			err = r.startOver()
		}
	}
	if len(m.GetData()) > 0 || m.GetSkipped() > 0 {
		err = cmp.Or(err, r.write(m.GetOffset(), m.GetData()))
	}
	if (m.GetLast() || m.GetWaiting() != nil) && r.offset < uint64(len(r.printed)) {
		err = cmp.Or(err, r.startOver())
	}
	if m.GetWaiting() != nil && r.follow {
		fmt.Fprintf(r.app.err, "-- the job is suspended (fairlane job why %d) --\n", r.id)
	}
	r.state = m.GetState()
	return m.GetLast() || err != nil, err
}

// write prints what is new of the data at an offset.
func (r *outputReader) write(at uint64, data []byte) error {
	if at > r.offset {
		if err := r.startOver(); err != nil {
			return err
		}
		fmt.Fprintf(r.app.err, "-- %d bytes are no longer retained --\n", at-r.offset)
		r.offset = at
	}
	data = data[min(r.offset-at, uint64(len(data))):]
	if r.repeats != 0 {
		expected := r.printed[r.offset:]
		if n := min(len(expected), len(data)); bytes.Equal(expected[:n], data[:n]) {
			if r.offset, data = r.offset+uint64(n), data[n:]; n == len(expected) {
				r.repeats = 0
			}
		} else if err := r.startOver(); err != nil {
			return err
		}
	}
	if r.offset == uint64(len(r.printed)) && r.offset < rememberedOutputBytes {
		r.printed = append(r.printed, data...)
	}
	r.offset += uint64(len(data))
	_, err := r.out.Write(data)
	return err
}

// startOver stops expecting the output of an earlier attempt, and prints what had matched it.
func (r *outputReader) startOver() error {
	if r.repeats == 0 {
		return nil
	}
	fmt.Fprintf(r.app.err, "-- attempt %d: discard the output of attempt %d --\n", r.attempt, r.repeats)
	r.repeats, r.printed = 0, r.printed[:r.offset]
	_, err := r.out.Write(r.printed)
	return err
}

// anotherAttempt came where only one was asked for: that one has ended, or nothing of it is kept.
func (r *outputReader) anotherAttempt(came int32) error {
	if r.offset == 0 {
		return &exitError{exitFailed, fmt.Errorf("no output is retained for attempt %d; the latest attempt is %d", r.only, came)}
	}
	return nil
}

// end gives the exit code.
func (r *outputReader) end() error {
	if !r.follow {
		return nil
	}
	code, final := codeOfState(r.state)
	if !final || code == exitOK {
		return nil
	}
	return &exitError{code: code}
}
