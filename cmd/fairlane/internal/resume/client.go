package resume

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
)

// Call sends a request to the worker at socket, and returns the response's values. run is called if
// the request is for a step that has no saved value. Once it has succeeded, Call waits for the save
// even if ctx is done. The error is an *Error if the worker sent it.
func Call(ctx context.Context, socket string, req Request, run func() ([]byte, error)) ([][]byte, error) {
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
		case !res.Run || run == nil:
			return res.Values, nil
		case !keep():
			return nil, ctx.Err()
		}
		if req.Value, err = run(); err != nil {
			return nil, err
		}
		run = nil
	}
}
