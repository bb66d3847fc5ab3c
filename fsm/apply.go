package fsm

import (
	logv1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/log/v1"
)

// apply runs one batch: the clocks; heartbeats, output, finishes and releases; due timers; then the
// other commands in order, the claim part of a finish at its place. handsOut distinguishes Apply from
// Follow, which call it directly because each further call would copy the large Outcome.
func (m *machine) apply(index uint64, b *logv1.Batch, handsOut bool) Outcome {
	m.checkKnown(index, b)
	m.batch.handsOut = handsOut
	m.batch.out, m.batch.rules, m.batch.commands = Outcome{Index: index, Epoch: m.epoch}, b.GetRules(), b.GetCommands()
	m.index = index
	if before := m.rules; b.GetRules() > before {
		var recoverable []uint64
		if m.rules = b.GetRules(); before < formatFull && m.rules >= formatFull { // first: what follows can move jobs
			recoverable = m.adoptClasses()
			m.raiseKeyLimit()
		}
		if m.keepsTurns() {
			m.board.HonorQueueModes()
		}
		m.indexAllRetention()
		if before < 8 && m.rules >= 8 {
			m.countExactly()
		}
		if before < RepairRules && m.rules >= RepairRules {
			m.adoptLinks()
		}
		m.markRecoverable(recoverable)
	}
	m.drawKeyOffset(b.GetLeadership())
	leaseBefore := m.lease
	m.advanceClocks(b)
	commands := b.GetCommands()
	results := make([]*logv1.Result, len(commands))
	if cap(m.parts) < len(commands) {
		m.parts = make([]claimPart, len(commands))
	}
	parts := m.parts[:len(commands)] // what the finish at this position left over
	for i, c := range commands {
		if isEarly(c) {
			m.turnTo(i, c)
			parts[i] = m.run(c)
			results[i] = parts[i].reply.result
		}
	}
	m.batch.by, m.batch.key = "", nil
	m.runTimers()
	m.runFollowUps()
	m.pumpSchedules()
	for i, c := range commands {
		m.turnTo(i, c)
		switch {
		case parts[i].next != nil:
			m.runClaimPart(c, parts[i])
		case !isEarly(c):
			results[i] = m.run(c).reply.result
		}
	}
	clear(parts)
	m.batch.by, m.batch.key = "", nil
	m.runFollowUps()
	if m.wakeQuotaWaiters(); m.hasFollowUps() {
		m.batch.out.More = true
	}
	m.pumpSchedules()
	m.serveSteps()
	m.trimExtras()
	m.reviewRounded(leaseBefore)
	m.reviewHolds()
	m.reviewSuspects(leaseBefore)
	m.reviewExcluded(leaseBefore)
	m.gatherReady()
	m.gatherOpened()
	if m.crowded() { // NextTimers reads the ranks
		m.rankOwners()
	}
	m.jobs.Sweep()
	out := m.batch.out
	out.Results, out.WallMs, out.Outputs = results, m.wall, m.grown()
	m.batch.reset()
	return out
}

// turnTo the command at a position of the batch.
func (m *machine) turnTo(place int, c *logv1.Command) {
	if m.batch.place = uint32(place); m.batch.rules >= 7 {
		m.batch.by, m.batch.key = c.GetBy(), nil
	}
}

// isEarly commands run before the timers.
func isEarly(c *logv1.Command) bool { return rowOf(c).phase == early }

// run answers one command, from the stored answers if it was answered before. A claim part is left for the last phase.
func (m *machine) run(c *logv1.Command) claimPart {
	if m.batch.by != "" {
		var refusal *logv1.Refusal
		if m.batch.key, refusal = m.judge(m.batch.by, c); refusal != nil {
			return m.refused(refusal)
		}
	}
	if c.GetRepeat() == nil || rowOf(c).resend == rerun {
		done := m.execute(c)
		m.stamp(done.reply)
		return done
	}
	r := c.GetRepeat()
	hash := m.requestHash(m.batch.rules, c)
	if stored, refusal := m.repeated(c, &hash); refusal != nil {
		return m.refused(refusal)
	} else if stored != nil {
		return claimPart{reply: stored}
	}
	if refusal := firstOf(m.limitAnswers(c), m.roomForAnswer(c)); refusal != nil {
		return m.refused(refusal)
	}
	done := m.execute(c)
	m.stamp(done.reply)
	res := done.reply.result
	if (res.GetClaim().GetEmpty() == logv1.Empty_EMPTY_UNSPECIFIED || res.Refusal != nil) && !isOutdated(res.Refusal) {
		m.storeAnswer(r, &hash, done.reply)
	}
	return done
}

// refused is the answer of a command that does not run. It is not stored.
func (m *machine) refused(why *logv1.Refusal) claimPart {
	r := &reply{result: &logv1.Result{Refusal: why}}
	m.stamp(r)
	return claimPart{reply: r}
}

func (m *machine) stamp(r *reply) { r.result.Index, r.result.Place = m.index, m.batch.place }

// runClaimPart completes the answer of a finish. The answer may be stored already: it is this batch's own, so no snapshot has seen it.
func (m *machine) runClaimPart(c *logv1.Command, p claimPart) {
	f := c.GetFinish()
	if refusal := m.claim(f.GetSession(), f.GetNext().GetLane(), p.next); refusal != nil {
		p.next.Refusal = refusal
	}
	p.reply.result.GetFinish().Next = p.next
	p.reply.open = false
	if stored := p.reply.bytes; stored > 0 {
		p.reply.bytes = answerBytes(p.reply.result)
		m.countAnswer(m.live[c.GetRepeat().GetSession()], p.reply.bytes-stored)
	}
}

// execute runs a command; the claim part of a finish is left over.
func (m *machine) execute(c *logv1.Command) claimPart {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Heartbeat:
		r := &heartbeatReply{}
		r.result = &r.own
		m.heartbeat(op.Heartbeat, r)
		return claimPart{reply: &r.reply}
	case *logv1.Command_Finish:
		if op.Finish.GetNext() == nil {
			r := &finishReply{}
			r.result = &r.own
			m.finish(op.Finish, r)
			return claimPart{reply: &r.reply}
		}
		r := &finishNextReply{}
		r.result = &r.own
		if m.finish(op.Finish, &r.finishReply); r.result.Refusal != nil {
			return claimPart{reply: &r.reply}
		}
		r.open = true
		return claimPart{&r.reply, &r.next}
	case *logv1.Command_Output:
		r := &outputReply{}
		r.result = &r.own
		m.output(op.Output, r)
		return claimPart{reply: &r.reply}
	case *logv1.Command_Enqueue:
		r := &enqueueReply{}
		r.result = &r.own
		m.enqueue(op.Enqueue, r)
		return claimPart{reply: &r.reply}
	case *logv1.Command_Claim:
		r := &claimReply{}
		r.result = &r.own
		if r.result.Refusal = m.claim(op.Claim.GetSession(), op.Claim.GetLane(), &r.out); r.result.Refusal == nil {
			r.value.Claim = &r.out
			r.result.Value = &r.value
		}
		return claimPart{reply: &r.reply}
	}
	r := &reply{result: &logv1.Result{}}
	m.executeRare(c, r.result)
	return claimPart{reply: r}
}

// executeRare runs a command of the kinds that are not part of every job's life.
func (m *machine) executeRare(c *logv1.Command, res *logv1.Result) {
	switch op := c.GetOp().(type) {
	case *logv1.Command_Release:
		m.release(op.Release, res)
	case *logv1.Command_Register:
		m.register(op.Register, res)
	case *logv1.Command_OpenSession:
		m.openSession(op.OpenSession, res)
	case *logv1.Command_Drain:
		m.drain(op.Drain, res)
	case *logv1.Command_Deregister:
		m.deregister(op.Deregister.GetSession(), res)
	case *logv1.Command_Cancel:
		m.cancel(op.Cancel.GetJob(), res)
	case *logv1.Command_Retry:
		m.retry(op.Retry, res)
	case *logv1.Command_UpdateJob:
		m.update(op.UpdateJob, res)
	case *logv1.Command_UpdateMany:
		m.updateMany(op.UpdateMany, res)
	case *logv1.Command_SealBatch:
		m.sealBatch(op.SealBatch.GetJob(), res)
	case *logv1.Command_SaveCheckpoints:
		m.saveCheckpoints(op.SaveCheckpoints, res)
	case *logv1.Command_EnqueueChildren:
		m.enqueueChildren(op.EnqueueChildren, res)
	case *logv1.Command_SignalJob:
		m.signalJob(op.SignalJob, res)
	case *logv1.Command_DeleteJob:
		m.delete(op.DeleteJob.GetJob(), res)
	case *logv1.Command_DeleteMany:
		m.deleteMany(op.DeleteMany.GetJobs(), res)
	case *logv1.Command_CancelMany:
		m.many("cancel_many", op.CancelMany.GetJobs(), res, m.cancelOfMany)
	case *logv1.Command_RetryMany:
		m.retryMany(op.RetryMany, res)
	case *logv1.Command_SetQueue:
		m.setQueue(op.SetQueue, res)
	case *logv1.Command_DeleteQueue:
		m.deleteQueue(op.DeleteQueue.GetName(), res)
	case *logv1.Command_SetSettings:
		m.setSettings(op.SetSettings.GetSettings(), res)
	case *logv1.Command_SetUser:
		m.setUser(op.SetUser, res)
	case *logv1.Command_SetLimit:
		m.setLimit(op.SetLimit, res)
	case *logv1.Command_DeleteLimit:
		m.deleteLimit(op.DeleteLimit, res)
	case *logv1.Command_PauseLimit:
		m.pauseLimit(op.PauseLimit, res)
	case *logv1.Command_ResumeLimit:
		m.resumeLimit(op.ResumeLimit, res)
	case *logv1.Command_SetNode:
		m.setNode(op.SetNode, res)
	case *logv1.Command_Checkpoint:
	case *logv1.Command_PutSchedule:
		m.putSchedule(op.PutSchedule, res)
		m.recordSchedule("put_schedule", op.PutSchedule.GetSchedule().GetName(), res)
	case *logv1.Command_DeleteSchedule:
		m.deleteSchedule(op.DeleteSchedule, res)
		m.recordScheduleDeletion(op.DeleteSchedule.GetName(), res)
	case *logv1.Command_PauseSchedule:
		m.pauseSchedule(op.PauseSchedule, res)
		m.recordSchedule("pause_schedule", op.PauseSchedule.GetName(), res)
	case *logv1.Command_ResumeSchedule:
		m.resumeSchedule(op.ResumeSchedule, res)
		m.recordSchedule("resume_schedule", op.ResumeSchedule.GetName(), res)
	case *logv1.Command_TriggerSchedule:
		m.triggerSchedule(op.TriggerSchedule, res)
		m.recordRun("trigger_schedule", op.TriggerSchedule.GetName(), res)
	case *logv1.Command_BackfillSchedule:
		m.backfillSchedule(op.BackfillSchedule, res)
		m.recordRun("backfill_schedule", op.BackfillSchedule.GetName(), res)
	case *logv1.Command_Fire:
		m.fire(op.Fire, res)
	case *logv1.Command_SetClock:
		m.setClock(op.SetClock, res)
	case *logv1.Command_NameCluster:
		m.nameCluster(op.NameCluster, res)
	case *logv1.Command_ForgetNode:
		m.forgetNode(op.ForgetNode.GetId(), res)
	case *logv1.Command_PutKey:
		m.putKey(op.PutKey, res)
	case *logv1.Command_RevokeKey:
		m.revokeKey(op.RevokeKey, res)
	case *logv1.Command_UseKeys:
		m.useKeys(op.UseKeys, res)
	case *logv1.Command_Note:
		m.noteAct(op.Note, res)
	default:
		panic(&UnknownCommandError{Index: m.index, Place: int(m.batch.place), Rules: m.batch.rules})
	}
}
