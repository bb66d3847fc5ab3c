//go:build unix && !linux

package shell

import (
	"bytes"
	"fmt"
	"os/exec"
)

// CheckMemory returns why Command.MemoryBytes cannot be enforced on this machine, or nil.
func CheckMemory() error {
	_, err := exec.LookPath("ps")
	return err
}

// newMeter counts the resident memory of the command's process group.
func newMeter(t *tree) meter {
	return func(uint64) (used uint64) {
		table, _ := exec.Command("ps", "-A", "-o", "pgid=", "-o", "rss=").Output()
		for line := range bytes.Lines(table) {
			var group int64
			var kibibytes uint64
			if _, err := fmt.Sscan(string(line), &group, &kibibytes); err == nil && group != 0 && group == t.group.Load() {
				used += kibibytes << 10
			}
		}
		return used
	}
}
