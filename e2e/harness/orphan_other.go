//go:build !linux

package harness

import "os/exec"

// KillWithParent does nothing: only Linux has a parent-death signal. The command stays in the
// test's process group, so Ctrl-C still reaches it.
func KillWithParent(*exec.Cmd) {}
