//go:build unix

package repair

import (
	"errors"
	"io"
	"os"
	"syscall"
)

// tryLock is one attempt of lockDirectory. It returns errLocked if another process has the lock.
func tryLock(dir string) (io.Closer, error) {
	file, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	switch err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case err == nil:
		return file, nil
	case errors.Is(err, syscall.EWOULDBLOCK), errors.Is(err, syscall.EINTR):
		return nil, errors.Join(errLocked, file.Close())
	}
	return nil, file.Close()
}
