package goroutine

import (
	"bytes"
	"runtime"
	"strconv"
)

// ID identifies the calling goroutine, unlike a Tag, which its descendants share. It takes some
// microseconds, because only a stack trace has the number.
func ID() uint64 {
	var buffer [64]byte
	trace := bytes.TrimPrefix(buffer[:runtime.Stack(buffer[:], false)], []byte("goroutine "))
	digits, _, _ := bytes.Cut(trace, []byte(" "))
	id, _ := strconv.ParseUint(string(digits), 10, 64)
	return id
}
