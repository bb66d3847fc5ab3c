package full_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	fairlane "github.com/fairlane-scheduler/fairlane/client"
)

const (
	valueBytes   = 50_000
	resumeSignal = "resume"
)

type (
	modelTask = fairlane.Task[fairlane.Raw, fairlane.Raw]
	modelJob  = fairlane.Job[fairlane.Raw]
)

var (
	answerTask  = fairlane.Define[fairlane.Raw, fairlane.Raw]("answer")  // a single job
	partTask    = fairlane.Define[fairlane.Raw, fairlane.Raw]("part")    // a child or a member, with a step
	parentTask  = fairlane.Define[fairlane.Raw, fairlane.Raw]("parent")  // a step, children, and another step
	summaryTask = fairlane.Define[fairlane.Raw, fairlane.Raw]("summary") // the completion job of a batch
)

// request is what a prompt says. Its number determines the prompt and the result.
type request struct {
	number uint64
	parts  int
	fails  bool
	pauses bool // the parent reads its children's results only after a signal
}

const requestFormat = "%d %d %t %t\n"

func (r request) part(i int) request { return request{number: r.number + 1 + uint64(i)} }

// noise returns a value that cannot be compressed or shared.
func noise(seed uint64) fairlane.Raw {
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], seed)
	value := make([]byte, valueBytes)
	_, _ = rand.NewChaCha8(key).Read(value)
	return value
}

func (r request) prompt() fairlane.Raw {
	prompt := noise(2 * r.number)
	copy(prompt, fmt.Sprintf(requestFormat, r.number, r.parts, r.fails, r.pauses))
	return prompt
}

func (r request) result() fairlane.Raw { return noise(2*r.number + 1) }

func (r request) checkResult(got []byte) error {
	if !bytes.Equal(got, r.result()) {
		return fmt.Errorf("request %d has a wrong result of %d bytes", r.number, len(got))
	}
	return nil
}

// handle registers the handlers. One that finds a fault discards its job, which the caller reports.
func (s *service) handle(w *fairlane.Worker) {
	for task, run := range map[*modelTask]func(context.Context, *modelJob, request) (fairlane.Raw, error){
		&answerTask: s.answer, &partTask: s.part, &parentTask: s.parent, &summaryTask: s.summary,
	} {
		task.Handle(w, func(ctx context.Context, job *modelJob) (fairlane.Raw, error) {
			var r request
			_, err := fmt.Fscanf(bytes.NewReader(job.Args), requestFormat, &r.number, &r.parts, &r.fails, &r.pauses)
			if err != nil || !bytes.Equal(job.Args, r.prompt()) {
				return nil, fairlane.Discard(errors.New("the prompt is corrupt"))
			}
			result, err := run(ctx, job, r)
			switch {
			case err == nil:
				s.finished.Add(1)
			case errors.Is(err, fairlane.ErrResultsMissing), errors.Is(err, fairlane.ErrChildFailed):
				err = fairlane.Discard(err)
			case errors.Is(err, fairlane.ErrStateFull):
				s.refusals.Add(1)
				err = fairlane.Snooze(time.Second)
			}
			return result, err
		})
	}
}

// step is a paid call. It fails the test if it runs after the cluster has acknowledged its value.
func (s *service) step(ctx context.Context, job *modelJob, name string, r request) (fairlane.Raw, error) {
	key, ran := fmt.Sprint(job.ID, "/", name), false
	value, err := fairlane.Step(ctx, job, name, func(context.Context) (fairlane.Raw, error) {
		if _, saved := s.savedSteps.Load(key); saved {
			s.check("step "+key, errors.New("it was saved, and ran again"))
		}
		ran = true
		return r.result(), nil
	})
	if err != nil {
		return nil, err
	}
	s.savedSteps.Store(key, true)
	if !ran {
		s.resumed.Add(1)
	}
	s.check("step "+key, r.checkResult(value))
	return value, nil
}

func (s *service) answer(_ context.Context, _ *modelJob, r request) (fairlane.Raw, error) {
	if r.fails {
		return nil, fairlane.Discard(errors.New("the model refused the prompt"))
	}
	return r.result(), nil
}

func (s *service) part(ctx context.Context, job *modelJob, r request) (fairlane.Raw, error) {
	value, err := s.step(ctx, job, "generate", r)
	if err == nil && job.Attempt == 1 && r.number%10 == 0 { // so that its step is resumed
		return nil, fairlane.Snooze(time.Millisecond)
	}
	return value, err
}

func (s *service) parent(ctx context.Context, job *modelJob, r request) (fairlane.Raw, error) {
	if _, err := s.step(ctx, job, "outline", r); err != nil {
		return nil, err
	}
	parts := make([]fairlane.NewChild[fairlane.Raw], r.parts)
	for i := range parts {
		parts[i] = fairlane.NewChild[fairlane.Raw]{Name: strconv.Itoa(i), Args: r.part(i).prompt()}
	}
	children, err := partTask.Children(ctx, job, parts, fairlane.To(job.Queue))
	if err == nil && r.pauses {
		_, err = fairlane.WaitForSignal[bool](ctx, job, resumeSignal, 24*time.Hour)
	}
	if err != nil {
		return nil, err
	}
	results, err := fairlane.WaitFor(ctx, job, children...)
	if err != nil {
		return nil, err
	}
	for i, result := range results {
		if err := r.part(i).checkResult(result); err != nil {
			return nil, fairlane.Discard(err)
		}
	}
	return s.step(ctx, job, "conclude", r)
}

func (s *service) summary(ctx context.Context, job *modelJob, r request) (fairlane.Raw, error) {
	members := 0
	for member, err := range job.Results(ctx) {
		if err != nil {
			return nil, err
		}
		if err := r.part(members).checkResult(member.GetResult()); err != nil {
			return nil, fairlane.Discard(err)
		}
		members++
	}
	if members != r.parts {
		return nil, fairlane.Discard(fmt.Errorf("the batch has %d of %d results", members, r.parts))
	}
	return s.step(ctx, job, "summarize", r)
}
