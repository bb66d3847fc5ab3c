package shell

import (
	"io"
	"os"
	"sync"
	"syscall"
)

// FileID identifies an open file or pipe across processes. It is empty for any other writer.
func FileID(w io.Writer) string {
	file, ok := w.(*os.File)
	if !ok {
		return ""
	}
	return fileID(file)
}

// Stdout reads the stdout of a running command. It is safe for concurrent use.
type Stdout struct {
	// ID is the FileID of the command's stdout.
	ID     string
	pipe   syscall.RawConn
	stream io.Writer // can be nil

	mu     sync.Mutex
	buffer [32 << 10]byte
	result bounded
	err    error // io.EOF at the end
}

// read handles what is in the pipe, up to ResultBytes, without waiting for more. It reports whether
// it has read anything, or the output has ended.
func (s *Stdout) read(fd uintptr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for total := 0; s.err == nil && total < ResultBytes; {
		var n int
		if n, s.err = readAvailable(fd, s.buffer[:]); n == 0 {
			return total > 0 || s.err != nil
		}
		total += n
		_, _ = s.result.Write(s.buffer[:n])
		if s.stream != nil {
			_, s.err = s.stream.Write(s.buffer[:n])
		}
	}
	return true
}

// readAll reads until the pipe ends or is closed, or until the stream fails.
func (s *Stdout) readAll() {
	for ended := false; !ended && whenReadable(s.pipe, s.read) == nil; {
		s.mu.Lock()
		ended = s.err != nil
		s.mu.Unlock()
	}
}

// Sync returns when everything that the command has written so far is in the stream.
func (s *Stdout) Sync() {
	_ = s.pipe.Control(func(fd uintptr) { s.read(fd) }) // a closed pipe has nothing left
}

// AddToResult is like a write of the command, but bypasses the stream.
func (s *Stdout) AddToResult(p []byte) {
	s.Sync()
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = s.result.Write(p)
}

func (s *Stdout) outcome() ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil && s.err != io.EOF: //nolint:errorlint // a stream's error can wrap io.EOF
		return nil, s.err
	case s.result.over:
		return nil, ErrResultTooLarge
	}
	return s.result.kept.Bytes(), nil
}
