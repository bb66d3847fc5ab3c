//go:build unix

package fairlane

import "syscall"

// storeOpenFlags: a link could lead out of the directory, and opening a FIFO would block.
const storeOpenFlags = syscall.O_RDONLY | syscall.O_NOFOLLOW | syscall.O_NONBLOCK
