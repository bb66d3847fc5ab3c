package fairlane

import (
	"context"
	"fmt"
	"math"
	"slices"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// maxEchoed limits the steps that one request reports as echoed.
const maxEchoed = 1000

// Write sends the handler's output to the stream, and records it for a replay.
func (s *resumeSlot) Write(p []byte) (int, error) {
	s.claim.observeStop() // a handler that streams may check nothing but this error
	shown := p
	switch r := s.state.Load(); {
	case r != nil && r.stepped.Load():
		shown = r.attribute(p)
	case s.stored:
		s.preface.add(p, maxPrefaceBytes)
	default:
		s.preface.add(p, maxFirstPrefaceBytes)
	}
	if n, err := s.show(shown); err != nil {
		return min(n, len(p)), err
	}
	return len(p), nil
}

// show writes to the stream. Callers other than Write can ignore its error, because output that is
// rejected fails the attempt.
func (s *resumeSlot) show(p []byte) (int, error) {
	switch {
	case s.claim != nil:
		return s.claim.out.Write(p)
	case s.recorder != nil:
		return s.recorder.Write(slices.Clone(p)) // or p would escape to the heap in every worker
	}
	return len(p), nil
}

// attribute records a write for the steps around it, and returns what to show.
func (r *resumption) attribute(p []byte) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	step := r.writingStep()
	if step == nil && !r.closed {
		return r.rewrites.filter(p, !r.ran)
	}
	r.recordOutput(step, p)
	return p
}

// recordOutput adds text to a step and to those around it. r.mu is held.
func (r *resumption) recordOutput(step *operation, text []byte) {
	for ; step != nil; step = step.parent {
		if step.running && len(step.output) <= r.maxOutputBytes() {
			step.output = append(step.output, text...)
		}
	}
}

func (r *resumption) maxOutputBytes() int {
	if r.client.store.store != nil {
		return r.client.store.maxSize
	}
	return maxCheckpointBytes
}

// sealOutput returns nil if the output cannot be saved, which must not cost the step's value.
func (r *resumption) sealOutput(ctx context.Context, op *operation, what string) (sealed []byte) {
	var err error
	if len(op.output) > r.maxOutputBytes() {
		err = fmt.Errorf("the %s wrote more than %d bytes; see docs/features/large-values.md", what, r.maxOutputBytes())
	} else if len(op.output) > 0 {
		sealed, err = r.seal(ctx, checkpointKey{name: op.key}, "output of the "+what, op.output)
	}
	if err != nil {
		r.warn("a step is saved without its output, which readers will miss if the job resumes", "err", err)
		return nil
	}
	return sealed
}

func (r *resumption) openOutput(ctx context.Context, rec *record) ([]byte, error) {
	text, _, err := r.client.open(ctx, fmt.Sprintf("output of the step %q", rec.name), rec.listed.GetOutput())
	return text, err
}

// replayOutput writes a record's output, unless the attempt has shown it.
func (r *resumption) replayOutput(rec *record, parent *operation, text []byte) {
	if len(text) == 0 {
		return
	}
	r.mu.Lock()
	r.recordOutput(parent, text)
	shown, echoed := rec.shown, rec.listed.GetEchoed()
	rec.shown = true
	if !shown && rec.kind == CheckpointStep && !r.script {
		found, _ := r.slot.preface.match(text)
		if shown = found && !echoed; !shown && parent == nil {
			r.rewrites.unmatched = append(r.rewrites.unmatched, stepText{rec.name, text, echoed})
		}
	}
	held := r.rewrites.release()
	r.mu.Unlock()
	if !shown {
		held = append(held, text...)
	}
	_, _ = r.slot.show(held)
}

// watchForEcho looks for the text of a step that has just run in the handler's own writes.
func (r *resumption) watchForEcho(op *operation, name string) {
	if len(op.output) == 0 || r.script || !r.replay.Load() {
		return
	}
	found, truncated := r.slot.preface.match(op.output)
	r.mu.Lock()
	defer r.mu.Unlock()
	if found || truncated {
		r.rewrites.echoed = append(r.rewrites.echoed, name)
	}
	if op.parent == nil {
		r.rewrites.unmatched = append(r.rewrites.unmatched, stepText{name, op.output, found || truncated})
	}
}

// catchUp brings the output up to date before an operation.
func (r *resumption) catchUp(ctx context.Context, op *operation) error {
	r.releaseWrites()
	if err := r.reportEchoes(ctx); err != nil {
		return r.failAttempt(err)
	}
	upTo := uint64(math.MaxUint64)
	if op.record != nil && op.record.listed != nil {
		upTo = op.record.listed.GetAfter()
	}
	return r.failAttempt(r.showSkipped(ctx, upTo))
}

func (r *resumption) releaseWrites() {
	r.mu.Lock()
	held := r.rewrites.release()
	r.mu.Unlock()
	if len(held) > 0 {
		_, _ = r.slot.show(held)
	}
}

func (r *resumption) reportEchoes(ctx context.Context) error {
	r.mu.Lock()
	echoed := r.rewrites.echoed
	r.rewrites.echoed = nil
	r.mu.Unlock()
	for names := range slices.Chunk(echoed, maxEchoed) {
		if err := r.send(ctx, &fairlanev1.SaveCheckpointsRequest{Echoed: names}, nil); err != nil {
			return err
		}
	}
	return nil
}

// showSkipped writes the output of the steps that a cursor has skipped, up to an order.
func (r *resumption) showSkipped(ctx context.Context, upTo uint64) error {
	if err := r.showing.enter(ctx); err != nil {
		return err
	}
	defer r.showing.leave()
	var skipped []*record
	r.mu.Lock()
	for ; !r.retried && len(r.unshown) > 0 && r.unshown[0].order <= min(upTo, r.cursorOrder); r.unshown = r.unshown[1:] {
		if !r.unshown[0].called {
			skipped = append(skipped, r.unshown[0])
		}
	}
	r.mu.Unlock()
	for _, rec := range skipped {
		text, err := r.openOutput(ctx, rec)
		if err != nil {
			return err
		}
		r.replayOutput(rec, nil, text)
	}
	return nil
}
