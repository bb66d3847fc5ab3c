package fairlane

import (
	"context"
	"errors"
	"fmt"
	"time"

	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

// maxConfirms keeps a slow connection from delaying a step forever.
const maxConfirms = 3

// confirm checks that the claim is live before a step runs. A worker that was frozen could
// otherwise repeat a step that another attempt has saved since.
func (r *resumption) confirm() error {
	if err := r.confirming.enter(r.attempt); err != nil {
		return err
	}
	defer r.confirming.leave()
	for range maxConfirms {
		r.mu.Lock()
		sent := r.confirmedAt
		r.mu.Unlock()
		if sent != nil && (r.lease == 0 || r.client.clock.now().since(*sent) < r.lease/3) {
			break
		}
		if err := r.send(r.attempt, &fairlanev1.SaveCheckpointsRequest{StartsStep: true}, nil); err != nil {
			return err
		}
	}
	return nil
}

// send completes and sends a request. accept, which can be nil, gets the response with r.mu held,
// before any later outcome is delivered.
func (r *resumption) send(ctx context.Context, req *fairlanev1.SaveCheckpointsRequest, accept func(*fairlanev1.SaveCheckpointsResponse)) error {
	r.mu.Lock()
	r.sequence++
	req.Sequence, req.Replay, req.Steps = r.sequence, r.replay.Load(), r.grants.report()
	req.Running = r.runningSteps()
	if r.cost != nil {
		req.Cost = r.cost.Load()
	}
	if len(req.GetCheckpoints()) > 0 && len(r.blocked) <= maxWaitsPerSave {
		req.Waits = pollsOf(r.blockedRecords())
	}
	r.mu.Unlock()
	sent := r.client.clock.now()
	res, err := r.cluster.SaveCheckpoints(ctx, req)
	if res.GetWarning() != "" {
		r.warn(res.GetWarning())
	}
	r.mu.Lock()
	defer r.unlock()
	r.noteReturned(req.GetSequence())
	if err != nil {
		return err
	}
	if len(res.GetWaits()) != len(req.GetWaits()) {
		return fmt.Errorf("fairlane: received %d statuses for %d waits", len(res.GetWaits()), len(req.GetWaits()))
	}
	r.noteConfirmed(sent)
	r.acceptGrant(res.GetGrant())
	r.noteEnded(res.GetChildren())
	r.replay.CompareAndSwap(false, res.GetReplay())
	r.mustRelease = r.mustRelease || res.GetRelease()
	r.slot.renewed.CompareAndSwap(false, res.GetRenewed())
	for i, status := range res.GetWaits() {
		r.updateWait(req.GetWaits()[i].GetName(), status)
	}
	if accept != nil {
		accept(res)
	}
	return nil
}

// noteReturned lets the outcomes go that wait for a request. r.mu is held.
func (r *resumption) noteReturned(sequence uint64) {
	for r.returned[sequence] = true; r.returned[r.settled+1]; r.settled++ {
		delete(r.returned, r.settled+1)
	}
}

// noteConfirmed records that the claim was live when a request was sent. r.mu is held.
func (r *resumption) noteConfirmed(sent instant) {
	if r.confirmedAt == nil || sent.mono > r.confirmedAt.mono {
		r.confirmedAt = &sent
	}
}

// quotaPatience is how long a save is resent while a quota rejects it.
const quotaPatience = time.Minute

func isQuota(err error) bool { return errors.Is(err, ErrQuotaExceeded) || errors.Is(err, ErrStateFull) }

// sendPatiently resends a request while a quota rejects it.
func (r *resumption) sendPatiently(ctx context.Context, req *fairlanev1.SaveCheckpointsRequest, accept func(*fairlanev1.SaveCheckpointsResponse)) error {
	for began, pause := time.Now(), pauseFirst; ; pause = min(2*pause, pauseMost) {
		err := r.send(ctx, req, accept)
		if !isQuota(err) || time.Since(began) >= quotaPatience || !sleep(r.attempt, jitter(pause)) {
			return err
		}
	}
}

// save seals and stores a checkpoint, and queues it as the outcome of op, which is nil for a cursor.
// It outlives ctx, because the work has been done.
func (r *resumption) save(ctx context.Context, what string, c *fairlanev1.NewCheckpoint, op *operation) (sequence uint64, err error) {
	r.countSaves(1)
	defer r.countSaves(-1)
	ctx, cancel := until(context.WithoutCancel(ctx), r.session)
	defer cancel()
	if c.Value, err = r.seal(ctx, checkpointKey{c.GetType(), c.GetName()}, what, c.GetValue()); err != nil {
		return 0, permanent(err)
	}
	if op != nil && r.replay.Load() {
		c.After, c.Parent, c.IdleMs, c.Output = op.after, op.parentKey(), op.idle.Milliseconds(), r.sealOutput(ctx, op, what)
	}
	req := &fairlanev1.SaveCheckpointsRequest{Checkpoints: []*fairlanev1.NewCheckpoint{c}}
	err = r.sendPatiently(ctx, req, func(res *fairlanev1.SaveCheckpointsResponse) {
		switch {
		case op == nil:
		case len(res.GetOrders()) == 0:
			r.queue(op, 0, 0)
		default:
			r.queue(op, res.GetOrders()[0], r.sequence)
		}
	})
	if err != nil {
		return 0, permanent(fmt.Errorf("cannot save the %s: %w", what, err))
	}
	return req.GetSequence(), nil
}

func (r *resumption) countSaves(change int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.saves += change
	r.saveEnded.Broadcast()
}

// awaitSaves keeps a release or a failure from overtaking a save that an outage has delayed.
func (r *resumption) awaitSaves() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.saves > 0 {
		r.saveEnded.Wait()
	}
}

const (
	// Beyond maxInlineBytes of checkpoints, every value that is larger than a reference goes to the
	// store. The references of 10,000 steps need the rest of a job's 2 MiB.
	maxInlineBytes     = 128 << 10
	referenceBytes     = 110
	checkpointOverhead = 64
)

// seal passes a value through the codec and the store. what names it in errors.
func (r *resumption) seal(ctx context.Context, key checkpointKey, what string, data []byte) ([]byte, error) {
	data, err := r.client.encodeResult(data)
	if err != nil {
		return nil, err
	}
	store, size := r.client.store.forCheckpoints(), len(data)
	r.mu.Lock()
	if r.totalBytes > maxInlineBytes {
		store.threshold = min(store.threshold, referenceBytes)
	}
	if store.takes(size) {
		size = referenceBytes
	}
	r.countBytes(key, size)
	r.mu.Unlock()
	if store.takes(len(data)) || isReference(data) {
		return store.put(ctx, what, data, false)
	}
	return data, checkCheckpointSize(what, len(data))
}

// countBytes notes the size of a checkpoint's value. r.mu is held.
func (r *resumption) countBytes(key checkpointKey, size int) {
	size += len(key.name) + checkpointOverhead
	r.totalBytes += size - r.sizes[key]
	r.sizes[key] = size
}
