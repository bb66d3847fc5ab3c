//go:build !linux

package diskio

import (
	"io/fs"
	"os"
)

// WriteBack leaves write-back to the operating system.
func WriteBack(*os.File, int64, int64) error { return nil }

// Allocated returns the size of a file.
func Allocated(info fs.FileInfo) int64 { return info.Size() }

// SameDevice is false outside Linux, where free space is not measured either.
func SameDevice(_, _ string) bool { return false }

// Evict leaves the page cache as it is.
func Evict(*os.File, int64, int64) {}

// StartWriteBack does nothing outside Linux.
func StartWriteBack(*os.File, int64, int64) {}
