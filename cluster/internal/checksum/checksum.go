// Package checksum protects small files whose format has no place for a checksum, because older
// versions must still read them. The checksum of FILE is stored in FILE.crc.
//
// A file without a checksum was written by an older version, and is accepted.
package checksum

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/fairlane-scheduler/fairlane/cluster/durable"
)

const suffix = ".crc"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrMismatch reports that a file or its checksum has changed.
var ErrMismatch = errors.New("it doesn't match its checksum")

// Of returns the CRC-32C of the parts, in order.
func Of(parts ...[]byte) (sum uint32) {
	for _, part := range parts {
		sum = crc32.Update(sum, castagnoli, part)
	}
	return sum
}

func text(content string) string { return fmt.Sprintf("%08x\n", Of([]byte(content))) }

// WriteFile durably replaces a file and its checksum. A crash leaves the old or the new content,
// possibly without a checksum.
func WriteFile(path, content string) error {
	if err := durable.Remove(path + suffix); err != nil {
		return err
	}
	if err := durable.WriteFile(path, content); err != nil {
		return err
	}
	return Add(path, content)
}

// Add durably stores the checksum of a file's content, unless the file has one.
func Add(path, content string) error {
	if _, err := os.Stat(path + suffix); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.WriteFile(path+suffix, text(content))
}

// Verify compares the content that was read from a file with the file's checksum. It returns
// ErrMismatch if they differ.
func Verify(path, content string) error {
	stored, err := os.ReadFile(path + suffix)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case string(stored) != text(content):
		return fmt.Errorf("%w in %s", ErrMismatch, filepath.Base(path)+suffix)
	}
	return nil
}
