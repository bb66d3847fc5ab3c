//go:build unix

package report

import "syscall"

// openFlags refuse a link, and keep a named pipe from blocking the slot.
const openFlags = syscall.O_NONBLOCK | syscall.O_NOFOLLOW

// TempVariable names the environment variable that sets the directory for reports.
const TempVariable = "TMPDIR"
