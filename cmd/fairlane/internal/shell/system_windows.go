package shell

import (
	"io/fs"
	"syscall"
)

func signalName(syscall.Signal) string { return "" }

// isDeleted is false, because Windows does not delete the working directory of a process.
func isDeleted(fs.FileInfo) bool { return false }
