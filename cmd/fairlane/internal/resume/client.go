package resume

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
)

// Command runs the command of a step. What it writes to stream becomes the job's output.
type Command func(stream io.Writer) ([]byte, *StepError)

// Call sends a request to the worker at socket, and returns the response's values. run is called if
// the request is for a step that has no saved outcome. Once it has ended, Call waits for the save
// even if ctx is done. The error is a *StepError, or an *Error if the worker sent it.
func Call(ctx context.Context, socket string, req Request, run Command) ([][]byte, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("cannot reach the worker through %s; only the worker's operating system user can, and only while the attempt runs: %w", Variable, err)
	}
	defer conn.Close()
	keep := context.AfterFunc(ctx, func() { conn.Close() })
	defer keep()
	for encoder, decoder := json.NewEncoder(conn), json.NewDecoder(conn); ; {
		var res Response
		if err = encoder.Encode(req); err == nil {
			err = decoder.Decode(&res)
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil:
			return nil, fmt.Errorf("the worker did not respond, so the attempt has probably ended: %w", err)
		case res.Error != nil:
			return nil, res.Error
		case res.Failure != nil:
			return nil, res.Failure
		case !res.Run || run == nil:
			return res.Values, nil
		case !keep():
			return nil, ctx.Err()
		}
		stream := io.Discard
		if res.Reports {
			stream = outputWriter{encoder}
		}
		if req.Value, req.Failure = run(stream); req.Failure != nil && !res.Reports {
			return nil, req.Failure
		}
		run = nil
	}
}

type outputWriter struct{ encoder *json.Encoder }

func (w outputWriter) Write(p []byte) (int, error) {
	if len(p) > 0 {
		_ = w.encoder.Encode(Request{Output: p}) // the request with the value fails too
	}
	return len(p), nil
}
