package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fairlane-scheduler/fairlane/internal/testenv"
)

func TestJobOutputOnATerminal(t *testing.T) {
	t.Parallel()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		testenv.Unprivileged(t, "a pseudo-terminal")
	}
	defer screen.Close()
	number, err := unix.IoctlGetUint32(int(screen.Fd()), unix.TIOCGPTN)
	if err != nil || unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0) != nil {
		t.Fatal("cannot unlock the pseudo-terminal:", err)
	}
	tty, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_WRONLY|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, api := server(t, t.TempDir()+"/data", "raft-wal")
	start(t, "work", "-e", api, "--stream", "--", "cat")
	must(t, "enqueue", "k", "a\t\x1b[2J\n", "--wait", "-e", api)
	code := newApp(nil, tty, io.Discard, func(string) (string, bool) { return "", false }).run(t.Context(), []string{"job", "logs", "1", "-e", api})
	_ = tty.Close()
	if got, err := bufio.NewReader(screen).ReadString('\n'); code != exitOK || got != "a\t\\x1b[2J\r\n" {
		t.Errorf("exit status %d: %q, %v", code, got, err)
	}
}
