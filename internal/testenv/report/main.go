// Command report runs `go test -json` and prints its progress, the output of the tests that
// failed, and the skipped tests grouped by reason:
//
//	go run ./internal/testenv/report go test -json ./...
//
// It exits with status 1 if the command fails. If the environment variable CI is set, it also does
// so when a test was skipped without package testenv.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// quietTime is how long nothing is printed before the running packages are listed.
const quietTime = 15 * time.Second

func main() {
	if err := run(os.Args[1:], os.Stdout, os.Getenv("CI") != ""); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		os.Exit(1)
	}
}

func run(args []string, out io.Writer, inCI bool) error {
	if len(args) == 0 {
		return errors.New("usage: report go test -json [flags] [packages]")
	}
	command := exec.Command(args[0], args[1:]...)
	command.Stderr = os.Stderr
	events, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	began := time.Now()
	if err := command.Start(); err != nil {
		return err
	}
	r := newReport(out)
	r.follow(events)
	return errors.Join(command.Wait(), r.finish(time.Since(began), inCI))
}

// follow reports events until they end.
func (r *report) follow(events io.Reader) {
	lines := make(chan []byte)
	go func() {
		defer close(lines)
		for in := bufio.NewReader(events); ; {
			line, err := in.ReadBytes('\n')
			lines <- line
			if err != nil {
				return
			}
		}
	}()
	quiet := time.NewTicker(quietTime)
	defer quiet.Stop()
	for {
		select {
		case line, open := <-lines:
			if !open {
				return
			}
			if r.add(line) {
				quiet.Reset(quietTime)
			}
		case <-quiet.C:
			r.progress()
		}
	}
}
