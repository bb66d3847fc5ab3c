//go:build unix

package shell

import (
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

func signalName(signal syscall.Signal) string { return unix.SignalName(signal) }

func isDeleted(dir fs.FileInfo) bool {
	stat, ok := dir.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 0
}
