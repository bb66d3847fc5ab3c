package textfile

import (
	"fmt"
	"io"
	"os"
)

// Limit is the maximum size of one kind of input. Read every file that a user names through a
// Limit, unless it is processed as a stream: the name can refer to a device or an endless pipe.
type Limit struct {
	Bytes int64
	// Remedy ends the error message, as in "split the file".
	Remedy string
}

// TooLargeError reports input that exceeds its Limit.
type TooLargeError struct {
	Name  string
	Limit Limit
}

func (e *TooLargeError) Error() string {
	size := fmt.Sprintf("%d bytes", e.Limit.Bytes)
	if e.Limit.Bytes%(1<<20) == 0 {
		size = fmt.Sprintf("%d MiB", e.Limit.Bytes>>20)
	}
	return fmt.Sprintf("%s is larger than %s: %s", e.Name, size, e.Limit.Remedy)
}

// ReadFile returns the bytes of a file, pipe or device, or a *TooLargeError.
func (l Limit) ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > l.Bytes {
		return nil, &TooLargeError{path, l}
	}
	return l.ReadAll(path, file)
}

// ReadAll reads to the end of the input. It returns a *TooLargeError with the given name as soon as
// it has read one byte too many.
func (l Limit) ReadAll(name string, in io.Reader) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(in, l.Bytes+1))
	if err != nil {
		return nil, err
	}
	if int64(len(raw)) > l.Bytes {
		return nil, &TooLargeError{name, l}
	}
	return raw, nil
}
