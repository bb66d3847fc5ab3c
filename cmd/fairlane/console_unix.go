//go:build unix

package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// acceptsEscapes reports whether a terminal interprets escape sequences.
func acceptsEscapes(*os.File) bool { return true }

// pipeState polls a pipe without reading or waiting. An idle pipe is empty and still has a writer.
func pipeState(pipe *os.File) (hasInput, idle bool) {
	conn, err := pipe.SyscallConn()
	if err != nil {
		return false, false
	}
	_ = conn.Control(func(fd uintptr) {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if _, err := unix.Poll(polled, 0); err == nil {
			hasInput, idle = polled[0].Revents&unix.POLLIN != 0, polled[0].Revents == 0
		}
	})
	return hasInput, idle
}
