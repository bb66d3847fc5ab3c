package main

import (
	"os"

	"golang.org/x/sys/windows"
)

// acceptsEscapes reports whether a character device is a console, and has it interpret escape sequences.
func acceptsEscapes(device *os.File) bool {
	var mode uint32
	console := windows.Handle(device.Fd())
	if windows.GetConsoleMode(console, &mode) != nil {
		return false
	}
	return device == os.Stdin || windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}

// pipeState reports nothing, because a look at a pipe blocks while another process reads from it.
func pipeState(*os.File) (hasInput, idle bool) { return false, false }
