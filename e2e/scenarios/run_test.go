package scenarios

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fairlane-scheduler/fairlane/e2e/harness"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// stepLimit is how long one step may take; in the long form five times as long.
const stepLimit = time.Minute

// run is one scenario that runs in one language.
type run struct {
	t        *testing.T
	language language
	other    language // that values travel to
	cluster  *harness.Cluster
	via      route
	clock    string // path of the file that moves the clocks of the nodes
	dir      string
	long     bool

	processes map[string]*process
	order     []string // of the processes' names
	kills     int      // of leaders
	doomed    *harness.Node

	mu     sync.Mutex // steps in the background use these too
	vars   vars
	later  map[string]chan outcome
	asked  map[string]bool // ids of the jobs that calls have added
	queues map[string]bool // of those jobs

	schedules map[string]bool // that calls have put
}

type outcome struct {
	value any
	err   error
}

func (r *run) steps(ctx context.Context, steps []step) error {
	for _, s := range steps {
		limited, cancel := ctx, context.CancelFunc(func() {})
		if s.body == nil {
			limit := stepLimit
			if r.long {
				limit *= 5
			}
			limited, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("this step has taken %v", limit))
		}
		err := r.step(limited, ctx, s)
		cancel()
		if err != nil {
			if s.body != nil {
				return err // it names the line inside
			}
			return fmt.Errorf("%s: %s\n\t%w", s.where, s.text, err)
		}
	}
	return nil
}

// step does one line. What goes on in the background has the time of life.
func (r *run) step(ctx, life context.Context, s step) error {
	first, ok := s.words[0].(bare)
	if !ok {
		return errors.New("a step begins with a word")
	}
	rest := s.words[1:]
	word := func(i int) string {
		if i < len(rest) {
			text, _ := rest[i].(bare)
			return string(text)
		}
		return ""
	}
	switch first {
	case "start":
		return r.start(ctx, word(0), word(1) == "other")
	case "let":
		return r.let(word(0), word(1), word(2), word(3))
	case "repeat":
		return r.repeat(ctx, s)
	case "expect":
		return r.expect(rest)
	case "list":
		jobs, err := r.listAll(ctx, word(0))
		all := make([]any, len(jobs))
		for i, job := range jobs {
			all[i] = job
		}
		return errors.Join(err, r.save(word(2), all))
	case "sync":
		_, err := r.cluster.Digests(ctx) // A node responds once it has applied a new checkpoint.
		return err
	case "drain":
		return r.drain(ctx, word(0))
	case "quota":
		bytes, err := strconv.ParseInt(word(1), 10, 64)
		if err != nil {
			return err
		}
		return r.cluster.SetQueue(ctx, word(0), &fairlanev1.QueueSettings{MaxBytes: &bytes})
	case "sessions":
		return r.sessions(ctx, word(0), word(2))
	case "steps":
		name, err := r.fill(word(0), nil)
		if err != nil {
			return err
		}
		return r.save(word(2), json.Number(strconv.Itoa(r.stepRuns(fmt.Sprint(name)))))
	case "every":
		return r.everyJobRanOnce(ctx)
	case "kill", "freeze", "thaw", "cut", "terminate":
		if strings.HasPrefix(s.text, "kill leader before it answers ") {
			return r.doom(ctx, word(4))
		}
		return r.fault(ctx, string(first), word(0))
	case "heal", "restart":
		return r.mend(ctx)
	case "pause":
		length, err := time.ParseDuration(word(0))
		time.Sleep(length)
		return err
	case "clock":
		return r.moveClock(ctx, word(0))
	case "await":
		c := &call{name: word(0)}
		if err := c.ending(rest[1:]); err != nil {
			return err
		}
		return r.await(ctx, c)
	}
	return r.speak(ctx, life, s.words)
}

func (r *run) save(name string, value any) error {
	if name == "" {
		return errors.New("the result needs a name: -> NAME")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.vars[name] = value
	return nil
}

// let NAME VALUE [long VALUE], or let NAME COUNT letters.
func (r *run) let(name, value, kind, longValue string) error {
	switch {
	case kind == "letters":
		count, err := strconv.Atoi(value)
		if err != nil {
			return err
		}
		return r.save(name, strings.Repeat("a", count))
	case kind == "long" && r.long:
		value = longValue
	}
	return r.save(name, json.Number(value))
}

func (r *run) fill(value any, own vars) (any, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.vars
	if own != nil {
		all = maps.Clone(r.vars)
		maps.Copy(all, own)
	}
	return all.fill(value)
}

func (r *run) count(word any) (int, error) {
	value, err := r.fill(word, nil)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(fmt.Sprint(value))
}

func (r *run) repeat(ctx context.Context, s step) error {
	if len(s.words) < 2 {
		return errors.New("repeat how often?")
	}
	times, err := r.count(s.words[1])
	if err != nil {
		return err
	}
	for i := range times {
		if err := r.save("i", json.Number(strconv.Itoa(i+1))); err != nil {
			return err
		}
		if err := r.steps(ctx, s.body); err != nil {
			return fmt.Errorf("round %d: %w", i+1, err)
		}
	}
	return nil
}

// expect VALUE WORD VALUE.
func (r *run) expect(words []any) error {
	if len(words) != 3 {
		return errors.New("expect takes a value, a word and a value")
	}
	got, err := r.fill(words[0], nil)
	if err != nil {
		return err
	}
	want, err := r.fill(words[2], nil)
	if err != nil {
		return err
	}
	complaint, err := compare(got, fmt.Sprint(words[1]), want)
	if err != nil {
		return err
	}
	if complaint != "" {
		return errors.New(complaint)
	}
	return nil
}

// start an adapter; other: that of another language, if there is one.
func (r *run) start(ctx context.Context, name string, other bool) error {
	if r.processes[name] != nil {
		return fmt.Errorf("%s runs already", name)
	}
	l := r.language
	if other {
		l = r.other
	}
	l.env = slices.Concat(l.env, r.via.env)
	p, err := startProcess(l, name, r.dir)
	if err != nil {
		return err
	}
	r.processes[name] = p
	r.order = append(r.order, name)
	_, err = p.call(ctx, "client", r.client("", harness.RoleClient))
	return err
}

// client returns the options of a client that knows all nodes and has the key of a role.
func (r *run) client(name string, role harness.Role) map[string]any {
	return map[string]any{"name": name, "endpoints": r.via.endpoints, "key": harness.Secret(role)}
}

// speak is a step about a process: [background] [times N | together N] NAME CALL {...} [-> NAME | fails REASON | may fail REASON].
func (r *run) speak(ctx, life context.Context, words []any) error {
	c := &call{times: 1, run: r}
	if words[0] == bare("background") {
		c.background = true
		words = words[1:]
	}
	if len(words) > 2 && (words[0] == bare("times") || words[0] == bare("together")) {
		var err error
		if c.times, err = r.count(words[1]); err != nil {
			return err
		}
		c.many, c.together = true, words[0] == bare("together")
		words = words[2:]
	}
	if len(words) < 2 {
		return errors.New("there is no such step")
	}
	name, _ := words[0].(bare)
	if c.process = r.processes[string(name)]; c.process == nil {
		return fmt.Errorf("%s is neither a step nor a process that was started", show(words[0]))
	}
	verb, _ := words[1].(bare)
	c.name, words = string(verb), words[2:]
	if c.name == "exits" && len(words) == 1 {
		return r.exits(ctx, c.process, fmt.Sprint(words[0]))
	}
	if len(words) > 0 && isObject(words[0]) {
		c.with, words = words[0], words[1:]
	}
	if err := c.ending(words); err != nil {
		return err
	}
	if !c.background {
		value, err := c.do(ctx)
		return r.settle(c, value, err)
	}
	if c.save == "" {
		return errors.New("what goes on in the background needs a name: -> NAME")
	}
	done := make(chan outcome, 1)
	r.later[c.save] = done
	go func() {
		value, err := c.do(life)
		done <- outcome{value, err}
	}()
	return nil
}

func (r *run) await(ctx context.Context, c *call) error {
	done := r.later[c.name]
	if done == nil {
		return fmt.Errorf("nothing named %s goes on in the background", c.name)
	}
	c.save = c.name
	select {
	case o := <-done:
		delete(r.later, c.name)
		return r.settle(c, o.value, o.err)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// settle compares the outcome of a call with what the step expects, and keeps it.
func (r *run) settle(c *call, value any, err error) error {
	refusal, refused := errors.AsType[*problem](err)
	filled, unfilled := r.fill(c.text, nil)
	if unfilled != nil {
		return unfilled
	}
	text := fmt.Sprint(filled)
	switch {
	case err != nil && !refused:
		return err
	case refused && !slices.Contains(c.reasons, refusal.Reason):
		return fmt.Errorf("it failed: %w", refusal)
	case refused && !strings.Contains(refusal.Message, text):
		return fmt.Errorf("its message should have %q: %w", text, refusal)
	case refused:
		value = refusal.value()
	case c.fails:
		return fmt.Errorf("it gave %s; it should have failed with %s", show(value), strings.Join(c.reasons, " or "))
	}
	if c.save == "" {
		return nil
	}
	return r.save(c.save, value)
}

func (r *run) exits(ctx context.Context, p *process, code string) error {
	select {
	case <-p.exited:
	case <-ctx.Done():
		return fmt.Errorf("%s still runs: %w", p.name, context.Cause(ctx))
	}
	if got := strconv.Itoa(p.command.ProcessState.ExitCode()); got != code {
		return fmt.Errorf("%s ended with %v", p.name, p.command.ProcessState)
	}
	return nil
}

// end of all processes, however the scenario went.
func (r *run) end() error {
	var errs []error
	for _, name := range r.order {
		errs = append(errs, r.processes[name].end())
	}
	return errors.Join(errs...)
}

var signals = map[string]syscall.Signal{"kill": syscall.SIGKILL, "freeze": syscall.SIGSTOP, "thaw": syscall.SIGCONT, "terminate": syscall.SIGTERM}
