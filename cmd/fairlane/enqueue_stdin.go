package main

import (
	"fmt"
	"io"
	"os"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
)

// warnOfUnreadInput is for an enqueue without a payload. It warns even with -o json, because the
// command has succeeded.
func (a *app) warnOfUnreadInput(kind string) {
	if in, ok := a.in.(*os.File); ok && isRedirected(in) {
		terminal.Printf(a.err, "warning: stdin was not read, so the job has no payload. If that is intended, redirect stdin from %s. "+
			"To send stdin as the payload, add a dash: fairlane enqueue %s -\n", os.DevNull, terminal.ShellWord(kind))
	}
}

// isRedirected reports whether a file or a pipe with input was given to this command in particular.
// It must not read, because that would take the next line from a shell's "while read" loop.
func isRedirected(in *os.File) bool {
	info, err := in.Stat()
	if err != nil {
		return false
	}
	if info.Mode().IsRegular() { // a loop has already read from its file
		offset, err := in.Seek(0, io.SeekCurrent)
		return err == nil && offset == 0 && info.Size() > 0
	}
	if info.Mode()&os.ModeNamedPipe == 0 {
		return false
	}
	// A loop, a CI runner or ssh passes on its own pipe. Only Linux reveals that.
	parent, err := os.Stat(fmt.Sprintf("/proc/%d/fd/0", os.Getppid()))
	parentKnown := err == nil
	if parentKnown && os.SameFile(info, parent) {
		return false
	}
	hasInput, idle := pipeState(in)
	// The writer of a pipeline can be slower than this command.
	return hasInput || parentKnown && idle
}
