//go:build unix

package diskio

import (
	"errors"
	"os"
)

// CreateUnnamed creates a file that disappears when it is closed or the process dies. It uses path
// briefly, so calls with the same path must not overlap.
func CreateUnnamed(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(path); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// OpenRemovable opens a file for reading. It can be deleted meanwhile, and stays readable.
func OpenRemovable(path string) (*os.File, error) { return os.Open(path) }
