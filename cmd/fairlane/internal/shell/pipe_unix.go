//go:build unix

package shell

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
)

// Pipe returns a pipe for a command's stdout, whose write end has a FileID.
func Pipe() (r, w *os.File, err error) { return os.Pipe() }

func fileID(file *os.File) string {
	info, err := file.Stat()
	if err != nil {
		return ""
	}
	stat := info.Sys().(*syscall.Stat_t)
	return fmt.Sprint(stat.Dev, ":", stat.Ino)
}

// readAvailable reads from a pipe without waiting. It returns 0 and no error if the pipe is empty.
func readAvailable(fd uintptr, buffer []byte) (int, error) {
	for {
		switch n, err := syscall.Read(int(fd), buffer); {
		case errors.Is(err, syscall.EINTR):
		case errors.Is(err, syscall.EAGAIN):
			return 0, nil
		case err != nil:
			return 0, err
		case n == 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}

// whenReadable calls read until it returns true, and waits for input between the calls. It fails
// once the pipe is closed.
func whenReadable(pipe syscall.RawConn, read func(fd uintptr) bool) error { return pipe.Read(read) }
