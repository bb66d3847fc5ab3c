//go:build !linux

package fairlanetest

import "os/exec"

// killWithParent does nothing, because only Linux has a parent-death signal.
func killWithParent(*exec.Cmd) {}
