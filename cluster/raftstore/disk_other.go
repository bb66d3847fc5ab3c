//go:build !linux

package raftstore

import "os"

// roomOf is not known here: the low water has no effect.
func roomOf(string) (free, of uint64, ok bool) { return 0, 0, false }

func allocate(file *os.File, size int64) error { return fill(file, size) }

// WriteOut is left to the system here.
func WriteOut(*os.File, int64, int64) {}

func syncData(file *os.File) error { return file.Sync() }
