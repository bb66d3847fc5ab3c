package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"runtime/pprof"
	"strings"
	"sync"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

// readOutput follows a job to its end, as a chat application does.
func readOutput(ctx context.Context, job *fairlane.Handle) (text string, _ error) {
	for chunk, err := range job.StreamAll(ctx) {
		if err != nil {
			return text, err
		}
		if chunk.Restarted {
			text = ""
		}
		text += string(chunk.Data)
	}
	return text, nil
}

// speaker shortens handlers that write output. It ignores errors, which show in the output.
type speaker struct {
	ctx context.Context
	job *resumingJob
}

func (s speaker) write(text string) { _ = s.job.Token(text) }

// step reports whether f ran.
func (s speaker) step(name string, f func()) (ran bool) {
	_, _ = fairlane.Step(s.ctx, s.job, name, func(context.Context) (any, error) {
		f()
		ran = true
		return nil, nil
	})
	return ran
}

func (s speaker) say(text string) bool { return s.step(text, func() { s.write(text) }) }

// outputHandlers are listed by the output that they must have after a suspension.
var outputHandlers = map[string]func(speaker){
	"rewritten\n": func(s speaker) {
		if !s.say("rewritten") {
			s.write("re")
			s.write("written")
		}
		s.write("\n")
	},
	"at the top": func(s speaker) {
		if s.job.Attempt > 1 {
			s.write("at the top")
		}
		s.say("at the ")
		s.say("top")
	},
	"at the end": func(s speaker) {
		if s.say("at the "); !s.say("end") {
			s.write("at the end")
		}
	},
	"echo echo ": func(s speaker) {
		s.say("echo ")
		s.write("echo ")
	},
	"cats or dogs? cats": func(s speaker) {
		s.write("cats or dogs? ")
		s.say("cats")
	},
	"held he": func(s speaker) {
		s.say("held ")
		s.write("he")
	},
	"rows 012": func(s speaker) {
		s.say("rows ")
		for row, _, _ := fairlane.Load[int](s.ctx, s.job, "row"); row < 3; row++ {
			s.say(fmt.Sprint(row))
			_ = fairlane.Save(s.ctx, s.job, "row", row+1)
		}
	},
	"profiled": func(s speaker) {
		s.step("labels", func() { pprof.Do(s.ctx, pprof.Labels("a", "b"), func(context.Context) { s.write("profiled") }) })
	},
	"outside other command\n": func(s speaker) {
		started, proceed := make(chan struct{}), make(chan struct{})
		var slow sync.WaitGroup
		slow.Go(func() {
			s.step("slow", func() {
				close(started)
				<-proceed
				command := exec.Command("echo", "command")
				command.Stdout = s.job.Output()
				_ = command.Run()
			})
		})
		if s.job.Attempt == 1 {
			<-started
		}
		s.write("outside ")
		s.say("other ")
		close(proceed)
		slow.Wait()
	},
	"too large": func(s speaker) {
		s.step("large", func() { s.write(strings.Repeat("x", 300<<10)) })
		s.say("too large")
	},
}

func (g *goResume) outputSurvives() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		outputHandlers[job.Args.(string)](speaker{ctx, job})
		return nil, waitForGo(ctx, job, "go")
	})
	for want := range outputHandlers {
		job, err := resumingTask.Enqueue(g.ctx, g.app, want, fairlane.To(g.queue))
		g.must(err)
		if got, err := readOutput(g.ctx, g.approve(job.Handle, "go")); got != want || err != nil {
			g.Errorf("got %.100q and %v, want %q", got, err, want)
		}
	}
}

func (g *goResume) readerSeesTheWait() {
	g.work(func(ctx context.Context, job *resumingJob) (any, error) {
		speaker{ctx, job}.say("Hello")
		return nil, waitForGo(ctx, job, "go")
	})
	job, seen := g.enqueue(), ""
	for chunk, err := range job.Stream(g.ctx) {
		g.must(err)
		if chunk.Waiting {
			seen += " waiting "
			g.signal(job, "go", nil)
		}
		if chunk.Restarted {
			seen += "restarted "
		}
		seen += string(chunk.Data)
	}
	if seen != "Hello waiting restarted Hello" {
		g.Errorf("the reader saw %q", seen)
	}
}
