package scenarios

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
)

// language is an SDK under test: the command of its adapter.
type language struct {
	name    string
	command []string
	env     []string
}

// problem is the error of a call as an adapter tells it.
type problem struct{ Reason, Code, Message string }

func (p *problem) Error() string { return fmt.Sprintf("%s %s: %s", p.Reason, p.Code, p.Message) }

func (p *problem) value() any {
	return map[string]any{"reason": p.Reason, "code": p.Code, "message": p.Message}
}

// process is a running adapter.
type process struct {
	name    string
	command *exec.Cmd
	in      io.WriteCloser
	log     string        // path of its standard error
	exited  chan struct{} // closed when it has ended and all that it told is in events

	writing sync.Mutex // a process that is frozen may not take a long request

	mu      sync.Mutex
	last    int64
	answers map[int64]chan answer
	events  []*event
	news    chan struct{} // closed at the next event, and replaced
	frozen  bool
	lanes   []lane // of its workers; for the judge
}

type answer struct {
	ID    int64    `json:"id"`
	OK    any      `json:"ok"`
	Error *problem `json:"error"`
	Event string   `json:"event"`
}

// event is a line that nobody has asked for, in the order in which the process wrote them.
type event struct {
	fields map[string]any
	taken  bool // by a step of the scenario
}

func (e *event) text(field string) string {
	text, _ := e.fields[field].(string)
	return text
}

func startProcess(l language, name, dir string) (*process, error) {
	p := &process{
		name: name, command: exec.Command(l.command[0], l.command[1:]...), log: filepath.Join(dir, name+".log"), exited: make(chan struct{}),
		answers: map[int64]chan answer{}, news: make(chan struct{}),
	}
	log, err := os.Create(p.log)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p.command.Stderr = log
	p.command.Env = append(append(os.Environ(), "FAIRLANE_API_KEY=", "FAIRLANE_API_KEY_FILE="), l.env...)
	harness.KillWithParent(p.command)
	if p.in, err = p.command.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := p.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.command.Start(); err != nil {
		return nil, fmt.Errorf("the adapter of %s: %w", l.name, err)
	}
	go func() {
		p.read(out)
		_ = p.command.Wait()
		close(p.exited)
	}()
	return p, nil
}

func (p *process) read(out io.Reader) {
	in := bufio.NewReader(out)
	for {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return
		}
		decoder := json.NewDecoder(strings.NewReader(string(line)))
		decoder.UseNumber()
		var a answer
		if err := decoder.Decode(&a); err != nil || a.Event == "" && a.ID == 0 {
			a = answer{Event: "unreadable"}
		}
		p.mu.Lock()
		if a.Event != "" {
			e := &event{fields: map[string]any{"event": a.Event, "line": string(line)}}
			decoder := json.NewDecoder(strings.NewReader(string(line)))
			decoder.UseNumber()
			_ = decoder.Decode(&e.fields)
			p.events = append(p.events, e)
			close(p.news)
			p.news = make(chan struct{})
		} else if waiting := p.answers[a.ID]; waiting != nil {
			delete(p.answers, a.ID)
			waiting <- a
		}
		p.mu.Unlock()
	}
}

// call sends a request and waits for its answer.
func (p *process) call(ctx context.Context, name string, with any) (any, error) {
	p.mu.Lock()
	p.last++
	id, waiting := p.last, make(chan answer, 1)
	p.answers[id] = waiting
	p.mu.Unlock()
	line, err := json.Marshal(map[string]any{"id": id, "call": name, "with": with})
	if err == nil {
		p.writing.Lock()
		_, err = p.in.Write(append(line, '\n'))
		p.writing.Unlock()
	}
	if err != nil {
		return nil, fmt.Errorf("%s takes no calls: %w", p.name, err)
	}
	var a answer
	select {
	case a = <-waiting:
	case <-p.exited:
		select {
		case a = <-waiting:
		default:
			return nil, fmt.Errorf("%s ended (%v) before it answered", p.name, p.command.ProcessState)
		}
	case <-ctx.Done():
		return nil, fmt.Errorf("%s has not answered: %w", p.name, context.Cause(ctx))
	}
	if a.Error != nil {
		return nil, a.Error
	}
	return a.OK, nil
}

// take waits for the first event with these fields that no step has taken yet.
func (p *process) take(ctx context.Context, want any) (any, error) {
	for {
		p.mu.Lock()
		for _, e := range p.events {
			if !e.taken && has(e.fields, want) {
				e.taken = true
				p.mu.Unlock()
				return e.fields, nil
			}
		}
		news := p.news
		p.mu.Unlock()
		select {
		case <-news:
		case <-p.exited:
			select {
			case <-news: // the last words
			default:
				return nil, fmt.Errorf("%s ended (%v) and has not told %s", p.name, p.command.ProcessState, show(want))
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("%s has not told %s: %w", p.name, show(want), context.Cause(ctx))
		}
	}
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) signal(s syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch s {
	case syscall.SIGSTOP:
		p.frozen = true
	case syscall.SIGCONT:
		p.frozen = false
	}
	return p.command.Process.Signal(s)
}

// end closes the input of the process, after which it has to end by itself.
func (p *process) end() error {
	if !p.running() {
		return nil
	}
	if p.frozen {
		_ = p.signal(syscall.SIGCONT)
	}
	_ = p.in.Close()
	select {
	case <-p.exited:
	case <-time.After(30 * time.Second):
		_ = p.signal(syscall.SIGKILL)
		<-p.exited
		return fmt.Errorf("%s still ran 30 s after the end of its input", p.name)
	}
	if code := p.command.ProcessState.ExitCode(); code != 0 {
		return fmt.Errorf("%s ended with %v after the end of its input", p.name, p.command.ProcessState)
	}
	return nil
}
