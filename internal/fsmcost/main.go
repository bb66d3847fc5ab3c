// Command fsmcost counts the instructions and allocations of the state machine for one job and for
// one append of output. `make fsm-cost` uses it to compare two commits.
//
// The script compare copies this directory into each commit, so the program may use only the API
// that the release fc34218 has. The exception is history.go, which the script then leaves out.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
)

func main() {
	log.SetFlags(0)
	profiles := flag.String("profiles", "", "count instructions with valgrind, and write its profiles to this `directory`")
	flag.Parse()
	if *profiles == "" {
		runLoads()
		return
	}
	if err := runUnderValgrind(*profiles); err != nil {
		log.Fatal(err)
	}
}

// mark makes callgrind end one profile and start the next.
//
//go:noinline
func mark() {}

// measure prints a row with the name, the number of operations, and their allocations and bytes.
func measure(name string, operations int, run func()) {
	var before, after runtime.MemStats
	debug.FreeOSMemory() // otherwise the background scavenger does it during the measurement
	runtime.ReadMemStats(&before)
	mark()
	run()
	mark()
	runtime.ReadMemStats(&after)
	fmt.Printf("%s\t%d\t%d\t%d\n", name, operations, after.Mallocs-before.Mallocs, after.TotalAlloc-before.TotalAlloc)
}

// runUnderValgrind runs this program again, and appends the instructions to each of its rows.
func runUnderValgrind(dir string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	profile := filepath.Join(dir, "callgrind.out")
	cmd := exec.Command("valgrind", "--quiet", "--tool=callgrind", "--dump-before=main.mark",
		"--compress-strings=no", "--callgrind-out-file="+profile, self)
	// The collector and preemption depend on timing, and valgrind counts an ERMS copy once per byte.
	cmd.Env = append(os.Environ(), "GOGC=off", "GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1,cpu.erms=off")
	cmd.Stderr = os.Stderr
	rows, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("run valgrind, which must be installed: %w", err)
	}
	for i, row := range strings.Split(strings.TrimSpace(string(rows)), "\n") {
		count, err := instructions(fmt.Sprintf("%s.%d", profile, 2*i+2))
		if err != nil {
			return err
		}
		fmt.Printf("%s\t%d\n", row, count)
	}
	return nil
}

// instructions sums a callgrind profile. It leaves out the rounds of SHA-256: valgrind hides the
// processor's SHA instructions, and the fallback would be a large part of the total.
func instructions(path string) (sum int64, err error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	counted := false
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		line := lines.Text()
		switch {
		case strings.HasPrefix(line, "fn="):
			counted = !strings.Contains(line, "sha256.block")
		case strings.HasPrefix(line, "calls="):
			lines.Scan() // the cost of the callee, which has its own lines
		case counted && line != "" && strings.ContainsRune("0123456789+-*", rune(line[0])):
			_, cost, _ := strings.Cut(line, " ")
			n, err := strconv.ParseInt(cost, 10, 64)
			if err != nil {
				return 0, fmt.Errorf("read %s: %w", path, err)
			}
			sum += n
		}
	}
	return sum, lines.Err()
}
