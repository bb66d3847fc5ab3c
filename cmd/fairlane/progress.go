package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// progressBar draws on stderr if that is a terminal.
type progressBar struct{ out io.Writer }

func newProgressBar(a *app) progressBar {
	if file, ok := a.err.(*os.File); ok && isTerminal(file) && a.output != outputJSON {
		return progressBar{file}
	}
	return progressBar{io.Discard}
}

func (b progressBar) visible() bool { return b.out != io.Discard }

func (b progressBar) erase() { terminal.Printf(b.out, "\r\x1b[K") }

// draw needs a short suffix, because erase cannot remove a line that has wrapped.
func (b progressBar) draw(done, total uint64, suffix string) {
	whole := max(total, 1)
	terminal.Printf(b.out, "[%-30s] %3d%% %d/%d%s", strings.Repeat("=", int(30*done/whole)), 100*done/whole, done, total, suffix)
}

// The intervals at which "job wait" reads the counts of a job that waits for prerequisites.
const (
	barInterval  = time.Second
	lineInterval = 10 * time.Second
)

// waitProgress shows on stderr how many of a job's prerequisites have finished: as a bar on a
// terminal, and otherwise as a line whenever the counts have changed.
type waitProgress struct {
	app   *app
	bar   progressBar
	drawn bool
	line  string
}

// show returns how soon it wants to see the job again, or 0 if there is no progress to follow.
func (w *waitProgress) show(j *fairlanev1.Job) time.Duration {
	w.erase()
	p, suffix := j.GetPrerequisites(), ""
	if !p.GetBlocked() {
		return 0
	}
	if p.GetOpen() {
		suffix = ", not sealed"
	}
	if !w.bar.visible() {
		if line := countsText(p) + suffix; line != w.line {
			w.app.note("job %d is waiting for its prerequisites: %s", j.GetId(), line)
			w.line = line
		}
		return lineInterval
	}
	done := p.GetTotal() - p.GetUnfinished()
	if bad := done - p.GetSucceeded(); bad > 0 {
		suffix = fmt.Sprintf(", %d unsuccessful%s", bad, suffix)
	}
	w.bar.draw(done, p.GetTotal(), suffix)
	w.drawn = true
	return barInterval
}

func (w *waitProgress) erase() {
	if w.drawn {
		w.bar.erase()
		w.drawn = false
	}
}
